//! Reads and writes a setting by its name, as text.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use super::{Settings, TABLE};
use crate::config::{ConfigError, boolean};
use Place::{Flag, Int, Long, OneOf, Text, Unset};

impl Settings {
    /// Changes one setting.
    ///
    /// # Errors
    /// If there is no such setting or the value is not of its type or range.
    pub fn set(&mut self, key: &str, value: &str) -> Result<(), ConfigError> {
        if self.security.set(key, value) {
            return Ok(());
        }
        match self.place(key).ok_or_else(|| ConfigError::UnknownKey { key: key.into() })? {
            Flag(place) => {
                *place = boolean::parse(value).ok_or_else(|| ConfigError::bad(key, value, "true or false"))?
            }
            Int(place, range) => *place = integer(key, value, range)? as i32,
            Long(place, range) => *place = integer(key, value, range)?,
            Unset(place, range) => *place = Some(integer(key, value, range)?),
            Text(place, bytes) if bytes.contains(&value.len()) => *place = value.to_owned(),
            Text(_, bytes) => {
                let expected = format!("{} to {} bytes long", bytes.start(), bytes.end());
                return Err(ConfigError::bad(key, value, &expected));
            }
            OneOf(place, values) => {
                let known = values.iter().find(|known| **known == value);
                *place = known.ok_or_else(|| ConfigError::bad(key, value, &values.join(" or ")))?;
            }
        }
        Ok(())
    }

    /// Returns one setting as text, or `None` if the name is unknown or the setting has no value.
    pub fn get(&self, key: &str) -> Option<String> {
        let mut copy = self.clone();
        Some(match copy.place(key)? {
            Flag(place) => place.to_string(),
            Int(place, _) => place.to_string(),
            Long(place, _) => place.to_string(),
            Unset(place, _) => place.as_ref()?.to_string(),
            Text(place, _) => place.clone(),
            OneOf(place, _) => (*place).to_owned(),
        })
    }

    /// Returns all settings that have a value, as text.
    pub fn all(&self) -> BTreeMap<String, String> {
        TABLE.iter().filter_map(|(name, _)| Some(((*name).to_owned(), self.get(name)?))).collect()
    }

    /// Returns the names of all settings, including those without a value.
    pub fn names() -> impl Iterator<Item = &'static str> {
        TABLE.iter().map(|(name, _)| *name)
    }

    pub(super) fn place(&mut self, key: &str) -> Option<Place<'_>> {
        let (_, place) = TABLE.iter().find(|(name, _)| *name == key)?;
        Some(place(self))
    }
}

/// A reference to a setting's field, with its type and valid range.
pub(super) enum Place<'a> {
    Flag(&'a mut bool),
    Int(&'a mut i32, RangeInclusive<i64>),
    Long(&'a mut i64, RangeInclusive<i64>),
    /// A number without a default.
    Unset(&'a mut Option<i64>, RangeInclusive<i64>),
    /// Text with a length in this range of bytes.
    Text(&'a mut String, RangeInclusive<usize>),
    OneOf(&'a mut &'static str, &'static [&'static str]),
}

fn integer(key: &str, value: &str, range: RangeInclusive<i64>) -> Result<i64, ConfigError> {
    let expected = || format!("a whole number from {} to {}", range.start(), range.end());
    match value.parse() {
        Ok(number) if range.contains(&number) => Ok(number),
        _ => Err(ConfigError::bad(key, value, &expected())),
    }
}
