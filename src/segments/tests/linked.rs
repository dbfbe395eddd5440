//! Tests large batches that stay in the files of the Raft log, with a real log on the same faulty disk.

use std::collections::BTreeMap;
use std::path::PathBuf;

use super::repair::others;
use super::space::leave_free;
use super::transfer::{catch_up, install, receive};
use super::*;
use crate::config::limits::FREE_BYTES_MIN;
use crate::segments::linked::BATCH_BYTES_MIN;
use crate::testing::until;
use crate::wal::{Frame, Wal, WalOptions};

const LINKED: &str = "/segments/@linked";
const FIRST_LOG: &str = "/segments/topic-0/00000000000000000000.log";
/// Fits four large batches.
const LOG_FILE_BYTES: u64 = 1_100_000;

struct Node {
    world: World,
    wal: Wal,
}

fn open_wal(disk: &FaultyDisk) -> Wal {
    let options = WalOptions {
        dir: "/log".into(),
        cluster_id: [1; 16],
        file_bytes_max: LOG_FILE_BYTES,
        prefill_bytes: 0,
        runs_first: false,
        around_small_groups: None,
    };
    Wal::open(Arc::new(disk.clone()), options).unwrap().0
}

fn attach(segments: &Segments, wal: &Wal) {
    segments.refer_to_log(crate::log::start::locate_in(wal, LOG_FILE_BYTES));
}

/// A large batch in which no two blocks are alike. Each is built once, because that is slow in a debug build.
fn large(number: u64) -> RecordBatch {
    static BODIES: parking_lot::Mutex<BTreeMap<u64, Vec<u8>>> = parking_lot::Mutex::new(BTreeMap::new());
    let words = (0..BATCH_BYTES_MIN as u64 / 8 + number).flat_map(|word| (word << 16 | number | 1 << 63).to_le_bytes());
    sample::batch((-1, -1), -1, 1, false, BODIES.lock().entry(number).or_insert_with(|| words.collect()))
}

impl Node {
    /// Starts a node with one topic of two partitions.
    fn new(seed: u64) -> Self {
        let mut world = World::new(seed);
        world.settings = settings(800_000);
        let wal = open_wal(&world.disk);
        attach(&world.segments, &wal);
        let mut node = Self { world, wal };
        assert!(node.commit(Effects { created: vec![(topic(1), "topic".to_owned(), 2)], ..Effects::default() }));
        node
    }

    /// Waits for an operation of the log, and returns whether it is durable.
    fn durably(&self, queue: impl FnOnce(&Wal, crate::wal::Done)) -> bool {
        let (done, waiting) = mpsc::channel();
        queue(&self.wal, Box::new(move |result| done.send(result.is_ok()).unwrap()));
        waiting.recv().unwrap()
    }

    /// Logs an entry, and applies it if it became durable.
    fn commit(&mut self, effects: Effects) -> bool {
        let index = self.world.next_index();
        let frame = Frame { term: term_at(index), index, payload: stored(&effects) };
        let is_durable = self.durably(|wal, done| wal.append(vec![frame], done));
        if is_durable {
            self.world.apply(effects);
            self.world.publish();
        }
        is_durable
    }

    /// Commits one entry for each number, with a small batch for partition 1 and a large one for `to(number)`.
    fn produce(&mut self, numbers: std::ops::Range<u64>, to: impl Fn(u64) -> i32) -> bool {
        numbers.into_iter().all(|number| {
            let to = to(number);
            let batches = [(1 - to, opaque(1, 100, number as u8)), (to, large(number))];
            let appended = batches.map(|(of, records)| self.world.appended(partition(1, of), records)).to_vec();
            self.commit(Effects { appended, ..Effects::default() })
        })
    }

    fn trim_all(&mut self, of: i32) -> bool {
        let of = partition(1, of);
        self.commit(Effects { trimmed: vec![(of, Offset(self.world.end(of)))], ..Effects::default() })
    }

    /// Takes a checkpoint, and purges the log up to it.
    fn checkpoint(&self) -> bool {
        let purge = |wal: &Wal, done| wal.purge(self.world.last_index(), Bytes::from_static(b"id"), done);
        self.world.checkpoint().is_ok() && self.durably(purge)
    }

    /// Lets the writer finish its work on the linked files. Returns false if it has failed.
    fn settle(&self) -> bool {
        let (done, waiting) = mpsc::channel();
        self.world.segments.shared.queue.push(vec![Job::Flush(done)]);
        waiting.recv().is_ok()
    }

    fn crash(self) -> Self {
        let disk = self.world.disk.crash();
        self.wal.close();
        let wal = open_wal(&disk);
        let world = self.world.reopen_with(disk, |segments| attach(segments, &wal));
        // The log may have an entry whose sync did not return.
        let node = Self { world, wal };
        assert!(node.durably(|wal, done| wal.truncate_after(Some(node.world.last_index()), done)));
        node
    }

    fn links(&self) -> Vec<PathBuf> {
        let names = self.world.disk.list(Path::new(LINKED)).unwrap_or_default().into_iter();
        names.filter(|name| name.extension().unwrap() == "wal").map(|name| Path::new(LINKED).join(name)).collect()
    }

    /// Returns the bytes in the `.log` files that are not zero.
    fn own_bytes(&self) -> usize {
        let logs = files(&self.world.disk).into_iter().filter(|(path, _)| path.ends_with(".log"));
        logs.map(|(_, bytes)| bytes.len() - memchr::memchr_iter(0, &bytes).count()).sum()
    }

    fn assert_intact(&self) {
        assert!(self.settle());
        self.world.assert_reads_as_expected();
        let faults = verify(&self.world.disk, Path::new(DIR), &mut |_| ()).unwrap().faults;
        assert!(faults.is_empty(), "{faults:?}");
    }
}

#[test]
fn batches_linked_from_the_wal_are_written_once_and_survive_wal_purge_and_reuse() {
    let mut node = Node::new(1);
    assert!(node.produce(0..12, |number| (number % 2) as i32) && node.checkpoint());
    assert_eq!(node.links().len(), 3);
    assert!(node.own_bytes() < 12 * 300, "only headers and small batches");
    // Enough small entries to roll twice, into any spare file.
    until("the purged files are gone", || node.world.disk.open(Path::new("/log/0000000000000002.wal"), false).is_err());
    for number in 0..12 {
        let appended = vec![node.world.appended(partition(1, 0), opaque(1, 200_000, number))];
        assert!(node.commit(Effects { appended, ..Effects::default() }));
    }
    node.assert_intact();
    node.crash().assert_intact();
}

#[test]
fn a_power_cut_while_linking_copying_or_removing_wal_files_for_segments_loses_nothing() {
    let work = |node: &mut Node| {
        node.produce(4..9, |number| i32::from(number % 4 == 0))
            && node.checkpoint()
            && node.trim_all(0)
            && node.checkpoint()
            && node.settle()
            && node.produce(9..10, |_| 0)
            && node.checkpoint()
    };
    for step in 1.. {
        let mut node = Node::new(step.into());
        assert!(node.produce(0..4, |number| i32::from(number == 0)) && node.checkpoint());
        node.world.disk.cut_power_in(step);
        let is_done = work(&mut node);
        let mut node = node.crash();
        node.assert_intact();
        // The replayed entries are linked again, and a second cut finds the lists that the first one left.
        assert!(node.produce(20..21, |_| 1) && node.checkpoint());
        node.crash().assert_intact();
        if is_done {
            return assert!(step > 60, "{step} steps");
        }
    }
}

#[test]
fn wal_references_newer_than_the_manifest_do_not_shadow_later_segment_writes() {
    let mut node = Node::new(1);
    assert!(node.produce(0..1, |_| 0) && node.checkpoint());
    let (log, expected) = (node.world.log.clone(), node.world.expected.clone());
    assert!(node.produce(1..2, |_| 0) && node.settle());
    node.world.segments.shared.files.linked.sync().unwrap();
    // As after `katomic unsafe-recover`, the log goes on differently.
    (node.world.log, node.world.expected) = (log, expected);
    let mut node = node.crash();
    for number in 0..3 {
        let appended = vec![node.world.appended(partition(1, 0), opaque(1, 100_000, number))];
        assert!(node.commit(Effects { appended, ..Effects::default() }));
    }
    assert!(node.checkpoint());
    node.crash().assert_intact();
}

#[test]
fn a_linked_wal_file_is_removed_after_its_last_segment_and_its_last_reader() {
    let mut node = Node::new(1);
    assert!(node.produce(0..8, |_| 0) && node.checkpoint());
    let name = format::segment::SegmentName::appended(0);
    let of = node.world.segments.shared.table.read()[&partition(1, 0)].clone();
    let reader = node.world.segments.shared.files.open(&of, name, format::segment::Kind::Log, false).unwrap();
    let expected = node.world.expected[&partition(1, 0)][0].2.clone();
    assert!(
        node.commit(Effects { deleted: vec![topic(1)], ..Effects::default() }) && node.checkpoint() && node.settle()
    );
    assert_eq!(node.links().len(), 1);
    let mut read = vec![0; expected.len()];
    assert!(reader.read_at(&mut read, 0).unwrap() == read.len() && read == expected);
    drop(reader);
    assert!(node.settle());
    assert_eq!(node.world.disk.list(Path::new(LINKED)).unwrap(), Vec::<PathBuf>::new());
}

#[test]
fn batches_of_a_mostly_unused_linked_wal_file_are_copied_to_segments_when_there_is_space() {
    let mut node = Node::new(1);
    assert!(node.produce(0..12, |number| i32::from(number == 0 || number >= 5)));
    node.world.disk.set_capacity(FREE_BYTES_MIN);
    // The log keeps its files, so they cannot be shortened in steps either.
    assert!(node.trim_all(0) && node.world.checkpoint().is_ok() && node.settle());
    assert_eq!(node.links().len(), 3);
    node.world.disk.set_capacity(u64::MAX);
    node.assert_intact();
    assert_eq!(node.links().len(), 2, "the first file had one batch left, and the second three");
    node.crash().assert_intact();
}

/// Returns a node with two purged log files. Three of each four batches in them are for partition 1.
fn node_with_shared_log_files(seed: u64) -> Node {
    let mut node = Node::new(seed);
    assert!(node.produce(0..8, |number| i32::from(number % 4 != 0)));
    node.wal.roll();
    assert!(node.checkpoint());
    until("the purged files are gone", || node.world.disk.list(Path::new("/log")).unwrap().len() == 1);
    node
}

impl Node {
    fn linked_bytes(&self) -> u64 {
        self.links().iter().map(|link| self.world.disk.open(link, false).unwrap().len().unwrap()).sum()
    }

    /// Leaves less free space than the batches of a linked file and the minimum take.
    fn fill_disk(&self) {
        leave_free(&self.world.disk, 4 << 20);
        until("the disk is full", || self.world.segments.is_out_of_space());
    }
}

#[test]
fn a_full_disk_gets_back_the_space_of_deleted_batches_in_linked_files_that_are_mostly_in_use() {
    let mut node = node_with_shared_log_files(1);
    let before = node.linked_bytes();
    node.fill_disk();
    assert!(node.settle());
    assert_eq!(node.linked_bytes(), before, "nothing is deleted yet");
    assert!(node.trim_all(0) && node.checkpoint() && node.settle());
    assert_eq!(node.linked_bytes(), 0);
    node.assert_intact();
    node.crash().assert_intact();
}

#[test]
fn a_linked_file_is_shortened_only_after_the_last_reader_of_its_deleted_batches() {
    let mut node = node_with_shared_log_files(1);
    let name = format::segment::SegmentName::appended(0);
    let of = node.world.segments.shared.table.read()[&partition(1, 0)].clone();
    let reader = node.world.segments.shared.files.open(&of, name, format::segment::Kind::Log, false).unwrap();
    let expected = node.world.expected_bytes(partition(1, 0), node.world.last_index());
    node.fill_disk();
    assert!(node.trim_all(0) && node.checkpoint() && node.settle());
    let mut read = vec![0; expected.len()];
    assert!(reader.read_at(&mut read, 0).unwrap() == read.len() && read == expected);
    drop(reader);
    assert!(node.settle());
    assert_eq!(node.linked_bytes(), 0);
}

#[test]
fn a_power_cut_while_a_linked_file_is_shortened_loses_nothing() {
    let mut node = node_with_shared_log_files(1);
    assert!(node.trim_all(0) && node.checkpoint() && node.settle());
    let (before, mut partly) = (node.linked_bytes(), 0);
    // Each start continues where the last cut has left the files.
    for step in 1.. {
        node.world.disk.cut_power_in(step);
        node.world.disk.set_capacity(FREE_BYTES_MIN);
        let segments = node.world.segments.clone();
        until("the disk is full or off", || segments.is_out_of_space() || segments.failure().is_some());
        node.settle();
        node.world.disk.set_capacity(u64::MAX);
        node = node.crash();
        node.assert_intact();
        match node.linked_bytes() {
            0 => return assert!(partly > 0),
            left => partly += u32::from(left < before),
        }
    }
}

#[test]
fn a_list_of_references_that_finds_no_space_leaves_no_temporary_file() {
    let mut node = Node::new(1);
    assert!(node.produce(0..1, |_| 0) && node.settle());
    leave_free(&node.world.disk, 10);
    assert!(node.world.checkpoint().is_err());
    assert_eq!(node.world.disk.list(Path::new(LINKED)).unwrap().len(), 1, "only the link");
    assert_eq!(node.world.segments.failure(), None);
}

#[test]
fn a_checkpoint_transfer_to_a_nearly_full_disk_extends_a_segment_with_holes_in_place() {
    let (mut source, mut target) = (Node::new(1), Node::new(2));
    assert!(source.produce(0..3, |_| 0) && source.checkpoint());
    assert!(target.produce(0..2, |_| 0) && target.checkpoint());
    leave_free(&target.world.disk, FREE_BYTES_MIN + 300_000);
    let (staged, progress) = receive(&source.world, &target.world);
    assert!(progress.pulled < 300_000, "{progress:?}");
    install(&mut target.world, staged).unwrap();
    catch_up(&source.world, &mut target.world, source.world.log.len());
    target.assert_intact();
    let disk = target.world.disk.crash();
    let (segments, _) = Segments::open(Arc::new(disk.clone()), options()).unwrap();
    World { disk, segments, ..target.world }.assert_reads_as_expected();
}

#[test]
fn disabling_write_once_gives_the_same_segment_files_as_never_enabling_it() {
    let mut node = Node::new(1);
    assert!(node.produce(0..6, |_| 0) && node.checkpoint());
    node.world.segments.set_write_once(false);
    assert!(node.produce(6..8, |_| 0) && node.settle());
    assert!(files(&node.world.disk) == files(&super::crash::undisturbed(&node.world.log).disk));
}

#[test]
fn a_corrupt_truncated_or_missing_linked_wal_file_is_detected_and_repaired() {
    let changes: [fn(&FaultyDisk, &Path); 3] = [
        |disk, link| disk.damage(link, 100_000, 1),
        |disk, link| disk.open(link, false).unwrap().set_len(100_000).unwrap(),
        |disk, link| disk.remove_file(link).unwrap(),
    ];
    for change in changes {
        let mut node = Node::new(1);
        assert!(node.produce(0..9, |_| 0) && node.checkpoint());
        let good = super::crash::undisturbed(&node.world.log);
        change(&node.world.disk, &node.links()[0]);
        assert!(!verify(&node.world.disk, Path::new(DIR), &mut |_| ()).unwrap().faults.is_empty());
        assert!(node.world.segments.read(partition(1, 0), node.world.last_index(), Offset(0), 1, true).is_err());
        node.world.scrub();
        assert!(node.world.repair(&others(&[&good])) && node.checkpoint());
        node.crash().assert_intact();
    }
}

#[test]
fn a_damaged_list_of_wal_references_fails_startup() {
    let mut node = Node::new(1);
    assert!(node.produce(0..1, |_| 0) && node.checkpoint());
    let list = node.links()[0].with_extension("refs");
    let disk = node.world.disk.crash();
    for position in 0..content(&disk, &list).len() as u64 {
        disk.damage(&list, position, 1);
        let opened = Segments::open(Arc::new(disk.clone()), options());
        assert!(matches!(opened, Err(SegmentError::Damaged { path, .. }) if path == list), "byte {position}");
        disk.damage(&list, position, 1);
    }
}

#[test]
fn a_checkpoint_transfer_replaces_sparse_write_once_segments_with_complete_ones() {
    let (mut source, mut target) = (Node::new(1), Node::new(2));
    assert!(source.produce(0..5, |_| 0) && source.checkpoint());
    assert!(target.produce(0..2, |_| 0) && target.settle());
    let (staged, _) = receive(&source.world, &target.world);
    install(&mut target.world, staged).unwrap();
    catch_up(&source.world, &mut target.world, source.world.log.len());
    target.assert_intact();
    let plain = super::crash::undisturbed(&source.world.log);
    assert!(content(&target.world.disk, Path::new(FIRST_LOG)) == content(&plain.disk, Path::new(FIRST_LOG)));
    let disk = target.world.disk.crash();
    let (segments, _) = Segments::open(Arc::new(disk.clone()), options()).unwrap();
    World { disk, segments, ..target.world }.assert_reads_as_expected();
}

#[test]
fn compaction_reads_batches_from_linked_wal_files() {
    use crate::types::records::sample::batch;
    let (mut node, of) = (Node::new(1), partition(1, 0));
    let values: Vec<String> = (0..7).map(|number| number.to_string().repeat(BATCH_BYTES_MIN)).collect();
    for (number, value) in values.iter().enumerate() {
        let appended = vec![node.world.appended(of, batch(1, 0, &[(Some(["a", "b"][number % 2]), Some(value))]))];
        assert!(node.commit(Effects { appended, ..Effects::default() }));
    }
    assert!(node.settle() && node.own_bytes() < 1_000);
    node.world.compact(6, 1);
    assert!(node.world.settle());
    let read =
        node.world.segments.read(of, node.world.last_index(), Offset(0), 10 << 20, true).unwrap().concat().unwrap();
    let kept = values.iter().map(|value| memchr::memmem::find(&read, value.as_bytes()).is_some());
    assert_eq!(kept.collect::<Vec<_>>(), [false, false, false, false, true, true, true]);
}
