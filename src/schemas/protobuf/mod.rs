//! Protobuf: a schema is a `.proto` text, or a `FileDescriptorProto` in base64. Its identity is its printed form.

mod builtin;
mod checks;
mod compare;
mod link;
mod measure;
mod messages;
mod options;
mod print;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
pub(super) use compare::compare;

use super::limits::Elements;
use super::{Checks, Error, Format, Referenced, Schema, identity};

#[derive(Debug)]
pub(super) struct Model {
    package: String,
    /// The file's own messages, and then the imported ones that they use.
    messages: Vec<messages::Message>,
    descriptor: Vec<u8>,
}

impl Model {
    pub(super) fn serialized(&self) -> String {
        BASE64_STANDARD.encode(&self.descriptor)
    }
}

pub(super) fn parse(text: &str, references: &[Referenced<'_>], checks: Checks) -> Result<Schema, Error> {
    // A descriptor is stored as text, so that text must pass every check.
    let text = match as_descriptor(text) {
        Some(_) => print::file(&link::link(text, references, checks)?, false, checks)?,
        None => text.to_owned(),
    };
    let linked = link::link(&text, references, checks)?;
    if checks == Checks::Strict {
        checks::after_linking(&linked.file)?;
    }
    let normal = print::file(&linked, true, checks)?;
    measure::text(&normal, &mut Elements::default())?;
    let (messages, descriptor) = (messages::collect(&linked.file)?, linked.descriptor()?);
    Ok(Schema {
        identity: identity(Format::Protobuf, &print::file(&linked, false, checks)?),
        model_bytes: descriptor.len() + messages.iter().map(messages::Message::weight).sum::<usize>(),
        model: super::Model::Protobuf(Model { package: linked.file.package_name().into(), messages, descriptor }),
        text,
        normal,
    })
}

/// Decodes base64, which may be wrapped into lines. Every statement of a text has a character that base64 lacks.
fn as_descriptor(text: &str) -> Option<Vec<u8>> {
    if text.contains([';', '{']) {
        return None;
    }
    BASE64_STANDARD.decode(text.trim().replace(['\r', '\n'], "")).ok()
}

fn not_a_descriptor(error: impl std::fmt::Display) -> Error {
    Error::invalid(format!("neither a .proto text nor a file descriptor in base64: {error}"))
}

/// Returns a field's default JSON name.
fn camel_case(name: &str) -> String {
    let before = std::iter::once(' ').chain(name.chars());
    let letters = name.chars().zip(before).filter(|(letter, _)| *letter != '_');
    letters.map(|(letter, before)| if before == '_' { letter.to_ascii_uppercase() } else { letter }).collect()
}
