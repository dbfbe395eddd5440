//! From the index that it claims on, a node's commit ring has exactly the commits that took effect, with the batches
//! that each made visible and the offsets that it moved. All replicas keep the same commit for an index.

use std::collections::BTreeMap;
use std::ops::Range;

use katomic::log::Log;
use katomic::log::simulation::queues::QueueChange;
use katomic::log::simulation::{Applied, Commit, Input, Span};
use katomic::state::Machine;
use katomic::state::command::atomic::{Atomic, AtomicResult};
use katomic::state::command::{Command, OffsetWrite, Outcome};
use katomic::types::TopicPartition;

use super::super::node::NodeId;
use super::super::records::{BatchNumber, Record};

/// Long runs fill a ring of this size.
pub const RING_BYTES: usize = 64 << 10;
/// It has room for so many open batches in send order, even if each has its own transaction.
const OPEN_BATCHES_MAX: usize = 40;
/// A node's whole ring is checked after every so many entries.
const WHOLE_EVERY: u64 = 256;

#[derive(Debug)]
struct Expected {
    inputs: Vec<Input>,
    outputs: Vec<Span>,
    /// A ring that reaches back to this index has all outputs.
    whole_from: Option<u64>,
    /// The first whole copy in any ring.
    seen: Option<Commit>,
}

/// The commits, by the log.
#[derive(Debug, Default)]
pub struct Commits {
    by_index: BTreeMap<u64, Expected>,
    /// The state before the next entry.
    before: Machine,
    /// The batches in send order that have no marker yet, each with its entry.
    open: Vec<(u64, TopicPartition, Record)>,
    /// The last entry after which they may not have fitted.
    crowded_at: Option<u64>,
}

/// Follows an entry when it is first applied.
pub fn applied(commits: &mut Commits, applied: &Applied, records: &[(TopicPartition, Record)]) {
    let (index, before) = (applied.index.0, std::mem::replace(&mut commits.before, applied.machine.clone()));
    let Some(entry) = applied.entry.as_ref().filter(|it| !matches!(it.command, Command::Link(_))) else { return };
    let mut written = Vec::new();
    for &(at, record) in records {
        if record.number.is_marker() {
            let ended = commits.open.extract_if(.., |(_, to, it)| *to == at && it.producer_id == record.producer_id);
            written.extend(ended.filter(|_| record.number == BatchNumber::COMMIT));
        } else if matches!(entry.command, Command::AppendStep(_)) {
            commits.open.push((index, at, record));
        } else {
            written.push((index, at, record));
        }
    }
    commits.open.retain(|(_, at, _)| applied.machine.topics().partition(*at).is_some());
    if commits.open.len() > OPEN_BATCHES_MAX {
        commits.crowded_at = Some(index);
    }
    let Some(inputs) = inputs(&before, &entry.command, applied) else { return };
    let first = written.iter().map(|(sent_at, ..)| *sent_at).min().unwrap_or(index);
    let whole_from = Some(first).filter(|first| *first == index || commits.crowded_at < Some(*first));
    let outputs = sorted(written.iter().map(|(_, at, record)| (*at, record.base..record.next)).collect());
    commits.by_index.insert(index, Expected { inputs, outputs, whole_from, seen: None });
}

/// Returns None unless the entry is a commit that took effect.
fn inputs(before: &Machine, command: &Command, applied: &Applied) -> Option<Vec<Input>> {
    let moved = |group: &str, write: &OffsetWrite| {
        let [old, new] = [before, &applied.machine].map(|it| Some(it.group_offsets().get(group, write.of)?.offset.0));
        let (old, new) = (old.filter(|old| *old >= 0), new.filter(|new| *new == write.offset.0)?);
        let partition = applied.machine.topics().partition(write.of)?;
        let first = old.unwrap_or(partition.log_start_offset.0);
        let span = (write.of, first..new.min(partition.next_offset.0).max(first));
        Some(Input { group: group.into(), span, moved: Some((old, new)) })
    };
    let all = |group: &str, writes: &[OffsetWrite]| Vec::from_iter(writes.iter().filter_map(|it| moved(group, it)));
    let atomic = |it: &Atomic| Vec::from_iter(it.writes.offsets.iter().filter_map(|it| moved(&it.group, &it.write)));
    let job = |group: &str, of, at: i64| Input { group: group.into(), span: (of, at..at + 1), moved: None };
    Some(match (command, &applied.outcome) {
        (Command::TxnCommit(it) | Command::TxnCommitAndGrant(it), Outcome::Ended(Ok(_))) => {
            it.offsets.iter().flat_map(|it| all(&it.group, &it.offsets)).collect()
        }
        (Command::Fused(it) | Command::StampedFused(_, it), Outcome::Fused(Ok(()))) => {
            it.offsets.iter().flat_map(|it| all(&it.group, &it.offsets)).collect()
        }
        (Command::Atomic(it), Outcome::Atomic(AtomicResult::Written(_))) => atomic(it),
        (Command::Queue(QueueChange::Jobs(it, acks)), Outcome::Atomic(AtomicResult::Written(_))) => {
            atomic(it).into_iter().chain(acks.iter().map(|ack| job(&ack.group, ack.of, ack.offset))).collect()
        }
        (Command::Queue(QueueChange::Letters(it)), Outcome::Queue(Ok(()))) => {
            it.offsets.iter().map(|offset| job(&it.group, it.of, *offset)).collect()
        }
        _ => return None,
    })
}

/// Checks the ring of a node that has just applied these entries.
pub fn check(commits: &mut Commits, node: NodeId, log: &Log, mut indexes: Range<u64>) {
    // Applied entries are recorded for the whole thread, not by node.
    indexes.end = indexes.end.min(log.read(Machine::applied).map_or(0, |(index, _)| index.0 + 1));
    let (reach, kept) = log.commit_ring(indexes.end).expect("every node has a ring");
    let is_due = indexes.start / WHOLE_EVERY != indexes.end / WHOLE_EVERY;
    // With the commit before these entries, so that a gap after a checkpoint shows at once.
    let previous = commits.by_index.range(..indexes.start).next_back().filter(|_| !is_due);
    let from = previous.map_or(0, |(index, _)| *index);
    let mut kept = kept.take_while(|commit| commit.index.0 >= from);
    for (index, expected) in commits.by_index.range_mut(from.max(reach).min(indexes.end)..indexes.end).rev() {
        let commit = kept.next().filter(|commit| commit.index.0 == *index);
        let commit = commit.unwrap_or_else(|| panic!("wrong ring: the next commit of node {node} is not {index}"));
        let has_outputs = if commit.is_partial {
            expected.whole_from < Some(reach) && commit.outputs.iter().all(|span| expected.outputs.contains(span))
        } else {
            let first = expected.seen.get_or_insert_with(|| commit.clone());
            assert_eq!(commit, *first, "replicas diverge: the ring of node {node}");
            sorted(commit.outputs.clone()) == expected.outputs
        };
        assert!(has_outputs && commit.inputs == expected.inputs, "wrong ring: node {node}: {commit:?} {expected:?}");
    }
    assert_eq!(kept.next(), None, "wrong ring: node {node} has a commit that took no effect, or is out of its reach");
}

fn sorted(mut spans: Vec<Span>) -> Vec<Span> {
    spans.sort_by_key(|(at, offsets)| (*at, offsets.start));
    spans
}
