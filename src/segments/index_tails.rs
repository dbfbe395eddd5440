//! Keeps the newest entries of the active segments' indexes in memory, until they fill a block or a checkpoint comes.
//!
//! Otherwise each written partition has two more dirty files, and the kernel writes all of those in one burst.
//! A reader of the index of an active segment must pass its file through [`IndexTails::complete`].

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use parking_lot::Mutex;

use super::format::segment::{Kind, SegmentName};
use crate::disk::{BLOCK_BYTES, File};
use crate::types::TopicPartition;

/// Identifies a file. Topic ids are never reused, so a key never refers to another topic's file.
pub(super) type Key = (TopicPartition, SegmentName, Kind);

/// The entries that belong at the end of an index file.
#[derive(Clone, Debug)]
pub(super) struct IndexTail {
    pub position: u64,
    pub entries: Vec<u8>,
}

/// Only the segment writer changes it, and removes a tail after it has written it.
#[derive(Debug, Default)]
pub(super) struct IndexTails(Mutex<BTreeMap<Key, IndexTail>>);

impl IndexTails {
    /// Adds entries at the end of an index. Returns whether they reach a new block, and so must be written now.
    pub fn push(&self, key: Key, position: u64, entries: &[u8]) -> bool {
        if !entries.is_empty() {
            self.0.lock().entry(key).or_insert(IndexTail { position, entries: Vec::new() }).entries.extend(entries);
        }
        position + entries.len() as u64 > position.next_multiple_of(BLOCK_BYTES)
    }

    pub fn keys(&self) -> Vec<Key> {
        self.0.lock().keys().copied().collect()
    }

    pub fn get(&self, key: Key) -> Option<IndexTail> {
        self.0.lock().get(&key).cloned()
    }

    pub fn remove(&self, key: Key) {
        self.0.lock().remove(&key);
    }

    pub fn remove_partition(&self, of: TopicPartition) {
        let key = |base| (of, SegmentName::appended(base), Kind::Log);
        self.0.lock().extract_if(key(i64::MIN)..key(i64::MAX), |_, _| true).for_each(drop);
    }

    /// Returns a file for reading that has all entries so far.
    pub fn complete(&self, key: Key, file: Arc<dyn File>) -> Arc<dyn File> {
        match self.get(key) {
            Some(tail) => Arc::new(WithTail { file, tail }),
            None => file,
        }
    }
}

#[derive(Debug)]
struct WithTail {
    file: Arc<dyn File>,
    tail: IndexTail,
}

impl File for WithTail {
    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        let in_file = buf.len().min(self.tail.position.saturating_sub(position) as usize);
        let (front, back) = buf.split_at_mut(in_file);
        let read = if in_file > 0 { self.file.read_at(front, position)? } else { 0 };
        if read < in_file {
            return Ok(read);
        }
        let skipped = position.saturating_sub(self.tail.position) as usize;
        Ok(read + io::Read::read(&mut self.tail.entries.get(skipped..).unwrap_or_default(), back)?)
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.tail.position + self.tail.entries.len() as u64)
    }

    fn write_all_at(&self, _: &[&[u8]], _: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn sync_data(&self) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn set_len(&self, _: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::{Disk, FaultyDisk};
    use crate::types::TopicId;

    #[test]
    fn every_range_of_an_index_reads_as_if_its_tail_were_written() {
        let key = (TopicPartition { topic: TopicId([1; 16]), partition: 0 }, SegmentName::appended(0), Kind::Index);
        let (tails, file) = (IndexTails::default(), FaultyDisk::new(1).open("/index".as_ref(), true).unwrap());
        file.write_all_at(&[b"abc"], 0).unwrap();
        assert!(!tails.push(key, 3, b"de") && !tails.push(key, 5, b"f"));
        let whole = tails.complete(key, file.clone());
        for (from, len) in (0..8).flat_map(|from| (0..8).map(move |len| (from, len))) {
            let mut bytes = vec![0; len];
            let read = whole.read_at(&mut bytes, from as u64).unwrap();
            assert_eq!(bytes[..read], b"abcdef"[from.min(6)..(from + len).min(6)]);
        }
        file.set_len(2).unwrap();
        assert_eq!(whole.read_at(&mut [0; 6], 0).unwrap(), 2, "the tail does not hide damage");
        assert!(!tails.push(key, 6, &[0; BLOCK_BYTES as usize - 6]) && tails.push(key, BLOCK_BYTES, b"g"));
        tails.remove_partition(key.0);
        assert_eq!(tails.keys(), []);
    }
}
