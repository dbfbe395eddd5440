//! Java's login configuration (JAAS), in which Kafka keeps the users of PLAIN.

use std::collections::BTreeMap;

use regex::Regex;

use super::given::{Reader, Secret};
use crate::config::kafka_file::unescaped;

pub(super) const SETTING: &str = "sasl.jaas.config";
const PLAIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule";
/// Their options only say how Kafka itself logs in.
const OTHER_MODULES: [&str; 3] = [
    "org.apache.kafka.common.security.scram.ScramLoginModule",
    "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule",
    "com.sun.security.auth.module.Krb5LoginModule",
];

/// Splits a text into words, strings with their quotes, and punctuation. Leaves the comments out.
fn tokens(text: &str) -> Vec<&str> {
    let token = r#"//.*|/\*(?s:.*?)\*/|("(?:\\.|[^"\\\n])*"|'(?:\\.|[^'\\\n])*'|[^\s=;{}"'/]+|\S)"#;
    let token = Regex::new(token).expect("the pattern is valid");
    token.captures_iter(text).filter_map(|found| Some(found.get(1)?.as_str())).collect()
}

fn unquoted(token: &str) -> Option<String> {
    let Some(rest) = token.strip_prefix(['"', '\'']) else { return Some(token.to_owned()) };
    Some(unescaped(rest.strip_suffix(['"', '\''])?))
}

/// Returns the settings that the broker's entries in a JAAS file stand for, or `None` if the file is malformed.
pub(crate) fn settings_of_file(text: &str) -> Option<Vec<(String, String)>> {
    let mut settings = Vec::new();
    for entry in tokens(text).split_inclusive(|token| *token == "}") {
        match entry.strip_prefix(&[";"]).unwrap_or(entry) {
            [] => {}
            ["KafkaServer", "{", modules @ .., "}"] => settings.push((SETTING.to_owned(), modules.join(" "))),
            [name, "{", modules @ .., "}"] => settings.extend(
                name.strip_suffix(".KafkaServer")
                    .map(|of| (format!("listener.name.{of}.{SETTING}"), modules.join(" "))),
            ),
            _ => return None,
        }
    }
    Some(settings)
}

/// Returns the value of the setting that has these users for PLAIN.
pub(crate) fn with_users<'a>(users: impl Iterator<Item = (&'a str, &'a str)>) -> String {
    let escaped = |text: &str| text.replace('\\', r"\\").replace('"', r#"\""#);
    let options: Vec<_> = users.map(|(name, it)| format!(r#""user_{}"="{}""#, escaped(name), escaped(it))).collect();
    format!("{PLAIN} required {};", options.join(" "))
}

/// Returns the user and the password in a client's value of the setting.
pub(super) fn client_login(text: &str) -> Option<(String, Secret)> {
    let tokens = tokens(text);
    let option = |name: &str| unquoted(tokens.windows(3).find(|it| it[0] == name && it[1] == "=")?[2]);
    Some((option("username")?, Secret(option("password")?)))
}

/// Returns the users that a value of the setting has for PLAIN, or `None` if it is malformed or needs another class.
fn parse(text: &str) -> Option<BTreeMap<String, Secret>> {
    let mut users = BTreeMap::new();
    for module in tokens(text).split(|token| *token == ";").filter(|module| !module.is_empty()) {
        let [class, _control_flag, options @ ..] = module else { return None };
        if *class != PLAIN && !OTHER_MODULES.contains(class) {
            return None;
        }
        for option in options.chunks(3) {
            let [name, "=", value] = option else { return None };
            if let Some(user) = unquoted(name)?.strip_prefix("user_").filter(|_| *class == PLAIN) {
                // Java would put a variable's value there. As it stands, it would be a password that anyone can guess.
                users.insert(user.to_owned(), Secret(unquoted(value).filter(|it| !it.contains("${"))?));
            }
        }
    }
    Some(users)
}

/// Checks a listener's JAAS configurations, and returns the users of the most specific one that has any.
pub(super) fn plain_users(from: Reader<'_>) -> BTreeMap<String, Secret> {
    let expected =
        r#"one of Kafka's own login modules, such as …PlainLoginModule required user_ann="pw"; without ${…}"#;
    // Kafka's images copy a variable into a properties file, so it may have that format's backslashes.
    let read = |text: &str| parse(text).or_else(|| parse(&unescaped(text)));
    let all = from.all(SETTING).into_iter().filter_map(|(key, text)| from.on("").need(read(text), key, expected));
    all.reduce(|first, next| if first.is_empty() { next } else { first }).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_users_of_the_brokers_entry_are_read_without_those_in_comments() {
        let file = format!(
            "/* {{ */ KafkaServer {{\r\n {PLAIN} required username=\"x\" // user_old=\"1\"\r\n \
             user_ann = \"a;}}//\\\"\" user_b-2=plain;\r\n}};\r\nKafkaClient {{ {PLAIN} required user_c=\"c\"; }}; Client {{}};"
        );
        let [(name, value)] = &settings_of_file(&file).unwrap()[..] else { panic!("there is one") };
        let users = [("ann", "a;}//\""), ("b-2", "plain")].map(|(name, it)| (name.to_owned(), Secret(it.to_owned())));
        assert_eq!((name.as_str(), parse(value)), (SETTING, Some(users.into())));
        for bad in ["user_a", "user_a=\"open", "user_a=\"${PASSWORD}\"", "; com.example.Ldap required"] {
            assert_eq!(parse(&format!("{PLAIN} required {bad};")), None, "{bad}");
        }
        assert_eq!(settings_of_file("KafkaServer {"), None);
    }
}
