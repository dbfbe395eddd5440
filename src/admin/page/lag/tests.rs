//! Applies entries to a state, and samples it at chosen times.

use super::series::{FORMER_TOPICS_MAX, SAMPLES_MAX};
use super::*;
use crate::state::command::queue::{Mark, QueueChange, ShareChange};
use crate::state::command::{
    Batch, Command, DeletedOffsets, Entry, FeatureLevel, GroupOffsets, NewTopic, OffsetWrite, Trim,
};
use crate::state::groups::{GroupAction, GroupChange, GroupHeader, GroupMember};
use crate::types::record_batch::sample::batch;
use crate::types::{LogIndex, Offset, Term, TopicId, TopicPartition};

const A: TopicPartition = first_of(1);
const B: TopicPartition = first_of(2);
const WALL_MS: u64 = 1_000_000_000;

const fn first_of(topic: u8) -> TopicPartition {
    TopicPartition { topic: TopicId([topic; 16]), partition: 0 }
}

#[derive(Default)]
struct Rig {
    machine: Machine,
    history: History,
    now_ms: u64,
}

impl Rig {
    /// Has the topics `t1` and `t2`.
    fn new() -> Self {
        let mut rig = Self::default();
        rig.apply(Command::RaiseFeatureLevel(FeatureLevel::QUEUES)).create(1).create(2);
        rig
    }

    /// Adds the group `g` with a member, sampled at the start of `t1`.
    fn consuming() -> Self {
        let mut rig = Self::new();
        rig.member("m", true).commit(A, 0).tick();
        rig
    }

    fn apply(&mut self, command: Command) -> &mut Self {
        let index = self.machine.applied().map_or(0, |(last, _)| last.0 + 1);
        self.machine.apply(LogIndex(index), Term(1), &Entry { now_ms: 5, command });
        self
    }

    /// Creates a topic with 1,000 records.
    fn create(&mut self, number: u8) -> &mut Self {
        let topic = NewTopic { id: first_of(number).topic, name: format!("t{number}"), partitions: 1, configs: vec![] };
        self.apply(Command::CreateTopics(vec![topic])).produce(first_of(number), 1_000)
    }

    fn produce(&mut self, to: TopicPartition, records: i32) -> &mut Self {
        self.apply(Command::Produce(vec![Batch::new(to, &batch((-1, -1), -1, records, false, b"records"))]))
    }

    fn trim(&mut self, to: i64) -> &mut Self {
        self.apply(Command::DeleteRecords(vec![Trim { of: A, to: Offset(to) }]))
    }

    fn commit_as(&mut self, group: &str, of: TopicPartition, offset: i64) -> &mut Self {
        let offsets = vec![OffsetWrite { of, offset: Offset(offset), leader_epoch: -1, metadata: String::new() }];
        self.apply(Command::OffsetCommit(GroupOffsets { group: group.into(), offsets }))
    }

    fn commit(&mut self, of: TopicPartition, offset: i64) -> &mut Self {
        self.commit_as("g", of, offset)
    }

    fn member(&mut self, id: &str, is_there: bool) -> &mut Self {
        let member = GroupMember {
            instance_id: None,
            client_id: "".into(),
            principal: "".into(),
            host: "".into(),
            rebalance_timeout_ms: 1,
            classic: None,
            consumer: None,
        };
        let members = vec![(id.into(), is_there.then(|| Arc::new(member)))];
        let action = GroupAction::Update(GroupHeader::Consumer { epoch: 1, assignment_epoch: 1 });
        self.apply(Command::Group(GroupChange { group: "g".into(), staged: 0, members, action }))
    }

    fn share(&mut self, change: ShareChange) -> &mut Self {
        self.apply(Command::Queue(QueueChange::Group("g".into(), change)))
    }

    fn tick(&mut self) -> &mut Self {
        self.now_ms += INTERVAL_MS;
        self.history.add(self.now_ms, self.now_ms as i64, &self.machine);
        self
    }

    fn view(&self, group: &str, forbidden: &str) -> Value {
        self.history.describe((self.now_ms, WALL_MS), &self.machine, group, &|topic| topic != forbidden)
    }

    fn fields(&self, names: &[&str]) -> Value {
        names.iter().map(|name| self.view("g", "")[name].take()).collect()
    }

    fn rates(&self) -> Option<(f64, f64)> {
        let view = self.view("g", "");
        view["produced_per_second"].as_f64().zip(view["consumed_per_second"].as_f64())
    }

    fn line(&self) -> Vec<Option<u64>> {
        self.view("g", "")["samples"].as_array().unwrap().iter().map(|it| it["lag"].as_u64()).collect()
    }
}

#[test]
fn the_rates_of_the_last_minute_give_the_time_to_catch_up() {
    let (mut rig, trend) = (Rig::consuming(), ["lag", "trend", "catch_up_ms", "rates_window_ms"]);
    assert_eq!(rig.fields(&trend), json!([1_000, "unknown", null, null]));
    assert_eq!(rig.produce(A, 100).commit(A, 300).tick().rates(), Some((10.0, 30.0)));
    assert_eq!(rig.fields(&trend), json!([800, "catching_up", 40_000, 10_000]));
    for _ in 0..6 {
        rig.produce(A, 10).tick();
    }
    assert_eq!((rig.rates(), rig.fields(&trend)), (Some((1.0, 0.0)), json!([860, "not_catching_up", null, 60_000])));
    assert_eq!(rig.commit(A, 1_160).fields(&["trend", "next"]), json!(["caught_up", []]));
}

#[test]
fn a_rewind_restarts_the_rates_even_if_another_partition_hides_it_in_the_sum() {
    let mut rig = Rig::consuming();
    rig.commit(B, 100).tick();
    assert_eq!(rig.commit(A, 500).commit(B, 0).tick().rates(), None);
    assert_eq!(rig.commit(B, 20).tick().rates(), Some((0.0, 2.0)));
}

#[test]
fn a_reset_forwards_is_not_consumption() {
    let mut rig = Rig::consuming();
    assert_eq!(rig.member("m", false).commit(A, 300).member("n", true).tick().rates(), None);
    assert_eq!(rig.commit(A, 310).tick().rates(), Some((0.0, 1.0)));
    rig.commit(A, 320).member("n", false).tick();
    assert_eq!(rig.commit(A, 900).tick().rates(), None);
    assert_eq!(rig.tick().rates(), Some((0.0, 0.0)));
}

#[test]
fn a_consumer_without_membership_has_rates_from_its_second_move() {
    assert_eq!(
        Rig::new().commit(A, 0).tick().commit(A, 40).tick().tick().commit(A, 80).tick().rates(),
        Some((0.0, 2.0))
    );
}

#[test]
fn new_partitions_and_deletions_are_not_traffic() {
    let mut rig = Rig::consuming();
    assert_eq!(rig.commit(A, 10).commit(B, 700).tick().rates(), Some((0.0, 1.0)));
    assert_eq!(rig.apply(Command::DeleteTopics(vec![A.topic])).tick().rates(), None);
    assert_eq!(rig.line(), [1_000, 1_290, 300].map(Some));
    rig.apply(Command::DeleteOffsets(vec![DeletedOffsets { group: "g".into(), partitions: None }])).tick();
    assert_eq!(rig.fields(&["history", "trend"]), json!(["none", "unknown"]));
    assert_eq!((rig.commit(B, 900).tick().rates(), rig.line()), (None, vec![Some(100)]));
}

#[test]
fn records_that_retention_removed_are_neither_consumed_nor_next() {
    let mut rig = Rig::consuming();
    assert_eq!(rig.trim(400).tick().rates(), Some((0.0, 0.0)));
    assert_eq!(rig.view("g", "")["next"][0]["offset"], 400);
    assert_eq!(rig.commit(A, 420).tick().rates(), Some((0.0, 1.0)));
    assert_eq!(rig.trim(800).commit(A, 810).tick().rates(), None);
    assert_eq!(rig.commit(A, 840).trim(840).tick().rates(), Some((0.0, 3.0)), "it deletes what it has consumed");
}

#[test]
fn offsets_outside_the_partition_consume_nothing() {
    let mut rig = Rig::new();
    rig.member("m", true).commit(A, i64::MIN).commit(B, 5_000).tick();
    assert_eq!(rig.commit(A, 0).commit(B, i64::MAX).produce(B, 50).tick().rates(), Some((5.0, 0.0)));
}

#[test]
fn a_share_group_consumes_what_it_settles_in_any_order() {
    let mut rig = Rig::new();
    rig.share(ShareChange::Create).share(ShareChange::Update { opened: vec![(A, 0)], marks: vec![] }).tick();
    let marks = vec![(A, vec![(0..500, Mark::Failed(1)), (500..530, Mark::Accepted), (530..540, Mark::Rejected(1))])];
    assert_eq!(rig.share(ShareChange::Update { opened: vec![], marks }).trim(100).tick().rates(), Some((0.0, 4.0)));
    assert_eq!(rig.view("g", "")["next"], json!([{ "topic": "t1", "partition": 0, "offset": 100, "lag": 860 }]));
    assert_eq!(rig.share(ShareChange::Reset(vec![(A, Some(900))])).tick().rates(), None);
}

#[test]
fn missed_samples_are_a_gap_and_no_rate_spans_it() {
    let mut rig = Rig::consuming();
    rig.tick().now_ms += 2 * INTERVAL_MS;
    assert_eq!([rig.rates(), rig.produce(A, 500).tick().rates(), rig.produce(A, 500).tick().rates()], [None; 3]);
    assert_eq!(rig.line(), [Some(1_000), Some(1_000), None, Some(1_500), Some(2_000)]);
    assert_eq!(rig.produce(A, 10).tick().rates(), Some((1.0, 0.0)));
}

#[test]
fn a_jump_of_the_wall_clock_moves_all_samples_and_no_rate() {
    let mut rig = Rig::consuming();
    rig.commit(A, 10).tick();
    let view = rig.history.describe((rig.now_ms, 50_000), &rig.machine, "g", &|_| true);
    assert_eq!(view["samples"], json!([{ "time_ms": 40_000, "lag": 1_000 }, { "time_ms": 50_000, "lag": 990 }]));
    assert_eq!(view["consumed_per_second"], 1.0);
}

#[test]
fn a_forbidden_topic_hides_the_sums_until_its_last_sample_is_an_hour_old() {
    let mut rig = Rig::consuming();
    let expected = json!({
        "group": "g", "lag": 1_000, "next": [{ "topic": "t1", "partition": 0, "offset": 0, "lag": 1_000 }],
        "now_ms": WALL_MS, "interval_ms": 10_000, "history": "forbidden", "samples": [], "trend": "unknown",
        "produced_per_second": null, "consumed_per_second": null, "rates_window_ms": null, "catch_up_ms": null,
    });
    assert_eq!(rig.commit(B, 1).tick().view("g", "t2"), expected);
    rig.apply(Command::DeleteTopics(vec![B.topic]));
    for _ in 1..SAMPLES_MAX {
        assert_eq!(rig.tick().view("g", "t2"), expected);
    }
    assert_eq!(rig.tick().view("g", "t2")["history"], "shown");
    assert_eq!(rig.line(), [Some(1_000); SAMPLES_MAX]);
}

#[test]
fn a_group_that_keeps_changing_topics_loses_its_oldest_samples_with_their_topics() {
    let mut rig = Rig::consuming();
    for number in 3..50 {
        rig.create(number)
            .commit(first_of(number), 0)
            .tick()
            .apply(Command::DeleteTopics(vec![first_of(number).topic]));
    }
    assert_eq!(rig.line().len(), FORMER_TOPICS_MAX + 1);
    assert_eq!(rig.history.groups.lock().values().flat_map(Series::topics).count(), FORMER_TOPICS_MAX + 2);
}

#[test]
fn only_more_lag_displaces_a_sampled_group() {
    let (mut rig, long) = (Rig::new(), "x".repeat(32_000));
    for number in 1..GROUPS_MAX {
        rig.commit_as(&format!("other-{number}"), A, 5);
    }
    rig.commit(A, 6).tick().commit_as("equal", A, 5).commit_as(&long, A, 4).tick();
    let kept = ["g", "equal", "other-999", &long, &short(&long)].map(|id| rig.view(id, "")["history"] == "shown");
    assert_eq!((kept, rig.history.groups.lock().len()), ([false, false, true, true, false], GROUPS_MAX));
}

#[test]
fn abandoned_groups_take_only_the_places_that_live_groups_leave() {
    let mut rig = Rig::consuming();
    for number in 0..GROUPS_MAX {
        rig.commit_as(&format!("abandoned-{number}"), A, 0);
    }
    rig.commit(A, 999).now_ms += 3_600_000;
    assert_eq!(rig.tick().view("g", "")["history"], "shown");
}
