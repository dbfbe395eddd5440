//! Tests the last stable offset and the aborted list through compaction, deletion, restarts, transfers and repairs.

use super::repair::others;
use super::transfer::{catch_up, install, receive};
use super::*;
use crate::state::command::AbortedRow;
use crate::types::ProducerIdAndEpoch;
use crate::types::record_batch::HEADER_BYTES;
use crate::types::records::aborted::AbortedFilter;
use crate::types::records::sample::{batch, pairs};

const OF: TopicPartition = TopicPartition { topic: TopicId([1; 16]), partition: 0 };
const DAY_MS: i64 = 86_400_000;

/// One partition, and the first offset of each producer's open transaction.
struct Rig {
    world: World,
    open: BTreeMap<i64, i64>,
}

impl Rig {
    /// Every batch is a segment.
    fn new(seed: u64) -> Self {
        let mut world = World::new(seed);
        world.settings = settings(1);
        world.create(1, "topic", 1);
        Self { world, open: BTreeMap::new() }
    }

    fn open_from(&self) -> Option<Offset> {
        self.open.values().min().copied().map(Offset)
    }

    fn append(&mut self, records: RecordBatch, aborted: Option<AbortedRow>) {
        let mut effects = Effects { appended: vec![self.world.appended(OF, records)], ..Effects::default() };
        effects.stages.open_from.push((OF, self.open_from()));
        effects.stages.aborted.extend(aborted.map(|row| (OF, row)));
        self.world.apply(effects);
        self.world.publish();
    }

    fn plain(&mut self, key: &str, value: &str) {
        self.world.append(OF, batch(0, 0, &[(Some(key), Some(value))]));
    }

    fn send(&mut self, producer_id: i64, key: &str, value: &str) {
        self.open.entry(producer_id).or_insert(self.world.end(OF));
        let records = batch(0, 0, &[(Some(key), Some(value))]);
        self.append(sample::batch((producer_id, 0), 0, 1, true, &records.bytes()[HEADER_BYTES..]), None);
    }

    fn end(&mut self, producer_id: i64, is_commit: bool) {
        let (first_offset, marker_offset) = (self.open.remove(&producer_id).unwrap(), self.world.end(OF));
        let stable_offset = self.open_from().map_or(marker_offset + 1, |offset| offset.0);
        let row = AbortedRow { producer_id, first_offset, marker_offset, stable_offset };
        let marker = RecordBatch::marker(ProducerIdAndEpoch { producer_id, epoch: 0 }, is_commit, 0, 1);
        self.append(marker, (!is_commit).then_some(row));
    }

    /// Producer 1 aborts a value of `k`, and then commits one of `m`.
    fn with_abort_and_commit(seed: u64) -> Self {
        let mut rig = Self::new(seed);
        rig.plain("k", "old");
        rig.send(1, "k", "aborted");
        rig.end(1, false);
        rig.send(1, "m", "committed");
        rig.end(1, true);
        rig.plain("z", "last");
        rig
    }

    /// Compacts all that may be compacted, and writes a checkpoint, which removes rows.
    fn compact(&mut self, now_ms: i64) {
        let upto = self.open_from().map_or(self.world.end(OF) - 1, |offset| offset.0);
        self.world.compact(upto, now_ms);
        assert!(self.world.settle());
        self.world.checkpoint().unwrap();
    }

    /// Cuts the power. `open_from` is that of the last checkpoint.
    fn crashed(self, open_from: Option<Offset>) -> Self {
        let (disk, oldest) = (self.world.disk.crash(), open_from.map(|offset| (OF, offset)));
        let world = self.world.reopen_with(disk, |segments| segments.resume_transactions(oldest.into_iter()));
        Self { world, ..self }
    }

    fn restarted(self) -> Self {
        self.world.checkpoint().unwrap();
        let open_from = self.open_from();
        self.crashed(open_from)
    }

    fn stable(&self) -> Stable {
        self.world.segments.stable(OF, self.world.last_index(), true).unwrap()
    }

    /// Returns the values that a consumer gets from fetches of this size, which began with `stable`.
    fn read_with(&self, stable: &Stable, bytes_max: usize) -> Vec<String> {
        let (mut from, until, mut values) = (stable.bounds.log_start_offset.0, stable.last_stable_offset.0, Vec::new());
        while from < until {
            let span = Span { from, until, bytes_max, at_least_one: true };
            let (read, next) = self.world.segments.read_span(OF, self.world.last_index(), span).unwrap();
            let mut filter: AbortedFilter = stable.aborted.iter().flat_map(|list| list.within(from, next)).collect();
            let mut bytes = read.concat().unwrap();
            assert!(!bytes.is_empty(), "the consumer is stuck at {from}");
            while !bytes.is_empty() {
                let size = 12 + i32::from_be_bytes(bytes[8..12].try_into().unwrap()) as usize;
                let batch = RecordBatch::stored(bytes.split_to(size));
                assert!(batch.base_offset() < until || batch.is_header_only(), "a fetch passes the stable offset");
                if !filter.hides(&batch) {
                    values.extend(pairs(&batch).into_iter().map(|(_, _, value)| value));
                }
                from = batch.base_offset() + i64::from(batch.last_offset_delta()) + 1;
            }
        }
        values
    }

    fn read(&self) -> Vec<String> {
        let values = self.read_with(&self.stable(), 1);
        assert_eq!(values, self.read_with(&self.stable(), 1 << 20));
        values
    }

    fn rows(&self) -> usize {
        self.world.segments.aborted_rows_of(OF)
    }
}

#[test]
fn the_last_stable_offset_of_a_reader_without_a_pin_is_never_inside_an_open_transaction() {
    let (mut rig, long) = (Rig::new(1), "v".repeat(400));
    let mut stable_at = BTreeMap::from([(0, 0)]);
    for round in 0..30 {
        if round % 5 == 4 {
            rig.end(1, round % 2 == 0)
        } else {
            rig.send(1, "k", &long)
        }
        stable_at.insert(rig.world.end(OF), rig.open_from().map_or(rig.world.end(OF), |offset| offset.0));
        rig.world.flush();
        for index in 1..=rig.world.last_index().0 {
            let stable = rig.world.segments.stable(OF, LogIndex(index), false).unwrap();
            assert_eq!(stable.last_stable_offset.0, stable_at[&stable.bounds.high_watermark.0], "entry {index}");
        }
    }
}

#[test]
fn compaction_keeps_values_that_only_a_marker_or_an_aborted_or_open_record_follows() {
    let mut rig = Rig::new(2);
    for (key, value) in [("\0\0\0\0", "like abort"), ("\0\0\0\u{1}", "like commit"), ("a", "a"), ("b", "b"), ("c", "c")]
    {
        rig.plain(key, value);
    }
    rig.send(1, "a", "aborted");
    rig.send(2, "c", "new c");
    rig.end(1, false);
    rig.end(2, true);
    rig.send(3, "b", "open");
    rig.plain("z", "z");
    rig.compact(0);
    let mut rig = rig.restarted();
    assert_eq!(rig.read(), ["like abort", "like commit", "a", "b", "new c"]);
    rig.end(3, false);
    rig.plain("y", "y");
    rig.compact(0);
    let rig = rig.restarted().restarted();
    assert_eq!(rig.read(), ["like abort", "like commit", "a", "b", "new c", "z", "y"]);
    assert_eq!(rig.rows(), 0);
}

#[test]
fn a_fetch_that_began_before_two_compactions_neither_shows_an_aborted_record_nor_hides_a_committed_one() {
    let mut rig = Rig::with_abort_and_commit(3).restarted();
    let before = rig.stable();
    for now_ms in [0, 2 * DAY_MS] {
        rig.plain("later", "unread");
        rig.compact(now_ms);
        assert_eq!(rig.read_with(&before, 1 << 20), ["old", "committed", "last"]);
    }
    assert_eq!(rig.rows(), 0);
    let all = rig.world.segments.read(OF, rig.world.last_index(), Offset(3), 1 << 20, true).unwrap().concat().unwrap();
    let commit = RecordBatch::marker(ProducerIdAndEpoch { producer_id: 1, epoch: 0 }, true, 0, 1);
    assert!(!all.windows(17).any(|it| it == &commit.bytes()[HEADER_BYTES..]), "the commit marker has expired");
}

#[test]
fn compacted_batches_that_a_pin_keeps_in_the_tail_keep_their_rows() {
    let mut rig = Rig::new(4);
    rig.plain("first", "first");
    let pin = rig.world.segments.pin();
    rig.send(1, "k", "aborted");
    rig.end(1, false);
    rig.plain("z", "last");
    rig.compact(0);
    assert_eq!((rig.read(), rig.rows()), (vec!["first".to_owned(), "last".to_owned()], 1));
    drop(pin);
}

#[test]
fn a_pending_compaction_and_a_repair_from_a_replica_that_is_ahead_show_no_aborted_record() {
    let mut ahead = Rig::with_abort_and_commit(5).restarted();
    ahead.compact(0);
    for damaged in 0..5 {
        let mut rig = Rig::with_abort_and_commit(6).restarted();
        let is_it = |path: &String| path.contains(&format!("/{damaged:020}.")) && path.ends_with(".log");
        rig.world.disk.damage(Path::new(&files(&rig.world.disk).into_keys().find(is_it).unwrap()), 65, 1);
        rig.compact(0);
        assert_eq!((rig.world.segments.compactions(), rig.rows()), (1, 1), "the damage stops the compaction");
        assert!(rig.world.repair(&others(&[&ahead.world])));
        assert_eq!(rig.read(), ["old", "committed", "last"], "segment {damaged}");
        assert!(rig.world.settle());
        rig.world.checkpoint().unwrap();
        assert_eq!(rig.read(), ["old", "committed", "last"], "segment {damaged}");
        assert!(files(&rig.world.disk) == files(&ahead.world.disk), "segment {damaged}");
    }
}

#[test]
fn replicas_compact_alike_before_and_after_delete_records_inside_an_aborted_transaction() {
    for log_start in 2..=4 {
        let [before, after] = [true, false].map(|compacts_first| {
            let mut rig = Rig::new(7);
            rig.world.settings = settings(400);
            rig.world.set(1);
            rig.plain("k", "old");
            ["k", "m"].into_iter().for_each(|key| rig.send(1, key, "aborted"));
            rig.end(1, false);
            (0..8).for_each(|number| rig.plain(&number.to_string(), "kept"));
            rig = rig.restarted();
            let sealed = rig.world.segments.facts(&[OF]).remove(0).segments[0].next.0;
            assert!(sealed > 4, "the first segment has the transaction and a later record");
            if compacts_first {
                rig.world.compact(sealed, 0);
                assert!(rig.world.settle());
                rig.world.trim(OF, log_start);
            } else {
                rig.world.trim(OF, log_start);
                rig.world.checkpoint().unwrap();
                rig.world.compact(sealed, 0);
                assert!(rig.world.settle());
            }
            rig.world.checkpoint().unwrap();
            assert_eq!(rig.read(), ["kept"; 8]);
            files(&rig.world.disk)
                .into_iter()
                .filter(|(path, _)| path.ends_with(".log"))
                .map(|(_, bytes)| bytes)
                .collect::<Vec<_>>()
        });
        assert!(before == after, "the files differ with a log start of {log_start}");
    }
}

#[test]
fn a_restarted_and_a_new_node_take_aborts_from_both_the_checkpoint_and_the_log() {
    let mut rig = Rig::with_abort_and_commit(8);
    rig.send(2, "a", "open at the checkpoint");
    rig.send(3, "b", "stays open");
    rig.world.checkpoint().unwrap();
    let (open_from, applied) = (rig.open_from(), rig.world.log.len());
    rig.end(2, false);
    rig.send(1, "c", "aborted in the log");
    rig.end(1, false);

    let mut joined = Rig { world: World::new(9), open: rig.open.clone() };
    let (staged, _) = receive(&rig.world, &joined.world);
    install(&mut joined.world, staged).unwrap();
    joined.world.segments.resume_transactions(open_from.map(|offset| (OF, offset)).into_iter());
    catch_up(&rig.world, &mut joined.world, applied);
    for mut rig in [rig.crashed(open_from), joined] {
        assert_eq!((rig.stable().last_stable_offset, rig.rows()), (Offset(7), 3));
        rig.end(3, true);
        assert_eq!(rig.read(), ["old", "committed", "last", "stays open"]);
    }
}

#[test]
fn a_row_is_removed_with_the_segment_of_its_marker() {
    let mut rig = Rig::with_abort_and_commit(10);
    for (log_start, rows) in [(2, 1), (3, 0)] {
        rig.world.trim(OF, log_start);
        rig = rig.restarted().restarted();
        assert_eq!((rig.rows(), rig.world.segments.aborted_rows()), (rows, rows));
        assert_eq!(rig.read(), ["committed", "last"]);
    }
}
