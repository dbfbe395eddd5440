//! Names the producers that got the abortable error, stay connected, and neither abort nor initialise.
//!
//! Such a producer sends no further transaction, while its application may drop its records and commit their offsets.
//! The table has a lock of its own, and only a failed commit adds to it. It outlasts the term, because the producer
//! tells the next leader nothing.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use serde_json::{Value, json};

use crate::config::log_throttle::LogThrottle;
use crate::leader::request::Client;
use crate::log::sequencer::aborts::LogBudget;
use crate::log::{Log, clock};
use crate::os::tasks::spawn_boxed;
use crate::state::transactions::{LastEnd, Transactions};
use crate::types::{Now, ProducerIdAndEpoch};

const STUCK_AFTER_MS: u64 = 10_000;
const SWEEP_EVERY: Duration = Duration::from_millis(500);
/// The memory of the table, and that of one row without its names.
const BYTES_MAX: usize = 8 << 20;
const ROW_BYTES: usize = 512;
const REMEDY: &str = "restart the application, and check its output for lost records; make it abort and repeat a \
                      failed transaction, or list its id in katomic.txn.logged.id.prefixes so that a crash aborts none";

/// A commit that got the abortable error.
#[derive(Clone, Debug)]
pub(crate) struct FailedCommit {
    pub transactional_id: Arc<str>,
    pub producer: ProducerIdAndEpoch,
    pub client: Client,
    /// Alive while the commit's connection is open.
    pub connection: Weak<()>,
}

/// A producer that has not reacted to the abortable error yet.
#[derive(Clone, Debug)]
pub(crate) struct StuckProducer {
    pub commit: FailedCommit,
    since: Now,
    /// The id's last EndTxn before the error. Another one shows that it went on, under any leader.
    last_end: Option<LastEnd>,
    is_logged: bool,
}

impl StuckProducer {
    /// Describes it for `txn list` and the status page.
    pub fn to_json(&self) -> Value {
        let Client { client_id, host, .. } = &self.commit.client;
        json!({ "client_id": &**client_id, "host": &**host, "since_ms": self.since.wall_ms, "remedy": REMEDY })
    }

    fn is_due(&self, now_ms: u64) -> bool {
        now_ms >= self.since.mono_ms + STUCK_AFTER_MS
    }

    fn is_current(&self, known: &Transactions) -> bool {
        let state = known.get(&self.commit.transactional_id);
        self.commit.connection.strong_count() > 0
            && state.is_some_and(|state| state.producer == self.commit.producer && state.last_end == self.last_end)
    }

    fn bytes(&self) -> usize {
        let FailedCommit { transactional_id, client, .. } = &self.commit;
        ROW_BYTES + transactional_id.len() + client.client_id.len() + client.principal.len()
    }
}

/// The rows by transactional id.
#[derive(Debug, Default)]
pub(in crate::log) struct StuckProducers {
    rows: BTreeMap<Arc<str>, StuckProducer>,
    bytes: usize,
    /// A task sweeps the rows until none is left.
    is_swept: bool,
    budget: LogBudget,
}

impl StuckProducers {
    /// Adds a row. A repeated commit keeps the time of the first. Returns false if the table is full.
    fn add(&mut self, known: &Transactions, now: Now, commit: FailedCommit) -> bool {
        let state = known.get(&commit.transactional_id).filter(|state| state.producer == commit.producer);
        let Some(last_end) = state.map(|state| state.last_end) else { return true };
        let row = match self.remove(&commit.transactional_id).filter(|old| old.is_current(known)) {
            Some(old) => StuckProducer { commit, ..old },
            None => StuckProducer { commit, since: now, last_end, is_logged: false },
        };
        let fits = self.bytes + row.bytes() <= BYTES_MAX;
        if fits {
            self.bytes += row.bytes();
            self.rows.insert(row.commit.transactional_id.clone(), row);
        }
        fits
    }

    fn remove(&mut self, id: &str) -> Option<StuckProducer> {
        self.rows.remove(id).inspect(|row| self.bytes -= row.bytes())
    }

    fn stuck(&self, known: &Transactions, now_ms: u64) -> Vec<StuckProducer> {
        self.rows.values().filter(|row| row.is_due(now_ms) && row.is_current(known)).cloned().collect()
    }

    /// Drops the producers that have recovered or left, and returns those to log. The rest wait for the rate limit.
    fn sweep(&mut self, known: &Transactions, now_ms: u64) -> Vec<FailedCommit> {
        self.rows.retain(|_, row| row.is_current(known));
        self.bytes = self.rows.values().map(StuckProducer::bytes).sum();
        self.is_swept = !self.rows.is_empty();
        let mut due = Vec::new();
        for row in self.rows.values_mut().filter(|row| row.is_due(now_ms) && !row.is_logged) {
            if !self.budget.admits(now_ms) {
                break;
            }
            row.is_logged = true;
            due.push(row.commit.clone());
        }
        due
    }
}

impl Log {
    /// Begins to watch the producer of a failed commit.
    pub(crate) fn note_failed_commit(&self, commit: FailedCommit) {
        static FULL: LogThrottle = LogThrottle::new();
        let (known, id) = (self.transactional_ids(), commit.transactional_id.clone());
        let mut table = self.node.stuck.lock();
        if !table.add(&known, clock::now(), commit)
            && let Some(left_out) = FULL.allow()
        {
            tracing::warn!(transactional_id = ?id, left_out, "too many commits have failed to watch this producer too");
        }
        if !std::mem::replace(&mut table.is_swept, true) {
            let node = Arc::downgrade(&self.node);
            spawn_boxed(async move {
                while node.upgrade().is_some_and(|node| Self { node }.sweep_stuck()) {
                    tokio::time::sleep(SWEEP_EVERY).await;
                }
            });
        }
    }

    /// Notes that a producer aborts. The replicated state does not show the second of two TV1 aborts in a row.
    pub(crate) fn note_abort(&self, id: &str, producer: ProducerIdAndEpoch) {
        let mut table = self.node.stuck.lock();
        if table.rows.get(id).is_some_and(|row| row.commit.producer == producer) {
            table.remove(id);
        }
    }

    /// Returns the stuck producers, sorted by transactional id.
    pub(crate) fn stuck_producers(&self) -> Vec<StuckProducer> {
        let known = self.transactional_ids();
        self.node.stuck.lock().stuck(&known, clock::now().mono_ms)
    }

    /// Returns whether rows are left.
    fn sweep_stuck(&self) -> bool {
        let mut table = self.node.stuck.lock();
        // Read under the table's lock, so that no row is newer than the state by which it is judged.
        let due = table.sweep(&self.transactional_ids(), clock::now().mono_ms);
        let has_rows = table.is_swept;
        drop(table);
        for FailedCommit { transactional_id, client, .. } in due {
            tracing::warn!(
                ?transactional_id,
                client_id = ?client.client_id,
                host = &*client.host,
                remedy = REMEDY,
                "a producer is stuck: it has not aborted its failed transaction, and may be dropping records"
            );
        }
        has_rows
    }

    /// The copy shares its memory with the replicated state.
    fn transactional_ids(&self) -> Transactions {
        self.node.replica.read().transactions().clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::leader::request::Caller;
    use crate::state::Machine;
    use crate::state::command::{Command, Entry, InitProducerId};
    use crate::types::{LogIndex, Term};

    fn init(machine: &mut Machine, index: u64, id: &str, connection: &Arc<()>) -> FailedCommit {
        let init = InitProducerId { transactional_id: Some(id.to_owned()), timeout_ms: 1_000, given: None };
        machine.apply(LogIndex(index), Term(1), &Entry { now_ms: 0, command: Command::InitProducerId(init) });
        FailedCommit {
            transactional_id: id.into(),
            producer: machine.transactions().get(id).expect("it is initialised").producer,
            client: Client::of(&Caller::this_node()),
            connection: Arc::downgrade(connection),
        }
    }

    fn at(mono_ms: u64) -> Now {
        Now { wall_ms: 0, mono_ms }
    }

    #[test]
    fn a_producer_is_stuck_ten_seconds_after_its_first_failed_commit_and_is_logged_once() {
        let (mut machine, mut table, connection) = (Machine::default(), StuckProducers::default(), Arc::new(()));
        let commit = init(&mut machine, 1, "t", &connection);
        let known = machine.transactions();
        assert!(table.add(known, at(0), commit.clone()) && table.add(known, at(9_000), commit));
        let seen = [9_999, 10_000, 20_000].map(|ms| (table.stuck(known, ms).len(), table.sweep(known, ms).len()));
        assert_eq!(seen, [(0, 0), (1, 1), (1, 0)]);
        init(&mut machine, 2, "t", &connection);
        assert!(table.stuck(machine.transactions(), 20_000).is_empty());
    }

    #[test]
    fn the_table_of_stuck_producers_is_bounded_and_a_closed_connection_frees_its_rows() {
        let (mut machine, mut table, connection) = (Machine::default(), StuckProducers::default(), Arc::new(()));
        let commits: Vec<_> = (1..=300).map(|n| init(&mut machine, n, &format!("{n:32000}"), &connection)).collect();
        let known = machine.transactions();
        let added = commits.into_iter().filter(|commit| table.add(known, at(0), commit.clone())).count();
        assert_eq!(added, BYTES_MAX / (32_000 + ROW_BYTES));
        assert_eq!([10_000, 20_000].map(|ms| table.sweep(known, ms).len()), [200, added - 200]);
        drop(connection);
        table.sweep(known, 20_000);
        assert_eq!((table.rows.len(), table.bytes, table.is_swept), (0, 0, false));
    }
}
