//! The variables of Kafka's images, and other variables about keeping data: each is in effect, or stops the start.

use super::described;
use super::images::{Container, IMAGE, Report};
use crate::harness::{Node, katomic};

const CHOICE: &str = "KATOMIC_KAFKA_VARIABLES";
const TOPIC: i8 = 2;
/// Kafka's variables about keeping data without their prefix, each with its row of `config check` and that row's value.
const ABOUT_DATA: [(&str, &str, &str); 13] = [
    ("LOG_DIRS=mounted", "data_dir", "mounted"),
    ("LOG_DIR=mounted", "data_dir", "mounted"),
    ("LOG_RETENTION_HOURS=-1", "log.retention.hours", "-1"),
    ("LOG_RETENTION_MINUTES=99999", "log.retention.minutes", "99999"),
    ("LOG_RETENTION_MS=-1", "log.retention.ms", "-1"),
    ("LOG_RETENTION_BYTES=1000", "log.retention.bytes", "1000"),
    ("LOG_CLEANUP_POLICY=compact", "log.cleanup.policy", "compact"),
    ("LOG_CLEANER_DELETE_RETENTION_MS=999999999", "log.cleaner.delete.retention.ms", "999999999"),
    ("LOG_CLEANER_MIN_COMPACTION_LAG_MS=9", "log.cleaner.min.compaction.lag.ms", "9"),
    ("LOG_ROLL_HOURS=9999", "log.roll.hours", "9999"),
    ("OFFSETS_RETENTION_MINUTES=99999", "offsets.retention.minutes", "99999"),
    ("TRANSACTIONAL_ID_EXPIRATION_MS=2000000000", "transactional.id.expiration.ms", "2000000000"),
    ("DELETE_TOPIC_ENABLE=false", "delete.topic.enable", "false"),
];
const OF_CLIENTS: &str = "KAFKA_BOOTSTRAP_SERVERS=a:1 KAFKA_BROKERS=a:1 KAFKA_PORT=1 KAFKA_GROUP_ID=a KAFKA_CLIENT_ID=a \
    KAFKA_SECURITY_PROTOCOL=SASL_SSL KAFKA_SASL_MECHANISM=PLAIN KAFKA_SASL_USERNAME=a KAFKA_SASL_PASSWORD=a \
    KAFKA_SSL_CA_LOCATION=a KAFKA_SSL_TRUSTSTORE_LOCATION=a KAFKA_SASL_JAAS_CONFIG=a KAFKA_COMPRESSION_TYPE=none \
    KAFKA_TOPIC_RETENTION_MS=1 KAFKA_DELETED_USERS_TOPIC=a KAFKA_LISTENER_CONCURRENCY=2 KAFKA_LOG_LEVEL=info \
    KAFKA_DLQ_RETENTION_HOURS=1 REDPANDA_BROKERS=a:1 KATOMIC_BOOTSTRAP=a:1";

/// Returns what Kubernetes sets for Services whose names begin like settings.
fn of_services() -> String {
    let of = |name| {
        format!(
            "{name}_SERVICE_HOST=192.0.2.1 {name}_SERVICE_PORT=1 {name}_SERVICE_PORT_TLS=1 {name}_PORT=tcp://192.0.2.1:1 \
             {name}_PORT_1_TCP=tcp://192.0.2.1:1 {name}_PORT_1_TCP_PROTO=tcp {name}_PORT_1_TCP_PORT=1 \
             {name}_PORT_1_TCP_ADDR=192.0.2.1 "
        )
    };
    ["KAFKA", "KAFKA_SSL", "KAFKA_CONTROLLER", "KAFKA_RETENTION", "KAFKA_CFG", "KATOMIC_STORE"].map(of).concat()
}

/// Returns a node of the image that has run without further variables.
fn existing() -> Container {
    let node = Container::of(IMAGE);
    node.run_once();
    node
}

/// Checks the node with these variables in addition.
fn check(node: &Container, variables: &str) -> Report {
    let output = node.command("config check --json");
    let output = output.envs(variables.split_whitespace().map(|pair| pair.split_once('=').unwrap())).run();
    Report(output.out.parse().unwrap(), output.err)
}

#[track_caller]
fn assert_refused(report: &Report, parts: &[&str]) {
    assert!(parts.iter().all(|part| report.refuses(part)), "{parts:?}: {}", report.0["problems"]);
}

fn name_of(variable: &str) -> &str {
    variable.split_once('=').unwrap().0
}

#[test]
fn a_new_node_follows_each_of_kafkas_variables_without_a_warning() {
    let node = Container::of(IMAGE);
    for prefix in ["KAFKA_", "KAFKA_CFG_"] {
        for (variable, name, value) in ABOUT_DATA.into_iter().chain([("NUM_PARTITIONS=9", "num.partitions", "9")]) {
            let report = check(&node, &format!("{prefix}{variable}"));
            assert_eq!(report.value(name), value, "{prefix}{variable}");
            assert!(!report.1.contains("is not read"), "{}", report.1);
        }
    }
    let both = "KAFKA_LOG_DIR=a KAFKA_LOG_DIRS=b KAFKA_LOG_RETENTION_MS=-1 KAFKA_LOG_RETENTION_HOURS=1";
    assert_eq!(check(&node, both).value("data_dir"), "b");
}

#[test]
fn a_node_keeps_its_records_in_the_volume_and_without_a_limit_at_every_start() {
    for (variables, dir) in [("", "volume"), ("KAFKA_LOG_DIRS=mounted", "mounted")] {
        let container = Container::of(IMAGE).with("KAFKA_LOG_RETENTION_HOURS=-1").with(variables);
        let Some(mut broker) = Node::of(container.command("serve")).without(&["--data-dir"]).start_own() else {
            return;
        };
        katomic("topic create orders").bootstrap(broker.addr()).until_ok();
        for _ in 0..2 {
            assert_eq!(described(&mut broker.connect(), TOPIC, "orders", "retention.ms"), "-1");
            broker.kill();
            broker.restart();
        }
        let has_data = |dir: &&str| container.path(dir).exists();
        assert_eq!(Vec::from_iter(["volume", "mounted"].into_iter().filter(has_data)), [dir]);
        assert_eq!(check(&container, "KAFKA_NUM_PARTITIONS=9").value("num.partitions"), "9");
    }
}

#[test]
fn a_node_that_has_ignored_a_variable_about_data_starts_only_with_a_choice() {
    let node = existing();
    // Katomic 0.6 wrote this file for other reasons too.
    std::fs::write(node.path("volume/defaults.json"), r#"{"defaults":2}"#).unwrap();
    for (variable, name, value) in ABOUT_DATA {
        for variable in [format!("KAFKA_{variable}"), format!("KAFKA_CFG_{variable}")] {
            assert_refused(&check(&node, &variable), &[name_of(&variable), CHOICE, "follow", "ignore"]);
        }
        let expected = if name == "data_dir" { "volume" } else { value };
        assert_eq!(check(&node, &format!("KAFKA_{variable} {CHOICE}=follow")).value(name), expected);
        assert_eq!(check(&node, &format!("KAFKA_{variable} {CHOICE}=ignore")).0, check(&node, "").0);
    }
    let node = node.with("KAFKA_LOG_RETENTION_HOURS=-1");
    let refusal = Node::of(node.command("serve")).without(&["--data-dir"]).refusal();
    assert!(refusal.text().contains(&format!("{CHOICE}=follow")), "{}", refusal.text());
    let node = node.with(&format!("{CHOICE}=follow"));
    node.run_once();
    assert_eq!(check(&node, &format!("{CHOICE}=")).value("log.retention.hours"), "-1");
    let node = node.with(&format!("{CHOICE}=ignore"));
    node.run_once();
    assert_refused(&check(&node, &format!("{CHOICE}=")), &["KAFKA_LOG_RETENTION_HOURS"]);
}

#[test]
fn an_existing_node_starts_if_its_ignored_variables_would_keep_no_other_data() {
    let variables = "KAFKA_NUM_PARTITIONS=9 KAFKA_LOG_DIRS=volume KAFKA_LOG_CLEANUP_POLICY=delete KAFKA_LOG_CLEANER_ENABLE=true \
                     KAFKA_LOG_SEGMENT_DELETE_DELAY_MS=1 KAFKA_LOG_RETENTION_HOURS=-1 KATOMIC_SET=log.retention.ms=-1";
    assert_eq!(check(&existing(), variables).value("num.partitions"), "1");
}

#[test]
fn a_node_of_an_earlier_release_that_has_followed_variables_for_security_still_does() {
    let variables = "KAFKA_LISTENERS=SASL_PLAINTEXT://localhost:1 KAFKA_LOG_RETENTION_HOURS=-1";
    let node = existing();
    assert_refused(&check(&node, variables), &["KAFKA_LISTENERS", "KAFKA_LOG_RETENTION_HOURS"]);
    std::fs::write(node.path("volume/defaults.json"), r#"{"defaults":2}"#).unwrap();
    let report = check(&node, variables);
    assert!(report.needs_login() && report.value("log.retention.hours") == "-1");
}

#[test]
fn a_restored_node_follows_kafkas_variables() {
    let node = Container::of(IMAGE).with("KAFKA_LOG_RETENTION_HOURS=-1");
    let store = concat!(env!("CARGO_MANIFEST_DIR"), "/src/log/tests/samples/dec80cab/checkpoint/store");
    node.command("restore --data-dir volume --download-all --from").arg(store).run().ok();
    assert_eq!(node.check("").value("log.retention.hours"), "-1");
}

#[test]
fn any_other_variable_about_keeping_data_stops_the_start() {
    let (new, existing) = (Container::of(IMAGE), existing());
    for (variable, remedy) in [
        ("REDPANDA_LOG_RETENTION_MS=-1", "KATOMIC_SET=log.retention.ms"),
        ("RP_DELETE_RETENTION_MS=-1", "KATOMIC_SET=log.retention.ms"),
        ("REDPANDA_DATA_DIRECTORY=mounted", "KATOMIC_DATA_DIR"),
        ("REDPANDA_CLOUD_STORAGE_ENABLED=true", "KATOMIC_SET=remote.log.storage.system.enable"),
        ("KATOMIC_LOG_RETENTION_HOURS=-1", "KATOMIC_SET=log.retention.hours"),
        ("KATOMIC_RETENTION_PAUSED=true", "KATOMIC_SET=katomic.retention.paused"),
        ("KATOMIC_BACKUP_RETENTION_MS=-1", "KATOMIC_SET=katomic.backup.retention.ms"),
        ("KATOMIC_LOG_DIRS=mounted", "KATOMIC_DATA_DIR"),
        ("KATOMIC_DATADIR=mounted", "KATOMIC_DATA_DIR"),
        ("KAFKA_DATA_DIR=mounted", "KATOMIC_DATA_DIR"),
        ("KAFKA_RETENTION_MS=-1", "did you mean log.retention.ms"),
        ("KAFKA_LOG_RETENSION_HOURS=-1", "did you mean log.retention.hours"),
        ("KAFKA_LOG_RETENTION_DAYS=30", "corrected or removed"),
        ("KAFKA_CFG_KEEP_TOMBSTONES=true", "corrected or removed"),
        ("KAFKA_LOG_CLEANER_ENABLE=false", "always compacted"),
        ("KAFKA_LOG_RETENTION_HOURS=often", "must be"),
    ] {
        for node in [&new, &existing] {
            assert_refused(&check(node, variable), &[name_of(variable), remedy]);
            assert_eq!(check(node, &format!("{variable} {CHOICE}=ignore")).value("data_dir"), "volume");
        }
    }
}

#[test]
fn only_a_flag_overrides_a_followed_variable_about_data_unasked() {
    let node = Container::of(IMAGE).mount("a.properties", "log.retention.hours=168\nlog.dirs=sample\nnum.partitions=2");
    for variable in ["KAFKA_LOG_RETENTION_HOURS=-1", "KAFKA_LOG_DIRS=mounted"] {
        assert_refused(&check(&node, variable), &[name_of(variable), CHOICE]);
        assert_eq!(check(&node, &format!("{variable} {CHOICE}=follow")).value("log.retention.hours"), "168");
        let flags = "KATOMIC_SET=log.retention.hours=1 KATOMIC_DATA_DIR=own";
        assert_eq!(check(&node, &format!("{variable} {flags}")).value("data_dir"), "own");
    }
    assert_eq!(check(&node, "KAFKA_NUM_PARTITIONS=9").value("num.partitions"), "2");
    let following = Container::of(IMAGE).with("KAFKA_NUM_PARTITIONS=9");
    following.run_once();
    assert_refused(&check(&following, "KAFKA_LOG_DIRS=mounted"), &["KAFKA_LOG_DIRS", "still in volume"]);
}

#[test]
fn the_variables_of_clients_and_of_kubernetes_services_stay_ignored() {
    let foreign = format!("{OF_CLIENTS} {}", of_services());
    for node in [Container::of(IMAGE), existing()] {
        assert_eq!(check(&node, &foreign).0, check(&node, "").0);
    }
    let (node, own) = (Container::of(IMAGE), "KAFKA_LOG_RETENTION_HOURS=-1");
    assert_eq!(check(&node, &format!("{own} {foreign}")).0, check(&node, own).0);
    let own = "KAFKA_LISTENERS=PLAINTEXT://localhost:1 KAFKA_COMPRESSION_TYPE=zstd";
    let report = check(&node, &format!("{own} KAFKA_SASL_USERNAME=a KAFKA_SSL_CA_LOCATION=a {}", of_services()));
    assert_eq!(report.value("compression.type"), "zstd");
}
