//! What a node and the commands make of a relay's position, which a transaction of this test commits.

use kafka_protocol::error::ResponseError as E;

use super::*;
use crate::client::now_ms;
use crate::members::{commit_of, committed};
use crate::requests::{name, new_topic};
use crate::transactions::transactional_id;

const TOPIC: &str = "katomic-relay";
const GROUP: &str = "katomic-relay-orders";

fn with_position(metadata: &str) -> Option<Broker> {
    let broker = Broker::own(&[])?;
    assert_eq!(broker.connect().create_topic(new_topic(TOPIC, 1)), 0);
    let (mut relay, group) = (Producer::new(&broker, "librdkafka", &transactional_id()), m::GroupId(text(GROUP)));
    relay.add_group(&group);
    let mut request = relay.offset_of(&group, &name(TOPIC), 5);
    request.topics[0].partitions[0].committed_metadata = Some(text(metadata));
    assert_eq!((relay.commit_offsets(&request, 3), relay.end(true, 3).error_code), (0, 0));
    Some(broker)
}

fn stopped() -> String {
    let report = r#""state":"stopped","cause":"bad_row","note":"private","retained_bytes":123"#;
    format!(r#"{{"kept":true,"dead_letters":4,"report":{{{report},"at":{}}}}}"#, now_ms() / 1_000)
}

#[test]
fn no_command_changes_a_relays_position_with_or_without_the_mark() {
    for metadata in [&stopped(), r#"{"version":1}"#] {
        let Some(broker) = with_position(metadata) else { return };
        assert_eq!(crate::members::commit(&mut broker.connect(), &m::GroupId(text("all")), &name(TOPIC), 0), 0);
        for words in [
            format!("group reset {GROUP} --all-topics --to @-1h"),
            format!("group reset {GROUP} --all-topics --to @-1h --execute"),
            format!("topic consume {TOPIC} -g {GROUP}"),
            format!("rpk group seek {GROUP} --to start"),
            format!("rpk group seek {GROUP} --to-group all"),
            format!("rpk group offset-delete {GROUP} -t {TOPIC}"),
        ] {
            let err = katomic(&words).bootstrap(broker.addr()).env("RPK_BROKERS", broker.addr()).run().failed().err;
            assert!(err.contains("`katomic relay init orders --at slot --existing send"), "{words}: {err}");
        }
        assert_eq!(committed(&mut broker.connect(), &m::GroupId(text(GROUP)), &name(TOPIC)), (0, 5));
        // A consumer of all topics has an offset in the relays' topic too.
        done(&broker, &["group", "reset", "all", "--all-topics", "--to", "start", "--execute"], "");
    }
}

#[test]
fn a_relays_position_and_its_topic_stay_until_its_group_is_deleted() {
    let Some(broker) = with_position(&stopped()) else { return };
    let response = broker.connect().ask(&commit_of(&m::GroupId(text(GROUP)), &name(TOPIC), 0), 8).unwrap();
    assert_eq!(response.topics[0].partitions[0].error_code, E::PolicyViolation.code());
    let err = refused(&broker, &["topic", "delete", TOPIC], "");
    assert!(err.contains("TopicDeletionDisabled") && err.contains("Delete their groups first"), "{err}");
    done(&broker, &["group", "delete", GROUP], "");
    done(&broker, &["topic", "delete", TOPIC], "");
}

#[test]
fn metrics_the_page_and_group_describe_show_a_relays_state_without_its_note() {
    let Some(broker) = with_position(&stopped()) else { return };
    assert_eq!(broker.metric(r#"katomic_relay_state{relay="orders",state="stopped",cause="bad_row"}"#), Some(1.0));
    assert_eq!(broker.metric(r#"katomic_relay_retained_bytes{relay="orders"}"#), Some(123.0));
    assert_eq!(broker.metric(r#"katomic_relay_dead_letters_total{relay="orders"}"#), Some(4.0));
    assert!(!broker.page("/metrics").unwrap().1.contains("private"));
    let shown = broker.json(&format!("/v1/overview/group?name={GROUP}"));
    assert_eq!(shown["relay"], json!({ "state": "stopped", "cause": "bad_row" }));
    let row = &rows(&broker, &["group", "describe", GROUP])[0];
    assert_eq!([&row["relay_state"], &row["cause"]], ["stopped", "bad_row"]);
}
