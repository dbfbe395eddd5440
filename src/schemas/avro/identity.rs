//! The identity of an Avro schema: what Java's library keeps of it, wherever its named types are defined.

use std::collections::{BTreeMap, BTreeSet};

use super::{PRIMITIVES, RESERVED, Type, TypeId};
use crate::schemas::json::{Json, escaped, with_doubles};
use crate::schemas::{Format, Identity, identity};

/// The outline of each named type, by its full name. An outline has only the names of other named types.
#[derive(Default)]
pub(super) struct Definitions(BTreeMap<String, BTreeSet<String>>);

impl Definitions {
    /// Collects the definitions of a schema in normal form, and returns its outline.
    pub(super) fn add(&mut self, normal: &Json) -> String {
        let mut outline = String::new();
        self.schema(normal, "", &mut outline);
        outline
    }

    /// Hashes an outline with the definitions that its type reaches.
    pub(super) fn identity(&self, mut outline: String, types: &[Type], root: TypeId) -> Identity {
        let (mut seen, mut rest) = (vec![false; types.len()], vec![root]);
        while let Some(id) = rest.pop() {
            if std::mem::replace(&mut seen[id], true) {
                continue;
            }
            if let Type::Named(named) = &types[id] {
                outline.extend(self.0.get(&named.full_name).into_iter().flatten().map(String::as_str));
            }
            rest.extend(types[id].parts());
        }
        identity(Format::Avro, &outline)
    }

    fn schema(&mut self, json: &Json, outer: &str, out: &mut String) {
        if let Some(branches) = json.items() {
            return list(branches, out, |branch, out| self.schema(branch, outer, out));
        }
        let text = |key| json.get(key).and_then(Json::text);
        let Some(kind) = text("type") else { return value(json, out) };
        let own: &[&str] = match kind {
            "record" | "error" => &["aliases", "doc", "fields"],
            "enum" => &["aliases", "doc", "symbols"],
            "fixed" => &["aliases", "doc", "size"],
            "array" => &["items"],
            "map" => &["values"],
            _ if PRIMITIVES.contains(&kind) => &[],
            name => return word(name, out),
        };
        let is_kept = |(key, value): &&(String, Json)| match key.as_str() {
            "default" if kind == "enum" => value.text().is_some(),
            key => own.contains(&key) || !RESERVED.contains(&key),
        };
        let kept = || json.members().into_iter().flatten().filter(is_kept);
        if kept().nth(1).is_none() {
            return word(kind, out);
        }
        let Some(name) = text("name").filter(|_| own.contains(&"aliases")) else {
            return self.attributes(kept(), own, outer, out);
        };
        let (namespace, mut definition) = (text("namespace").unwrap_or(outer), String::new());
        let full_name = if namespace.is_empty() { name.to_owned() } else { format!("{namespace}.{name}") };
        self.attributes(kept(), own, namespace, &mut definition);
        word(&full_name, out);
        self.0.entry(full_name).or_default().insert(definition);
    }

    /// Writes the attributes of a type or a field. Only its `own` ones can hold types.
    fn attributes<'a>(
        &mut self,
        attributes: impl Iterator<Item = &'a (String, Json)>,
        own: &[&str],
        namespace: &str,
        out: &mut String,
    ) {
        out.push('{');
        for (key, json) in attributes.filter(|(key, json)| key != "doc" || json.text().is_some()) {
            word(key, out);
            match key.as_str() {
                key if !own.contains(&key) => value(json, out),
                "type" | "items" | "values" => self.schema(json, namespace, out),
                "fields" => list(json.items().unwrap_or(&[]), out, |field, out| {
                    self.attributes(field.members().into_iter().flatten(), &["type"], namespace, out);
                }),
                _ => value(json, out),
            }
        }
        out.push('}');
    }
}

fn word(text: &str, out: &mut String) {
    out.extend(["\"", &escaped(text), "\""]);
}

fn list(items: &[Json], out: &mut String, mut write: impl FnMut(&Json, &mut String)) {
    out.push('[');
    items.iter().for_each(|item| write(item, out));
    out.push(']');
}

/// Writes a default or a property. Java reads each number with a fraction or an exponent as a double.
fn value(json: &Json, out: &mut String) {
    match json {
        Json::String(text) => word(text, out),
        Json::Null => out.push_str("null"),
        _ => out.push_str(&with_doubles(&json.to_string(), |_, _| true)),
    }
}
