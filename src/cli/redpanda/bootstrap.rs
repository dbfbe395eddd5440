//! Keeps the properties of `.bootstrap.yaml` in the data directory, because Redpanda needs that file only once.
//!
//! Without the file, all of them stay in effect. A changed file is followed, except where it would shorten retention or
//! drop a protection.

use std::io;
use std::path::Path;

use serde_json::{Map, Value};

use super::properties::{Properties, text};
use crate::config::settings::Settings;
use crate::config::{ConfigError, Mode, boolean, retention};
use crate::server::upkeep;

const FILE: &str = "bootstrap.json";
const PROTECTIONS: [&str; 3] = ["enable_sasl", "kafka_enable_authorization", "admin_api_require_auth"];

/// The bootstrap properties that are in effect.
#[derive(Debug, Default)]
pub(in crate::cli) struct Bootstrap {
    pub properties: Properties,
    /// Those whose value is not that of the file.
    pub kept: Vec<String>,
    is_saved: bool,
}

impl Bootstrap {
    /// Combines the properties of the file with those of earlier starts.
    pub fn read(of_file: Properties, data_dir: &Path) -> Result<Self, ConfigError> {
        let path = data_dir.join(FILE);
        let read = upkeep::load(&path);
        let earlier: Map<String, Value> =
            read.map_err(|error: io::Error| ConfigError::File { path, reason: error.to_string() })?.unwrap_or_default();
        let (is_missing, mut now, mut kept) = (of_file.0.is_empty(), of_file.0, Vec::new());
        for (name, value) in &earlier {
            if is_missing || is_weakened(name, value, &now) {
                let setting = retention_of(name, value).map(|(setting, _)| setting);
                now.retain(|name, value| {
                    is_missing || setting.is_none() || retention_of(name, value).map(|it| it.0) != setting
                });
                now.insert(name.clone(), value.clone());
                kept.push(name.clone());
            }
        }
        Ok(Self { is_saved: now == earlier, properties: Properties(now), kept })
    }

    /// Stores the properties durably. They may include the keys of the store.
    pub fn save(&self, data_dir: &Path) -> io::Result<()> {
        if self.is_saved { Ok(()) } else { upkeep::save(&data_dir.join(FILE), &self.properties.0) }
    }
}

/// Returns the setting for retention that a property stands for, with its value.
fn retention_of(name: &str, value: &Value) -> Option<(&'static str, String)> {
    let mut settings = Settings::for_mode(Mode::Production);
    settings.set(name, &super::properties::as_setting(value)).ok()?;
    settings.given_retention().pop_first()
}

fn is_weakened(name: &str, old: &Value, now: &Map<String, Value>) -> bool {
    let is_on = |value: &Value| boolean::parse(&text(value)) == Some(true);
    if let Some((setting, old)) = retention_of(name, old) {
        let new = now.iter().filter_map(|(name, value)| retention_of(name, value)).find(|(other, _)| *other == setting);
        return retention::keeps_less(&old, &new.map_or_else(|| retention::built_in(setting), |(_, value)| value));
    }
    // A login that stays needs someone who may use it.
    (PROTECTIONS.contains(&name) && is_on(old) && !now.get(name).is_some_and(is_on))
        || (name == "superusers" && !now.contains_key(name))
}
