//! Logs the transactions that the leader aborts, at a bounded rate, and publishes where transactions are kept. Also
//! bounds the memory of the partitions' lists of aborted transactions.

use metrics::{Unit, counter, describe_counter, describe_gauge, gauge};

use super::{Sequencer, State};
use crate::config::limits::{ABORTED_ROWS_MAX, CROWDED_ABORTED_ROWS};
use crate::config::log_throttle::LogThrottle;
use crate::leader::request::Request;
use crate::leader::{AbortCause, Leader, LoggedReason, StagingStats};
use crate::state::Machine;
use crate::types::Refusal;

/// Lines within one window. A power cut aborts a transaction of each busy producer, and each should be named.
const LINES_PER_WINDOW: u32 = 200;
const WINDOW_MS: u64 = 10_000;

/// The rate limit of one kind of log line.
#[derive(Debug, Default)]
pub(in crate::log) struct LogBudget {
    window_ends_ms: u64,
    logged: u32,
    suppressed: u64,
}

impl LogBudget {
    /// Returns whether a line may be logged now, and counts it as suppressed if not.
    pub fn admits(&mut self, now_ms: u64) -> bool {
        if now_ms >= self.window_ends_ms {
            (self.window_ends_ms, self.logged) = (now_ms + WINDOW_MS, 0);
        }
        let admitted = self.logged < LINES_PER_WINDOW;
        self.logged += u32::from(admitted);
        self.suppressed += u64::from(!admitted);
        admitted
    }

    /// Takes the number of suppressed lines, once their window has ended.
    pub fn take_suppressed(&mut self, now_ms: u64) -> Option<u64> {
        (self.suppressed > 0 && now_ms >= self.window_ends_ms).then(|| std::mem::take(&mut self.suppressed))
    }
}

/// The log of aborted transactions.
#[derive(Debug, Default)]
pub(super) struct AbortLog {
    budget: LogBudget,
    /// Aborts that are not reported yet. An open transaction has at most one, and none opens without a quorum.
    held: Vec<(std::sync::Arc<str>, AbortCause)>,
    /// By cause: the leader's counts when its aborts were last taken.
    taken: [u64; AbortCause::ALL.len()],
    /// By cause: the aborts that were reported.
    counts: [u64; AbortCause::ALL.len()],
}

impl AbortLog {
    /// Logs these aborts. Once a window has ended, also logs how many of its warnings were left out.
    pub fn write(&mut self, now_ms: u64, aborts: &[(std::sync::Arc<str>, AbortCause)]) {
        if let Some(suppressed) = self.budget.take_suppressed(now_ms) {
            tracing::warn!(
                suppressed,
                "more transactions were aborted; katomic_txn_broker_aborts_total has the causes"
            );
        }
        for (id, cause) in aborts {
            if self.budget.admits(now_ms) {
                let (cause, remedy) = (cause.name(), cause.remedy());
                tracing::warn!(transactional_id = ?id, cause, remedy, "the broker aborted a transaction");
            }
        }
    }
}

impl Sequencer {
    /// Logs and counts the leader's aborts and expired members. A leader that may be deposed holds them back, because
    /// its successor can recover and commit the same transactions.
    pub(super) fn report_events(&self, state: &mut State, now_ms: u64) {
        let (new, expired_members) = state.leader.take_events();
        state.aborts.held.extend(new);
        let is_due = !state.aborts.held.is_empty() && !self.may_be_deposed(state);
        let aborts = if is_due { std::mem::take(&mut state.aborts.held) } else { Vec::new() };
        if is_due {
            let (totals, AbortLog { taken, counts, .. }) = (state.leader.staging_stats().aborts, &mut state.aborts);
            for ((count, taken), total) in counts.iter_mut().zip(taken).zip(totals) {
                *count += total - std::mem::replace(taken, total);
            }
        }
        state.aborts.write(now_ms, &aborts);
        state.events.write(now_ms, &expired_members);
    }

    /// Drops the aborts that were held back until the end of the term. The next leader reports what it cannot recover.
    pub(super) fn forget_held_aborts(state: &mut State) {
        state.aborts.held.clear();
        state.aborts.taken = state.leader.staging_stats().aborts;
    }

    /// Gives the next commit of this id the abortable error.
    pub(in crate::log) fn abort_next_commit(&self, transactional_id: &str) -> Result<(), Refusal> {
        self.state.lock().leader.abort_next_commit(&self.replica.read(), transactional_id)
    }

    /// Tells the leader which partitions of a transactional Produce have too many aborted transactions for send order.
    pub(super) fn limit_aborted_rows(&self, leader: &mut Leader, machine: &Machine, request: &Request) {
        static CROWDED: LogThrottle = LogThrottle::new();
        let (Request::Produce(produce), segments) = (request, self.replica.segments()) else { return };
        if segments.aborted_rows() < ABORTED_ROWS_MAX {
            return leader.crowded().clear();
        }
        for (of, _) in produce.batches.iter().filter(|_| produce.transactional_id.is_some()) {
            let rows = segments.aborted_rows_of(*of);
            if rows <= CROWDED_ABORTED_ROWS {
                leader.crowded().remove(of);
            } else if leader.crowded().insert(*of)
                && let Some(left_out) = CROWDED.allow()
            {
                tracing::warn!(
                    topic = machine.topics().get(of.topic).map(|topic| topic.name.as_str()),
                    partition = of.partition,
                    rows,
                    left_out,
                    "a partition has too many aborted transactions, and takes new ones in commit order until \
                     retention or compaction removes them"
                );
            }
        }
    }

    pub(in crate::log) fn staging_stats(&self) -> StagingStats {
        self.state.lock().leader.staging_stats()
    }

    /// Returns the number of reported aborts of each cause.
    pub(in crate::log) fn reported_aborts(&self) -> [u64; AbortCause::ALL.len()] {
        self.state.lock().aborts.counts
    }

    /// Publishes the counts of logged, moved and aborted transactions, and of the receipts of atomic writes.
    pub(in crate::log) fn publish_staging_metrics(&self) {
        self.publish_standby_metrics();
        let stats = self.staging_stats();
        counter!("katomic_txn_logged_commits_total").absolute(stats.logged_commits);
        for (reason, count) in LoggedReason::NAMES.into_iter().zip(stats.logged_reasons) {
            counter!("katomic_txn_logged_reasons_total", "reason" => reason).absolute(count);
        }
        counter!("katomic_txn_promotions_total").absolute(stats.moves);
        counter!("katomic_dedupe_stored_duplicates_total").absolute(stats.stored_duplicates);
        gauge!("katomic_txn_logged_bytes").set(stats.logged_bytes as f64);
        gauge!("katomic_txn_aborted_rows").set(self.replica.segments().aborted_rows() as f64);
        for (cause, count) in AbortCause::ALL.into_iter().zip(self.reported_aborts()) {
            counter!("katomic_txn_broker_aborts_total", "cause" => cause.name()).absolute(count);
        }
        let (count, bytes, evicted) = self.replica.read().receipts().usage();
        gauge!("katomic_atomic_receipts").set(count as f64);
        gauge!("katomic_atomic_receipt_bytes").set(bytes as f64);
        counter!("katomic_atomic_receipts_evicted_total").absolute(evicted);
    }
}

/// Registers the help texts of the metrics that this file records.
pub(crate) fn describe_metrics() {
    super::standby::describe_metrics();
    describe_gauge!("katomic_atomic_receipts", "Stored receipts of atomic writes that had an idempotency key");
    describe_gauge!("katomic_atomic_receipt_bytes", Unit::Bytes, "Memory of the receipts of atomic writes");
    describe_counter!(
        "katomic_atomic_receipts_evicted_total",
        "Receipts of atomic writes that were removed before they expired, because their memory was full"
    );
    describe_gauge!("katomic_txn_logged_bytes", Unit::Bytes, "Bytes that open transactions hold in the Raft log");
    describe_gauge!(
        "katomic_txn_aborted_rows",
        "Aborted send-order transactions that this node lists, once for each partition; the limit is 1,048,576"
    );
    describe_gauge!(
        "katomic_txn_stuck_producers",
        "Connected producers that have neither aborted nor initialised for 10 s since the abortable error"
    );
    describe_counter!("katomic_txn_logged_commits_total", "Commits of transactions that were staged in the Raft log");
    describe_counter!("katomic_txn_logged_reasons_total", "Commits of logged transactions, by reason");
    describe_counter!("katomic_txn_promotions_total", "Transactions moved from the leader's memory to the log");
    describe_counter!("katomic_txn_broker_aborts_total", "Transactions that the broker aborted, by cause");
    describe_counter!("katomic_dedupe_stored_duplicates_total", "Duplicate records stored by log-staged transactions");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transaction_aborts_are_logged_up_to_a_rate_limit_and_the_rest_are_counted() {
        let mut log = AbortLog::default();
        let admitted = (0..LINES_PER_WINDOW + 7).filter(|_| log.budget.admits(1_000)).count();
        assert_eq!((admitted, log.budget.suppressed), (LINES_PER_WINDOW as usize, 7));
        log.write(1_000 + WINDOW_MS, &[("t".into(), AbortCause::TimedOut)]);
        assert_eq!((log.budget.logged, log.budget.suppressed), (1, 0));
    }
}
