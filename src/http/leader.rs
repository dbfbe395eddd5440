//! Paces the tries of one request, so that a change of the leader is no error for the client.

use std::time::Duration;

use tokio::time::Instant;

use crate::api::{Api, Session};

/// How long new tries are begun.
const RETRY_FOR: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(20);

/// The message for a request that has found no leader.
pub(super) const NO_LEADER: &str = "this node could reach no leader; try another";

/// The time that a request has left to find a leader.
pub(super) struct Tries {
    until: Instant,
    lacks_leader: Option<Box<dyn Fn() -> bool + Send + Sync>>,
}

impl Tries {
    /// Begins the tries of a node that has opened its log, or is still starting.
    pub fn new(api: Option<&Api>) -> Self {
        let lacks_leader = api.map(|api| api.log.clone()).map(|log| Box::new(move || log.lacks_leader()) as _);
        Self { until: Instant::now() + RETRY_FOR, lacks_leader }
    }

    pub fn of(session: &Session) -> Self {
        Self::new(Some(session.api()))
    }

    /// Waits for the next try. Returns false if the time is over, or the client should ask another node.
    pub async fn again(&self) -> bool {
        tokio::time::sleep(PAUSE).await;
        Instant::now() < self.until && !self.lacks_leader.as_ref().is_some_and(|is_so| is_so())
    }
}
