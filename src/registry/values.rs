//! What the registry stores: versions of schemas, compatibility levels and modes.

use std::sync::{Arc, OnceLock};

use serde::de::{DeserializeOwned, IntoDeserializer, value};
use serde::{Deserialize, Serialize, Serializer};
use serde_json::value::RawValue;
use uuid::Uuid;

use super::names::context_of;
pub(super) use super::reference::Reference;
use crate::schemas::{Format, Identity, Likeness, Schema};

/// JSON up to this size is compared by its meaning, and larger JSON by its text. A parsed tree can take 100 times more.
const SORTED_BYTES_MAX: usize = 64 << 10;

/// The name of a subject.
pub(crate) type Name = Arc<str>;
/// A subject or a context. `None` is the default context.
pub(crate) type Scope = Option<Name>;
/// A context, and a schema's id in it.
pub(super) type SchemaId = (Scope, i32);

/// JSON that the registry stores without reading it.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(from = "Box<RawValue>")]
pub(crate) struct Opaque(pub Box<RawValue>);

impl Opaque {
    /// Returns its tree, unless it is too large for that.
    pub fn parsed(&self) -> Option<serde_json::Value> {
        Some(self.0.get()).filter(|text| text.len() <= SORTED_BYTES_MAX)?.parse().ok()
    }
}

impl From<Box<RawValue>> for Opaque {
    fn from(raw: Box<RawValue>) -> Self {
        let given = Self(raw);
        given.parsed().and_then(|sorted| serde_json::value::to_raw_value(&sorted).ok()).map_or(given, Self)
    }
}

impl PartialEq for Opaque {
    fn eq(&self, other: &Self) -> bool {
        self.0.get() == other.0.get()
    }
}

/// What an id stands for. It serializes to the fields that stand beside `schema`.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct Content {
    #[serde(rename = "schemaType", serialize_with = "format_name")]
    pub format: Format,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub references: Vec<Reference>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub metadata: Option<Opaque>,
    #[serde(rename = "ruleSet", skip_serializing_if = "Option::is_none")]
    pub rule_set: Option<Opaque>,
    #[serde(skip)]
    pub text: Box<str>,
    /// Set once a request has needed them. `None` if the text cannot be parsed.
    #[serde(skip)]
    pub identities: OnceLock<Option<Identities>>,
    /// The GUID that its record has in place of the hash.
    #[serde(skip)]
    pub given_guid: Option<Uuid>,
    #[serde(skip)]
    pub hashed_guid: OnceLock<Uuid>,
}

#[derive(Clone, Debug)]
pub(crate) struct Identities {
    /// As written and in normal form.
    pub exact: [Identity; 2],
    pub spellings: [Identity; 2],
    pub likeness: Option<Box<Likeness>>,
}

impl From<&Schema> for Identities {
    fn from(schema: &Schema) -> Self {
        let [exact, spellings] = [Schema::identity, Schema::spelling].map(|of| [of(schema, false), of(schema, true)]);
        Self { exact, spellings, likeness: schema.likeness() }
    }
}

/// Which registry gave a version its id. That decides which spellings of a Protobuf file had this id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Origin {
    Here,
    Elsewhere,
}

fn format_name<S: Serializer>(format: &Format, to: S) -> Result<S::Ok, S::Error> {
    to.serialize_str(format.name())
}

impl PartialEq for Content {
    fn eq(&self, other: &Self) -> bool {
        (self.format, &self.text, &self.references) == (other.format, &other.text, &other.references)
            && (&self.metadata, &self.rule_set) == (&other.metadata, &other.rule_set)
    }
}

impl Content {
    /// Returns whether its versions keep their [`Origin`].
    pub fn has_origin(&self) -> bool {
        self.format == Format::Protobuf
    }

    /// Returns about how much memory it takes.
    pub fn bytes(&self) -> usize {
        let references = self.references.iter().map(|it| 2 * size_of::<Reference>() + it.name.len() + it.subject.len());
        let further = self.metadata.iter().chain(&self.rule_set).map(|json| json.0.get().len());
        self.text.len() + references.chain(further).sum::<usize>()
    }
}

/// One version of a subject.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Version {
    pub subject: Name,
    pub number: i32,
    pub id: i32,
    pub is_deleted: bool,
    pub content: Arc<Content>,
    /// `None` unless it is Protobuf, or if its record may be Katomic 0.2's. Older ones of Confluent look the same.
    pub origin: Option<Origin>,
    /// Of the record that decides its rank among the versions with its id.
    pub offset: i64,
}

impl Version {
    pub(super) fn schema_id(&self) -> SchemaId {
        (context_of(&self.subject), self.id)
    }
}

/// What the records say of a context.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct Context {
    /// It has a record of the type `CONTEXT`.
    pub is_declared: bool,
    pub versions: usize,
    /// The highest id that was ever seen.
    pub last_id: i32,
    /// The number of versions with that id.
    pub holders: usize,
    /// The highest id as its record of the type `NOOP` has it.
    pub noted_id: i32,
}

impl Context {
    pub fn exists(&self) -> bool {
        self.is_declared || self.versions > 0
    }
}

/// A compatibility level.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub(crate) enum Level {
    None,
    #[default]
    Backward,
    BackwardTransitive,
    Forward,
    ForwardTransitive,
    Full,
    FullTransitive,
}

impl std::fmt::Display for Level {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.serialize(f)
    }
}

/// The configuration of one scope. What it leaves out is inherited.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Config {
    #[serde(rename = "compatibilityLevel", skip_serializing_if = "Option::is_none")]
    pub level: Option<Level>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub normalize: Option<bool>,
    #[serde(rename = "validateNewSchemas", skip_serializing_if = "Option::is_none")]
    pub validate: Option<bool>,
}

impl Config {
    pub fn or(self, other: Self) -> Self {
        Self {
            level: self.level.or(other.level),
            normalize: self.normalize.or(other.normalize),
            validate: self.validate.or(other.validate),
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub(crate) enum Mode {
    #[default]
    ReadWrite,
    ReadOnly,
    Import,
}

/// Returns the level or the mode of a name in any letter case. The error lists the names.
pub(super) fn by_name<T: DeserializeOwned>(name: &str) -> Result<T, value::Error> {
    T::deserialize(name.trim().to_ascii_uppercase().into_deserializer())
}
