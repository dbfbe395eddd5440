//! Protobuf: a schema is a `.proto` text, or a `FileDescriptorProto` in base64. Its identity is its printed form.

mod builtin;
mod checks;
mod compare;
mod link;
mod measure;
mod messages;
mod options;
mod positions;
mod print;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
pub(super) use compare::compare;
pub(crate) use positions::Likeness;
use print::Maps;

use super::limits::Elements;
use super::{Checks, Error, Format, Referenced, Schema, identity};

#[derive(Debug)]
pub(super) struct Model {
    package: String,
    /// The file's own messages, and then the imported ones that they use.
    messages: Vec<messages::Message>,
    descriptor: Vec<u8>,
    pub(super) likeness: Option<Box<Likeness>>,
    /// The text with every map as `map<,>`, if that is another schema.
    pub(super) with_short_maps: Option<String>,
}

impl Model {
    pub(super) fn serialized(&self) -> String {
        BASE64_STANDARD.encode(&self.descriptor)
    }
}

pub(super) fn parse(text: &str, references: &[Referenced<'_>], checks: Checks) -> Result<Schema, Error> {
    // A descriptor is stored as text, so that text must pass every check.
    let text = match as_descriptor(text) {
        Some(_) => print::file(&link::link(text, references, checks)?, false, Maps::AsGiven, checks)?,
        None => text.to_owned(),
    };
    let linked = link::link(&text, references, checks)?;
    if checks == Checks::Strict {
        checks::after_linking(&linked.file)?;
    }
    let printed = |normal, maps| print::file(&linked, normal, maps, checks);
    let (plain, normal) = (printed(false, Maps::AsGiven)?, printed(true, Maps::AsGiven)?);
    measure::text(&normal, &mut Elements::default())?;
    let (messages, descriptor) = (messages::collect(&linked.file)?, linked.descriptor()?);
    let hash = |text: &str| identity(Format::Protobuf, text);
    let (mut likeness, mut with_short_maps) = (None, None);
    if let Some(leading) = positions::leading_entries(&linked.file) {
        let short = printed(false, Maps::Short)?;
        likeness = Some(Box::new(Likeness {
            any_spelling: [hash(&short), hash(&printed(true, Maps::Short)?)],
            any_position: hash(&printed(true, Maps::Last)?),
            has_maps_last: leading.is_empty(),
        }));
        with_short_maps = (short != plain).then_some(short);
    }
    let package = linked.file.package_name().into();
    Ok(Schema {
        identity: hash(&plain),
        model_bytes: descriptor.len()
            + with_short_maps.as_ref().map_or(0, String::capacity)
            + messages.iter().map(messages::Message::weight).sum::<usize>(),
        model: super::Model::Protobuf(Model { package, messages, descriptor, likeness, with_short_maps }),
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
