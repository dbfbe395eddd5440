//! Queries the identity of the node at a peer address.

use std::io;

use super::Membership;
use crate::log::peers::ANSWER_WITHIN;
use crate::log::peers::handshake::Capabilities;
use crate::log::peers::link::Link;
use crate::log::peers::message::{Answer, Class, Discovered, Intent, PeerRequest};

/// How often the query is tried before a node to be added counts as unreachable.
const FIND_TRIES: u32 = 3;

/// What a node says of itself.
pub(super) struct Found {
    pub discovered: Discovered,
    pub capabilities: Capabilities,
    pub intent: Intent,
}

impl Membership {
    /// Queries a node's identity and capabilities. Retries after a timeout, because the machine may just be busy.
    pub(super) async fn find(&self, id: Option<u64>, address: &str) -> io::Result<Found> {
        let mut tries = 1..=FIND_TRIES;
        loop {
            let last = tries.next().is_none_or(|this| this == FIND_TRIES);
            match self.find_once(id, address).await {
                Err(error) if error.kind() == io::ErrorKind::TimedOut && !last => {}
                found => return found,
            }
        }
    }

    /// Queries a node's identity, without retries.
    pub(in crate::log) async fn discover(&self, id: Option<u64>, address: &str) -> io::Result<Discovered> {
        Ok(self.find_once(id, address).await?.discovered)
    }

    async fn find_once(&self, id: Option<u64>, address: &str) -> io::Result<Found> {
        let mut link = Link::open(self.peers.clone(), id, address, Class::Control).await?;
        match link.ask(&PeerRequest::Discover, None, ANSWER_WITHIN).await? {
            (Answer::Discovered(discovered), attached) => {
                Ok(Found { discovered, capabilities: link.agreement().peer, intent: Intent::decode(&attached) })
            }
            (other, _) => Err(io::Error::other(format!("{other:?}"))),
        }
    }
}
