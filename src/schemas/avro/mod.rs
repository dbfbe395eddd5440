//! Avro: the graph of a schema's types. Validity and compatibility follow Apache's Java library.

mod compare;
mod defaults;
mod identity;
mod layout;
mod parse;

use std::collections::BTreeSet;

pub(super) use compare::compare;
pub(super) use layout::{Layout, Logical, Node};
pub(super) use parse::parse;

/// An index into the types of a [`Model`].
type TypeId = usize;

#[derive(Debug)]
pub(super) struct Model {
    types: Vec<Type>,
    root: TypeId,
    pub(super) layout: Layout,
}

const PRIMITIVES: [&str; 8] = ["null", "boolean", "int", "long", "float", "double", "bytes", "string"];
/// The attributes that are not custom properties, on whichever type they stand.
const RESERVED: [&str; 9] = ["aliases", "doc", "fields", "items", "name", "namespace", "size", "symbols", "values"];

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Type {
    /// One of [`PRIMITIVES`].
    Primitive(&'static str),
    Array(TypeId),
    Map(TypeId),
    Union(Vec<TypeId>),
    Named(Box<Named>),
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Named {
    full_name: String,
    aliases: BTreeSet<String>,
    body: Body,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Body {
    /// The name was used, and its definition has not ended yet.
    Undefined,
    /// The fields, sorted by name.
    Record(Vec<Field>),
    Enum {
        symbols: BTreeSet<String>,
        has_default: bool,
    },
    Fixed(i32),
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Field {
    name: String,
    position: usize,
    aliases: Vec<String>,
    type_id: TypeId,
    has_default: bool,
}

impl Type {
    /// Returns the name that messages use.
    fn name(&self) -> &str {
        match self {
            Self::Primitive(name) => name,
            Self::Array(_) => "array",
            Self::Map(_) => "map",
            Self::Union(_) => "union",
            Self::Named(named) => &named.full_name,
        }
    }

    fn parts(&self) -> Vec<TypeId> {
        match self {
            Self::Primitive(_) => Vec::new(),
            Self::Array(part) | Self::Map(part) => vec![*part],
            Self::Union(branches) => branches.clone(),
            Self::Named(named) => match &named.body {
                Body::Record(fields) => fields.iter().map(|field| field.type_id).collect(),
                _ => Vec::new(),
            },
        }
    }
}

/// Splits a name into its namespace and the rest. A name without a dot is in `namespace`.
fn split<'a>(name: &'a str, namespace: &'a str) -> (&'a str, &'a str) {
    name.rsplit_once('.').unwrap_or((namespace, name))
}
