//! Protobuf: a schema is a `.proto` text, or a `FileDescriptorProto` in base64. Its identity is its printed form.

mod builtin;
mod checks;
mod compare;
mod likeness;
mod link;
mod measure;
mod messages;
mod options;
mod positions;
mod print;
mod unresolved;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
pub(super) use compare::compare;
use likeness::Entries;
pub(crate) use likeness::Likeness;
use options::Kept;
use print::{Maps, Order};

use super::limits::Elements;
use super::{Checks, Error, Format, Referenced, Schema, identity};

#[derive(Debug)]
pub(super) struct Model {
    package: String,
    /// The file's own messages, and then the imported ones that they use.
    messages: Vec<messages::Message>,
    descriptor: Vec<u8>,
    pub(super) likeness: Box<Likeness>,
    /// The text with every map as `map<,>`, if that is another schema.
    pub(super) with_short_maps: Option<String>,
    /// The same with the maps after the nested messages.
    pub(super) with_maps_last: Option<String>,
}

impl Model {
    pub(super) fn serialized(&self) -> String {
        BASE64_STANDARD.encode(&self.descriptor)
    }
}

pub(super) fn parse(text: &str, references: &[Referenced<'_>], checks: Checks) -> Result<Schema, Error> {
    // A descriptor is stored as text, so that text must pass every check.
    let is_descriptor = as_descriptor(text).is_some();
    let text = if is_descriptor {
        print::file(&link::link(text, references, checks)?, Order::Written, Maps::AsGiven, Kept::All)?
    } else {
        text.to_owned()
    };
    let mut linked = link::link(&text, references, checks)?;
    if linked.flaws.are_sought() {
        checks::after_linking(&linked.file, &mut linked.flaws)?;
    }
    let entries = entries_of(&linked);
    let printed = |order, maps| print::file(&linked, order, maps, Kept::All);
    let (plain, normal) = (printed(Order::Written, Maps::AsGiven)?, printed(Order::Normal, Maps::AsGiven)?);
    measure::text(&normal, &mut Elements::default())?;
    let spellings = [&plain, &normal].map(|text| identity(Format::Protobuf, text));
    // If the loosest form changes nothing, neither does any other.
    let has_one_form = plain == normal && plain == print::file(&linked, Order::Any, Maps::Last, Kept::ByConfluent)?;
    let hash = |order, maps, kept| match has_one_form {
        true => Ok(spellings[0]),
        false => print::file(&linked, order, maps, kept).map(|text| identity(Format::Protobuf, &text)),
    };
    let identities = [hash(Order::Grouped, Maps::AsGiven, Kept::All)?, hash(Order::Sorted, Maps::AsGiven, Kept::All)?];
    let is_resolved = linked.unresolved.is_empty();
    let likeness = Box::new(Likeness {
        any_spelling: match entries {
            Entries::SpelledOut => {
                [hash(Order::Written, Maps::Short, Kept::All)?, hash(Order::Normal, Maps::Short, Kept::All)?]
            }
            _ => spellings,
        },
        any_order: identities[1],
        resolved: (!is_resolved).then(|| hash(Order::Sorted, Maps::AsGiven, Kept::Resolved)).transpose()?,
        any_position: hash(Order::Any, Maps::Last, Kept::All)?,
        bare: hash(Order::Sorted, Maps::AsGiven, Kept::ByConfluent)?,
        entries,
        is_descriptor,
        is_short: !is_descriptor && !text.contains("map_entry"),
    });
    let with_short_maps = (entries == Entries::SpelledOut).then(|| printed(Order::Written, Maps::Short)).transpose()?;
    let with_short_maps = with_short_maps.filter(|short| *short != plain);
    let has_leading = entries == Entries::Implied || with_short_maps.is_some();
    let with_maps_last = has_leading.then(|| printed(Order::Written, Maps::Last)).transpose()?;
    let (messages, descriptor) = (messages::collect(&linked.file)?, linked.descriptor()?);
    let package = linked.file.package_name().into();
    Ok(Schema {
        identities,
        spellings,
        flaws: linked.flaws.listed,
        model_bytes: descriptor.len()
            + size_of::<Likeness>()
            + with_short_maps.iter().chain(&with_maps_last).map(String::capacity).sum::<usize>()
            + messages.iter().map(messages::Message::weight).sum::<usize>(),
        model: super::Model::Protobuf(Model {
            package,
            messages,
            descriptor,
            likeness,
            with_short_maps,
            with_maps_last,
        }),
        // An option that is not understood is not respelled.
        normal: if is_resolved { normal } else { text.clone() },
        text,
    })
}

/// Returns where the entries of a file's maps stand, and how they are spelled.
fn entries_of(linked: &link::Linked) -> Entries {
    match positions::leading_entries(&linked.file) {
        None => Entries::Apart,
        Some(leading) if leading.is_empty() => Entries::Last,
        Some(leading) if leading.is_subset(&linked.implied) => Entries::Implied,
        Some(_) => Entries::SpelledOut,
    }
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
