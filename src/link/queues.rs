//! Gives the linked share groups their start offsets here, in the rounds that copy other groups' offsets.
//!
//! No API shows which records above a start are settled, so a promotion waits until none is open. Without the start, a
//! group would begin at `latest`, and skip what is written between the promotion and its first fetch.

use std::collections::{BTreeMap, BTreeSet};

use super::groups::{Group, Groups};
use super::session::Session;
use super::source::{Place, Source};
use crate::client::Error;
use crate::config::limits::TRIMS_PER_ENTRY_MAX;
use crate::state::Machine;
use crate::state::command::FeatureLevel;
use crate::state::command::queue::ShareChange;
use crate::state::link::LinkUpdate;
use crate::types::TopicPartition;
use crate::types::offset_map::{Offsets, count};
use crate::types::trees::CollectTree;

/// Gives share groups a start and a lag in every partition of the mirrors that they read. `machine` must be older than
/// `groups`, so that a queue without lag has settled all that its mirror has.
pub(super) fn locate(source: &mut Source, machine: &Machine, mut groups: Groups) -> Result<Groups, Error> {
    for (name, group) in groups.iter_mut().filter(|(_, group)| group.is_share) {
        let is_latest = group.offsets.values().any(|(start, _)| *start < 0) && starts_at_latest(source, name)?;
        let topics: BTreeSet<_> = group.offsets.keys().map(|(topic, _)| topic.clone()).collect_tree();
        for topic in topics {
            let Some(mirror) = machine.topics().named(&topic).filter(|it| machine.is_mirror(it.id)) else { continue };
            for (partition, log) in (0..).zip(&mirror.partitions) {
                let place = (topic.clone(), partition);
                // A partition that was added after the group's last fetch is read from its beginning.
                let start = &mut group.offsets.entry(place.clone()).or_default().0;
                let lag = group.lags.entry(place).or_insert(if *start < 0 && is_latest { 0 } else { u64::MAX });
                (*start, *lag) = within(log.log_start_offset.0..log.next_offset.0, *start, *lag);
            }
        }
    }
    Ok(groups)
}

/// Returns a queue's start and lag in a log with these offsets. Kafka's stored start may lie before its last
/// acknowledgements, so only the lag shows that a queue is done.
fn within(log: Offsets, start: i64, lag_max: u64) -> (i64, u64) {
    let start = start.max(if lag_max == 0 { log.end } else { log.start });
    (start, lag_max.min(count(&(start..log.end))))
}

/// Returns false also if the source denies the setting, so that no record is skipped.
fn starts_at_latest(source: &mut Source, group: &str) -> Result<bool, Error> {
    let settings = source.group_settings(&[group])?.into_iter().flat_map(|result| result.configs);
    let mut values = settings.filter(|it| &*it.name == "share.auto.offset.reset").filter_map(|it| it.value);
    Ok(values.any(|value| value.trim().eq_ignore_ascii_case("latest")))
}

/// Returns why a share group blocks a promotion.
pub(super) fn blocker(machine: &Machine, group: &Group) -> Option<String> {
    let lag = group.lags.values().copied().fold(0, u64::saturating_add);
    Some(match group.lags.iter().find(|(_, lag)| **lag > 0) {
        _ if machine.feature_level() < FeatureLevel::QUEUES => "needs feature level 3 here: upgrade every node".into(),
        Some(((topic, partition), _)) => format!(
            "has a lag of {lag} on the source, first in partition {partition} of {topic}: let its workers finish there"
        ),
        None if group.has_members => "has members on the source".to_owned(),
        None if group.owed_letters > 0 => format!("owes {} dead letters on the source", group.owed_letters),
        None => return None,
    })
}

/// Makes the queues in these partitions follow the source's. Those of a deleted group stay until a promotion.
pub(super) fn store(
    session: &Session,
    machine: &Machine,
    groups: &Groups,
    partitions: &BTreeMap<TopicPartition, Place>,
) -> Result<(), String> {
    for (name, group) in groups {
        let update = |change| session.update(LinkUpdate::Queue(name.as_str().into(), change));
        let stored = machine.share_groups().get(name);
        if group.is_share {
            let changed = partitions.iter().filter_map(|(of, place)| {
                let start = group.offsets.get(place).map(|(start, _)| *start);
                (stored.and_then(|it| it.queue(*of)).map(|queue| queue.start) != start).then_some((*of, start))
            });
            for part in changed.collect::<Vec<_>>().chunks(TRIMS_PER_ENTRY_MAX) {
                update(ShareChange::Reset(part.to_vec()))?;
            }
        } else if stored.is_some() && !group.is_gone() {
            update(ShareChange::Delete)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_linked_queue_starts_at_the_mirrors_end_only_if_the_source_reports_no_lag() {
        let unknown = u64::MAX;
        for (start, lag, expected) in [
            (12, 0, (20, 0)),
            (12, 3, (12, 3)),
            (12, unknown, (12, 8)),
            (-1, unknown, (10, 10)),
            (2, 18, (10, 10)),
            (25, 0, (25, 0)),
        ] {
            assert_eq!(within(10..20, start, lag), expected, "{start} {lag}");
        }
    }
}
