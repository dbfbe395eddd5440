//! How the values of a schema are encoded. Unlike the types that are compared, it has logical types, and the order of
//! symbols.

use std::collections::{BTreeMap, BTreeSet};

use crate::schemas::json::Json;

#[derive(Debug)]
pub(in crate::schemas) struct Layout {
    pub(in crate::schemas) nodes: Box<[Node]>,
    pub(in crate::schemas) root: usize,
    /// The full names of the named types, by their indexes, if a union needs them.
    names: BTreeMap<usize, String>,
    /// The unions in which two branches can have the same text.
    ambiguous: BTreeSet<usize>,
}

/// A type. It names its parts by their indexes in the layout.
#[derive(Debug)]
pub(in crate::schemas) enum Node {
    Null,
    Boolean,
    Int(Option<Logical>),
    Long(Option<Logical>),
    Float,
    Double,
    Bytes(Option<Logical>),
    String,
    Fixed(usize, Option<Logical>),
    Enum(Box<[Box<str>]>),
    Array(usize),
    Map(usize),
    Union(Box<[usize]>),
    Record(Box<[(Box<str>, usize)]>),
}

/// A logical type. A time has the number of decimal places of its seconds.
#[derive(Clone, Copy, Debug)]
pub(in crate::schemas) enum Logical {
    Decimal { scale: u32 },
    BigDecimal,
    Uuid,
    Duration,
    Date,
    Time(u32),
    Timestamp(u32),
    LocalTimestamp(u32),
}

impl Layout {
    /// Returns a branch's name in Avro's JSON encoding, if its value alone would not say which branch it is.
    pub(in crate::schemas) fn label(&self, union: usize, branch: usize) -> Option<&str> {
        Some(match self.nodes[branch] {
            _ if !self.ambiguous.contains(&union) => return None,
            Node::Null | Node::Union(_) => return None,
            Node::Boolean => "boolean",
            Node::Int(_) => "int",
            Node::Long(_) => "long",
            Node::Float => "float",
            Node::Double => "double",
            Node::Bytes(_) => "bytes",
            Node::String => "string",
            Node::Array(_) => "array",
            Node::Map(_) => "map",
            Node::Fixed(..) | Node::Enum(_) | Node::Record(_) => self.names.get(&branch)?.as_str(),
        })
    }

    pub(super) fn weight(&self) -> usize {
        let heap = |node: &Node| match node {
            Node::Enum(symbols) => symbols.iter().map(|symbol| size_of_val(symbol) + symbol.len()).sum(),
            Node::Record(fields) => fields.iter().map(|field| size_of_val(field) + field.0.len()).sum(),
            Node::Union(branches) => size_of_val(&**branches),
            _ => 0,
        };
        let names = self.names.values().map(|name| size_of::<(usize, String)>() + name.len());
        self.nodes.iter().map(|node| size_of::<Node>() + heap(node)).chain(names).sum()
    }
}

/// Returns whether a type is a union of several records or maps, several enums, or several `fixed` of one logical type.
fn is_ambiguous(node: &Node, nodes: &[Node]) -> bool {
    let Node::Union(branches) = node else { return false };
    let mut kinds = branches.iter().filter_map(|branch| match nodes[*branch] {
        Node::Record(_) | Node::Map(_) => Some("object"),
        Node::Enum(_) => Some("symbol"),
        Node::Fixed(_, Some(Logical::Uuid)) => Some("uuid"),
        Node::Fixed(_, Some(Logical::Duration)) => Some("duration"),
        Node::Fixed(_, Some(_)) => Some("decimal"),
        Node::Fixed(_, None) => Some("bytes"),
        _ => None,
    });
    let mut seen = BTreeSet::new();
    kinds.any(|kind| !seen.insert(kind))
}

/// Reads normal forms, which are valid and refer to types by their full names.
#[derive(Default)]
pub(super) struct Builder {
    nodes: Vec<Node>,
    names: BTreeMap<String, usize>,
}

impl Builder {
    pub(super) fn finish(mut self, normal: &Json) -> Layout {
        let root = self.add(normal, "");
        let (mut names, mut ambiguous) = (BTreeMap::new(), BTreeSet::new());
        ambiguous.extend((0..self.nodes.len()).filter(|at| is_ambiguous(&self.nodes[*at], &self.nodes)));
        if !ambiguous.is_empty() {
            names.extend(self.names.into_iter().map(|(name, at)| (at, name)));
        }
        Layout { nodes: self.nodes.into(), root, names, ambiguous }
    }

    pub(super) fn add(&mut self, normal: &Json, namespace: &str) -> usize {
        let kind = normal.text().unwrap_or_else(|| text(normal, "type"));
        let node = match (normal, kind, logical(kind, normal)) {
            (Json::String(name), ..) => return self.by_name(name),
            (Json::Array(branches), ..) => Node::Union(branches.iter().map(|one| self.add(one, namespace)).collect()),
            (_, "array", _) => Node::Array(self.part(normal, "items", namespace)),
            (_, "map", _) => Node::Map(self.part(normal, "values", namespace)),
            (_, "record" | "error" | "enum" | "fixed", _) => return self.define(kind, normal, namespace),
            (_, _, None) => return self.by_name(kind),
            (_, _, logical) => primitive(kind, logical),
        };
        self.nodes.push(node);
        self.nodes.len() - 1
    }

    fn part(&mut self, object: &Json, key: &str, namespace: &str) -> usize {
        self.add(object.get(key).unwrap_or(&Json::Null), namespace)
    }

    /// A named type is null until its first definition ends.
    fn by_name(&mut self, name: &str) -> usize {
        *self.names.entry(name.into()).or_insert_with(|| {
            self.nodes.push(primitive(name, None));
            self.nodes.len() - 1
        })
    }

    fn define(&mut self, kind: &str, object: &Json, outer: &str) -> usize {
        let namespace = object.get("namespace").and_then(Json::text).unwrap_or(outer);
        let dot = if namespace.is_empty() { "" } else { "." };
        let at = self.by_name(&[namespace, dot, text(object, "name")].concat());
        let items = |key| object.get(key).and_then(Json::items).unwrap_or_default().iter();
        let node = match kind {
            "enum" => Node::Enum(items("symbols").filter_map(Json::text).map(Box::from).collect()),
            "fixed" => Node::Fixed(number(object, "size").unwrap_or(0) as usize, logical(kind, object)),
            _ => Node::Record(
                items("fields").map(|one| (text(one, "name").into(), self.part(one, "type", namespace))).collect(),
            ),
        };
        if matches!(self.nodes[at], Node::Null) {
            self.nodes[at] = node;
        }
        at
    }
}

fn text<'a>(object: &'a Json, key: &str) -> &'a str {
    object.get(key).and_then(Json::text).unwrap_or_default()
}

fn number(object: &Json, key: &str) -> Option<u32> {
    object.get(key)?.number()?.parse().ok()
}

fn primitive(name: &str, logical: Option<Logical>) -> Node {
    match name {
        "boolean" => Node::Boolean,
        "int" => Node::Int(logical),
        "long" => Node::Long(logical),
        "float" => Node::Float,
        "double" => Node::Double,
        "bytes" => Node::Bytes(logical),
        "string" => Node::String,
        _ => Node::Null,
    }
}

/// Avro ignores a logical type that is unknown, or stands on the wrong type.
fn logical(kind: &str, object: &Json) -> Option<Logical> {
    Some(match (kind, text(object, "logicalType")) {
        ("bytes" | "fixed", "decimal") => {
            Logical::Decimal { scale: if object.get("scale").is_some() { number(object, "scale")? } else { 0 } }
        }
        ("bytes", "big-decimal") => Logical::BigDecimal,
        ("fixed", "uuid") => Logical::Uuid,
        ("fixed", "duration") => Logical::Duration,
        ("int", "date") => Logical::Date,
        ("int", "time-millis") => Logical::Time(3),
        ("long", "time-micros") => Logical::Time(6),
        ("long", "timestamp-millis") => Logical::Timestamp(3),
        ("long", "timestamp-micros") => Logical::Timestamp(6),
        ("long", "timestamp-nanos") => Logical::Timestamp(9),
        ("long", "local-timestamp-millis") => Logical::LocalTimestamp(3),
        ("long", "local-timestamp-micros") => Logical::LocalTimestamp(6),
        ("long", "local-timestamp-nanos") => Logical::LocalTimestamp(9),
        _ => return None,
    })
}
