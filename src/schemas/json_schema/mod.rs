//! JSON Schema, drafts 4 to 2020-12. Each subschema becomes a list of rules that mean the same in every draft.

mod compare;
mod containers;
mod decimal;
mod drafts;
mod facts;
mod parse;
mod patterns;
mod rules;

pub(super) use compare::compare;
use decimal::Decimal;
pub(super) use parse::parse;

/// An index into the subschemas of a [`Model`].
type NodeId = usize;
/// Stands for an absent subschema, and accepts every value.
const ANY: NodeId = 0;

#[derive(Debug)]
pub(super) struct Model {
    /// A value fits a subschema if it passes all its rules.
    nodes: Vec<Vec<Rule>>,
    root: NodeId,
}

/// A set of JSON types.
type Types = u8;
const NULL: Types = 1;
const BOOLEAN: Types = 2;
const INTEGER: Types = 4;
/// The numbers that are not integers.
const FRACTION: Types = 8;
const NUMBER: Types = INTEGER | FRACTION;
const STRING: Types = 16;
const ARRAY: Types = 32;
const OBJECT: Types = 64;
const EVERY_TYPE: Types = 127;
const TYPE_NAMES: [(&str, Types); 7] = [
    ("null", NULL),
    ("boolean", BOOLEAN),
    ("integer", INTEGER),
    ("number", NUMBER),
    ("string", STRING),
    ("array", ARRAY),
    ("object", OBJECT),
];

#[derive(Debug)]
struct Rule {
    keyword: &'static str,
    /// Values of other types pass.
    applies_to: Types,
    test: Test,
    /// The subschemas of the test.
    parts: Vec<NodeId>,
    /// The price of reading the test once.
    steps: usize,
}

/// What a rule asks of a value. Lists of names and constants are sorted.
#[derive(Debug, PartialEq)]
enum Test {
    Type(Types),
    Enum(Vec<Constant>),
    /// On a number, or on the size of another value.
    Bound(Bound),
    MultipleOf(Decimal),
    /// Each name, and whether its property has a default.
    Required(Vec<(String, bool)>),
    /// If the property is present, the object must have the others.
    DependentNames(String, Vec<String>),
    /// If the property is present, the object must fit the part.
    DependentSchema(String),
    /// There is a part for each name, then for each pattern, and then one for all other properties.
    Properties {
        names: Vec<String>,
        patterns: Vec<String>,
    },
    PropertyNames,
    /// There is a part for each position of a tuple, and then one for all further items.
    Items,
    /// `allOf` or `$ref`.
    All,
    /// `anyOf` or `oneOf`.
    Union,
    Not,
    /// The writer must have the same rule: its keyword, this text and its parts.
    Unchanged(String),
}

#[derive(Clone, Copy, Debug, PartialEq)]
struct Bound {
    limit: Decimal,
    upper: bool,
    exclusive: bool,
}

/// A value of `enum` or `const`.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Constant {
    /// Equal values have the same text.
    text: String,
    of_type: Types,
    /// What a [`Bound`] limits.
    measure: Decimal,
}

impl Rule {
    fn new(keyword: &'static str, applies_to: Types, test: Test, parts: Vec<NodeId>) -> Self {
        let price = |text: &String| 1 + text.len() / 64;
        let texts = match &test {
            Test::Enum(values) => values.iter().map(|value| price(&value.text)).sum(),
            Test::Required(names) => names.iter().map(|(name, _)| price(name)).sum(),
            Test::DependentNames(name, others) => others.iter().chain([name]).map(price).sum(),
            Test::Properties { names, patterns } => names.iter().chain(patterns).map(price).sum(),
            Test::DependentSchema(text) | Test::Unchanged(text) => price(text),
            _ => 0,
        };
        Self { keyword, applies_to, test, parts, steps: 1 + texts }
    }
}

impl Bound {
    /// Whether all that is within `other` is within this bound.
    fn contains(self, other: Self) -> bool {
        let order = if self.upper { self.limit.cmp(&other.limit) } else { other.limit.cmp(&self.limit) };
        self.upper == other.upper && (order.is_gt() || order.is_eq() && (other.exclusive || !self.exclusive))
    }

    fn admits(self, value: Decimal) -> bool {
        self.contains(Self { limit: value, exclusive: false, ..self })
    }

    /// Returns the tightest bound that admits the same integers.
    fn for_integers(self) -> Self {
        let Some(floor) = self.limit.floor() else { return self };
        let is_integer = self.limit.is_integer();
        let shift = if self.upper {
            -i128::from(is_integer && self.exclusive)
        } else {
            i128::from(!is_integer || self.exclusive)
        };
        Self { limit: Decimal::new(floor + shift, 0), exclusive: false, ..self }
    }
}
