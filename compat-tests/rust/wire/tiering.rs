//! Tiered storage on a folder, its settings, and the pause of retention.
//!
//! These tests start their own nodes, so they return early if `BOOTSTRAP` is set.

use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages as m;
use kafka_protocol::records::Compression;

use super::changing::{SET, change};
use super::client::{Client, NO_PID, batch_of, now_ms, records_of};
use super::harness::http::asked;
use super::harness::{Broker, Node, port, until};
use super::offsets::list;
use super::requests::{BROKER, EARLIEST, EARLIEST_LOCAL, LATEST_TIERED, TOPIC, config_resource};
use super::settings::described;

const TIERING: [&str; 2] = ["remote.log.storage.system.enable=true", "katomic.checkpoint.interval.ms=200"];

/// The number of records in a filled topic. Each is a segment, and the last one is active.
const COUNT: i64 = 6;

fn value(offset: i64) -> String {
    offset.to_string().repeat(30_000)
}

/// Creates a topic and fills it. The record at each offset is that many seconds later than `first_ms`.
fn filled(broker: &Broker, configs: &[(&str, &str)], first_ms: i64) -> m::TopicName {
    let topic = broker.topic_with(1, &[configs, &[("segment.bytes", "40000")]].concat());
    let mut client = broker.connect();
    for offset in 0..COUNT {
        let batch = batch_of(NO_PID, -1, &[&value(offset)], Compression::None, first_ms + 1_000 * offset);
        assert_eq!(client.produce(&topic, batch).error_code, 0);
    }
    topic
}

fn offset(client: &mut Client, topic: &m::TopicName, timestamp: i64) -> i64 {
    let (error, _, offset) = list(client, topic, 0, timestamp, 10);
    assert_eq!(error, 0, "{timestamp}");
    offset
}

fn await_eviction(broker: &Broker, topic: &m::TopicName) {
    let mut client = broker.connect();
    until("only the active segment is local", || {
        offset(&mut client, topic, EARLIEST_LOCAL) == COUNT - 1 && broker.segment_sizes(topic).len() == 1
    });
}

/// Checks every record of a filled topic, by offset and by time.
fn assert_whole(broker: &Broker, topic: &m::TopicName, first_ms: i64) {
    let (mut client, mut all) = (broker.connect(), Vec::new());
    // A fetch is empty while its records are being downloaded.
    until("every record is read", || {
        let request = super::fetching::request(topic, &[(0, all.len() as i64)]);
        let part = client.fetch(&request, 11);
        assert_eq!((part.error_code, part.log_start_offset), (0, 0));
        all.extend(records_of(part.records.unwrap_or_default()));
        all.len() as i64 >= COUNT
    });
    assert!(all == (0..COUNT).map(|offset| (offset, value(offset))).collect::<Vec<_>>());
    for offset in 0..COUNT {
        let time = first_ms + 1_000 * offset;
        assert_eq!(list(&mut client, topic, 0, time - 999, 10), (0, time, offset));
    }
    assert_eq!(list(&mut client, topic, 0, first_ms + 1_000 * COUNT, 10), (0, -1, -1));
}

fn set(broker: &Broker, topic: &m::TopicName, name: &str, value: &str) -> i16 {
    change(&mut broker.connect(), TOPIC, topic, &[(name, SET, Some(value))], 1)
}

#[test]
fn a_tiered_topic_is_read_whole_after_eviction_and_a_restart() {
    let Some(mut broker) = Broker::own(&TIERING) else { return };
    let first_ms = now_ms() - 60_000;
    let by_kafka = filled(&broker, &[("remote.storage.enable", "true"), ("local.retention.bytes", "1")], first_ms);
    let by_redpanda = [("redpanda.storage.mode", "tiered"), ("retention.local.target.bytes", "1")];
    let by_redpanda = filled(&broker, &by_redpanda, first_ms);
    let kept_for_a_day = filled(&broker, &[("redpanda.remote.write", "true")], first_ms);
    let untiered = filled(&broker, &[("local.retention.bytes", "1")], first_ms);
    until("a topic is archived before its local retention ends", || {
        offset(&mut broker.connect(), &kept_for_a_day, LATEST_TIERED) == 4
    });
    for topic in [&by_kafka, &by_redpanda] {
        await_eviction(&broker, topic);
        assert_whole(&broker, topic, first_ms);
    }
    assert!(broker.data_dir().unwrap().join("store").is_dir());
    assert_eq!(described(&mut broker.connect(), TOPIC, &by_redpanda, "remote.storage.enable"), "true");

    assert_eq!(set(&broker, &by_kafka, "remote.storage.enable", "false"), 0);
    assert_eq!(set(&broker, &by_kafka, "cleanup.policy", "compact"), E::InvalidConfig.code(), "it has been tiered");
    broker.restart();
    let mut client = broker.connect();
    for (topic, expected) in [(&by_kafka, [0, 5, 4]), (&by_redpanda, [0, 5, 4]), (&untiered, [0, 0, -1])] {
        assert_eq!([EARLIEST, EARLIEST_LOCAL, LATEST_TIERED].map(|which| offset(&mut client, topic, which)), expected);
        assert_whole(&broker, topic, first_ms);
    }
}

#[test]
fn a_node_with_tiering_turned_off_still_reads_its_store_and_reports_one_that_is_gone() {
    let (file, first_ms) = (tempfile::NamedTempFile::new().unwrap(), now_ms() - 60_000);
    let on = "[set]\ncloud_storage_enabled = true\ncloud_storage_enable_remote_write = true\n\
              retention_local_target_bytes_default = 1\nkatomic.checkpoint.interval.ms = 200";
    std::fs::write(&file, on).unwrap();
    let Some(mut broker) = Node::serve().config(file.path()).start_own() else { return };
    let topic = filled(&broker, &[], first_ms);
    await_eviction(&broker, &topic);
    std::fs::write(&file, "").unwrap();
    broker.restart();
    assert_whole(&broker, &topic, first_ms);

    broker.kill();
    let store = broker.data_dir().unwrap().join("store");
    std::fs::remove_dir_all(&store).unwrap();
    std::fs::create_dir(&store).unwrap();
    broker.restart();
    let (mut client, began) = (broker.connect(), std::time::Instant::now());
    for _ in 0..10 {
        assert_eq!(list(&mut client, &topic, 0, first_ms, 10).0, E::KafkaStorageError.code());
    }
    let lines = broker.log().matches("ListOffsets cannot read").count() as u64;
    assert!((1..=began.elapsed().as_secs() + 1).contains(&lines), "{}", broker.log());
    assert_eq!(offset(&mut client, &topic, first_ms + 5_000), 5, "a local record is found without the store");
}

#[test]
fn settings_that_contradict_tiering_are_refused() {
    let Some(broker) = Broker::own(&TIERING) else { return };
    let tiered = broker.topic_with(1, &[("remote.storage.enable", "true"), ("retention.ms", "1h")]);
    let compacted = broker.topic_with(1, &[("cleanup.policy", "compact")]);
    for (topic, name, value) in [
        (&tiered, "cleanup.policy", "compact,delete"),
        (&tiered, "local.retention.ms", "2h"),
        (&tiered, "redpanda.storage.mode", "cloud"),
        (&tiered, "redpanda.remote.readreplica", "bucket"),
        (&tiered, "redpanda.remote.delete", "false"),
        (&compacted, "remote.storage.enable", "true"),
    ] {
        assert_eq!(set(&broker, topic, name, value), E::InvalidConfig.code(), "{name}");
    }
    assert_eq!(set(&broker, &tiered, "local.retention.ms", "30m"), 0);
    broker.topic_with(1, &[("cleanup.policy", "compact,delete"), ("redpanda.remote.write", "true")]);
    assert!(broker.log().contains("stays local"), "{}", broker.log());
}

#[test]
fn without_a_store_nothing_is_tiered_and_no_archive_entry_is_written() {
    let Some(broker) = Broker::own(&[]) else { return };
    let first_ms = now_ms() - 60_000;
    let topic = filled(&broker, &[("redpanda.remote.write", "true"), ("retention.local.target.bytes", "1")], first_ms);
    assert!(broker.log().contains("asks for tiered storage, which is off"), "{}", broker.log());
    assert_eq!(set(&broker, &topic, "remote.storage.enable", "true"), E::InvalidConfig.code());
    // A node with a store, which starts later, shows how long the entries would take.
    let other = Broker::start_with(&TIERING[..1]);
    filled(&other, &[("remote.storage.enable", "true")], first_ms);
    let entries = |broker: &Broker| broker.page("/v1/overview/entries").unwrap().1;
    until("the other node archives", || entries(&other).contains("archive_segments"));
    assert!(entries(&other).contains("archive_begin"));
    assert!(entries(&broker).contains("create_topics") && !entries(&broker).contains("archive"));
    assert_eq!([EARLIEST_LOCAL, LATEST_TIERED].map(|which| offset(&mut broker.connect(), &topic, which)), [0, -1]);
    let mut names = std::fs::read_dir(broker.data_dir().unwrap()).unwrap().map(|entry| entry.unwrap().file_name());
    assert!(names.all(|name| !name.to_string_lossy().starts_with("store")));
}

#[test]
fn the_secret_key_is_shown_nowhere_and_cannot_be_set_for_the_cluster() {
    let bucket = "cloud_storage_bucket = 'b'\ncloud_storage_access_key = 'id'";
    check_that_the_key_stays_secret(bucket, "cloud_storage_secret_key", "katomic.store.secret.key");
}

#[test]
fn the_azure_shared_key_is_shown_nowhere_and_cannot_be_set_for_the_cluster() {
    let container = "cloud_storage_azure_container = 'box'\ncloud_storage_azure_storage_account = 'shop'";
    check_that_the_key_stays_secret(container, "cloud_storage_azure_shared_key", "katomic.store.azure.shared.key");
}

/// `store` has the two other settings that the store needs.
fn check_that_the_key_stays_secret(store: &str, alias: &str, own_name: &str) {
    let file = tempfile::NamedTempFile::new().unwrap();
    // Nothing listens at the endpoint.
    let settings = format!(
        "log = 'debug'\n[set]\ncloud_storage_enabled = true\n{store}\ncloud_storage_api_endpoint = '{}'\n\
         cloud_storage_disable_tls = true\n{alias} = ",
        port()
    );
    std::fs::write(&file, format!("{settings}'hunter2A'")).unwrap();
    let Some(broker) = Node::serve().config(file.path()).start_own() else { return };
    let (mut client, admin) = (broker.connect(), broker.admin().unwrap());
    let resource = config_resource(BROKER, "0");
    let request = m::DescribeConfigsRequest::default().with_resources(vec![resource]).with_include_synonyms(true);
    let configs = client.ask(&request, 4).unwrap().results.remove(0).configs;
    let secret = configs.iter().find(|config| config.name.as_str() == own_name).unwrap();
    assert!(secret.is_sensitive && secret.value.is_none());
    let mut shown = format!("{configs:?}");
    for name in [alias, own_name] {
        assert_eq!(change(&mut client, BROKER, "", &[(name, SET, Some("hunter2"))], 1), E::InvalidRequest.code());
        let (code, body) = super::settings::put(admin, &serde_json::json!({ "upsert": { name: "hunter2" } }));
        assert_eq!(code, 400);
        shown += &(body.to_string() + &broker.page(&format!("/v1/cluster_config?key={name}")).unwrap().1);
    }
    for (secret, expected) in [("'hunter2-new'", "the store's keys"), ("hunter2-unquoted", "at line 8")] {
        std::fs::write(&file, format!("{settings}{secret}")).unwrap();
        let body = asked(admin, "POST", "/v1/config/reload").unwrap().1;
        assert!(body.contains(expected), "{body}");
        shown += &body;
    }
    until("a request to the store has failed", || {
        let page = broker.page("/metrics").unwrap().1;
        page.lines().any(|line| line.starts_with("katomic_store_requests_total") && line.contains("error"))
    });
    shown.extend(["/v1/cluster_config", "/v1/overview", "/metrics"].map(|path| broker.page(path).unwrap().1));
    assert!(!shown.contains("hunter2") && !broker.log().contains("hunter2"));
    let grep = std::process::Command::new("grep").args(["-rqs", "hunter2"]).arg(broker.data_dir().unwrap()).status();
    assert_eq!(grep.unwrap().code(), Some(1), "no file of the node has it");
}

#[test]
fn no_record_expires_while_retention_is_paused() {
    let Some(mut broker) = Broker::own(&["log.retention.check.interval.ms=20"]) else { return };
    let pause = |broker: &Broker, value| {
        assert_eq!(change(&mut broker.connect(), BROKER, "", &[("katomic.retention.paused", SET, Some(value))], 1), 0);
    };
    pause(&broker, "Yes");
    let topic = filled(&broker, &[("retention.bytes", "1")], now_ms());
    broker.restart();
    assert_eq!(broker.metric("katomic_retention_paused"), Some(1.0));
    assert!(broker.page("/v1/overview/nodes").unwrap().1.contains(r#""retention_paused":true"#));
    assert_eq!(offset(&mut broker.connect(), &topic, EARLIEST), 0);
    pause(&broker, "false");
    until("retention deletes the closed segments", || offset(&mut broker.connect(), &topic, EARLIEST) == COUNT - 1);
    assert_eq!(broker.metric("katomic_retention_paused"), Some(0.0));
}
