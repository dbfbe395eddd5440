//! Turns the keywords of one subschema into rules. Annotations give none.

use std::collections::BTreeMap;

use super::drafts::Draft;
use super::{ANY, ARRAY, BOOLEAN, EVERY_TYPE, FRACTION, INTEGER, NULL, NUMBER, OBJECT, STRING, TYPE_NAMES};
use super::{Bound, Constant, Decimal, NodeId, Rule, Test, Types};
use crate::schemas::json::Json;

/// Each keyword that sets a bound, what it limits, and whether from above.
const BOUNDS: [(&str, Types, bool); 10] = [
    ("minimum", NUMBER, false),
    ("maximum", NUMBER, true),
    ("exclusiveMinimum", NUMBER, false),
    ("exclusiveMaximum", NUMBER, true),
    ("minLength", STRING, false),
    ("maxLength", STRING, true),
    ("minItems", ARRAY, false),
    ("maxItems", ARRAY, true),
    ("minProperties", OBJECT, false),
    ("maxProperties", OBJECT, true),
];

/// Without these, `unevaluatedProperties` and `unevaluatedItems` mean the same as the additional ones.
const EVALUATING: [&str; 9] =
    ["$ref", "$recursiveRef", "$dynamicRef", "allOf", "anyOf", "oneOf", "if", "dependentSchemas", "contains"];

/// The valid keywords of a subschema, each with its value and the subschemas in that.
#[derive(Default)]
pub(super) struct Keywords<'a>(BTreeMap<&'a str, (&'a Json, Vec<NodeId>)>);

impl<'a> Keywords<'a> {
    pub(super) fn insert(&mut self, keyword: &'a str, value: &'a Json, parts: Vec<NodeId>) {
        self.0.insert(keyword, (value, parts));
    }

    pub(super) fn value(&self, keyword: &str) -> Option<&'a Json> {
        self.0.get(keyword).map(|(value, _)| *value)
    }

    fn number(&self, keyword: &str) -> Option<Decimal> {
        self.value(keyword)?.number().map(Decimal::parse)
    }

    fn members(&self, keyword: &str) -> &'a [(String, Json)] {
        self.value(keyword).and_then(Json::members).unwrap_or(&[])
    }

    fn parts(&self, keyword: &str) -> &[NodeId] {
        self.0.get(keyword).map_or(&[], |(_, parts)| parts)
    }

    fn part(&self, keyword: &str) -> Option<NodeId> {
        self.parts(keyword).first().copied()
    }

    /// Returns the rules of the subschema `own`, except those of its references.
    pub(super) fn rules(&self, own: NodeId, draft: Draft) -> Vec<Rule> {
        let mut rules = Vec::new();
        if !self.0.is_empty() {
            self.scalars(&mut rules);
            self.objects(own, draft, &mut rules);
            self.arrays(own, &mut rules);
            self.combinations(&mut rules);
        }
        rules.shrink_to_fit();
        rules
    }

    fn scalars(&self, rules: &mut Vec<Rule>) {
        let mut add = |keyword, types, test| rules.push(Rule::new(keyword, types, test, Vec::new()));
        if let Some(value) = self.value("type") {
            let names = value.texts().unwrap_or_else(|| value.text().into_iter().collect());
            let named = TYPE_NAMES.iter().filter(|(name, _)| names.contains(name));
            add("type", EVERY_TYPE, Test::Type(named.fold(0, |all, (_, types)| all | types)));
        }
        if let Some(value) = self.value("const") {
            add("const", EVERY_TYPE, Test::Enum(vec![constant(value)]));
        }
        if let Some(values) = self.value("enum").and_then(Json::items) {
            let mut values: Vec<_> = values.iter().map(constant).collect();
            values.sort();
            add("enum", EVERY_TYPE, Test::Enum(values));
        }
        for (keyword, types, upper) in BOUNDS {
            let Some(limit) = self.number(keyword) else { continue };
            // In draft 4 this keyword is a flag on the inclusive one.
            let sibling = if upper { "exclusiveMaximum" } else { "exclusiveMinimum" };
            let exclusive = keyword == sibling || types == NUMBER && self.value(sibling) == Some(&Json::Bool(true));
            add(keyword, types, Test::Bound(Bound { limit, upper, exclusive }));
        }
        if let Some(divisor) = self.number("multipleOf") {
            add("multipleOf", NUMBER, Test::MultipleOf(divisor));
        }
        if let Some(pattern) = self.value("pattern").and_then(Json::text) {
            add("pattern", STRING, Test::Unchanged(pattern.into()));
        }
    }

    /// Returns the subschema for the remaining properties or items. If other subschemas decide which these are, it
    /// adds a rule that nothing in `own` may change.
    fn rest(&self, keywords: [&'static str; 2], types: Types, own: NodeId, rules: &mut Vec<Rule>) -> NodeId {
        match keywords.map(|keyword| self.part(keyword)) {
            [None, Some(unevaluated)] if EVALUATING.iter().any(|keyword| self.0.contains_key(keyword)) => {
                rules.push(Rule::new(keywords[1], types, Test::Unchanged(String::new()), vec![unevaluated, own]));
                ANY
            }
            [additional, unevaluated] => additional.or(unevaluated).unwrap_or(ANY),
        }
    }

    fn objects(&self, own: NodeId, draft: Draft, rules: &mut Vec<Rule>) {
        let rest = self.rest(["additionalProperties", "unevaluatedProperties"], OBJECT, own, rules);
        let mut add = |keyword, test, parts| rules.push(Rule::new(keyword, OBJECT, test, parts));
        if let Some(names) = self.value("required").and_then(sorted_names) {
            let default = |name: &str| self.value("properties")?.get(name)?.get("default");
            let names = names.iter().map(|name| (name.clone(), default(name).is_some()));
            add("required", Test::Required(names.collect()), Vec::new());
        }
        let parts = [self.parts("properties"), self.parts("patternProperties"), &[rest]].concat();
        if parts != [ANY] {
            let keys = |keyword| self.members(keyword).iter().map(|(key, _)| key.clone()).collect();
            add(
                "properties",
                Test::Properties { names: keys("properties"), patterns: keys("patternProperties") },
                parts,
            );
        }
        if let Some(part) = self.part("propertyNames") {
            add("propertyNames", Test::PropertyNames, vec![part]);
        }
        let keywords = ["dependencies", "dependentRequired", "dependentSchemas"];
        for keyword in keywords.into_iter().filter(|keyword| draft < Draft::V2019 || *keyword != "dependencies") {
            let mut parts = self.parts(keyword).iter().copied();
            for (name, value) in self.members(keyword) {
                match sorted_names(value) {
                    Some(others) => add(keyword, Test::DependentNames(name.clone(), others), Vec::new()),
                    None => add(keyword, Test::DependentSchema(name.clone()), parts.next().into_iter().collect()),
                }
            }
        }
    }

    fn arrays(&self, own: NodeId, rules: &mut Vec<Rule>) {
        let is_list = self.value("items").and_then(Json::items).is_some();
        let (tuple, rest) = if is_list { ("items", "additionalItems") } else { ("prefixItems", "items") };
        let parts = [self.parts(tuple), &[self.rest([rest, "unevaluatedItems"], ARRAY, own, rules)]].concat();
        if parts != [ANY] {
            rules.push(Rule::new(if parts.len() > 1 { tuple } else { rest }, ARRAY, Test::Items, parts));
        }
        if self.value("uniqueItems") == Some(&Json::Bool(true)) {
            rules.push(Rule::new("uniqueItems", ARRAY, Test::Unchanged(String::new()), Vec::new()));
        }
        if let Some(part) = self.part("contains") {
            let most = self.number("maxContains").map(|most| most.to_string()).unwrap_or_default();
            let range = format!("{}..{most}", self.number("minContains").unwrap_or(Decimal::ONE));
            rules.push(Rule::new("contains", ARRAY, Test::Unchanged(range), vec![part]));
        }
    }

    fn combinations(&self, rules: &mut Vec<Rule>) {
        for (keyword, test) in
            [("allOf", Test::All), ("anyOf", Test::Union), ("oneOf", Test::Union), ("not", Test::Not)]
        {
            if self.part(keyword).is_some() {
                rules.push(Rule::new(keyword, EVERY_TYPE, test, self.parts(keyword).to_vec()));
            }
        }
        if self.part("if").is_some() {
            let parts = ["if", "then", "else"].map(|keyword| self.part(keyword).unwrap_or(ANY));
            rules.push(Rule::new("if", EVERY_TYPE, Test::Unchanged(String::new()), parts.into()));
        }
    }
}

fn sorted_names(value: &Json) -> Option<Vec<String>> {
    let mut names: Vec<_> = value.texts()?.into_iter().map(str::to_owned).collect();
    names.sort();
    Some(names)
}

fn constant(value: &Json) -> Constant {
    let (of_type, measure) = match value {
        Json::Null => (NULL, Decimal::ZERO),
        Json::Bool(_) => (BOOLEAN, Decimal::ZERO),
        Json::Number(text) => {
            let number = Decimal::parse(text);
            (if number.is_integer() { INTEGER } else { FRACTION }, number)
        }
        Json::String(text) => (STRING, Decimal::count(text.chars().count())),
        Json::Array(items) => (ARRAY, Decimal::count(items.len())),
        Json::Object(members) => (OBJECT, Decimal::count(members.len())),
    };
    Constant { text: with_plain_numbers(value).to_string(), of_type, measure }
}

/// Spells equal numbers alike, such as 1 and 1.0.
fn with_plain_numbers(value: &Json) -> Json {
    match value {
        Json::Number(text) => Json::Number(Decimal::parse(text).to_string()),
        Json::Array(items) => Json::Array(items.iter().map(with_plain_numbers).collect()),
        Json::Object(members) => {
            Json::Object(members.iter().map(|(key, value)| (key.clone(), with_plain_numbers(value))).collect())
        }
        _ => value.clone(),
    }
}
