//! Writes a Protobuf message in its canonical JSON form.
//!
//! `prost-reflect`'s dynamic messages have no bound on their memory, and need the linker's pool, which no schema keeps.

use std::collections::BTreeMap;

use super::framing::Frame;
use super::input::{Input, utf8, zigzag};
use super::output::{Output, deeper};
use super::wire::{FIXED32, FIXED64, GROUP, Item, SIZED, Splitter, VARINT, last, numbered};
use crate::schemas::protobuf::{Field, Message, Types};

pub(super) fn write(types: &Types, frame: Frame<'_>, out: &mut Output) -> Result<(), String> {
    let mut payload = Input(frame.payload);
    let message = match frame.header_rest {
        None => indexed(types, &mut payload)?,
        Some(rest) => indexed(types, &mut Input(if rest.is_empty() { &[0] } else { rest }))?,
    };
    let whole = Item { bytes: payload.0, ..Item::default() };
    Walk { types, out, splitter: Splitter::default() }.message(message, &[whole], 0)
}

/// Reads the path to a message: a count and the indexes, or only a zero for the first message.
fn indexed<'a>(types: &'a Types, input: &mut Input<'_>) -> Result<&'a Message, String> {
    let child = |siblings: &[usize], index: i64| {
        let mut all = siblings.iter().map(|at| &types.messages[*at]);
        // Java does not count the entry of a `map<,>`. An index beyond its count is from a writer that does.
        let nth = |index| all.clone().filter(|one| !one.is_implied).nth(index).or_else(|| all.nth(index));
        usize::try_from(index).ok().and_then(nth).ok_or_else(|| format!("no message has the index {index}"))
    };
    match input.signed()? {
        ..0 => Err("the count of message indexes is negative".into()),
        0 => child(&types.outermost, 0),
        count => {
            let first = child(&types.outermost, input.signed()?)?;
            (1..count).try_fold(first, |outer, _| child(&outer.nested, input.signed()?))
        }
    }
}

pub(super) struct Walk<'a> {
    pub(super) types: &'a Types,
    pub(super) out: &'a mut Output,
    splitter: Splitter,
}

impl<'a> Walk<'a> {
    /// Writes the message that results from merging `parts`.
    pub(super) fn message(&mut self, message: &Message, parts: &[Item<'a>], depth: usize) -> Result<(), String> {
        let (depth, items) = (deeper(depth)?, self.items(message, parts)?);
        if !self.well_known(message, &items, depth)? {
            self.out.push("{");
            self.members(message, &items, depth)?;
            self.out.push("}");
        }
        Ok(())
    }

    /// Returns the items of a message: unpacked, sorted by number, and without those that a oneof has replaced.
    pub(super) fn items(&mut self, message: &Message, parts: &[Item<'a>]) -> Result<Vec<Item<'a>>, String> {
        // For each oneof, the field that is set, and since which item.
        let (mut items, mut oneofs) = (Vec::new(), BTreeMap::new());
        for mut input in parts.iter().map(|part| Input(part.bytes)) {
            while !input.0.is_empty() {
                self.out.count_item()?;
                let item = self.splitter.item(&mut input)?;
                let field = message.field(item.number);
                if let Some(oneof) = field.and_then(|field| field.oneof)
                    && oneofs.get(&oneof).is_none_or(|(number, _)| *number != item.number)
                {
                    oneofs.insert(oneof, (item.number, items.len()));
                }
                match field {
                    Some(field) if wire_type(field) != item.wire_type => self.unpack(field, item, &mut items)?,
                    _ => items.push(item),
                }
            }
        }
        if !oneofs.is_empty() {
            let since = |item: &Item<'_>| Some(oneofs.get(&message.field(item.number)?.oneof?)?.1);
            let mut positions = 0..;
            items.retain(|item| positions.next() >= since(item));
        }
        items.sort_by_key(|item| item.number);
        Ok(items)
    }

    fn unpack(&mut self, field: &Field, packed: Item<'a>, items: &mut Vec<Item<'a>>) -> Result<(), String> {
        if packed.wire_type != SIZED || !field.is_repeated() || field.message.is_some() {
            return Err(format!("the {} field {} has the wire type {}", field.kind, field.name, packed.wire_type));
        }
        let (mut input, tag) = (Input(packed.bytes), (field.number, wire_type(field)));
        while !input.0.is_empty() {
            self.out.count_item()?;
            items.push(self.splitter.value(tag, &mut input, 0)?);
        }
        Ok(())
    }

    pub(super) fn members(&mut self, message: &Message, items: &[Item<'a>], depth: usize) -> Result<(), String> {
        for items in items.chunk_by(|one, next| one.number == next.number) {
            let item = last(items);
            let Some(field) = message.field(item.number) else {
                self.unknown(items);
                continue;
            };
            let has_presence = field.label.is_some() || field.oneof.is_some() || field.message.is_some();
            if has_presence || !item.bytes.is_empty() || integer(field, item.bits) != 0 {
                self.out.key(field.json_name.as_deref().unwrap_or(&field.name));
                self.field(field, items, depth)?;
            }
        }
        Ok(())
    }

    /// The canonical form drops unknown fields, which would hide a part of the record.
    fn unknown(&mut self, items: &[Item<'_>]) {
        self.out.comma();
        self.out.plain(format_args!("\"#{}\":[", last(items).number));
        for item in items {
            self.out.comma();
            match item.wire_type {
                SIZED | GROUP => self.out.latin1(item.bytes),
                _ => self.out.plain(item.bits),
            }
        }
        self.out.push("]");
    }

    pub(super) fn field(&mut self, field: &Field, items: &[Item<'a>], depth: usize) -> Result<(), String> {
        if !field.is_repeated() {
            return self.single(field, items, depth);
        }
        if let Some(entry) = field.message.map(|at| &self.types.messages[at]).filter(|one| one.is_map_entry) {
            return self.map(entry, items, depth);
        }
        self.out.push("[");
        for item in items {
            self.out.comma();
            self.single(field, &[*item], depth)?;
        }
        self.out.push("]");
        Ok(())
    }

    /// Writes a map in the order of its keys. Of two entries with one key the last counts.
    fn map(&mut self, entry: &Message, items: &[Item<'a>], depth: usize) -> Result<(), String> {
        let (key, value) = entry.field(1).zip(entry.field(2)).ok_or("a map has no key or no value")?;
        let mut entries = BTreeMap::new();
        for item in items {
            let items = self.items(entry, &[*item])?;
            let name = last(numbered(&items, 1));
            entries.insert((integer(key, name.bits), utf8(name.bytes)?), items);
        }
        self.out.push("{");
        for ((number, text), items) in entries {
            match key.kind {
                "string" => self.out.key(text),
                "bool" => self.out.key(if number == 0 { "false" } else { "true" }),
                _ => self.out.key(&number.to_string()),
            }
            self.single(value, numbered(&items, 2), depth)?;
        }
        self.out.push("}");
        Ok(())
    }

    fn single(&mut self, field: &Field, items: &[Item<'a>], depth: usize) -> Result<(), String> {
        if let Some(at) = field.message {
            return self.message(&self.types.messages[at], items, depth);
        }
        let Item { bits, bytes, .. } = last(items);
        match (field.kind, field.enumeration.map(|at| &self.types.enums[at as usize])) {
            (_, Some(values)) if values.is_null => self.out.push("null"),
            (_, Some(values)) => match values.name(bits as i32) {
                Some(name) => self.out.string(name),
                None => self.out.plain(bits as i32),
            },
            ("string", _) => self.out.string(utf8(bytes)?),
            ("bytes", _) => self.out.base64(bytes),
            ("bool", _) => self.out.plain(bits != 0),
            ("float", _) => self.out.float(f32::from_bits(bits as u32)),
            ("double", _) => self.out.float(f64::from_bits(bits)),
            (kind, _) if kind.ends_with("64") => self.out.quoted(integer(field, bits)),
            _ => self.out.plain(integer(field, bits)),
        }
        Ok(())
    }
}

fn wire_type(field: &Field) -> u8 {
    match field.kind {
        "string" | "bytes" | "message" => SIZED,
        "double" | "fixed64" | "sfixed64" => FIXED64,
        "float" | "fixed32" | "sfixed32" => FIXED32,
        "group" => GROUP,
        _ => VARINT,
    }
}

/// Returns the value of an integer field, which drops the bits that exceed its type.
fn integer(field: &Field, bits: u64) -> i128 {
    match field.kind {
        "int32" | "sfixed32" | "enum" => (bits as i32).into(),
        "int64" | "sfixed64" => bits.cast_signed().into(),
        "uint32" => (bits as u32).into(),
        "sint32" => zigzag((bits as u32).into()).into(),
        "sint64" => zigzag(bits).into(),
        "bool" => (bits != 0).into(),
        _ => bits.into(),
    }
}
