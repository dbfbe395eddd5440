//! Tests with command lines from public compose files, scripts and test containers.

use clap::Parser;

use super::*;
use crate::cli::Command;
use crate::config::security::{Security, SubjectFormat};
use crate::config::{Config, ConfigError};

/// What runs for such a line in the image, whose environment says `dev-container`, and what was left out.
fn run(words: &[&str]) -> (Result<Config, ConfigError>, String) {
    let typed = std::iter::once("katomic").chain(words.iter().copied()).map(OsString::from).collect();
    let line = understood(typed);
    let mut words = line.words;
    if !words.iter().any(|word| word.to_string_lossy().starts_with("--mode")) {
        words.push("--mode=dev-container".into());
    }
    let Command::Serve(args) = Command::try_parse_from(words).expect("parses") else { panic!("not serve") };
    (args.config(), line.ignored.join(" "))
}

fn listeners(config: &Config) -> Vec<String> {
    config.listeners.iter().map(|one| format!("{} {} {}", one.name, one.address, one.advertised)).collect()
}

#[test]
fn redpanda_start_accepts_a_flag_and_its_listeners_in_one_argument() {
    let (config, ignored) = run(&[
        "redpanda",
        "start",
        "--kafka-addr internal://0.0.0.0:9092,external://0.0.0.0:19092",
        "--advertise-kafka-addr internal://redpanda-1:9092,external://localhost:19092",
        "--pandaproxy-addr internal://0.0.0.0:8082,external://0.0.0.0:18082",
        "--advertise-pandaproxy-addr internal://redpanda-1:8082,external://localhost:18082",
        "--schema-registry-addr internal://0.0.0.0:8081,external://0.0.0.0:18081",
        "--rpc-addr redpanda-1:33145",
        "--advertise-rpc-addr redpanda-1:33145",
        "--mode dev-container",
        "--smp 1",
        "--default-log-level=info",
        "--seeds redpanda-0:33145",
    ]);
    let config = config.expect("valid");
    assert_eq!(listeners(&config), ["internal 0.0.0.0:9092 redpanda-1:9092", "external 0.0.0.0:19092 localhost:19092"]);
    assert_eq!((config.advertise_rpc_addr.to_string(), config.seeds.len()), ("redpanda-1:33145".into(), 1));
    assert!(!config.unsafe_bypass_fsync, "fsync stays on");
    assert_eq!(ignored, "--smp --default-log-level");
}

#[test]
fn redpanda_start_is_recognised_when_both_words_are_one_argument() {
    let (config, ignored) = run(&[
        "redpanda start",
        "--smp 1",
        "--memory 512M",
        "--reserve-memory 0M",
        "--overprovisioned",
        "--node-id 3",
        "--set redpanda.auto_create_topics_enabled=false",
        "--kafka-addr INSIDE://0.0.0.0:9094,OUTSIDE://0.0.0.0:9092",
        "--advertise-kafka-addr INSIDE://redpanda:9094,OUTSIDE://localhost:9092",
        "--set redpanda.cloud_storage_secret_key=minio123",
    ]);
    let config = config.expect("valid");
    assert_eq!((config.node_id, config.settings.auto_create_topics_enable), (3, false));
    assert_eq!(listeners(&config)[1], "OUTSIDE 0.0.0.0:9092 localhost:9092");
    let left_out = "--smp --memory --reserve-memory --overprovisioned";
    assert_eq!(ignored, left_out);
}

#[test]
fn redpanda_start_accepts_an_rpk_path_prefix_and_ignores_seastar_flags() {
    let line = "/usr/bin/rpk redpanda start --smp 1 --reserve-memory 0M --overprovisioned --node-id 0 \
                --kafka-addr PLAINTEXT://0.0.0.0:29092,OUTSIDE://0.0.0.0:9092 \
                --advertise-kafka-addr PLAINTEXT://kafka:29092,OUTSIDE://localhost:9092 -- --kernel-page-cache 1";
    let (config, ignored) = run(&line.split_whitespace().collect::<Vec<_>>());
    assert_eq!(listeners(&config.expect("valid"))[0], "PLAINTEXT 0.0.0.0:29092 kafka:29092");
    assert_eq!(ignored, "--smp --reserve-memory --overprovisioned --kernel-page-cache");
}

#[test]
fn redpanda_start_accepts_advertised_addresses_and_seeds_without_ports() {
    let line = "start --overprovisioned --seeds redpanda-1 --set redpanda.empty_seed_starts_cluster=false --smp 4 \
                --memory 16G --check=false --advertise-kafka-addr 10.0.0.7 --advertise-rpc-addr redpanda-1:33145";
    let (config, ignored) = run(&line.split_whitespace().collect::<Vec<_>>());
    let config = config.expect("valid");
    assert_eq!(config.listeners[0].advertised.to_string(), "10.0.0.7:0", "the port that is listened on");
    assert_eq!(config.seeds[0].to_string(), "redpanda-1:33145");
    assert!(ignored.starts_with("--overprovisioned --smp"), "{ignored}");
}

#[test]
fn redpanda_start_advertises_a_wildcard_address_as_loopback() {
    let line = "redpanda start --kafka-addr OUTSIDE://0.0.0.0:9092,INSIDE://0.0.0.0:29092 --unsafe-bypass-fsync=false \
                --advertise-kafka-addr OUTSIDE://0.0.0.0:9092,INSIDE://redpanda:29092";
    let (config, _) = run(&line.split_whitespace().collect::<Vec<_>>());
    let config = config.expect("valid");
    assert_eq!(listeners(&config)[0], "OUTSIDE 0.0.0.0:9092 127.0.0.1:9092");
    assert!(!config.unsafe_bypass_fsync);
    assert!(run(&["start", "--unsafe-bypass-fsync"]).0.expect("valid").unsafe_bypass_fsync, "asked for by name");
}

#[test]
fn redpanda_start_applies_a_security_setting_or_fails() {
    let security = Security::of(&run(&["redpanda", "start", "--set", "redpanda.enable_sasl=true"]).0.unwrap()).unwrap();
    assert!(security.listeners[0].sasl.is_some() && security.policy.is_some());
    for (setting, named) in [
        ("redpanda.kafka_api_tls={enabled:true}", "kafka_api_tls"),
        ("redpanda.kafka_api_tls[0].enabled=true", "ssl.keystore.location"),
        ("redpanda.kafka_api[0].authentication_method=mtls_identity", "authentication_method"),
        ("redpanda.admin_api_require_auth=true", "super.users"),
        ("redpanda.enable_sasl=maybe", "true or false"),
        ("redpanda.enable_sals=true", "did you mean enable_sasl?"),
        ("redpanda.audit_enabled=true --mode=production", "audit_enabled"),
        ("redpanda.log_retention_m=-1", "did you mean log_retention_ms?"),
        ("redpanda.iceberg_enabled=true", "Iceberg"),
        ("redpanda.empty_seed_starts_cluster=false", "seeds"),
    ] {
        let error = run(&["redpanda", "start", "--set", setting]).0.expect_err(setting).to_string();
        assert!(error.contains(named), "{error}");
    }
    let config = run(&["redpanda", "start", "--set", "redpanda.enable_sasl=false"]).0.unwrap();
    assert!(!Security::of(&config).unwrap().is_on());
}

#[test]
fn redpanda_start_accepts_repeated_flags_and_multi_word_settings() {
    let (config, ignored) = run(&[
        "redpanda start --mode prod --seeds a --seeds b:1 --advertise-rpc-addr a",
        "--kafka-addr in://a:1 --kafka-addr out://a:2 --set redpanda.delete_retention_ms -1",
        "--set redpanda.kafka_nodelete_topics=[x, y] --set=redpanda.data_directory=/d --set rpk.tune_cpu=true",
    ]);
    let config = config.expect("valid");
    assert_eq!((config.seeds.len(), config.listeners.len(), config.settings.retention_ms()), (2, 2, -1));
    assert_eq!((config.settings.delete_topic_protected.as_str(), config.data_dir.to_str()), ("x,y", Some("/d")));
    assert_eq!(ignored, "rpk.tune_cpu");
}

#[test]
fn redpanda_start_keeps_a_numeric_looking_store_secret_key_as_typed() {
    for (typed, key) in
        [("0012", "0012"), ("1e5", "1e5"), ("a/b+c=", "a/b+c="), ("#x", "#x"), ("'7'", "7"), ("null", "")]
    {
        let config = run(&["start", "--set", &format!("redpanda.cloud_storage_secret_key={typed}")]).0.expect(typed);
        assert_eq!(config.settings.store.keys.secret, key);
    }
}

#[test]
fn node_id_rack_and_seeds_are_read_from_redpanda_yaml() {
    let file = tempfile::Builder::new().suffix(".yaml").tempfile().unwrap();
    let yaml = "redpanda:\n  node_id: 2\n  rack: r\n  data_directory: /d\n  retention_bytes:\n  seed_servers:\n    \
                - host: {address: a, port: 1}\n    - {address: b, port: 2}\nschema_registry: {}\nrpk: {}\n";
    std::fs::write(file.path(), yaml).unwrap();
    let config = run(&["start", "--config", file.path().to_str().unwrap()]).0.expect("valid");
    assert_eq!((config.node_id, config.rack.as_deref(), config.data_dir.to_str()), (2, Some("r"), Some("/d")));
    assert_eq!(config.seeds.iter().map(ToString::to_string).collect::<Vec<_>>(), ["a:1", "b:2"]);
}

#[test]
fn security_settings_are_read_from_redpandas_config_files() {
    let dir = tempfile::tempdir().unwrap();
    let (node, cluster) = (dir.path().join("redpanda.yaml"), dir.path().join(".bootstrap.yaml"));
    let listeners_yaml = "
redpanda:
  developer_mode: true
  kafka_api:
    - { name: inside, address: 127.0.0.1, port: 9092 }
    - { name: Outside, address: 127.0.0.1, port: 9093, authentication_method: mtls_identity }
  kafka_api_tls:
    - { name: Outside, enabled: true, cert_file: c.pem, key_file: k.pem, truststore_file: ca.pem }
rpk:
  kafka_api: { brokers: [localhost] }
";
    std::fs::write(&node, listeners_yaml).unwrap();
    let start = |yaml: &str, more: &[&str]| {
        std::fs::write(&cluster, yaml).unwrap();
        let config = run(&[&["redpanda", "start", "--config", node.to_str().unwrap()], more].concat()).0;
        config.map(|config| Security::of(&config).unwrap()).map_err(|error| error.to_string())
    };
    let yaml = "\u{feff}# comment\r\nenable_sasl: true\r\nsuperusers:\r\n  - admin\r\nsasl_mechanisms: [SCRAM]\r\n";
    let security = start(yaml, &[]).unwrap();
    let [inside, outside] = &security.listeners[..] else { panic!("there are two") };
    assert!(inside.tls.is_none() && inside.sasl.as_ref().unwrap().mechanisms.len() == 2);
    assert!(outside.sasl.is_none() && outside.tls.as_ref().unwrap().subject_format == SubjectFormat::Legacy);
    assert!(security.policy.unwrap().super_users.contains("User:admin"));
    assert!(start("", &[]).unwrap().listeners[0].sasl.is_none());
    assert!(start(yaml, &["--kafka-addr", "127.0.0.1:9092"]).unwrap_err().contains("not inside"));
    assert!(start("enable_sasl: true\nsasl_mechanisms: [GSSAPI]", &[]).unwrap_err().contains("GSSAPI"));
    let broken = start("enable_sasl: true\nkey: [secret", &[]).unwrap_err();
    assert!(broken.contains("not valid YAML") && !broken.contains("secret"), "{broken}");
}

#[test]
fn command_lines_other_than_redpanda_start_are_not_rewritten() {
    for line in [
        &["katomic", "serve", "--smp", "1"][..],
        &["katomic", "health"],
        &["katomic"],
        &["katomic", "redpanda", "admin"],
    ] {
        let typed: Vec<OsString> = line.iter().map(OsString::from).collect();
        assert_eq!(understood(typed.clone()), Line { words: typed, ignored: Vec::new() });
    }
    let help = understood(["katomic", "start", "--help"].map(OsString::from).into());
    assert_eq!(help.words, ["katomic", "start", "--help"].map(OsString::from));
}

#[test]
fn redpanda_start_reads_only_its_lists_of_addresses_as_csv() {
    let last =
        |line: &str| understood(["katomic", "redpanda start", line].map(OsString::from).into()).words.pop().unwrap();
    for flag in LISTS {
        for value in [r#"="a:1,b:2""#, r#" "a:1","b:2""#, r#"=a:1,"b:2""#] {
            assert_eq!(last(&format!("{flag}{value}")), format!("{flag}=a:1,b:2").as_str());
        }
    }
    assert_eq!(last(r#"-s "a:1""#), "--seeds=a:1");
    assert_eq!(last(r#"--seeds="""#), "--seeds=");
    assert_eq!(last(r#"--rack="a""#), r#"--rack="a""#);
    assert!(run(&["start", r#"--seeds="a:1"#]).0.is_err());
}
