//! The budgets of the state that clients leave behind.
//!
//! From nine tenths of a budget on, the oldest state is evicted. State that was used recently never is: producers may
//! then exceed their budget, and a new transactional id is refused at the end of its own.

use crate::config::limits;
use crate::config::settings::table::{PRODUCER_BYTES_MAX, TXN_IDS_MAX};
use crate::state::Machine;
use crate::state::topics::PARTITIONS_MAX;

/// The limits that one node applies as the leader. Only the simulator changes the times.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Budgets {
    /// `katomic.producer.state.bytes.max`.
    pub producer_bytes: usize,
    /// `katomic.txn.ids.max`.
    pub transactional_ids: usize,
    /// How long a producer keeps its sequences at least. It is three times librdkafka's `delivery.timeout.ms`.
    pub producer_kept_ms: i64,
    /// How long a transactional id is kept at least. A job that was down repeats its last commit.
    pub transactional_id_kept_ms: i64,
    /// The time between two passes of expiry.
    pub check_every_ms: u64,
}

impl Default for Budgets {
    fn default() -> Self {
        Self {
            producer_bytes: limits::PRODUCER_BYTES_DEFAULT,
            transactional_ids: limits::TRANSACTIONAL_IDS_MAX,
            producer_kept_ms: 15 * 60_000,
            transactional_id_kept_ms: 86_400_000,
            check_every_ms: limits::EXPIRY_INTERVAL_MS,
        }
    }
}

/// How much of one budget is used.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Usage {
    pub budget: &'static str,
    pub used: usize,
    pub limit: usize,
}

impl Usage {
    /// Returns how much is to be evicted.
    pub(super) fn excess(self) -> usize {
        self.used.saturating_sub(self.limit - self.limit / 10)
    }
}

/// What the budgets have made this node do as the leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Pressure {
    pub evicted_producers: u64,
    pub evicted_transactional_ids: u64,
    pub refused_transactional_ids: u64,
}

impl Budgets {
    pub(super) fn of_producers(&self, machine: &Machine) -> Usage {
        let limit = machine.configs().parsed(PRODUCER_BYTES_MAX).unwrap_or(self.producer_bytes);
        Usage { budget: "producer_bytes", used: machine.producers().bytes(), limit }
    }

    /// Returns the budgets for the number of ids, and for their names.
    pub(super) fn of_transactional_ids(&self, machine: &Machine) -> [Usage; 2] {
        let (ids, limit) = (machine.transactions(), machine.configs().parsed(TXN_IDS_MAX));
        [
            Usage { budget: "transactional_ids", used: ids.len(), limit: limit.unwrap_or(self.transactional_ids) },
            Usage {
                budget: "transactional_id_bytes",
                used: ids.name_bytes(),
                limit: limits::TRANSACTIONAL_ID_BYTES_MAX,
            },
        ]
    }

    /// Returns all budgets. Only the leader has any groups.
    pub(in crate::leader) fn usage(&self, machine: &Machine, (group_count, group_bytes): (usize, usize)) -> Vec<Usage> {
        let others = [
            ("offset_bytes", machine.group_offsets().bytes(), limits::COMMITTED_OFFSETS_BYTES_MAX),
            ("groups", group_count, limits::GROUPS_MAX),
            ("group_bytes", group_bytes, limits::GROUPS_BYTES_MAX),
            ("partitions", machine.topics().partition_count(), PARTITIONS_MAX),
        ];
        let others = others.map(|(budget, used, limit)| Usage { budget, used, limit });
        [&[self.of_producers(machine)][..], &self.of_transactional_ids(machine), &others].concat()
    }
}
