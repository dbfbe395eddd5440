//! Reports the budgets of the replicated state in metrics and in the server log.

use std::time::Duration;

use metrics::{counter, describe_counter, describe_gauge, gauge};

use crate::leader::cleanup::expiry::budgets::{Pressure, Usage};
use crate::log::sequencer::Sequencer;
use crate::os::Instant;

/// The minimum time between two lines of one kind.
const WARN_EVERY: Duration = Duration::from_secs(60);

/// Logs evictions, refusals and full budgets.
#[derive(Default)]
pub(super) struct BudgetLog {
    /// For each kind of line, the total that it has reported, and when.
    written: [(u64, Option<Instant>); 4],
}

impl BudgetLog {
    pub fn write(&mut self, sequencer: &Sequencer) {
        let (usage, pressure) = sequencer.budgets();
        let [producers, ids, refusals, full] = &mut self.written;
        if let Some(count) = growth(producers, pressure.evicted_producers) {
            let setting = "katomic.producer.state.bytes.max";
            tracing::warn!(count, setting, "evicted the sequences of the producers that were idle longest");
        }
        let setting = "katomic.txn.ids.max";
        if let Some(count) = growth(ids, pressure.evicted_transactional_ids) {
            tracing::warn!(count, setting, "evicted the transactional ids that were idle longest");
        }
        if let Some(count) = growth(refusals, pressure.refused_transactional_ids) {
            tracing::warn!(count, setting, "refused new transactional ids, because none has been idle for a day");
        }
        let mut exhausted = usage.into_iter().filter(|it| it.used >= it.limit).peekable();
        if sequencer.serving().is_some() && exhausted.peek().is_some() && growth(full, full.0 + 1).is_some() {
            for Usage { budget, used, limit } in exhausted {
                tracing::warn!(
                    budget,
                    used,
                    limit,
                    "a budget is used up: see \"State and its budgets\" in docs/reference/operations.md"
                );
            }
        }
    }
}

/// Returns how much a total has grown since its last line, if another line is due.
fn growth((reported, at): &mut (u64, Option<Instant>), total: u64) -> Option<u64> {
    (total > *reported && at.is_none_or(|at| at.elapsed() >= WARN_EVERY)).then(|| {
        *at = Some(Instant::now());
        total - std::mem::replace(reported, total)
    })
}

pub(in crate::log) fn publish_metrics(sequencer: &Sequencer) {
    let (usage, Pressure { evicted_producers, evicted_transactional_ids, refused_transactional_ids }) =
        sequencer.budgets();
    for Usage { budget, used, limit } in usage {
        gauge!("katomic_state_budget_used", "budget" => budget).set(used as f64);
        gauge!("katomic_state_budget_limit", "budget" => budget).set(limit as f64);
    }
    counter!("katomic_state_evictions_total", "kind" => "producer").absolute(evicted_producers);
    counter!("katomic_state_evictions_total", "kind" => "transactional_id").absolute(evicted_transactional_ids);
    counter!("katomic_txn_ids_refused_total").absolute(refused_transactional_ids);
}

pub(in crate::log) fn describe_metrics() {
    describe_gauge!("katomic_state_budget_used", "Use of each budget of the replicated state");
    describe_gauge!("katomic_state_budget_limit", "Size of each budget of the replicated state");
    describe_counter!("katomic_state_evictions_total", "Idle ids that a budget made expire early, by kind");
    describe_counter!("katomic_txn_ids_refused_total", "InitProducerId requests refused because a budget was used up");
}
