//! Compares retention windows with what retention then deletes, and tests which offsets are reported.

use proptest::prelude::*;

use super::*;
use crate::leader::cleanup::retention::expired_to;
use crate::state::command::{Batch, Command, Entry, GroupOffsets, NewPartitions, NewTopic, OffsetWrite, Trim};
use crate::types::record_batch::sample;
use crate::types::{LogIndex, Term, TopicId};

/// Segments of ten records each: (bytes, greatest timestamp).
fn segments(of: &[(u64, i64)]) -> Vec<SegmentFacts> {
    let one = |((bytes, greatest_ms), number): (&(u64, i64), i64)| SegmentFacts {
        base: Offset(10 * number),
        next: Offset(10 * number + 10),
        bytes: *bytes,
        greatest_ms: *greatest_ms,
        ..SegmentFacts::default()
    };
    of.iter().zip(0..).map(one).collect()
}

fn partition(start: i64, end: i64) -> Partition {
    Partition { log_start_offset: Offset(start), next_offset: Offset(end), ..Partition::default() }
}

fn window(log: &[(u64, i64)], kept: RetentionLimits, committed: i64, now_ms: i64) -> Window {
    let partition = partition(0, 10 * log.len() as i64);
    PartitionSegments::new(kept, &partition, &segments(log), now_ms).window(Offset(committed), None)
}

const BY_AGE: RetentionLimits = RetentionLimits { ms: 50, bytes: -1 };

#[test]
fn the_retention_window_uses_the_newest_timestamp_up_to_the_committed_offsets_segment() {
    let log = [(100, 300), (100, 200), (100, 900)];
    let at = |committed, now_ms| window(&log, BY_AGE, committed, now_ms);
    let found = at(0, 310);
    assert_eq!((found.newest_ms, found.left_ms, found.left_bytes), (Some(300), Some(40), None));
    assert_eq!(at(9, 310).left_ms, Some(40), "its whole segment");
    assert_eq!(at(10, 310).newest_ms, Some(300), "the one in front keeps it");
    assert_eq!(at(20, 310).left_ms, Some(640));
    assert_eq!(at(0, 350).left_ms, Some(0));
    assert_eq!(at(0, 99_999).left_ms, Some(0), "the next look removes it");
    assert_eq!(at(0, 310).left_ratio(), Some(0.8));
}

#[test]
fn the_retention_window_in_bytes_subtracts_the_segments_after_the_committed_offset() {
    let log = [(100, 300), (70, 200), (40, 900)];
    let at = |committed| window(&log, RetentionLimits { ms: -1, bytes: 150 }, committed, 0);
    assert_eq!((at(0).left_bytes, at(0).left_ms), (Some(40), None));
    assert_eq!(at(10).left_bytes, Some(110));
    assert_eq!((at(29).left_bytes, at(29).left_ratio()), (Some(150), Some(1.0)));
    assert_eq!(window(&log, RetentionLimits { ms: -1, bytes: 100 }, 0, 0).left_bytes, Some(0));
}

#[test]
fn with_a_size_limit_the_retention_window_uses_the_age_of_the_committed_offsets_segment() {
    let log = [(100, 300), (100, 200), (100, 900)];
    let found = window(&log, RetentionLimits { ms: 50, bytes: 1_000 }, 10, 210);
    assert_eq!((found.newest_ms, found.left_ms), (Some(200), Some(40)));
    assert_eq!(found.left_ratio(), Some(0.8), "less than what size leaves");
}

#[test]
fn the_retention_window_is_unbounded_without_lag_or_without_retention_limits() {
    let log = [(100, 300)];
    for (kept, committed) in [(BY_AGE, 10), (BY_AGE, 11), (RetentionLimits::ALL, 0)] {
        let found = window(&log, kept, committed, 99_999);
        assert_eq!((found.left_ms, found.left_bytes, found.left_ratio()), (None, None, None), "{kept:?} {committed}");
        assert_eq!(found.lost_records, 0);
    }
    assert_eq!(window(&log, BY_AGE, 11, 0).lag_records, 0, "beyond the end is not behind it");
}

#[test]
fn unconsumed_records_below_the_log_start_offset_count_as_lost() {
    let partition = partition(20, 30);
    let facts = &segments(&[(100, 300), (100, 200), (100, 900)])[2..];
    for kept in [BY_AGE, RetentionLimits::ALL] {
        let found = PartitionSegments::new(kept, &partition, facts, 310).window(Offset(7), None);
        assert_eq!((found.lost_records, found.lag_records, found.left_ms), (13, 23, Some(0)));
        assert_eq!((found.left_bytes, found.left_ratio()), (Some(0), Some(0.0)));
    }
    assert_eq!(PartitionSegments::new(BY_AGE, &partition, facts, 310).window(Offset(20), None).lost_records, 0);
}

#[test]
fn the_retention_window_of_an_unwritten_record_uses_its_batch_timestamp() {
    let partition = partition(0, 12);
    let old = segments(&[(100, 300)]);
    let age = |segments, own_ms| {
        PartitionSegments::new(BY_AGE, &partition, segments, 310).window(Offset(11), own_ms).newest_ms
    };
    assert_eq!(age(&[], Some(290)), Some(290));
    assert_eq!(age(&old, Some(290)), Some(300), "what is in front must go first");
    assert_eq!(age(&old, Some(305)), Some(305));
    let by_size_too = PartitionSegments::new(RetentionLimits { ms: 50, bytes: 500 }, &partition, &old, 310);
    let found = by_size_too.window(Offset(11), Some(290));
    assert_eq!((found.newest_ms, found.left_bytes), (Some(290), Some(500)));
    // Segments that went since the state was looked at, with the record in them.
    let gone = PartitionSegments::new(BY_AGE, &partition, &[], 310).window(Offset(11), None);
    assert_eq!((gone.newest_ms, gone.left_ms), (None, Some(0)));
    let behind = SegmentFacts { base: Offset(12), next: Offset(20), ..old[0] };
    let gone = PartitionSegments::new(RetentionLimits { ms: 50, bytes: 500 }, &partition, &[behind], 310)
        .window(Offset(11), None);
    assert_eq!((gone.newest_ms, gone.left_ms, gone.left_bytes), (None, Some(0), Some(0)));
}

proptest! {
    /// Whatever is written meanwhile, the record stays while time and bytes are left. With only an age limit and no
    /// writes, it is deleted as soon as no time is left.
    #[test]
    fn a_record_is_never_deleted_within_its_reported_retention_window(
        log in prop::collection::vec((1u64..200, 0i64..1_000), 1..6),
        more in prop::collection::vec((1u64..200, 0i64..1_000), 0..4),
        grows in 0u64..100,
        kept_ms in prop_oneof![Just(-1), 0i64..300],
        kept_bytes in prop_oneof![Just(-1), 0i64..500],
        committed in 0i64..50,
        now_ms in 0i64..1_500,
        later_ms in 0i64..500,
    ) {
        let committed = committed % (10 * log.len() as i64);
        let kept = RetentionLimits { ms: kept_ms, bytes: kept_bytes };
        let found = window(&log, kept, committed, now_ms);
        let mut then = segments(&log);
        then.last_mut().unwrap().bytes += grows;
        let first_new = then.len() as i64;
        then.extend(segments(&more).into_iter().map(|of| SegmentFacts {
            base: Offset(of.base.0 + 10 * first_new),
            next: Offset(of.next.0 + 10 * first_new),
            ..of
        }));
        let written = grows as i64 + more.iter().map(|(bytes, _)| *bytes as i64).sum::<i64>();
        let removed = |facts: &[SegmentFacts], kept, at_ms| {
            expired_to(facts, kept, at_ms, facts.last().unwrap().next).is_some_and(|to| to.0 > committed)
        };
        let in_time = found.left_ms.is_none_or(|left| left > 0 && later_ms <= left);
        let in_size = found.left_bytes.is_none_or(|left| written < left);
        if in_time && in_size {
            prop_assert!(!removed(&then, kept, now_ms + later_ms), "{found:?}");
        }
        if let Some(left_ms) = found.left_ms.filter(|_| kept_bytes < 0) {
            let ends_ms = found.newest_ms.unwrap() + kept_ms;
            prop_assert_eq!(left_ms, (ends_ms - now_ms).max(0));
            prop_assert!(removed(&segments(&log), kept, ends_ms + 1), "{:?}", found);
        }
    }
}

fn at(topic: u8, partition: i32) -> TopicPartition {
    TopicPartition { topic: TopicId([topic; 16]), partition }
}

/// Topics `a` (two partitions of 20 records, kept 50 ms), `b` (one, for ever), and what groups committed of them.
fn machine(commits: &[(&str, TopicPartition, i64)]) -> Machine {
    let topic = |id: u8, name: &str, partitions, ms: &str| NewTopic {
        id: TopicId([id; 16]),
        name: name.to_owned(),
        partitions,
        configs: vec![("retention.ms".to_owned(), ms.to_owned())],
    };
    let records = |of| Batch::new(of, &sample::batch((-1, -1), -1, 20, false, b"x"));
    let mut commands = vec![
        Command::CreateTopics(vec![topic(1, "a", 2, "50"), topic(2, "b", 1, "-1")]),
        Command::Produce(vec![records(at(1, 0)), records(at(1, 1)), records(at(2, 0))]),
        Command::TrimPartitions(vec![Trim { of: at(1, 1), to: Offset(10) }]),
    ];
    commands.extend(commits.iter().map(|(group, of, offset)| {
        let write = OffsetWrite { of: *of, offset: Offset(*offset), leader_epoch: -1, metadata: String::new() };
        Command::OffsetCommit(GroupOffsets { group: (*group).to_owned(), offsets: vec![write] })
    }));
    let mut machine = Machine::default();
    for (command, index) in commands.into_iter().zip(1..) {
        machine.apply(LogIndex(index), Term(1), &Entry { now_ms: 0, command });
    }
    machine
}

/// The offsets that segments were asked about.
type Asked = Vec<(TopicPartition, Vec<i64>)>;

/// Each partition has two segments.
fn asked(look: impl FnOnce(FactsAt<'_>)) -> Asked {
    let asked = std::cell::RefCell::new(Vec::new());
    look(&|of, offsets| {
        asked.borrow_mut().push((of, offsets.iter().map(|offset| offset.0).collect()));
        let log = segments(&[(100, 100), (100, 200)]);
        Some((PartitionFacts { of, segments: log, compacting: false }, vec![None; offsets.len()]))
    });
    asked.into_inner()
}

/// (group, topic, partition, committed, ms left, lost)
type Told = (String, String, i32, i64, Option<i64>, i64);

fn told(machine: &Machine, only: &Only) -> (Vec<Told>, Asked) {
    let mut all = Vec::new();
    let look = |found: Found<'_>| {
        let Found { group, topic, partition, committed, window, .. } = found;
        let committed = committed.expect("these are").0;
        all.push((group.to_owned(), topic.name.clone(), partition, committed, window.left_ms, window.lost_records));
    };
    let asked = asked(|facts_at| each((machine, RetentionLimits::ALL), 130, only, facts_at, look));
    all.sort();
    (all, asked)
}

/// (group, topic, partition, ms left, lag) where groups have no offset, in order, and how many there are besides.
type Unstarted = (Vec<(String, String, i32, Option<i64>, i64)>, usize);

fn unstarted(machine: &Machine, only: &Only) -> (Unstarted, Asked) {
    let (mut all, mut others) = (Vec::new(), 0);
    let look = |found: Found<'_>| {
        let Found { group, topic, partition, window, .. } = found;
        assert_eq!((found.committed, window.lost_records), (None, 0));
        all.push((group.to_owned(), topic.name.clone(), partition, window.left_ms, window.lag_records));
    };
    let asked = asked(|facts_at| others = each_unstarted((machine, RetentionLimits::ALL), 130, only, facts_at, look));
    ((all, others), asked)
}

#[test]
fn the_retention_report_queries_segments_once_per_partition_for_offsets_at_risk() {
    let commits =
        [("g", at(1, 0), 3), ("h", at(1, 0), 12), ("g", at(1, 1), 20), ("h", at(1, 1), 4), ("g", at(2, 0), 0)];
    let machine = machine(&commits);
    let row = |group: &str, topic: &str, partition, committed, left, lost| {
        (group.to_owned(), topic.to_owned(), partition, committed, left, lost)
    };
    let (all, asked) = told(&machine, &Only::default());
    assert_eq!(
        all,
        [
            row("g", "a", 0, 3, Some(20), 0),
            row("g", "a", 1, 20, None, 0),
            row("g", "b", 0, 0, None, 0),
            row("h", "a", 0, 12, Some(120), 0),
            row("h", "a", 1, 4, Some(0), 6),
        ]
    );
    assert_eq!(asked, [(at(1, 0), vec![3, 12])], "neither what is consumed, nor what is lost, nor what stays");
    let only = |group: Option<&str>, topic: Option<&str>| {
        let only = Only { group: group.map(str::to_owned), topic: topic.map(str::to_owned) };
        told(&machine, &only).0
    };
    assert_eq!(only(Some("h"), None), all[3..]);
    assert_eq!(only(None, Some("b")), all[2..3]);
    assert_eq!(only(Some("g"), Some("a")), all[..2]);
    assert_eq!(only(Some("nobody"), None), []);
}

#[test]
fn the_retention_report_splits_many_offsets_across_segment_queries() {
    let groups: Vec<String> = (0..2 * RETENTION_LOOK_OFFSETS_MAX + 1).map(|number| format!("g{number}")).collect();
    let commits: Vec<_> = groups.iter().map(|group| (group.as_str(), at(1, 0), 3)).collect();
    let (all, asked) = told(&machine(&commits), &Only::default());
    assert_eq!(all.len(), groups.len());
    let together: Vec<usize> = asked.iter().map(|(_, offsets)| offsets.len()).collect();
    assert_eq!(together, [RETENTION_LOOK_OFFSETS_MAX, RETENTION_LOOK_OFFSETS_MAX, 1]);
}

#[test]
fn the_retention_window_of_an_uncommitted_partition_starts_at_its_oldest_record() {
    let commits =
        [("g", at(1, 0), 3), ("h", at(1, 1), 20), ("both", at(1, 0), 0), ("both", at(1, 1), 0), ("b", at(2, 0), 0)];
    let machine = machine(&commits);
    let row = |group: &str, partition, left, lag| (group.to_owned(), "a".to_owned(), partition, Some(left), lag);
    let (found, asked) = unstarted(&machine, &Only::default());
    assert_eq!(found, (vec![row("h", 0, 20, 20), row("g", 1, 120, 10)], 0), "the most urgent first");
    assert_eq!(asked, [(at(1, 0), vec![0]), (at(1, 1), vec![10])], "from where the log starts");
    let only = |group: Option<&str>, topic: Option<&str>| {
        let only = Only { group: group.map(str::to_owned), topic: topic.map(str::to_owned) };
        unstarted(&machine, &only)
    };
    assert_eq!(only(Some("g"), Some("a")), ((vec![row("g", 1, 120, 10)], 0), vec![(at(1, 1), vec![10])]));
    assert_eq!(only(Some("both"), None), ((Vec::new(), 0), Vec::new()), "it has started everywhere");
    assert_eq!(only(None, Some("b")), ((Vec::new(), 0), Vec::new()));
}

#[test]
fn the_retention_report_lists_empty_partitions_without_a_segment_query() {
    let mut machine = machine(&[("g", at(1, 0), 20)]);
    let more = Command::CreatePartitions(vec![NewPartitions { topic: TopicId([1; 16]), count: 3 }]);
    machine.apply(LogIndex(9), Term(1), &Entry { now_ms: 0, command: more });
    let ((found, others), asked) = unstarted(&machine, &Only::default());
    let found: Vec<_> = found.iter().map(|(_, _, partition, left, lag)| (*partition, *left, *lag)).collect();
    assert_eq!((found, others), (vec![(1, Some(120), 10), (2, None, 0)], 0));
    assert_eq!(asked, [(at(1, 1), vec![10])]);
}

/// 1,000 groups that started one of 10,000 partitions each are ten million rows.
#[test]
fn the_retention_report_only_counts_uncommitted_partitions_beyond_its_row_limit() {
    let id = TopicId([1; 16]);
    let configs = vec![("retention.ms".to_owned(), "50".to_owned())];
    let new = NewTopic { id, name: "t".to_owned(), partitions: 10_000, configs };
    let records = sample::batch((-1, -1), -1, 20, false, b"x");
    let mut commands = vec![
        Command::CreateTopics(vec![new]),
        Command::Produce((0..10_000).map(|partition| Batch::new(at(1, partition), &records)).collect()),
    ];
    commands.extend((0..1_000).map(|number| {
        let write = OffsetWrite { of: at(1, number), offset: Offset(0), leader_epoch: -1, metadata: String::new() };
        Command::OffsetCommit(GroupOffsets { group: format!("g{number:03}"), offsets: vec![write] })
    }));
    let mut machine = Machine::default();
    for (command, index) in commands.into_iter().zip(1..) {
        machine.apply(LogIndex(index), Term(1), &Entry { now_ms: 0, command });
    }
    let ((found, others), asked) = unstarted(&machine, &Only::default());
    let found: Vec<_> = found.iter().map(|(group, _, partition, ..)| (&**group, *partition)).collect();
    assert_eq!(found, [("g001", 0), ("g002", 0), ("g003", 0)]);
    assert_eq!(others, 1_000 * 10_000 - 1_000 - found.len());
    assert_eq!(asked.len(), 10_000, "each partition once, for all groups");
}
