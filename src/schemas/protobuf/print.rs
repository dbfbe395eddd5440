//! Prints a linked file as text that compiles to the same descriptor.
//!
//! Records name a message by its position among its siblings. Maps and groups declare messages too, so their fields
//! are printed between the other messages, each of which keeps its position.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use prost_reflect::prost_types::FieldDescriptorProto;
use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::{
    DynamicMessage, EnumDescriptor, ExtensionDescriptor, FieldDescriptor, Kind, MessageDescriptor, OneofDescriptor,
    ServiceDescriptor, Syntax, Value,
};

use super::camel_case;
use super::link::Linked;
use super::options::{Kept, Options, quoted};
use super::positions::leading_entries;
use crate::schemas::Error;
use crate::schemas::limits::MAX_TEXT_BYTES;

type Printed = Result<(), Error>;

/// How maps are printed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Maps {
    /// An entry that precedes a nested message is spelled out, unless the source has `map<,>`.
    AsGiven,
    /// All as `map<,>`.
    Short,
    /// All as `map<,>`, after the nested messages. This moves those messages.
    Last,
}

/// What is reordered. Messages never are.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Order {
    Written,
    /// As Confluent prints a file: oneofs and public imports last, and extensions by their message.
    Grouped,
    /// Imports by name, and fields by number.
    Normal,
    /// Both of these, and also reservations, extensions, and the values of an enum after its default.
    Sorted,
    /// Also the default and the aliases of an enum.
    Any,
}

impl Order {
    fn is_grouped(self) -> bool {
        self == Self::Grouped || self >= Self::Sorted
    }

    /// Returns the items, from [`Self::Sorted`] on by their keys.
    fn sorted<T, K: Ord>(self, items: impl IntoIterator<Item = T>, key: fn(&T) -> K) -> Vec<T> {
        let mut items = Vec::from_iter(items);
        if self >= Self::Sorted {
            items.sort_by_key(key);
        }
        items
    }

    fn extensions(self, all: impl Iterator<Item = ExtensionDescriptor>) -> VecDeque<Member> {
        let mut all: Vec<_> = all.collect();
        if self.is_grouped() && !all.iter().any(ExtensionDescriptor::is_group) {
            all = self.sorted(all, ExtensionDescriptor::number);
            all.sort_by_cached_key(|field| field.containing_message().full_name().to_owned());
        }
        all.into_iter().map(Member::Extension).collect()
    }
}

/// Returns the text of a file.
pub(super) fn file(linked: &Linked, order: Order, maps: Maps, kept: Kept) -> Result<String, Error> {
    let Linked { file, header, implied, .. } = linked;
    let spelled_out = &leading_entries(file).filter(|_| maps == Maps::AsGiven).unwrap_or_default() - implied;
    let (proto3, options) = (file.syntax() == Syntax::Proto3, Options::new(linked, kept));
    let mut printer = Printer { text: String::new(), depth: 0, proto3, order, maps, spelled_out, options };
    printer.line(if proto3 { "syntax = \"proto3\";" } else { "syntax = \"proto2\";" })?;
    if !file.package_name().is_empty() {
        printer.line(&format!("package {};", file.package_name()))?;
    }
    let mut imports: Vec<_> = header.dependency.iter().zip(0..).collect();
    if order >= Order::Normal {
        imports.sort();
    }
    if order.is_grouped() {
        imports.sort_by_cached_key(|(_, position)| header.public_dependency.contains(position));
    }
    for (name, position) in imports {
        let marks = [("public ", &header.public_dependency), ("weak ", &header.weak_dependency)];
        let mark = marks.iter().find(|(_, marked)| marked.contains(&position)).map_or("", |(mark, _)| mark);
        printer.line(&format!("import {mark}{};", quoted(name.as_bytes())))?;
    }
    printer.option_lines(&[], &file.options())?;
    printer.members(file.messages().collect(), [VecDeque::new(), order.extensions(file.extensions())])?;
    file.enums().try_for_each(|one| printer.enumeration(&one))?;
    file.services().try_for_each(|service| printer.service(&service))?;
    Ok(printer.text)
}

/// A statement with fields.
enum Member {
    Field(FieldDescriptor),
    Oneof(OneofDescriptor, Vec<FieldDescriptor>),
    Extension(ExtensionDescriptor),
}

impl Member {
    /// Returns the messages that its maps and groups declare.
    fn declared(&self, spelled_out: &BTreeSet<String>) -> Vec<Kind> {
        let of_field = |field: &FieldDescriptor| (field.is_group() || is_map(field, spelled_out)).then(|| field.kind());
        match self {
            Self::Field(field) => of_field(field).into_iter().collect(),
            Self::Oneof(_, fields) => fields.iter().filter_map(of_field).collect(),
            Self::Extension(field) => field.is_group().then(|| field.kind()).into_iter().collect(),
        }
    }
}

/// Whether the field is printed as `map<,>`, which must declare exactly its message.
fn is_map(field: &FieldDescriptor, spelled_out: &BTreeSet<String>) -> bool {
    let entry = || format!("{}.{}Entry", field.parent_message().full_name(), camel_case(&format!("_{}", field.name())));
    field.is_map()
        && field.kind().as_message().is_some_and(|message| message.full_name() == entry())
        && !spelled_out.contains(&entry())
}

fn type_name(kind: &Kind) -> String {
    match kind {
        Kind::Message(message) => format!(".{}", message.full_name()),
        Kind::Enum(values) => format!(".{}", values.full_name()),
        scalar => format!("{scalar:?}"),
    }
}

/// Returns a range that includes its end.
fn range(start: i32, end: i32) -> String {
    if start == end { start.to_string() } else { format!("{start} to {end}") }
}

/// Returns a range of field numbers. Only a message set has numbers beyond those that can be written.
fn field_range(start: i32, after: i32) -> String {
    if after == i32::MAX { format!("{start} to max") } else { range(start, after - 1) }
}

fn bracketed(options: &[String]) -> String {
    if options.is_empty() { String::new() } else { format!(" [{}]", options.join(", ")) }
}

struct Printer<'a> {
    text: String,
    depth: usize,
    proto3: bool,
    order: Order,
    maps: Maps,
    /// The map entries that are printed as messages.
    spelled_out: BTreeSet<String>,
    options: Options<'a>,
}

impl Printer<'_> {
    fn line(&mut self, line: &str) -> Printed {
        self.text.extend(std::iter::repeat_n("  ", self.depth).chain([line, "\n"]));
        if self.text.len() > MAX_TEXT_BYTES {
            return Err(Error::TooLarge(format!("the schema has more than {MAX_TEXT_BYTES} bytes when it is printed")));
        }
        Ok(())
    }

    fn block(&mut self, head: &str, body: impl FnOnce(&mut Self) -> Printed) -> Printed {
        if self.depth == 0 {
            self.line("")?;
        }
        self.line(&format!("{head} {{"))?;
        self.depth += 1;
        body(self)?;
        self.depth -= 1;
        self.line("}")
    }

    fn option_lines(&mut self, path: &[i32], options: &DynamicMessage) -> Printed {
        self.options.list(path, options)?.iter().try_for_each(|option| self.line(&format!("option {option};")))
    }

    fn reserved(&mut self, ranges: impl Iterator<Item = String>, names: &[String]) -> Printed {
        let lists: [Vec<_>; 2] = [ranges.collect(), names.iter().map(|name| quoted(name.as_bytes())).collect()];
        let lists = lists.map(|list| self.order.sorted(list, String::clone));
        lists
            .iter()
            .filter(|list| !list.is_empty())
            .try_for_each(|list| self.line(&format!("reserved {};", list.join(", "))))
    }

    /// Prints the messages of a scope, and its two queues: the fields and the extensions.
    fn members(&mut self, messages: Vec<MessageDescriptor>, mut queues: [VecDeque<Member>; 2]) -> Printed {
        let mut owners: BTreeMap<_, _> = messages.iter().map(|one| (format!(".{}", one.full_name()), None)).collect();
        for (queue, members) in queues.iter().enumerate() {
            for name in
                members.iter().flat_map(|member| member.declared(&self.spelled_out)).map(|kind| type_name(&kind))
            {
                if owners.insert(name.clone(), Some(queue)) != Some(None) {
                    return Err(Error::invalid(format!("the group or map {name} must belong to one field beside it")));
                }
            }
        }
        // A oneof can declare several messages at once.
        let mut ahead = 0usize;
        self.plain_fields(&mut queues[0])?;
        for message in messages {
            let Some(queue) = owners[&format!(".{}", message.full_name())] else {
                self.block(&format!("message {}", message.name()), |this| this.message(&message))?;
                continue;
            };
            while let Some(member) = queues[queue].pop_front_if(|_| ahead == 0) {
                ahead = member.declared(&self.spelled_out).len();
                self.member(&member)?;
                if queue == 0 {
                    self.plain_fields(&mut queues[0])?;
                }
            }
            ahead = ahead.saturating_sub(1);
        }
        queues.iter().flatten().try_for_each(|member| self.member(member))
    }

    /// Prints the fields up to the next that declares a message.
    fn plain_fields(&mut self, fields: &mut VecDeque<Member>) -> Printed {
        while let Some(member) = fields.pop_front_if(|member| member.declared(&self.spelled_out).is_empty()) {
            self.member(&member)?;
        }
        Ok(())
    }

    fn message(&mut self, message: &MessageDescriptor) -> Printed {
        let proto = message.descriptor_proto();
        self.option_lines(message.path(), &message.options())?;
        self.reserved(
            proto.reserved_range.iter().map(|one| field_range(one.start(), one.end())),
            &proto.reserved_name,
        )?;
        for (position, one) in self.order.sorted(proto.extension_range.iter().enumerate(), |(_, one)| one.start()) {
            let options =
                if one.options.is_some() { self.options.of_range(message.path(), position)? } else { Vec::new() };
            self.line(&format!("extensions {}{};", field_range(one.start(), one.end()), bracketed(&options)))?;
        }
        let mut fields: Vec<_> =
            proto.field.iter().filter_map(|field| message.get_field_by_name(field.name())).collect();
        // Sorting would move the messages of groups.
        let order = if fields.iter().any(FieldDescriptor::is_group) { Order::Written } else { self.order };
        if order >= Order::Normal {
            fields.sort_by_key(FieldDescriptor::number);
        }
        let (mut members, mut oneofs) = (VecDeque::new(), BTreeMap::new());
        for field in fields {
            let Some(oneof) = field.containing_oneof().filter(|_| !field.field_descriptor_proto().proto3_optional())
            else {
                members.push_back(Member::Field(field));
                continue;
            };
            let position = *oneofs.entry(oneof.name().to_owned()).or_insert(members.len());
            match members.get_mut(position) {
                Some(Member::Oneof(_, fields)) => fields.push(field),
                _ => members.push_back(Member::Oneof(oneof, vec![field])),
            }
        }
        if order.is_grouped() {
            members.make_contiguous().sort_by_key(|member| matches!(member, Member::Oneof(..)));
        }
        let mut children: Vec<_> = message.child_messages().collect();
        if self.maps == Maps::Last {
            children.sort_by_key(MessageDescriptor::is_map_entry);
        }
        self.members(children, [members, self.order.extensions(message.child_extensions())])?;
        message.child_enums().try_for_each(|one| self.enumeration(&one))
    }

    fn member(&mut self, member: &Member) -> Printed {
        match member {
            Member::Field(field) => self.field(field),
            Member::Oneof(oneof, fields) => self.block(&format!("oneof {}", oneof.name()), |this| {
                this.option_lines(oneof.path(), &oneof.options())?;
                fields.iter().try_for_each(|field| this.field(field))
            }),
            Member::Extension(field) => {
                self.block(&format!("extend .{}", field.containing_message().full_name()), |this| {
                    let default = Value::default_value_for_extension(field);
                    this.declaration(
                        field.field_descriptor_proto(),
                        &field.kind(),
                        false,
                        &default,
                        field.path(),
                        &field.options(),
                    )
                })
            }
        }
    }

    fn field(&mut self, field: &FieldDescriptor) -> Printed {
        let (default, is_map) = (Value::default_value_for_field(field), is_map(field, &self.spelled_out));
        self.declaration(
            field.field_descriptor_proto(),
            &field.kind(),
            is_map,
            &default,
            field.path(),
            &field.options(),
        )
    }

    fn declaration(
        &mut self,
        field: &FieldDescriptorProto,
        kind: &Kind,
        is_map: bool,
        default: &Value,
        path: &[i32],
        options: &DynamicMessage,
    ) -> Printed {
        let (name, mut list) = (field.name(), Vec::new());
        match (&field.default_value, kind) {
            (None, _) => {}
            // Its number may have other names too.
            (Some(value), Kind::Enum(_)) => list.push(format!("default = {value}")),
            (Some(_), _) => list.push(format!("default = {}", self.options.values(default, kind)?.concat())),
        }
        if field.json_name() != camel_case(name) && field.extendee.is_none() {
            list.push(format!("json_name = {}", quoted(field.json_name().as_bytes())));
        }
        list.extend(self.options.list(path, options)?);
        let label = match field.label() {
            Label::Repeated => "repeated ",
            Label::Required => "required ",
            Label::Optional if field.proto3_optional() || !self.proto3 && field.oneof_index.is_none() => "optional ",
            Label::Optional => "",
        };
        let tail = format!("= {}{}", field.number(), bracketed(&list));
        match kind {
            Kind::Message(entry) if is_map => {
                let (key, value) = (entry.map_entry_key_field().kind(), entry.map_entry_value_field().kind());
                self.line(&format!("map<{}, {}> {name} {tail};", type_name(&key), type_name(&value)))
            }
            Kind::Message(group) if field.r#type() == Type::Group => {
                self.block(&format!("{label}group {} {tail}", group.name()), |this| this.message(group))
            }
            _ => self.line(&format!("{label}{} {name} {tail};", type_name(kind))),
        }
    }

    fn enumeration(&mut self, values: &EnumDescriptor) -> Printed {
        let proto = values.enum_descriptor_proto();
        self.block(&format!("enum {}", values.name()), |this| {
            this.option_lines(values.path(), &values.options())?;
            this.reserved(proto.reserved_range.iter().map(|one| range(one.start(), one.end())), &proto.reserved_name)?;
            let (default, others) = proto.value.split_at(usize::from(this.order < Order::Any));
            let mut others = this.order.sorted(others, |value| value.number());
            if this.order == Order::Any {
                others.sort_by_key(|value| (value.number(), value.name()));
            }
            default.iter().chain(others).filter_map(|value| values.get_value_by_name(value.name())).try_for_each(
                |value| {
                    let options = bracketed(&this.options.list(value.path(), &value.options())?);
                    this.line(&format!("{} = {}{options};", value.name(), value.number()))
                },
            )
        })
    }

    fn service(&mut self, service: &ServiceDescriptor) -> Printed {
        let side = |streams, message: MessageDescriptor| {
            format!("({}.{})", if streams { "stream " } else { "" }, message.full_name())
        };
        self.block(&format!("service {}", service.name()), |this| {
            this.option_lines(service.path(), &service.options())?;
            service.methods().try_for_each(|method| {
                let (input, output) = (
                    side(method.is_client_streaming(), method.input()),
                    side(method.is_server_streaming(), method.output()),
                );
                let head = format!("rpc {}{input} returns {output}", method.name());
                if this.options.list(method.path(), &method.options())?.is_empty() {
                    return this.line(&format!("{head};"));
                }
                this.block(&head, |this| this.option_lines(method.path(), &method.options()))
            })
        })
    }
}
