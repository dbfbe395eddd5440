//! Plays the walk-through of `docs/migration.md`, with a mock as the old cluster.

use super::{Line, Terminal, all_commands};
use crate::harness::{Broker, is_foreign};
use crate::link::mock::Mock;

/// Returns whether this file runs a command.
pub(super) fn covers(line: &Line) -> bool {
    line.page.ends_with("migration.md")
}

#[test]
fn a_service_moves_in_as_the_manual_says() {
    let Some(source) = (!is_foreign()).then(Mock::start) else { return };
    source.data().log("orders", 0).write(&["shipped", "next"]);
    source.data().log("shipments", 0).write(&["shipment"]);
    source.data().group("shipping").offsets.insert("orders", 1);
    let node = Broker::start_with(&[&source.setting()]);
    let terminal = Terminal::new(node.addr(), node.admin().unwrap());
    for (_, line) in all_commands().iter().filter(|(_, line)| covers(line)) {
        terminal.must_work(&line.text.replace("old:9092", &source.address), &line.page);
    }
    let (group, topic) = (kafka_protocol::messages::GroupId("shipping".into()), "orders".into());
    let topic = kafka_protocol::messages::TopicName(topic);
    assert_eq!(crate::members::committed(&mut node.connect(), &group, &topic), (0, 1));
    assert_eq!(crate::fetching::read_all(&mut node.connect(), &topic, 0)[1], (1, "next".to_owned()));
    assert!(terminal.works("echo more | katomic topic produce shipments"), "{}", terminal.said());
}
