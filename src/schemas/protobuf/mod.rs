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
pub(super) use messages::{Field, Message, Types};
use options::Kept;
use print::{Maps, Order};

use super::limits::Elements;
use super::{Checks, Error, Format, Identity, Referenced, Schema, identity};

#[derive(Debug)]
pub(super) struct Model {
    package: String,
    pub(super) types: Types,
    descriptor: Vec<u8>,
    pub(super) likeness: Box<Likeness>,
    /// The text with every map as `map<,>`, if that is another schema.
    pub(super) with_short_maps: Option<String>,
    /// The text of `with_short_maps`, with the maps after the nested messages.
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
    let hash = |order, maps, kept| hash(&linked, order, maps, kept);
    let [grouped, sorted, any_position] = reordered(&linked, &plain, spellings, entries)?;
    let is_resolved = linked.unresolved.is_empty();
    let may_lose_options = !is_resolved || options::may_be_dropped_by_confluent(&plain);
    let likeness = Box::new(Likeness {
        any_spelling: match entries {
            Entries::SpelledOut => {
                [hash(Order::Written, Maps::Short, Kept::All)?, hash(Order::Normal, Maps::Short, Kept::All)?]
            }
            _ => spellings,
        },
        any_order: sorted,
        resolved: (!is_resolved).then(|| hash(Order::Sorted, Maps::AsGiven, Kept::Resolved)).transpose()?,
        any_position,
        bare: if may_lose_options { hash(Order::Sorted, Maps::AsGiven, Kept::ByConfluent)? } else { sorted },
        entries,
        is_descriptor,
        is_short: !is_descriptor && !text.contains("map_entry"),
    });
    let with_short_maps = (entries == Entries::SpelledOut).then(|| printed(Order::Written, Maps::Short)).transpose()?;
    let with_short_maps = with_short_maps.filter(|short| *short != plain);
    let has_leading = entries == Entries::Implied || with_short_maps.is_some();
    let with_maps_last = has_leading.then(|| printed(Order::Written, Maps::Last)).transpose()?;
    let (types, descriptor) = (messages::collect(&linked.file, &linked.implied)?, linked.descriptor()?);
    let package = linked.file.package_name().into();
    Ok(Schema {
        identities: [grouped, sorted],
        spellings,
        flaws: linked.flaws.listed,
        model_bytes: descriptor.len()
            + size_of::<Likeness>()
            + with_short_maps.iter().chain(&with_maps_last).map(String::capacity).sum::<usize>()
            + types.weight(),
        model: super::Model::Protobuf(Model { package, types, descriptor, likeness, with_short_maps, with_maps_last }),
        // An option that is not understood is not respelled.
        normal: if is_resolved { normal } else { text.clone() },
        text,
    })
}

fn hash(linked: &link::Linked, order: Order, maps: Maps, kept: Kept) -> Result<Identity, Error> {
    print::file(linked, order, maps, kept).map(|text| identity(Format::Protobuf, &text))
}

/// Returns the identities of a file when it is grouped, sorted, and in any order with its maps last.
///
/// Printing is a large part of a parse. So a form is printed only if `plain` has a statement that it moves, and the
/// loosest form differs from the stricter one that is known.
fn reordered(
    linked: &link::Linked,
    plain: &str,
    [written, normal]: [Identity; 2],
    entries: Entries,
) -> Result<[Identity; 3], Error> {
    let has = |words: &[&str]| words.iter().any(|word| plain.contains(word));
    let may_group = has(&["oneof ", "extend ", "import public "]);
    let may_loosen = has(&["enum "]) || matches!(entries, Entries::Implied | Entries::SpelledOut);
    if !may_group && !may_loosen && !has(&["reserved ", "extensions "]) {
        return Ok([written, normal, normal]);
    }
    let loosest = hash(linked, Order::Any, Maps::Last, Kept::All)?;
    let printed = |order| hash(linked, order, Maps::AsGiven, Kept::All);
    let grouped = if may_group && loosest != written { printed(Order::Grouped)? } else { written };
    let sorted = if may_loosen && loosest != normal && loosest != grouped { printed(Order::Sorted)? } else { loosest };
    Ok([grouped, sorted, loosest])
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
    camel_case_letters(name).collect()
}

pub(super) fn camel_case_letters(name: &str) -> impl Iterator<Item = char> {
    let before = std::iter::once(' ').chain(name.chars());
    let letters = name.chars().zip(before).filter(|(letter, _)| *letter != '_');
    letters.map(|(letter, before)| if before == '_' { letter.to_ascii_uppercase() } else { letter })
}
