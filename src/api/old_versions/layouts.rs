//! How the old versions differ from the lowest that a handler decodes, from Kafka 3.9's message definitions.
//!
//! The requests' fields are in `schema`. The responses' are here, up to that lowest version.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kafka_protocol::messages::{ApiKey, TopicName};
use kafka_protocol::protocol::StrBytes;

use crate::api::schema::Kind::{I8, I16, I32, I64, Str, Structs};
use crate::api::schema::{Field, Kind, all, since};

pub(super) struct Layout {
    key: ApiKey,
    /// The value of the one field, if any, that the old request lacks.
    pub added: &'static [u8],
    /// The response's fields, as far as versions differ. What follows them is copied.
    pub response: &'static [Field],
}

const FALSE: &[u8] = &[0];
const NO_TRANSACTIONAL_ID: &[u8] = &[0xff; 2];
const NO_LEADER_EPOCH: &[u8] = &[0xff; 4];
const NO_RETENTION_TIME: &[u8] = &[0xff; 8];
/// The only pattern type before KIP-290. So an old filter neither finds nor deletes a prefixed ACL.
const LITERAL: &[u8] = &[3];

/// Index, error, base offset, log append time.
const PRODUCED: &[Field] = &[all(I32), all(I16), all(I64), since(2, I64)];
/// Error, index, leader epoch, end offset.
const EPOCH_END: &[Field] = &[all(I16), all(I32), since(1, I32), all(I64)];
/// Type, name, pattern type, ACLs.
const ACL_RESOURCE: &[Field] =
    &[all(I8), all(Str), since(1, I8), all(Structs(&[all(Str), all(Str), all(I8), all(I8)]))];
/// Error, message, type, name, pattern type, principal, host, operation, permission.
const DELETED_ACL: &[Field] =
    &[all(I16), all(Str), all(I8), all(Str), since(1, I8), all(Str), all(Str), all(I8), all(I8)];
/// Name, value, read-only, default or source, sensitive, synonyms.
const CONFIG: &[Field] =
    &[all(Str), all(Str), all(I8), all(I8), all(I8), since(1, Structs(&[all(Str), all(Str), all(I8)]))];

static LAYOUTS: &[Layout] = &[
    Layout {
        key: ApiKey::Produce,
        added: NO_TRANSACTIONAL_ID,
        response: &[all(Structs(&[all(Str), all(Structs(PRODUCED))])), since(1, I32)],
    },
    // `list_offsets` writes the response.
    Layout { key: ApiKey::ListOffsets, added: &[], response: &[] },
    // The commit timestamps are dropped: offsets expire by the broker's clock.
    Layout { key: ApiKey::OffsetCommit, added: NO_RETENTION_TIME, response: &[] },
    // Adds `validate_only`.
    Layout {
        key: ApiKey::CreateTopics,
        added: FALSE,
        response: &[since(2, I32), all(Structs(&[all(Str), all(I16), since(1, Str)]))],
    },
    Layout { key: ApiKey::DeleteTopics, added: &[], response: &[since(1, I32)] },
    Layout {
        key: ApiKey::OffsetForLeaderEpoch,
        added: NO_LEADER_EPOCH,
        response: &[since(2, I32), all(Structs(&[all(Str), all(Structs(EPOCH_END))]))],
    },
    Layout {
        key: ApiKey::DescribeAcls,
        added: LITERAL,
        response: &[all(I32), all(I16), all(Str), all(Structs(ACL_RESOURCE))],
    },
    Layout { key: ApiKey::CreateAcls, added: LITERAL, response: &[] },
    Layout {
        key: ApiKey::DeleteAcls,
        added: LITERAL,
        response: &[all(I32), all(Structs(&[all(I16), all(Str), all(Structs(DELETED_ACL))]))],
    },
    // Adds `include_synonyms`.
    Layout {
        key: ApiKey::DescribeConfigs,
        added: FALSE,
        response: &[all(I32), all(Structs(&[all(I16), all(Str), all(I8), all(Str), all(Structs(CONFIG))]))],
    },
    Layout { key: ApiKey::DescribeLogDirs, added: &[], response: &[] },
];

pub(super) fn of(key: ApiKey) -> Option<&'static Layout> {
    LAYOUTS.iter().find(|layout| layout.key == key)
}

/// Copies a body from one version to another. A field that only the first has is dropped, and one that only the second
/// has gets the bytes `added`. Returns `None` if the body is cut short.
pub(super) fn rewrite(
    fields: &[Field],
    (from, to): (i16, i16),
    added: &[u8],
    body: &[u8],
    out: &mut BytesMut,
) -> Option<()> {
    let mut rewriter = Rewriter { from, to, added, left: body, out };
    rewriter.structure(fields)?;
    rewriter.copy(rewriter.left.len()).map(|_| ())
}

struct Rewriter<'a> {
    from: i16,
    to: i16,
    added: &'a [u8],
    left: &'a [u8],
    out: &'a mut BytesMut,
}

impl<'a> Rewriter<'a> {
    fn structure(&mut self, fields: &[Field]) -> Option<()> {
        for field in fields {
            let (versions, start) = (field.since..=field.until, self.out.len());
            if versions.contains(&self.from) {
                self.field(field.kind)?;
            } else {
                self.out.put_slice(self.added);
            }
            if !versions.contains(&self.to) {
                self.out.truncate(start);
            }
        }
        Some(())
    }

    fn field(&mut self, kind: Kind) -> Option<()> {
        let bytes = match kind {
            I8 => 1,
            I16 => 2,
            I32 => 4,
            I64 => 8,
            Str => usize::try_from(self.copy(2)?.get_i16()).unwrap_or(0),
            Kind::Bytes => self.length()?,
            Structs(fields) => return (0..self.length()?).try_for_each(|_| self.structure(fields)),
            Kind::Plain(kind) => return (0..self.length()?).try_for_each(|_| self.field(*kind)),
            // Only flexible versions have these.
            Kind::Uuid | Kind::Nullable(_) => return None,
        };
        self.copy(bytes).map(|_| ())
    }

    /// Copies an int32 length. Null counts as 0.
    fn length(&mut self) -> Option<usize> {
        Some(usize::try_from(self.copy(4)?.get_i32()).unwrap_or(0))
    }

    fn copy(&mut self, count: usize) -> Option<&'a [u8]> {
        let (copied, left) = self.left.split_at_checked(count)?;
        self.out.put_slice(copied);
        self.left = left;
        Some(copied)
    }
}

/// Topics with what a request says of each of their partitions.
pub(super) type Topics<P> = Vec<(TopicName, Vec<P>)>;

/// Reads the array of topics that ends Produce and ListOffsets.
pub(super) fn take_topics<P>(body: &mut Bytes, partition: impl Fn(&mut Bytes) -> Option<P>) -> Option<Topics<P>> {
    take_array(body, |body| {
        let length = usize::try_from(body.try_get_i16().ok()?).ok()?;
        let name = StrBytes::from_utf8(Bytes::copy_from_slice(body.get(..length)?)).ok()?;
        body.advance(length);
        Some((TopicName(name), take_array(body, &partition)?))
    })
}

fn take_array<T>(body: &mut Bytes, item: impl Fn(&mut Bytes) -> Option<T>) -> Option<Vec<T>> {
    let count = usize::try_from(body.try_get_i32().ok()?).ok()?;
    (0..count).map(|_| item(body)).collect()
}
