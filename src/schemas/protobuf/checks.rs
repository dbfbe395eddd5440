//! The rules of protoc that the linker does not check, and the limits that keep its work in bounds.

use std::collections::{BTreeMap, BTreeSet};

use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::prost_types::{DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto};
use prost_reflect::{FileDescriptor, Kind, Syntax};

use crate::schemas::flaws::Flaws;
use crate::schemas::limits::{Elements, MAX_NAME_BYTES};
use crate::schemas::{Error, is_identifier};

/// The linker compares each field with each range of its message.
const MAX_RANGES: usize = 1000;

fn ensure(condition: bool, name: &str, problem: &str) -> Result<(), Error> {
    if condition { Ok(()) } else { Err(Error::invalid(format!("{name:?} {problem}"))) }
}

/// For each number, the messages that the files so far extend with it, as they name them, after a dot.
pub(super) type Extended = BTreeMap<i32, Vec<String>>;

pub(super) fn before_linking(
    file: &FileDescriptorProto,
    flaws: &mut Flaws,
    elements: &mut Elements,
    extended: &mut Extended,
) -> Result<(), Error> {
    let mut checker = Checker { flaws, elements, extended };
    let mut imports = BTreeSet::new();
    file.dependency.iter().try_for_each(|name| ensure(imports.insert(name), name, "is imported twice"))?;
    let marked = file.public_dependency.len() + file.weak_dependency.len();
    ensure(marked <= imports.len(), file.name(), "has more public and weak imports than imports")?;
    ensure(["", "proto2", "proto3"].contains(&file.syntax()), file.syntax(), "is not a known syntax")?;
    let scope = file.package().split_terminator('.').try_fold(0, |scope, part| checker.name(scope, part))?;
    for service in &file.service {
        let scope = checker.name(scope, service.name())?;
        service.method.iter().try_for_each(|method| checker.name(scope, method.name()).map(drop))?;
    }
    checker.members(scope, &file.message_type, &file.enum_type, &file.extension)
}

/// A `scope` in its methods is the length of the enclosing full name.
struct Checker<'a> {
    flaws: &'a mut Flaws,
    elements: &'a mut Elements,
    extended: &'a mut Extended,
}

impl Checker<'_> {
    /// Returns the scope inside the name.
    fn name(&mut self, scope: usize, name: &str) -> Result<usize, Error> {
        ensure(is_identifier(name), name, "is not a valid name")?;
        let length = scope + 1 + name.len();
        if length > MAX_NAME_BYTES {
            return Err(Error::invalid(format!("the full name of {name:?} has more than {MAX_NAME_BYTES} bytes")));
        }
        self.elements.add(length / 128)?;
        Ok(length)
    }

    fn members(
        &mut self,
        scope: usize,
        messages: &[DescriptorProto],
        enums: &[EnumDescriptorProto],
        extensions: &[FieldDescriptorProto],
    ) -> Result<(), Error> {
        // The linker searches the extensions of a message one by one, so they cost more.
        self.elements.add(50 * extensions.len())?;
        extensions.iter().try_for_each(|field| self.extension(scope, field))?;
        enums.iter().try_for_each(|one| self.enumeration(scope, one))?;
        messages.iter().try_for_each(|message| self.message(scope, message))
    }

    /// The linker panics on two options with one number. Names are not resolved yet, but of two names for one message,
    /// one ends with the other.
    fn extension(&mut self, scope: usize, field: &FieldDescriptorProto) -> Result<(), Error> {
        let message = format!(".{}", field.extendee().trim_start_matches('.'));
        let known = self.extended.entry(field.number()).or_default();
        let is_taken = known.iter().any(|other| other.ends_with(&message) || message.ends_with(other));
        ensure(!is_taken, field.name(), "has the number of another extension")?;
        known.push(message);
        self.field(scope, field)
    }

    fn field(&mut self, scope: usize, field: &FieldDescriptorProto) -> Result<(), Error> {
        ensure(field.r#type.is_some() || field.type_name.is_some(), field.name(), "has no type")?;
        let is_readable = field.r#type() != Type::Bytes || is_escaped(field.default_value());
        ensure(is_readable, field.name(), "has a default that is not escaped as in C")?;
        // The same holds for the values of an enum.
        self.elements.add(if field.default_value.is_some() && field.type_name.is_some() { 50 } else { 0 })?;
        self.name(scope, field.name()).map(drop)
    }

    fn message(&mut self, scope: usize, message: &DescriptorProto) -> Result<(), Error> {
        let scope = self.name(scope, message.name())?;
        self.elements.add(4)?;
        message.field.iter().try_for_each(|field| self.field(scope, field))?;
        message.oneof_decl.iter().try_for_each(|oneof| self.name(scope, oneof.name()).map(drop))?;
        self.reserved_names(&message.reserved_name, message.field.iter().map(|field| field.name()))?;
        let reserved = message.reserved_range.iter().map(|range| (range.start(), range.end()));
        let all = reserved.chain(message.extension_range.iter().map(|range| (range.start(), range.end())));
        ranges(message.name(), all.map(|(start, end)| (start.into(), i64::from(end) - 1)).collect())?;
        map_entry(message)?;
        self.members(scope, &message.nested_type, &message.enum_type, &message.extension)
    }

    fn enumeration(&mut self, scope: usize, enumeration: &EnumDescriptorProto) -> Result<(), Error> {
        self.name(scope, enumeration.name())?;
        ensure(!enumeration.value.is_empty(), enumeration.name(), "has no values")?;
        enumeration.value.iter().try_for_each(|value| self.name(scope, value.name()).map(drop))?;
        self.reserved_names(&enumeration.reserved_name, enumeration.value.iter().map(|value| value.name()))?;
        let reserved = enumeration.reserved_range.iter().map(|range| (range.start().into(), range.end().into()));
        ranges(enumeration.name(), reserved.collect())
    }

    fn reserved_names<'a>(&mut self, names: &[String], mut used: impl Iterator<Item = &'a str>) -> Result<(), Error> {
        let mut reserved = BTreeSet::new();
        for name in names {
            self.flaws.ensure(reserved.insert(name.as_str()), name, "is reserved twice")?;
        }
        used.try_for_each(|name| self.flaws.ensure(!reserved.contains(name), name, "is a reserved name"))
    }
}

/// Moves the value 0 to the front of each enum, as proto3 asks. Confluent's normal form has negative values before it.
pub(super) fn put_zero_first(
    messages: &mut [DescriptorProto],
    enums: &mut [EnumDescriptorProto],
    flaws: &mut Flaws,
) -> Result<(), Error> {
    for enumeration in enums {
        if let Some(zero @ 1..) = enumeration.value.iter().position(|value| value.number() == 0) {
            flaws.add(format!("the first value of {:?} must be 0 in proto3", enumeration.name()))?;
            enumeration.value[..=zero].rotate_right(1);
        }
    }
    messages.iter_mut().try_for_each(|message| put_zero_first(&mut message.nested_type, &mut message.enum_type, flaws))
}

/// Checks a default of type `bytes`. The linker can panic on non-ASCII characters, and on an escape above `\377`.
fn is_escaped(default: &str) -> bool {
    let mut windows = default.split(r"\\").flat_map(|part| part.as_bytes().windows(4));
    default.is_ascii() && !windows.any(|window| matches!(window, [b'\\', b'4'..=b'7', b'0'..=b'7', b'0'..=b'7']))
}

/// Checks ranges that include their ends.
fn ranges(owner: &str, mut ranges: Vec<(i64, i64)>) -> Result<(), Error> {
    if ranges.len() > MAX_RANGES {
        return Err(Error::invalid(format!("{owner:?} has more than {MAX_RANGES} ranges of numbers")));
    }
    ranges.sort_unstable();
    ensure(ranges.iter().all(|(start, end)| start <= end), owner, "has a range that ends before it starts")?;
    ensure(ranges.windows(2).all(|pair| pair[0].1 < pair[1].0), owner, "has ranges that overlap")
}

/// Some clients spell out the message behind a map. The linker panics on one of another shape.
fn map_entry(message: &DescriptorProto) -> Result<(), Error> {
    let Some(options) = &message.options else { return Ok(()) };
    let spelled_out = options.uninterpreted_option.iter().any(|option| {
        option.identifier_value() == "true" && matches!(&option.name[..], [name] if name.name_part == "map_entry")
    });
    let is_key = |key: &FieldDescriptorProto| {
        key.type_name().is_empty() && !matches!(key.r#type(), Type::Double | Type::Float | Type::Bytes)
    };
    let fields = message.field.iter().map(|field| (field.name(), field.number(), field.label()));
    let is_entry = fields.eq([("key", 1, Label::Optional), ("value", 2, Label::Optional)])
        && is_key(&message.field[0])
        && message.nested_type.len() + message.enum_type.len() + message.extension.len() == 0;
    ensure(is_entry || !(spelled_out || options.map_entry()), message.name(), "is not a valid map entry")
}

pub(super) fn after_linking(file: &FileDescriptor, flaws: &mut Flaws) -> Result<(), Error> {
    let (pool, proto3) = (file.parent_pool(), file.syntax() == Syntax::Proto3);
    for enumeration in pool.all_enums().filter(|one| one.parent_file() == *file) {
        let (name, proto) = (enumeration.full_name(), enumeration.enum_descriptor_proto());
        let has_aliases = BTreeSet::from_iter(proto.value.iter().map(|value| value.number())).len() < proto.value.len();
        let allows_aliases = proto.options.as_ref().is_some_and(|options| options.allow_alias());
        flaws.ensure(has_aliases || !allows_aliases, name, "allows aliases, but has none")?;
    }
    for message in pool.all_messages().filter(|one| one.parent_file() == *file) {
        flaws.ensure(
            !proto3 || message.extension_ranges().len() == 0,
            message.full_name(),
            "has extensions in proto3",
        )?;
        for field in message.fields() {
            let (name, kind) = (field.full_name(), field.kind());
            let options = field.field_descriptor_proto().options.clone().unwrap_or_default();
            let packable = field.is_list() && !matches!(kind, Kind::String | Kind::Bytes | Kind::Message(_));
            flaws.ensure(packable || !options.packed(), name, "is packed, but not a repeated number")?;
            flaws.ensure(kind.as_message().is_some() || !options.lazy(), name, "is lazy, but not a message")?;
            let is_long = matches!(kind, Kind::Int64 | Kind::Uint64 | Kind::Sint64 | Kind::Fixed64 | Kind::Sfixed64);
            flaws.ensure(
                is_long || options.jstype.unwrap_or(0) == 0,
                name,
                "has a jstype, but is not a 64-bit integer",
            )?;
            let Kind::Enum(values) = kind else { continue };
            flaws.ensure(
                !proto3 || values.parent_file().syntax() == Syntax::Proto3,
                name,
                "uses a proto2 enum in proto3",
            )?;
            let begins_with_zero = values.enum_descriptor_proto().value[0].number() == 0;
            flaws.ensure(
                begins_with_zero || !message.is_map_entry(),
                name,
                "needs an enum that begins with the value 0",
            )?;
        }
    }
    for extension in pool.all_extensions().filter(|one| one.parent_file() == *file) {
        let (name, extended) = (extension.full_name(), extension.containing_message());
        flaws.ensure(
            !proto3 || extended.package_name() == "google.protobuf",
            name,
            "may only extend options in proto3",
        )?;
    }
    Ok(())
}
