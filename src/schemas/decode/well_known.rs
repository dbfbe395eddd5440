//! Writes the messages of `google.protobuf` that have a JSON form of their own.

use super::input::utf8;
use super::logical::date_time;
use super::output::Output;
use super::protobuf::Walk;
use super::wire::{Item, last, numbered};
use crate::schemas::protobuf::{Message, camel_case_letters};

enum Form {
    Any,
    Duration,
    FieldMask,
    Timestamp,
    /// The value of the field that is set.
    Value,
    /// The value of the only field.
    Wrapper,
}

fn form(message: &Message) -> Option<Form> {
    Some(match message.full_name.strip_prefix("google.protobuf.")? {
        "Any" => Form::Any,
        "Duration" => Form::Duration,
        "FieldMask" => Form::FieldMask,
        "Timestamp" => Form::Timestamp,
        "Value" => Form::Value,
        "Struct" | "ListValue" | "BoolValue" | "BytesValue" | "StringValue" | "DoubleValue" | "FloatValue"
        | "Int32Value" | "Int64Value" | "UInt32Value" | "UInt64Value" => Form::Wrapper,
        _ => return None,
    })
}

impl<'a> Walk<'a> {
    /// Returns false, and writes nothing, if the message has no such form or its value does not fit that.
    pub(super) fn well_known(&mut self, message: &Message, items: &[Item<'a>], depth: usize) -> Result<bool, String> {
        let Some(form) = form(message).filter(|_| items.iter().all(|item| message.field(item.number).is_some())) else {
            return Ok(false);
        };
        let [first, second] = [1, 2].map(|number| last(numbered(items, number)));
        let (seconds, nanos) = (first.bits.cast_signed(), i64::from(second.bits as i32));
        match form {
            Form::Any if items.is_empty() => return Ok(false),
            Form::Any => self.any(utf8(first.bytes)?, second, depth)?,
            Form::Duration => return Ok(duration(seconds, nanos, self.out)),
            Form::FieldMask => field_mask(items, self.out)?,
            Form::Timestamp => match date_time(seconds, nanos) {
                Some(time) => self.out.quoted(format_args!("{time:?}Z")),
                None => return Ok(false),
            },
            Form::Value => match message.field(last(items).number) {
                Some(field) => self.field(field, numbered(items, field.number), depth)?,
                None => self.out.push("null"),
            },
            // A schema may define its own message of this name.
            Form::Wrapper => match &message.fields[..] {
                [field] => self.field(field, items, depth)?,
                _ => return Ok(false),
            },
        }
        Ok(true)
    }

    fn any(&mut self, url: &str, value: Item<'a>, depth: usize) -> Result<(), String> {
        self.out.push("{\"@type\":");
        self.out.string(url);
        match url.rsplit('/').next().and_then(|name| self.types.named(name)) {
            Some(message) if form(message).is_none() => {
                let items = self.items(message, &[value])?;
                self.members(message, &items, depth)?;
            }
            Some(message) => {
                self.out.key("value");
                self.message(message, &[value], depth)?;
            }
            None => {
                self.out.key("value");
                self.out.base64(value.bytes);
            }
        }
        self.out.push("}");
        Ok(())
    }
}

fn duration(seconds: i64, nanos: i64, out: &mut Output) -> bool {
    if nanos.abs() >= 1_000_000_000 || seconds.signum() * nanos.signum() < 0 {
        return false;
    }
    let sign = if seconds < 0 || nanos < 0 { "-" } else { "" };
    let fraction = format!(".{:09}", nanos.abs());
    let fraction = fraction.trim_end_matches("000").trim_end_matches('.');
    out.quoted(format_args!("{sign}{}{fraction}s", seconds.unsigned_abs()));
    true
}

fn field_mask(paths: &[Item<'_>], out: &mut Output) -> Result<(), String> {
    out.push("\"");
    for (at, path) in paths.iter().enumerate() {
        out.push(if at == 0 { "" } else { "," });
        camel_case_letters(utf8(path.bytes)?).for_each(|letter| out.character(letter));
    }
    out.push("\"");
    Ok(())
}
