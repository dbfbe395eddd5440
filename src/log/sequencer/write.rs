//! Sends a proposal to Raft without waiting.
//!
//! Once Raft has stopped, openraft's `write` waits for Raft's task to end. Dropping the call during that wait makes
//! every later call panic, so a call that is not ready at once is finished in the background.

use futures_util::FutureExt;
use openraft::async_runtime::WatchReceiver;
use tokio::runtime::Handle;

use super::Raft;
use crate::log::raft::types::{Completer, Proposal, WriteResult};
use crate::types::Term;

/// Queues a proposal for the leader of `term`, or of any term. Returns false if Raft has stopped. The completer is
/// then dropped, and reports an unknown result.
///
/// Raft's channel holds more proposals than may be in flight, so a running Raft takes each at once and in order.
pub(in crate::log) fn write_now(
    (raft, runtime): (&Raft, &Handle),
    term: Option<Term>,
    proposal: Proposal,
    completer: Completer<WriteResult>,
) -> bool {
    if raft.metrics().borrow_watched().running_state.is_err() {
        return false;
    }
    let raft = raft.clone();
    now_or_later(runtime, async move {
        let write = raft.write(proposal).responder(completer);
        match term {
            Some(term) => write.with_leader(term.0).await.is_ok(),
            None => write.await.is_ok(),
        }
    })
}

/// Returns the future's result if it is ready. Otherwise lets it finish on `runtime`, and returns false.
fn now_or_later(runtime: &Handle, future: impl Future<Output = bool> + Send + 'static) -> bool {
    let mut future = Box::pin(tokio::task::unconstrained(future));
    (&mut future).now_or_never().unwrap_or_else(|| {
        runtime.spawn(future);
        false
    })
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn a_raft_call_that_is_not_ready_at_once_finishes_in_the_background() {
        assert!(now_or_later(&Handle::current(), async { true }));
        let ((go_on, waits), (finished, result)) = (oneshot::channel(), oneshot::channel());
        assert!(!now_or_later(&Handle::current(), async move { finished.send(waits.await).is_ok() }));
        go_on.send(7).unwrap();
        assert_eq!(result.await, Ok(Ok(7)));
    }
}
