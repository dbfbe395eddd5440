//! `ssl.principal.mapping.rules`: turns a certificate's subject into a user name (KIP-371).

use fancy_regex::{Captures, Regex};

use super::given::Reader;
use super::java_pattern;

/// The rules, in the order in which they are tried.
#[derive(Clone, Debug)]
pub(crate) struct Mapping(Vec<Rule>);

/// Whose reading of the rules is meant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Dialect {
    /// Once the pattern matches the whole subject, each of its matches is replaced.
    Kafka,
    /// The whole subject is replaced.
    Redpanda,
    /// The whole subject is replaced, with Rust's patterns, in which `\w` matches every letter. Katomic 0.1 had that.
    Earlier,
}

#[derive(Clone, Debug)]
enum Rule {
    Default,
    Replace(Box<Replace>),
}

#[derive(Clone, Debug)]
struct Replace {
    pattern: Regex,
    /// Matches a whole subject.
    whole: Regex,
    /// `None` if [`Dialect::Earlier`] refuses the pattern.
    earlier: Option<Regex>,
    replacement: Vec<Piece>,
    case: fn(&str) -> String,
}

#[derive(Clone, Debug)]
enum Piece {
    Text(String),
    Group(usize),
    Named(String),
}

impl Default for Mapping {
    fn default() -> Self {
        Self(vec![Rule::Default])
    }
}

impl Replace {
    fn new(given: &str, replacement: &str, case: &str) -> Option<Self> {
        let whole = |pattern: &str| Regex::new(&format!(r"\A(?:{pattern})\z")).ok();
        // Compile each alone first: the wrapping group could make an invalid pattern valid.
        let earlier = regex::Regex::new(given).ok().and_then(|_| whole(given));
        let pattern = java_pattern::translate(given).and_then(|it| Regex::new(&it).ok()).or(earlier.clone())?;
        let piece = |found: regex::Captures<'_>| match [1, 2, 3].map(|at| found.get(at).map(|it| it.as_str())) {
            [Some(digit), ..] => Piece::Group(digit.parse().unwrap_or_default()),
            [_, Some(name), _] => name.parse().map_or_else(|_| Piece::Named(name.to_owned()), Piece::Group),
            [.., letter] => Piece::Text(letter.unwrap_or_default().to_owned()),
        };
        let pieces = regex::Regex::new(r"(?s)\$([0-9])|\$\{?(\w+)\}?|[\\$]?(.)").ok()?;
        let case = match case {
            "L" => str::to_lowercase,
            "U" => str::to_uppercase,
            _ => str::to_owned,
        };
        let replacement = pieces.captures_iter(replacement).map(piece).collect();
        Some(Self { whole: whole(pattern.as_str())?, pattern, earlier, replacement, case })
    }

    fn expand(&self, found: &Captures<'_, str>, dialect: Dialect) -> String {
        let text = |piece: &Piece| match piece {
            Piece::Text(text) => Some(text.clone()),
            Piece::Group(at) if *at >= found.len() && dialect == Dialect::Kafka => Some(format!("${at}")),
            Piece::Group(at) => Some(found.get(*at)?.as_str().to_owned()),
            Piece::Named(name) => Some(found.name(name)?.as_str().to_owned()),
        };
        self.replacement.iter().filter_map(text).collect()
    }

    /// Works as Java's `replaceAll`, for which an empty match may follow another match.
    fn replace_all(&self, subject: &str) -> Option<String> {
        let (mut out, mut copied, mut from) = (String::new(), 0, 0);
        while from <= subject.len()
            && let Some(found) = self.pattern.captures_from_pos(subject, from).ok()?
        {
            let range = found.get(0)?.range();
            out = out + subject.get(copied..range.start)? + &self.expand(&found, Dialect::Kafka);
            copied = range.end;
            from =
                copied + if range.is_empty() { subject[copied..].chars().next().map_or(1, char::len_utf8) } else { 0 };
        }
        Some(out + &subject[copied..])
    }
}

impl Mapping {
    pub(super) fn read(from: Reader<'_>, name: &str) -> Self {
        let parse = |text| from.need(Self::parse(text), name, "a list of RULE:pattern/replacement/[LU] or DEFAULT");
        from.text(name).and_then(parse).unwrap_or_default()
    }

    /// Parses rules of the forms `RULE:pattern/replacement/[L|U]` and `DEFAULT`, separated by commas.
    pub fn parse(mut text: &str) -> Option<Self> {
        let syntax = r"(?s)\A\s*(?:DEFAULT|RULE:((?:\\.|[^\\/])*)/((?:\\.|[^\\/])*)/([LU]?))\s*(?:,\s*|\z)";
        let (syntax, mut rules) = (regex::Regex::new(syntax).ok()?, Vec::new());
        while !text.is_empty() {
            let rule = syntax.captures(text)?;
            rules.push(match rule.get(1) {
                None => Rule::Default,
                Some(pattern) => Rule::Replace(Box::new(Replace::new(pattern.as_str(), &rule[2], &rule[3])?)),
            });
            text = &text[rule[0].len()..];
        }
        Some(Self(rules))
    }

    /// Returns whether every subject stays as it is.
    pub fn is_default(&self) -> bool {
        matches!(self.0.first(), Some(Rule::Default))
    }

    /// Returns the user name by the first rule that matches the whole subject.
    pub fn user(&self, subject: &str, dialect: Dialect) -> Option<String> {
        for rule in &self.0 {
            let Rule::Replace(rule) = rule else { return Some(subject.to_owned()) };
            let whole = if dialect == Dialect::Earlier { rule.earlier.as_ref()? } else { &rule.whole };
            if let Some(found) = whole.captures(subject).ok()? {
                let name =
                    if dialect == Dialect::Kafka { rule.replace_all(subject)? } else { rule.expand(&found, dialect) };
                return Some((rule.case)(&name)).filter(|name| !name.is_empty() || subject.is_empty());
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn principal_mapping_rules_give_the_same_names_as_kafka() {
        for line in include_str!("../../tls/samples/rules.txt").lines() {
            let [rules, subject, user] = line.split('\t').collect::<Vec<_>>()[..] else { panic!("{line}") };
            let found = Mapping::parse(rules).expect(rules).user(subject, Dialect::Kafka);
            assert_eq!(found.as_deref().unwrap_or("-"), user, "{line}");
        }
        let letters = Mapping::parse(r"RULE:CN=(\w+)/$1/").unwrap();
        assert_eq!(letters.user("CN=Jörg", Dialect::Earlier).as_deref(), Some("Jörg"));
    }

    #[test]
    fn the_first_matching_principal_mapping_rule_gives_the_user_name() {
        let rules = r"RULE:^CN=(.*?),OU=apps$/$1/, RULE:^CN=(\w+),O=a\/(\w+)$/$1_at\/$2/U,RULE:CN=(\w+)/$1/L ,DEFAULT";
        let mapping = Mapping::parse(rules).unwrap();
        for (subject, user) in
            [("CN=Ann,OU=apps", "Ann"), ("CN=bob,O=a/b", "BOB_AT/B"), ("CN=Eve", "eve"), ("CN=x,C=DE", "CN=x,C=DE")]
        {
            for dialect in [Dialect::Kafka, Dialect::Redpanda, Dialect::Earlier] {
                assert_eq!(mapping.user(subject, dialect).as_deref(), Some(user));
            }
        }
        assert_eq!(Mapping::parse("RULE:CN=(a)/$1/").unwrap().user("CN=a,O=b", Dialect::Kafka), None);
        for bad in ["RULE:(/x/", "RULE:a)(b/x/", "RULE:a/b", "CN", "DEFAULT DEFAULT"] {
            assert!(Mapping::parse(bad).is_none(), "{bad}");
        }
    }
}
