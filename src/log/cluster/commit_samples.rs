//! Closes this node's samples of commits, and copies those of the other nodes.
//!
//! A node asks its leader each second, over a connection that it keeps. After its start and after a leader change it
//! asks all members a few times, because the old leader has the last samples of its term, and a new one may have none.
//! The question is an attachment of an overview request. Older builds ignore it, and their answer has no samples.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tokio::time::MissedTickBehavior;

use crate::log::entry::Node;
use crate::log::peers::link::Link;
use crate::log::peers::message::{Class, PeerRequest};
use crate::log::peers::{ANSWER_WITHIN, Peers};
use crate::log::raft::commits::history::{CommitHistory, KEPT_MS, Sample};
use crate::log::{LogStatus, clock};

const EVERY: Duration = Duration::from_secs(1);
/// How many rounds ask all members.
const ROUNDS_AFTER_CHANGE: u32 = 4;
/// How much each question reaches back beyond the previous one. The peer may have copied older samples meanwhile.
const OVERLAP_MS: u64 = 5_000;

#[derive(Serialize, Deserialize)]
struct Question {
    commits_within_ms: u64,
}

/// A connection to a peer, and when its last answered question was sent.
struct Source {
    link: Link,
    asked_ms: Option<u64>,
}

/// Returns the samples that an overview request asks for, or None if it asks for none.
pub(super) fn answer(history: &CommitHistory, attached: &[u8]) -> Option<Bytes> {
    let Question { commits_within_ms } = serde_json::from_slice(attached).ok()?;
    serde_json::to_vec(&history.recent(clock::now().mono_ms, commits_within_ms)).ok().map(Bytes::from)
}

/// Closes a sample each second, until the future is dropped.
pub(in crate::log) async fn close(history: &CommitHistory, status: impl Fn() -> LogStatus) {
    let mut ticks = tokio::time::interval(EVERY);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let LogStatus { node_id, serving, term, .. } = status();
        history.close(clock::now().mono_ms, node_id, serving.then_some(term.0));
    }
}

/// Copies samples until the future is dropped.
pub(in crate::log) async fn copy(peers: &Arc<Peers>, history: &CommitHistory, status: impl Fn() -> LogStatus) {
    let me = peers.identity().node_id;
    let mut sources: BTreeMap<u64, Source> = BTreeMap::new();
    let mut known = None;
    let mut rounds_left = 0;
    loop {
        tokio::time::sleep(EVERY).await;
        let now = status();
        let leader = now.leader_there();
        let has_changed = known.replace((leader, now.term)) != Some((leader, now.term));
        rounds_left = if has_changed { ROUNDS_AFTER_CHANGE } else { u32::saturating_sub(rounds_left, 1) };
        let asked = peers.named().into_iter().filter(|(id, _)| *id != me && (rounds_left > 0 || Some(*id) == leader));
        let calls: Vec<_> = asked.map(|(id, node)| ask(peers, history, (id, node), sources.remove(&id))).collect();
        sources = futures_util::future::join_all(calls).await.into_iter().flatten().collect();
    }
}

/// Asks one peer: for all its samples on a new connection, and then for the latest. Returns the connection if it works.
async fn ask(
    peers: &Arc<Peers>,
    history: &CommitHistory,
    (id, node): (u64, Node),
    source: Option<Source>,
) -> Option<(u64, Source)> {
    let Source { mut link, asked_ms } = match source {
        Some(source) => source,
        None => Source { link: Link::to(peers.clone(), id, &node, Class::Control).await.ok()?, asked_ms: None },
    };
    let now_ms = clock::now().mono_ms;
    let commits_within_ms = asked_ms.map_or(KEPT_MS, |asked_ms| now_ms - asked_ms + OVERLAP_MS);
    let question = serde_json::to_vec(&Question { commits_within_ms }).ok()?;
    let (_, attached) = link.ask(&PeerRequest::Overview, Some(question.into()), ANSWER_WITHIN).await.ok()?;
    // A node that is starting, or an older build, sends no samples.
    let samples = serde_json::from_slice::<Vec<Sample>>(&attached).ok();
    let asked_ms = samples.as_ref().map(|_| now_ms);
    history.merge(clock::now().mono_ms, samples.unwrap_or_default());
    Some((id, Source { link, asked_ms }))
}
