//! Lets `auto` keep transactions in memory only while a crash of the leader would abort none of them.
//!
//! That needs a standby which survives one more failure: more than a majority must hold it. Without it the leader logs
//! every transaction, revokes its grants and gives none. It does the same before the voters change, because a majority
//! of the new ones might lack a write. The exception is a single node in development mode, which always uses memory.
//!
//! A follower stops counting after a silent second. It ends its stream if its disk has hung for a second, because it
//! could not answer a collection.
//!
//! A follower that stops first leaves the standby. It replicates until the leader has logged its transactions, or has
//! enough other holders, for at most `katomic.transfer.drain.ms`.

use super::Stream;
use crate::leader::EventContext;
use crate::leader::proposals::Purpose;
use crate::leader::transactions::Transactions;
use crate::leader::transactions::placement::Mode;
use crate::leader::transactions::stages::StageHandler;
use crate::state::command::Command;

/// Which voters hold the leader's standby.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Cover {
    /// The leader is the only voter.
    #[default]
    Alone,
    /// There can be no standby now: the feature level is too low, there are only two voters, the voters change, or the
    /// leader stops.
    Impossible,
    /// Too few voters hold it.
    Incomplete,
    /// A majority would still hold it after one more failure.
    Complete,
}

/// What a crash of the leader would do to its transactions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Exposure {
    /// Nothing: the next leader recovers those that are in memory.
    Standby,
    /// Nothing: all are logged.
    Logged,
    /// It could abort those that are not logged yet.
    Draining,
    /// It would abort those that are in memory: `memory` staging, or a single node in development mode.
    Memory,
}

impl StageHandler<'_> {
    /// Drains if the standby has become unsafe, and starts the stream if this term can have one.
    pub fn follow_cover(&mut self, cx: &mut EventContext<'_>, cover: Cover) {
        let used_memory = !self.transactions.lacks_standby();
        self.transactions.cover = cover;
        if used_memory && self.transactions.lacks_standby() {
            self.drain(cx);
        }
        self.begin_stream(cx);
    }

    /// Starts the stream, after the entry that allows it. Nothing may be in memory then, so that a standby of this term
    /// has every transaction that has a grant or a begin marker. The same entry ends a recovery and frees its standby.
    pub fn begin_stream(&mut self, cx: &mut EventContext<'_>) {
        let Transactions { stream, cover, drain, placement, recovering, .. } = &*self.transactions;
        let can_stream = placement.mode == Mode::Auto && matches!(cover, Cover::Incomplete | Cover::Complete);
        let is_due = can_stream && stream.is_none() && !drain.is_exposed;
        if cx.machine.transactions().recovered_term() == Some(cx.term) {
            if is_due {
                self.transactions.stream = Some(Stream::default());
            }
        } else if (is_due || recovering.is_some())
            && !self.transactions.is_recovering()
            && !self.proposals.allows_standby()
        {
            self.proposals.propose(cx, Command::TxnRecovered, Purpose::Standby);
        }
    }
}

impl Transactions {
    /// Returns whether `auto` must log every transaction, because a crash would otherwise abort some.
    pub(in crate::leader) fn lacks_standby(&self) -> bool {
        self.placement.mode == Mode::Auto
            && match self.cover {
                Cover::Alone => self.staging.logs_when_alone,
                Cover::Impossible | Cover::Incomplete => true,
                Cover::Complete => self.stream.is_none(),
            }
    }

    /// Returns what a crash of this leader would do to its transactions.
    pub fn exposure(&self) -> Exposure {
        match (self.placement.mode, self.cover) {
            _ if self.is_recovering() => Exposure::Draining,
            (Mode::Replicated, _) => Exposure::Logged,
            _ if self.lacks_standby() && self.drain.is_exposed => Exposure::Draining,
            _ if self.lacks_standby() => Exposure::Logged,
            (Mode::Auto, Cover::Complete) => Exposure::Standby,
            (Mode::Auto | Mode::Memory, _) => Exposure::Memory,
        }
    }
}
