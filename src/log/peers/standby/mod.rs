//! Carries the [standby](crate::log::standby) between nodes, on connections of its own.
//!
//! ```text
//! stream:      STANDBY_COPY, then STANDBY_CHANGES ...  ─▶  STANDBY_HELD for each
//! collection:  STANDBY_COLLECT                         ─▶  STANDBY_COPY or STANDBY_NONE
//! ```
//!
//! Both begin on a bulk connection, and only from the feature level that has the standby. A frame that is refused
//! closes its connection, and the leader begins again with a copy.
//!
//! These frames exist from feature level 5 on. `log/standby/stages.rs` has the layout of their messages.
//!
//! | kind | meaning | body |
//! |---|---|---|
//! | 9 | a whole standby, which begins a stream or answers 12 | the term, the last number, the stages' messages |
//! | 10 | changes | the term, the previous number, the next messages |
//! | 11 | acknowledges 9 or 10 | the last number |
//! | 12 | asks for a standby | its term, and 0 |
//! | 13 | the node lacks that standby | none |

mod collect;
pub(super) mod serve;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Buf;
use futures_util::StreamExt;
use futures_util::future::{AbortHandle, abortable};
use futures_util::stream::FuturesUnordered;
use tokio::time::{Instant, MissedTickBehavior};

use super::link::{Link, expect, slow};
use super::message::{Class, STANDBY_CHANGES, STANDBY_COPY, STANDBY_HELD};
use super::{ANSWER_WITHIN, Peers};
use crate::log::entry::Node;
use crate::log::sequencer::Sequencer;
use crate::log::standby::Subscription;
use crate::types::Term;

/// How often the holders are counted, and how often a follower gets a frame even if nothing has changed.
const TICK: Duration = Duration::from_millis(200);
/// The pause before a failed connection is opened again.
const RECONNECT_AFTER: Duration = Duration::from_millis(100);

/// Collects the last standby when this node is elected, and streams its own to the other voters while it leads.
///
/// All streams run in this one task, so a write wakes one thread and not one for each follower.
pub(in crate::log) async fn run(peers: Arc<Peers>, sequencer: Arc<Sequencer>) {
    let mut streams: BTreeMap<(Term, u64), AbortHandle> = BTreeMap::new();
    let mut running = FuturesUnordered::new();
    loop {
        if let Some(due) = sequencer.due_collection()
            && let Some(collected) =
                sequencer.while_leading(due.leading, collect::collect(&peers, &sequencer, &due)).await
        {
            sequencer.recover(due.leading, collected).await;
        }
        let mut wanted = Vec::new();
        if let Some(term) = sequencer.review_standby() {
            let voters = sequencer.standbys.voters().into_iter().flatten();
            wanted.extend(voters.filter(|id| *id != peers.identity.node_id).map(|id| (term, id)));
        }
        streams.extract_if(.., |key, _| !wanted.contains(key)).for_each(|(_, stream)| stream.abort());
        for (term, id) in wanted {
            streams.entry((term, id)).or_insert_with(|| {
                let (stream, handle) = abortable(keep_streaming(peers.clone(), sequencer.clone(), term, id));
                running.push(stream);
                handle
            });
        }
        // The timeout is the usual case: it is the pause between two reviews.
        tokio::select! {
            biased;
            _ = tokio::time::timeout(TICK, sequencer.standbys.stirred.notified()) => {}
            Some(_) = running.next() => {}
        }
    }
}

/// Opens a connection for the standby to a member.
async fn connect(peers: &Arc<Peers>, id: u64) -> io::Result<Link> {
    let node: Option<Node> = peers.membership(|members| members.membership().get_node(&id).cloned()).flatten();
    Link::to(peers.clone(), id, &node.ok_or(io::ErrorKind::NotFound)?, Class::Bulk).await
}

async fn keep_streaming(peers: Arc<Peers>, sequencer: Arc<Sequencer>, term: Term, id: u64) {
    loop {
        if let Err(error) = stream(&peers, &sequencer, term, id).await {
            tracing::debug!(node = id, %error, "the standby's stream ended");
        }
        tokio::time::sleep(RECONNECT_AFTER).await;
    }
}

/// Ends a subscription with its connection, also if the stream is aborted.
struct Subscribed<'a>(&'a Sequencer, Arc<Subscription>);

impl Drop for Subscribed<'_> {
    fn drop(&mut self) {
        self.0.standbys.unsubscribe(&self.1);
    }
}

/// Streams to one voter until the connection fails or the subscription ends.
async fn stream(peers: &Arc<Peers>, sequencer: &Arc<Sequencer>, term: Term, id: u64) -> io::Result<()> {
    let mut link = connect(peers, id).await?;
    let Some((subscription, copy)) = sequencer.standbys.subscribe(term, id) else { return Ok(()) };
    let Subscribed(_, subscription) = &Subscribed(sequencer, subscription);
    link.send(STANDBY_COPY, &copy).await?;
    drop(copy);
    let (mut heard, mut ticks) = (Instant::now(), tokio::time::interval(TICK));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            biased;
            frame = link.receive() => {
                let mut frame = frame?;
                expect(&frame, STANDBY_HELD)?;
                sequencer.standby_acknowledged(subscription, frame.body.try_get_u64_le()?);
                heard = Instant::now();
                continue;
            }
            _ = ticks.tick() => {
                if heard.elapsed() >= ANSWER_WITHIN {
                    return Err(slow("does not acknowledge the standby"));
                }
            }
            () = subscription.wake.notified() => {}
        }
        let Some(changes) = sequencer.standbys.take_queued(subscription) else { return Ok(()) };
        link.send(STANDBY_CHANGES, &changes).await?;
    }
}
