//! Decides whether a reader's messages can decode a writer's. Messages are paired by name, and fields by number.

use std::collections::BTreeMap;

use super::Model;
use super::messages::{Field, Message};
use crate::schemas::comparison::Segment::Name;
use crate::schemas::comparison::{Comparison, Progress, Verdict};
use crate::schemas::{Budget, Error, Incompatibility};

pub(in crate::schemas) fn compare(
    reader: &Model,
    writer: &Model,
    budget: &mut Budget,
) -> Result<Vec<Incompatibility>, Error> {
    let (read, written) = (&reader.types.messages, &writer.types.messages);
    read.iter().chain(written).try_for_each(|message| budget.read(&message.full_name))?;
    let mut walk = Walk { reader: read, writer: written, progress: Progress::new(budget) };
    let detail = format_args!("the reader's package is {:?}, and the writer's {:?}", reader.package, writer.package);
    if walk.require(reader.package == writer.package, "PACKAGE_CHANGED", detail)? {
        walk.file()?;
    }
    Ok(walk.progress.findings)
}

struct Walk<'a> {
    reader: &'a [Message],
    writer: &'a [Message],
    progress: Progress<'a, (usize, usize)>,
}

impl<'a> Comparison<'a> for Walk<'a> {
    type Pair = (usize, usize);

    fn progress(&mut self) -> &mut Progress<'a, Self::Pair> {
        &mut self.progress
    }
}

/// Returns the name and the index of each message that a record of this schema can be.
fn own(messages: &[Message]) -> impl Iterator<Item = (&str, usize)> {
    let own = messages.iter().zip(0..).filter(|(message, _)| !message.is_imported && !message.is_map_entry);
    own.map(|(message, at)| (message.full_name.as_str(), at))
}

fn short_name(message: &Message) -> &str {
    message.full_name.rsplit('.').next().unwrap_or_default()
}

/// Returns one name for all kinds that can decode each other.
fn wire_group(kind: &str) -> &str {
    match kind {
        "int32" | "int64" | "uint32" | "uint64" | "bool" | "enum" => "varint",
        "sint32" | "sint64" => "zigzag",
        "string" => "bytes",
        "sfixed32" => "fixed32",
        "sfixed64" => "fixed64",
        other => other,
    }
}

impl<'a> Walk<'a> {
    fn file(&mut self) -> Verdict {
        // A message may move into an import.
        let readers = self.reader.iter().zip(0..).filter(|(message, _)| !message.is_map_entry);
        let readers: BTreeMap<_, _> = readers.map(|(message, at)| (message.full_name.as_str(), at)).collect();
        self.all(own(self.writer), |this, (name, writer)| {
            this.at(&[Name(name)], |this| match readers.get(name) {
                Some(reader) => this.message(*reader, writer),
                None => this.fail("MESSAGE_REMOVED", format_args!("the reader lacks the writer's message {name}")),
            })
        })
    }

    fn message(&mut self, reader: usize, writer: usize) -> Verdict {
        self.once((reader, writer), |this| {
            let (reader, writer) = (&this.reader[reader], &this.writer[writer]);
            let fields = this.all(&reader.fields, |this, read| {
                let Some(written) = writer.field(read.number) else { return Ok(true) };
                this.at(&[Name(&read.name)], |this| this.field(read, written))
            })?;
            Ok(fields
                & this.required(reader, writer, "REQUIRED_FIELD_ADDED", "reader")?
                & this.required(writer, reader, "REQUIRED_FIELD_REMOVED", "writer")?
                & this.oneofs_keep_their_fields(reader, writer)?
                & this.fields_stay_independent(reader, writer)?)
        })
    }

    fn field(&mut self, read: &Field, written: &Field) -> Verdict {
        let changed = |this: &mut Self, rule, new: &str, old: &str| {
            this.fail(rule, format_args!("field {} is {new} for the reader, and {old} for the writer", read.number))
        };
        if wire_group(read.kind) != wire_group(written.kind) {
            let rule = if read.message.or(written.message).is_some() {
                "FIELD_KIND_CHANGED"
            } else {
                "FIELD_SCALAR_KIND_CHANGED"
            };
            return changed(self, rule, read.kind, written.kind);
        }
        if let Some((reader, writer)) = read.message.zip(written.message) {
            let (new, old) = (&self.reader[reader], &self.writer[writer]);
            self.progress.budget.read(&new.full_name)?;
            // A map's message is named after its field, which may be renamed.
            if short_name(new) != short_name(old) && !(new.is_map_entry && old.is_map_entry) {
                return changed(self, "FIELD_NAMED_TYPE_CHANGED", &new.full_name, &old.full_name);
            }
            // The writer's own messages are compared under their own paths.
            let is_paired = !old.is_imported && !old.is_map_entry && new.full_name == old.full_name;
            return if is_paired { Ok(true) } else { self.message(reader, writer) };
        }
        match read.label.zip(written.label) {
            Some((new, old)) if new != old && wire_group(read.kind) != "bytes" => {
                changed(self, "FIELD_NUMERIC_LABEL_CHANGED", new, old)
            }
            _ => Ok(true),
        }
    }

    fn required(&mut self, one: &'a Message, other: &Message, rule: &'static str, side: &str) -> Verdict {
        let is_required = |field: &Field| field.label == Some("required");
        self.all(one.fields.iter().filter(|field| is_required(field)), |this, field| {
            let detail = format_args!("only the {side} requires field {}", field.number);
            this.at(&[Name(&field.name)], |this| {
                this.require(other.field(field.number).is_some_and(is_required), rule, detail)
            })
        })
    }

    fn oneofs_keep_their_fields(&mut self, reader: &Message, writer: &'a Message) -> Verdict {
        let read_in = |field: &Field| reader.field(field.number)?.oneof;
        let successors: BTreeMap<_, _> =
            writer.fields.iter().rev().filter_map(|field| field.oneof.zip(read_in(field))).collect();
        self.all(&writer.fields, |this, field| match field.oneof.and_then(|oneof| successors.get(&oneof)) {
            Some(successor) if read_in(field) != Some(*successor) => this.at(&[Name(&field.name)], |this| {
                this.fail("ONEOF_FIELD_REMOVED", format_args!("the reader's oneof lacks field {}", field.number))
            }),
            _ => Ok(true),
        })
    }

    fn fields_stay_independent(&mut self, reader: &'a Message, writer: &Message) -> Verdict {
        let mut firsts = BTreeMap::new();
        self.all(&reader.fields, |this, field| {
            let Some((oneof, written)) = field.oneof.zip(writer.field(field.number)) else { return Ok(true) };
            let first = *firsts.entry(oneof).or_insert(written);
            let exclusive = first.number == written.number || first.oneof.is_some() && first.oneof == written.oneof;
            let (one, other) = (first.number, written.number);
            let detail = format_args!("the writer may set both fields {one} and {other} of the reader's oneof");
            this.at(&[Name(&field.name)], |this| this.require(exclusive, "MULTIPLE_FIELDS_MOVED_TO_ONEOF", detail))
        })
    }
}
