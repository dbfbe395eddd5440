//! Spares a busy follower the appends that carry no entry, only a new commit index.
//!
//! openraft sends one after each commit. Both followers then apply and respond, just when the leader and its client
//! need the processors. While entries follow each other closely, the next entry carries the commit index instead.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::stream::Fuse;
use futures_util::{Stream, StreamExt};
use openraft::raft::AppendEntriesRequest;
use tokio::time::{Instant, Sleep};

use super::types::TypeConfig;

/// A stream is busy while its entries are at most this far apart. A commit index then waits this long for the next.
const WAIT: Duration = Duration::from_millis(10);

type Request = AppendEntriesRequest<TypeConfig>;

/// A stream of appends without the empty ones that a later append supersedes.
pub(super) struct Coalesced<S> {
    input: Fuse<S>,
    waiting: Option<Request>,
    timer: Pin<Box<Sleep>>,
    last_entries: Option<Instant>,
    is_busy: bool,
}

impl<S: Stream<Item = Request>> Coalesced<S> {
    pub fn new(input: S) -> Self {
        let timer = Box::pin(tokio::time::sleep(WAIT));
        Self { input: input.fuse(), waiting: None, timer, last_entries: None, is_busy: false }
    }
}

impl<S: Stream<Item = Request> + Unpin> Stream for Coalesced<S> {
    type Item = Request;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Request>> {
        while let Poll::Ready(next) = self.input.poll_next_unpin(context) {
            let Some(request) = next else { return Poll::Ready(self.waiting.take()) };
            let now = Instant::now();
            if !request.entries.is_empty() {
                self.is_busy = self.last_entries.replace(now).is_some_and(|last| now - last <= WAIT);
            }
            if !request.entries.is_empty() || !self.is_busy {
                self.waiting = None;
                return Poll::Ready(Some(request));
            }
            if self.waiting.replace(request).is_none() {
                self.timer.as_mut().reset(now + WAIT);
            }
        }
        if self.waiting.is_some() && self.timer.as_mut().poll(context).is_ready() {
            self.is_busy = false;
            return Poll::Ready(self.waiting.take());
        }
        Poll::Pending
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::super::types::{RaftEntry, Vote, log_id};
    use super::*;
    use crate::types::{LogIndex, Term};

    fn request(entries: usize, commit: u64) -> Request {
        let id = log_id(LogIndex(commit), Term(1));
        let entries = vec![RaftEntry { log_id: id, payload: openraft::EntryPayload::Blank }; entries];
        Request { vote: Vote::new_committed(1, 1), prev_log_id: None, leader_commit: Some(id), entries }
    }

    #[tokio::test(start_paused = true)]
    async fn a_commit_index_update_is_delayed_only_between_rapid_appends_and_never_lost() {
        let (sender, mut receiver) = tokio::sync::mpsc::unbounded_channel();
        let mut stream = Coalesced::new(futures_util::stream::poll_fn(move |context| receiver.poll_recv(context)));
        let commit = |request: Option<Request>| request.map(|request| request.leader_commit.unwrap().index());
        let offer = |stream: &mut Coalesced<_>, entries, index| {
            sender.send(request(entries, index)).unwrap();
            commit(stream.next().now_or_never().flatten())
        };
        let sent = [(1, 0), (0, 1), (1, 1), (0, 2), (1, 2), (0, 3), (0, 4)].map(|(n, at)| offer(&mut stream, n, at));
        assert_eq!(sent, [Some(0), Some(1), Some(1), None, Some(2), None, None]);
        let began = Instant::now();
        assert_eq!((commit(stream.next().await), began.elapsed()), (Some(4), WAIT));
        tokio::time::sleep(WAIT).await;
        let sent = [(1, 4), (0, 5), (1, 5), (0, 6)].map(|(n, at)| offer(&mut stream, n, at));
        assert_eq!(sent, [Some(4), Some(5), Some(5), None]);
        drop(sender);
        assert_eq!((commit(stream.next().await), commit(stream.next().await)), (Some(6), None));
    }
}
