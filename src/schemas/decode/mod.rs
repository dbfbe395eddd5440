//! Turns the key or the value of a record into text (docs/reference/schema-formats.md, «Decoded records»).
//!
//! Each format writes JSON while it reads, and builds no tree of values. An ordinary thread's stack is enough.

mod avro;
mod framing;
mod input;
mod json;
mod logical;
mod output;
mod protobuf;
mod well_known;
mod wire;

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use self::framing::Frame;
use self::output::Output;
use super::{Model, Schema};

/// The format that the reader asks for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Choice {
    /// The first that fits of the registry's framing, JSON, text and hex.
    #[default]
    Auto,
    Schema,
    Json,
    Text,
    Hex,
    /// The numbers are big-endian, as Kafka's serializers write them.
    Int16,
    Int32,
    Int64,
    Float,
    Double,
}

impl Choice {
    pub(crate) const ALL: [(&str, Self); 10] = [
        ("auto", Self::Auto),
        ("schema", Self::Schema),
        ("json", Self::Json),
        ("text", Self::Text),
        ("hex", Self::Hex),
        ("int16", Self::Int16),
        ("int32", Self::Int32),
        ("int64", Self::Int64),
        ("float", Self::Float),
        ("double", Self::Double),
    ];
}

impl FromStr for Choice {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let found = Self::ALL.into_iter().find(|(name, _)| name.eq_ignore_ascii_case(text.trim()));
        found.map(|(_, choice)| choice).ok_or_else(|| {
            let names = Self::ALL.map(|(name, _)| name).join(", ");
            format!("unknown format \"{}\": use one of {names}", super::printable(text))
        })
    }
}

/// The format in which bytes were read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Format {
    Avro,
    Protobuf,
    JsonSchema,
    Json,
    Text,
    Hex,
    Int16,
    Int32,
    Int64,
    Float,
    Double,
}

impl Format {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Avro => "avro",
            Self::Protobuf => "protobuf",
            Self::JsonSchema => "json-schema",
            Self::Json => "json",
            Self::Text => "text",
            Self::Hex => "hex",
            Self::Int16 => "int16",
            Self::Int32 => "int32",
            Self::Int64 => "int64",
            Self::Float => "float",
            Self::Double => "double",
        }
    }
}

/// How a record names its schema. It displays as the registry's paths spell it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum SchemaKey {
    Id(i32),
    Guid([u8; 16]),
}

impl fmt::Display for SchemaKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Id(id) => id.fmt(f),
            Self::Guid(guid) => uuid::Uuid::from_bytes(*guid).fmt(f),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Part {
    Key,
    Value,
}

/// Returns the value of the last header in which Confluent's serializers name the schema of a part.
pub(crate) fn schema_header<'a>(
    part: Part,
    headers: impl IntoIterator<Item = (&'a [u8], Option<&'a [u8]>)>,
) -> Option<&'a [u8]> {
    let wanted: &[u8] = match part {
        Part::Key => b"__key_schema_id",
        Part::Value => b"__value_schema_id",
    };
    headers.into_iter().filter(|(name, _)| *name == wanted).last()?.1
}

/// Returns the topic that a dead letter was copied from. Any producer can write that header, so only a topic's name
/// counts: it cannot name a context, and is safe in a message.
pub(crate) fn original_topic<'a>(headers: impl IntoIterator<Item = (&'a [u8], Option<&'a [u8]>)>) -> Option<&'a str> {
    const NAME_BYTES_MAX: usize = 249;
    let name = headers.into_iter().filter(|(name, _)| *name == b"__dlq.errors.topic").last()?.1?;
    let is_legal = |byte: &u8| byte.is_ascii_alphanumeric() || b"._-".contains(byte);
    str::from_utf8(name).ok().filter(|_| (1..=NAME_BYTES_MAX).contains(&name.len()) && name.iter().all(is_legal))
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Decoded {
    pub(crate) format: Format,
    /// JSON, unless the format is text or hex. It has white space only where a producer's JSON had it.
    pub(crate) text: String,
    /// Whether `text` is only the beginning.
    pub(crate) is_cut: bool,
    /// The schema that the record names, if it exists. It decoded the bytes unless there is an `error`.
    pub(crate) schema: Option<SchemaKey>,
    /// Why the schema or the chosen format does not fit. `text` then has all the bytes, as JSON, text or hex.
    pub(crate) error: Option<String>,
}

/// Returns a schema, `None` if the registry has no such schema, or why it cannot be had.
pub(crate) type Lookup<'a> = dyn FnMut(SchemaKey) -> Result<Option<Arc<Schema>>, String> + 'a;

/// Decodes a key or a value into at most `text_bytes_max` bytes, which may be `usize::MAX`.
///
/// It calls `lookup` at most once. The caller should cache the answers, also `None`: many numbers look like framing.
pub(crate) fn decode(
    bytes: &[u8],
    schema_header: Option<&[u8]>,
    choice: Choice,
    text_bytes_max: usize,
    lookup: &mut Lookup<'_>,
) -> Decoded {
    let mut out = Output::new(bytes.len(), text_bytes_max);
    let mut schema = None;
    let read = match choice {
        Choice::Auto | Choice::Schema => {
            let is_required = choice == Choice::Schema || schema_header.is_some();
            framing::find(bytes, schema_header, is_required, lookup).and_then(|found| {
                let Some((frame, found)) = found else { return Ok(guess(bytes, &mut out)) };
                schema = Some(frame.key);
                with_schema(frame, &found, &mut out)
                    .map_err(|why| format!("schema {} cannot decode this: {}", frame.key, super::printable(&why)))
            })
        }
        Choice::Json => json::write(bytes, &mut out).map(|()| Format::Json),
        Choice::Text => {
            out.lossy(bytes);
            Ok(Format::Text)
        }
        Choice::Hex => {
            out.hex(bytes);
            Ok(Format::Hex)
        }
        Choice::Int16 => number(bytes, Format::Int16, |bytes| out.plain(i16::from_be_bytes(bytes))),
        Choice::Int32 => number(bytes, Format::Int32, |bytes| out.plain(i32::from_be_bytes(bytes))),
        Choice::Int64 => number(bytes, Format::Int64, |bytes| out.plain(i64::from_be_bytes(bytes))),
        Choice::Float => number(bytes, Format::Float, |bytes| out.float(f32::from_be_bytes(bytes))),
        Choice::Double => number(bytes, Format::Double, |bytes| out.float(f64::from_be_bytes(bytes))),
    };
    let (format, error) = match read {
        Ok(format) => (format, None),
        Err(error) => (guess(bytes, &mut out), Some(error)),
    };
    Decoded { format, text: out.text, is_cut: out.is_cut, schema, error }
}

fn with_schema(frame: Frame<'_>, schema: &Schema, out: &mut Output) -> Result<Format, String> {
    match &schema.model {
        Model::Avro(model) => avro::write(&model.layout, frame.payload, out).map(|()| Format::Avro),
        Model::Json(_) => json::write(frame.payload, out).map(|()| Format::JsonSchema),
        Model::Protobuf(model) => protobuf::write(&model.types, frame, out).map(|()| Format::Protobuf),
    }
}

/// Replaces the output with the first that fits of JSON, text and hex.
fn guess(bytes: &[u8], out: &mut Output) -> Format {
    out.clear();
    if matches!(bytes.trim_ascii(), [b'{', .., b'}'] | [b'[', .., b']'] | [b'"', .., b'"']) {
        if json::write(bytes, out).is_ok() {
            return Format::Json;
        }
        out.clear();
    }
    // Coloured log lines have ESC. Without an early exit, the loop uses SIMD.
    let is_binary = |byte: u8| (byte < b' ') & (byte != b'\t') & (byte != b'\n') & (byte != b'\r') & (byte != 0x1b);
    match str::from_utf8(bytes) {
        Ok(text) if !bytes.iter().fold(false, |found, byte| found | is_binary(*byte)) => {
            out.push(text);
            Format::Text
        }
        _ => {
            out.hex(bytes);
            Format::Hex
        }
    }
}

fn number<const N: usize>(bytes: &[u8], format: Format, write: impl FnOnce([u8; N])) -> Result<Format, String> {
    write(bytes.try_into().map_err(|_| format!("{} needs {N} bytes, but this has {}", format.name(), bytes.len()))?);
    Ok(format)
}
