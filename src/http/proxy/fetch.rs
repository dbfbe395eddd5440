//! `GET /topics/{topic}/partitions/{partition}/records`, and the long poll that it shares with consumer instances.
//!
//! A long poll is a series of short Fetch requests, so a lost right or login soon ends it. It holds no memory while
//! it waits for records. If too little is free once they are there, it drops them, waits, and fetches them again.

use std::collections::BTreeMap;
use std::time::Duration;

use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::{FetchRequest, FetchResponse, TopicName};
use tokio::sync::Semaphore;
use tokio::task::block_in_place;
use tokio::time::Instant;

use super::Call;
use super::cursor::{Cursor, Defaults, READ_COMMITTED};
use super::errors::{bad_parameter, is_transient, of_kafka};
use super::media::Format;
use super::page::{PAGE_BYTES_MAX, Page, Stop};
use crate::http::body::{self, Share};
use crate::http::leader::{NO_LEADER, Tries};
use crate::http::reply::{Failure, Reply};
use crate::types::records::reader::any_compressed;
use crate::types::trees::CollectTree;

/// The last version that names topics.
const VERSION: i16 = 12;
const TIMEOUT_MS_MAX: i64 = 60_000;
const DEFAULT_MAX_BYTES: i64 = 1 << 20;
/// The longest wait of one Fetch, and the time after which a request's login is checked again.
pub(super) const ROUND: Duration = Duration::from_millis(500);

/// Bounds the decoders and their buffers, which no share covers.
static DECOMPRESSING: Semaphore = Semaphore::const_new(2);

/// The result of one round. An index names a cursor.
pub(super) enum Found {
    Records(Page),
    Nothing,
    /// The leader has refused a partition, before any record was found.
    Refused(usize, E),
    /// The first record cannot be returned.
    Unreadable(usize, Failure),
}

/// Why a Fetch must be repeated, even if the client's time is over.
enum Again {
    Memory(usize),
    /// No leader has answered, or it gave this transient error.
    Leader(Option<E>),
    /// It passed only markers, aborted records or compacted offsets.
    Moved,
    /// There are records, but they are still being downloaded.
    Pending,
}

/// One request for records.
pub(super) struct LongPoll {
    format: Format,
    min_bytes: i32,
    max_bytes: usize,
    deadline: Instant,
    login_checked: Instant,
}

impl LongPoll {
    pub fn new(call: &Call<'_>, defaults: Defaults) -> Result<Self, Failure> {
        let timeout_ms = call.number("timeout")?.unwrap_or(defaults.timeout_ms).clamp(0, TIMEOUT_MS_MAX);
        Ok(Self {
            format: Format::accepted(&call.head.headers, defaults.format)?,
            min_bytes: defaults.min_bytes,
            max_bytes: call.number("max_bytes")?.unwrap_or(DEFAULT_MAX_BYTES).clamp(1, PAGE_BYTES_MAX as i64) as usize,
            deadline: Instant::now() + Duration::from_millis(timeout_ms.unsigned_abs()),
            login_checked: Instant::now(),
        })
    }

    /// Returns the empty response, if there is no reason to wait any longer.
    pub async fn ended(&self, call: &mut Call<'_>) -> Option<Reply> {
        let is_over = Instant::now() >= self.deadline || call.instances.is_closed() || call.peer.has_left().await;
        is_over.then(|| Page::new(self.format, 0, 0).into_reply(call.share))
    }

    /// Waits at most this long for records, and moves the cursors past those that it returns.
    pub async fn round(
        &mut self,
        call: &mut Call<'_>,
        cursors: &mut [Cursor],
        wait: Duration,
    ) -> Result<Found, Failure> {
        let (mut wait, tries) =
            (wait.min(self.deadline.saturating_duration_since(Instant::now())), Tries::of(call.session));
        *call.share = None;
        let found = loop {
            match self.fetch(call, cursors, std::mem::take(&mut wait)).await {
                Ok(found) => break found,
                Err(Again::Memory(bytes)) => {
                    *call.share = None;
                    tokio::select! {
                        biased;
                        () = call.peer.left() => return Err(body::busy()),
                        reserved = body::reserve(call.share, bytes) => reserved?,
                    }
                }
                Err(Again::Moved) => {}
                Err(_) if tries.again().await => {}
                Err(Again::Pending) => break Found::Nothing,
                Err(Again::Leader(Some(error))) => return Err(of_kafka(error, "the leader")),
                Err(Again::Leader(None)) => return Err(Failure::unavailable(NO_LEADER)),
            }
        };
        if self.login_checked.elapsed() >= ROUND {
            call.confirm_login().await?;
            self.login_checked = Instant::now();
        }
        Ok(found)
    }

    fn request(&self, cursors: &[Cursor], wait: Duration) -> FetchRequest {
        let partition = |cursor: &Cursor| {
            let partition = FetchPartition::default().with_partition(cursor.partition).with_fetch_offset(cursor.next);
            partition.with_partition_max_bytes(self.max_bytes as i32)
        };
        let topic = |of: &[Cursor]| {
            FetchTopic::default().with_topic(of[0].topic.clone()).with_partitions(of.iter().map(partition).collect())
        };
        FetchRequest::default()
            .with_max_wait_ms(wait.as_micros().div_ceil(1_000) as i32)
            .with_min_bytes(self.min_bytes)
            .with_max_bytes(self.max_bytes as i32)
            .with_isolation_level(READ_COMMITTED)
            .with_session_epoch(-1)
            .with_topics(cursors.chunk_by(|a, b| a.topic == b.topic).map(topic).collect())
    }

    async fn fetch(&self, call: &mut Call<'_>, cursors: &mut [Cursor], wait: Duration) -> Result<Found, Again> {
        if cursors.is_empty() {
            tokio::time::sleep(wait).await;
            return Ok(Found::Nothing);
        }
        let frame = call.session.frame(&self.request(cursors, wait), VERSION);
        let answer = call.session.exchange(&frame).await.map_err(|_| Again::Leader(None))?;
        let (bytes, reads_files) = (answer.size_bytes(), answer.reads_files());
        let page = Page::new(self.format, self.max_bytes, bytes);
        if !body::try_reserve(call.share, bytes + page.expected_bytes()) {
            return Err(Again::Memory(bytes + page.expected_bytes()));
        }
        let decode = || answer.decode::<FetchRequest>().map_err(|_| Again::Leader(None));
        let response = if reads_files { block_in_place(decode) } else { body::compute(bytes, decode) }?;
        if response.error_code != 0 {
            return Err(Again::Leader(E::try_from_code(response.error_code)));
        }
        let is_compressed =
            response.responses.iter().flat_map(|it| &it.partitions).flat_map(|it| &it.records).any(any_compressed);
        let _turn = if is_compressed { DECOMPRESSING.acquire().await.ok() } else { None };
        let fill = || fill(page, &response, cursors, call.share);
        if is_compressed { block_in_place(fill) } else { body::compute(bytes, fill) }
    }
}

/// Fills a page in the order of the cursors. Once it has a record, a partition's error is left for a later request.
fn fill(mut page: Page, response: &FetchResponse, cursors: &mut [Cursor], share: &mut Share) -> Result<Found, Again> {
    let topics = response.responses.iter();
    let fetched: BTreeMap<_, _> = topics
        .flat_map(|of| of.partitions.iter().map(|it| ((of.topic.as_str(), it.partition_index), it)))
        .collect_tree();
    let mut again = None;
    for (at, Cursor { topic, partition, next }) in cursors.iter_mut().enumerate() {
        let (place, before) = ((topic.as_str(), *partition), *next);
        let Some(data) = fetched.get(&place) else { continue };
        match E::try_from_code(data.error_code) {
            Some(error) if is_transient(error) => again = Some(Again::Leader(Some(error))),
            Some(error) if page.is_empty() => return Ok(Found::Refused(at, error)),
            Some(_) => {}
            None => match page.add(place, data, next, share) {
                Err(Stop::Memory(bytes)) if page.is_empty() => return Err(Again::Memory(bytes)),
                Err(Stop::Failed(failure)) if page.is_empty() => return Ok(Found::Unreadable(at, failure)),
                Err(Stop::Full | Stop::Memory(_)) => break,
                Ok(()) if *next > before => again = Some(Again::Moved),
                Ok(()) if *next < data.last_stable_offset => again = again.or(Some(Again::Pending)),
                Ok(()) | Err(Stop::Failed(_)) => {}
            },
        }
    }
    if page.is_empty() { again.map_or(Ok(Found::Nothing), Err) } else { Ok(Found::Records(page)) }
}

/// Answers a request for the records of one partition.
pub(super) async fn partition(call: &mut Call<'_>, topic: String, partition: &str) -> Result<Reply, Failure> {
    let partition = partition.parse().map_err(|_| bad_parameter("the partition must be a number"))?;
    let next = call.number("offset")?.ok_or_else(|| bad_parameter("the parameter offset is missing"))?;
    let mut cursors = [Cursor { topic: TopicName(topic.into()), partition, next }];
    let mut poll = LongPoll::new(call, Defaults::default())?;
    loop {
        match poll.round(call, &mut cursors, ROUND).await? {
            Found::Records(page) => return Ok(page.into_reply(call.share)),
            Found::Refused(at, error) => return Err(cursors[at].failure(error)),
            Found::Unreadable(_, failure) => return Err(failure),
            Found::Nothing => {}
        }
        if let Some(empty) = poll.ended(call).await {
            return Ok(empty);
        }
    }
}
