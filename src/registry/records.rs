//! The records of the topic, in the format of Confluent's registry, which Redpanda and Karapace share.
//!
//! Compaction compares keys as bytes, so ours are spelled exactly as Confluent's.

use base64::prelude::{BASE64_STANDARD, Engine};
use serde::{Deserialize, Serialize};
use serde_json::json;
use uuid::Uuid;

use super::names::{as_subject, context_of, listed, parse_context, parse_scope};
use super::request::Submitted;
use super::values::{Config, Content, Mode, Name, Origin, Scope, Version, by_name};

/// No key of a valid subject is longer, even if every character is escaped.
const KEY_BYTES_MAX: usize = 4_096;
/// The only tenant outside Confluent's cloud.
pub(super) const TENANT: &str = "default";

/// A record to append. One without a value is a tombstone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Record {
    pub key: Vec<u8>,
    pub value: Option<Vec<u8>>,
}

/// The meaning of a record's key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Key {
    Schema(Name, i32),
    Config(Scope),
    Mode(Scope),
    /// Soft-deletes the versions up to one.
    DeleteSubject(Name),
    /// Removes the soft-deleted versions.
    ClearSubject(Scope),
    /// Lists a context, also while it is empty.
    Context(Scope),
    /// Other registries ignore it. Ours keeps a context's next id there.
    Noop(Scope),
}

impl Key {
    /// Parses a key. Also returns the offset at which Redpanda meant to write it.
    pub fn parse(bytes: &[u8]) -> Result<(Self, Option<i64>), &'static str> {
        #[derive(Deserialize)]
        struct Fields {
            keytype: String,
            subject: Option<String>,
            context: Option<String>,
            version: Option<i32>,
            seq: Option<i64>,
        }
        let fields = (bytes.len() <= KEY_BYTES_MAX).then(|| serde_json::from_slice(bytes).ok()).flatten();
        let Fields { keytype, subject, context, version, seq } = fields.ok_or("its key is not that of a registry")?;
        let scope = subject.map_or(Ok(None), |name| parse_scope(&None, &name)).map_err(|_| "its subject is invalid")?;
        let key = match (keytype.as_str(), as_subject(&scope).cloned(), version, context) {
            ("SCHEMA", Some(subject), Some(version @ 1..), _) => Self::Schema(subject, version),
            ("CONFIG", ..) => Self::Config(scope),
            ("MODE", ..) => Self::Mode(scope),
            ("DELETE_SUBJECT", Some(subject), ..) => Self::DeleteSubject(subject),
            ("CLEAR_SUBJECT", ..) => Self::ClearSubject(scope),
            ("CONTEXT", .., Some(name)) => Self::Context(parse_context(&name).map_err(|_| "its context is invalid")?),
            ("NOOP", ..) => Self::Noop(scope.as_deref().and_then(context_of)),
            _ => return Err("its key has an unknown type, or lacks a field"),
        };
        Ok((key, seq))
    }

    pub fn bytes(&self) -> Vec<u8> {
        let (kind, subject) = match self {
            Self::Schema(subject, version) => {
                return format!(r#"{{"keytype":"SCHEMA","subject":{},"version":{version},"magic":1}}"#, json!(subject))
                    .into();
            }
            Self::Config(scope) => ("CONFIG", scope.as_ref()),
            Self::Mode(scope) => ("MODE", scope.as_ref()),
            Self::DeleteSubject(subject) => ("DELETE_SUBJECT", Some(subject)),
            Self::ClearSubject(scope) => ("CLEAR_SUBJECT", scope.as_ref()),
            Self::Context(context) => {
                let name = json!(listed(context));
                return format!(r#"{{"keytype":"CONTEXT","tenant":"{TENANT}","context":{name},"magic":0}}"#).into();
            }
            Self::Noop(context) => ("NOOP", context.as_ref()),
        };
        let subject = subject.map(|name| format!(r#""subject":{},"#, json!(name))).unwrap_or_default();
        format!(r#"{{"keytype":"{kind}",{subject}"magic":0}}"#).into()
    }

    pub fn with(&self, value: &impl Serialize) -> Record {
        Record { key: self.bytes(), value: Some(serde_json::to_vec(value).expect("a value has only text as keys")) }
    }
}

impl Record {
    pub fn bytes(&self) -> usize {
        self.key.len() + self.value.as_ref().map_or(0, Vec::len)
    }
}

impl Version {
    pub(super) fn key(&self) -> Key {
        Key::Schema(self.subject.clone(), self.number)
    }

    /// Returns whether this registry would write exactly these bytes for it.
    pub(super) fn is_written_as(&self, key: &[u8], value: &[u8]) -> bool {
        self.key().bytes() == key && self.record().value.as_deref() == Some(value)
    }

    pub(super) fn record(&self) -> Record {
        #[derive(Serialize)]
        struct Fields<'a> {
            subject: &'a str,
            version: i32,
            id: i32,
            #[serde(skip_serializing_if = "Option::is_none")]
            md5: Option<String>,
            #[serde(flatten)]
            content: &'a Content,
            schema: &'a str,
            deleted: bool,
            #[serde(rename = "katomicOrigin", skip_serializing_if = "Option::is_none")]
            origin: Option<Origin>,
        }
        let Self { subject, number, id, is_deleted, content, .. } = self;
        self.key().with(&Fields {
            subject,
            version: *number,
            id: *id,
            md5: content.given_guid.map(|guid| BASE64_STANDARD.encode(guid.as_bytes())),
            content,
            schema: &content.text,
            deleted: *is_deleted,
            origin: self.origin,
        })
    }
}

/// The small fields of all kinds of values.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Fields {
    pub id: Option<i32>,
    pub version: Option<i32>,
    pub deleted: Option<bool>,
    pub next_id: Option<i64>,
    pub katomic_origin: Option<Origin>,
    mode: Option<String>,
    /// In base64.
    #[serde(rename = "md5")]
    guid: Option<String>,
}

impl Fields {
    pub fn parse(value: &[u8]) -> Option<Self> {
        serde_json::from_slice(value).ok()
    }

    pub fn mode(&self) -> Option<Mode> {
        // Confluent also has READONLY_OVERRIDE.
        by_name(self.mode.as_deref()?.trim_end_matches("_OVERRIDE")).ok()
    }
}

pub(super) fn content_of(subject: &str, value: &[u8], fields: &Fields) -> Option<Content> {
    let (mut content, context) = (Submitted::of_any_size(value).ok()?.content, context_of(subject));
    content.references.iter_mut().for_each(|reference| reference.resolve(&context));
    content.given_guid =
        fields.guid.as_ref().and_then(|text| Uuid::from_slice(&BASE64_STANDARD.decode(text).ok()?).ok());
    Some(content)
}

pub(super) fn config_of(value: &[u8]) -> Option<Config> {
    serde_json::from_slice(value).ok()
}
