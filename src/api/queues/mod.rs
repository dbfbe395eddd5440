//! The APIs of share groups (KIP-932). The logic is in `leader/queues`, and `docs/reference/queues.md` has the rules.

pub(super) mod acknowledge;
mod exchange;
pub(super) mod fetch;
pub(super) mod members;
pub(super) mod offsets;
mod records;
pub(super) mod resets;

use bytes::BufMut;
use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;

use super::errors;
use super::pieces::Pieces;
use super::reply::wire;
use crate::state::topics::Topics;
use crate::types::{Refusal, TopicId};

fn public_id(topics: &Topics, own: TopicId) -> Uuid {
    Uuid::from_bytes(topics.public_id(own).0)
}

/// Writes an error code and its message.
fn put_error(out: &mut Pieces, code: i16) {
    out.head.put_i16(code);
    out.nullable(errors::reason(code).as_deref());
}

/// Words the coordinator's refusal.
fn explain(refusal: Refusal) -> Option<StrBytes> {
    Some(wire(match refusal {
        Refusal::GroupIdNotFound => "The group does not exist, or is not a share group.",
        Refusal::NonEmptyGroup => "The share group has members.",
        Refusal::GroupMaxSizeReached => "The share group has as many members as group.share.max.size allows.",
        Refusal::PolicyViolation => "Share groups need feature level 3: upgrade every node.",
        Refusal::Loading => "The leader is new, the cluster is below feature level 3, or the group waits for the link.",
        Refusal::Overloaded => "The leader is overloaded, or the memory for share groups is used up.",
        Refusal::StorageError => "The leader or too many followers have a full disk.",
        other => return Some(wire(&other.to_string())),
    }))
}
