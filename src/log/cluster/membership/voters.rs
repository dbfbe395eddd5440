//! Keeps transactions out of the leader's memory while the voters change.
//!
//! A majority of the old voters holds each write of the standby, and a majority of the new ones need not include any of
//! them. So the leader logs its transactions first, and until the standby counts the new voters.

use std::time::Duration;

use super::{BUSY_WITHIN, Membership, MembershipError};
use crate::leader::Exposure;
use crate::os::Instant;

const LOGGED_POLL: Duration = Duration::from_millis(5);

impl Membership {
    /// Waits until this term has no grant, begin marker or in-memory transaction. The caller holds
    /// [`Membership::one`].
    pub(super) async fn prepare_voters_change(&self) -> Result<(), MembershipError> {
        let (sequencer, began) = (&self.transfer.sequencer, Instant::now());
        sequencer.begin_voters_change();
        loop {
            match sequencer.standby_status().exposure {
                None => return Err(MembershipError::NoLeader),
                Some(Exposure::Draining) if began.elapsed() >= BUSY_WITHIN => return Err(MembershipError::Busy),
                Some(Exposure::Draining) => tokio::time::sleep(LOGGED_POLL).await,
                Some(Exposure::Logged | Exposure::Standby | Exposure::Memory) => return Ok(()),
            }
        }
    }

    /// Lets the leader use memory again after a change, whatever its result. The caller holds [`Membership::one`].
    ///
    /// Raft answers after it has handled the change. Its metrics, which the standby follows, may be later.
    pub(super) async fn finish_voters_change(&self) {
        let sequencer = &self.transfer.sequencer;
        if sequencer.is_changing_voters() {
            let voters = self.raft.with_raft_state(|raft| raft.membership_state.effective().get_joint_config().clone());
            if voters.await.is_ok_and(|voters| voters == sequencer.standbys.voters()) {
                sequencer.end_voters_change();
            }
        }
    }
}
