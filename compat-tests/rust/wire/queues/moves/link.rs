//! Share groups on both sides of a link.

use kafka_protocol::ResponseError as E;

use super::*;
use crate::link::mock::Mock;
use crate::link::{CREATE, await_status, command, status};
use crate::queues::worker::joining;
use crate::requests::TOPIC;
use crate::send_order::{SEND, Sender};

fn linked_to(source: &Broker) -> Broker {
    Broker::start_with(&[&format!("katomic.link.bootstrap.servers={}", source.addr())])
}

#[test]
fn a_share_group_moves_once_it_has_finished_and_skips_nothing_that_follows_the_promotion() {
    let Some(source) = Broker::own(&[]) else { return };
    let (node, mut there) = (linked_to(&source), source.connect());
    let admin = node.admin().unwrap();
    ["jobs", "dlq.g"].iter().for_each(|topic| there.create_with(topic, &[SEND, TAKES_LETTERS]));
    there.configure_group("g", &[FROM_EARLIEST, (LETTERS_TO, "dlq.g"), ("share.isolation.level", "read_committed")]);
    let mut sender = Sender::new(&source, true);
    ["a", "aborted", "b"].iter().for_each(|value| sender.transact(&name("jobs"), value, *value != "aborted"));
    assert_eq!(["g-gone", "outside"].map(|group| there.reset_queue(group, "jobs", 0, 0)), [0; 2]);
    let [mut busy, mut idle] = ["g", "g-idle"].map(|group| Worker::join(source.connect(), group, "jobs"));
    assert_eq!((offsets(&busy.take(2)), idle.poll(1, 0)), (vec![0, 4], vec![]));

    command(admin, CREATE).unwrap();
    for blocker in [r#"g\" has a lag of"#, r#"g-idle\" has members"#, r#"outside\" reads jobs"#, "dlq.g only on the"] {
        await_status(admin, "blockers", blocker);
    }
    assert!(command(admin, "promote --timeout 0").unwrap_err().contains("share group"));
    let shown = command(admin, "status").unwrap();
    assert!(
        shown.contains(r#"share group "g" moves"#) && shown.contains("share.auto.offset.reset=earliest"),
        "{shown}"
    );

    let mut here = node.connect();
    assert_eq!(here.ask(&joining("g", "jobs"), 1).unwrap().error_code, E::CoordinatorLoadInProgress.code());
    let mut local = Worker::join(node.connect(), &here.new_share_group(&[]), "jobs");
    assert_eq!((local.topic_id, offsets(&local.take(2))), (busy.topic_id, vec![0, 4]));
    assert_eq!(local.acknowledge(&[(0..=0, &[ACCEPT]), (4..=4, &[ACCEPT])]), 0);
    assert_eq!((local.poll(1, 0), here.start_and_lag(&local.group, "jobs")), (vec![], (6, 0)));
    assert!(command(admin, "update --groups .*").unwrap_err().contains("exists here already"));
    let mut early = Worker { group: group_id("g"), session_epoch: 0, ..local };
    let refused = early.fetch(&early.request(&[]));
    assert!(refused.responses.iter().flat_map(|it| &it.partitions).all(|it| it.acquired_records.is_empty()));

    assert_eq!(there.try_configure(TOPIC, "dlq.g", &[(TAKES_LETTERS.0, "false")]).0, 0);
    assert_eq!(busy.acknowledge(&[(0..=0, &[ACCEPT]), (4..=4, &[REJECT])]), 0);
    assert_eq!(busy.poll(1, 0), []);
    [busy, idle].into_iter().for_each(Worker::leave);
    await_status(admin, "blockers", "owes 1 dead letters");
    assert_eq!(there.try_configure(TOPIC, "dlq.g", &[TAKES_LETTERS]).0, 0);
    source.cli(&["group", "delete", "g-gone"]).run().ok();
    command(admin, "update --ignore-groups outside").unwrap();
    here.configure_group("g", &[(LETTERS_TO, "dlq.g")]);
    assert_eq!(here.start_and_lag("g-gone", "jobs").0, 0);
    command(admin, "promote").unwrap();
    command(admin, &format!("verify --source {} --bootstrap {}", source.addr(), node.addr())).unwrap();
    node.connect().enqueue("jobs", &["c"]);
    for group in ["g", "g-idle"] {
        assert_eq!(offsets(&Worker::join(node.connect(), group, "jobs").take(1)), [6]);
    }
    assert_eq!((here.start_and_lag("g-gone", "jobs"), here.stored("dlq.g").len()), ((-1, -1), 1));
}

#[test]
fn copied_queues_end_with_their_link_or_pattern_and_a_forced_promotion_repeats_from_their_start() {
    let Some(source) = Broker::own(&[]) else { return };
    let (node, mut there) = (linked_to(&source), source.connect());
    let admin = node.admin().unwrap();
    there.create_with("jobs", &[]);
    there.enqueue("jobs", &["a", "b", "c"]);
    assert_eq!(["g", "g2"].map(|group| there.reset_queue(group, "jobs", 0, 1)), [0; 2]);
    for change in ["delete --with-topics", "update --groups g"] {
        command(admin, CREATE).unwrap();
        until("both groups are here", || status(admin)["linked_groups"] == 2);
        command(admin, change).unwrap();
        assert!(!node.cli(&["group", "list"]).run().ok().contains("g2"));
    }
    command(admin, "promote --force").unwrap();
    assert_eq!(offsets(&Worker::join(node.connect(), "g", "jobs").take(2)), [1, 2]);
    command(admin, "delete").unwrap();
    assert!(command(admin, "create --topics none --groups g").unwrap_err().contains(r#"group "g" matches"#));
}

#[test]
fn a_share_group_blocks_a_promotion_if_its_source_does_not_show_its_offsets() {
    let source = Mock::start();
    source.data().log("jobs", 0).write(&["a"]);
    source.data().group("g").is_share = true;
    let Some(node) = Broker::own(&[&source.setting()]) else { return };
    command(node.admin().unwrap(), CREATE).unwrap();
    await_status(node.admin().unwrap(), "blockers", "does not show the offsets of the share group");
}

#[test]
#[ignore = "needs Apache Kafka at LINK_SOURCE; the stage link-queues of scripts/test.sh runs it"]
fn share_groups_move_from_kafka_whose_stored_starts_are_old_or_missing() {
    let address = std::env::var("LINK_SOURCE").unwrap();
    let run = |words: &str| katomic(words).bootstrap(&address);
    let connect = || crate::client::Client::connect(&address).unwrap();
    let mut there = connect();
    there.create_with("jobs", &[]);
    there.configure_group("g", &[FROM_EARLIEST]);
    let find = kafka_protocol::messages::FindCoordinatorRequest::default().with_key("g".into());
    until("Kafka has a coordinator", || there.ask(&find, 3).unwrap().error_code == 0);
    run("topic produce jobs").run_with("a\nb\nc\n").ok();
    let [mut busy, idle] = ["g", "g-idle"].map(|group| Worker::join(connect(), group, "jobs"));
    let node = Broker::start_with(&[&format!("katomic.link.bootstrap.servers={address}")]);
    let admin = node.admin().unwrap();
    command(admin, CREATE).unwrap();
    await_status(admin, "blockers", r#"g\" has a lag of 3"#);
    await_status(admin, "blockers", r#"g-idle\" has members"#);
    busy.take(3);
    busy.ack(1..=2, ACCEPT);
    await_status(admin, "blockers", r#"g\" has a lag of 1"#);
    busy.ack(0..=0, ACCEPT);
    [busy, idle].into_iter().for_each(Worker::leave);
    assert!(command(admin, "promote").unwrap().contains("share.auto.offset.reset=earliest"));
    node.connect().enqueue("jobs", &["d"]);
    for group in ["g", "g-idle"] {
        assert_eq!(offsets(&Worker::join(node.connect(), group, "jobs").take(1)), [3]);
    }
}
