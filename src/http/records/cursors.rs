//! What a scan has left to read, and the store that keeps it between requests. It would not fit into a URL.

use std::ops::Range;
use std::sync::Arc;

use hashlink::LruCache;
use hyper::StatusCode;
use serde::Serialize;

use super::problem::Problem;
use super::query::Query;
use crate::types::{TopicPartition, position};

const STORE_BYTES_MAX: usize = 16 << 20;
/// The memory of a cursor without its partitions.
const CURSOR_BYTES: usize = 512;
/// A larger cursor is dropped once the next one is used, so that one wide scan does not push out all others.
const SMALL_BYTES: usize = 8 << 10;

/// What is left of one partition.
#[derive(Clone, Debug)]
pub(super) struct Lane {
    /// Its topic's index in the query.
    pub topic: u16,
    pub of: TopicPartition,
    pub offsets: Range<i64>,
    /// How many offsets the next read takes.
    pub stride: i64,
    /// The lane with the highest rank is next. It is the known or estimated time of the lane's next record, inverted if
    /// the oldest come first.
    pub rank: i64,
    /// Whether `offsets` has been narrowed to the query's times.
    pub is_placed: bool,
}

impl Lane {
    pub fn left(&self) -> i64 {
        (self.offsets.end - self.offsets.start).max(0)
    }
}

/// What a scan has passed. All but `bytes` and `partitions` count offsets.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(super) struct Totals {
    pub covered: i64,
    pub bytes: u64,
    pub partitions: usize,
    /// Only in the object store.
    pub tiered: i64,
    /// Deleted before they were read.
    pub gone: i64,
    /// At or after the last stable offset.
    pub open: i64,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Cursor {
    pub lanes: Vec<Lane>,
    /// As of the first request, because durations count from then.
    pub range: position::Range,
    pub totals: Totals,
    /// Where a tail's next poll begins, sorted.
    pub ends: Vec<(TopicPartition, i64)>,
}

struct Stored {
    principal: Arc<str>,
    digest: blake3::Hash,
    previous: Option<String>,
    bytes: usize,
    cursor: Cursor,
}

pub(super) struct Cursors {
    stored: LruCache<String, Stored>,
    bytes: usize,
}

impl Default for Cursors {
    fn default() -> Self {
        Self { stored: LruCache::new_unbounded(), bytes: 0 }
    }
}

impl Cursors {
    /// Returns the cursor that a query names. It stays stored, so that the request can be repeated.
    pub fn get(&mut self, principal: &str, query: &Query) -> Result<Option<Cursor>, Problem> {
        let Some(token) = &query.cursor else { return Ok(None) };
        let Some(found) = self.stored.get(token).filter(|it| *it.principal == *principal) else {
            return Err(Problem::new(StatusCode::GONE, "the cursor has expired, or is from another node; start again"));
        };
        if found.digest != query.digest {
            return Err(Problem::invalid("a cursor needs the parameters of the request that returned it"));
        }
        let cursor = found.cursor.clone();
        if let Some(previous) = found.previous.clone().filter(|_| query.is_tail || found.bytes > SMALL_BYTES) {
            self.bytes -= self.stored.remove(&previous).map_or(0, |it| it.bytes);
        }
        Ok(Some(cursor))
    }

    /// Stores where a query has stopped, and returns the token for it.
    pub fn put(&mut self, principal: Arc<str>, query: &Query, mut cursor: Cursor) -> String {
        cursor.lanes.shrink_to_fit();
        cursor.ends.shrink_to_fit();
        let bytes = CURSOR_BYTES + size_of_val(&cursor.lanes[..]) + size_of_val(&cursor.ends[..]);
        self.bytes += bytes;
        while self.bytes > STORE_BYTES_MAX
            && let Some((_, oldest)) = self.stored.remove_lru()
        {
            self.bytes -= oldest.bytes;
        }
        let (token, previous) = (uuid::Uuid::new_v4().simple().to_string(), query.cursor.clone());
        self.stored.insert(token.clone(), Stored { principal, digest: query.digest, previous, bytes, cursor });
        token
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::TopicId;

    fn query(cursor: &str) -> Query {
        Query::parse(&format!("topic=t&cursor={cursor}")).unwrap()
    }

    #[test]
    fn a_cursor_serves_one_principal_and_outlasts_a_wide_scan_in_a_bounded_store() {
        let ends = vec![(TopicPartition { topic: TopicId([1; 16]), partition: 0 }, 0); 100_000];
        let (mut cursors, wide) = (Cursors::default(), Cursor { ends, ..Cursor::default() });
        let own = query(&cursors.put("User:a".into(), &query(""), Cursor::default()));
        assert!(cursors.get("User:b", &own).is_err());
        let mut other = query("");
        for _ in 0..10 {
            cursors.get("User:b", &other).unwrap();
            other = query(&cursors.put("User:b".into(), &other, wide.clone()));
        }
        assert!(cursors.get("User:a", &own).is_ok());
        for _ in 0..10 {
            cursors.put("User:b".into(), &query(""), wide.clone());
        }
        assert!(cursors.bytes <= STORE_BYTES_MAX && cursors.get("User:a", &own).is_err());
    }
}
