//! The steps of a walk, how a seed draws them, and how a failed walk is shortened.
//!
//! Every step is valid in every state, so any of them can be left out. A number chooses among what exists then.

use super::super::rng::Rng;
use super::{LinkStep, NodeSettings};

/// Only the last topic is ever deleted.
pub const TOPICS: [&str; 3] = ["out", "in", "temp"];

pub const TIERED: &str = "remote.storage.enable=true local.retention.bytes=0 remote.log.copy.disable=";
pub const ARCHIVED: &str = "remote.storage.enable=true local.retention.bytes=";
pub const DELETED_ON_DISABLE: &str = "remote.storage.enable=false remote.log.delete.on.disable=true";
pub const SEND_ORDER: &str = "katomic.txn.order=send";

/// The changes of the transactions' order, for a topic and for the cluster.
const ORDERS: [[&str; 2]; 3] = [
    [SEND_ORDER, "katomic.default.txn.order=send"],
    ["katomic.txn.order=commit", "katomic.default.txn.order=send"],
    ["katomic.txn.order=", "katomic.default.txn.order="],
];

/// Settings of a topic, each with what turns it off again.
const OF_TOPIC: [(&str, &str); 12] = [
    (TIERED, "remote.storage.enable=false"),
    (ARCHIVED, "remote.storage.enable="),
    (DELETED_ON_DISABLE, "remote.log.delete.on.disable="),
    (DELETED_ON_DISABLE, "remote.storage.enable=true"),
    ("remote.storage.enable=false", TIERED),
    ("remote.storage.enable= redpanda.remote.write=true", "redpanda.remote.write=false"),
    ("remote.storage.enable= redpanda.storage.mode=tiered", "redpanda.storage.mode=local"),
    ("remote.log.copy.disable=true local.retention.bytes= local.retention.ms=", "remote.log.copy.disable=false"),
    ("local.retention.ms=500", "local.retention.ms="),
    ("retention.bytes=3000", "retention.bytes=-1"),
    ("retention.ms=2000", "retention.ms="),
    ("segment.ms=300", "segment.ms="),
];

/// Settings of the cluster, each with what turns it off again.
const OF_CLUSTER: [(&str, &str); 5] = [
    ("katomic.default.remote.write=true", "katomic.default.remote.write="),
    ("log.local.retention.bytes=0", "log.local.retention.bytes="),
    ("log.retention.bytes=3000", "log.retention.bytes="),
    ("log.retention.ms=2000", "log.retention.ms="),
    ("katomic.retention.paused=true", "katomic.retention.paused=false"),
];

/// Settings that change how records are stored, but delete none, because no two records have the same key. Each has
/// its name for a topic and for the cluster.
const OF_STORAGE: [[(&str, &str); 2]; 7] = [
    [
        ("cleanup.policy=compact min.cleanable.dirty.ratio=0", "cleanup.policy="),
        ("log.cleanup.policy=compact log.cleaner.min.cleanable.ratio=0", "log.cleanup.policy="),
    ],
    [
        ("cleanup.policy=compact,delete max.compaction.lag.ms=500", "cleanup.policy=delete"),
        ("log.cleanup.policy=compact,delete log.cleaner.max.compaction.lag.ms=500", "log.cleanup.policy="),
    ],
    [("compression.type=zstd", "compression.type="), ("compression.type=lz4", "compression.type=")],
    [
        ("message.timestamp.type=LogAppendTime", "message.timestamp.type="),
        ("log.message.timestamp.type=LogAppendTime", "log.message.timestamp.type="),
    ],
    [("min.insync.replicas=2", "min.insync.replicas="), ("min.insync.replicas=2", "min.insync.replicas=")],
    [("segment.bytes=600", "segment.bytes=5000"), ("log.roll.ms=300", "log.roll.ms=")],
    [("segment.index.bytes=64", "segment.index.bytes="), ("message.max.bytes=2000", "message.max.bytes=")],
];

/// One of this many walks grows to three nodes at its end, and takes a step with ballast. Another one prefers a rack.
const BALLAST_EVERY: u64 = 5;

/// One operation.
#[derive(Clone, Copy, Debug)]
pub enum Step {
    /// Changes settings of a topic, or of the cluster.
    Set(Option<&'static str>, &'static str),
    /// Deletes the last topic, and creates it with these settings.
    Recreate(&'static str),
    AddPartition(&'static str),
    /// Deletes this percentage of a topic's first partition.
    DeleteRecords(&'static str, i64),
    Join,
    Leave(usize),
    /// Replaces every node, one after the other.
    ReplaceAll,
    /// Kills a node, writes ballast, and replaces the node by one on a slow link.
    Replace(usize),
    /// Kills a node, writes ballast, and brings the node back on a slow link. Others are restarted once it is in sync.
    ComeBack(usize),
    /// Fills all disks with ballast, and deletes it. The leader has the smallest disk, or else the largest.
    Fill(bool),
    Lead(usize),
    /// Prefers a node's rack while handovers are off, and then turns them on.
    Prefer(usize),
    /// Stops a node with SIGTERM, or kills it, and starts it again.
    Restart(usize, bool),
    /// Keeps a node down until a step needs it.
    Lag(usize),
    /// These three restart all nodes in turn.
    Tiering(bool),
    Backup(Option<u64>),
    Upgrade,
    /// Turns ACLs on or off at run time. The load and the operator are superusers.
    Acls(bool),
    /// Restores the backup beside the cluster.
    Verify,
    /// Loses all disks, and goes on from the backup.
    Recover,
    /// Deletes the last topic, and restores it.
    Undelete,
    /// An empty folder takes the store's place for some seconds, perhaps across a restart.
    Unmount(bool),
    /// The store loses one of the objects whose key has this part, or all of them.
    Lose(&'static str, Option<usize>),
    /// Moves to a copy of the store. If it is not complete, it was made while the cluster wrote.
    MoveStore {
        is_complete: bool,
    },
}

/// The cluster's settings for readers during a step.
#[derive(Clone, Copy, Debug)]
pub struct Reads {
    pub is_limited: bool,
    pub is_spread: bool,
}

/// A cluster, and what is done to it.
#[derive(Clone, Debug)]
pub struct Plan {
    pub nodes: usize,
    pub settings: NodeSettings,
    /// The first settings of [`TOPICS`].
    pub topics: [&'static str; 3],
    /// Whether each of them begins in send order.
    pub has_send_order: [bool; 3],
    pub steps: Vec<Step>,
    /// What happens to the link before each step.
    pub link: Vec<LinkStep>,
    /// One for each step. The first moves readers to followers.
    pub reads: Vec<Reads>,
}

fn pick<T: Copy>(rng: &mut Rng, all: &[T]) -> T {
    all[rng.index(all.len())]
}

/// Draws a step, and the one that undoes it.
fn draw(rng: &mut Rng) -> (Step, Option<Step>) {
    let (topic, number, flag) = (pick(rng, &TOPICS), rng.index(60), rng.chance(500));
    let set = |topic, (on, off)| (Step::Set(topic, on), Some(Step::Set(topic, off)));
    let step = match rng.below(32) {
        0..8 => return set(Some(topic), pick(rng, &OF_TOPIC)),
        8 | 9 => return set(None, pick(rng, &OF_CLUSTER)),
        10 => return (Step::Tiering(false), Some(Step::Tiering(true))),
        11 => return (Step::Backup(flag.then_some(5)), Some(Step::Backup(Some(86_400)))),
        12 => Step::Recreate(pick(rng, &["", TIERED])),
        13 => Step::AddPartition(topic),
        14 => Step::DeleteRecords(topic, pick(rng, &[10, 50, 100])),
        15 | 16 => Step::Join,
        17 => Step::Leave(number),
        18 | 19 => Step::ReplaceAll,
        20 => Step::Lead(number),
        21 => Step::Restart(number, flag),
        22 => Step::Lag(number),
        23 => Step::Upgrade,
        24 => Step::Verify,
        25 => Step::Recover,
        26 => Step::Undelete,
        27 => Step::Unmount(flag),
        28..31 => {
            Step::Lose(pick(rng, &["", "/data/", "/data/", "/log/", "/base", "/tenures/"]), flag.then_some(number))
        }
        _ => Step::MoveStore { is_complete: flag },
    };
    (step, None)
}

impl Plan {
    /// Draws the walk of a seed. Each bit of `skipped` leaves a step out.
    pub fn of(seed: u64, skipped: u64) -> Self {
        let rng = &mut Rng::new(seed ^ 0x7761_6c6b);
        let backup_seconds = pick(rng, &[None, Some(5), Some(86_400), Some(86_400)]);
        let settings = NodeSettings { is_tiering: true, backup_seconds, is_upgraded: rng.chance(800) };
        let (nodes, topics) = (pick(rng, &[1, 1, 3]), TOPICS.map(|_| pick(rng, &["", TIERED, TIERED, ARCHIVED])));
        let mut steps = Vec::new();
        for _ in 0..rng.between(5, 9) {
            let (step, undo) = draw(rng);
            if let Some(undo) = undo.filter(|_| rng.chance(600)) {
                steps.insert(rng.index(steps.len() + 1), undo);
            }
            steps.insert(0, step);
        }
        let topic = pick(rng, &TOPICS);
        let topic = rng.chance(500).then_some(topic);
        let ((on, off), at) = (pick(rng, &OF_STORAGE)[usize::from(topic.is_none())], rng.index(steps.len()));
        steps.insert(at + rng.index(steps.len() - at) + 1, Step::Set(topic, off));
        steps.insert(at, Step::Set(topic, on));
        for is_on in [true, false, true].into_iter().take(rng.index(4)) {
            steps.insert(rng.index(steps.len() + 1), Step::Acls(is_on));
        }
        let has_send_order = TOPICS.map(|_| rng.chance(500));
        for _ in 0..2 {
            let topic = pick(rng, &TOPICS);
            let topic = rng.chance(750).then_some(topic);
            let step = Step::Set(topic, pick(rng, &ORDERS)[usize::from(topic.is_none())]);
            steps.insert(rng.index(steps.len() + 1), step);
        }
        if seed % BALLAST_EVERY == BALLAST_EVERY - 1 {
            let number = rng.index(60);
            let step =
                pick(rng, &[Step::Replace(number), Step::ComeBack(number), Step::Fill(number.is_multiple_of(2))]);
            steps.extend([Step::Join, Step::Join, step]);
        } else if seed % BALLAST_EVERY == BALLAST_EVERY - 2 {
            steps.extend([Step::Join, Step::Join, Step::Prefer(rng.index(60))]);
        }
        let kept = (0..steps.len()).map(|at| skipped >> at & 1 == 0);
        use LinkStep::{Copy, Delete, Pause, Promote};
        let steps = steps.into_iter().map(|step| (step, pick(rng, &[Copy, Copy, Copy, Copy, Pause, Promote, Delete])));
        let (steps, link) = steps.zip(kept.clone()).filter_map(|(both, is_kept)| is_kept.then_some(both)).unzip();
        let reads =
            (0..).map(|at| Reads { is_limited: at == 0 || rng.chance(500), is_spread: at == 0 || rng.chance(800) });
        let reads = reads.zip(kept).filter_map(|(reads, is_kept)| is_kept.then_some(reads)).collect();
        Self { nodes, settings, topics, has_send_order, steps, link, reads }
    }
}

/// Leaves steps out of a failed walk until it needs all the rest to fail. Returns `skipped` for [`Plan::of`].
pub fn shorten(seed: u64, mut fails: impl FnMut(u64) -> bool) -> u64 {
    let (count, mut skipped) = (Plan::of(seed, 0).steps.len(), 0);
    loop {
        let before = skipped;
        for bit in (0..count).rev().map(|at| 1 << at) {
            if skipped & bit == 0 && fails(skipped | bit) {
                skipped |= bit;
            }
        }
        if skipped == before {
            return skipped;
        }
    }
}

#[test]
fn a_failing_operator_simulation_shrinks_to_the_steps_that_cause_the_failure() {
    let skipped = shorten(7, |skipped| skipped & 0b1010 == 0);
    let (all, left) = (Plan::of(7, 0).steps, Plan::of(7, skipped).steps);
    assert_eq!(format!("{left:?}"), format!("{:?}", [all[1], all[3]]));
}
