//! Holds encoded commits in chunks, and drops the oldest chunk when there are too many.

use std::collections::VecDeque;
use std::sync::Arc;

/// The memory of a chunk apart from its commits.
const CHUNK_OVERHEAD_BYTES: usize = 128;

/// How far back a ring reaches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Reach {
    /// It has every commit from this index on.
    pub first_index: u64,
    /// When it began, or the time of the last commit that it dropped.
    pub since_ms: i64,
}

struct Chunk {
    first_index: u64,
    /// The reach without this chunk and the older ones.
    after: Reach,
    /// Shared with readers once it can no longer grow.
    bytes: Arc<Vec<u8>>,
}

pub(super) struct Chunks {
    pub reach: Reach,
    all: VecDeque<Chunk>,
    bytes: usize,
}

impl Chunks {
    pub fn new(reach: Reach) -> Self {
        Self { reach, all: VecDeque::new(), bytes: 0 }
    }

    /// Appends a commit. One that is larger than `chunk_bytes` gets a chunk of its own.
    pub fn push(&mut self, index: u64, time_ms: i64, commit: &[u8], chunk_bytes: usize) {
        let after = Reach { first_index: index + 1, since_ms: time_ms };
        if let Some(newest) = self.all.back_mut()
            && let Some(bytes) = Arc::get_mut(&mut newest.bytes)
            && bytes.len() + commit.len() <= bytes.capacity()
        {
            bytes.extend_from_slice(commit);
            newest.after = after;
        } else {
            let mut bytes = Vec::with_capacity(chunk_bytes.max(commit.len()));
            bytes.extend_from_slice(commit);
            self.bytes += CHUNK_OVERHEAD_BYTES + bytes.capacity();
            self.all.push_back(Chunk { first_index: index, after, bytes: Arc::new(bytes) });
        }
    }

    pub fn shrink_to(&mut self, bytes_max: usize) {
        while self.bytes > bytes_max
            && let Some(oldest) = self.all.pop_front()
        {
            self.bytes -= CHUNK_OVERHEAD_BYTES + oldest.bytes.capacity();
            self.reach = oldest.after;
        }
    }

    /// Returns the newest chunk with a commit below an index. It is copied only if it can still grow.
    pub fn below(&self, before: u64) -> Option<Arc<Vec<u8>>> {
        let count = self.all.partition_point(|chunk| chunk.first_index < before);
        let bytes = &self.all[count.checked_sub(1)?].bytes;
        let is_sealed = count < self.all.len() || bytes.len() == bytes.capacity();
        Some(if is_sealed { Arc::clone(bytes) } else { Arc::new(bytes.to_vec()) })
    }
}
