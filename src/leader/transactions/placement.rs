//! Decides whether an open transaction is kept in the leader's memory or in the Raft log (`katomic.txn.staging`).
//!
//! Under `auto`, memory is only for *busy* producers: those with three short commits in a row, whose client can repeat
//! a lost transaction. A TV2 producer also needs a *grant* (`state/grants.rs`), a replicated permission that comes with
//! the third commit and shows the next leader that a transaction may have been lost. A TV1 producer needs no grant,
//! because each of its in-memory transactions writes a begin marker, unless its id is restartable (`restartable.rs`).
//!
//! A grant is revoked by InitProducerId, by a move, when its id is idle or becomes one that is always logged,
//! before a planned stop, and when the standby is incomplete (`standby/protection.rs`).

use std::collections::BTreeSet;
use std::sync::Arc;

use super::Transactions;
use super::aborts::AbortCause;
use super::logged::LoggedReason;
use super::stages::StageHandler;
use crate::config::limits;
use crate::leader::EventContext;
use crate::leader::proposals::Purpose;
use crate::leader::request::Caller;
use crate::leader::request::habits::{
    FRAMEWORK_BY_CLIENT_ID, FRAMEWORK_BY_TRANSACTIONAL_ID, REPEATS_LOST_TRANSACTIONS,
};
use crate::state::Machine;
use crate::state::command::{Command, FeatureLevel};

/// Short commits in a row that make a producer busy.
const BUSY_AFTER_COMMITS: u8 = 3;
/// Time without a transaction after which a producer is idle. With the sweep, its grant is gone within 10 s.
const IDLE_MS: u64 = 9_000;
/// How often grants are checked for idle producers, and how soon a revocation that was not applied is repeated.
const SWEEP_MS: u64 = 500;
/// The base threshold: a transaction is short below this time, and a client is silent beyond it.
const THRESHOLD_MS: u64 = 100;
/// The upper limit of that threshold, which grows with commit latency.
const THRESHOLD_MS_MAX: u64 = 2_000;
/// A transaction of this age is slow, even if its client keeps sending or only waits for the log.
const AGE_MS_MAX: u64 = 1_000;
/// A producer with a longer `transaction.timeout.ms` expects to keep transactions open.
const TIMEOUT_MS_MAX: i32 = 60_000;

/// The value of `katomic.txn.staging` for one term.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::leader) enum Mode {
    Auto,
    Memory,
    #[default]
    Replicated,
}

/// Counts for metrics about where transactions are kept.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct StagingStats {
    /// Commits of logged transactions.
    pub logged_commits: u64,
    /// Commits of logged transactions by reason, in the order of [`LoggedReason::NAMES`].
    pub logged_reasons: [u64; LoggedReason::NAMES.len()],
    /// Transactions moved from memory to the log.
    pub moves: u64,
    /// Transactions that were moved from an earlier leader's standby to the log.
    pub recovered: u64,
    /// Transactions of such a standby that were aborted, because the disks were full.
    pub unrecovered: u64,
    /// Duplicates that logged transactions stored, because the original was committed after their step.
    pub stored_duplicates: u64,
    /// Gauge: bytes of open logged transactions.
    pub logged_bytes: u64,
    /// Aborts by the broker, in the order of [`AbortCause::ALL`].
    pub aborts: [u64; AbortCause::ALL.len()],
}

/// The recent transactions of one id in this term.
#[derive(Debug, Default)]
pub(in crate::leader) struct Activity {
    /// Short commits in a row, up to [`BUSY_AFTER_COMMITS`].
    short_commits: u8,
    /// When its last EndTxn was proposed.
    ended_ms: u64,
    /// A revocation of its grant is not repeated before this time.
    revoking_until_ms: u64,
    /// Why its last commit was logged, if it was.
    pub logged: Option<LoggedReason>,
}

/// How a transaction that ends counts towards its producer being busy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Pace {
    /// It stayed in memory, so the producer stays busy.
    InMemory,
    /// It is a short, logged commit.
    Short,
    /// It ends the row of short commits.
    Other,
}

impl Activity {
    /// Counts an EndTxn. Returns whether the producer is busy afterwards.
    fn count(&mut self, now_ms: u64, pace: Pace) -> bool {
        self.short_commits = match pace {
            Pace::InMemory => BUSY_AFTER_COMMITS,
            Pace::Short if self.is_idle(now_ms) => 1,
            Pace::Short => (self.short_commits + 1).min(BUSY_AFTER_COMMITS),
            Pace::Other => 0,
        };
        self.ended_ms = now_ms;
        self.is_busy(now_ms)
    }

    /// Resets the count, so that the producer is no longer busy.
    pub fn reset(&mut self) {
        self.short_commits = 0;
    }

    fn is_idle(&self, now_ms: u64) -> bool {
        now_ms >= self.ended_ms + IDLE_MS
    }

    fn is_busy(&self, now_ms: u64) -> bool {
        self.short_commits >= BUSY_AFTER_COMMITS && !self.is_idle(now_ms)
    }
}

/// The placement state of one term.
#[derive(Debug, Default)]
pub(in crate::leader) struct Placement {
    /// Fixed when the term begins.
    pub mode: Mode,
    /// Ids that hold a grant of this term, or whose granting commit is in flight. The sweep removes the others.
    pub granted: BTreeSet<Arc<str>>,
    /// When the next sweep of `granted` is due.
    pub sweep_ms: Option<u64>,
    /// Eight times the moving average of the time that an EndTxn entry takes.
    latency_x8_ms: u64,
}

impl Placement {
    /// Notes how long an EndTxn entry took.
    pub fn note_latency(&mut self, latency_ms: u64) {
        self.latency_x8_ms = self.latency_x8_ms - self.latency_x8_ms / 8 + latency_ms;
    }

    /// Returns the time below which a transaction is short, and beyond which its client is silent.
    ///
    /// It grows with the log's latency. Otherwise an overloaded leader would log more transactions and slow down
    /// further.
    pub fn threshold_ms(&self) -> u64 {
        (THRESHOLD_MS + self.latency_x8_ms).min(THRESHOLD_MS_MAX)
    }

    /// Returns the age at which a transaction leaves memory.
    pub fn age_ms_max(&self) -> u64 {
        AGE_MS_MAX.max(self.threshold_ms())
    }
}

impl StageHandler<'_> {
    /// Fixes the mode of a term that starts.
    pub fn start_placement(&mut self, cx: &mut EventContext<'_>) {
        let mode = match (self.settings.replicated_staging, self.transactions.staging.auto) {
            (true, _) => Mode::Replicated,
            (false, true) => Mode::Auto,
            (false, false) => Mode::Memory,
        };
        self.transactions.placement = Placement { mode, ..Placement::default() };
        self.declare_staging(cx);
    }

    /// Proposes this leader's staging mode, unless the log has it already. A repeated entry changes nothing.
    pub fn declare_staging(&mut self, cx: &mut EventContext<'_>) {
        let replicated = self.transactions.mode(cx.machine) != Mode::Memory;
        if cx.machine.transactions().staging_is_replicated() != replicated {
            self.proposals.propose(cx, Command::TxnStaging { replicated }, Purpose::Nothing);
        }
    }

    /// Follows a change of the logged prefixes: moves the open transactions of listed ids to the log, and revokes their
    /// grants. An id with an entry in flight follows at its next timer or transaction.
    pub fn log_listed(&mut self, cx: &mut EventContext<'_>) {
        let listed = self.transactions.by_number.values().filter(|id| self.transactions.is_listed(id));
        let listed: Vec<Arc<str>> = listed.cloned().collect();
        for id in listed {
            self.move_if_capacity(cx, &id);
        }
        self.revoke_grants(cx);
    }

    /// Notes an EndTxn that is about to be proposed. Returns whether the producer is busy afterwards.
    pub(super) fn note_end(&mut self, cx: &EventContext<'_>, id: &Arc<str>, caller: &Caller, commit: bool) -> bool {
        let is_auto = self.transactions.mode(cx.machine) == Mode::Auto;
        let lasting = self.transactions.lasting_reason(cx.machine, id, caller);
        let in_memory = self.transactions.live(id).is_some_and(|stage| stage.place.is_memory());
        let is_short = commit && self.transactions.is_short(cx, id);
        let reason = (!in_memory).then(|| lasting.unwrap_or_else(|| self.passing_reason(cx, id, is_short)));
        let activity = &mut self.transactions.entry(id).activity;
        if commit {
            activity.logged = reason;
        }
        let pace = match (lasting, in_memory, is_short) {
            (None, true, _) => Pace::InMemory,
            (None, false, true) => Pace::Short,
            (None, false, false) | (Some(_), ..) => Pace::Other,
        };
        is_auto && activity.count(cx.now.mono_ms, pace)
    }

    /// Returns why the id's open transaction was logged, although its producer could be busy.
    fn passing_reason(&self, cx: &EventContext<'_>, id: &str, is_short: bool) -> LoggedReason {
        let is_memory_staging = self.transactions.mode(cx.machine) == Mode::Memory;
        match self.transactions.live(id) {
            _ if cx.machine.open().get(id).is_some() => LoggedReason::SendOrder,
            Some(stage) if is_memory_staging || stage.bytes > self.settings.entry_bytes_max => LoggedReason::Large,
            _ if is_short => LoggedReason::NotBusy,
            _ => LoggedReason::Slow,
        }
    }

    /// Revokes the grants of idle and listed ids, or of all ids before a planned stop and without a standby.
    ///
    /// An id with a stage keeps its grant, because the stage or its abort may exist only in memory. Once the revocation
    /// is proposed, the id's transactions are logged, so nothing is acknowledged from memory without a grant.
    pub(super) fn revoke_grants(&mut self, cx: &mut EventContext<'_>) {
        let (now_ms, draining) = (cx.now.mono_ms, self.transactions.is_draining() || self.transactions.lacks_standby());
        let (mut ids, mut bytes) = (Vec::new(), 0);
        let mut granted = std::mem::take(&mut self.transactions.placement.granted);
        granted.retain(|id| {
            let must_log = draining || self.transactions.is_listed(id);
            let Some(transaction) = self.transactions.by_id.get_mut(id) else { return false };
            if transaction.pending_end.is_some() {
                return true;
            }
            if cx.machine.transactions().grant(id) != Some(cx.term) {
                return false;
            }
            let activity = &mut transaction.activity;
            let due = (must_log || activity.is_idle(now_ms)) && now_ms >= activity.revoking_until_ms;
            if due && transaction.stage.is_none() && bytes < limits::EXPIRED_NAME_BYTES_MAX {
                activity.reset();
                activity.revoking_until_ms = now_ms + SWEEP_MS;
                bytes += id.len() + size_of::<u32>();
                ids.push(id.to_string());
            }
            true
        });
        self.transactions.placement.granted = granted;
        if !ids.is_empty() {
            self.proposals.propose(cx, Command::RevokeGrants(ids), Purpose::Nothing);
        }
        let next_ms = if bytes < limits::EXPIRED_NAME_BYTES_MAX { now_ms + SWEEP_MS } else { now_ms };
        self.transactions.placement.sweep_ms = (!self.transactions.placement.granted.is_empty()).then_some(next_ms);
    }
}

impl Transactions {
    /// Returns counts for metrics.
    pub fn staging_stats(&self) -> StagingStats {
        let logged_bytes = self.usage.logged_bytes as u64;
        StagingStats { logged_bytes, aborts: self.aborts.counts, ..self.staging_stats }
    }

    /// Returns the mode in effect. Feature level 0 has neither grants nor moves, so everything is logged there.
    pub(super) fn mode(&self, machine: &Machine) -> Mode {
        if machine.feature_level() < FeatureLevel::RESTARTS { Mode::Replicated } else { self.placement.mode }
    }

    /// Returns whether a transaction that this id opens now is kept in memory.
    pub(super) fn opens_in_memory(&self, cx: &EventContext<'_>, id: &str, tv1: bool) -> bool {
        let transactions = cx.machine.transactions();
        match self.mode(cx.machine) {
            _ if self.is_draining() || self.lacks_standby() || self.is_listed(id) => false,
            Mode::Replicated => false,
            Mode::Memory => !transactions.staging_is_replicated(),
            Mode::Auto => {
                let busy = self.by_id.get(id).is_some_and(|txn| txn.activity.is_busy(cx.now.mono_ms));
                busy && (tv1 || transactions.grant(id) == Some(cx.term))
            }
        }
    }

    /// Returns whether the id's open transaction counts as short if it commits now.
    ///
    /// Waiting for steps does not count. librdkafka waits a round for every five partitions, so a producer that writes
    /// to many would never become busy, and each partition would take an entry.
    fn is_short(&self, cx: &EventContext<'_>, id: &str) -> bool {
        let Some(stage) = self.live(id) else { return false };
        let age_ms = cx.now.mono_ms.saturating_sub(stage.opened_ms);
        // A transaction in send order is always logged, so memory would only cost the next one a move.
        cx.machine.open().get(id).is_none()
            && age_ms < stage.waited_ms + self.placement.threshold_ms()
            && age_ms < self.placement.age_ms_max()
    }

    /// Returns why this producer's transactions are logged however it behaves.
    fn lasting_reason(&self, machine: &Machine, id: &str, caller: &Caller) -> Option<LoggedReason> {
        Some(match self.mode(machine) {
            mode if mode == Mode::Replicated || self.is_draining() => LoggedReason::Staging,
            _ if self.is_listed(id) => LoggedReason::IdPrefix,
            Mode::Memory => return None,
            _ if caller.has_as(id, FRAMEWORK_BY_TRANSACTIONAL_ID) => LoggedReason::IdPrefix,
            _ if caller.has(FRAMEWORK_BY_CLIENT_ID) => LoggedReason::Framework,
            _ if !caller.has(REPEATS_LOST_TRANSACTIONS) => LoggedReason::Client,
            _ if machine.transactions().get(id).is_none_or(|it| it.timeout_ms > TIMEOUT_MS_MAX) => {
                LoggedReason::Timeout
            }
            _ if self.lacks_standby() => LoggedReason::NoStandby,
            _ => return None,
        })
    }

    /// Returns why the last commit of this id in this term was logged, if it was.
    pub fn logged_reason(&self, id: &str) -> Option<LoggedReason> {
        self.by_id.get(id)?.activity.logged
    }

    /// Sets the cluster's logged prefixes. Returns whether they have changed.
    pub fn set_cluster_prefixes(&mut self, prefixes: Option<Vec<String>>) -> bool {
        std::mem::replace(&mut self.cluster_prefixes, prefixes) != self.cluster_prefixes
    }

    fn is_listed(&self, id: &str) -> bool {
        let prefixes = self.cluster_prefixes.as_ref().unwrap_or(&self.staging.logged_id_prefixes);
        prefixes.iter().any(|prefix| id.starts_with(prefix))
    }

    /// Notes that a commit with a grant is proposed.
    pub(super) fn note_grant(&mut self, cx: &EventContext<'_>, id: &Arc<str>) {
        self.placement.granted.insert(id.clone());
        self.placement.sweep_ms.get_or_insert(cx.now.mono_ms + SWEEP_MS);
    }
}
