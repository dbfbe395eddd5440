//! Where a group is in each of its partitions, and how far it has moved since an earlier reading.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use crate::admin::group_lag::{Lags, lag, partitions_of, topics_of};
use crate::state::Machine;
use crate::state::command::queue::Epoch;
use crate::types::TopicPartition;

/// How many members of a group are compared between readings.
const MEMBERS_MAX: usize = 16;

/// A group's place in one partition.
pub(super) struct Place<'a> {
    pub topic: &'a str,
    pub of: TopicPartition,
    pub lag: u64,
    /// The committed offset, or the start of the queue.
    offset: i64,
    log_start: i64,
    end: i64,
}

impl Place<'_> {
    /// Returns the offset from which the group reads on.
    pub fn next(&self) -> i64 {
        self.offset.max(self.log_start)
    }

    /// Returns the lag without the records that were deleted.
    pub fn backlog(&self) -> u64 {
        self.lag.min(distance(self.next(), self.end))
    }
}

/// Returns the places where a group has an offset or a queue, ordered by topic id and partition.
pub(super) fn places<'a>(machine: &'a Machine, id: &str) -> Vec<Place<'a>> {
    let place = |of: TopicPartition, offset: i64, lag: &dyn Fn() -> u64| {
        let topic = machine.topics().get(of.topic)?;
        let partition = topic.partitions.get(usize::try_from(of.partition).ok()?)?;
        let (log_start, end) = (partition.log_start_offset.0, partition.next_offset.0);
        let lag = if offset < end { lag() } else { 0 };
        Some(Place { topic: &topic.name, of, lag, offset: offset.max(0), log_start, end })
    };
    if let Some(group) = machine.share_groups().get(id) {
        return group
            .queues
            .iter()
            .filter_map(|(of, it)| place(*of, it.start, &|| machine.share_lag(*of, it)))
            .collect();
    }
    let offsets = machine.group_offsets().group(id).into_iter().flat_map(|state| &state.offsets);
    let behind = |of, offset| lag(machine, of, Some(offset)).map_or(0, i64::unsigned_abs);
    offsets.filter_map(|(of, it)| place(*of, it.offset.0, &|| behind(*of, it.offset))).collect()
}

/// Returns the places of a consumer group in the other partitions of its topics. Samples keep none of them, because no
/// budget bounds their number.
pub(super) fn unstarted_places<'a>(machine: &'a Machine, id: &str) -> Vec<Place<'a>> {
    let mut all = Vec::new();
    for topic in topics_of(machine, id).into_iter().filter(|_| machine.share_groups().get(id).is_none()) {
        let partitions = partitions_of(topic).zip(&topic.partitions);
        for (of, partition) in partitions.filter(|(of, _)| machine.group_offsets().get(id, *of).is_none()) {
            let (log_start, end) = (partition.log_start_offset.0, partition.next_offset.0);
            let lag = lag(machine, of, None).map_or(0, i64::unsigned_abs);
            all.push(Place { topic: &topic.name, of, lag, offset: log_start, log_start, end });
        }
    }
    all
}

/// Returns the lag of a group of either kind.
pub(super) fn whole_lag(lags: &mut Lags<'_>, id: &str) -> u64 {
    match lags.machine.share_groups().get(id) {
        Some(_) => total(places(lags.machine, id).iter().map(|place| place.lag)),
        None => lags.of_group(id).unsigned_abs(),
    }
}

pub(super) fn total(counts: impl IntoIterator<Item = u64>) -> u64 {
    counts.into_iter().fold(0, u64::saturating_add)
}

fn distance(from: i64, to: i64) -> u64 {
    to.saturating_sub(from).max(0).unsigned_abs()
}

/// What the next sample needs of a [`Place`].
struct Mark {
    of: TopicPartition,
    offset: i64,
    end: i64,
    /// The record at `offset` was deleted.
    is_lost: bool,
}

/// A group at one moment.
pub(super) struct Reading {
    marks: Vec<Mark>,
    /// Hashes of member ids.
    members: Vec<u64>,
    /// A share group's epoch, and how many offsets it has settled.
    settled: Option<(Epoch, u64)>,
}

/// What happened between two readings, in the partitions that both have.
#[derive(Clone, Copy, Default)]
pub(super) struct Progress {
    pub produced: u64,
    pub consumed: u64,
    /// A member stayed throughout, so no tool can have reset the offsets.
    pub is_attended: bool,
    /// The group may have skipped records: it moved while unattended, or over records that are now deleted.
    pub is_doubtful: bool,
}

impl Reading {
    pub fn new(machine: &Machine, id: &str, places: &[Place<'_>]) -> Self {
        let mark =
            |it: &Place<'_>| Mark { of: it.of, offset: it.offset, end: it.end, is_lost: it.offset < it.log_start };
        let members = machine.groups().get(id).into_iter().flat_map(|group| group.members.keys());
        let hasher = BuildHasherDefault::<DefaultHasher>::default();
        let shared = machine.share_groups().get(id).map(|group| (group.epoch, group.totals));
        Self {
            marks: places.iter().map(mark).collect(),
            members: members.take(MEMBERS_MAX).map(|id| hasher.hash_one(id)).collect(),
            settled: shared.map(|(epoch, it)| (epoch, total([it.accepted, it.rejected, it.exhausted, it.skipped]))),
        }
    }

    /// Compares it with a later reading and its places. Returns `None` if the group went back or lost a partition.
    pub fn progress(&self, later: &Self, places: &[Place<'_>]) -> Option<Progress> {
        let is_attended = self.members.iter().any(|member| later.members.contains(member));
        let (mut progress, mut places) = (Progress { is_attended, ..Progress::default() }, places.iter());
        for mark in &self.marks {
            let place = places.find(|place| place.of == mark.of).filter(|place| place.offset >= mark.offset)?;
            let from = if mark.is_lost { place.log_start } else { mark.offset };
            let consumed = distance(from, place.offset.min(place.end));
            progress.is_doubtful |= consumed > 0 && (!is_attended || from < place.log_start);
            progress.consumed = progress.consumed.saturating_add(consumed);
            progress.produced = progress.produced.saturating_add(distance(mark.end, place.end));
        }
        match (self.settled, later.settled) {
            (None, None) => Some(progress),
            (Some((epoch, before)), Some((later_epoch, after))) if epoch == later_epoch => {
                Some(Progress { consumed: after.checked_sub(before)?, is_doubtful: false, ..progress })
            }
            _ => None,
        }
    }
}
