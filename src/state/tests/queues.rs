//! Pins the bytes of share groups in entries and in a checkpoint, and applies changes that no leader would propose.

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;

use super::unhex;
use crate::state::Machine;
use crate::state::command::atomic::{Atomic, Writes};
use crate::state::command::queue::{Epoch, GroupConfigChange, JobAck, Letters, Mark, QueueChange, ShareChange};
use crate::state::command::{Batch, Command, Entry, FeatureLevel, NewTopic, Trim};
use crate::testing::fuzz::cases;
use crate::types::record_batch::sample;
use crate::types::{LogIndex, Offset, Term, TopicId, TopicPartition};

const JOBS: TopicPartition = TopicPartition { topic: TopicId([1; 16]), partition: 0 };
const LETTERS: TopicPartition = TopicPartition { topic: TopicId([2; 16]), partition: 0 };
const MARKS: [Mark; 5] = [Mark::Failed(1), Mark::Accepted, Mark::Skipped, Mark::Rejected(2), Mark::Exhausted(3)];

/// The commands of [`history`], as entries store them before their records.
const STORED: [&str; 8] = [
    "2700010167126b61746f6d69632e73686172652e61636b73010661746f6d6963",
    "2700010167216572726f72732e646561646c657474657271756575652e746f7069632e6e616d650108646c712e6a6f6273",
    "2701016703",
    "2701016700",
    "27010167020202020202020202020202020202020202000100010101010101010101010101010101010000",
    "2701016701010101010101010101010101010101010100020101010101010101010101010101010101000502060201060a000c1401141e\
     03021e2a0403",
    "270201010101010101010101010101010101010044000000090a0001016701070a010101010101010101010101010101010032",
    "2703016701010101010101010101010101010101000114020202020202020202020202020202020044",
];
/// The state after them.
pub(super) const FORMAT_13: &str = "\
     0db5414aa3010a01020101010101010101010101010101010101010101010101010101010101010101046a6f627301003e010100008080\
     80408c8040008090e4c0040100018090e4c0048080800500809f4902020202020202020202020202020202020202020202020202020202\
     0202020208646c712e6a6f627301000201010001236572726f72732e646561646c657474657271756575652e67726f75702e656e61626c\
     650474727565808080408c8040008090e4c0040100018090e4c0048080800500809f490208646c712e6a6f627302020202020202020202\
     020202020202046a6f6273010101010101010101010101010101010208646c715f6a6f627302020202020202020202020202020202046a\
     6f6273010101010101010101010101010101010080caf8fa80860300000000000000000000000000000000030000000000000000000000\
     000000000000000000000000000000000000000000000000000000000000000000000000000001016702216572726f72732e646561646c\
     657474657271756575652e746f7069632e6e616d6508646c712e6a6f6273126b61746f6d69632e73686172652e61636b730661746f6d69\
     6301070a01010201010101010101010101010101010101000203060a0c2a32340102060102161e02011e2a030002020202020202020202\
     020202020202000000000002010101010101010101010101010101010202020202020202020202020202020202020305060402000100";

fn batch(to: TopicPartition, records: i32) -> Batch {
    Batch::new(to, &sample::batch((-1, -1), -1, records, false, b"records"))
}

fn configure(name: &str, value: Option<&str>) -> Command {
    let change = GroupConfigChange { group: "g".into(), name: name.into(), value: value.map(str::to_owned) };
    Command::Queue(QueueChange::Configure(vec![change]))
}

fn change(change: ShareChange) -> Command {
    Command::Queue(QueueChange::Group("g".into(), change))
}

/// Has the epoch of the reset in [`history`].
fn job(offset: i64) -> Command {
    let writes = Writes { batches: vec![batch(JOBS, 1)], ..Writes::default() };
    let atomic = Atomic { writes, stamp: LogIndex(9), present_ms: 5, receipt: None };
    let epoch = Epoch { term: Term(1), index: LogIndex(7), time_ms: 5 };
    Command::Queue(QueueChange::Jobs(atomic.into(), vec![JobAck { group: "g".into(), epoch, of: JOBS, offset }]))
}

fn letter(offset: i64) -> Command {
    Command::Queue(QueueChange::Letters(Letters {
        group: "g".into(),
        of: JOBS,
        offsets: vec![offset],
        batch: batch(LETTERS, 1),
    }))
}

fn history() -> [Command; 8] {
    let marks = [1..3, 3..5, 6..10, 10..15, 15..21].into_iter().zip(MARKS).collect();
    [
        configure("katomic.share.acks", Some("atomic")),
        configure("errors.deadletterqueue.topic.name", Some("dlq.jobs")),
        change(ShareChange::Delete),
        change(ShareChange::Create),
        change(ShareChange::Reset(vec![(LETTERS, Some(0)), (JOBS, None)])),
        change(ShareChange::Update { opened: vec![(JOBS, 1)], marks: vec![(JOBS, marks)] }),
        job(25),
        letter(10),
    ]
}

fn apply(machine: &mut Machine, command: Command) {
    let index = machine.applied().map_or(0, |(last, _)| last.0 + 1);
    machine.apply(LogIndex(index), Term(1), &Entry { now_ms: 5, command });
}

fn create_topics() -> Command {
    let configs = vec![("errors.deadletterqueue.group.enable".to_owned(), "true".to_owned())];
    let topics = [(JOBS, "jobs", Vec::new()), (LETTERS, "dlq.jobs", configs)];
    Command::CreateTopics(
        topics.map(|(of, name, configs)| NewTopic { id: of.topic, name: name.into(), partitions: 1, configs }).into(),
    )
}

fn machine() -> Machine {
    let mut machine = Machine::default();
    let before =
        [Command::RaiseFeatureLevel(FeatureLevel::QUEUES), create_topics(), Command::Produce(vec![batch(JOBS, 30)])];
    before.into_iter().chain(history()).for_each(|command| apply(&mut machine, command));
    machine
}

#[test]
fn the_commands_of_share_groups_keep_their_stored_bytes() {
    assert_eq!(history().map(|command| postcard::to_vec(&command).unwrap()), STORED.map(unhex));
    assert_eq!(history().map(|command| command.feature_level()), [FeatureLevel(3); 8]);
}

#[test]
fn a_checkpoint_with_share_groups_keeps_its_stored_bytes() {
    assert_eq!(machine().to_bytes(), unhex(FORMAT_13));
    let loaded = Machine::from_bytes(&unhex(FORMAT_13).into()).unwrap();
    let (_, group) = loaded.share_groups().owing().next().unwrap();
    assert_eq!((group.totals.accepted, group.totals.letters, group.owed()), (3, 1, 10));
    assert_eq!(loaded, machine());
}

fn command() -> impl Strategy<Value = Command> {
    let of = || select(vec![JOBS, JOBS, JOBS, LETTERS, TopicPartition { partition: -1, ..JOBS }]);
    let offset = || -2..40i64;
    let mark = ((offset(), -1..5i64).prop_map(|(first, count)| first..first + count), select(MARKS.to_vec()));
    let update = (vec((of(), offset()), 0..2), vec((of(), vec(mark, 0..4)), 0..3));
    let others =
        [create_topics(), configure("katomic.share.acks", None), configure("errors.deadletterqueue.topic.name", None)];
    prop_oneof![
        8 => update.prop_map(|(opened, marks)| change(ShareChange::Update { opened, marks })),
        3 => offset().prop_map(job),
        3 => offset().prop_map(letter),
        5 => select([&history()[..], &others[..]].concat()),
        1 => vec((of(), prop::option::of(offset())), 0..3).prop_map(|starts| change(ShareChange::Reset(starts))),
        1 => (of(), offset()).prop_map(|(of, to)| Command::DeleteRecords(vec![Trim { of, to: Offset(to) }])),
        1 => of().prop_map(|of| Command::DeleteTopics(vec![of.topic])),
    ]
}

proptest! {
    #![proptest_config(cases(100))]

    #[test]
    fn after_any_changes_queues_keep_their_invariants_and_equal_their_checkpoint(commands in vec(command(), 1..30)) {
        let mut machine = machine();
        for command in commands {
            apply(&mut machine, command);
            for (of, queue) in machine.share_groups().entries().flat_map(|(_, group)| &group.queues) {
                prop_assert!(queue.start >= machine.topics().partition(*of).unwrap().log_start_offset.0);
                prop_assert!(queue.settled.iter().all(|(offsets, ())| offsets.start > queue.start));
                prop_assert!(queue.failures.iter().flat_map(|(offsets, _)| offsets).all(|offset| queue.is_open(offset)));
            }
            prop_assert_eq!(&Machine::from_bytes(&machine.to_bytes().into()).unwrap(), &machine);
        }
    }
}
