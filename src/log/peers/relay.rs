//! Connections on the peer port that carry a client's Kafka requests, together with its principal and host.
//!
//! A Kafka port believes no claimed principal. A peer does, because it is trusted with the whole log anyway. After the
//! handshake and one `RELAY` frame with its response, the stream holds Kafka's frames.

use std::io;
use std::os::fd::RawFd;
use std::sync::Arc;

use super::frame::{self, FrameReader};
use super::link::{Link, expect};
use super::message::{self, Class};
use super::{ANSWER_WITHIN, Peers};
use crate::leader::request::Caller;
use crate::log::Member;
use crate::log::entry::Node;
use crate::tls::{ReadHalf, WriteHalf};

/// The most relayed connections that wait to be served.
pub(in crate::log) const WAITING_MAX: usize = 1_024;

/// A connection that another node has opened for one of its clients.
pub(crate) struct Relayed {
    pub principal: String,
    pub host: String,
    pub halves: (ReadHalf, WriteHalf),
    /// The socket below the halves.
    pub socket: Option<RawFd>,
}

/// Hands an incoming connection over to whoever serves clients.
pub(super) async fn accept(
    mut reader: FrameReader<ReadHalf>,
    mut writer: WriteHalf,
    socket: Option<RawFd>,
    peers: &Peers,
) -> io::Result<()> {
    let first = tokio::time::timeout(ANSWER_WITHIN, reader.next()).await??.ok_or(io::ErrorKind::UnexpectedEof)?;
    expect(&first, message::RELAY)?;
    let ((name, host), both_names) = message::decode(first.body).map_err(io::Error::other)?;
    let principal = String::from_utf8(both_names.into()).ok().filter(|both| !both.is_empty()).unwrap_or(name);
    let place = peers.relays.get().and_then(|relays| relays.try_reserve().ok());
    let place = place.ok_or_else(|| io::Error::other("this node serves no clients now"))?;
    frame::write(&mut writer, message::ANSWER, first.id, &[]).await?;
    place.send(Relayed { principal, host, halves: (reader.into_inner(), writer), socket });
    Ok(())
}

/// Opens a connection on which `to` serves Kafka requests as those of `caller`.
pub(in crate::log) async fn open(peers: Arc<Peers>, to: &Member, caller: &Caller) -> io::Result<(ReadHalf, WriteHalf)> {
    let node = Node { rpc: to.rpc.clone(), ..Node::default() };
    let mut link = Link::to(peers, to.node_id, &node, Class::Relay).await?;
    // Katomic 0.1 knows only a principal's last name, and ignores the attachment.
    let name = crate::types::acl::names(&caller.principal).next_back().unwrap_or_default();
    let client = message::encode(&(name, &*caller.host), Some(caller.principal.to_string().into()));
    expect(&link.exchange(message::RELAY, &client, ANSWER_WITHIN).await?, message::ANSWER)?;
    Ok(link.into_halves())
}
