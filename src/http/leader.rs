//! Paces the tries of one request, so that a change of the leader is no error for the client.

use std::time::Duration;

use tokio::time::Instant;

/// How long new tries are begun.
const RETRY_FOR: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(20);

/// The message for a request that has found no leader.
pub(super) const NO_LEADER: &str = "no leader could be reached within 10 s";

/// The time that a request has left to find a leader.
pub(super) struct Tries(Instant);

impl Tries {
    pub fn new() -> Self {
        Self(Instant::now() + RETRY_FOR)
    }

    /// Waits for the next try. Returns false if there is none.
    pub async fn again(&self) -> bool {
        tokio::time::sleep(PAUSE).await;
        Instant::now() < self.0
    }
}
