//! Finds the schema that a record names in its first bytes or in a header.

use std::sync::Arc;

use super::{Lookup, SchemaKey};
use crate::schemas::Schema;

#[derive(Clone, Copy)]
pub(super) struct Frame<'a> {
    pub(super) key: SchemaKey,
    /// What follows the key in a header. Protobuf's message indexes are there, or else begin the payload.
    pub(super) header_rest: Option<&'a [u8]>,
    pub(super) payload: &'a [u8],
}

/// Returns `None` if the record names no schema that exists, and none is required.
pub(super) fn find<'a>(
    bytes: &'a [u8],
    header: Option<&'a [u8]>,
    is_required: bool,
    lookup: &mut Lookup<'_>,
) -> Result<Option<(Frame<'a>, Arc<Schema>)>, String> {
    let frame = match (header, id(bytes)) {
        (Some(header), _) => {
            let (key, rest) = id(header).or_else(|| guid(header)).ok_or("the schema header has no id or GUID")?;
            Frame { key, header_rest: Some(rest), payload: bytes }
        }
        (None, Some((key, payload))) => Frame { key, header_rest: None, payload },
        (None, None) if is_required => return Err("it does not begin with a zero byte and a schema id".into()),
        (None, None) => return Ok(None),
    };
    match lookup(frame.key)? {
        None if is_required => Err(format!("the registry has no schema {}", frame.key)),
        found => Ok(found.map(|schema| (frame, schema))),
    }
}

fn id(bytes: &[u8]) -> Option<(SchemaKey, &[u8])> {
    let (id, rest) = bytes.strip_prefix(&[0])?.split_first_chunk()?;
    let id = i32::from_be_bytes(*id);
    (id > 0).then_some((SchemaKey::Id(id), rest))
}

fn guid(bytes: &[u8]) -> Option<(SchemaKey, &[u8])> {
    let (guid, rest) = bytes.strip_prefix(&[1])?.split_first_chunk()?;
    Some((SchemaKey::Guid(*guid), rest))
}
