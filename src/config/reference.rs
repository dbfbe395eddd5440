//! Generates `docs/reference/settings.md` and `docs/reference/setting-names.md` from the tables, and checks that they
//! are current.

use std::collections::BTreeMap;
use std::fmt::Write;

use super::Mode;
use super::cluster::changeable;
use super::settings::Settings;
use crate::types::settings::group::{self, GROUP_SETTINGS};
use crate::types::settings::names::{self, BROKER_NAMES, Meaning, OFF, Row, TOPIC_NAMES};
use crate::types::settings::{BROKER_SETTINGS, Setting, TOPIC_SETTINGS, Valid, broker_setting};

const BROKER_INTRODUCTION: &str = r#"# Settings

A test generates this page from the source: `GOLDEN_UPDATE=1 cargo test --lib reference`.
The descriptions use the terms of the [glossary](../internals/architecture.md#glossary).

## Broker settings

Give a setting as `--set name=value`, in the `--config` file, or in `KATOMIC_SET=name=value,…`.
[configuration.md](../configuration.md) describes the files, the units and changes at run time.
[setting-names.md](setting-names.md) lists the other names of Kafka and Redpanda, and
[security-settings.md](security-settings.md) the settings of TLS, SASL and ACLs.

A running node applies the settings marked "reload" when it [reloads its file](../operations.md).
Those marked "cluster" can be set for all nodes at once while they run. The others need a restart.

| name | default | at run time | description |
|---|---|---|---|
"#;

const TOPIC_INTRODUCTION: &str = r#"
## Topic settings

Give a setting as `--config name=value` to `katomic topic create` or to Kafka's tools.
"No effect" marks a Kafka setting that is accepted only for compatibility.

| name | default | values | description |
|---|---|---|---|
"#;

const GROUP_INTRODUCTION: &str = r#"
## Group settings

Give a setting as `name=value` to [`katomic group config`](../groups.md#settings-of-one-group).
A name in brackets is the broker setting that supplies the default.
Broker settings with `min` or `max` in their names limit what a group may choose.

| name | default | values | description |
|---|---|---|---|
"#;

const NAMES_INTRODUCTION: &str = r#"# Kafka's and Redpanda's names

A test generates this page from the source: `GOLDEN_UPDATE=1 cargo test --lib reference`.

Look here for a setting of Kafka 3, Kafka 4 or Redpanda that is not in [settings.md](settings.md) or
[security-settings.md](security-settings.md). A name that ends in `*` is a prefix, and the first row that matches counts.

*Followed* means that Katomic applies the value, and *warning* that it warns instead. *Off* is `false`, `none` or
`disabled`. You can set any name that is not followed to an empty value or `null`.
"#;

/// Returns the doc comments of the fields of [`Settings`], by the setting name that each begins with.
fn field_docs() -> BTreeMap<String, String> {
    let (mut docs, mut text) = (BTreeMap::new(), String::new());
    for line in include_str!("settings/mod.rs").lines().map(str::trim) {
        if let Some(more) = line.strip_prefix("/// ") {
            text = format!("{text} {more}");
            continue;
        }
        let (name, rest) = text.trim().strip_prefix('`').and_then(|text| text.split_once('`')).unwrap_or_default();
        if line.starts_with("pub ") && !name.is_empty() {
            let rest = rest.trim_start_matches([':', ' ']);
            let mut letters = rest.chars();
            let first = letters.next().map(|first| first.to_uppercase().to_string()).unwrap_or_default();
            docs.insert(name.to_owned(), first + letters.as_str());
        }
        text.clear();
    }
    docs
}

fn documented(name: &str, docs: &BTreeMap<String, String>) -> String {
    let known = BROKER_SETTINGS.iter().find(|setting| setting.name == name).map(|setting| setting.documentation);
    let own = docs.get(name).filter(|text| !text.is_empty()).cloned();
    let text = own.or_else(|| known.map(str::to_owned)).unwrap_or_default();
    let of_groups = group::broker_names().find(|known| *known == name).and_then(broker_setting);
    match of_groups.map(values).filter(|range| !range.is_empty()) {
        Some(range) => format!("{text} Range: {range}."),
        None => text,
    }
}

fn values(setting: &Setting) -> String {
    match setting.valid {
        Valid::Any => String::new(),
        Valid::AtLeast(least) => format!("≥ {least}"),
        Valid::Between(least, most) => format!("{least} to {most}"),
        Valid::Ratio => "0 to 1".to_owned(),
        Valid::OneOf(known) => known.join(", "),
        Valid::Replicas => "`partition:broker,…` or `*`".to_owned(),
    }
}

fn is_reloaded(running: &Settings, name: &str) -> bool {
    let (mut new, value) = (running.clone(), running.another(name));
    new.set(name, &value).expect("it is in range");
    running.reloaded(&new).get(name) == Some(value)
}

fn reference() -> String {
    let mut out = BROKER_INTRODUCTION.to_owned();
    let (dev, production) = (Settings::for_mode(Mode::Dev), Settings::for_mode(Mode::Production).all());
    let docs = field_docs();
    for name in Settings::names() {
        let default = dev.get(name);
        let other = production.get(name).filter(|value| Some(*value) != default.as_ref());
        let other = other.map(|value| format!(", or {value} with `--mode production`")).unwrap_or_default();
        let default = default.as_deref().or(broker_setting(name).and_then(|of| of.default)).unwrap_or("none");
        let ways = [("reload", is_reloaded(&dev, name)), ("cluster", changeable().any(|known| known == name))];
        let reload = ways.iter().filter(|(_, is_so)| *is_so).map(|(way, _)| *way).collect::<Vec<_>>().join(", ");
        let _ = writeln!(out, "| `{name}` | {default}{other} | {reload} | {} |", documented(name, &docs));
    }
    out += TOPIC_INTRODUCTION;
    for setting in TOPIC_SETTINGS {
        let default = setting.default.filter(|default| !default.is_empty()).unwrap_or("none");
        let _ = writeln!(out, "| `{}` | {default} | {} | {} |", setting.name, values(setting), setting.documentation);
    }
    out + GROUP_INTRODUCTION + &GROUP_SETTINGS.iter().map(group_row).collect::<String>()
}

fn group_row(setting: &Setting) -> String {
    let of_broker = |name: &str| broker_setting(name).and_then(|it| it.default).expect("it has a default");
    let bounds = || group::bound_names(setting.name).map(|name| of_broker(&name)).join(" to ");
    let (default, values) = match setting.broker_name {
        Some(name) => (format!("{} (`{name}`)", of_broker(name)), bounds()),
        None => (setting.default.filter(|it| !it.is_empty()).unwrap_or("none").to_owned(), values(setting)),
    };
    format!("| `{}` | {default} | {values} | {} |\n", setting.name, setting.documentation)
}

fn names_table(title: &str, table: &[Row]) -> String {
    let mut out = format!("\n## {title}\n\n| names | treatment |\n|---|---|\n");
    let quoted = |words: &str| words.split_whitespace().map(|word| format!("`{word}`")).collect::<Vec<_>>().join(", ");
    let unless = |values: &str| match values {
        "" => String::new(),
        OFF => " unless off".to_owned(),
        _ => format!(" except for {}", quoted(values)),
    };
    for (names, meaning) in table {
        let treatment = match meaning {
            Meaning::Alias(own) => format!("Followed as `{own}`."),
            Meaning::InSeconds(own) => format!("Followed as `{own}`, rounded up."),
            Meaning::Flag(flag) => format!("Followed as `{flag}`."),
            Meaning::Holds(reason) => format!("Accepted: {reason}."),
            Meaning::Needs(values, reason) => format!("Refused{}: {reason}.", unless(values)),
            Meaning::Prefers(values, reason) => format!("Warning{}: {reason}.", unless(values)),
            Meaning::NeedsInProduction(values, reason) => {
                format!("Refused in production mode, and otherwise a warning{}: {reason}.", unless(values))
            }
            Meaning::Security => "Followed as in [security-settings.md](security-settings.md), or else refused unless \
                                  turned off."
                .to_owned(),
        };
        let _ = writeln!(out, "| {} | {treatment} |", quoted(names));
    }
    out
}

#[test]
fn the_settings_reference_pages_match_the_source() {
    let names =
        [NAMES_INTRODUCTION, &names_table("Nodes and clusters", BROKER_NAMES), &names_table("Topics", TOPIC_NAMES)];
    for (page, reference) in [("settings.md", reference()), ("setting-names.md", names.concat())] {
        let path = format!("{}/docs/reference/{page}", env!("CARGO_MANIFEST_DIR"));
        assert!(!reference.contains("|  |\n"), "a setting has no description:\n{reference}");
        if std::env::var("GOLDEN_UPDATE").is_ok_and(|value| value == "1") {
            std::fs::write(&path, &reference).expect("it can be written");
        }
        let written = std::fs::read_to_string(path).expect("it is there");
        assert!(
            written == reference,
            "docs/reference/{page} is out of date: GOLDEN_UPDATE=1 cargo test --lib reference"
        );
    }
}

#[test]
fn every_kafka_and_redpanda_broker_setting_name_is_classified() {
    let all: Vec<&str> = super::cluster::known_names().collect();
    let is_known = |name: &str| Settings::is_known(name) || names::meaning(BROKER_NAMES, name).is_some();
    let missing: Vec<_> = all.iter().filter(|name| !is_known(name)).collect();
    assert!(all.len() > 800 && missing.is_empty(), "src/types/settings/names/broker.rs lacks {missing:?}");
}

#[test]
fn describe_configs_lists_every_setting_that_can_be_set() {
    let is_described = |name: &str| BROKER_SETTINGS.iter().any(|setting| setting.name == name);
    let missing: Vec<_> = Settings::names().filter(|name| !is_described(name)).collect();
    assert!(missing.is_empty(), "src/types/settings/broker_table/mod.rs lacks {missing:?}");
}
