//! What the names of Kafka 3, Kafka 4 and Redpanda mean here, where they are not settings of Katomic itself.
//!
//! A name is another name for a setting, or is accepted with a reason, or is refused with a reason. The tables are in
//! `broker` and `topic`, and `docs/reference/setting-names.md` is generated from them.

mod broker;
mod topic;

pub(crate) use broker::BROKER_NAMES;
pub(crate) use topic::TOPIC_NAMES;

use strsim::osa_distance;

use super::units;

/// What a name means.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Meaning {
    /// Another name for this setting.
    Alias(&'static str),
    /// Another name for this setting, in seconds where the setting counts minutes.
    InSeconds(&'static str),
    /// Another name for this flag of `katomic serve`.
    Flag(&'static str),
    /// Any value is accepted, for this reason.
    Holds(&'static str),
    /// These values are accepted, and any other is refused, for this reason.
    Needs(&'static str, &'static str),
    /// These values are accepted. Any other has no effect, for this reason, and causes a warning.
    Prefers(&'static str, &'static str),
    /// Like `Needs` in production mode, and like `Prefers` in the others.
    NeedsInProduction(&'static str, &'static str),
    /// A security setting that Katomic does not have in this form. It is accepted only if it is turned off.
    Security,
}

/// Names, separated by white space, and their meaning. A name that ends in `*` is a prefix. The first match counts.
pub(crate) type Row = (&'static str, Meaning);

/// The values that turn a feature off.
pub(crate) const OFF: &str = "false none disabled";

/// Why a security setting is refused.
pub(crate) const SECURITY: &str = "Katomic has no such security setting, or takes it only at start, from Redpanda's \
                                   files or as --set redpanda.NAME (docs/reference/security-settings.md)";

/// Why a name that changes nothing is accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Accepted {
    /// What it asks for is already so.
    Holds(&'static str),
    /// What it asks for does not happen, but no data and no protection depends on it.
    NoEffect(&'static str),
}

/// Returns a name in the form of the tables.
pub(crate) fn normalized(name: &str) -> String {
    name.trim().to_ascii_lowercase()
}

/// Returns whether a value says that there is no value.
pub(crate) fn is_null(value: &str) -> bool {
    value.trim().eq_ignore_ascii_case("null")
}

/// Returns the meaning of a normalized name.
pub(crate) fn meaning(table: &[Row], name: &str) -> Option<Meaning> {
    table.iter().find(|(names, _)| is_among(names, name)).map(|(_, meaning)| *meaning)
}

/// Returns whether a list of names and prefixes, as in a [`Row`], has a name.
pub(crate) fn is_among(names: &str, name: &str) -> bool {
    names.split_whitespace().any(|known| known.strip_suffix('*').map_or(known == name, |it| name.starts_with(it)))
}

/// Returns a setting under Katomic's name, if `name` is an alias, and otherwise under its normalized name.
pub(crate) fn renamed(table: &[Row], name: &str, value: &str) -> (String, String) {
    let name = normalized(name);
    match meaning(table, &name) {
        Some(Meaning::Alias(own)) => (own.to_owned(), value.to_owned()),
        Some(Meaning::InSeconds(own)) => {
            let seconds = units::number(&name, value).and_then(|seconds| u64::try_from(seconds).ok());
            (own.to_owned(), seconds.map_or_else(|| value.to_owned(), |seconds| seconds.div_ceil(60).to_string()))
        }
        _ => (name, value.to_owned()),
    }
}

impl Meaning {
    /// Checks the value of a name that is not followed.
    ///
    /// # Errors
    /// The reason why it is refused.
    pub(crate) fn accepts(self, value: &str) -> Result<Accepted, String> {
        let is_among = |values: &str| {
            let value = value.trim().trim_matches(['[', ']', '{', '}']);
            value.is_empty() || is_null(value) || values.split(' ').any(|known| known.eq_ignore_ascii_case(value))
        };
        match self {
            Self::Holds(reason) => Ok(Accepted::Holds(reason)),
            Self::Needs(values, reason) | Self::Prefers(values, reason) | Self::NeedsInProduction(values, reason)
                if is_among(values) =>
            {
                Ok(Accepted::Holds(reason))
            }
            Self::Prefers(_, reason) | Self::NeedsInProduction(_, reason) => Ok(Accepted::NoEffect(reason)),
            Self::Security if is_among(OFF) => Ok(Accepted::Holds("it is turned off")),
            Self::Needs(_, reason) => Err(reason.to_owned()),
            Self::Security => Err(SECURITY.to_owned()),
            Self::Flag(flag) => Err(format!("it is given when a node starts, as {flag}")),
            Self::Alias(own) | Self::InSeconds(own) => Err(format!("it is called {own} here")),
        }
    }
}

/// Returns the names of a table, without the prefixes.
pub(crate) fn all(table: &'static [Row]) -> impl Iterator<Item = &'static str> {
    table.iter().flat_map(|(names, _)| names.split_whitespace()).filter(|name| !name.ends_with('*'))
}

/// Returns the known name that `name` is probably a mistyping of. `.`, `_` and `-` count as the same letter.
pub(crate) fn nearest<'a>(name: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let plain = |name: &str| name.to_ascii_lowercase().replace(['_', '-'], ".");
    let letters = |name: &str| name.bytes().filter(u8::is_ascii_alphabetic).fold(0_u32, |set, it| set | 1 << (it % 32));
    let (most, own) = ((name.len() / 6).clamp(1, 3), letters(name));
    // The distance takes quadratic time. One edit changes the length by one, and the set of letters by two.
    let may_be_near = |known: &&str| {
        known.len().abs_diff(name.len()) <= most && (letters(known) ^ own).count_ones() as usize <= 2 * most
    };
    // Of two spellings of one name, the one with the same separators is nearer.
    let distances = |known: &str| (osa_distance(&plain(name), &plain(known)), osa_distance(name, known));
    known.into_iter().filter(may_be_near).min_by_key(|known| distances(known)).filter(|it| distances(it).0 <= most)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::settings::{broker_setting, topic_setting};

    #[test]
    fn no_setting_name_is_shadowed_by_an_earlier_table_row() {
        for table in [BROKER_NAMES, TOPIC_NAMES] {
            for (names, expected) in table {
                for name in names.split_whitespace() {
                    assert_eq!(meaning(table, &name.replace('*', "x")), Some(*expected), "{name} is hidden");
                }
            }
        }
    }

    #[test]
    fn every_setting_alias_points_to_an_existing_setting() {
        for (names, meaning) in BROKER_NAMES {
            if let Meaning::Alias(own) | Meaning::InSeconds(own) = meaning {
                assert!(broker_setting(own).is_some() || *own == "max.connection.creation.rate", "{names}");
            }
        }
        for (names, meaning) in TOPIC_NAMES {
            assert!(!matches!(meaning, Meaning::Alias(own) if topic_setting(own).is_none()), "{names}");
        }
    }

    #[test]
    fn group_offset_retention_sec_is_rounded_up_to_minutes() {
        let minutes = |seconds| renamed(BROKER_NAMES, "Group_Offset_Retention_Sec", seconds).1;
        assert_eq!([minutes("61"), minutes("2h"), minutes("null")], ["2", "120", "null"]);
    }

    #[test]
    fn only_a_nearly_correct_setting_name_gets_a_suggestion() {
        let known = ["num.partitions", "log.retention.ms"];
        assert_eq!(nearest("num.partition", known), Some("num.partitions"));
        assert_eq!(nearest("LOG_RETENTOIN_MS", known), Some("log.retention.ms"));
        assert_eq!(nearest("no.such.setting", known), None);
    }
}
