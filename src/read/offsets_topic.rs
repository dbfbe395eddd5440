//! Reads `__consumer_offsets`: encodes the records of the state's view in Kafka's formats.
//!
//! ```text
//! key 1   = group | topic | partition
//! value 3 = offset | leader epoch | metadata | commit time
//! key 2   = group
//! value 1 = protocol type | generation | protocol | leader | count × member
//! member  = id | client id | host | rebalance timeout | session timeout | subscription | assignment
//! ```
//!
//! Burrow 1.2 reads no later value of a group. A batch holds consecutive record offsets. It has no leader epoch,
//! because the topic is never truncated.

use bytes::{BufMut, Bytes};

use super::plan::ReadParams;
use super::{Bounds, FetchPartition, Fetched, PartitionRead, ReadBatches, SegmentError};
use crate::state::groups::{ConsumerMember, GroupHeader, GroupMember, StoredGroup};
use crate::state::offsets_topic::PARTITION;
use crate::state::offsets_topic::view::{Change, OffsetsView, Record};
use crate::state::topics::Topics;
use crate::types::Offset;
use crate::types::records::writer::{Builder, Content, Origin};

/// The most bytes of one read, apart from a larger first record.
const READ_BYTES_MAX: usize = 4 << 20;
/// Few records are smaller. It decides how many a read looks for.
const RECORD_BYTES: usize = 48;
/// The most bytes that a record has beyond its key and value.
const RECORD_OVERHEAD_BYTES: usize = 32;
/// A group's record lists no further member once it has this size, so that clients can receive it.
const MEMBERS_BYTES_MAX: usize = 8 << 20;

/// Returns the bounds, and checks the fetch offset. Reads no records.
pub(crate) fn look_up(view: Option<&OffsetsView>, of: &FetchPartition, may_be_ahead: bool) -> PartitionRead {
    let Some(view) = view else { return PartitionRead::without_bounds(PARTITION, Err(SegmentError::UnknownPartition)) };
    let is_within = (0..=view.position_max()).contains(&of.from.0);
    let end = Offset(if is_within { view.end().max(of.from.0) } else { view.end() });
    let is_valid = is_within || (may_be_ahead && of.from > end);
    let result = if is_valid { Ok(ReadBatches::default()) } else { Err(SegmentError::OffsetOutOfRange) };
    let bounds = Some(Bounds { log_start_offset: Offset(0), high_watermark: end });
    let fetched = Fetched { partition: PARTITION, bounds, result };
    PartitionRead { fetched, last_stable_offset: end, aborted: Vec::new(), is_at_end: false }
}

/// Reads the partition. Returns None if there are records to find, and the thread may not be held for that long.
pub(super) fn read(
    view: Option<&OffsetsView>,
    params: ReadParams,
    may_be_ahead: bool,
    may_block: bool,
) -> Option<PartitionRead> {
    let mut read = look_up(view, &params.of, may_be_ahead);
    read.is_at_end = read.result.is_ok() && params.of.from == read.last_stable_offset;
    if let Some(view) = view.filter(|view| (0..view.end()).contains(&params.of.from.0)) {
        read.fetched.result = Ok(may_block.then(|| batches(view, params))?);
    }
    Some(read)
}

fn batches(view: &OffsetsView, params: ReadParams) -> ReadBatches {
    let bytes_max = params.bytes_max.min(READ_BYTES_MAX);
    let count = bytes_max / RECORD_BYTES + 1;
    let page = view.page(params.of.from.0, count);
    let (mut out, mut key, mut value) = (Vec::<u8>::new(), Vec::new(), Vec::new());
    let (mut records, mut is_full) = (0, false);
    for run in page.chunk_by(|one, next| one.number + 1 == next.number) {
        let (mut batch, before) = (Builder::default(), records);
        for record in run {
            encode(record, &view.topics, &mut key, &mut value);
            let bytes = out.len() + batch.size_bytes() + key.len() + value.len() + RECORD_OVERHEAD_BYTES;
            is_full = bytes > bytes_max && (records > 0 || !params.at_least_one);
            if is_full {
                break;
            }
            let value = Some(&value[..]).filter(|value| !value.is_empty());
            let content = Content { key: Some(&key[..]), value, ..Content::of_value(&[]) };
            batch.push_after(record.timestamp.saturating_sub(run[0].timestamp), content);
            records += 1;
        }
        if records > before {
            let batch = batch.finish(Origin::anonymous(run[0].timestamp)).expect("it is small, and has no codec");
            // The checksum does not cover the base offset.
            out.put_i64(run[0].number);
            out.put_slice(&batch.bytes()[size_of::<i64>()..]);
        }
        if is_full {
            break;
        }
    }
    let bytes = out.len();
    let pieces = if bytes == 0 { Vec::new() } else { vec![Bytes::from(out.into_boxed_slice()).into()] };
    ReadBatches { pieces, bytes, records, cut: is_full || page.len() == count }
}

/// Leaves the value of a tombstone empty.
fn encode(record: &Record<'_>, topics: &Topics, key: &mut Vec<u8>, value: &mut Vec<u8>) {
    key.clear();
    value.clear();
    key.put_i16(if matches!(record.change, Change::Offset(..)) { 1 } else { 2 });
    put_string(key, record.group);
    match record.change {
        Change::Offset(topic, partition, committed) => {
            put_string(key, topic);
            key.put_i32(partition);
            if let Some(committed) = committed {
                value.put_i16(3);
                value.put_i64(committed.offset.0);
                value.put_i32(committed.leader_epoch);
                put_string(value, &committed.metadata);
                value.put_i64(committed.committed_ms);
            }
        }
        Change::Members(group) => put_group(value, group, topics),
        Change::GroupDeleted => {}
    }
}

/// Writes a group of either protocol as a classic one, which is the form that monitors know.
fn put_group(out: &mut Vec<u8>, group: Option<&StoredGroup>, topics: &Topics) {
    let (kind, generation, protocol, leader) = match group.map(|group| &group.header) {
        Some(GroupHeader::Classic(it)) => {
            (it.protocol_type.as_deref(), it.generation, it.protocol_name.as_deref(), it.leader.as_deref())
        }
        Some(GroupHeader::Consumer { epoch, .. }) => (Some("consumer"), *epoch, None, None),
        None => (Some("consumer"), 0, None, None),
    };
    out.put_i16(1);
    put_string(out, kind.unwrap_or_default());
    out.put_i32(generation);
    for text in [protocol, leader] {
        match text {
            Some(text) => put_string(out, text),
            None => out.put_i16(-1),
        }
    }
    let (mut members, mut count) = (Vec::new(), 0);
    for (id, member) in group.into_iter().flat_map(|group| group.members.iter()) {
        put_string(&mut members, id);
        put_member(&mut members, member, protocol, topics);
        count += 1;
        if members.len() >= MEMBERS_BYTES_MAX {
            break;
        }
    }
    out.put_i32(count);
    out.put_slice(&members);
}

fn put_member(out: &mut Vec<u8>, member: &GroupMember, protocol: Option<&str>, topics: &Topics) {
    put_string(out, &member.client_id);
    put_string(out, &member.host);
    out.put_i32(member.rebalance_timeout_ms as i32);
    out.put_i32(member.classic.as_ref().map_or(-1, |classic| classic.session_timeout_ms as i32));
    let parts: [Bytes; 2] = match (&member.consumer, &member.classic) {
        (Some(consumer), _) => as_classic(consumer, topics),
        (None, Some(classic)) => {
            let chosen = classic.protocols.iter().find(|(name, _)| Some(&**name) == protocol);
            let subscription = chosen.or(classic.protocols.first()).map(|(_, metadata)| metadata.0.clone());
            [subscription.unwrap_or_default(), classic.assignment.0.clone()]
        }
        (None, None) => Default::default(),
    };
    for part in parts {
        out.put_i32(part.len() as i32);
        out.put_slice(&part);
    }
}

/// Returns the subscription and the assignment in version 0 of the classic consumers' protocol, without user data.
fn as_classic(member: &ConsumerMember, topics: &Topics) -> [Bytes; 2] {
    let (mut subscription, mut assignment) = (vec![0u8; 2], vec![0u8; 2]);
    subscription.put_i32(member.topics.len() as i32);
    member.topics.iter().for_each(|name| put_string(&mut subscription, name));
    let by_topic = member.assigned.chunk_by(|one, next| one.0.topic == next.0.topic);
    let named: Vec<_> = by_topic.filter_map(|all| Some((topics.readable(all[0].0.topic)?, all))).collect();
    assignment.put_i32(named.len() as i32);
    for (topic, partitions) in named {
        put_string(&mut assignment, &topic.name);
        assignment.put_i32(partitions.len() as i32);
        partitions.iter().for_each(|(of, _)| assignment.put_i32(of.partition));
    }
    [subscription, assignment].map(|mut part| {
        part.put_i32(-1);
        Bytes::from(part)
    })
}

/// Cuts a text that the format cannot hold.
fn put_string(out: &mut Vec<u8>, text: &str) {
    let length = text.floor_char_boundary(i16::MAX as usize);
    out.put_i16(length as i16);
    out.put_slice(&text.as_bytes()[..length]);
}
