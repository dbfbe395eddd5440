//! Reloading the `--config` file of a running node, by SIGHUP and over HTTP.

use serde_json::{Value, json};

use super::harness::http::asked;
use super::harness::{Broker, Node, Signal, until};

const INVALID_TRANSACTION_TIMEOUT: i16 = 50;

/// What a producer is told that asks for a transaction timeout of a minute.
fn init(broker: &Broker) -> i16 {
    crate::settings::init(&mut broker.connect(), 60_000)
}

fn reload(broker: &Broker) -> (u16, Value) {
    let (code, body) = asked(broker.admin().expect("ours"), "POST", "/v1/config/reload").expect("it answers");
    (code, serde_json::from_str(&body).expect("JSON"))
}

#[test]
fn a_config_reload_applies_a_valid_file_and_nothing_of_an_invalid_one() {
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("katomic.toml");
    let write = |text: &str| std::fs::write(&file, text).expect("it can be written");
    write("");
    let Some(broker) = Node::serve().config(&file).start_own() else { return };
    assert_eq!(init(&broker), 0);

    write("log = \"info,katomic::net=debug\"\n[set]\n\"transaction.max.timeout.ms\" = 50000\n\"num.partitions\" = 3\n");
    broker.signal(Signal::HUP);
    until("it is taken over", || init(&broker) == INVALID_TRANSACTION_TIMEOUT);
    until("what needs a restart is logged", || {
        let logged = broker.log();
        logged.lines().any(|line| line.contains("needs a restart") && line.contains("num.partitions"))
    });
    let (_, filter) = broker.page("/v1/config/log_level").expect("ours");
    assert!(filter.contains("info,katomic::net=debug"), "{filter}");

    write("[set]\n\"transaction.max.timeout.ms\" = 900000\n\"num.partitions\" = 0\n");
    let (code, said) = reload(&broker);
    assert!(code == 400 && said["message"].as_str().is_some_and(|text| text.contains("num.partitions=0")), "{said}");
    assert_eq!(init(&broker), INVALID_TRANSACTION_TIMEOUT, "all of it or nothing");

    write("rack = \"r\"\n");
    let changed = json!({ "log": null, "transaction.max.timeout.ms": "900000" });
    assert_eq!(reload(&broker), (200, json!({ "changed": changed, "needs_restart": ["rack"] })));
    assert_eq!(init(&broker), 0);
}

#[test]
fn a_reload_without_a_config_file_fails_and_the_node_keeps_serving() {
    let Some(broker) = Broker::own(&[]) else { return };
    broker.signal(Signal::HUP);
    let (code, said) = reload(&broker);
    assert!(code == 400 && said["message"].as_str().is_some_and(|text| text.contains("--config")), "{said}");
    assert_eq!(init(&broker), 0);
}
