//! Keeps a follower that stops running until the leader no longer relies on it.
//!
//! A leader whose followers have all stopped cannot log the transactions in its memory, and its own stop would lose
//! them. So a follower first leaves the standby. It replicates until the leader has drained, or has a complete standby
//! without it. The question is attached to a request for the overview, so an older leader ignores it.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::membership::Membership;
use crate::log::fitness::followers::Outcome;
use crate::log::peers::ANSWER_WITHIN;
use crate::log::peers::link::Link;
use crate::log::peers::message::{Answer, Class, PeerRequest};
use crate::log::sequencer::Sequencer;

/// Begins the question. The follower's id follows.
const QUESTION: &[u8] = b"does the leader rely on node ";
const YES: &[u8] = b"it relies on that node";
const ASK_EVERY: Duration = Duration::from_millis(10);

/// Returns the attachment of the answer, if the request has this question.
pub(super) fn answer(sequencer: &Arc<Sequencer>, attached: &[u8]) -> Option<Bytes> {
    let node = u64::from_le_bytes(attached.strip_prefix(QUESTION)?.try_into().ok()?);
    // Its next heartbeat would say so too, but it may have exited by then.
    sequencer.fitness.followers.note(node, Outcome::Disconnected);
    Some(if sequencer.release_holder(node) { Bytes::from_static(YES) } else { Bytes::new() })
}

impl Membership {
    /// Waits until the leader does not rely on this node, or cannot be asked, for at most `katomic.transfer.drain.ms`.
    pub(in crate::log) async fn await_release(&self) {
        let within = self.transfer.drain;
        if tokio::time::timeout(within, self.ask_until_released()).await.is_err() {
            tracing::warn!(
                ?within,
                "stopping before the leader has logged its transactions; see katomic.transfer.drain.ms"
            );
        }
    }

    async fn ask_until_released(&self) -> Option<()> {
        let (leader, node) = self.leader().filter(|(leader, _)| *leader != self.me())?;
        let mut link = Link::to(self.peers.clone(), leader, &node?, Class::Control).await.ok()?;
        let question = Bytes::from([QUESTION, &self.me().to_le_bytes()].concat());
        loop {
            match link.ask(&PeerRequest::Overview, Some(question.clone()), ANSWER_WITHIN).await.ok()? {
                (Answer::Noted, attached) if attached == YES => tokio::time::sleep(ASK_EVERY).await,
                _ => return Some(()),
            }
        }
    }
}
