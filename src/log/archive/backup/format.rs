//! The content of a backup's objects. All numbers are little-endian, and the store adds a checksum to every object.
//!
//! ```text
//! log object   "KATOBLOG", format: u32, length of the entries: u64, the entries
//! entry        term: u64, length: u32, the entry as the Raft log stores it
//! descriptor   "KATOBASE", format: u32, length of the manifest at the start of the base's bundle: u64
//! ```
//!
//! Entries that exceed [`INLINE_BYTES_MAX`] go to a bundle first, and their object holds only the header. So no request
//! to the store is large, although one entry can have over 100 MiB.

use bytes::{Buf, BufMut, Bytes, BytesMut};

use super::keys::{BaseKey, LogKey};
use crate::log::raft::types::{self, RaftEntry};
use crate::store::{BLOCK_BYTES, BundleReader, BundleWriter, Store, StoreError};
use crate::types::{LogIndex, Term};
use crate::wal::StoredFrame;

const LOG_MAGIC: &[u8; 8] = b"KATOBLOG";
const BASE_MAGIC: &[u8; 8] = b"KATOBASE";
const FORMAT: u32 = 1;
pub(super) const HEADER_BYTES: usize = 20;
const ENTRY_HEADER_BYTES: usize = 12;
const INLINE_BYTES_MAX: u64 = 3 * BLOCK_BYTES;
/// More than the entries of any log object have.
const ENTRIES_BYTES_MAX: u64 = 256 << 20;

/// Encodes a log object.
pub(crate) fn encode_log(entries: &[RaftEntry]) -> Bytes {
    let encoded = |entry: &RaftEntry| {
        let pieces = types::encode(entry);
        (types::index_and_term(&entry.log_id).1, pieces.iter().map(Bytes::len).sum::<usize>(), pieces)
    };
    let entries: Vec<_> = entries.iter().map(encoded).collect();
    let len: usize = entries.iter().map(|(_, len, _)| ENTRY_HEADER_BYTES + len).sum();
    let mut out = BytesMut::with_capacity(HEADER_BYTES + len);
    put_header(&mut out, LOG_MAGIC, len as u64);
    for (term, len, pieces) in entries {
        out.put_u64_le(term.0);
        out.put_u32_le(u32::try_from(len).expect("an entry fits into a frame of the log"));
        pieces.iter().for_each(|piece| out.put_slice(piece));
    }
    out.freeze()
}

/// Stores what [`encode_log`] returned.
pub(crate) async fn put_log(store: &Store, key: &LogKey, mut object: Bytes) -> Result<(), StoreError> {
    if (object.len() - HEADER_BYTES) as u64 > INLINE_BYTES_MAX {
        let mut bundle = BundleWriter::new(store.clone(), key.bundle_key());
        bundle.write(&object.split_off(HEADER_BYTES)).await?;
        bundle.finish().await?;
    }
    store.put(&key.key(), object).await
}

/// Reads the entries of a log object, and checks that they are those that its key names.
pub(crate) async fn get_log(store: &Store, key: &LogKey) -> Result<Vec<StoredFrame>, StoreError> {
    let damaged = |what: &str| damaged(store, &key.key(), what);
    let mut body = store.get(&key.key()).await?;
    let len = take_header(&mut body, LOG_MAGIC).map_err(|what| damaged(&what))?;
    if body.is_empty() && len <= ENTRIES_BYTES_MAX {
        body = read_all(BundleReader::new(store.clone(), key.bundle_key(), len, 0..len)).await?;
    }
    let frames = (body.len() as u64 == len).then(|| decode_entries(body, key.first)).flatten();
    let is_as_named = |frames: &Vec<StoredFrame>| {
        frames.last().is_some_and(|last| (last.index.0, last.term.0) == (key.last, key.term))
    };
    frames.filter(is_as_named).ok_or_else(|| damaged("it does not hold the entries that its key names"))
}

/// Returns whether the bundle of a log object that is only a header has all its blocks.
pub(super) async fn has_bundle(store: &Store, key: &LogKey) -> Result<bool, StoreError> {
    match store.get(&key.key()).await.map(|mut header| take_header(&mut header, LOG_MAGIC)) {
        Ok(Ok(len)) => store.has_bundle(&key.bundle_key(), len).await,
        Ok(Err(_)) | Err(StoreError::NotFound(_) | StoreError::Damaged(_)) => Ok(false),
        Err(error) => Err(error),
    }
}

fn decode_entries(mut body: Bytes, first: u64) -> Option<Vec<StoredFrame>> {
    let mut frames = Vec::new();
    while !body.is_empty() {
        let (term, len) = (Term(body.try_get_u64_le().ok()?), body.try_get_u32_le().ok()? as usize);
        let payload = (len <= body.len()).then(|| body.split_to(len))?;
        frames.push(StoredFrame { term, index: LogIndex(first + frames.len() as u64), payload });
    }
    Some(frames)
}

/// Stores the descriptor of a base whose bundle is complete.
pub(super) async fn put_descriptor(store: &Store, key: &BaseKey, manifest_bytes: u64) -> Result<(), StoreError> {
    let mut out = BytesMut::new();
    put_header(&mut out, BASE_MAGIC, manifest_bytes);
    store.put(&key.key(), out.freeze()).await
}

/// Reads the manifest of a base.
pub(crate) async fn get_manifest(store: &Store, key: &BaseKey) -> Result<Bytes, StoreError> {
    let mut descriptor = store.get(&key.key()).await?;
    let len = take_header(&mut descriptor, BASE_MAGIC).map_err(|what| damaged(store, &key.key(), &what))?;
    if len > key.bytes {
        return Err(damaged(store, &key.key(), "its manifest is longer than its bundle"));
    }
    read_all(BundleReader::new(store.clone(), key.id.key(), key.bytes, 0..len)).await
}

async fn read_all(mut reader: BundleReader) -> Result<Bytes, StoreError> {
    let mut all = BytesMut::new();
    while let Some(block) = reader.next().await? {
        all.put_slice(&block);
    }
    Ok(all.freeze())
}

fn put_header(out: &mut BytesMut, magic: &[u8; 8], len: u64) {
    out.put_slice(magic);
    out.put_u32_le(FORMAT);
    out.put_u64_le(len);
}

/// Removes the header from `object`, and returns the length in it.
fn take_header(object: &mut Bytes, magic: &[u8; 8]) -> Result<u64, String> {
    if object.len() < HEADER_BYTES || object.split_to(magic.len()) != magic[..] {
        return Err("it is not an object of a Katomic backup".to_owned());
    }
    match object.get_u32_le() {
        FORMAT => Ok(object.get_u64_le()),
        other => {
            Err(format!("it has backup format {other}, and this build reads format {FORMAT}: use a newer release"))
        }
    }
}

/// Returns the error for an object whose content is wrong.
pub(crate) fn damaged(store: &Store, key: &str, what: &str) -> StoreError {
    StoreError::Damaged(format!("{}/{key}: {what}", store.url()))
}
