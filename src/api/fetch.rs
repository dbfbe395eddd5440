//! Fetch (key 1), versions 4–18.
//!
//! - v4 isolation level; v5 log start offset; v7 (KIP-227) sessions; v9 (KIP-320) leader epochs; v11 (KIP-392) racks;
//!   v12 flexible; v13 (KIP-516) topic ids; v15 (KIP-903), v17 and v18 (KIP-1166) change what replicas send.
//! - Sessions ([`crate::read::sessions`]): an incremental fetch is one of all partitions of its session, of which the answer has those
//!   with something new. One that does not go on from the last is told 70, 71 or 106, and its client begins a new session.
//! - Both isolation levels read the same records up to the same end, since a transaction is written when it commits:
//!   last_stable_offset = high_watermark. Aborted transactions: none with read_committed, null without, as Kafka.
//! - A partition that cannot be read ends the wait at once, an unknown one does not. The first batch is returned whatever its size.
//! - Soon after an answer that left records behind a fetch waits less than it allows (`backlog`); Kafka always waits it out.
//! - A worker that would leave the answer lying until its commit returns is answered with that commit (`lockstep`); by Kafka at once.
//! - A consumer that names its rack is sent to a follower in it, if `replica.selector.class` says so (KIP-392), and is then served by
//!   any follower in step, at what that has applied. One that has seen more waits, and is told OFFSET_NOT_AVAILABLE when its
//!   time is over; only the leader can tell that an offset is out of range, and only once it has applied what its followers may
//!   have. Kafka serves consumers without a rack too, and without that setting: but there no follower is ahead of its leader.
//! - Before v10 a topic with `compression.type=zstd` gets UNSUPPORTED_COMPRESSION_TYPE. As in Kafka only the setting counts, not the
//!   codec of the stored batches.
//! - Errors for which another node leads carry that leader from v16 (KIP-951).
//! - Not done: fetches of replicas, diverging epochs, which only those are told.

pub(super) mod backlog;
mod encoder;
pub(super) mod lockstep;
mod session;

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages::fetch_response::NodeEndpoint;
use kafka_protocol::messages::{ApiKey, BrokerId, FetchRequest};
use kafka_protocol::protocol::StrBytes;

use super::errors;
use super::metrics::{self, TopicMetrics};
use super::view::{Standing, View, id, preferred_replica};
use super::{Api, Call, Encoded, Malformed, Reply};
use crate::config::limits::{FETCH_BYTES_MAX, FETCH_WAIT_MS_MAX};
use crate::read::sessions::{FetchContext, Named, Sessions, TopicKey, Wanted};
use crate::read::{Answered, Fetch, FetchPartition, Fetched, ReadPiece, SegmentError, Share};
use crate::state::topics::Topic;
use crate::types::{Offset, TopicId, TopicPartition, codec};
use encoder::{LEADER_HINTS, PartitionAnswer};
use lockstep::Hold;

/// First version whose clients can read zstd (KIP-110).
const ZSTD: i16 = 10;
/// First version with the consumer's rack.
const RACKS: i16 = 11;

/// What is asked for, in order, and what becomes of the session that it is asked in.
struct Asked {
    session: FetchContext,
    partitions: Vec<AskedPartition>,
}

/// One partition of a fetch.
struct AskedPartition {
    named: Named,
    wanted: Wanted,
    /// What is counted of the topic, if it exists.
    metrics: Option<Arc<TopicMetrics>>,
    /// Why it is not read, if it is not.
    refused: Option<E>,
}

/// Answers Fetch.
///
/// # Errors
/// If the request cannot be decoded.
pub fn handle(call: Call<'_>) -> Result<Reply, Malformed> {
    let began = Instant::now();
    let request: FetchRequest = call.decode("Fetch")?;
    let version = call.version;
    let begun = call.api.reader.sessions().begin(session::asked(&request, version), began.into());
    let (session, partitions) = match begun {
        Ok(begun) => begun,
        Err(error) => {
            metrics::fetch_answered(began.elapsed());
            return Ok(Reply::Now(session::refused(error, version)));
        }
    };
    let standing = call.api.cluster.standing();
    let rack = if version >= RACKS { request.rack_id.as_str() } else { "" };
    // Clients of a proxy, be it this node or another one, were sent to no follower. Nor was anybody without the setting, and a
    // leader without it does not expect that somebody has read what it has not applied yet (`list_offsets`).
    let reads_here = !rack.is_empty() && call.api.names_leaders() && call.api.settings.rack_aware_reads;
    let mut form = Form {
        version,
        read_committed: request.isolation_level == 1,
        redirect: redirect(call.api, standing, reads_here, rack),
        follows: matches!(standing, Standing::Follows(_)),
        level: true,
        certain: false,
        epoch: -1,
        view: (version >= LEADER_HINTS && !matches!(standing, Standing::Leads(_)) && call.api.names_leaders())
            .then(|| call.api.cluster.view()),
    };
    let mut fetch = Fetch {
        partitions: Vec::new(),
        wait_max: Duration::from_millis(request.max_wait_ms.clamp(0, FETCH_WAIT_MS_MAX).unsigned_abs().into()),
        bytes_min: usize::try_from(request.min_bytes).unwrap_or(0),
        bytes_max: usize::try_from(request.max_bytes).unwrap_or(0).min(FETCH_BYTES_MAX),
        // Of a consumer with a rack the leader knows no more: it may have read what a follower applied sooner.
        may_be_ahead: reads_here,
    };
    fetch.wait_max = call.api.backlog.wait_max(fetch.wait_max, fetch.bytes_min, began);
    let partitions = plan(&call, partitions, standing, reads_here, &mut fetch.partitions);
    let ended = partitions.iter().any(|partition| partition.refused.is_some_and(ends_the_wait));
    let asked = Asked { session, partitions };
    if ended || fetch.partitions.is_empty() {
        fetch.wait_max = Duration::ZERO;
    }
    if fetch.partitions.is_empty() || form.redirect.is_some() {
        let looked_up = call.api.reader.look_up(&fetch.partitions);
        if looked_up.iter().zip(&fetch.partitions).all(|(found, of)| !is_behind(found, of.from)) {
            metrics::fetch_answered(began.elapsed());
            form.read(call.api, standing, &asked);
            return Ok(Reply::Now(respond(call.api.reader.sessions(), asked, looked_up, &form)));
        }
        form.redirect = None;
    }
    let api = call.api.clone();
    let again = (reads_here && !form.follows).then(|| fetch.partitions.clone());
    let held = api.settings.fetch_lockstep.then(|| api.lockstep.asked(call.caller, &fetch, began.into())).flatten();
    Ok(Reply::later(async move {
        let Answered { mut fetched, share, waited } = read(&api, fetch, held, began).await;
        if let Some(partitions) = again {
            form.level = look_again(&api, &partitions, &mut fetched).await;
        }
        form.read(&api, standing, &asked);
        let encoded = respond(api.reader.sessions(), asked, fetched, &form);
        // A long poll waits because there is nothing to read, not because we are slow; a disk that is slow does count.
        metrics::fetch_answered(began.elapsed().saturating_sub(waited));
        Some(hold(encoded, share))
    }))
}

/// Reads, once a fetch that is held may. The hold is part of the wait that it allows.
async fn read(api: &Api, mut fetch: Fetch, held: Option<Hold>, began: Instant) -> Answered {
    let mut held_for = Duration::ZERO;
    if let Some(held) = held {
        let in_time = held.over().await;
        api.lockstep.released(in_time);
        metrics::hold_ended(in_time);
        held_for = began.elapsed();
        fetch.wait_max = fetch.wait_max.saturating_sub(held_for);
    }
    let mut answered = api.reader.fetch(fetch).await;
    answered.waited += held_for;
    let found = || answered.iter().flat_map(|found| &found.result);
    if found().any(|batches| batches.cut) {
        api.backlog.seen(Instant::now());
    }
    api.lockstep.answered(found().map(|batches| batches.bytes).sum(), Instant::now().into());
    answered
}

/// Whether what was read is the newest there is. For a follower it never is; what it may say is up to its log start.
fn certain(api: &Api, standing: Standing) -> bool {
    match standing {
        Standing::Leads(epoch) => api.cluster.leased() == Some(epoch),
        Standing::Follows(_) | Standing::Away(_) => true,
    }
}

/// A leader may apply an entry later than its followers, and a consumer may have read it there: what seems to be ahead is looked at
/// again once this node has applied as much. Whether it has.
async fn look_again(api: &Api, partitions: &[FetchPartition], fetched: &mut [Fetched]) -> bool {
    let behind = |(found, of): (&Fetched, &FetchPartition)| is_behind(found, of.from);
    if !fetched.iter().zip(partitions).any(behind) {
        return true;
    }
    let level = api.cluster.caught_up_with_followers().await;
    for ((found, of), now) in fetched.iter_mut().zip(partitions).zip(api.reader.look_up(partitions)) {
        if is_behind(found, of.from) {
            *found = now;
        }
    }
    level
}

/// Whether this node may not have applied yet what is asked for.
fn is_behind(found: &Fetched, from: Offset) -> bool {
    found.bounds.is_some_and(|bounds| from > bounds.high_watermark)
}

/// What all partitions of an answer have in common.
struct Form {
    version: i16,
    read_committed: bool,
    /// Where the consumer shall read instead.
    redirect: Option<BrokerId>,
    /// Answered by a follower.
    follows: bool,
    /// Answered by a leader that has applied all that a follower may have.
    level: bool,
    /// Nobody else can have been elected: only then is an offset certainly out of range. A consumer told so may reset.
    certain: bool,
    /// The leader epoch of the newest entry that may have been read.
    epoch: i32,
    /// Who leads, where that can be told.
    view: Option<View>,
}

impl Form {
    /// Notes what holds of all that was read, once it was.
    fn read(&mut self, api: &Api, standing: Standing, asked: &Asked) {
        self.certain = certain(api, standing);
        self.epoch = api.log.read(|machine| machine.applied().map_or(-1, |(_, term)| term.leader_epoch()));
        let fenced = asked.partitions.iter().any(|asked| self.fences(asked));
        if fenced && self.version >= LEADER_HINTS && api.names_leaders() {
            self.view = Some(api.cluster.view());
        }
    }

    /// Whether the leader changed while the client waited. As from Kafka, it gets no record of an epoch that it does not know: librdkafka
    /// would take its own look at where the old one ended for a log that was cut.
    fn fences(&self, asked: &AskedPartition) -> bool {
        (0..self.epoch).contains(&asked.wanted.leader_epoch)
    }
}

/// The follower that a consumer in `rack` is sent to, if any, where followers serve it.
fn redirect(api: &Api, standing: Standing, reads_here: bool, rack: &str) -> Option<BrokerId> {
    if reads_here && matches!(standing, Standing::Leads(_)) {
        preferred_replica(&api.cluster.status(), rack)
    } else {
        None
    }
}

/// Ties the share to the last piece in memory, which is dropped when it has been written or its connection ends.
fn hold(mut encoded: Encoded, share: Option<Share>) -> Encoded {
    struct Held {
        piece: Bytes,
        _share: Share,
    }
    impl AsRef<[u8]> for Held {
        fn as_ref(&self) -> &[u8] {
            &self.piece
        }
    }
    let in_memory = encoded.iter_mut().rev().find_map(|piece| match piece {
        ReadPiece::Memory(bytes) => Some(bytes),
        ReadPiece::File(_) => None,
    });
    if let Some(share) = share.filter(|share| share.bytes() > 0)
        && let Some(last) = in_memory
    {
        *last = Bytes::from_owner(Held { piece: std::mem::take(last), _share: share });
    }
    encoded
}

/// What a fetch must know of a topic. Copied out: apply would have to copy a topic that is held here, and a fetch may wait for minutes.
#[derive(Clone)]
struct Known {
    id: TopicId,
    partitions: usize,
    metrics: Arc<TopicMetrics>,
    /// The topic's codec is too new for the request's version.
    unsupported_codec: bool,
}

impl Known {
    fn of(topic: &Arc<Topic>, version: i16) -> Self {
        let unsupported_codec = version < ZSTD && topic.packing().is_some_and(|how| how.codec == codec::ZSTD);
        Self { id: topic.id, partitions: topic.partitions.len(), metrics: metrics::of_topic(topic), unsupported_codec }
    }
}

/// Decides per partition whether it may be read, and adds what may to `reads`, in order.
fn plan(
    call: &Call<'_>,
    asked: Vec<(Named, Wanted)>,
    standing: Standing,
    reads_here: bool,
    reads: &mut Vec<FetchPartition>,
) -> Vec<AskedPartition> {
    let topics = call.api.log.read(|machine| {
        let mut topics: Vec<Option<Known>> = Vec::with_capacity(asked.len());
        for (at, ((key, _), _)) in asked.iter().enumerate() {
            // Partitions of a topic mostly follow each other.
            let before = at.checked_sub(1).filter(|before| asked[*before].0.0 == *key);
            topics.push(match before {
                Some(before) => topics[before].clone(),
                None => session::topic_ref(key).resolve(machine).map(|topic| Known::of(topic, call.version)),
            });
        }
        topics
    });
    let decide = |((named, wanted), topic): ((Named, Wanted), Option<Known>)| {
        let admitted = standing.admit(wanted.leader_epoch, reads_here);
        let located = admitted.and_then(|_| {
            // A follower may only not have heard of it yet.
            let follows = matches!(standing, Standing::Follows(_));
            locate(topic.as_ref(), &named).map_err(|error| if follows { E::NotLeaderOrFollower } else { error })
        });
        if let Ok(partition) = located {
            reads.push(FetchPartition { partition, from: wanted.from, bytes_max: wanted.bytes_max as usize });
        }
        AskedPartition { named, wanted, metrics: topic.map(|topic| topic.metrics), refused: located.err() }
    };
    asked.into_iter().zip(topics).map(decide).collect()
}

/// As Kafka: an unknown topic beside quiet ones is no reason to answer, or its consumers would ask without pause.
fn ends_the_wait(error: E) -> bool {
    !matches!(error, E::UnknownTopicOrPartition | E::UnknownTopicId)
}

/// Only once the node may answer: before everything is applied the log looks shorter than it is, and a topic may be missing.
fn locate(topic: Option<&Known>, (key, number): &Named) -> Result<TopicPartition, E> {
    let topic = topic.ok_or(match key {
        TopicKey::Name(_) => E::UnknownTopicOrPartition,
        TopicKey::Id(_) => E::UnknownTopicId,
    })?;
    if !usize::try_from(*number).is_ok_and(|index| index < topic.partitions) {
        Err(E::UnknownTopicOrPartition)
    } else if topic.unsupported_codec {
        Err(E::UnsupportedCompressionType)
    } else {
        Ok(TopicPartition { topic: topic.id, partition: *number })
    }
}

fn respond(sessions: &Sessions, asked: Asked, fetched: Vec<Fetched>, form: &Form) -> Encoded {
    let Asked { session, partitions } = asked;
    let mut fetched = fetched.into_iter();
    let answer_one = |asked: &AskedPartition| {
        let read = match asked.refused {
            Some(error) => Err(error),
            None => read_part(&mut fetched, asked.wanted.from, form),
        };
        let read = if asked.refused.is_none() && form.fences(asked) { Err(E::FencedLeaderEpoch) } else { read };
        answer(asked, read, form)
    };
    let mut answers: Vec<PartitionAnswer> = partitions.iter().map(answer_one).collect();
    let asked = partitions.into_iter().map(|asked| (asked.named, asked.wanted));
    let session_id = match sessions.answer(session, asked, &mut answers, session::told, Instant::now().into()) {
        Ok(id) => id,
        Err(error) => return session::refused(error, form.version),
    };
    let hinted = answers.iter().any(|partition| partition.leader.is_some());
    let leader = form.view.as_ref().and_then(View::leader).filter(|_| hinted);
    let endpoint = leader.map(|leader| {
        NodeEndpoint::default()
            .with_node_id(id(leader.node_id))
            .with_host(StrBytes::from_string(leader.host.clone()))
            .with_port(i32::from(leader.port))
            .with_rack(leader.rack.clone().map(StrBytes::from_string))
    });
    encoder::encode(form.version, 0, session_id, &answers, endpoint.as_slice())
}

fn out_of_range(form: &Form) -> E {
    if form.certain { E::OffsetOutOfRange } else { E::NotLeaderOrFollower }
}

fn read_part(fetched: &mut impl Iterator<Item = Fetched>, from: Offset, form: &Form) -> Result<Fetched, E> {
    let fetched = fetched.next().expect("a fetch answers every partition in order");
    match &fetched.result {
        Ok(_) => match fetched.bounds {
            Some(_) if is_behind(&fetched, from) => {
                Err(if form.follows || !form.level { E::OffsetNotAvailable } else { out_of_range(form) })
            }
            Some(_) => Ok(fetched),
            None => Err(E::UnknownTopicOrPartition),
        },
        Err(SegmentError::UnknownPartition) => Err(E::UnknownTopicOrPartition),
        Err(SegmentError::OffsetOutOfRange) if is_behind(&fetched, from) && !form.level => Err(E::OffsetNotAvailable),
        Err(SegmentError::OffsetOutOfRange) => Err(out_of_range(form)),
        // Damage is logged once, where it is found. Clients retry without a pause.
        Err(SegmentError::Damaged { .. }) => Err(E::KafkaStorageError),
        Err(error @ SegmentError::Io { .. }) => {
            tracing::error!(partition = ?fetched.partition, %error, "a fetch cannot read");
            Err(errors::storage_error(ApiKey::Fetch, form.version))
        }
    }
}

/// One partition of the response. All offsets are −1 beside an error, as Kafka's.
fn answer(asked: &AskedPartition, read: Result<Fetched, E>, form: &Form) -> PartitionAnswer {
    let (fetched, error) = match read {
        Ok(fetched) => (Some(fetched), None),
        Err(error) => (None, Some(error)),
    };
    let bounds = fetched.as_ref().and_then(|fetched| fetched.bounds);
    let high_watermark = bounds.map_or(-1, |bounds| bounds.high_watermark.0);
    let batches = fetched.and_then(|fetched| fetched.result.ok()).unwrap_or_default();
    if let Some(metrics) = asked.metrics.as_ref().filter(|_| batches.bytes > 0) {
        metrics.fetched_bytes.increment(batches.bytes as u64);
        metrics.fetched_records.increment(batches.records);
    }
    let elsewhere = matches!(error, Some(E::NotLeaderOrFollower | E::FencedLeaderEpoch));
    let view = form.view.as_ref().filter(|view| elsewhere && view.leader.0 >= 0);
    let (topic, index) = asked.named.clone();
    PartitionAnswer {
        topic,
        index,
        error: error.map_or(0, |error| errors::told(error, ApiKey::Fetch)),
        high_watermark,
        last_stable_offset: high_watermark,
        log_start_offset: bounds.map_or(-1, |bounds| bounds.log_start_offset.0),
        aborted: form.read_committed,
        preferred_replica: form.redirect.filter(|_| error.is_none()).map_or(-1, |replica| replica.0),
        leader: view.map(|view| (view.leader.0, view.leader_epoch)),
        batches,
    }
}
