//! The part of linked messages that compatibility and decoding depend on. It is much smaller than the linker's pool.

use std::collections::{BTreeMap, BTreeSet};

use prost_reflect::{Cardinality, EnumDescriptor, FieldDescriptor, FileDescriptor, Kind, MessageDescriptor, Syntax};

use crate::schemas::Error;
use crate::schemas::limits::check_chains;

#[derive(Debug)]
pub(in crate::schemas) struct Types {
    /// The file's own messages, and then the imported ones that they use.
    pub(in crate::schemas) messages: Vec<Message>,
    /// The enums that they use.
    pub(in crate::schemas) enums: Box<[Enum]>,
    /// The indexes of the file's messages that are not nested, as they were declared.
    pub(in crate::schemas) outermost: Box<[usize]>,
    /// The indexes of all messages, sorted by their full names.
    by_name: Box<[usize]>,
}

#[derive(Debug)]
pub(in crate::schemas) struct Enum {
    /// Sorted by number, without aliases.
    values: Box<[(i32, Box<str>)]>,
    pub(in crate::schemas) is_null: bool,
}

#[derive(Debug)]
pub(in crate::schemas) struct Message {
    pub(in crate::schemas) full_name: String,
    pub(super) is_imported: bool,
    pub(in crate::schemas) is_map_entry: bool,
    /// It is the entry that a `map<,>` declares.
    pub(in crate::schemas) is_implied: bool,
    /// The indexes of its nested messages as they were declared, unless it is imported.
    pub(in crate::schemas) nested: Box<[usize]>,
    /// Sorted by number.
    pub(in crate::schemas) fields: Vec<Field>,
}

#[derive(Debug)]
pub(in crate::schemas) struct Field {
    pub(in crate::schemas) name: String,
    /// Only if it differs from the name.
    pub(in crate::schemas) json_name: Option<Box<str>>,
    pub(in crate::schemas) number: u32,
    /// The label, if the text has one.
    pub(in crate::schemas) label: Option<&'static str>,
    /// The name of a scalar, or `enum`, `message` or `group`.
    pub(in crate::schemas) kind: &'static str,
    /// The index of its message.
    pub(in crate::schemas) message: Option<usize>,
    /// The index of its enum.
    pub(in crate::schemas) enumeration: Option<u32>,
    /// The index of its oneof. That of a proto3 `optional` does not count.
    pub(in crate::schemas) oneof: Option<i32>,
}

impl Types {
    pub(in crate::schemas) fn named(&self, full_name: &str) -> Option<&Message> {
        let found = self.by_name.binary_search_by_key(&full_name, |at| &self.messages[*at].full_name);
        found.ok().map(|at| &self.messages[self.by_name[at]])
    }

    pub(super) fn weight(&self) -> usize {
        let values = self.enums.iter().flat_map(|one| &one.values).map(|value| size_of_val(value) + value.1.len());
        size_of_val(&*self.enums) + values.chain(self.messages.iter().map(Message::weight)).sum::<usize>()
    }
}

impl Enum {
    fn new(linked: &EnumDescriptor) -> Self {
        let declared = linked.enum_descriptor_proto().value.iter();
        let mut values: Vec<_> = declared.map(|value| (value.number(), value.name().into())).collect();
        values.sort_by_key(|value| value.0);
        values.dedup_by_key(|value| value.0);
        Self { values: values.into(), is_null: linked.full_name() == "google.protobuf.NullValue" }
    }

    pub(in crate::schemas) fn name(&self, number: i32) -> Option<&str> {
        self.values.binary_search_by_key(&number, |value| value.0).ok().map(|at| &*self.values[at].1)
    }
}

impl Field {
    pub(in crate::schemas) fn is_repeated(&self) -> bool {
        self.label == Some("repeated")
    }
}

impl Message {
    pub(in crate::schemas) fn field(&self, number: u32) -> Option<&Field> {
        self.fields.binary_search_by_key(&number, |field| field.number).ok().map(|at| &self.fields[at])
    }

    fn weight(&self) -> usize {
        let names = |field: &Field| field.name.len() + field.json_name.as_deref().map_or(0, str::len);
        let fields: usize = self.fields.iter().map(|field| size_of::<Field>() + names(field)).sum();
        2 * size_of::<Self>() + self.full_name.len() + fields
    }
}

/// `implied` has the full names of the entries that `map<,>` declares.
pub(super) fn collect(file: &FileDescriptor, implied: &BTreeSet<String>) -> Result<Types, Error> {
    let mut found: Vec<_> = file.parent_pool().all_messages().filter(|one| one.parent_file() == *file).collect();
    let mut indexes: BTreeMap<_, _> = found.iter().map(|one| one.full_name().to_owned()).zip(0..).collect();
    let (mut messages, mut enums, mut enum_indexes) = (Vec::new(), Vec::new(), BTreeMap::new());
    while let Some(message) = found.get(messages.len()).cloned() {
        let mut index_of = |used: &MessageDescriptor| {
            *indexes.entry(used.full_name().into()).or_insert_with(|| {
                found.push(used.clone());
                found.len() - 1
            })
        };
        let mut enum_index_of = |used: &EnumDescriptor| {
            *enum_indexes.entry(used.full_name().to_owned()).or_insert_with(|| {
                enums.push(Enum::new(used));
                enums.len() - 1
            }) as u32
        };
        let fields = message.fields().map(|one| {
            field(&one, one.kind().as_message().map(&mut index_of), one.kind().as_enum().map(&mut enum_index_of))
        });
        let mut fields: Vec<_> = fields.collect();
        fields.sort_by_key(|field| field.number);
        let is_imported = message.parent_file() != *file;
        messages.push(Message {
            full_name: message.full_name().into(),
            is_imported,
            is_map_entry: message.is_map_entry(),
            is_implied: implied.contains(message.full_name()),
            nested: message.child_messages().take_while(|_| !is_imported).map(|one| index_of(&one)).collect(),
            fields,
        });
    }
    check_chains(messages.len(), &|at| messages[at].fields.iter().filter_map(|field| field.message).collect())?;
    let outermost = file.messages().map(|one| indexes[one.full_name()]).collect();
    Ok(Types { messages, enums: enums.into(), outermost, by_name: indexes.into_values().collect() })
}

fn field(field: &FieldDescriptor, message: Option<usize>, enumeration: Option<u32>) -> Field {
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
    let json_name = (field.json_name() != field.name()).then(|| field.json_name().into());
    Field { name: field.name().into(), json_name, number: field.number(), label, kind, message, enumeration, oneof }
}
