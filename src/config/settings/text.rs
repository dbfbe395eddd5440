//! Reads and writes a setting by its name, as text.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use super::Settings;
use super::other_names::default_names;
use super::table::rows;
use crate::config::leader_preference::{self, LeaderPreference};
use crate::config::{ConfigError, boolean};
use crate::types::settings::names::{self, Accepted, BROKER_NAMES};
use crate::types::settings::whole_number;
use crate::types::trees::CollectTree;
use Place::{Auto, Flag, Int, Limit, Long, OneOf, Racks, Secret, Text, Unset};

impl Settings {
    /// Changes one setting, by Katomic's, Kafka's or Redpanda's name. Units, letter case and spaces are forgiven.
    ///
    /// # Errors
    /// If there is no such setting or the value is not of its type or range.
    pub fn set(&mut self, key: &str, value: &str) -> Result<(), ConfigError> {
        let key = key.trim().strip_prefix("redpanda.").unwrap_or(key);
        if let Some(reason) = Self::reason_to_skip(key, value) {
            self.others.unfollowed.insert(names::normalized(key), Accepted::NoEffect(reason));
            return Ok(());
        }
        let (key, value) = &names::renamed(BROKER_NAMES, key, value);
        self.others.given_retention.extend(crate::config::retention::name_of(key));
        if (Self::is_reset(key, value) && Self::is_known(key)) || self.security.set(key, value) {
            return Ok(());
        }
        let Some(place) = self.place(key) else { return self.set_other(key, value) };
        match place {
            Flag(place) => {
                *place = boolean::parse(value).ok_or_else(|| ConfigError::bad(key, value, "true or false"))?
            }
            Auto(place) if value.trim().eq_ignore_ascii_case("auto") => *place = None,
            Auto(place) => {
                *place = Some(boolean::parse(value).ok_or_else(|| ConfigError::bad(key, value, "auto, true or false"))?)
            }
            Int(place, range) => *place = integer(key, value, range)? as i32,
            Long(place, range) => *place = integer(key, value, range)?,
            Limit(place, range) => {
                let expected = format!("-1 for no limit, or at least {}", range.start());
                let limit = whole_number(key, value).filter(|limit| *limit == -1 || range.contains(limit));
                *place = limit.ok_or_else(|| ConfigError::bad(key, value, &expected))?;
            }
            Unset(place, range) => *place = Some(integer(key, value, range)?),
            Text(place, bytes) if bytes.contains(&value.len()) => *place = value.to_owned(),
            Text(_, bytes) => {
                let expected = format!("{} to {} bytes long", bytes.start(), bytes.end());
                return Err(ConfigError::bad(key, value, &expected));
            }
            Racks(place) => {
                let preference = LeaderPreference::parse(value);
                *place = preference.ok_or_else(|| ConfigError::bad(key, value, leader_preference::EXPECTED))?;
            }
            Secret(place) => *place = value.trim().to_owned(),
            OneOf(place, values) => {
                let known = values.iter().find(|known| known.eq_ignore_ascii_case(value.trim()));
                *place = known.ok_or_else(|| ConfigError::bad(key, value, &values.join(" or ")))?;
            }
        }
        Ok(())
    }

    /// Returns one setting as text, or `None` if the name is unknown or the setting is secret or has no value.
    pub fn get(&self, key: &str) -> Option<String> {
        let mut copy = self.clone();
        let Some(place) = copy.place(key) else { return self.others.defaults.get(key).cloned() };
        Some(match place {
            Flag(place) => place.to_string(),
            Auto(place) => place.map_or_else(|| "auto".to_owned(), |flag| flag.to_string()),
            Int(place, _) => place.to_string(),
            Long(place, _) | Limit(place, _) => place.to_string(),
            Unset(place, _) => place.as_ref()?.to_string(),
            Text(place, _) => place.clone(),
            Racks(place) => place.to_string(),
            Secret(_) => return None,
            OneOf(place, _) => (*place).to_owned(),
        })
    }

    /// Returns all settings that have a value, as text.
    pub fn all(&self) -> BTreeMap<String, String> {
        Self::names().filter_map(|name| Some((name.to_owned(), self.get(name)?))).collect_tree()
    }

    /// Returns the names of all settings, including those without a value.
    pub fn names() -> impl Iterator<Item = &'static str> {
        rows().map(|(name, _)| *name).chain(default_names())
    }

    /// Returns whether a setting's value is never shown.
    pub(crate) fn is_secret(name: &str) -> bool {
        matches!(name, "katomic.store.access.key" | "katomic.store.secret.key" | "katomic.store.azure.shared.key")
    }

    pub(super) fn place(&mut self, key: &str) -> Option<Place<'_>> {
        let (_, place) = rows().find(|(name, _)| *name == key)?;
        Some(place(self))
    }
}

/// A reference to a setting's field, with its type and valid range.
pub(super) enum Place<'a> {
    Flag(&'a mut bool),
    /// A flag, or `auto`.
    Auto(&'a mut Option<bool>),
    Int(&'a mut i32, RangeInclusive<i64>),
    Long(&'a mut i64, RangeInclusive<i64>),
    /// A number in this range, or −1 for no limit.
    Limit(&'a mut i64, RangeInclusive<i64>),
    /// A number without a default.
    Unset(&'a mut Option<i64>, RangeInclusive<i64>),
    /// Text with a length in this range of bytes.
    Text(&'a mut String, RangeInclusive<usize>),
    Racks(&'a mut LeaderPreference),
    /// Text that can be set, but not read back.
    Secret(&'a mut String),
    OneOf(&'a mut &'static str, &'static [&'static str]),
}

fn integer(key: &str, value: &str, range: RangeInclusive<i64>) -> Result<i64, ConfigError> {
    let expected = || format!("a whole number from {} to {}", range.start(), range.end());
    match whole_number(key, value) {
        Some(number) if range.contains(&number) => Ok(number),
        _ => Err(ConfigError::bad(key, value, &expected())),
    }
}
