//! Finds the records that the mirrors' own retention would delete at a promotion, or soon after it.

use std::collections::BTreeSet;

use super::some_of;
use crate::leader::RetentionLimits;
use crate::link::offsets;
use crate::link::session::Session;
use crate::state::Machine;
use crate::state::configs::RETENTION_PAUSED;
use crate::state::link::Review;
use crate::types::TopicPartition;

const HOUR_MS: i64 = 3_600_000;

pub(super) fn add(session: &Session, machine: &Machine, review: &mut Review) {
    let (now_ms, node, lowest) =
        (session.now_ms(), session.api.log.default_retention(), offsets::lowest(machine, None));
    let [mut overdue, mut expiring, mut large, mut lost] = [(); 4].map(|()| BTreeSet::new());
    for mirror in machine.topics().iter().filter(|topic| machine.is_mirror(topic.id)) {
        let (kept, name) = (RetentionLimits::once_promoted(node, machine, mirror), &mirror.name);
        let (by_age, by_size) = (RetentionLimits { bytes: -1, ..kept }, RetentionLimits { ms: -1, ..kept });
        for (partition, stored) in (0..).zip(&mirror.partitions) {
            let of = TopicPartition { topic: mirror.id, partition };
            let segments = session.segments(of);
            let start = |kept: RetentionLimits, at_ms| {
                kept.deletes_to(&segments, at_ms, stored.next_offset).filter(|to| *to > stored.log_start_offset)
            };
            match start(by_age, now_ms) {
                Some(_) if session.has_updates() => _ = overdue.insert(name),
                Some(_) => _ = lost.insert(name),
                None => expiring.extend(start(by_age, now_ms + HOUR_MS).map(|_| name)),
            }
            match start(by_size, now_ms) {
                Some(to) if lowest.get(&of).is_some_and(|offset| *offset < to) => _ = lost.insert(name),
                to => large.extend(to.map(|_| name)),
            }
        }
    }
    let line = |topics: BTreeSet<&String>, what: &str| {
        (!topics.is_empty()).then(|| format!("the oldest records of {} {what}", some_of(topics)))
    };
    let lost = match machine.configs().is_retention_paused() {
        true => line(lost, "expire once retention is resumed"),
        false => {
            let what = format!("would be deleted here; raise their retention, or set {RETENTION_PAUSED}=true here");
            review.blockers.extend(line(lost, &what));
            None
        }
    };
    let lines = [
        line(overdue, "are older than retention.ms, and expire at most that long after the promotion"),
        line(expiring, "expire within an hour, by retention.ms"),
        line(large, "exceed retention.bytes, and expire at the promotion"),
        lost,
    ];
    review.stays_behind.extend(lines.into_iter().flatten());
}
