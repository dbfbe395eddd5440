//! Generates `docs/settings.md` from the tables of settings and checks that it is current.

use std::collections::BTreeMap;
use std::fmt::Write;

use super::Mode;
use super::settings::Settings;
use crate::types::settings::{BROKER_SETTINGS, Setting, TOPIC_SETTINGS, Valid};

const BROKER_INTRODUCTION: &str = r#"# Settings

A test generates this page from the source: `GOLDEN_UPDATE=1 cargo test --lib reference`.
The descriptions use the terms of the [glossary](architecture.md#glossary).

## Broker settings

Give a setting as `--set name=value`, under `[set]` in the `--config` file, or in `KATOMIC_SET=name=value,…`.
An unknown name stops the start. [cli.md](cli.md#run-a-node) lists the other flags, and
[security-settings.md](security-settings.md) the settings of TLS, SASL and ACLs.

A running node applies the settings marked "reload" when it [reloads its file](operations.md).
The others need a restart.

| name | default | with `--mode production` | reload | description |
|---|---|---|---|---|
"#;

const TOPIC_INTRODUCTION: &str = r#"
## Topic settings

Give a setting as `--config name=value` to `katomic topic create` or to Kafka's tools.
"Accepted" marks a Kafka setting that can be set but has no effect.

| name | default | values | description |
|---|---|---|---|
"#;

/// Returns the doc comments of the fields of [`Settings`], by the setting name that each begins with.
fn field_docs() -> BTreeMap<String, String> {
    let (mut docs, mut text) = (BTreeMap::new(), String::new());
    for line in include_str!("settings.rs").lines().map(str::trim) {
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
    own.or_else(|| known.map(str::to_owned)).unwrap_or_default()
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
        let other = production.get(name).filter(|value| Some(*value) != default.as_ref()).cloned().unwrap_or_default();
        let default = default.unwrap_or_else(|| "none".to_owned());
        let reload = if is_reloaded(&dev, name) { "yes" } else { "" };
        let _ = writeln!(out, "| `{name}` | {default} | {other} | {reload} | {} |", documented(name, &docs));
    }
    out += TOPIC_INTRODUCTION;
    for setting in TOPIC_SETTINGS {
        let default = setting.default.filter(|default| !default.is_empty()).unwrap_or("none");
        let _ = writeln!(out, "| `{}` | {default} | {} | {} |", setting.name, values(setting), setting.documentation);
    }
    out
}

#[test]
fn the_reference_is_up_to_date() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/docs/settings.md");
    let reference = reference();
    assert!(!reference.contains("|  |\n"), "a setting has no description:\n{reference}");
    if std::env::var("GOLDEN_UPDATE").is_ok_and(|value| value == "1") {
        std::fs::write(path, &reference).expect("it can be written");
    }
    let written = std::fs::read_to_string(path).expect("it is there");
    assert!(written == reference, "docs/settings.md is out of date: GOLDEN_UPDATE=1 cargo test --lib reference");
}

#[test]
fn describe_configs_lists_every_setting_that_can_be_set() {
    let is_described = |name: &str| BROKER_SETTINGS.iter().any(|setting| setting.name == name);
    let missing: Vec<_> = Settings::names().filter(|name| !is_described(name)).collect();
    assert!(missing.is_empty(), "src/types/settings/broker_table.rs lacks {missing:?}");
}
