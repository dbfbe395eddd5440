//! The body of a successful response. It shares the view's schemas, so it is small until it is written.

use std::io;
use std::sync::Arc;

use serde::{Serialize, Serializer};
use serde_json::Value;

use super::request::Shape;
use super::values::{Content, Name, Version};
use crate::schemas::Format;

#[derive(Debug, Serialize)]
#[serde(untagged)]
pub(crate) enum Answer {
    Nothing,
    Json(Value),
    Names(Vec<Name>),
    Numbers(Vec<i32>),
    One(Shown),
    Many(Vec<Shown>),
}

/// A version in a response.
#[derive(Debug)]
pub(crate) struct Shown {
    pub(super) version: Arc<Version>,
    shape: Shape,
    /// It replaces the text of a Protobuf schema under `format=serialized`.
    pub(super) descriptor: Option<String>,
    /// It leaves out what Java's client can work out itself.
    is_short: bool,
}

impl Shown {
    pub(super) fn new(version: &Arc<Version>, shape: Shape) -> Self {
        Self { version: version.clone(), shape, descriptor: None, is_short: false }
    }

    fn text(&self) -> &str {
        self.descriptor.as_deref().unwrap_or(&self.version.content.text)
    }
}

impl Serialize for Shown {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        #[derive(Serialize)]
        struct Place<'a> {
            subject: &'a str,
            version: i32,
        }
        #[derive(Serialize)]
        struct Schema<'a> {
            #[serde(skip_serializing_if = "Option::is_none")]
            guid: Option<&'a str>,
            #[serde(flatten)]
            content: Option<&'a Content>,
            schema: &'a str,
        }
        #[derive(Serialize)]
        struct Whole<'a> {
            #[serde(flatten)]
            place: Place<'a>,
            id: i32,
            #[serde(flatten)]
            schema: Schema<'a>,
            #[serde(skip_serializing_if = "std::ops::Not::not")]
            deleted: bool,
        }
        let Version { subject, number, id, is_deleted, content, .. } = &*self.version;
        let (place, mut buffer) = (Place { subject, version: *number }, uuid::Uuid::encode_buffer());
        if self.shape == Shape::Place {
            return place.serialize(to);
        }
        let guid: &str = content.guid().hyphenated().encode_lower(&mut buffer);
        // A serializer takes its GUID from a version, and can compute only the usual one.
        let has_guid = !self.is_short || self.shape == Shape::Version && content.given_guid.is_some();
        let has_fields = !self.is_short || content.format != Format::Avro || !content.references.is_empty();
        let schema =
            Schema { guid: has_guid.then_some(guid), content: has_fields.then_some(&**content), schema: self.text() };
        if self.shape == Shape::Version {
            Whole { place, id: *id, schema, deleted: *is_deleted }.serialize(to)
        } else {
            schema.serialize(to)
        }
    }
}

impl Answer {
    pub(super) fn version(version: &Arc<Version>) -> Self {
        Self::One(Shown::new(version, Shape::Version))
    }

    /// Returns the versions whose schemas it shows.
    pub(super) fn schemas(&mut self) -> impl Iterator<Item = &mut Shown> {
        let all: &mut [Shown] = match self {
            Self::One(shown) => std::slice::from_mut(shown),
            Self::Many(all) => all,
            Self::Nothing | Self::Json(_) | Self::Names(_) | Self::Numbers(_) => &mut [],
        };
        all.iter_mut().filter(|shown| shown.shape != Shape::Place)
    }

    /// Drops the fields on which old Java clients fail. They cannot use a schema with metadata or rules anyway.
    pub fn shorten(&mut self, is_registration: bool) {
        for shown in self.schemas() {
            shown.is_short = shown.version.content.metadata.is_none() && shown.version.content.rule_set.is_none();
        }
        if let Self::One(shown) = &*self
            && is_registration
            && shown.is_short
        {
            let id = shown.version.id;
            *self = Self::Json(serde_json::json!({ "id": id }));
        }
    }

    pub fn write(&self, mut to: impl io::Write) -> io::Result<()> {
        match self {
            Self::One(shown) if shown.shape == Shape::Text => to.write_all(shown.text().as_bytes()),
            _ => Ok(serde_json::to_writer(to, self)?),
        }
    }
}
