//! Asks the node at an address who it is.

use std::io;

use super::Membership;
use crate::log::peers::ANSWER_WITHIN;
use crate::log::peers::handshake::Capabilities;
use crate::log::peers::link::Link;
use crate::log::peers::message::{Answer, Ask, Class, Discovered};

/// How often a node to be added is asked who it is before it counts as unreachable.
const FIND_TRIES: u32 = 3;

impl Membership {
    /// Asks a node who it is and what it can do. Retries a timeout, because a busy machine may need a second call.
    pub(super) async fn find(&self, id: Option<u64>, address: &str) -> io::Result<(Discovered, Capabilities)> {
        let mut tries = 1..=FIND_TRIES;
        loop {
            let last = tries.next().is_none_or(|this| this == FIND_TRIES);
            match self.find_once(id, address).await {
                Err(error) if error.kind() == io::ErrorKind::TimedOut && !last => {}
                found => return found,
            }
        }
    }

    /// Asks a node once who it is.
    pub(in crate::log) async fn discover(&self, id: Option<u64>, address: &str) -> io::Result<Discovered> {
        Ok(self.find_once(id, address).await?.0)
    }

    async fn find_once(&self, id: Option<u64>, address: &str) -> io::Result<(Discovered, Capabilities)> {
        let mut link = Link::open(self.peers.clone(), id, address, Class::Control).await?;
        match link.ask(&Ask::Discover, None, ANSWER_WITHIN).await?.0 {
            Answer::Discovered(discovered) => Ok((discovered, link.agreement().peer)),
            other => Err(io::Error::other(format!("{other:?}"))),
        }
    }
}
