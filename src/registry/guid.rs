//! GUIDs, which name a schema in every context and registry. Serializers can put one into a record's header.
//!
//! Confluent's Java client computes a GUID itself if the registry sends none, so ours must be the same: the MD5 of the
//! text, the references, the metadata and the rules (`Schema.updateHash`). It is computed when it is first needed.

use md5::{Digest, Md5};
use serde_json::Value;
use uuid::Uuid;

use super::values::{Content, Opaque};
use super::view::View;
use crate::schemas::Format;

/// The fields of a rule in the order of the hash, each with its default.
const RULE_FIELDS: [(&str, &str); 10] = [
    ("name", ""),
    ("doc", ""),
    ("kind", "TRANSFORM"),
    ("mode", "WRITEREAD"),
    ("type", ""),
    ("tags", ""),
    ("params", ""),
    ("expr", ""),
    ("onSuccess", ""),
    ("onFailure", ""),
];

impl Content {
    /// Returns the GUID of a content that no longer changes.
    pub(super) fn guid(&self) -> Uuid {
        self.given_guid.unwrap_or_else(|| *self.hashed_guid.get_or_init(|| self.hash()))
    }

    fn hash(&self) -> Uuid {
        let mut hash = Md5::new_with_prefix(self.text.as_bytes());
        for reference in &self.references {
            hash.update(reference.name.as_bytes());
            hash.update(reference.spelled().as_bytes());
            hash.update(reference.version.to_be_bytes());
        }
        add_part(&mut hash, self.metadata.as_ref(), add_metadata);
        add_part(&mut hash, self.rule_set.as_ref(), add_rules);
        Uuid::from_bytes(hash.finalize().into())
    }

    /// Gives a new schema another GUID if its own names one that reads records differently.
    ///
    /// The hash covers neither the format nor what a reference stands for, which differs between contexts.
    pub(super) fn with_distinct_guid(mut self, view: &View) -> Self {
        let fits_one_format = self.format == Format::Protobuf
            || [r#""type":"record""#, r#""type":"object""#].iter().any(|word| self.text.contains(word));
        if fits_one_format && self.references.is_empty() {
            return self;
        }
        let distinct = self.full_hash(view);
        let mut namesakes =
            view.all().map(|it| &it.content).filter(|it| it.text == self.text && it.guid() == self.guid());
        let is_taken = namesakes.any(|other| other.full_hash(view) != distinct);
        self.given_guid = is_taken.then_some(distinct);
        self
    }

    fn full_hash(&self, view: &View) -> Uuid {
        let mut hash = Md5::new_with_prefix(self.guid().as_bytes());
        hash.update(self.format.name());
        for target in self.references.iter().filter_map(|it| view.version(&it.subject, it.version)) {
            hash.update(target.content.guid().as_bytes());
        }
        Uuid::from_bytes(hash.finalize().into())
    }
}

fn add_part(hash: &mut Md5, part: Option<&Opaque>, add_fields: fn(&mut Md5, &Value)) {
    let Some(part) = part else { return };
    hash.update([1]);
    match part.parsed() {
        Some(fields) => add_fields(hash, &fields),
        None => hash.update(part.0.get()),
    }
}

fn add_metadata(hash: &mut Md5, metadata: &Value) {
    ["tags", "properties", "sensitive"].into_iter().for_each(|name| add(hash, &metadata[name]));
}

fn add_rules(hash: &mut Md5, rules: &Value) {
    let lists = ["migrationRules", "domainRules", "encodingRules"].map(|name| rules[name].as_array());
    for rule in lists.into_iter().flatten().flatten() {
        for (name, default) in RULE_FIELDS {
            if rule[name].is_null() { hash.update(default) } else { add(hash, &rule[name]) }
        }
        if rule["disabled"] == true {
            hash.update([1]);
        }
    }
    add(hash, &rules["enableAt"]);
}

/// Adds text, or a map or a set in Java's order.
fn add(hash: &mut Md5, value: &Value) {
    let mut entries: Vec<(&str, Option<&Value>)> = match value {
        Value::Null => return,
        Value::String(text) => return hash.update(text),
        Value::Bool(_) | Value::Number(_) => return hash.update(value.to_string()),
        Value::Array(items) => items.iter().filter_map(|item| Some((item.as_str()?, None))).collect(),
        Value::Object(fields) => fields.iter().map(|(key, value)| (key.as_str(), Some(value))).collect(),
    };
    entries.sort_by(|one, other| one.0.encode_utf16().cmp(other.0.encode_utf16()));
    entries.dedup();
    for (key, value) in entries {
        hash.update(key);
        value.into_iter().for_each(|value| add(hash, value));
    }
}
