//! `ssl.principal.mapping.rules`: turns a certificate's subject into a user name (KIP-371).

use regex::Regex;

/// The rules, in the order in which they are tried.
#[derive(Clone, Debug)]
pub(crate) struct Mapping(Vec<Rule>);

#[derive(Clone, Debug)]
struct Rule {
    /// Matches a whole subject.
    pattern: Regex,
    replacement: String,
    case: fn(&str) -> String,
}

impl Mapping {
    /// Parses rules of the forms `RULE:pattern/replacement/[L|U]` and `DEFAULT`, separated by commas.
    pub fn parse(mut text: &str) -> Option<Self> {
        let syntax = r"(?s)\A\s*(?:DEFAULT|RULE:((?:\\.|[^\\/])*)/((?:\\.|[^\\/])*)/([LU]?))\s*(?:,\s*|\z)";
        let (syntax, special) = (Regex::new(syntax).ok()?, Regex::new(r"\\(.)|\$([0-9])").ok()?);
        let mut rules = Vec::new();
        while !text.is_empty() {
            let rule = syntax.captures(text)?;
            let part = |at, default| rule.get(at).map_or(default, |part: regex::Match<'_>| part.as_str());
            // Java escapes with a backslash, and ends a group's number at the first letter.
            let replacement = special.replace_all(part(2, "$0"), |found: &regex::Captures<'_>| match found.get(1) {
                Some(escaped) => escaped.as_str().replace('$', "$$"),
                None => format!("${{{}}}", &found[2]),
            });
            // Compile it alone first: the wrapping group could make an invalid pattern valid.
            let pattern = Regex::new(part(1, "(?s).*")).ok()?;
            let case = match part(3, "") {
                "L" => str::to_lowercase,
                "U" => str::to_uppercase,
                _ => str::to_owned,
            };
            let pattern = Regex::new(&format!(r"\A(?:{pattern})\z")).ok()?;
            rules.push(Rule { pattern, replacement: replacement.into_owned(), case });
            text = &text[rule[0].len()..];
        }
        Some(Self(rules))
    }

    /// Returns the user name by the first rule that matches the whole subject.
    pub fn user(&self, subject: &str) -> Option<String> {
        let rule = self.0.iter().find(|rule| rule.pattern.is_match(subject))?;
        Some((rule.case)(&rule.pattern.replace(subject, &rule.replacement))).filter(|name| !name.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_matching_rule_names_the_user() {
        let rules = r"RULE:^CN=(.*?),OU=apps$/$1/, RULE:^CN=(\w+),O=a\/(\w+)$/$1_at\/$2/U,RULE:CN=(\w+)/$1/L ,DEFAULT";
        let mapping = Mapping::parse(rules).unwrap();
        for (subject, user) in
            [("CN=Ann,OU=apps", "Ann"), ("CN=bob,O=a/b", "BOB_AT/B"), ("CN=Eve", "eve"), ("CN=x,C=DE", "CN=x,C=DE")]
        {
            assert_eq!(mapping.user(subject).as_deref(), Some(user));
        }
        assert_eq!(Mapping::parse("RULE:CN=(a)/$1/").unwrap().user("CN=a,O=b"), None);
        for bad in ["RULE:(/x/", "RULE:a)(b/x/", "RULE:a/b", "CN", "DEFAULT DEFAULT"] {
            assert!(Mapping::parse(bad).is_none(), "{bad}");
        }
    }
}
