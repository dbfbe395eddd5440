//! Finds the schema that a record names, by the rules and rights of a deserializer's request.

use std::sync::Arc;

use serde_json::{Value, json};
use uuid::Uuid;

use super::decider::Decider;
use super::error::Error;
use super::names::listed;
use super::parser::Parser;
use super::values::Version;
use crate::schemas::Schema;
use crate::schemas::decode::SchemaKey;

/// The most versions that a description lists.
const VERSIONS_MAX: usize = 100;

impl<'a> Decider<'a> {
    fn by_key(&self, key: SchemaKey) -> Result<&'a Arc<Version>, Error> {
        match key {
            SchemaKey::Id(id) => self.by_id(id),
            SchemaKey::Guid(guid) => Ok(self.by_guid(Uuid::from_bytes(guid))?[0]),
        }
    }

    /// Returns a schema for decoding. It needs the parser's stack.
    pub fn parsed(&self, key: SchemaKey, parser: &mut Parser) -> Result<Arc<Schema>, Error> {
        parser.parse_served(self.view, self.by_key(key)?)
    }

    /// Returns a schema's text, with those of its versions that the client may see.
    pub fn described(&self, key: SchemaKey) -> Result<Value, Error> {
        let found = self.by_key(key)?;
        let (content, users) = (&found.content, self.view.with_id(found.schema_id()));
        let users = users.filter(|it| !it.is_deleted && it.content == *content && self.sees(&it.subject));
        let versions = users.take(VERSIONS_MAX).map(|it| json!({ "subject": it.subject, "version": it.number }));
        Ok(json!({
            "id": found.id,
            "guid": content.guid().to_string(),
            "context": listed(&found.schema_id().0),
            "type": content.format.name(),
            "schema": content.text,
            "references": content.references,
            "versions": versions.collect::<Value>(),
        }))
    }
}
