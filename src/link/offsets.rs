//! Stores the groups' offsets and the log starts where they differ from the source's.

use std::collections::BTreeMap;

use super::groups::Groups;
use super::progress::Findings;
use super::session::Session;
use super::source::{Place, shortened};
use crate::config::limits::{COMMITTED_OFFSETS_BYTES_MAX, ENTRY_METADATA_BYTES_MAX, TRIMS_PER_ENTRY_MAX};
use crate::leader::RetentionLimits;
use crate::state::Machine;
use crate::state::command::{DeletedOffsets, GroupOffsets, OffsetWrite, Trim};
use crate::state::link::{LinkAction, LinkUpdate};
use crate::types::trees::CollectTree;
use crate::types::{LogIndex, Offset, TopicPartition};

/// For how long after the last round a group's outdated offset keeps records that the source has deleted.
const KEPT_FOR_GROUPS_MS: i64 = 86_400_000;

type Partitions = BTreeMap<TopicPartition, Place>;

/// Stores the offsets that groups have in these partitions.
pub(super) fn store(
    session: &Session,
    machine: &Machine,
    groups: &Groups,
    partitions: &Partitions,
) -> Result<(), String> {
    let ids: BTreeMap<&Place, TopicPartition> = partitions.iter().map(|(of, place)| (place, *of)).collect_tree();
    let (mut commits, mut bytes) = (Vec::<GroupOffsets>::new(), 0);
    let of_consumers = groups.iter().filter(|(_, group)| !group.is_share);
    for (group, place, (offset, metadata)) in
        of_consumers.flat_map(|(name, group)| group.offsets.iter().map(move |it| (name, it.0, it.1)))
    {
        let Some(&of) = ids.get(place) else { continue };
        match machine.group_offsets().get(group, of) {
            Some(known) if known.offset.0 == *offset && known.metadata == *metadata => continue,
            None if machine.group_offsets().bytes() > COMMITTED_OFFSETS_BYTES_MAX => {
                return Err("this cluster has no room for more committed offsets".to_owned());
            }
            Some(_) | None => {}
        }
        if commits.last().is_none_or(|last| last.group != *group) {
            commits.push(GroupOffsets { group: group.clone(), offsets: Vec::new() });
            bytes += group.len();
        }
        // The source's leader epochs mean nothing here.
        let write = OffsetWrite { of, offset: Offset(*offset), leader_epoch: -1, metadata: metadata.clone() };
        commits.last_mut().expect("it was just added").offsets.push(write);
        bytes += size_of::<OffsetWrite>() + metadata.len();
        if bytes >= ENTRY_METADATA_BYTES_MAX / 2 {
            session.propose(LinkAction::Offsets(LogIndex(0), std::mem::take(&mut commits)))?;
            bytes = 0;
        }
    }
    if !commits.is_empty() {
        session.propose(LinkAction::Offsets(LogIndex(0), commits))?;
    }
    Ok(())
}

/// Deletes the offsets that the source has deleted. Those of a whole group stay until a promotion, for a standby.
pub(super) fn delete(
    session: &Session,
    machine: &Machine,
    (groups, partitions): (&Groups, &Partitions),
    findings: &mut Findings,
) -> Result<(), String> {
    let (mut gone, mut gone_bytes, mut waiting) = (Vec::new(), 0, Vec::new());
    for (name, group) in groups {
        let stored = machine.group_offsets().group(name).into_iter().flat_map(|it| it.offsets.keys().copied());
        let is_deleted = |of: &TopicPartition| {
            partitions.get(of).is_some_and(|at| group.is_share || !group.offsets.contains_key(at))
        };
        let deleted: Vec<TopicPartition> = stored.filter(is_deleted).collect();
        if deleted.is_empty() && machine.share_groups().get(name).is_none() {
            continue;
        }
        if let Some(first) = deleted.first().filter(|_| !session.has_updates()) {
            waiting.push(format!(
                "the source has deleted the offset of the group {:?} in {}; delete it here too, or finish the upgrade",
                shortened(name),
                partitions[first].0
            ));
        } else if group.is_gone() && gone_bytes < ENTRY_METADATA_BYTES_MAX / 4 {
            gone_bytes += name.len() + 3;
            gone.push(name.clone());
        } else {
            for part in deleted.chunks(TRIMS_PER_ENTRY_MAX) {
                let deleted = DeletedOffsets { group: name.clone(), partitions: Some(part.to_vec()) };
                session.update(LinkUpdate::DeleteOffsets(vec![deleted]))?;
            }
        }
    }
    findings.block_all(waiting.into_iter(), "groups have deleted offsets");
    if gone == *machine.moves.link.gone_groups { Ok(()) } else { session.update(LinkUpdate::GoneGroups(gone)) }
}

fn is_new(machine: &Machine, trim: &Trim) -> bool {
    machine.topics().partition(trim.of).is_some_and(|it| it.log_start_offset < trim.to.min(it.next_offset))
}

/// Returns the log starts of these partitions that are above the mirrors'.
pub(super) fn new_starts(machine: &Machine, partitions: &Partitions, starts: &BTreeMap<Place, i64>) -> Vec<Trim> {
    let trims = partitions.iter().filter_map(|(of, place)| Some(Trim { of: *of, to: Offset(*starts.get(place)?) }));
    trims.filter(|trim| is_new(machine, trim)).collect()
}

pub(super) fn trim(session: &Session, trims: &[Trim]) -> Result<(), String> {
    trims.chunks(TRIMS_PER_ENTRY_MAX).try_for_each(|part| session.propose(LinkAction::Trim(part.to_vec())))
}

/// Returns the lowest offset that a linked group has inside each partition.
pub(super) fn lowest(machine: &Machine, waiting: Option<&Groups>) -> BTreeMap<TopicPartition, Offset> {
    let linked = machine.group_offsets().iter().filter(|(name, _)| machine.is_linked_group(name));
    let stored = linked.flat_map(|(_, group)| group.offsets.iter().map(|(of, it)| (*of, it.offset)));
    let shared = machine.share_groups().iter().filter(|(name, _)| machine.is_linked_group(name));
    let starts = shared.flat_map(|(_, group)| group.queues.iter().map(|(of, it)| (*of, Offset(it.start))));
    let waiting = waiting.into_iter().flatten().flat_map(|(_, group)| &group.offsets).filter_map(|(place, it)| {
        Some((TopicPartition { topic: machine.topics().named(&place.0)?.id, partition: place.1 }, Offset(it.0)))
    });
    let mut lowest = BTreeMap::new();
    for (of, offset) in stored.chain(starts).chain(waiting) {
        if machine.topics().partition(of).is_some_and(|it| it.log_start_offset <= offset) {
            lowest.entry(of).and_modify(|known| *known = offset.min(*known)).or_insert(offset);
        }
    }
    lowest
}

/// Follows the log starts while no round ends, so that the mirrors' size stays bounded. A group's offset is outdated
/// then. The records after it stay for a day, as far as the topic's own retention allows.
pub(super) fn trim_between_rounds(
    session: &Session,
    mut trims: Vec<Trim>,
    waiting: Option<&Groups>,
) -> Result<(), String> {
    let ((machine, link), now_ms) = (session.read()?, session.now_ms());
    if !trims.is_empty() && link.round_age_ms(now_ms) < KEPT_FOR_GROUPS_MS {
        let (lowest, node) = (lowest(&machine, waiting), session.api.log.default_retention());
        let expired = |of: TopicPartition| {
            let kept = RetentionLimits::once_promoted(node, &machine, machine.topics().get(of.topic)?);
            // A round that only takes long must not leave a group below the start.
            let kept = if link.round_age_ms(now_ms) > kept.ms { kept } else { RetentionLimits { ms: -1, ..kept } };
            kept.deletes_to(&session.segments(of), now_ms, machine.topics().partition(of)?.next_offset)
        };
        for trim in &mut trims {
            if let Some(&offset) = lowest.get(&trim.of) {
                trim.to = trim.to.min(expired(trim.of).map_or(offset, |to| to.max(offset)));
            }
        }
        trims.retain(|trim| is_new(&machine, trim));
    }
    trim(session, &trims)
}
