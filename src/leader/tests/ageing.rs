//! Tests the budgets and the expiry of the state that clients leave behind.

use super::player::Player;
use crate::leader::request::{Caller, Request};
use crate::state::Machine;
use crate::state::archive::{ArchiveChange, BundleId, Row};
use crate::state::command::link::{LinkAction, LinkChange, Patterns};
use crate::state::command::{GroupOffsets, NewTopic, OffsetWrite};
use crate::types::{LogIndex, Offset, TopicId, TopicPartition};

const MINUTE: u64 = 60_000;
const DAY: u64 = 1_440 * MINUTE;

impl Player {
    /// Plays commands, and applies what each proposes. Returns the output of the last.
    fn run(&mut self, commands: &str) -> String {
        commands.split("; ").fold(String::new(), |_, command| self.play(command) + &self.play("apply all"))
    }

    /// Lets time pass, and finishes the pass of expiry. The derived indexes must equal those of a loaded checkpoint.
    fn age(&mut self, by_ms: u64) {
        self.run(&format!("at +{by_ms}"));
        (0..30).for_each(|_| drop(self.run("at +10")));
        assert!(Machine::from_bytes(&self.machine.to_bytes().into()).unwrap() == self.machine);
    }

    /// Commits a TV1 transaction of a new id to all partitions of `a`.
    fn finish_id(&mut self, number: i64) {
        let (id, parts, batches) = (format!("t{number} {number}/0"), all("a", ""), all("a", ":0+1"));
        let told =
            self.run(&format!("init t{number}; add {id} {parts}; produce {id} {batches} v=3; end {id} commit v=3"));
        assert!(told.contains("ended"), "{told}");
    }

    fn change_link(&mut self, change: LinkChange) {
        self.ask_as_this_node(Request::Link(change));
    }

    fn ask_as_this_node(&mut self, request: Request) {
        let (_, actions) = self.submit(&Caller::this_node(), request);
        self.keep(&actions);
        while let Some(actions) = self.apply_next() {
            self.keep(&actions);
        }
    }

    fn offset_count(&self) -> usize {
        self.machine.group_offsets().iter().map(|(_, group)| group.offsets.len()).sum()
    }
}

fn all(topic: &str, suffix: &str) -> String {
    (0..10).map(|partition| format!("{topic}-{partition}{suffix} ")).collect()
}

fn at_level(level: u16) -> Player {
    let mut player = Player::new();
    player.run(&format!("level {level}; topic a 10; topic b 10"));
    player
}

#[test]
fn a_live_producers_retry_is_stored_once_although_finished_ids_fill_the_budget() {
    for level in [3, 4] {
        let mut player = at_level(level);
        (0..120).for_each(|number| player.finish_id(number));
        player.age(5 * MINUTE);
        player.run("init -; produce - 120/0 b-0:0+1");
        player.age(14 * MINUTE);
        assert_eq!(player.run("produce - 120/0 b-0:0+1; log b-0").lines().count(), 1);
        let (usage, pressure) = player.leader.budgets(&player.machine);
        assert_eq!([usage[0].used <= usage[0].limit, pressure.evicted_producers > 0], [level == 4; 2]);
        assert_eq!(player.machine.transactions().len(), 120);
    }
}

#[test]
fn an_idle_transactional_producer_loses_its_sequences_and_goes_on_in_either_order() {
    for order in ["commit", "send"] {
        let mut player = at_level(4);
        player.run(&format!("alter a katomic.txn.order={order}"));
        player.finish_id(0);
        player.age(DAY - MINUTE);
        assert!(player.machine.producers().bytes() > 0);
        player.age(2 * MINUTE);
        assert_eq!(player.machine.producers().bytes(), 0);
        assert!(player.run("end t0 0/0 commit v=3").contains("ended"));
        let produce = "produce t0 0/0 a-0:1+1=next v=3";
        assert!(player.run(&format!("add t0 0/0 a-0; {produce}; {produce}; end t0 0/0 commit v=3")).contains("ended"));
        assert_eq!(player.run("log a-0").matches("next").count(), 1, "{order}");
    }
}

#[test]
fn a_new_transactional_id_is_refused_only_while_no_other_has_been_idle_for_a_day() {
    let mut player = at_level(4);
    player.run("cluster katomic.txn.ids.max=20");
    (0..20).for_each(|number| drop(player.run(&format!("init t{number}"))));
    player.age(DAY - 10_000);
    assert!(player.run("produce t0 0/0 a-0:0+1; init new").contains("Overloaded"));
    // No pass has run since the ids became idle.
    assert!(player.run("at +20000; init new").contains("producer 20/0"));
    player.age(0);
    let known = ["t0", "t1", "t3", "t4", "new"].map(|id| player.machine.transactions().get(id).is_some());
    assert_eq!(known, [true, false, false, true, true]);
    let (_, pressure) = player.leader.budgets(&player.machine);
    assert_eq!((pressure.evicted_transactional_ids, pressure.refused_transactional_ids), (3, 1));
}

#[test]
fn an_abandoned_group_expires_a_week_after_its_last_member_however_often_the_leader_changes() {
    let mut player = at_level(4);
    player.run("commit g a-0=1; commit worker a-0=1");
    player.age(3 * DAY);
    player.run("join g - id=m; leave g m; join silent - id=m; leave silent m");
    for _ in 0..7 {
        player.run("atomic worker/a-1=1; restart");
        player.age(DAY - MINUTE);
    }
    assert_eq!((player.offset_count(), player.machine.groups().iter().count()), (3, 2));
    player.age(8 * MINUTE);
    assert_eq!((player.offset_count(), player.machine.groups().iter().count()), (2, 0));
    assert!(player.machine.group_offsets().group("g").is_none());
}

#[test]
fn offsets_stay_for_the_full_time_after_the_rise_to_feature_level_4() {
    let mut player = at_level(3);
    player.run("commit g a-0=1");
    for commands in ["restart", "join g - id=m; leave g m; restart", "raise; restart"] {
        player.run(commands);
        player.age(6 * DAY);
        assert_eq!(player.offset_count(), 1, "{commands}");
    }
    player.run("restart");
    player.age(DAY);
    assert_eq!(player.offset_count(), 0);
}

#[test]
fn expiry_removes_the_offsets_that_the_deletion_of_a_widely_read_topic_leaves() {
    for (level, left) in [(3, 1), (4, 111)] {
        let mut player = at_level(level);
        (0..31).for_each(|number| drop(player.run(&format!("commit g{number} {}", all("a", "=1")))));
        player.run("commit g9 b-0=1; delete a");
        assert_eq!(player.offset_count(), left);
        player.age(MINUTE);
        assert_eq!(player.offset_count(), 1);
    }
}

#[test]
fn a_running_producer_does_not_collect_the_sequences_of_deleted_topics() {
    let mut player = at_level(4);
    player.run("init -; produce - 0/0 a-0:0+1");
    (0..50).for_each(|_| drop(player.run(&format!("topic c 10; produce - 0/0 {}; delete c", all("c", ":0+1")))));
    assert!(player.machine.producers().get(0).unwrap().partitions.len() <= 16);
    assert_eq!(player.run("produce - 0/0 a-0:0+1; log a-0").lines().count(), 1);
}

#[test]
fn copied_offsets_stay_for_a_week_after_the_promotion_and_other_groups_expire_on_time() {
    for level in [3, 4] {
        let (mut player, of) = (at_level(level), TopicPartition { topic: TopicId([9; 16]), partition: 0 });
        player.run("commit own a-0=1");
        let patterns = Patterns { topics: "in".into(), groups: "g".into(), has_schemas: false };
        player.change_link(LinkChange::Create(patterns));
        let link = player.machine.link().unwrap().id;
        let mirrors = vec![(NewTopic { id: of.topic, name: "in".into(), partitions: 1, configs: Vec::new() }, None)];
        player.change_link(LinkChange::Of(link, LinkAction::Topics { source_id: "s".into(), mirrors }));
        let offsets = vec![OffsetWrite { of, offset: Offset(0), leader_epoch: -1, metadata: String::new() }];
        let copied = vec![GroupOffsets { group: "g".into(), offsets }];
        player.change_link(LinkChange::Of(link, LinkAction::Offsets(LogIndex(1), copied)));
        player.age(6 * DAY);
        player.change_link(LinkChange::Of(link, LinkAction::Promote { force: true }));
        player.change_link(LinkChange::Of(link, LinkAction::Delete { with_topics: false }));
        player.age(7 * DAY - MINUTE);
        assert!(player.machine.group_offsets().iter().map(|(group, _)| group).eq(["g"]), "level {level}");
        player.age(2 * MINUTE);
        assert_eq!(player.offset_count(), 0, "level {level}");
    }
}

#[test]
fn the_pages_of_a_listing_have_each_group_of_either_protocol_once() {
    let mut player = at_level(4);
    for (number, is_classic) in [true, true, true, true, false, true, false, false, false, false].iter().enumerate() {
        player.run(&if *is_classic { format!("join g{number} - id=m") } else { format!("beat g{number} 0 m reads=a") });
    }
    let mut ids = Vec::new();
    for length in [3, 3, 3, 1, 0] {
        let page = player.leader.groups.page_after(ids.last().cloned());
        assert_eq!(page.len(), length);
        ids.extend(page.into_iter().map(|(group, _)| group.id));
    }
    assert_eq!(ids.concat(), "g0g1g2g3g4g5g6g7g8g9");
}

#[test]
fn a_discarded_eviction_is_not_counted() {
    let mut player = at_level(4);
    player.run("cluster katomic.txn.ids.max=20");
    (0..20).for_each(|number| drop(player.run(&format!("init t{number}"))));
    player.play(&format!("at +{}", DAY + MINUTE));
    assert!(player.discard_next().is_some());
    player.age(MINUTE);
    let (_, pressure) = player.leader.budgets(&player.machine);
    assert_eq!((pressure.evicted_transactional_ids, player.machine.transactions().len()), (2, 18));
}

#[test]
fn expiry_removes_the_archived_rows_that_a_deleted_topic_has_left() {
    let mut player = at_level(4);
    player.run("init -; produce - 0/0 a-0:0+50");
    player.ask_as_this_node(Request::Archive(ArchiveChange::Begin { nonce: 1 }));
    let bundle = BundleId { tenure: player.machine.archive().tenure().unwrap(), number: 0 };
    let row = |base| Row {
        partition: 0,
        base: Offset(base),
        next: Offset(base + 1),
        position: 0,
        digest: 0,
        unstamped_max: None,
    };
    let (topic, rows) = (player.machine.topics().named("a").unwrap().id, (0..50).map(row).collect());
    player.ask_as_this_node(Request::Archive(ArchiveChange::Archived { bundle, len: 10, topic, rows }));
    player.run("delete a");
    assert_eq!(player.machine.archive().rows(), 34);
    player.age(MINUTE);
    assert_eq!(player.machine.archive().rows(), 0);
}
