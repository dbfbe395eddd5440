//! Plays the walk-through of `docs/migration.md` and the example of `docs/reference/link.md`, with a mock as the old
//! cluster.

use std::path::Path;

use super::{Line, Terminal, all_commands};
use crate::harness::{Broker, is_foreign, until};
use crate::link::mock::Mock;

/// Returns whether this file runs a command.
pub(super) fn covers(line: &Line) -> bool {
    line.page.ends_with("migration.md")
}

/// Returns each command of a page's console blocks, with the lines of output that the page shows.
fn examples(page: &str) -> Vec<(String, Vec<String>)> {
    let text = std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(page)).expect("the page is readable");
    let examples = text.split("\n$ ").skip(1).map(|rest| {
        let mut lines = rest.lines().take_while(|line| *line != "```").filter(|line| *line != "…").map(str::to_owned);
        (lines.next().expect("a command follows the prompt"), lines.collect::<Vec<String>>())
    });
    examples.collect()
}

#[test]
fn a_reader_blocks_the_promotion_until_it_is_ignored_as_the_manual_says() {
    let Some(source) = (!is_foreign()).then(Mock::start) else { return };
    source.data().log("orders", 0).write(&["shipped", "next"]);
    source.data().group("shipping").offsets.insert("orders", 1);
    source.data().group("billing").offsets.insert("orders", 1);
    let node = Broker::start_with(&[&source.setting()]);
    let terminal = Terminal::new(node.addr(), node.admin().unwrap());
    let page = "docs/reference/link.md";
    terminal.must_work("katomic link create --topics orders --groups shipping", Path::new(page));
    for (command, shown) in examples(page) {
        // A dry run that is blocked waits for its whole timeout.
        let command = command.replace("--dry-run", "--dry-run --timeout 1");
        until(&format!("`{command}` prints {shown:?}"), || {
            terminal.works(&command);
            shown.iter().all(|line| terminal.said().contains(line.as_str()))
        });
    }
    terminal.must_work("katomic link promote", Path::new(page));
}

#[test]
fn a_service_moves_in_as_the_manual_says() {
    let Some(source) = (!is_foreign()).then(Mock::start) else { return };
    source.data().log("orders", 0).write(&["shipped", "next"]);
    source.data().log("invoices", 0).write(&["invoice"]);
    source.data().log("shipments", 0).write(&["shipment"]);
    source.data().group("shipping").offsets.insert("orders", 1);
    let node = Broker::start_with(&[&source.setting()]);
    let terminal = Terminal::new(node.addr(), node.admin().unwrap());
    let page = "docs/migration.md";
    assert!(!all_commands().iter().any(|(_, line)| covers(line)), "a command of {page} has no prompt");
    for (command, shown) in examples(page) {
        terminal.must_work(&command.replace("old:9092", &source.address), Path::new(page));
        // The other lines have counts and times.
        for verdict in shown.iter().filter(|line| line.starts_with("The link ")) {
            assert!(terminal.said().contains(verdict.as_str()), "`{command}` prints: {}", terminal.said());
        }
    }
    let (group, topic) = (kafka_protocol::messages::GroupId("shipping".into()), "orders".into());
    let topic = kafka_protocol::messages::TopicName(topic);
    assert_eq!(crate::members::committed(&mut node.connect(), &group, &topic), (0, 1));
    assert_eq!(crate::fetching::read_all(&mut node.connect(), &topic, 0)[1], (1, "next".to_owned()));
    assert!(terminal.works("echo more | katomic topic produce shipments"), "{}", terminal.said());
}
