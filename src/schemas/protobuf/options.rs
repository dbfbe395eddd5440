//! Prints options and their values. Fields come in the order of their numbers, and map entries in that of their keys.

use std::borrow::Cow;
use std::collections::BTreeSet;

use prost_reflect::{DynamicMessage, Kind, ReflectMessage, Value};

use super::link::Linked;
use super::{builtin, not_a_descriptor};
use crate::schemas::{Budget, Error};

/// Which options are printed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kept {
    All,
    Resolved,
    /// Those that Confluent keeps of a descriptor: its own, and most standard ones.
    ByConfluent,
}

const UNKNOWN_TO_CONFLUENT: [&str; 5] =
    ["deprecated_legacy_json_field_conflicts", "lazy", "message_set_wire_format", "unverified_lazy", "weak"];

/// Returns false if [`Kept::ByConfluent`] keeps every resolved option of a printed file.
pub(super) fn may_be_dropped_by_confluent(printed: &str) -> bool {
    printed.contains(") = ") || UNKNOWN_TO_CONFLUENT.iter().any(|name| printed.contains(name))
}

pub(super) struct Options<'a> {
    linked: &'a Linked,
    kept: Kept,
    /// The file as a message, once it was needed.
    decoded: Option<DynamicMessage>,
    /// The names inside packages and messages, which could hide the first part of an option's full name.
    inner_names: BTreeSet<String>,
    /// Each printed byte of a name costs a step, since two bytes of a descriptor can stand for a long name.
    budget: Budget,
}

impl<'a> Options<'a> {
    pub(super) fn new(linked: &'a Linked, kept: Kept) -> Self {
        let pool = linked.file.parent_pool();
        let mut inner_names = BTreeSet::new();
        let mut add = |full_name: &str| inner_names.extend(full_name.split('.').skip(1).map(str::to_owned));
        if pool.all_extensions().len() > 0 {
            pool.files().for_each(|file| add(file.package_name()));
            pool.all_messages().for_each(|message| add(message.full_name()));
            pool.all_enums().for_each(|values| add(values.full_name()));
            pool.services().for_each(|service| add(service.full_name()));
            pool.all_extensions().for_each(|extension| add(extension.full_name()));
        }
        Self { linked, kept, decoded: None, inner_names, budget: Budget::default() }
    }

    /// Lists the options of an extension range of the message at `path`. The library has no accessor for them.
    pub(super) fn of_range(&mut self, path: &[i32], position: usize) -> Result<Vec<String>, Error> {
        const EXTENSION_RANGE: i32 = 5;
        if self.decoded.is_none() {
            let plain = self.linked.file.file_descriptor_proto().descriptor();
            let extended = self.linked.file.parent_pool().get_message_by_name(plain.full_name()).unwrap_or(plain);
            self.decoded = Some(
                DynamicMessage::decode(extended, &self.linked.file.encode_to_vec()[..]).map_err(not_a_descriptor)?,
            );
        }
        let path = [path, &[EXTENSION_RANGE, position as i32]].concat();
        let find = || {
            let mut message = self.decoded.as_ref()?;
            for step in path.chunks(2) {
                let Cow::Borrowed(list) = message.get_field_by_number(step[0] as u32)? else { return None };
                message = list.as_list()?.get(step[1] as usize)?.as_message()?;
            }
            message.get_field_by_name("options")?.as_message().cloned()
        };
        find().map_or(Ok(Vec::new()), |options| self.list(&path, &options))
    }

    /// Returns `name = value` for each option of the element at `path`.
    pub(super) fn list(&mut self, path: &[i32], options: &DynamicMessage) -> Result<Vec<String>, Error> {
        let mut list = self.fields(options, " = ", |name| format!("({name})"))?;
        if self.kept == Kept::ByConfluent {
            list.retain(|option| match option.strip_prefix('(') {
                Some(custom) => custom.starts_with("confluent."),
                None => !option.split_once(' ').is_some_and(|(name, _)| UNKNOWN_TO_CONFLUENT.contains(&name)),
            });
        }
        // Some clients find an option by its usual spelling, so the leading dot is added only where it may be needed.
        for option in &mut list {
            let first_part = option.strip_prefix('(').and_then(|name| name.split(['.', ')']).next());
            if first_part.is_some_and(|part| self.inner_names.contains(part)) {
                option.insert(1, '.');
            }
        }
        list.extend(self.linked.unresolved.get(path).filter(|_| self.kept == Kept::All).into_iter().flatten().cloned());
        Ok(list)
    }

    fn fields(
        &mut self,
        message: &DynamicMessage,
        sign: &str,
        extension: fn(&str) -> String,
    ) -> Result<Vec<String>, Error> {
        let is_supplied =
            |number| self.linked.absent.contains(builtin::VALIDATE) && builtin::VALIDATE_NUMBERS.contains(&number);
        if self.linked.flaws.are_sought()
            && let Some(unknown) = message.unknown_fields().find(|field| !is_supplied(field.number()))
        {
            let (number, owner) = (unknown.number(), message.descriptor());
            return Err(Error::invalid(format!("no import defines the option {number} of {}", owner.full_name())));
        }
        let plain = message.fields().map(|(field, value)| match field.kind() {
            Kind::Message(group) if field.is_group() => (group.name().to_owned(), field.kind(), value),
            kind => (field.name().to_owned(), kind, value),
        });
        let custom = message.extensions().map(|(field, value)| (extension(field.full_name()), field.kind(), value));
        let mut printed = Vec::new();
        for (name, kind, value) in plain.chain(custom) {
            for value in self.values(value, &kind)? {
                self.budget.spend(name.len())?;
                printed.push(format!("{name}{sign}{value}"));
            }
        }
        Ok(printed)
    }

    /// Returns the one value of a field, or each value of a list or a map.
    pub(super) fn values(&mut self, value: &Value, kind: &Kind) -> Result<Vec<String>, Error> {
        Ok(vec![match value {
            Value::Bool(value) => value.to_string(),
            Value::I32(value) => value.to_string(),
            Value::I64(value) => value.to_string(),
            Value::U32(value) => value.to_string(),
            Value::U64(value) => value.to_string(),
            Value::F32(value) => format!("{value:?}").to_lowercase(),
            Value::F64(value) => format!("{value:?}").to_lowercase(),
            Value::String(text) => quoted(text.as_bytes()),
            Value::Bytes(bytes) => quoted(bytes),
            Value::EnumNumber(number) => {
                let known = kind.as_enum().and_then(|values| values.get_value(*number));
                let name = known.map_or_else(|| number.to_string(), |value| value.name().into());
                self.budget.spend(name.len())?;
                name
            }
            Value::Message(message) => {
                format!("{{ {} }}", self.fields(message, ": ", |name| format!("[{name}]"))?.join(", "))
            }
            Value::List(items) => return items.iter().map(|item| Ok(self.values(item, kind)?.concat())).collect(),
            Value::Map(entries) => {
                let kind = kind.as_message().map_or(Kind::Bytes, |entry| entry.map_entry_value_field().kind());
                let mut printed = Vec::new();
                for (key, value) in entries {
                    let (key, value) = (self.values(&key.clone().into(), &kind)?, self.values(value, &kind)?);
                    printed.push(format!("{{ key: {}, value: {} }}", key.concat(), value.concat()));
                }
                printed.sort();
                return Ok(printed);
            }
        }])
    }
}

/// Returns a string literal.
pub(super) fn quoted(bytes: &[u8]) -> String {
    let octal = |byte: &u8| format!("\\{byte:03o}");
    let mut literal = String::from('"');
    for chunk in bytes.utf8_chunks() {
        for c in chunk.valid().chars() {
            match c {
                '"' | '\\' | '\n' | '\r' | '\t' => literal.extend(c.escape_default()),
                _ if c.is_control() => literal.extend(c.to_string().as_bytes().iter().map(octal)),
                _ => literal.push(c),
            }
        }
        literal.extend(chunk.invalid().iter().map(octal));
    }
    literal + "\""
}
