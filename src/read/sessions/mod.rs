//! Fetch sessions (KIP-227; Kafka's `FetchSession` and `FetchSessionCacheShard`). A session remembers a client's
//! partitions, so that its requests and responses carry only changes.
//!
//! - A full fetch creates a session when it is answered. An incremental fetch names the session and its epoch, which
//!   each fetch increments.
//! - A client that lost a response is one epoch behind. It is refused and starts a new session. Only the client moves
//!   its fetch offsets, so the records of a lost response are sent again.
//! - A response includes a partition if it has records, an error or a preferred replica, or if its bounds changed. A
//!   partition that returned records moves to the back, so that small responses serve all partitions in turn.
//! - A partition that was read to its end is *idle*. No fetch looks at it until it changes or the client names it.
//! - A session is not tied to a connection. It ends when a full fetch names it, its last partition is removed, the node
//!   stops, or it is evicted (`Cache::evict`).
//! - Kafka prefers followers' sessions to consumers' sessions. Replicas do not fetch here, so all sessions are equal.
//!
//! Lock order: a session's lock may be held while taking the cache's, never the reverse.

mod session;
mod watched;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use hashlink::LinkedHashMap;
use metrics::describe_counter;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::config::limits::{FETCH_SESSION_EVICTION_MS_MIN, FETCH_SESSION_PARTITIONS_MAX, TOPIC_NAME_BYTES_MAX};
use crate::types::{Offset, TopicId};
pub use session::Session;
pub(crate) use watched::{Checked, Watched};

/// The session id that stands for none.
pub const NO_SESSION: i32 = 0;
/// The epoch of a full fetch that creates a session.
const INITIAL_EPOCH: i32 = 0;
/// The epoch of a full fetch that creates no session.
const FINAL_EPOCH: i32 = -1;

/// A topic as a fetch names it. A session uses either names or ids for all its topics.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum TopicKey {
    /// By name, which refers to whichever topic has that name at each fetch.
    Name(Arc<str>),
    /// By id (KIP-516).
    Id(TopicId),
}

/// A partition as a fetch names it, by topic and index. It may not exist.
pub type Named = (TopicKey, i32);

/// A client's fetch parameters for one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Wanted {
    /// The offset to read from.
    pub from: Offset,
    /// The byte limit.
    pub bytes_max: u32,
    /// The leader epoch that the client knows, or −1 (KIP-320).
    pub leader_epoch: i32,
}

/// The session fields and partitions of a fetch request.
#[derive(Clone, Debug)]
pub struct SessionRequest {
    /// The session's id; [`NO_SESSION`] before there is one.
    pub id: i32,
    /// The session's epoch; 0 and −1 make the fetch a full one.
    pub epoch: i32,
    /// Whether topics are named by id.
    pub by_id: bool,
    /// All partitions for a full fetch, or the added and changed ones for an incremental fetch.
    pub partitions: Vec<(Named, Wanted)>,
    /// The partitions to remove from the session.
    pub forgotten: Vec<Named>,
}

/// A summary of one partition in a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartitionSummary {
    /// The high watermark, or −1 with an error.
    pub high_watermark: i64,
    /// The log start offset, or −1 with an error.
    pub log_start_offset: i64,
    /// Whether the response has records.
    pub records: bool,
    /// Whether the response has an error or a preferred replica. Those are repeated for as long as they apply.
    pub insists: bool,
}

/// Why an incremental fetch is refused. The client then starts a new session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionError {
    /// FETCH_SESSION_ID_NOT_FOUND: the session never existed or has ended.
    NotFound,
    /// INVALID_FETCH_SESSION_EPOCH: a fetch of the session was lost or repeated.
    Epoch,
    /// FETCH_SESSION_TOPIC_ID_ERROR: the fetch uses topic ids and the session names, or the reverse.
    TopicId,
}

/// What happens to a fetch's session when the fetch is answered (Kafka's `FetchContext`).
#[derive(Debug)]
pub enum FetchContext {
    /// The fetch has no session.
    Sessionless,
    /// A session is created.
    Full {
        /// Whether it names topics by id.
        by_id: bool,
    },
    /// An existing session continues.
    Incremental {
        /// Its id.
        id: i32,
        /// Its epoch until the next fetch.
        epoch: i32,
        /// The session. While its epoch equals `epoch`, its active partitions match those of this fetch, in order.
        session: Arc<Mutex<Session>>,
    },
}

/// The sessions of this node.
#[derive(Debug)]
pub struct Sessions {
    cache: Mutex<Cache>,
}

impl Sessions {
    /// Creates an empty cache for at most `sessions_max` sessions.
    pub fn new(sessions_max: usize) -> Self {
        let cache = Cache { sessions_max, slots: LinkedHashMap::new(), by_size: BTreeSet::new(), partitions: 0 };
        Self { cache: Mutex::new(cache) }
    }

    /// Applies a fetch to its session. Returns the context for [`Sessions::answer`] and the partitions to read.
    /// Another principal's session is not found.
    ///
    /// # Errors
    /// If an incremental fetch does not continue its session.
    pub(crate) fn begin(
        &self,
        owner: &str,
        requested: SessionRequest,
        now: Instant,
    ) -> Result<(FetchContext, Vec<(Named, Wanted)>), SessionError> {
        let SessionRequest { id, epoch, by_id, partitions, forgotten } = requested;
        if matches!(epoch, INITIAL_EPOCH | FINAL_EPOCH) {
            let session = if id == NO_SESSION { None } else { self.cache.lock().find(id) };
            if session.is_some_and(|session| *session.lock().owner == *owner) {
                self.end(id);
            }
            let wanted = epoch == INITIAL_EPOCH;
            let context = if wanted { FetchContext::Full { by_id } } else { FetchContext::Sessionless };
            return Ok((context, partitions));
        }
        let session = self.cache.lock().find(id).ok_or(SessionError::NotFound)?;
        let mut held = session.lock();
        if *held.owner != *owner {
            return Err(SessionError::NotFound);
        }
        held.admits(epoch, by_id)?;
        if !can_be_kept(&partitions) {
            self.end(id);
            return Err(SessionError::NotFound);
        }
        // Advance the epoch first, so that an earlier fetch that is still waiting fails, whatever happens below.
        held.epoch = next_epoch(epoch);
        held.update(&partitions, &forgotten);
        if held.size() == 0 {
            self.end(id);
            return Ok((FetchContext::Sessionless, partitions));
        }
        if !self.cache.lock().touch(id, held.size(), now) {
            return Err(SessionError::NotFound);
        }
        let all = held.begin_fetch();
        let epoch = held.epoch;
        drop(held);
        Ok((FetchContext::Incremental { id, epoch, session }, all))
    }

    /// Creates or updates the session when the fetch is answered. Returns the session id, or [`NO_SESSION`].
    ///
    /// `answers` has one element per partition that was read. For an incremental fetch, unchanged ones are removed.
    /// A new session belongs to `owner`.
    ///
    /// # Errors
    /// If a later fetch has advanced the session meanwhile.
    pub(crate) fn answer<A>(
        &self,
        (owner, context, watched): (&str, FetchContext, Watched),
        requested: impl Iterator<Item = (Named, Wanted)>,
        answers: &mut Vec<A>,
        summary: impl Fn(&A) -> PartitionSummary,
        now: Instant,
    ) -> Result<i32, SessionError> {
        match context {
            FetchContext::Sessionless => Ok(NO_SESSION),
            FetchContext::Full { by_id } => {
                let summary = answers.iter().map(summary);
                Ok(self.keep((owner, by_id, watched), requested.collect(), summary, now).unwrap_or(NO_SESSION))
            }
            FetchContext::Incremental { id, epoch, session } => {
                let mut session = session.lock();
                if session.epoch != epoch {
                    return Err(SessionError::Epoch);
                }
                let mut is_new = session.end_fetch(answers.iter().map(summary), watched).into_iter();
                answers.retain(|_| is_new.next().expect("every answer is for a partition of the session"));
                Ok(id)
            }
        }
    }

    /// Returns the number of sessions and the total number of their partitions.
    pub fn sizes(&self) -> (usize, usize) {
        let cache = self.cache.lock();
        (cache.slots.len(), cache.partitions)
    }

    fn end(&self, id: i32) {
        if id == NO_SESSION {
            return;
        }
        // The session may be large, so free it after releasing the lock.
        let ended = self.cache.lock().remove(id);
        drop(ended);
    }

    /// Creates a session if the cache has space for it, and returns its id.
    fn keep(
        &self,
        (owner, by_id, watched): (&str, bool, Watched),
        requested: Vec<(Named, Wanted)>,
        summary: impl Iterator<Item = PartitionSummary>,
        now: Instant,
    ) -> Option<i32> {
        if !can_be_kept(&requested) {
            return None;
        }
        let session = Arc::new(Mutex::new(Session::new(owner, next_epoch(INITIAL_EPOCH), by_id)));
        // Hold the lock until the session is filled, because another client could guess its id.
        let mut held = session.lock();
        let id = self.cache.lock().add(Arc::clone(&session), requested.len(), now)?;
        held.update(&requested, &[]);
        // As in Kafka, a full fetch moves no partition to the back.
        held.end_fetch(summary.map(|summary| PartitionSummary { records: false, ..summary }), watched);
        Some(id)
    }
}

/// The sessions by id, with the indexes for eviction.
#[derive(Debug)]
struct Cache {
    /// `max.incremental.fetch.session.cache.slots`
    sessions_max: usize,
    /// The sessions by id, least recently used first.
    slots: LinkedHashMap<i32, Slot>,
    /// The partition count and id of every session.
    by_size: BTreeSet<(usize, i32)>,
    /// The partition count of all sessions together.
    partitions: usize,
}

#[derive(Debug)]
struct Slot {
    session: Arc<Mutex<Session>>,
    partitions: usize,
    began: Instant,
    used: Instant,
}

impl Cache {
    fn find(&self, id: i32) -> Option<Arc<Mutex<Session>>> {
        self.slots.get(&id).map(|slot| Arc::clone(&slot.session))
    }

    fn remove(&mut self, id: i32) -> Option<Slot> {
        let slot = self.slots.remove(&id)?;
        self.by_size.remove(&(slot.partitions, id));
        self.partitions -= slot.partitions;
        Some(slot)
    }

    /// Marks a session as used and updates its partition count. If all sessions together then have too many partitions,
    /// removes it and returns false.
    fn touch(&mut self, id: i32, partitions: usize, now: Instant) -> bool {
        // The session may have been evicted since it was found. This fetch is then its last.
        let Some(slot) = self.slots.to_back(&id) else { return true };
        slot.used = now;
        if slot.partitions != partitions {
            self.by_size.remove(&(slot.partitions, id));
            self.by_size.insert((partitions, id));
            self.partitions = self.partitions - slot.partitions + partitions;
            slot.partitions = partitions;
        }
        self.partitions <= FETCH_SESSION_PARTITIONS_MAX || self.remove(id).is_none()
    }

    /// Adds a session and returns its id, evicting others if necessary. Returns None if there is no space.
    fn add(&mut self, session: Arc<Mutex<Session>>, partitions: usize, now: Instant) -> Option<i32> {
        if partitions > FETCH_SESSION_PARTITIONS_MAX {
            return None;
        }
        while self.slots.len() >= self.sessions_max || self.partitions + partitions > FETCH_SESSION_PARTITIONS_MAX {
            self.evict(partitions, now)?;
        }
        let id = std::iter::repeat_with(random_id).find(|id| *id != NO_SESSION && !self.slots.contains_key(id))?;
        self.slots.insert(id, Slot { session, partitions, began: now, used: now });
        self.by_size.insert((partitions, id));
        self.partitions += partitions;
        Some(id)
    }

    /// Evicts one session for a new one with `partitions` partitions. As in Kafka, it picks a session that has long
    /// been unused, or else the smallest one that is smaller than the new one and was not created recently.
    fn evict(&mut self, partitions: usize, now: Instant) -> Option<()> {
        const LONG: Duration = Duration::from_millis(FETCH_SESSION_EVICTION_MS_MIN);
        let is_long_ago = |then: Instant| now.duration_since(then) > LONG;
        let unused = self.slots.front().filter(|(_, slot)| is_long_ago(slot.used)).map(|(id, _)| *id);
        let smaller = || {
            let mut smaller = self.by_size.iter().take_while(|(size, _)| *size < partitions);
            smaller.find(|(_, id)| self.slots.get(id).is_some_and(|slot| is_long_ago(slot.began))).map(|(_, id)| *id)
        };
        let id = unused.or_else(smaller)?;
        self.remove(id)?;
        metrics::counter!("katomic_fetch_session_evictions_total").increment(1);
        Some(())
    }
}

/// Returns whether all topic names have a legal length. Longer names would take more memory than the limits assume.
fn can_be_kept(partitions: &[(Named, Wanted)]) -> bool {
    partitions.iter().all(|((topic, _), _)| match topic {
        TopicKey::Name(name) => name.len() <= TOPIC_NAME_BYTES_MAX,
        TopicKey::Id(_) => true,
    })
}

/// Returns the next session epoch, which wraps to 1.
fn next_epoch(epoch: i32) -> i32 {
    epoch.checked_add(1).unwrap_or(1)
}

/// Returns a random non-negative id, as Kafka does.
fn random_id() -> i32 {
    let [a, b, c, d, ..] = uuid::Uuid::new_v4().into_bytes();
    i32::from_be_bytes([a & 0x7f, b, c, d])
}

/// Registers the help texts of the metrics that this file records.
pub(crate) fn describe_metrics() {
    describe_counter!("katomic_fetch_session_evictions_total", "Fetch sessions that ended to make room for another");
}

#[cfg(test)]
mod tests;
