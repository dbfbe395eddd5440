//! Settings on the command line, in files and in the environment.

use kafka_protocol::error::ResponseError as E;

use super::{delete, described, init, produced};
use crate::harness::{Broker, Node, Output, Signal, until};
use crate::requests::{BROKER, TOPIC};

#[test]
fn topic_and_transaction_defaults_set_by_redpanda_names_take_effect() {
    let node = Node::redpanda().flags(
        "--set redpanda.log_cleanup_policy=compact --set redpanda.delete_retention_ms=-1 --mode prod \
         --set redpanda.log_message_timestamp_type=LogAppendTime --set redpanda.transaction_max_timeout_ms 1h \
         --set redpanda.retention_bytes=null --set redpanda.raft_heartbeat_interval_ms=100 --smp 1 \
         --set schema_registry_client.retries=3 --set redpanda.default_topic_partition=2",
    );
    let Some(broker) = node.start_own() else { return };
    let (compacted, mut client) = (broker.topic(1), broker.connect());
    assert_eq!(produced(&mut client, &compacted, "no key").error_code, E::InvalidRecord.code());
    assert_eq!(described(&mut client, TOPIC, &compacted, "cleanup.policy"), "compact");
    assert_eq!(described(&mut client, TOPIC, &compacted, "retention.ms"), "-1");
    let stamped = produced(&mut client, &broker.topic_with(1, &[("cleanup.policy", "delete")]), "a");
    assert!(stamped.error_code == 0 && stamped.log_append_time_ms > 0, "{stamped:?}");
    assert_eq!([3_600_000, 3_600_001].map(|ms| init(&mut client, ms)), [0, E::InvalidTransactionTimeout.code()]);
    let log = broker.log();
    for named in ["raft_heartbeat_interval_ms", "--smp", "no shared login", "did you mean default_topic_partitions"] {
        assert!(log.contains(named), "{named}: {log}");
    }
}

#[test]
fn a_node_starts_with_an_invalid_leader_preference_and_warns_that_it_is_skipped() {
    let Some(broker) = Node::redpanda().flags("--set redpanda.default_leaders_preference=b").start_own() else {
        return;
    };
    let log = broker.log();
    let is_warning = |line: &str| line.contains("default_leaders_preference") && line.contains("the value is skipped");
    assert!(log.lines().any(is_warning), "{log}");
}

#[test]
fn an_unsupported_or_mistyped_retention_setting_fails_startup() {
    let dir = tempfile::tempdir().unwrap();
    for (settings, reason) in [
        (&["redpanda.retention_local_strict=true"][..], "only log.retention.ms and log.retention.bytes delete"),
        (&["redpanda.log_retention_mss=-1"], "did you mean log_retention_ms?"),
        (&["redpanda.log_cleanup_policy=compcat"], "must be one of: compact, delete"),
        (&["log.cleanup.policy=compact", "katomic.feature.level.max=0"], "at least 1 to follow log.cleanup.policy"),
        (&["redpanda.cloud_storage_enabled=true", "redpanda.cloud_storage_bucket=b"], "must be given for S3"),
        (&["redpanda.cloud_storage_enabled=true", "redpanda.cloud_storage_azure_container=c"], "given for an Azure"),
        (&["num.partition=3"], "did you mean num.partitions?"),
    ] {
        // The other modes only warn of this one.
        let mode = if settings[0].contains("local_strict") { "--mode=production" } else { "" };
        let Output { code, err: log, .. } =
            Node::redpanda().data_dir(dir.path()).settings(settings).flags(mode).refusal();
        assert!(code == Some(2) && log.contains(reason), "{settings:?}: {log}");
    }
}

#[test]
fn settings_from_a_kafka_server_properties_file_take_effect() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("server.properties");
    let text = "\u{feff}# Saved on Windows\r\nprocess.roles=broker,controller\r\nnode.id=7\r\nnum.io.threads=8\r\n\
                log.segment.bytes=1MiB\r\ndefault.replication.factor=3\r\nmin.insync.replicas=2\r\n\
                offsets.topic.replication.factor=3\r\ndelete.topic.enable = False\r\ncompression.type=zstd\r\n";
    std::fs::write(&file, text).unwrap();
    let Some(broker) = Node::serve().config(&file).start_own() else { return };
    let (topic, mut client) = (broker.topic(1), broker.connect());
    assert_eq!(described(&mut client, BROKER, "7", "log.segment.bytes"), "1048576");
    assert_eq!(produced(&mut client, &topic, "one voter is enough").error_code, 0);
    let stored = crate::fetching::fetch_bytes(&mut client, &topic, 0, 0);
    assert_eq!(stored[22] & 7, 4, "the batch's attributes name zstd");
    assert_eq!(delete(&mut client, &topic), E::TopicDeletionDisabled.code());
}

#[test]
fn a_broker_wide_segment_size_rolls_segments_before_and_after_a_restart() {
    let Some(mut broker) = Broker::own(&["log_segment_size=1KiB"]) else { return };
    let (topic, value) = (broker.topic(1), "x".repeat(600));
    for _ in 0..2 {
        let mut client = broker.connect();
        assert_eq!([(); 2].map(|()| produced(&mut client, &topic, &value).error_code), [0, 0]);
        broker.terminate();
        broker.restart();
    }
    assert_eq!(broker.segment_sizes(&topic).len(), 4);
}

#[test]
fn a_reload_changes_a_default_for_existing_topics_with_a_warning() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "[set]\nlog.cleanup.policy = 'compact'").unwrap();
    let Some(broker) = Node::serve().config(file.path()).start_own() else { return };
    let (topic, mut client) = (broker.topic(1), broker.connect());
    assert_eq!(produced(&mut client, &topic, "no key").error_code, E::InvalidRecord.code());
    std::fs::write(&file, "").unwrap();
    broker.signal(Signal::HUP);
    until("a record needs no key", || produced(&mut client, &topic, "no key").error_code == 0);
    assert_eq!(described(&mut client, TOPIC, &topic, "cleanup.policy"), "delete");
    assert!(broker.log().contains("replaces a default for topics"), "{}", broker.log());
}

#[test]
fn settings_from_redpanda_yaml_and_its_bootstrap_file_take_effect() {
    let dir = tempfile::tempdir().unwrap();
    let node = "redpanda:\n  node_id: 5\n  rack: left\n  crash_loop_limit: 5\npandaproxy: {}\nrpk: {}\n";
    std::fs::write(dir.path().join("redpanda.yaml"), node).unwrap();
    std::fs::write(dir.path().join(".bootstrap.yaml"), "log_retention_ms: 2d\nkafka_batch_max_bytes: 1GiB\n").unwrap();
    let node = Node::redpanda().flags(&format!("--config {}/redpanda.yaml", dir.path().display()));
    let Some(broker) = node.start_own() else { return };
    let values = ["broker.rack", "log.retention.ms", "message.max.bytes"];
    let values = values.map(|setting| described(&mut broker.connect(), BROKER, "5", setting));
    assert_eq!(values, ["left", "172800000", "104857600"]);
    assert!(broker.log().contains("lowered to 100 MiB"));
}

#[test]
fn empty_environment_variables_count_as_unset_and_misnamed_ones_are_reported() {
    let mut node = Node::serve();
    for name in ["NODE_ID", "MODE", "CONFIG", "SEEDS", "RACK", "SET", "ADVERTISE_KAFKA_ADDR", "ADVERTISE_RPC_ADDR"] {
        node = node.env(&format!("KATOMIC_{name}"), "");
    }
    let node = node.env("KATOMIC_DATADIR", "elsewhere").env("KATOMIC_ADVERTISED_LISTENERS", "PLAINTEXT://kafka:9092");
    let Some(broker) = node.start_own() else { return };
    let log = broker.log();
    assert!(log.contains("KATOMIC_DATA_DIR") && log.contains("KATOMIC_ADVERTISE_KAFKA_ADDR"), "{log}");
}
