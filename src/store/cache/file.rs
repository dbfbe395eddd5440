//! A range of a bundle as a read-only file.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use super::{Cache, Content};
use crate::disk::File;
use crate::os::Instant;
use crate::store::BLOCK_BYTES;
use crate::store::bundle::Block;

/// How long a failed block fails again without a request. Callers repeat a failed read with smaller sizes.
const FAILS_FOR: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct CacheFile {
    cache: Cache,
    key: String,
    bundle_len: u64,
    range: Range<u64>,
    ahead_blocks: u64,
    /// The block that was read last, by number. Many small reads then need one download, even without room on disk.
    last: Mutex<Option<(u64, Arc<Content>)>>,
    failure: Mutex<Option<Failure>>,
}

#[derive(Debug)]
struct Failure {
    number: u64,
    until: Instant,
    message: String,
}

impl CacheFile {
    pub fn new(cache: Cache, key: String, bundle_len: u64, range: Range<u64>, ahead_blocks: u64) -> Self {
        Self { cache, key, bundle_len, range, ahead_blocks, last: Mutex::default(), failure: Mutex::default() }
    }

    fn block(&self, number: u64) -> Block {
        Block::new(&self.key, self.bundle_len, number)
    }

    /// Fills `buf` from one block. If the cached copy cannot be read, downloads the block again.
    fn read_block(&self, number: u64, buf: &mut [u8], position: u64) -> io::Result<()> {
        if self.content(number)?.read(buf, position).is_ok() {
            return Ok(());
        }
        let block = self.block(number);
        self.last.lock().take();
        self.cache.0.stored.remove(&block);
        self.content(number)?.read(buf, position).map_err(|error| self.cache.error(&block.key, error))
    }

    fn content(&self, number: u64) -> io::Result<Arc<Content>> {
        let last = self.last.lock().clone();
        if let Some((_, content)) = last.filter(|(last, _)| *last == number) {
            return Ok(content);
        }
        if let Some(failure) = &*self.failure.lock()
            && failure.number == number
            && Instant::now() < failure.until
        {
            return Err(io::Error::other(failure.message.clone()));
        }
        let content = self.fetch(number).inspect_err(|error| {
            let until = Instant::now() + FAILS_FOR;
            *self.failure.lock() = Some(Failure { number, until, message: error.to_string() });
        })?;
        *self.last.lock() = Some((number, content.clone()));
        Ok(content)
    }

    fn fetch(&self, number: u64) -> io::Result<Arc<Content>> {
        let block = self.block(number);
        let content = self.cache.request(&block)?;
        // A consumer may use a new file for each fetch, so it is the cache that shows whether a read continues another.
        if number == self.range.start / BLOCK_BYTES || self.cache.knows(&self.block(number - 1)) {
            let end = (number + 1 + self.ahead_blocks).saturating_mul(BLOCK_BYTES).min(self.range.end);
            self.cache.prefetch(&self.key, self.bundle_len, (number + 1) * BLOCK_BYTES..end);
        }
        self.cache.wait(&block.key, &content)
    }

    fn read_only(&self) -> io::Error {
        io::Error::other(format!("{} is read-only", self.cache.0.store.url_of(&self.key)))
    }
}

impl File for CacheFile {
    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        if self.range.end > self.bundle_len {
            let reason = format!("it has {} bytes, not {}", self.bundle_len, self.range.end);
            return Err(self.cache.error(&self.key, reason));
        }
        let len = self.len()?.saturating_sub(position).min(buf.len() as u64) as usize;
        let mut done = 0;
        while done < len {
            let at = self.range.start + position + done as u64;
            let part = (len - done).min((BLOCK_BYTES - at % BLOCK_BYTES) as usize);
            self.read_block(at / BLOCK_BYTES, &mut buf[done..done + part], at % BLOCK_BYTES)?;
            done += part;
        }
        Ok(len)
    }

    fn write_all_at(&self, _: &[&[u8]], _: u64) -> io::Result<()> {
        Err(self.read_only())
    }

    fn sync_data(&self) -> io::Result<()> {
        Ok(())
    }

    fn set_len(&self, _: u64) -> io::Result<()> {
        Err(self.read_only())
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.range.end.saturating_sub(self.range.start))
    }
}
