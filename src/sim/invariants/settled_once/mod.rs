//! Every record of a queue is open, or was settled once, with its output or its debt. Each debt ends as exactly one
//! letter, unless its topic is deleted. That holds on every replica and in every restore. In the end, all is settled.
//!
//! Outputs and letters are taken from the appended batches, whatever their entry says that it settles.

mod model;

use std::collections::{BTreeMap, BTreeSet};

use katomic::log::simulation::Applied;
use katomic::log::simulation::queues::{Ack, Mark, QueueChange, ShareChange};
use katomic::state::Machine;
use katomic::state::command::{Command, FeatureLevel};
use katomic::types::TopicPartition;

use super::super::clients::queue_admin::{ATOMIC, DELIVERIES_MAX, GROUPS, LETTERS, topics};
use super::super::oracle::Oracle;
use super::super::records::{BatchNumber, Record, letters_in};
use super::super::world::World;
use model::{Model, Queue};

/// How long the workers may take to empty their queues.
const WITHIN_MS: u64 = 60_000;

/// A partition, and an offset in it.
pub type Job = (TopicPartition, i64);

/// What the workers have asked for, and what the log has made of it.
#[derive(Debug, Default)]
pub struct Queues {
    /// The jobs that each posted batch is the output of.
    pub outputs: BTreeMap<BatchNumber, Vec<Job>>,
    accepted: BTreeSet<(&'static str, Job)>,
    rejected: BTreeSet<(&'static str, Job)>,
    /// The topics that each group has read or awaited since feature level 4.
    followed: BTreeSet<(&'static str, String)>,
    now: Model,
    /// The model after each entry that may have changed it.
    history: BTreeMap<u64, Model>,
}

impl Queues {
    /// A worker is about to send an acknowledgement.
    pub fn acknowledges(&mut self, group: &'static str, job: Job, ack: Ack) {
        self.accepted.extend((ack == Ack::Accept).then_some((group, job)));
        self.rejected.extend((ack == Ack::Reject).then_some((group, job)));
    }
}

/// Returns whether a group's workers are to get an offset. Only the atomic group is `read_committed`.
pub fn is_job(oracle: &Oracle, group: &str, (of, offset): Job) -> bool {
    let log = &oracle.logs[&of];
    let batch = log[log.partition_point(|batch| batch.next <= offset)];
    !(batch.number.is_marker() || group == ATOMIC && oracle.send_order.is_aborted(of, batch.base))
}

/// Returns the offset below which a group may read.
pub fn readable_end(oracle: &Oracle, group: &str, of: TopicPartition) -> i64 {
    let end = oracle.logs[&of].last().map_or(0, |last| last.next);
    oracle.send_order.open_at(of, end).filter(|_| group == ATOMIC).min().unwrap_or(end)
}

/// A response says that a record is no longer open.
pub fn told(oracle: &Oracle, group: &'static str, job: Job) {
    assert!(!oracle.queues.now.is_open(group, job), "lost settlement: {job:?} of {group} is still open");
}

/// Follows an entry that is applied for the first time, and has appended these batches.
pub fn applied(oracle: &mut Oracle, applied: &Applied, records: &[(TopicPartition, Record)]) {
    let (command, effects) = (applied.entry.as_ref().map(|entry| &entry.command), &applied.effects);
    if let Some(Command::Queue(QueueChange::Group(id, ShareChange::Update { opened, marks }))) = command {
        let group = group_named(id);
        for (of, _) in opened {
            if let Some(start) = applied.machine.topics().partition(*of).map(|it| it.log_start_offset.0) {
                oracle.queues.now.queues.entry((group, *of)).or_insert(Queue::starting_at(start));
            }
        }
        for (of, (offsets, mark)) in marks.iter().flat_map(|(of, marks)| marks.iter().map(move |it| (*of, it))) {
            offsets.clone().for_each(|offset| marked(oracle, group, (of, offset), *mark));
        }
    }
    let may_begin_queues = !effects.created.is_empty()
        || matches!(command, Some(Command::RaiseFeatureLevel(_) | Command::AwaitTopics(..) | Command::Queue(_)));
    if may_begin_queues && applied.machine.feature_level() >= FeatureLevel(4) {
        follow_partitions(&mut oracle.queues, applied, command);
    }
    let Queues { outputs, now, history, .. } = &mut oracle.queues;
    for ((_, record), appended) in records.iter().zip(&effects.appended) {
        for job in outputs.get(&record.number).into_iter().flatten() {
            now.settle(ATOMIC, *job, None);
            oracle.counts.posted_jobs += 1;
        }
        if record.number.is_letters() {
            letters_written(now, &applied.machine, appended.records.bytes());
            oracle.counts.letters = now.letters;
        }
    }
    if may_begin_queues || !effects.deleted.is_empty() || !effects.trimmed.is_empty() {
        now.queues.retain(|(_, of), _| !effects.deleted.contains(&of.topic));
        effects.trimmed.iter().for_each(|(of, start)| now.trim(*of, start.0));
        history.insert(applied.index.0, now.clone());
    }
    replica(oracle, applied);
}

/// A partition that appears under a group must have a queue at once, in which every record is open.
fn follow_partitions(Queues { followed, now, .. }: &mut Queues, applied: &Applied, command: Option<&Command>) {
    if let Some(Command::AwaitTopics(id, names)) = command {
        followed.extend(names.iter().map(|name| (group_named(id), name.clone())));
    }
    let topics = applied.machine.topics();
    for (group, stored) in GROUPS.into_iter().filter_map(|id| Some((id, applied.machine.share_group(id)?))) {
        for (of, topic) in stored.queues.keys().filter_map(|of| Some((*of, topics.get(of.topic)?))) {
            let start = topic.partitions[of.partition as usize].log_start_offset.0;
            now.queues.entry((group, of)).or_insert(Queue::starting_at(start));
            followed.insert((group, topic.name.clone()));
        }
        for (topic, name, count) in
            applied.effects.created.iter().filter(|it| followed.contains(&(group, it.1.clone())))
        {
            let last = TopicPartition { topic: *topic, partition: count - 1 };
            assert!(now.queues.contains_key(&(group, last)), "no queue: a new partition of {name} under {group}");
        }
    }
}

fn group_named(id: &str) -> &'static str {
    GROUPS.into_iter().find(|group| *group == id).expect("there is no other share group")
}

/// Checks that a mark has a cause, and follows it. The first settlement wins.
fn marked(oracle: &mut Oracle, group: &'static str, job @ (of, offset): Job, mark: Mark) {
    let Queues { accepted, rejected, now, .. } = &oracle.queues;
    if !now.is_open(group, job) {
        return;
    }
    let attempt = now.queues[&(group, of)].failures.get(&offset).map_or(1, |failures| failures + 1);
    let has_cause = match mark {
        Mark::Accepted => accepted.contains(&(group, job)),
        Mark::Skipped => !is_job(oracle, group, job),
        Mark::Rejected(count) => count == attempt.min(DELIVERIES_MAX) && rejected.contains(&(group, job)),
        // A last attempt that may not have run is repeated twice.
        Mark::Failed(count) => count == attempt && count < DELIVERIES_MAX + 2,
        Mark::Exhausted(count) => count <= attempt && count == DELIVERIES_MAX,
    };
    assert!(has_cause, "wrong mark: {mark:?} in attempt {attempt} at {job:?} of {group}");
    let now = &mut oracle.queues.now;
    match mark {
        Mark::Accepted | Mark::Skipped => now.settle(group, job, None),
        Mark::Rejected(count) => now.settle(group, job, Some((count, true))),
        Mark::Exhausted(count) => now.settle(group, job, Some((count, false))),
        Mark::Failed(_) => drop(now.queues.entry((group, of)).or_default().failures.insert(offset, attempt)),
    }
    oracle.counts.accepted_jobs += u64::from(mark == Mark::Accepted);
    oracle.counts.exhausted_jobs += u64::from(matches!(mark, Mark::Exhausted(_)));
}

/// Each letter of a batch must end a debt.
fn letters_written(model: &mut Model, machine: &Machine, batch: &[u8]) {
    for letter in letters_in(batch) {
        let number = |name: &str| letter[name].parse::<i64>().expect("a number");
        let topic = machine.topics().named(letter["topic"]).expect("debts end with their topic").id;
        let queue = (group_named(letter["group"]), TopicPartition { topic, partition: number("partition") as i32 });
        let owed = model.queues.get_mut(&queue).and_then(|queue| queue.owed.remove(&number("offset")));
        let said = (number("delivery.count") as u16, letter["message"].contains("rejected"));
        assert_eq!(owed, Some(said), "a letter that is not owed: {letter:?}");
        model.letters += 1;
    }
}

/// Compares any replica with the model, if the entry concerns queues.
pub fn replica(oracle: &Oracle, applied: &Applied) {
    if let Some(expected) = oracle.queues.history.get(&applied.index.0) {
        compare(&applied.machine, expected, applied.index.0);
    }
}

fn compare(machine: &Machine, expected: &Model, index: u64) {
    let found = Model::of(machine);
    for (id, queue) in &expected.queues {
        let owed = found.queues.get(id).map(|found| &found.owed);
        assert!(
            owed == Some(&queue.owed),
            "wrong debts after entry {index}: {owed:?}, not {:?}, in {id:?}",
            queue.owed
        );
    }
    assert!(found == *expected, "wrong queues after entry {index}: {found:?}, not {expected:?}");
}

/// Compares the queues and the letters of a node, or of a restore, with the model at an index.
pub fn stored(oracle: &Oracle, index: u64, machine: &Machine, read: impl FnOnce(TopicPartition) -> Vec<Record>) {
    let expected = oracle.queues.history.range(..=index).next_back().map(|(_, it)| it.clone()).unwrap_or_default();
    compare(machine, &expected, index);
    let of = machine.topics().named(LETTERS).map(|topic| TopicPartition { topic: topic.id, partition: 0 });
    let written = of.and_then(|of| oracle.logs.get(&of)).into_iter().flatten();
    let (due, found) = (written.take_while(|it| it.base < expected.letters as i64), of.map(read).unwrap_or_default());
    assert!(due.eq(&found), "wrong letters after entry {index}: {found:?}");
}

/// Lets the workers settle all that they can read, and waits for the letters. The other clients pause meanwhile.
pub fn finish(world: &mut World) {
    if world.queue_clients.is_empty() {
        return;
    }
    world.queue_clients.clone().for_each(|client| world.clients[client].stop());
    world.only_queues_run = true;
    let is_done = world.poll_until(WITHIN_MS, |world| GROUPS.into_iter().all(|group| has_finished(world, group)));
    assert!(is_done, "queues hang: {:?}; {}", world.oracle.queues.now, world.describe());
    world.only_queues_run = false;
}

fn has_finished(world: &World, group: &'static str) -> bool {
    let oracle = &world.oracle;
    let subscribed: Vec<_> = topics(group).iter().filter_map(|name| world.topic_id(name)).collect();
    let is_empty = |of: &TopicPartition| {
        let queue = oracle.queues.now.queues.get(&(group, *of));
        queue.is_some_and(|queue| queue.owed.is_empty() && queue.first_open() >= readable_end(oracle, group, *of))
    };
    world.serving().is_some() && oracle.logs.keys().filter(|of| subscribed.contains(&of.topic)).all(is_empty)
}
