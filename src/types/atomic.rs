//! How an atomic write travels from the HTTP listener to the leader: a Produce without topics, whose tagged field
//! [`TAG`] holds a [`WireRequest`] in postcard. The same field of the response holds a [`WireResponse`].
//!
//! The request names topics and keys, and the leader chooses the partitions. So the node that a client reaches needs no
//! current state. Any Kafka client can send the field, so the leader checks it like other input. It is no promised
//! interface, but nodes of different builds exchange it: append variants, and use a new tag for other changes.

use std::borrow::Cow;
use std::fmt;
use std::marker::PhantomData;

use serde::de::{Error, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::PartitionId;
use crate::types::encoding;

/// The tag of the field. No KIP uses a tag this high.
pub(crate) const TAG: i32 = 0x4b42;
/// The tag of a request with `acks`, which follow the rest. Under [`TAG`] an earlier release would ignore them, and
/// store the outputs.
pub(crate) const ACKS_TAG: i32 = 0x4b47;
/// What the schema registry sends as the hash of a body. No request over HTTP has it.
pub(crate) const REGISTRY_BODY_HASH: [u8; 16] = [0; 16];
/// The refusal during an upgrade.
pub(crate) const NOT_UPGRADED: &str =
    "atomic writes need feature level 2, and `acks` feature level 3: upgrade every node";
/// The most bytes of a request's body.
pub(crate) const BODY_BYTES_MAX: usize = 16 << 20;
/// The most records of a request.
pub(crate) const RECORDS_MAX: usize = 10_000;
/// The most batches, offsets, conditions and acknowledgements of a request, each.
pub(crate) const PARTS_MAX: usize = 1_000;
/// The longest idempotency key.
pub(crate) const KEY_BYTES_MAX: usize = 255;

/// Bytes that are encoded as one string of bytes, and decoded without a copy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
pub(crate) struct Blob<'a>(#[serde(borrow)] pub Cow<'a, [u8]>);

impl Serialize for Blob<'_> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_bytes(&self.0)
    }
}

/// A list of at most `MAX` items. Decoding stops at the next one, which bounds its memory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct AtMost<T, const MAX: usize>(pub Vec<T>);

/// The end of the error for a list that is too long.
pub(crate) const TOO_MANY: &str = "items are allowed";

impl<T, const MAX: usize> Default for AtMost<T, MAX> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<'de, T: Deserialize<'de>, const MAX: usize> Deserialize<'de> for AtMost<T, MAX> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        struct Items<T, const MAX: usize>(PhantomData<T>);
        impl<'de, T: Deserialize<'de>, const MAX: usize> Visitor<'de> for Items<T, MAX> {
            type Value = AtMost<T, MAX>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a list")
            }

            fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Self::Value, A::Error> {
                let mut list = Vec::new();
                while let Some(item) = items.next_element()? {
                    if list.len() == MAX {
                        return Err(A::Error::custom(format_args!("at most {MAX} {TOO_MANY}")));
                    }
                    list.push(item);
                }
                Ok(AtMost(list))
            }
        }
        from.deserialize_seq(Items(PhantomData))
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct WireRecord<'a> {
    #[serde(borrow)]
    pub topic: Cow<'a, str>,
    pub partition: Option<PartitionId>,
    pub timestamp: Option<i64>,
    #[serde(borrow)]
    pub key: Option<Blob<'a>>,
    #[serde(borrow)]
    pub value: Option<Blob<'a>>,
    /// As a record stores them, with their count in front.
    #[serde(borrow)]
    pub headers: Blob<'a>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct WireOffset {
    pub group: String,
    pub topic: String,
    pub partition: PartitionId,
    pub offset: i64,
    pub metadata: String,
    pub expected: Option<i64>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct WireCondition {
    pub topic: String,
    pub partition: PartitionId,
    pub end_offset: i64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct WireAck {
    pub group: String,
    pub epoch: String,
    pub topic: String,
    pub partition: PartitionId,
    pub offset: i64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct WireRequest<'a> {
    /// The idempotency key as it was sent, and the hash of the body. The leader adds the principal.
    pub key: Option<(String, [u8; 16])>,
    #[serde(borrow)]
    pub records: AtMost<WireRecord<'a>, RECORDS_MAX>,
    pub offsets: AtMost<WireOffset, PARTS_MAX>,
    pub conditions: AtMost<WireCondition, PARTS_MAX>,
    #[serde(skip)]
    pub acks: AtMost<WireAck, PARTS_MAX>,
}

impl<'a> WireRequest<'a> {
    /// Returns the tag and the content of the field, which has about this size.
    pub fn encode(&self, bytes: usize) -> (i32, Vec<u8>) {
        match self.acks.0.is_empty() {
            true => (TAG, encoding::appended(Vec::with_capacity(bytes), self)),
            false => (ACKS_TAG, encoding::appended(Vec::with_capacity(bytes), &(self, &self.acks))),
        }
    }

    pub fn decode(tag: i32, field: &'a [u8]) -> Option<Self> {
        let (request, rest) = postcard::take_from_bytes(field).ok()?;
        Some(if tag == ACKS_TAG { Self { acks: postcard::from_bytes(rest).ok()?, ..request } } else { request })
    }

    /// Makes the checks that need no state. The error names the field.
    pub fn check(&self) -> Result<(), String> {
        let (records, offsets, conditions) = (&self.records.0, &self.offsets.0, &self.conditions.0);
        if records.is_empty() && offsets.is_empty() && self.acks.0.is_empty() {
            return Err("a request needs a record or an offset, or `acks`".to_owned());
        }
        if self.key.as_ref().is_some_and(|(key, _)| !is_valid_key(key)) {
            return Err(format!("Idempotency-Key must have 1 to {KEY_BYTES_MAX} visible ASCII characters"));
        }
        let at_least = |list: &str, at: usize, field: &str, value: Option<i64>, least: i64| match value {
            Some(value) if value < least => Err(format!("{list}[{at}].{field} must be at least {least}")),
            _ => Ok(()),
        };
        for (at, record) in records.iter().enumerate() {
            at_least("records", at, "partition", record.partition.map(i64::from), 0)?;
            at_least("records", at, "timestamp", record.timestamp, 0)?;
        }
        let mut seen = std::collections::BTreeSet::new();
        for (at, offset) in offsets.iter().enumerate() {
            at_least("offsets", at, "partition", Some(offset.partition.into()), 0)?;
            at_least("offsets", at, "offset", Some(offset.offset), 0)?;
            at_least("offsets", at, "expected", offset.expected, -1)?;
            // Kafka's responses cannot hold a longer string.
            if !(1..=i16::MAX as usize).contains(&offset.group.len()) {
                return Err(format!("offsets[{at}].group must have 1 to {} bytes", i16::MAX));
            }
            if offset.metadata.len() > i16::MAX as usize {
                return Err(format!("offsets[{at}].metadata must have at most {} bytes", i16::MAX));
            }
            if !seen.insert((&offset.group, &offset.topic, offset.partition)) {
                return Err(format!("offsets[{at}] repeats the group and the partition of an earlier offset"));
            }
        }
        let mut seen = std::collections::BTreeSet::new();
        for (at, ack) in self.acks.0.iter().enumerate() {
            at_least("acks", at, "partition", Some(ack.partition.into()), 0)?;
            at_least("acks", at, "offset", Some(ack.offset), 0)?;
            if !(1..=i16::MAX as usize).contains(&ack.group.len()) {
                return Err(format!("acks[{at}].group must have 1 to {} bytes", i16::MAX));
            }
            if !seen.insert((&ack.group, &ack.topic, ack.partition, ack.offset)) {
                return Err(format!("acks[{at}] repeats an earlier acknowledgement"));
            }
        }
        conditions.iter().enumerate().try_for_each(|(at, condition)| {
            at_least("conditions", at, "partition", Some(condition.partition.into()), 0)?;
            at_least("conditions", at, "end_offset", Some(condition.end_offset), 0)
        })
    }
}

fn is_valid_key(key: &str) -> bool {
    (1..=KEY_BYTES_MAX).contains(&key.len()) && key.bytes().all(|byte| byte.is_ascii_graphic())
}

/// The result of an atomic write.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum WireResponse {
    /// With the partition and the offset of each record. A dropped duplicate has the offset −1.
    Written { index: u64, is_replayed: bool, records: Vec<(PartitionId, i64)> },
    /// The positions of the conditions and offsets that do not hold, with the actual values.
    Unmet { conditions: Vec<(usize, i64)>, offsets: Vec<(usize, i64)> },
    /// The key has a receipt for another body.
    KeyReused,
    /// This try wrote nothing, for a reason with a Kafka error code. `is_applied` says that apply has refused it.
    Refused { code: i16, message: String, is_applied: bool },
    /// This try wrote nothing, and a later one may succeed.
    Unavailable(String),
    /// This try wrote nothing, because it did not reach a serving leader.
    NoLeader,
    /// This try may be written.
    Unknown,
    /// The positions of the `acks` that name no open record.
    NotOpen(Vec<usize>),
}
