//! Bundles: byte strings of any length, stored as the objects `<key>/000000`, `<key>/000001` and so on.
//!
//! Every block but the last has [`BLOCK_BYTES`]. A bundle does not record its length: whoever names it keeps that.
//! Each block has its own checksum, so a range can be verified without the rest, and an upload that is abandoned leaves
//! only objects that a listing shows.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use bytes::Bytes;

use super::{Object, Store, StoreError, Task};
use crate::types::trees::CollectTree;

/// The bytes of a block. This is part of the stored format.
pub const BLOCK_BYTES: u64 = if cfg!(any(test, feature = "simulation")) { 16 << 10 } else { 4 << 20 };

/// The requests that one writer or reader has in flight.
const REQUESTS_MAX: usize = 4;

/// One block of a bundle.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Block {
    pub key: String,
    pub len: u64,
}

impl Block {
    pub fn new(bundle: &str, bundle_len: u64, number: u64) -> Self {
        let len = bundle_len.saturating_sub(number * BLOCK_BYTES).min(BLOCK_BYTES);
        Self { key: block_key(bundle, number), len }
    }

    pub async fn get(&self, store: &Store) -> Result<Bytes, StoreError> {
        let content = store.get_at_most(&self.key, BLOCK_BYTES).await?;
        if content.len() as u64 != self.len {
            let (url, found) = (store.url_of(&self.key), content.len());
            return Err(StoreError::Damaged(format!("{url} is damaged: it has {found} bytes, not {}", self.len)));
        }
        Ok(content)
    }
}

fn block_key(bundle: &str, number: u64) -> String {
    format!("{bundle}/{number:06}")
}

/// Returns the numbers of the blocks that hold a range.
pub(super) fn block_numbers(range: &Range<u64>) -> Range<u64> {
    if range.is_empty() { 0..0 } else { range.start / BLOCK_BYTES..range.end.div_ceil(BLOCK_BYTES) }
}

impl Store {
    /// Returns whether all blocks of a bundle exist with their sizes. Reads none of them.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn has_bundle(&self, key: &str, len: u64) -> Result<bool, StoreError> {
        let objects = self.list(key).await?;
        let exists = |block: Block| objects.binary_search(&Object { key: block.key, len: block.len }).is_ok();
        Ok(block_numbers(&(0..len)).all(|number| exists(Block::new(key, len, number))))
    }
}

/// Compares a listing with the bundles that it should have. It takes a byte for each block, and keeps no keys.
pub(crate) struct Tally<Id> {
    /// Each bundle's length, and the place of its first block in `is_found`.
    bundles: BTreeMap<Id, (u64, usize)>,
    is_found: Vec<bool>,
    /// Returns the bundle that has a key.
    parse: fn(&str) -> Option<Id>,
    /// The objects that were listed.
    pub listed: usize,
}

impl<Id: Copy + Ord> Tally<Id> {
    /// Expects these bundles with these lengths.
    pub fn new(bundles: impl Iterator<Item = (Id, u64)>, parse: fn(&str) -> Option<Id>) -> Self {
        let mut blocks = 0;
        let place = |(id, len): (Id, u64)| {
            let first = blocks;
            blocks += len.div_ceil(BLOCK_BYTES) as usize;
            (id, (len, first))
        };
        Self { bundles: bundles.map(place).collect_tree(), is_found: vec![false; blocks], parse, listed: 0 }
    }

    /// Notes a listed object.
    pub fn add(&mut self, object: Object) {
        self.listed += 1;
        if let Some((key, number)) = object.key.rsplit_once('/')
            && let Some((len, first)) = (self.parse)(key).and_then(|id| self.bundles.get(&id))
            && let Some(number) = number.parse().ok().filter(|number| block_numbers(&(0..*len)).contains(number))
        {
            let block = Block::new(key, *len, number);
            self.is_found[first + number as usize] |= block.key == object.key && block.len == object.len;
        }
    }

    /// Returns the bundles that lack a block.
    pub fn incomplete(&self) -> impl Iterator<Item = Id> {
        let blocks = |(len, first): &(u64, usize)| &self.is_found[*first..][..len.div_ceil(BLOCK_BYTES) as usize];
        self.bundles.iter().filter(move |(_, place)| blocks(place).contains(&false)).map(|(id, _)| *id)
    }
}

type Request<T> = Task<Result<T, StoreError>>;

/// Waits for the oldest request and removes it. If this is cancelled, the request stays.
async fn next_answer<T>(requests: &mut VecDeque<Request<T>>) -> Option<Result<T, StoreError>> {
    let answer = (&mut requests.front_mut()?.0).await;
    requests.pop_front();
    Some(answer.unwrap_or_else(|error| Err(StoreError::Failed(format!("a request to the store ended: {error}")))))
}

/// Writes a bundle from start to end. Dropping it ends its requests, and leaves the blocks that were written.
#[derive(Debug)]
pub struct BundleWriter {
    store: Store,
    key: String,
    /// The blocks that were handed to requests.
    blocks: u64,
    block: Vec<u8>,
    position: u64,
    requests: VecDeque<Request<()>>,
    /// The first failure. The bundle then has a hole, so every later call fails too.
    failure: Option<StoreError>,
}

impl BundleWriter {
    /// Starts an empty bundle.
    pub fn new(store: Store, key: String) -> Self {
        Self { store, key, blocks: 0, block: Vec::new(), position: 0, requests: VecDeque::new(), failure: None }
    }

    /// Returns the bytes written so far.
    pub fn position(&self) -> u64 {
        self.position
    }

    /// Appends bytes. Waits only while too many blocks are in flight.
    ///
    /// # Errors
    /// If the upload of an earlier block has failed.
    pub async fn write(&mut self, mut bytes: &[u8]) -> Result<(), StoreError> {
        while !bytes.is_empty() {
            self.wait_until_in_flight(REQUESTS_MAX - 1).await?;
            let room = BLOCK_BYTES as usize - self.block.len();
            let (now, later) = bytes.split_at(room.min(bytes.len()));
            self.block.reserve_exact(room);
            self.block.extend_from_slice(now);
            self.position += now.len() as u64;
            bytes = later;
            if now.len() == room {
                self.send_block();
            }
        }
        Ok(())
    }

    /// Waits until the whole bundle is durable, and returns its length.
    ///
    /// # Errors
    /// If the upload of any block has failed.
    pub async fn finish(mut self) -> Result<u64, StoreError> {
        if !self.block.is_empty() && self.failure.is_none() {
            self.send_block();
        }
        self.wait_until_in_flight(0).await?;
        Ok(self.position)
    }

    fn send_block(&mut self) {
        let (store, key) = (self.store.clone(), block_key(&self.key, self.blocks));
        let content = Bytes::from(std::mem::take(&mut self.block));
        self.blocks += 1;
        self.requests.push_back(Task(tokio::spawn(async move { store.put(&key, content).await })));
    }

    async fn wait_until_in_flight(&mut self, requests: usize) -> Result<(), StoreError> {
        while self.failure.is_none() && self.requests.len() > requests {
            self.failure = next_answer(&mut self.requests).await.and_then(Result::err);
        }
        self.failure.clone().map_or(Ok(()), Err)
    }
}

/// Reads a range of a bundle from start to end, a few blocks ahead of its caller.
#[derive(Debug)]
pub struct BundleReader {
    store: Store,
    key: String,
    len: u64,
    /// What has not been returned yet.
    range: Range<u64>,
    /// The requests for the first blocks of `range`.
    requests: VecDeque<Request<Bytes>>,
}

impl BundleReader {
    /// Prepares to read `range` of a bundle of `len` bytes.
    pub fn new(store: Store, key: String, len: u64, range: Range<u64>) -> Self {
        Self { store, key, len, range, requests: VecDeque::new() }
    }

    /// Returns the next bytes, at most one block, or `None` at the end of the range.
    ///
    /// # Errors
    /// If a block is missing or damaged, or the store fails. The next call tries the same block again.
    pub async fn next(&mut self) -> Result<Option<Bytes>, StoreError> {
        if self.range.end > self.len {
            let (url, len, end) = (self.store.url_of(&self.key), self.len, self.range.end);
            return Err(StoreError::Damaged(format!("cannot read {url} up to byte {end}: it has {len} bytes")));
        }
        for number in block_numbers(&self.range).take(REQUESTS_MAX).skip(self.requests.len()) {
            let (store, block) = (self.store.clone(), Block::new(&self.key, self.len, number));
            self.requests.push_back(Task(tokio::spawn(async move { block.get(&store).await })));
        }
        let Some(answer) = next_answer(&mut self.requests).await else { return Ok(None) };
        let content = answer.inspect_err(|_| self.requests.clear())?;
        let start = self.range.start % BLOCK_BYTES;
        let len = (content.len() as u64 - start).min(self.range.end - self.range.start);
        self.range.start += len;
        Ok(Some(content.slice(start as usize..(start + len) as usize)))
    }
}
