//! A configuration file that is missing or changed neither shortens retention nor drops a login.

use kafka_protocol::messages as m;

use super::site::{Site, ask};
use super::walk::Cluster;
use crate::harness::until;
use crate::requests::TOPIC;
use crate::settings::described;

const REDPANDA: &str = "redpanda start --config redpanda.yaml";

impl Site {
    /// Restarts node 0 after a file has got this text, or was removed.
    fn with_file(&mut self, file: &str, text: Option<&str>, words: &str) {
        std::fs::write(self.path("redpanda.yaml"), "redpanda:\n  developer_mode: true\n").unwrap();
        text.map_or_else(|| std::fs::remove_file(self.path(file)), |text| std::fs::write(self.path(file), text))
            .unwrap();
        self.stop(0, true);
        self.launch(0, words);
    }

    fn await_retention(&self, ms: &str) {
        self.must("topic create orders --if-not-exists");
        until(&format!("retention.ms is {ms}"), || {
            described(&mut self.client(), TOPIC, "orders", "retention.ms") == ms
        });
    }

    fn is_open(&mut self) -> bool {
        self.await_ready(0);
        ask(&self.machines[0].kafka, &m::MetadataRequest::default(), 9).is_some()
    }
}

#[test]
fn retention_set_by_a_bootstrap_file_persists_after_the_file_changes_or_is_removed() {
    let mut site = Site::new();
    for text in
        [Some("log_retention_ms: -1"), None, Some("log_retention_ms: 1000"), Some("default_topic_partitions: 2")]
    {
        site.with_file(".bootstrap.yaml", text, REDPANDA);
        site.await_retention("-1");
    }
    assert!(site.set(None, "log.retention.ms=5000"));
    site.await_retention("5000");
}

#[test]
fn sasl_enabled_by_a_bootstrap_file_stays_on_until_a_flag_turns_it_off() {
    let mut site = Site::new();
    for text in [Some("enable_sasl: true\nsuperusers: [ann]"), None, Some("enable_sasl: false")] {
        site.with_file(".bootstrap.yaml", text, REDPANDA);
        assert!(!site.is_open(), "{text:?}");
    }
    site.with_file(".bootstrap.yaml", None, &format!("{REDPANDA} --set redpanda.enable_sasl=false"));
    assert!(site.is_open());
}

#[test]
fn retention_removed_from_the_config_file_stays_in_effect_until_it_is_set_again() {
    let mut site = Site::new();
    for (text, ms) in
        [("[set]\nlog.retention.hours = 1000", "3600000000"), ("", "3600000000"), ("[set]\nlog.retention.ms = 7", "7")]
    {
        site.with_file("node.toml", Some(text), "serve --config node.toml");
        site.await_retention(ms);
    }
}

#[test]
fn removing_sasl_from_the_config_file_fails_the_check_and_the_start_and_names_the_override_flag() {
    let (mut site, words) = (Site::new(), "serve --config node.toml");
    site.with_file("node.toml", Some("[set]\nlistener.security.protocol.map = 'SASL_PLAINTEXT'"), words);
    assert!(!site.is_open());
    let check = |site: &Site, flags: &str| site.run(&format!("config check --data-dir data-0 {flags}"));
    until("the login is recorded", || check(&site, "").is_err());
    check(&site, "--config node.toml").unwrap();
    site.with_file("node.toml", Some(""), words);
    until("the node stops", || site.machines[0].has_failed());
    let flag = "--set listener.security.protocol.map=PLAINTEXT";
    assert!(site.machines[0].log().contains(flag), "{}", site.machines[0].log());
    assert!(check(&site, "--config node.toml").unwrap_err().contains(flag));
    check(&site, flag).unwrap();
    site.launch(0, &format!("{words} {flag}"));
    assert!(site.is_open());
    until("the flag is no longer needed", || check(&site, "").is_ok());
}
