//! DescribeLogDirs (key 35, versions 1–4): the disk usage of this node's partition logs.
//!
//! - There is one log directory, and each node reports only its own. A null topic list means all topics.
//! - v3 adds a top-level error code, which is always 0. v4 adds the volume's total and usable bytes (KIP-827).
//! - Replicas never move between directories, so there are no future replicas. The offset lag is 0, because clients can
//!   read records that are not in the files yet.

use std::collections::BTreeMap;

use kafka_protocol::messages::describe_log_dirs_response::{
    DescribeLogDirsPartition, DescribeLogDirsResult, DescribeLogDirsTopic,
};
use kafka_protocol::messages::{DescribeLogDirsRequest, DescribeLogDirsResponse, TopicName};
use kafka_protocol::protocol::StrBytes;

use crate::api::resources::long_lists::if_many;
use crate::api::{Call, Malformed, Reply};
use crate::state::Machine;
use crate::types::trees::CollectTree;
use crate::types::{TopicId, TopicPartition};

/// Kafka's `DescribeLogDirsResponse.UNKNOWN_VOLUME_BYTES`.
const UNKNOWN_BYTES: i64 = -1;

/// Answers DescribeLogDirs.
///
/// # Errors
/// If the request cannot be decoded.
pub fn handle(call: Call<'_>) -> Result<Reply, Malformed> {
    let request: DescribeLogDirsRequest = call.decode("DescribeLogDirs")?;
    let segments = call.api.reader.segments();
    let machine = call.api.log.state();
    let topics = if_many(machine.topics().partition_count(), || topics(&request, &machine, &segments.sizes()));
    let mut result = DescribeLogDirsResult::default()
        .with_log_dir(StrBytes::from_string(segments.dir().display().to_string()))
        .with_topics(topics);
    if call.version >= 4 {
        let to_i64 = |bytes: std::io::Result<u64>| bytes.ok().and_then(|bytes| i64::try_from(bytes).ok());
        let (total, usable) = (to_i64(segments.total_bytes()), to_i64(segments.free_bytes()));
        result = result.with_total_bytes(total.unwrap_or(UNKNOWN_BYTES));
        result = result.with_usable_bytes(usable.unwrap_or(UNKNOWN_BYTES));
    }
    let response = DescribeLogDirsResponse::default().with_results(vec![result]);
    Ok(Reply::now(&response, call.version))
}

fn topics(
    request: &DescribeLogDirsRequest,
    machine: &Machine,
    sizes: &[(TopicPartition, u64)],
) -> Vec<DescribeLogDirsTopic> {
    let requested = request.topics.as_ref().map(|topics| {
        let one = |of: (&TopicName, &i32)| {
            let topic = machine.topics().named(of.0)?.id;
            Some(TopicPartition { topic, partition: *of.1 })
        };
        let named = topics.iter().flat_map(|of| of.partitions.iter().map(|number| (&of.topic, number)));
        named.filter_map(one).collect_tree::<std::collections::BTreeSet<_>>()
    });
    let mut by_topic: BTreeMap<TopicId, Vec<DescribeLogDirsPartition>> = BTreeMap::new();
    for (of, bytes) in sizes.iter().filter(|(of, _)| requested.as_ref().is_none_or(|requested| requested.contains(of)))
    {
        let partition = DescribeLogDirsPartition::default()
            .with_partition_index(of.partition)
            .with_partition_size(i64::try_from(*bytes).unwrap_or(i64::MAX));
        by_topic.entry(of.topic).or_default().push(partition);
    }
    let one = |(id, partitions): (TopicId, Vec<DescribeLogDirsPartition>)| {
        let name = TopicName(StrBytes::from_string(machine.topics().get(id)?.name.clone()));
        Some(DescribeLogDirsTopic::default().with_name(name).with_partitions(partitions))
    };
    by_topic.into_iter().filter_map(one).collect()
}
