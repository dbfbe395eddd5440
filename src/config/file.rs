//! Reads a configuration file: Katomic's TOML or Kafka's `server.properties`. Redpanda's YAML is read by `cli`.

use std::io::Read;
use std::path::Path;

use serde::{Deserialize, Deserializer};

use super::settings::table::{HTTP_PROXY_ADDR, HTTP_PROXY_ADVERTISED, REGISTRY_ADDR};
use super::{Choices, ConfigError, SettingValue, blanks, kafka_file};
use crate::types::settings::names;

const FILE_BYTES_MAX: u64 = 1 << 20;

/// The keys of a TOML file outside `[set]`.
const KEYS: &str = "data_dir node_id kafka_addr advertise_kafka_addr rpc_addr advertise_rpc_addr admin_addr seeds rack \
                    mode unsafe_bypass_fsync log set pandaproxy_addr http_proxy_addr advertise_pandaproxy_addr \
                    schema_registry_addr";

/// Those that stand for a setting.
const SETTING_KEYS: [(&str, &str); 4] = [
    ("schema_registry_addr", REGISTRY_ADDR),
    ("pandaproxy_addr", HTTP_PROXY_ADDR),
    ("http_proxy_addr", HTTP_PROXY_ADDR),
    ("advertise_pandaproxy_addr", HTTP_PROXY_ADVERTISED),
];

/// Returns the text of a file as editors save it: in UTF-8, with or without a byte order mark, or in UTF-16 with one.
/// Invalid bytes become U+FFFD, which [`blanks`] refuses outside comments.
///
/// # Errors
/// If it cannot be read, or is larger than 1 MiB.
pub(crate) fn read_text(path: &Path) -> std::io::Result<String> {
    let mut bytes = Vec::new();
    if std::fs::File::open(path)?.take(FILE_BYTES_MAX).read_to_end(&mut bytes)? as u64 == FILE_BYTES_MAX {
        return Err(std::io::Error::other("larger than 1 MiB"));
    }
    Ok(encoding_rs::UTF_8.decode(&bytes).0.into_owned())
}

/// Returns whether a file's name ends in one of these extensions, in any letter case.
pub(crate) fn has_extension(path: &Path, any: &[&str]) -> bool {
    path.extension().is_some_and(|end| any.iter().any(|known| end.eq_ignore_ascii_case(known)))
}

/// Replaces lists and fractions by their text, which is how settings take them.
fn flatten(value: &mut toml::Value) {
    let text = |value: &toml::Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    match value {
        toml::Value::Table(table) => table.iter_mut().for_each(|(_, value)| flatten(value)),
        toml::Value::Array(items) => *value = items.iter().map(text).collect::<Vec<_>>().join(",").into(),
        toml::Value::Float(_) => *value = text(value).into(),
        _ => {}
    }
}

fn parse_syntax<T: serde::de::DeserializeOwned>(text: &str) -> Result<T, String> {
    // The parser's own text quotes the line, which may hold a secret.
    toml::from_str(text).map_err(|error: toml::de::Error| {
        let before = error.span().and_then(|span| text.get(..span.start)).unwrap_or_default();
        format!("TOML parse error at line {}: {}", before.split('\n').count(), error.message())
    })
}

/// Parses a TOML file. `unknown` gets a message for each key that is left out.
fn parse_toml(text: &str, unknown: &mut Vec<String>) -> Result<Choices, String> {
    blanks::check(text, parse_syntax)?;
    let mut table: toml::Table = parse_syntax(text)?;
    let explain = |key: &String| match names::nearest(key, KEYS.split_whitespace()) {
        Some(near) => format!("unknown field `{key}`; did you mean `{near}`?"),
        None => format!("unknown field `{key}`; settings belong under [set]"),
    };
    let is_known = |key: &str| KEYS.split_whitespace().any(|known| known == key);
    unknown.extend(table.keys().filter(|key| !is_known(key)).map(explain));
    table.retain(|key, _| is_known(key));
    table.iter_mut().for_each(|(_, value)| flatten(value));
    for (key, setting) in SETTING_KEYS {
        if let Some(value) = table.remove(key)
            && let Some(set) = table.entry("set").or_insert(toml::Table::new().into()).as_table_mut()
            && set.insert(setting.to_owned(), value).is_some()
        {
            return Err(format!("`{key}` is given twice, also under another name"));
        }
    }
    table.try_into().map_err(|error: toml::de::Error| error.to_string())
}

/// Reads a mode as the flag does.
pub(super) fn mode<'de, D: Deserializer<'de>>(from: D) -> Result<Option<super::Mode>, D::Error> {
    Option::<String>::deserialize(from)?.map(|text| text.parse().map_err(serde::de::Error::custom)).transpose()
}

impl Choices {
    /// Reads a file: Kafka's properties if its name ends in `.properties`, and otherwise TOML.
    ///
    /// # Errors
    /// If it cannot be read, is not TOML, or has an unknown key.
    #[cfg(test)]
    pub fn from_file(path: &Path) -> Result<Self, ConfigError> {
        let mut problems = Vec::new();
        let choices = Self::read(path, &mut problems)?;
        ConfigError::of_all(problems).map_or(Ok(choices), Err)
    }

    /// Reads a file, and adds its unknown keys to `problems`.
    pub(crate) fn read(path: &Path, problems: &mut Vec<ConfigError>) -> Result<Self, ConfigError> {
        let failed = |reason: String| ConfigError::File { path: path.into(), reason };
        let text = read_text(path).map_err(|error| failed(error.to_string()))?;
        if has_extension(path, &["properties"]) {
            kafka_file::check_blanks(&text).map_err(failed)?;
            let mut set = kafka_file::parse(&text);
            // Kafka reads an empty value as none.
            set.retain(|_, value| *value != SettingValue::Text(String::new()));
            return Ok(Self { set, ..Self::default() });
        }
        let mut unknown = Vec::new();
        let choices = parse_toml(&text, &mut unknown).map_err(failed);
        problems.extend(unknown.into_iter().map(failed));
        choices
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Config, Mode};

    fn from_toml(text: &str) -> Result<Choices, String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, text).unwrap();
        Choices::from_file(file.path()).map_err(|error| error.to_string())
    }

    #[test]
    fn a_toml_config_accepts_lists_fractions_and_mode_aliases() {
        let text = "seeds = ['a', 'b:1']\nmode = 'Prod'\n[set]\nlog.cleaner.min.cleanable.ratio = 0.25\n\
                    log.cleanup.policy = ['compact', 'delete']";
        let config = Config::resolve(&[from_toml(text).unwrap()]).unwrap();
        assert_eq!((config.seeds.len(), config.mode), (2, Mode::Production));
        let values = ["log.cleaner.min.cleanable.ratio", "log.cleanup.policy"].map(|name| config.settings.get(name));
        assert_eq!(values.map(Option::unwrap), ["0.25", "compact,delete"]);
        assert!(from_toml("datadir = 'x'").unwrap_err().contains("did you mean `data_dir`?"));
    }

    #[test]
    fn a_toml_syntax_error_gives_the_line_number_but_not_its_content() {
        let error = from_toml("[set]\nkatomic.store.secret.key = hunter2\n").unwrap_err();
        assert!(error.contains("at line 2: ") && !error.contains("hunter2"), "{error}");
    }

    #[test]
    fn a_misleading_blank_in_toml_or_properties_is_read_or_named() {
        let toml = "# a\u{a0}b\u{200b}\nmode = 'dev' # c\nseeds = ['a', 'b']\n[set]\n\"a.b\" = \"secret\"\n";
        let properties = "# a\u{a0}b\u{200b}\nbroker.rack = secret\n  node.id 1\nlog.dirs=/a\n";
        for (text, end) in [(toml, ".toml"), (properties, ".properties")] {
            let file = tempfile::NamedTempFile::with_suffix(end).unwrap();
            blanks::try_everywhere(text, |text| {
                std::fs::write(&file, text).unwrap();
                let read = Choices::from_file(file.path()).map_err(|error| error.to_string())?;
                Ok(format!("{:?}", (read.mode, read.seeds, read.set)))
            });
        }
        let rack = |value: &str| from_toml(&format!("\track = \"{value}\"")).unwrap().rack.unwrap();
        assert_eq!([rack("a\u{a0}b"), rack("a\\u200b"), rack("ه\u{200c}ا")], ["a\u{a0}b", "a\u{200b}", "ه\u{200c}ا"]);
    }

    #[test]
    fn a_config_file_is_utf8_or_utf16_apart_from_its_comments() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let utf16: Vec<u8> = "\u{feff}rack = 'é'\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in ["\u{feff}rack = 'é'\r\n".as_bytes(), b"# \xe9\nrack = '\xc3\xa9'", &utf16] {
            std::fs::write(file.path(), bytes).unwrap();
            assert_eq!(Choices::from_file(file.path()).unwrap().rack.as_deref(), Some("é"));
        }
        for (end, bytes) in [(".toml", &b"#\nrack = 'a\xe9'"[..]), (".properties", b"#\nbroker.r\xe4ck=a")] {
            let file = tempfile::NamedTempFile::with_suffix(end).unwrap();
            std::fs::write(&file, bytes).unwrap();
            let error = Choices::from_file(file.path()).unwrap_err().to_string();
            assert!(error.contains(end) && error.contains("line 2 is not UTF-8") && error.contains("iconv"), "{error}");
        }
    }

    #[test]
    fn the_sample_config_is_valid_with_every_setting_uncommented() {
        let sample = include_str!("../../docs/katomic.toml");
        assert_eq!(Config::resolve(&[from_toml(sample).unwrap()]), Config::resolve(&[]));
        let is_key = |line: &&str| line.starts_with(|first: char| first.is_ascii_lowercase() || first == '"');
        let lines = sample.lines().map(|line| line.strip_prefix('#').filter(is_key).unwrap_or(line));
        let config = Config::resolve(&[from_toml(&lines.collect::<Vec<_>>().join("\n")).unwrap()]).unwrap();
        assert_eq!((config.seeds.len(), config.settings.retention_ms()), (3, 7 * 24 * 3_600_000));
    }
}
