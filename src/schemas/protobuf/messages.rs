//! The part of linked messages that compatibility depends on. It is much smaller than the linker's pool.

use std::collections::BTreeMap;

use prost_reflect::{Cardinality, FieldDescriptor, FileDescriptor, Kind, MessageDescriptor, Syntax};

use crate::schemas::Error;
use crate::schemas::limits::check_chains;

#[derive(Debug)]
pub(super) struct Message {
    pub(super) full_name: String,
    pub(super) is_imported: bool,
    pub(super) is_map_entry: bool,
    /// Sorted by number.
    pub(super) fields: Vec<Field>,
}

#[derive(Debug)]
pub(super) struct Field {
    pub(super) name: String,
    pub(super) number: u32,
    /// The label, if the text has one.
    pub(super) label: Option<&'static str>,
    /// The name of a scalar, or `enum`, `message` or `group`.
    pub(super) kind: &'static str,
    /// The index of its message.
    pub(super) message: Option<usize>,
    /// The index of its oneof. That of a proto3 `optional` does not count.
    pub(super) oneof: Option<i32>,
}

impl Message {
    pub(super) fn field(&self, number: u32) -> Option<&Field> {
        self.fields.binary_search_by_key(&number, |field| field.number).ok().map(|at| &self.fields[at])
    }

    pub(super) fn weight(&self) -> usize {
        let fields: usize = self.fields.iter().map(|field| size_of::<Field>() + field.name.len()).sum();
        2 * size_of::<Self>() + self.full_name.len() + fields
    }
}

/// Returns the file's own messages, and then the imported ones that they use.
pub(super) fn collect(file: &FileDescriptor) -> Result<Vec<Message>, Error> {
    let mut found: Vec<_> = file.parent_pool().all_messages().filter(|one| one.parent_file() == *file).collect();
    let mut indexes: BTreeMap<_, _> = found.iter().map(|one| one.full_name().to_owned()).zip(0..).collect();
    let mut messages = Vec::new();
    while let Some(message) = found.get(messages.len()).cloned() {
        let mut index_of = |used: &MessageDescriptor| {
            *indexes.entry(used.full_name().into()).or_insert_with(|| {
                found.push(used.clone());
                found.len() - 1
            })
        };
        let mut fields: Vec<_> =
            message.fields().map(|one| field(&one, one.kind().as_message().map(&mut index_of))).collect();
        fields.sort_by_key(|field| field.number);
        let (is_imported, is_map_entry) = (message.parent_file() != *file, message.is_map_entry());
        messages.push(Message { full_name: message.full_name().into(), is_imported, is_map_entry, fields });
    }
    check_chains(messages.len(), &|at| messages[at].fields.iter().filter_map(|field| field.message).collect())?;
    Ok(messages)
}

fn field(field: &FieldDescriptor, message: Option<usize>) -> Field {
    let proto = field.field_descriptor_proto();
    let oneof = proto.oneof_index.filter(|_| !proto.proto3_optional());
    let says_optional = proto.proto3_optional() || oneof.is_none() && field.parent_file().syntax() == Syntax::Proto2;
    let label = match field.cardinality() {
        Cardinality::Optional => says_optional.then_some("optional"),
        Cardinality::Required => Some("required"),
        Cardinality::Repeated => Some("repeated"),
    };
    let kind = match field.kind() {
        Kind::Double => "double",
        Kind::Float => "float",
        Kind::Int32 => "int32",
        Kind::Int64 => "int64",
        Kind::Uint32 => "uint32",
        Kind::Uint64 => "uint64",
        Kind::Sint32 => "sint32",
        Kind::Sint64 => "sint64",
        Kind::Fixed32 => "fixed32",
        Kind::Fixed64 => "fixed64",
        Kind::Sfixed32 => "sfixed32",
        Kind::Sfixed64 => "sfixed64",
        Kind::Bool => "bool",
        Kind::String => "string",
        Kind::Bytes => "bytes",
        Kind::Enum(_) => "enum",
        Kind::Message(_) if field.is_group() => "group",
        Kind::Message(_) => "message",
    };
    Field { name: field.name().into(), number: field.number(), label, kind, message, oneof }
}
