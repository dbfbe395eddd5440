//! Tests transactions whose batches are stored in a hidden partition. Each test compares the result with a node that
//! uses no hidden partition.

use std::sync::atomic::{AtomicBool, Ordering};

use kafka_protocol::records::Compression;

use super::time::timed;
use super::transfer::{catch_up, install, receive};
use super::*;
use crate::segments::writer::copies::COPY_FREE_BYTES_MIN;
use crate::state::Machine;
use crate::state::command::*;
use crate::state::stage_storage::{InlineBounds, hidden_partition};
use crate::types::ProducerIdAndEpoch;

const PRODUCER: ProducerIdAndEpoch = ProducerIdAndEpoch { producer_id: 0, epoch: 0 };
/// Two partitions of a plain topic, and one with LogAppendTime.
const TARGETS: [(u8, i32); 3] = [(1, 0), (1, 1), (2, 0)];

/// Two nodes that apply the same commands.
struct Pair {
    /// Spills every stage over 1,000 bytes.
    spilling: World,
    inline: World,
    machines: [Machine; 2],
    /// Steps staged so far.
    steps: i32,
}

impl Pair {
    fn new(seed: u64) -> Self {
        let mut machines = [Machine::default(), Machine::default()];
        machines[0].set_inline_bounds(InlineBounds { per_stage: 1_000, total: 1_000 });
        let mut pair = Self { spilling: World::new(seed), inline: World::new(seed), machines, steps: 0 };
        let stamped = vec![("message.timestamp.type".to_owned(), "LogAppendTime".to_owned())];
        pair.apply(Command::RaiseFeatureLevel(FeatureLevel::RESTARTS));
        pair.apply(Command::CreateTopics(vec![
            NewTopic { id: topic(1), name: "plain".into(), partitions: 2, configs: Vec::new() },
            NewTopic { id: topic(2), name: "stamped".into(), partitions: 1, configs: stamped },
        ]));
        pair.init();
        pair.produce();
        pair
    }

    fn apply(&mut self, command: Command) -> Outcome {
        let index = self.inline.next_index();
        let entry = Entry { now_ms: 2_000 + index.0 as i64, command };
        let [spilled, inline] = self.machines.each_mut().map(|machine| machine.apply(index, term_at(index), &entry));
        assert_eq!(spilled.1, inline.1);
        for (world, effects) in [(&mut self.spilling, spilled.0), (&mut self.inline, inline.0)] {
            world.apply(effects);
            world.publish();
        }
        self.spilling.expected = self.inline.expected.clone();
        inline.1
    }

    fn init(&mut self) {
        let init = InitProducerId { transactional_id: Some("t".into()), timeout_ms: 1, given: None };
        self.apply(Command::InitProducerId(init));
    }

    /// Writes a plain batch to each partition.
    fn produce(&mut self) {
        let records = timed(&[1_500, 1_501], Compression::None);
        self.apply(Command::Produce(TARGETS.map(|(of, number)| Batch::new(partition(of, number), &records)).to_vec()));
    }

    /// Stages steps with a batch of three records for each partition. Their timestamps go up and down.
    fn stage(&mut self, steps: i32) {
        let body = timed(&[0, 1, 2], Compression::None);
        for number in self.steps..self.steps + steps {
            let records = sample::batch((0, 0), 3 * number, 3, true, &body.bytes()[61..]);
            let records = sample::stamped_later(&records, i64::from(number * 370 % 1_900));
            let step = TxnStep {
                transactional_id: "t".into(),
                producer: PRODUCER,
                stage_id: self.named().map(|named| named.stage_id),
                number: number as u32,
                doomed: false,
                partitions: Vec::new(),
                groups: Vec::new(),
                offsets: Vec::new(),
                batches: TARGETS.map(|(of, number)| Batch::new(partition(of, number), &records)).to_vec(),
            };
            let outcome = self.apply(Command::StampedStep(StampedStep { step, offsets: Vec::new(), partial: false }));
            assert_eq!(outcome, Outcome::Staged(Ok(())));
        }
        self.steps += steps;
    }

    fn named(&self) -> Option<Chunks> {
        self.machines[0].transactions().replicated_stage("t").map(|stage| stage.named())
    }

    fn commit(&mut self) {
        let outcome = self.apply(Command::TxnCommit(TxnCommit {
            transactional_id: "t".into(),
            producer: PRODUCER,
            fence: TxnFence::Epoch,
            bump: true,
            batches: Vec::new(),
            chunks: self.named(),
            offsets: Vec::new(),
        }));
        assert!(matches!(outcome, Outcome::Ended(Ok(_))), "{outcome:?}");
    }

    fn used_bytes(&self) -> u64 {
        files(&self.spilling.disk).values().map(|content| content.len() as u64).sum()
    }

    /// Commits on a disk whose free space pauses the copy after about `bytes`.
    fn commit_and_copy_only(&mut self, bytes: u64) {
        self.spilling.flush();
        self.spilling.disk.set_capacity(self.used_bytes() + COPY_FREE_BYTES_MIN + bytes - 1);
        self.commit();
        self.spilling.flush();
    }

    fn uncopied_bytes(&self) -> u64 {
        self.spilling.segments.shared.queue.uncopied_bytes.load(Ordering::Relaxed)
    }

    fn assert_same_answers(&self) {
        self.spilling.assert_reads_as_expected();
        let visible = self.inline.last_index();
        for of in self.inline.expected.keys().copied() {
            let at_once = self.spilling.read_all(of, visible, usize::MAX >> 1);
            assert!(at_once == self.inline.expected_bytes(of, visible));
            let times = |world: &World| {
                let first = |timestamp| world.segments.offset_for_timestamp(of, visible, timestamp).unwrap();
                let firsts: Vec<_> = (900..3_100).step_by(53).map(first).collect();
                (firsts, world.segments.max_timestamp(of, visible).unwrap())
            };
            assert_eq!(times(&self.spilling), times(&self.inline), "{of:?}");
        }
    }

    /// Checks that a checkpoint leaves the same files on both nodes, and so no hidden partition.
    fn assert_same_files(&self) {
        self.spilling.disk.set_capacity(u64::MAX);
        self.spilling.checkpoint().unwrap();
        self.inline.checkpoint().unwrap();
        assert!(files(&self.spilling.disk) == files(&self.inline.disk), "the files differ");
        assert_eq!((self.uncopied_bytes(), self.spilling.segments.shared.queue.unwritten_bytes()), (0, 0));
        self.assert_same_answers();
    }
}

#[test]
fn a_spilled_transactions_hidden_partition_is_verified_but_never_listed_or_fetched() {
    let mut pair = Pair::new(1);
    pair.stage(20);
    pair.spilling.checkpoint().unwrap();
    let (world, stage_id) = (&pair.spilling, pair.named().unwrap().stage_id);
    assert!(files(&world.disk).contains_key(&format!("/segments/@stage-{}-0/{:020}.log", stage_id.0, 0)));
    assert_eq!(world.segments.sizes().len(), TARGETS.len());
    let read = world.segments.read(hidden_partition(stage_id), world.last_index(), Offset(0), 1_000, true);
    assert!(matches!(read, Err(SegmentError::UnknownPartition)));
    let verified = verify(&world.disk, Path::new(DIR), &mut |_| ()).unwrap();
    assert_eq!((verified.partitions, verified.batches, verified.faults.len()), (3, 63, 0));
    pair.assert_same_answers();
    pair.commit();
    pair.assert_same_files();
}

#[test]
fn a_committed_spilled_transaction_reads_the_same_at_every_point_of_its_copy_to_segments() {
    for copied in (0..18_000).step_by(3_000) {
        let mut pair = Pair::new(copied);
        pair.stage(20);
        let before = pair.spilling.segments.pin();
        pair.commit_and_copy_only(copied);
        pair.produce();
        pair.spilling.flush();
        assert!(pair.uncopied_bytes() > 0);
        assert!(pair.spilling.segments.shared.queue.unwritten_bytes() < 4_000, "only the plain batches count");
        pair.assert_same_answers();
        let bounds = pair.spilling.segments.bounds(partition(1, 0), before.visible().unwrap()).unwrap();
        assert_eq!(bounds.high_watermark, Offset(2));
        drop(before);
        pair.assert_same_files();
    }
}

#[test]
fn reads_stay_correct_while_a_spilled_transaction_is_copied_and_its_files_are_removed() {
    for seed in 0..10 {
        let mut pair = Pair::new(seed);
        pair.stage(40);
        pair.commit_and_copy_only(0);
        let (world, done) = (&pair.spilling, AtomicBool::new(false));
        std::thread::scope(|scope| {
            scope.spawn(|| {
                while !done.load(Ordering::Relaxed) {
                    world.assert_reads_as_expected();
                }
            });
            world.disk.set_capacity(u64::MAX);
            let written = world.checkpoint();
            done.store(true, Ordering::Relaxed);
            written.unwrap();
        });
    }
}

#[test]
fn a_power_cut_while_copying_a_spilled_transaction_is_recovered_by_replay() {
    for seed in 0..27 {
        let mut pair = Pair::new(seed);
        pair.stage(10);
        if seed % 3 > 0 {
            pair.spilling.checkpoint().unwrap();
        }
        pair.stage(10);
        if seed % 3 > 1 {
            pair.spilling.checkpoint().unwrap();
        }
        pair.commit_and_copy_only(seed * 1_200);
        pair.produce();
        pair.spilling.flush();
        let survivor = pair.spilling.disk.crash();
        survivor.set_capacity(u64::MAX);
        pair.spilling = pair.spilling.reopen(survivor);
        pair.assert_same_answers();
        pair.assert_same_files();
    }
}

#[test]
fn a_power_cut_in_the_checkpoint_after_copying_a_spilled_transaction_is_recovered_by_replay() {
    for fail_at in 1..30 {
        let mut pair = Pair::new(fail_at.into());
        pair.stage(8);
        pair.spilling.checkpoint().unwrap();
        pair.commit();
        pair.spilling.flush();
        pair.spilling.disk.fail_sync_in(fail_at);
        let failed = pair.spilling.checkpoint().is_err();
        assert_eq!(failed, pair.spilling.segments.failure().is_some());
        let survivor = pair.spilling.disk.crash();
        pair.spilling = pair.spilling.reopen(survivor);
        pair.assert_same_files();
    }
}

#[test]
fn a_follower_receives_a_spilled_open_transaction_with_a_checkpoint_and_commits_it() {
    let mut pair = Pair::new(1);
    pair.stage(5);
    let mut follower = World::new(2);
    catch_up(&pair.spilling, &mut follower, 0);
    pair.stage(10);
    pair.spilling.checkpoint().unwrap();
    let (staged, _) = receive(&pair.spilling, &follower);
    install(&mut follower, staged).unwrap();
    let applied = pair.spilling.log.len();
    pair.stage(5);
    pair.commit();
    catch_up(&pair.spilling, &mut follower, applied);
    pair.spilling = follower;
    pair.assert_same_files();
}

#[test]
fn a_checkpoint_from_after_the_commit_replaces_a_followers_spilled_transaction() {
    let mut pair = Pair::new(1);
    pair.stage(5);
    let mut follower = World::new(2);
    catch_up(&pair.spilling, &mut follower, 0);
    pair.stage(5);
    pair.commit();
    pair.spilling.checkpoint().unwrap();
    let (staged, _) = receive(&pair.spilling, &follower);
    install(&mut follower, staged).unwrap();
    catch_up(&pair.spilling, &mut follower, pair.spilling.log.len());
    pair.spilling = follower;
    pair.assert_same_files();
}

#[test]
fn an_aborted_spilled_transaction_leaves_no_files() {
    let mut pair = Pair::new(1);
    pair.stage(10);
    pair.spilling.checkpoint().unwrap();
    pair.init();
    pair.assert_same_files();
}

#[test]
fn delete_records_takes_effect_inside_a_spilled_transaction_that_is_still_being_copied() {
    let mut pair = Pair::new(1);
    pair.stage(20);
    pair.commit_and_copy_only(3_000);
    pair.apply(Command::DeleteRecords(vec![Trim { of: partition(1, 0), to: Offset(36) }]));
    pair.produce();
    pair.assert_same_answers();
    pair.assert_same_files();
}

#[test]
fn a_spilled_transaction_reserves_disk_space_for_its_commit() {
    let mut pair = Pair::new(1);
    pair.stage(20);
    pair.spilling.flush();
    let (segments, free) = (&pair.spilling.segments, crate::config::limits::FREE_BYTES_MIN + 10_000);
    pair.spilling.disk.set_capacity(pair.used_bytes() + free);
    crate::testing::until("the stage needs more than the 10,000 bytes that are left", || segments.is_out_of_space());
    assert!(segments.has_room_to_end_stage());
    pair.commit();
    pair.spilling.flush();
    assert_eq!(pair.uncopied_bytes(), 0);
}

#[test]
fn deleting_its_topics_cancels_the_copy_of_a_spilled_transaction_on_a_full_disk() {
    let mut pair = Pair::new(1);
    pair.stage(20);
    pair.commit_and_copy_only(3_000);
    pair.produce();
    assert!(matches!(pair.spilling.checkpoint(), Err(SegmentError::Io { .. })));
    assert_eq!(pair.spilling.segments.failure(), None);
    pair.apply(Command::DeleteTopics(vec![topic(1), topic(2)]));
    pair.spilling.checkpoint().unwrap();
    assert!(files(&pair.spilling.disk).is_empty());
    pair.assert_same_files();
}

#[test]
fn a_damaged_staged_batch_stops_the_node_and_names_the_file() {
    let mut pair = Pair::new(1);
    pair.stage(20);
    pair.spilling.checkpoint().unwrap();
    let path = format!("/segments/@stage-{}-0/{:020}.log", pair.named().unwrap().stage_id.0, 0);
    pair.spilling.disk.damage(Path::new(&path), 100, 0x10);
    pair.commit();
    assert!(pair.spilling.checkpoint().is_err());
    pair.spilling.segments.close();
    assert!(pair.spilling.segments.failure().unwrap().contains(&path));
}
