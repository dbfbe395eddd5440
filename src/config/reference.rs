//! The reference of all settings, `docs/settings.md`, is written from the tables: this test says when it is out of date.

use std::collections::BTreeMap;
use std::fmt::Write;

use super::Mode;
use super::settings::Settings;
use crate::types::settings::{BROKER_SETTINGS, Setting, TOPIC_SETTINGS, Valid};

/// What the fields of [`Settings`] say of themselves, by the name of the setting that each begins with.
fn told() -> BTreeMap<String, String> {
    let (mut told, mut text) = (BTreeMap::new(), String::new());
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
            told.insert(name.to_owned(), first + letters.as_str());
        }
        text.clear();
    }
    told
}

fn documented(name: &str, told: &BTreeMap<String, String>) -> String {
    let known = BROKER_SETTINGS.iter().find(|setting| setting.name == name).map(|setting| setting.documentation);
    let own = told.get(name).filter(|text| !text.is_empty()).cloned();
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
    let mut out = String::from(
        "# Settings\n\nWritten by a test from the tables in the source (`GOLDEN_UPDATE=1 cargo test --lib reference`).\n\n\
         ## Of a node\n\n`--set name=value`, `[set]` in the file of `--config`, or `KATOMIC_SET=name=value,…`. Other names are refused at start.\n\n\
         Those marked under «reload» are taken over while the node runs when its file is [read again](operations.md#change-its-settings); the others \
         wait for a restart.\n\n\
         | name | default | with `--mode production` | reload | |\n|---|---|---|---|---|\n",
    );
    let (dev, production) = (Settings::for_mode(Mode::Dev), Settings::for_mode(Mode::Production).all());
    let told = told();
    for name in Settings::names() {
        let default = dev.get(name);
        let other = production.get(name).filter(|value| Some(*value) != default.as_ref()).cloned().unwrap_or_default();
        let default = default.unwrap_or_else(|| "none".to_owned());
        let reload = if is_reloaded(&dev, name) { "yes" } else { "" };
        let _ = writeln!(out, "| `{name}` | {default} | {other} | {reload} | {} |", documented(name, &told));
    }
    out += "\n## Of a topic\n\nAs `--config name=value` of any tool that makes or changes topics.\n\n| name | default | values | |\n|---|---|---|---|\n";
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
    assert!(!reference.contains("|  |\n"), "a setting says nothing of itself:\n{reference}");
    if std::env::var("GOLDEN_UPDATE").is_ok_and(|value| value == "1") {
        std::fs::write(path, &reference).expect("it can be written");
    }
    let written = std::fs::read_to_string(path).expect("it is there");
    assert!(written == reference, "docs/settings.md is out of date: GOLDEN_UPDATE=1 cargo test --lib reference");
}

#[test]
fn describe_configs_tells_every_setting_that_can_be_set() {
    let is_told = |name: &str| BROKER_SETTINGS.iter().any(|setting| setting.name == name);
    let missing: Vec<_> = Settings::names().filter(|name| !is_told(name)).collect();
    assert!(missing.is_empty(), "src/types/settings/broker_table.rs lacks {missing:?}");
}
