//! The drafts of JSON Schema: which keywords each has, and what its meta-schema asks of their values.

use std::collections::BTreeSet;

use super::{Decimal, TYPE_NAMES, patterns};
use crate::schemas::json::Json;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Draft {
    V4,
    V6,
    V7,
    /// Without `$schema`: draft 7, and each keyword or form that only other drafts have, with its meaning there.
    Unstated,
    V2019,
    V2020,
}

/// What the value of a keyword must be.
#[derive(Clone, Copy)]
pub(super) enum Shape {
    Anything,
    Flag,
    Text,
    Pattern,
    Number,
    NumberOrFlag,
    Positive,
    Count,
    List,
    Names,
    Types,
    Schema,
    SchemaOrFlag,
    SchemaOrList,
    SchemaList,
    SchemaMap,
    PatternMap,
    NamesMap,
    SchemaOrNamesMap,
}

impl Draft {
    /// Returns the draft whose meta-schema is at this URL.
    pub(super) fn from_url(url: &str) -> Option<Self> {
        let address = url.strip_prefix("http://").or_else(|| url.strip_prefix("https://"))?;
        match address.strip_prefix("json-schema.org/")?.trim_end_matches('#') {
            "draft-04/schema" => Some(Self::V4),
            "draft-06/schema" => Some(Self::V6),
            "schema" | "draft-07/schema" => Some(Self::V7),
            "draft/2019-09/schema" => Some(Self::V2019),
            "draft/2020-12/schema" => Some(Self::V2020),
            _ => None,
        }
    }

    /// Returns the shape of a keyword, if the draft has it.
    pub(super) fn shape(self, keyword: &str) -> Option<Shape> {
        use Draft::{Unstated, V4, V6, V7, V2019, V2020};
        let (since, shape) = match keyword {
            "id" if self == V4 => (V4, Shape::Text),
            "exclusiveMinimum" | "exclusiveMaximum" if self == V4 => (V4, Shape::Flag),
            "exclusiveMinimum" | "exclusiveMaximum" if self == Unstated => (V4, Shape::NumberOrFlag),
            "items" if self < V2020 => (V4, Shape::SchemaOrList),
            "additionalItems" if self < V2020 => (V4, Shape::SchemaOrFlag),
            "$recursiveRef" if self < V2020 => (V2019, Shape::Text),
            "$schema" | "$ref" | "title" | "description" | "format" => (V4, Shape::Text),
            "type" => (V4, Shape::Types),
            "enum" => (V4, Shape::List),
            "minimum" | "maximum" | "exclusiveMinimum" | "exclusiveMaximum" => (V4, Shape::Number),
            "multipleOf" => (V4, Shape::Positive),
            "minLength" | "maxLength" | "minItems" | "maxItems" | "minProperties" | "maxProperties" => {
                (V4, Shape::Count)
            }
            "pattern" => (V4, Shape::Pattern),
            "uniqueItems" => (V4, Shape::Flag),
            "required" => (V4, Shape::Names),
            "not" | "items" => (V4, Shape::Schema),
            "additionalProperties" => (V4, Shape::SchemaOrFlag),
            "allOf" | "anyOf" | "oneOf" => (V4, Shape::SchemaList),
            "properties" | "definitions" => (V4, Shape::SchemaMap),
            "patternProperties" => (V4, Shape::PatternMap),
            "dependencies" => (V4, Shape::SchemaOrNamesMap),
            "$id" => (V6, Shape::Text),
            "const" => (V6, Shape::Anything),
            "examples" => (V6, Shape::List),
            "contains" | "propertyNames" => (V6, Shape::Schema),
            "$comment" | "contentEncoding" | "contentMediaType" => (V7, Shape::Text),
            "readOnly" => (V7, Shape::Flag),
            "if" | "then" | "else" => (V7, Shape::Schema),
            "$anchor" => (V2019, Shape::Text),
            "deprecated" | "writeOnly" => (V2019, Shape::Flag),
            "minContains" | "maxContains" => (V2019, Shape::Count),
            "unevaluatedItems" | "unevaluatedProperties" | "contentSchema" => (V2019, Shape::Schema),
            "$defs" | "dependentSchemas" => (V2019, Shape::SchemaMap),
            "dependentRequired" => (V2019, Shape::NamesMap),
            "$dynamicRef" | "$dynamicAnchor" => (V2020, Shape::Text),
            "prefixItems" => (V2020, Shape::SchemaList),
            _ => return None,
        };
        (self >= since || self == Unstated).then_some(shape)
    }

    /// Whether all that stands beside a `$ref` is ignored, as up to draft 7.
    pub(super) fn has_only_ref(self, json: &Json) -> bool {
        let Some(target) = json.get("$ref").and_then(Json::text) else { return false };
        let is_newer =
            |(keyword, _): &(String, Json)| Self::V7.shape(keyword).is_none() && self.shape(keyword).is_some();
        match self {
            Self::Unstated => !target.contains("/$defs/") && !json.members().into_iter().flatten().any(is_newer),
            stated => stated < Self::V2019,
        }
    }

    pub(super) fn is_schema(self, value: &Json) -> bool {
        matches!(value, Json::Object(_)) || matches!(value, Json::Bool(_)) && self > Self::V4
    }

    /// Checks a value, but not the keywords of its subschemas. The error says what it must be.
    pub(super) fn check(self, shape: Shape, value: &Json) -> Result<(), &'static str> {
        let is = |shape, value| self.check(shape, value).is_ok();
        let each = |shapes: &[Shape]| {
            value.members().is_some_and(|all| all.iter().all(|(_, one)| shapes.iter().any(|shape| is(*shape, one))))
        };
        let filled =
            |test: &dyn Fn(&Json) -> bool| value.items().is_some_and(|all| !all.is_empty() && all.iter().all(test));
        let is_type = |value: &Json| TYPE_NAMES.iter().any(|(name, _)| value.text() == Some(name));
        let number = value.number().map(Decimal::parse);
        let (fits, wanted) = match shape {
            Shape::Anything => return Ok(()),
            Shape::Flag => (matches!(value, Json::Bool(_)), "true or false"),
            Shape::Text => (value.text().is_some(), "a string"),
            Shape::Pattern => (value.text().is_some_and(patterns::is_balanced), "a regular expression"),
            Shape::Number => (number.is_some(), "a number"),
            Shape::NumberOrFlag => (number.is_some() || is(Shape::Flag, value), "a number"),
            Shape::Positive => (number > Some(Decimal::ZERO), "a number above 0"),
            Shape::Count => (number.is_some_and(|n| n.is_integer() && n >= Decimal::ZERO), "an integer of at least 0"),
            Shape::List => (value.items().is_some(), "an array"),
            Shape::Names => (
                value.texts().is_some_and(|all| BTreeSet::from_iter(&all).len() == all.len()),
                "an array of different strings",
            ),
            Shape::Types => (
                is_type(value) || filled(&is_type) && is(Shape::Names, value),
                "null, boolean, integer, number, string, array or object, or an array of different ones",
            ),
            Shape::Schema => (self.is_schema(value), "a schema"),
            Shape::SchemaOrFlag => (Self::V6.is_schema(value), "a schema, true or false"),
            Shape::SchemaOrList => (self.is_schema(value) || is(Shape::SchemaList, value), "one or more schemas"),
            Shape::SchemaList => (filled(&|one| self.is_schema(one)), "an array of one or more schemas"),
            Shape::SchemaMap => (each(&[Shape::Schema]), "an object of schemas"),
            Shape::PatternMap => (
                each(&[Shape::Schema])
                    && value.members().into_iter().flatten().all(|(key, _)| patterns::is_balanced(key)),
                "an object of regular expressions and their schemas",
            ),
            Shape::NamesMap => (each(&[Shape::Names]), "an object of arrays of different strings"),
            Shape::SchemaOrNamesMap => {
                (each(&[Shape::Schema, Shape::Names]), "an object of schemas or arrays of names")
            }
        };
        if fits { Ok(()) } else { Err(wanted) }
    }
}
