//! A group's lag over time on the status page.

use serde_json::json;

use super::encoded;
use crate::client::{NO_PID, batch};
use crate::harness::{Broker, found};
use crate::{members, producing};

#[test]
fn a_node_samples_the_lag_of_a_stalled_group_and_names_its_next_record() {
    let Some(broker) = Broker::own(&["katomic.page.records=true"]) else { return };
    let (topic, group, mut client) = (broker.topic(1), members::group(), broker.connect());
    producing::produce(&mut client, &topic, vec![(0, batch(NO_PID, -1, &["a", "b", "c"]))], 9);
    let response = client.ask(&members::commit_of(&group, &topic, 1), 8).expect("an answer");
    assert_eq!(response.topics[0].partitions[0].error_code, 0);
    for (query, expected) in [("", 400), ("?name=g&skip=1", 400), ("?name=missing", 404)] {
        let (code, body) = broker.page(&format!("/v1/overview/lag{query}")).expect("ours");
        assert_eq!(code, expected, "{query}: {body}");
    }
    let path = format!("/v1/overview/lag?name={}", encoded(group.as_str()));
    let seen = found("a sample", || Some(broker.json(&path)).filter(|seen| seen["history"] == "shown"));
    assert_eq!(seen["next"], json!([{ "topic": topic.as_str(), "partition": 0, "offset": 1, "lag": 2 }]));
    assert_eq!(seen["samples"][0]["lag"], 2);
    let seen = found("a rate", || {
        producing::produce(&mut client, &topic, vec![(0, batch(NO_PID, -1, &["d"]))], 9);
        // Paces the producer.
        std::thread::sleep(std::time::Duration::from_millis(250));
        Some(broker.json(&path)).filter(|seen| seen["produced_per_second"].as_f64() > Some(0.0))
    });
    assert!(seen["consumed_per_second"] == 0.0 && seen["trend"] == "not_catching_up", "{seen}");
}
