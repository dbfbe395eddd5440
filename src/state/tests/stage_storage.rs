//! Tests of where the batches of logged transactions are kept, and that a commit stores the same records either way.

use std::collections::BTreeMap;

use bytes::Bytes;
use proptest::prelude::*;

use crate::state::Machine;
use crate::state::command::*;
use crate::state::stage_storage::{InlineBounds, hidden_partition};
use crate::types::keys::{CutBatch, Keys};
use crate::types::record_batch::{HEADER_BYTES, sample};
use crate::types::{BatchKeys, LogIndex, Offset, ProducerIdAndEpoch, Term, TopicId, TopicPartition};

const SMALL: InlineBounds = InlineBounds { per_stage: 1_000, total: 1_500 };
const UNBOUNDED: InlineBounds = InlineBounds { per_stage: usize::MAX, total: usize::MAX };
const IDS: [&str; 2] = ["t", "u"];

/// Topic 1 is plain, topic 2 has LogAppendTime, and topic 3 is deduplicated.
fn partition(topic: u8) -> TopicPartition {
    TopicPartition { topic: TopicId([topic; 16]), partition: 0 }
}

/// A machine with three topics and the transactional ids [`IDS`], and a model of its hidden partitions.
struct Node {
    machine: Machine,
    bounds: InlineBounds,
    term: u64,
    hidden: BTreeMap<TopicId, Vec<Appended>>,
    /// What real partitions store, with references resolved.
    stored: Vec<Appended>,
}

impl Node {
    fn new(level: FeatureLevel, bounds: InlineBounds) -> Self {
        let mut node = Self { machine: Machine::default(), bounds, term: 1, hidden: BTreeMap::new(), stored: vec![] };
        node.machine.set_inline_bounds(bounds);
        node.apply(Command::RaiseFeatureLevel(level));
        let configs = [None, Some(("message.timestamp.type", "LogAppendTime")), Some(("katomic.dedupe.header", "id"))];
        for (topic, config) in (1..).zip(configs) {
            let configs = config.map(|(name, value)| (name.to_owned(), value.to_owned())).into_iter().collect();
            let topic = NewTopic { id: partition(topic).topic, name: format!("t{topic}"), partitions: 1, configs };
            node.apply(Command::CreateTopics(vec![topic]));
        }
        IDS.into_iter().for_each(|id| node.init(id));
        node
    }

    fn next_index(&self) -> LogIndex {
        LogIndex(self.machine.applied().map_or(0, |(index, _)| index.0 + 1))
    }

    fn apply(&mut self, command: Command) -> Outcome {
        let index = self.next_index();
        let entry = Entry { now_ms: 5_000 + index.0 as i64, command };
        let (effects, outcome) = self.machine.apply(index, Term(self.term), &entry);
        self.follow(effects);
        outcome
    }

    fn follow(&mut self, effects: Effects) {
        for batch in effects.stages.spilled {
            let hidden = self.hidden.entry(batch.to.topic).or_default();
            assert_eq!(batch.base_offset, hidden.last().map_or(Offset(0), |last| last.next_offset));
            hidden.push(batch);
        }
        for run in effects.stages.committed {
            let (hidden, mut base_offset) = (&self.hidden[&run.from.topic], run.base_offset);
            for batch in run.batches.iter() {
                let at = hidden.iter().position(|one| one.base_offset.0 == batch.source.offset).unwrap();
                let before: usize = hidden[..at].iter().map(|one| one.records.size_bytes()).sum();
                let sent = &hidden[at].records;
                let records =
                    if run.log_append_time { sent.with_log_append_time(effects.now_ms) } else { sent.clone() };
                assert_eq!((batch.source.position as usize, batch.size_bytes as usize), (before, sent.size_bytes()));
                assert_eq!(batch.max_timestamp, records.max_timestamp());
                let next_offset = Offset(batch.next_offset);
                self.stored.push(Appended { to: run.to, base_offset, next_offset, records });
                base_offset = next_offset;
            }
        }
        self.stored.extend(effects.appended);
        for topic in effects.stages.released {
            assert!(self.hidden.remove(&topic).is_some(), "only a hidden partition that exists is released");
        }
    }

    fn begin_term(&mut self) {
        self.term += 1;
        let effects = self.machine.apply_blank(self.next_index(), Term(self.term));
        self.follow(effects);
    }

    fn reload(&mut self) {
        let mut again = Machine::from_bytes(&Bytes::from(self.machine.to_bytes())).unwrap();
        again.set_inline_bounds(self.bounds);
        assert_eq!(again, self.machine);
        self.machine = again;
    }

    fn init(&mut self, id: &str) {
        self.apply(Command::InitProducerId(InitProducerId {
            transactional_id: Some(id.to_owned()),
            timeout_ms: 1,
            given: None,
        }));
    }

    fn producer(&self, id: &str) -> ProducerIdAndEpoch {
        self.machine.transactions.get(id).unwrap().producer
    }

    fn batch(&self, id: &str, topic: u8, sequence: i32, bytes: usize) -> Batch {
        let by = self.producer(id);
        let body = vec![sequence as u8; bytes];
        Batch::new(partition(topic), &sample::batch((by.producer_id, by.epoch), sequence, 2, true, &body))
    }

    fn step(&self, id: &str, batches: Vec<Batch>) -> TxnStep {
        let stage = self.machine.transactions.replicated_stage(id);
        TxnStep {
            transactional_id: id.to_owned(),
            producer: self.producer(id),
            stage_id: stage.map(|stage| stage.stage_id),
            number: stage.map_or(0, |stage| stage.count),
            doomed: false,
            partitions: Vec::new(),
            groups: Vec::new(),
            offsets: Vec::new(),
            batches,
        }
    }

    fn apply_step(&mut self, step: TxnStep, partial: bool) -> Outcome {
        self.apply(Command::StampedStep(StampedStep { step, offsets: Vec::new(), partial }))
    }

    /// Stages one batch for topic 1.
    fn stage(&mut self, id: &str, sequence: i32, bytes: usize) {
        let step = self.step(id, vec![self.batch(id, 1, sequence, bytes)]);
        assert_eq!(self.apply_step(step, false), Outcome::Staged(Ok(())));
    }

    /// Returns the sequence that continues the open transaction in a topic.
    fn next_sequence(&self, id: &str, topic: u8) -> i32 {
        let batches = self.machine.transactions.replicated_stage(id).map_or(&[][..], |stage| &stage.batches);
        2 * batches.iter().filter(|batch| batch.to == partition(topic)).count() as i32
    }

    fn commit(&mut self, id: &str, batches: Vec<Batch>) -> Outcome {
        self.apply(Command::TxnCommitAndGrant(TxnCommit {
            transactional_id: id.to_owned(),
            producer: self.producer(id),
            fence: TxnFence::Epoch,
            bump: true,
            batches,
            chunks: self.machine.transactions.replicated_stage(id).map(|stage| stage.named()),
            offsets: Vec::new(),
        }))
    }

    fn abort(&mut self, id: &str) {
        let (transactional_id, producer) = (id.to_owned(), self.producer(id));
        let abort =
            TxnAbort { transactional_id, producer, begin: None, bump: true, skipped: vec![], skips_unknown: false };
        assert!(matches!(self.apply(Command::TxnAbort(abort)), Outcome::Ended(Ok(_))));
    }
}

/// Returns a state of format 6 with a spilled stage, an inline one and a grant.
pub(super) fn state_with_stages() -> Vec<u8> {
    let mut node = Node::new(FeatureLevel::RESTARTS, SMALL);
    node.stage("t", 0, 2_000);
    node.stage("t", 2, 10);
    node.stage("u", 0, 10);
    node.init("v");
    assert!(matches!(node.commit("v", Vec::new()), Outcome::Ended(Ok(_))));
    node.machine.to_bytes()
}

#[test]
fn a_logged_transaction_over_its_memory_limit_spills_and_keeps_only_batch_headers() {
    let mut node = Node::new(FeatureLevel::RESTARTS, SMALL);
    node.stage("t", 0, 400);
    assert!(node.hidden.is_empty() && !node.machine.has_spilled_stage("t"));
    node.stage("t", 2, 50_000);
    node.stage("t", 4, 10);
    let stage = node.machine.transactions.replicated_stage("t").unwrap();
    let kept = |batch: &Batch| (batch.records.len(), batch.records_len, batch.as_sent().base_sequence());
    let expected = [(HEADER_BYTES, 461, 0), (HEADER_BYTES, 50_061, 2), (HEADER_BYTES, 71, 4)];
    assert_eq!(stage.batches.iter().map(kept).collect::<Vec<_>>(), expected);
    assert_eq!(node.hidden[&hidden_partition(stage.stage_id).topic].len(), 3);
    assert!(node.machine.to_bytes().len() < 2_000);
}

#[test]
fn the_transaction_that_exceeds_the_shared_memory_limit_spills_and_frees_its_share() {
    let mut node = Node::new(FeatureLevel::RESTARTS, SMALL);
    node.stage("t", 0, 800);
    node.stage("u", 0, 400);
    node.reload();
    node.stage("u", 2, 400);
    node.stage("t", 2, 50);
    assert_eq!(IDS.map(|id| node.machine.has_spilled_stage(id)), [false, true]);
}

#[test]
fn transaction_batches_logged_in_the_feature_level_0_format_never_spill_to_disk() {
    for (level, format) in [(FeatureLevel::INITIAL, 5), (FeatureLevel::RESTARTS, 6)] {
        let mut node = Node::new(level, SMALL);
        let step = node.step("t", vec![node.batch("t", 1, 0, 5_000)]);
        assert_eq!(node.apply(Command::TxnStep(step)), Outcome::Staged(Ok(())));
        assert!(node.hidden.is_empty());
        assert_eq!(node.machine.to_bytes()[0], format);
        node.reload();
    }
}

#[test]
fn a_spilled_transaction_releases_its_hidden_partition_however_it_ends() {
    let ends: [fn(&mut Node); 6] = [
        |node| drop(node.commit("t", Vec::new())),
        |node| node.abort("t"),
        |node| node.init("t"),
        |node| drop(node.apply_step(TxnStep { doomed: true, ..node.step("t", Vec::new()) }, false)),
        |node| {
            let expire = Expire { transactional_ids: vec!["t".into()], idle_since_ms: i64::MAX, ..Expire::default() };
            node.apply(Command::Expire(expire));
        },
        |node| {
            node.apply_step(node.step("t", Vec::new()), true);
            node.begin_term();
        },
    ];
    for (number, end) in ends.into_iter().enumerate() {
        let mut node = Node::new(FeatureLevel::RESTARTS, SMALL);
        node.stage("t", 0, 2_000);
        node.begin_term();
        assert_eq!(node.hidden.len(), 1, "a complete stage outlives its term");
        end(&mut node);
        assert!(node.hidden.is_empty(), "end {number}");
        node.reload();
    }
}

/// Gives a batch keys. With `is_duplicate`, drops all its records as the leader does.
fn keyed(batch: Batch, key: u8, is_duplicate: bool) -> Batch {
    let (sent, keys) = (batch.view(), Keys::new(&[[key + 1; 16], [key + 101; 16]]));
    if !is_duplicate {
        return batch.with_keys(BatchKeys::whole(keys));
    }
    let cut = CutBatch { dropped: vec![0, 1], sent_crc: sent.crc(), sent_max_timestamp: sent.max_timestamp() };
    Batch::new(batch.to, &sent.header_as_sent(sent.crc(), 0)).with_keys(BatchKeys { keys, cut: Some(cut) })
}

/// Applies one operation, chosen by `dice`.
fn operate(node: &mut Node, (dice, id, topic, bytes): (u8, usize, u8, usize)) -> Option<Outcome> {
    let id = IDS[id];
    let sequence = node.next_sequence(id, topic);
    let batch = |sequence: i32| {
        let batch = node.batch(id, topic, sequence, bytes);
        if topic == 3 { keyed(batch, (bytes % 7) as u8, bytes.is_multiple_of(3)) } else { batch }
    };
    match dice {
        0 => node.reload(),
        1 => node.begin_term(),
        2 => node.abort(id),
        3 => return Some(node.commit(id, Vec::new())),
        4 => return Some(node.commit(id, vec![batch(sequence)])),
        // A retried batch arrives after its successor.
        5 | 6 => return Some(node.apply_step(node.step(id, vec![batch(sequence + 2), batch(sequence)]), false)),
        _ => return Some(node.apply_step(node.step(id, vec![batch(sequence)]), dice == 7)),
    }
    None
}

proptest! {
    #[test]
    fn spilling_transactions_to_disk_changes_no_outcome_and_no_stored_batch(
        operations in prop::collection::vec((0..16u8, 0..2usize, 1..4u8, 0..600usize), 1..80),
    ) {
        let mut inline = Node::new(FeatureLevel::RESTARTS, UNBOUNDED);
        let mut spilling = Node::new(FeatureLevel::RESTARTS, SMALL);
        for operation in operations {
            prop_assert_eq!(operate(&mut inline, operation), operate(&mut spilling, operation));
        }
        prop_assert_eq!(&inline.stored, &spilling.stored);
        prop_assert_eq!(&inline.machine.producers, &spilling.machine.producers);
        prop_assert_eq!(&inline.machine.dedupe, &spilling.machine.dedupe);
        IDS.into_iter().for_each(|id| spilling.abort(id));
        prop_assert!(spilling.hidden.is_empty());
    }
}
