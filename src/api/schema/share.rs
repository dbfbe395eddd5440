//! The schemas of the requests of share groups.

use bytes::{Buf, Bytes};

use super::Kind::{I8, I32, I64, Plain, Str, Structs, Uuid};
use super::{Field, Schema, all, since};
use crate::types::varint;

const fn flexible(fields: &'static [Field]) -> Schema {
    Schema { flexible_since: 0, fields }
}

/// Topics, their partitions, and the acknowledgements of each.
const ACKNOWLEDGED: Field =
    all(Structs(&[all(Uuid), all(Structs(&[all(I32), all(Structs(&[all(I64), all(I64), all(Plain(&I8))]))]))]));

/// Key 76.
pub(crate) static SHARE_GROUP_HEARTBEAT: Schema = flexible(&[all(Str), all(Str), all(I32), all(Str), all(Plain(&Str))]);

/// Key 77.
pub(crate) static SHARE_GROUP_DESCRIBE: Schema = flexible(&[all(Plain(&Str)), all(I8)]);

/// Key 78.
pub(crate) static SHARE_FETCH: Schema = flexible(&[
    all(Str),
    all(Str),
    all(I32),
    all(I32),
    all(I32),
    all(I32),
    all(I32),
    all(I32),
    since(2, I8),
    since(2, I8),
    ACKNOWLEDGED,
    all(Structs(&[all(Uuid), all(Plain(&I32))])),
]);

/// Key 79.
pub(crate) static SHARE_ACKNOWLEDGE: Schema = flexible(&[all(Str), all(Str), all(I32), since(2, I8), ACKNOWLEDGED]);

/// Key 90.
pub(crate) static DESCRIBE_SHARE_GROUP_OFFSETS: Schema =
    flexible(&[all(Structs(&[all(Str), all(Structs(&[all(Str), all(Plain(&I32))]))]))]);

/// Key 91.
pub(crate) static ALTER_SHARE_GROUP_OFFSETS: Schema =
    flexible(&[all(Str), all(Structs(&[all(Str), all(Structs(&[all(I32), all(I64)]))]))]);

/// Key 92.
pub(crate) static DELETE_SHARE_GROUP_OFFSETS: Schema = flexible(&[all(Str), all(Structs(&[all(Str)]))]);

/// Returns the frame of a ShareFetch with a MaxRecords of 0. `body` is the end of `frame`.
pub(in crate::api) fn without_records(frame: &[u8], body: &[u8]) -> Option<Bytes> {
    // The session's epoch, MaxWaitMs, MinBytes and MaxBytes come first.
    let (at, mut frame) = (frame.len() - body.len() + behind_ids(body)? + 4 * 4, frame.to_vec());
    frame.get_mut(at..at + 4)?.fill(0);
    Some(frame.into())
}

/// Returns the position behind the group id and the member id.
fn behind_ids(body: &[u8]) -> Option<usize> {
    let mut rest = body;
    for _ in 0..2 {
        let length = varint::read(varint::INT_BYTES_MAX, || rest.try_get_u8().map_err(drop), || ()).ok()?;
        rest = rest.get(length.saturating_sub(1) as usize..)?;
    }
    Some(body.len() - rest.len())
}
