//! Reads state format 2, which has no outbox workers or deduplicated topics. This build never writes it.
//!
//! ```text
//! …| 5 the machine in postcard | the records of all open chunks, by stage id, in order
//! ```

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::Deserialize;

use super::ordered;
use crate::state::configs::Configs;
use crate::state::group_offsets::GroupOffsetsTable;
use crate::state::partitions::Partition;
use crate::state::producers::Producers;
use crate::state::topics::{Topic, Topics, settings_of};
use crate::state::transactions::Transactions;
use crate::types::{LogIndex, Term, TopicId};

pub(super) const FORMAT: u8 = 2;

#[derive(Deserialize)]
pub(super) struct Machine {
    applied: Option<(LogIndex, Term)>,
    topics: OldTopics,
    producers: Producers,
    transactions: Transactions,
    group_offsets: GroupOffsetsTable,
    configs: Configs,
}

#[derive(Deserialize)]
struct OldTopics {
    by_id: BTreeMap<TopicId, OldTopic>,
    #[serde(deserialize_with = "ordered")]
    by_name: imbl::OrdMap<String, TopicId>,
    #[serde(deserialize_with = "ordered")]
    by_metric_name: imbl::OrdMap<String, TopicId>,
}

#[derive(Deserialize)]
struct OldTopic {
    id: TopicId,
    name: String,
    partitions: Vec<Partition>,
    configs: BTreeMap<String, String>,
    /// Ignored, and recomputed from `configs`.
    _settings: (u64, u32, bool, i64, i64, bool, bool, i64, u32),
}

impl From<OldTopic> for Topic {
    fn from(old: OldTopic) -> Self {
        let settings = settings_of(&old.configs, &None);
        Self { id: old.id, name: old.name, partitions: old.partitions, configs: old.configs, settings }
    }
}

impl From<Machine> for crate::state::Machine {
    fn from(old: Machine) -> Self {
        let OldTopics { by_id, by_name, by_metric_name } = old.topics;
        let by_id = by_id.into_iter().map(|(id, topic)| (id, Arc::new(Topic::from(topic)))).collect();
        Self {
            applied: old.applied,
            topics: Topics { by_id, by_name, by_metric_name, ..Topics::default() },
            producers: old.producers,
            transactions: old.transactions,
            group_offsets: old.group_offsets,
            configs: old.configs,
            ..Self::default()
        }
    }
}
