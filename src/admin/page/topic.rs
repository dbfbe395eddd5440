//! One topic: its partitions, its settings, and the groups that read it.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use axum::Json;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use serde_json::{Value, json};

use super::names::short;
use super::{Named, Params, Reply, list, params, read_blocking};
use crate::admin::cluster::refused;
use crate::admin::group_lag::{Lags, topics_of, with_relay_time};
use crate::admin::{AdminState, Modules};
use crate::leader::RetentionLimits;
use crate::state::Machine;
use crate::state::topics::Topic;
use crate::types::settings::{declared, topic_setting};
use crate::types::trees::CollectTree;
use crate::types::{PartitionId, TopicPartition};

/// `GET /v1/overview/topic`
pub(super) async fn topic(State(state): State<AdminState>, query: Params<Named>) -> Result<Reply, Reply> {
    let Query(named) = params(query)?;
    Ok(read_blocking(state, move |modules| describe(modules, &named)).await)
}

fn describe(modules: &Modules, Named { name, skip }: &Named) -> Reply {
    let machine = modules.log.state();
    let Some(topic) = machine.topics().named(name) else {
        return refused(StatusCode::NOT_FOUND, "there is no topic of this name");
    };
    let sizes = modules.reader.segments().sizes().into_iter().filter(|(of, _)| of.topic == topic.id);
    let sizes: BTreeMap<usize, u64> = sizes.map(|(of, bytes)| (of.partition as usize, bytes)).collect_tree();
    let partitions = list(topic.partitions.iter().enumerate(), *skip, |(number, partition)| {
        json!({
            "partition": number, "log_start_offset": partition.log_start_offset.0,
            "high_watermark": partition.next_offset.0, "bytes": sizes.get(&number).copied().unwrap_or(0),
        })
    });
    let records: i64 = topic.partitions.iter().map(|part| part.next_offset.0 - part.log_start_offset.0).sum();
    let retention = RetentionLimits::by(modules.log.default_retention(), &machine, topic);
    let answer = json!({
        "topic": topic.name, "records": records, "bytes": sizes.values().sum::<u64>(), "partitions": partitions,
        "settings": settings(topic, retention), "groups": groups(&machine, topic),
    });
    (StatusCode::OK, Json(answer))
}

/// Lists the settings that were given for the topic, and the effective values of those that decide what it keeps.
/// Settings that Katomic stores without knowing them come last and have no value, because it could be a secret.
fn settings(topic: &Topic, retention: RetentionLimits) -> Value {
    let policies = [("compact", topic.settings.compact), ("delete", topic.settings.delete)];
    let policies: Vec<&str> = policies.into_iter().filter(|(_, is_on)| *is_on).map(|(name, _)| name).collect();
    let effective = [
        ("cleanup.policy", policies.join(",")),
        ("retention.bytes", retention.bytes.to_string()),
        ("retention.ms", retention.ms.to_string()),
        ("segment.bytes", topic.settings.segment_bytes.to_string()),
        ("segment.ms", topic.settings.segment_ms.to_string()),
    ];
    let mut values: BTreeMap<&str, Option<String>> = effective.map(|(name, value)| (name, Some(value))).into();
    let given = declared::settings(&topic.configs);
    for (name, value) in &given {
        values.insert(name, topic_setting(name).map(|setting| setting.written(value)));
    }
    let mut rows: Vec<_> = values.into_iter().collect();
    rows.sort_by_key(|(_, value)| value.is_none());
    list(rows, 0, |(name, value)| {
        json!({
            "name": short(name), "value": value.as_deref().map(short), "is_set": topic.configs.contains_key(name),
        })
    })
}

/// Lists the topic's groups, by their lag in it.
fn groups(machine: &Machine, topic: &Topic) -> Value {
    let at = |partition| TopicPartition { topic: topic.id, partition };
    let offsets = machine.group_offsets();
    let without_offsets = machine.groups().iter().map(|(id, _)| &**id).filter(|id| offsets.group(id).is_none());
    let ids = offsets.iter().map(|(id, _)| id).chain(without_offsets);
    let mut sums = Lags::new(machine);
    let readers = ids.filter(|id| topics_of(machine, id).iter().any(|it| it.id == topic.id));
    let lags = readers.map(|id| (id, sums.in_topic(id, topic)));
    let share_lags = machine.share_groups().iter().filter_map(|(id, group)| {
        let lags = group.queues.range(at(0)..=at(PartitionId::MAX)).map(|(of, queue)| machine.share_lag(*of, queue));
        Some((&**id, lags.reduce(|sum, lag| sum + lag)? as i64))
    });
    let mut rows: Vec<_> = lags.chain(share_lags).collect();
    rows.sort_by_key(|(_, lag)| Reverse(*lag));
    list(rows, 0, |(group, lag)| match machine.share_groups().get(group) {
        Some(_) => json!({ "group": short(group), "type": "share", "lag": lag }),
        None => with_relay_time(machine, group, json!({ "group": short(group), "lag": lag })),
    })
}
