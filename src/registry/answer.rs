//! The body of a successful response. It shares the view's schemas, so it is small until it is written.

use std::io;
use std::sync::Arc;

use serde::{Serialize, Serializer};
use serde_json::Value;

use super::request::Shape;
use super::values::{Content, Name, Version};

#[derive(Debug, Serialize)]
#[serde(untagged)]
pub(crate) enum Answer {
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
}

impl Shown {
    pub(super) fn new(version: &Arc<Version>, shape: Shape) -> Self {
        Self { version: version.clone(), shape, descriptor: None }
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
            #[serde(flatten)]
            content: &'a Content,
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
        let (place, schema) = (Place { subject, version: *number }, Schema { content, schema: self.text() });
        match self.shape {
            Shape::Place => place.serialize(to),
            Shape::Text | Shape::Schema => schema.serialize(to),
            Shape::Version => Whole { place, id: *id, schema, deleted: *is_deleted }.serialize(to),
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
            Self::Json(_) | Self::Names(_) | Self::Numbers(_) => &mut [],
        };
        all.iter_mut().filter(|shown| shown.shape != Shape::Place)
    }

    pub fn write(&self, mut to: impl io::Write) -> io::Result<()> {
        match self {
            Self::One(shown) if shown.shape == Shape::Text => to.write_all(shown.text().as_bytes()),
            _ => Ok(serde_json::to_writer(to, self)?),
        }
    }
}
