//! Parses, identifies, prints and compares schemas in Avro, Protobuf and JSON Schema
//! (docs/reference/schema-formats.md). It also decodes records by them.
//!
//! The module is pure: a schema can name only the references that the caller passes and some built-in files. Every
//! input is untrusted, and `limits.rs` bounds its size, depth and work.
//!
//! Begin reading at `Schema::parse`, and then `Schema::incompatibilities`.

mod avro;
mod comparison;
pub(crate) mod decode;
mod flaws;
mod json;
mod json_schema;
mod limits;
mod protobuf;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

pub(crate) use comparison::Incompatibility;
pub(crate) use limits::{Budget, MAX_REFERENCES, MAX_TOTAL_BYTES, STACK_BYTES};
pub(crate) use protobuf::Likeness;

/// The language of a schema.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum Format {
    #[default]
    Avro,
    Json,
    Protobuf,
}

impl Format {
    pub(crate) const ALL: [Self; 3] = [Self::Avro, Self::Json, Self::Protobuf];

    /// Returns the value of `schemaType`.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Avro => "AVRO",
            Self::Json => "JSON",
            Self::Protobuf => "PROTOBUF",
        }
    }

    pub(crate) fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|format| format.name() == name)
    }
}

/// A schema that another one uses, and the name under which it does.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Referenced<'a> {
    pub(crate) name: &'a str,
    pub(crate) text: &'a str,
}

/// How much of a schema is checked. It changes neither identities nor limits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) enum Checks {
    Strict,
    /// Admits flaws that another registry may have admitted, such as invalid names and defaults.
    #[default]
    Lenient,
    /// Admits those flaws too, and lists them for [`Schema::new_flaw`].
    Listing,
}

/// Why a schema cannot be parsed or compared.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Error {
    /// It breaks a rule of its format, or a limit of depth or work.
    #[error("{0}")]
    Invalid(String),
    /// It breaks a limit of size.
    #[error("{0}")]
    TooLarge(String),
}

impl Error {
    fn invalid(message: impl AsRef<str>) -> Self {
        Self::Invalid(printable(message.as_ref()))
    }

    /// Adds where the error was found.
    fn within(self, kind: &str, name: &str) -> Self {
        match self {
            Self::Invalid(message) => Self::invalid(format!("{kind} {name:?}: {message}")),
            Self::TooLarge(_) => self,
        }
    }
}

/// Escapes the control characters of a message that quotes a schema, and leaves out the middle of a long one.
fn printable(text: &str) -> String {
    const KEPT: usize = 250;
    let escaped = |text: &str| -> String {
        text.chars().map(|c| if c.is_control() { c.escape_default().to_string() } else { c.into() }).collect()
    };
    if text.len() <= 2 * KEPT {
        return escaped(text);
    }
    let (head, tail) = (text.floor_char_boundary(KEPT), text.ceil_char_boundary(text.len() - KEPT));
    format!("{}...{}", escaped(&text[..head]), escaped(&text[tail..]))
}

/// Whether Avro and Protobuf allow a word as a name.
fn is_identifier(word: &str) -> bool {
    word.starts_with(|c: char| !c.is_ascii_digit()) && word.bytes().all(|c| c.is_ascii_alphanumeric() || c == b'_')
}

/// A hash that equal schemas share. It may change between releases, so it is never stored.
pub(crate) type Identity = [u8; 32];

fn identity(format: Format, text: &str) -> Identity {
    blake3::Hasher::new().update(&[format as u8]).update(text.as_bytes()).finalize().into()
}

/// A parsed schema, with all that it needs of its references.
#[derive(Debug)]
pub(crate) struct Schema {
    text: String,
    normal: String,
    /// Both pairs are as written and in normal form.
    identities: [Identity; 2],
    spellings: [Identity; 2],
    flaws: BTreeSet<String>,
    model: Model,
    /// An estimate of the model's heap.
    model_bytes: usize,
}

/// What comparing and decoding need. The models are flat, so that dropping one does not recurse.
#[derive(Debug)]
enum Model {
    Avro(avro::Model),
    Json(json_schema::Model),
    Protobuf(protobuf::Model),
}

impl Schema {
    /// Parses a schema. The thread needs a stack of [`STACK_BYTES`].
    ///
    /// `references` lists all that it reaches, each after those that it needs. Of two with one name the first counts.
    pub(crate) fn parse(
        format: Format,
        text: &str,
        references: &[Referenced<'_>],
        checks: Checks,
    ) -> Result<Self, Error> {
        let mut names = BTreeSet::new();
        let references: Vec<_> = references.iter().copied().filter(|one| names.insert(one.name)).collect();
        limits::check_sizes(text, &references)?;
        let text = without_bom(text);
        if text.trim().is_empty() {
            return Err(Error::invalid("the schema is empty"));
        }
        match format {
            Format::Avro => avro::parse(text, &references, checks),
            Format::Json => json_schema::parse(text, &references, checks),
            Format::Protobuf => protobuf::parse(text, &references, checks),
        }
    }

    pub(crate) fn format(&self) -> Format {
        match self.model {
            Model::Avro(_) => Format::Avro,
            Model::Json(_) => Format::Json,
            Model::Protobuf(_) => Format::Protobuf,
        }
    }

    /// Returns the text to store.
    pub(crate) fn text(&self, normalize: bool) -> &str {
        if normalize { &self.normal } else { &self.text }
    }

    /// Returns the identity of [`Self::text`]. Only that of Avro covers the references.
    pub(crate) fn identity(&self, normalize: bool) -> Identity {
        self.identities[usize::from(normalize)]
    }

    /// Returns a narrower identity. Katomic 0.2 has given ids by it, so it chooses among equal versions.
    pub(crate) fn spelling(&self, normalize: bool) -> Identity {
        self.spellings[usize::from(normalize)]
    }

    /// Returns a flaw that the previous version lacks. Both were parsed with [`Checks::Listing`].
    pub(crate) fn new_flaw(&self, previous: &Self) -> Option<Error> {
        self.flaws.difference(&previous.flaws).next().cloned().map(Error::Invalid)
    }

    pub(crate) fn has_flaws(&self) -> bool {
        !self.flaws.is_empty()
    }

    /// Returns the `FileDescriptorProto` of a Protobuf schema in base64.
    pub(crate) fn serialized(&self) -> Option<String> {
        self.protobuf().map(protobuf::Model::serialized)
    }

    /// Returns the looser identities of a Protobuf schema.
    pub(crate) fn likeness(&self) -> Option<Box<Likeness>> {
        Some(self.protobuf()?.likeness.clone())
    }

    /// Returns a Protobuf schema with every map as `map<,>`, if that is another schema.
    pub(crate) fn with_short_maps(&self) -> Option<&str> {
        self.protobuf()?.with_short_maps.as_deref()
    }

    /// Returns a Protobuf schema with its maps after the nested messages, if that is another schema.
    pub(crate) fn with_maps_last(&self) -> Option<&str> {
        self.protobuf()?.with_maps_last.as_deref()
    }

    fn protobuf(&self) -> Option<&protobuf::Model> {
        match &self.model {
            Model::Protobuf(model) => Some(model),
            Model::Avro(_) | Model::Json(_) => None,
        }
    }

    /// Estimates the bytes that the schema holds.
    pub(crate) fn weight(&self) -> usize {
        let flaws: usize = self.flaws.iter().map(|flaw| 2 * size_of::<String>() + flaw.capacity()).sum();
        size_of::<Self>() + flaws + self.text.capacity() + self.normal.capacity() + self.model_bytes
    }

    /// Returns the first reasons why this schema cannot read what `writer` wrote, or none if it can. The thread needs
    /// a stack of [`STACK_BYTES`].
    pub(crate) fn incompatibilities(&self, writer: &Self, budget: &mut Budget) -> Result<Vec<Incompatibility>, Error> {
        match (&self.model, &writer.model) {
            (Model::Avro(reader), Model::Avro(writer)) => avro::compare(reader, writer, budget),
            (Model::Json(reader), Model::Json(writer)) => json_schema::compare(reader, writer, budget),
            (Model::Protobuf(reader), Model::Protobuf(writer)) => protobuf::compare(reader, writer, budget),
            _ => {
                let detail =
                    format!("the reader is {}, and the writer {}", self.format().name(), writer.format().name());
                Ok(vec![Incompatibility { path: "/".into(), rule: "SCHEMA_TYPE_CHANGED", detail }])
            }
        }
    }
}

fn without_bom(text: &str) -> &str {
    text.trim_start_matches('\u{feff}')
}
