//! Writes the dead letters that share groups owe. The task runs on every node, and works only on the leader.
//!
//! Apply takes a letter only while it is owed, so any step may be repeated, also by the next leader.

mod compose;
mod losses;

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use tokio::task::JoinHandle;

use super::raft::replica::Replica;
use super::sequencer::{Handling, Sequencer};
use crate::config::log_throttle::LogThrottle;
use crate::leader::request::queues::QueueRequest;
use crate::leader::request::{Caller, Response};
use crate::os::spawn_blocking;
use crate::os::tasks::spawn_boxed;
use crate::types::TopicPartition;
use compose::{Order, Unwritten};

const POLL_EVERY: Duration = Duration::from_millis(200);
/// The queues whose letters are read and written at once.
const QUEUES_AT_ONCE: usize = 4;
/// How often a letter that waits is logged.
const WARN_EVERY: Duration = Duration::from_secs(30);
/// How often the records that get no letter are logged.
const REPORT_EVERY: Duration = Duration::from_secs(5);

#[derive(Clone)]
struct Writer {
    replica: Arc<Replica>,
    sequencer: Arc<Sequencer>,
}

pub(super) async fn run(replica: Arc<Replica>, sequencer: Arc<Sequencer>) {
    let writer = Writer { replica, sequencer };
    let (mut download, mut has_written): (Option<JoinHandle<()>>, _) = (None, false);
    let mut warn_from = tokio::time::Instant::now();
    let (mut report_from, mut reported) = (warn_from, writer.replica.read().share_groups().clone());
    loop {
        if !std::mem::take(&mut has_written) {
            tokio::time::sleep(POLL_EVERY).await;
        }
        let is_leader = writer.sequencer.serving().is_some();
        if !is_leader || report_from <= tokio::time::Instant::now() {
            let before = std::mem::replace(&mut reported, writer.replica.read().share_groups().clone());
            if is_leader {
                losses::report(&before, &reported);
            }
            report_from = tokio::time::Instant::now() + REPORT_EVERY;
        }
        if !is_leader || writer.replica.read().share_groups().owing().next().is_none() {
            continue;
        }
        let (owing, waiting) = writer.owing();
        if let Some((group, reason)) = waiting.first().filter(|_| warn_from <= tokio::time::Instant::now()) {
            tracing::warn!(?group, reason, other_groups = waiting.len() - 1, "dead letters wait");
            warn_from = tokio::time::Instant::now() + WARN_EVERY;
        }
        let tries = futures_util::stream::iter(owing).map(|queue| writer.clone().write(queue, false));
        let (mut tries, mut evicted) = (tries.buffer_unordered(QUEUES_AT_ONCE), Vec::new());
        while let Some(tried) = tries.next().await {
            match tried {
                Tried::Written => has_written = true,
                Tried::Evicted(queue) => evicted.push(queue),
                Tried::Later => {}
            }
        }
        // A slow object store must not delay the letters of other queues.
        if !evicted.is_empty() && download.as_ref().is_none_or(JoinHandle::is_finished) {
            let writer = writer.clone();
            download = Some(spawn_boxed(async move {
                for queue in evicted {
                    writer.clone().write(queue, true).await;
                }
            }));
        }
    }
}

type QueueId = (Arc<str>, TopicPartition);
/// A group, and why its topic takes no letters.
type Waiting = (Arc<str>, &'static str);

enum Tried {
    Written,
    /// The first record is only in the object store.
    Evicted(QueueId),
    Later,
}

impl Writer {
    /// Returns the queues whose letters can be written, and the groups whose letters cannot.
    fn owing(&self) -> (Vec<QueueId>, Vec<Waiting>) {
        let prefix = self.sequencer.read_queues(|queues, _| queues.defaults.letter_prefix().to_owned());
        let (machine, mut owing, mut waiting) = (self.replica.read(), Vec::new(), Vec::new());
        for (id, group) in machine.share_groups().owing() {
            let queues = group.queues.iter().filter(|(_, queue)| queue.owed.count() > 0);
            match machine.letter_target(group, &prefix) {
                Ok(_) => owing.extend(queues.map(|(of, _)| (id.clone(), *of))),
                Err(reason) => waiting.push((id.clone(), reason)),
            }
        }
        (owing, waiting)
    }

    /// Writes one batch of a queue's letters.
    async fn write(self, (group, of): QueueId, may_download: bool) -> Tried {
        static UNREADABLE: LogThrottle = LogThrottle::new();
        let (node_max, now_ms) = (self.sequencer.message_max_bytes(), self.sequencer.clock().now().wall_ms);
        let order = self
            .sequencer
            .read_queues(|queues, machine| Order::of(machine, (&group, of), queues.defaults.letter_prefix(), node_max));
        let (Some(order), segments) = (order, self.replica.segments().clone()) else { return Tried::Later };
        let letters = match spawn_blocking(move || order.compose(&segments, may_download, now_ms)).await {
            Ok(Ok(letters)) => letters,
            Ok(Err(Unwritten::Evicted)) => return Tried::Evicted((group, of)),
            Ok(Err(Unwritten::Failed(error))) => {
                if let Some(left_out) = UNREADABLE.allow() {
                    tracing::warn!(?group, partition = ?of, error, left_out, "cannot read the record for a dead letter");
                }
                return Tried::Later;
            }
            Err(_) => return Tried::Later,
        };
        let response =
            self.sequencer.submit(&Caller::this_node(), QueueRequest::Letters(letters).into(), Handling::default());
        if response.await == Ok(Response::Done) { Tried::Written } else { Tried::Later }
    }
}
