//! Fetch (key 1), versions 4–18.
//!
//! - Versions add: v4 isolation level, v5 log start offset, v7 sessions (KIP-227), v9 leader epochs (KIP-320), v11
//!   racks (KIP-392), v12 flexible encoding, v13 topic ids (KIP-516). v15 (KIP-903), v17 and v18 (KIP-1166) only change
//!   what replicas send.
//! - An incremental fetch reads and returns the partitions of its session ([`crate::read::sessions`]) that have
//!   changed. A fetch that does not continue its session gets FETCH_SESSION_ID_NOT_FOUND, INVALID_FETCH_SESSION_EPOCH
//!   or FETCH_SESSION_TOPIC_ID_ERROR, and the client starts a new session.
//! - With read_committed a fetch stops at the last stable offset, and lists the aborted transactions in what it
//!   returns. Otherwise that list is null, as in Kafka. Only transactions in send order make the two levels differ.
//! - An error in a partition ends the wait at once, unless the partition is merely unknown. The first batch is returned
//!   whatever its size.
//! - Shortly after a response that hit a byte limit, a fetch waits less than it allows (`connection::backlog`). Kafka
//!   always waits for the full time.
//! - If a client would not read the response until its commit returns, the fetch is held until that commit is answered
//!   (`connection::lockstep`). Kafka responds at once.
//! - A response holds about what its network carries in a second (`egress`). Kafka has no such limit.
//! - The leader redirects a consumer to a follower (KIP-392) in its rack, or when its own link is full (`spread`). A
//!   fresh follower then serves it from its applied state. A fetch beyond that state waits, and gets
//!   OFFSET_NOT_AVAILABLE on timeout. Only the leader reports an offset past the end as out of range, and only after it
//!   has applied everything that its followers may have.
//! - Kafka's followers serve any consumer. These serve only those that can have been redirected (`follower`).
//! - As in Kafka 4, every version gets batches in the codec that they are stored in, which may be zstd.
//! - From v16, NOT_LEADER_OR_FOLLOWER and FENCED_LEADER_EPOCH carry the current leader (KIP-951).
//! - Replica fetches are not supported, so responses never carry a diverging epoch.

pub(crate) mod browser;
mod checks;
mod encoder;
mod follower;
mod redirect;
mod session;
mod spread;
mod upkeep;

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages::fetch_response::NodeEndpoint;
use kafka_protocol::messages::{ApiKey, FetchRequest};
use kafka_protocol::protocol::StrBytes;

use super::connection::lockstep::Hold;
use super::connection::throttle::{FETCH_SECONDS_MAX, fetch_bytes_max};
use super::view::{PartitionRole, View, id};
use super::{Api, Call, Encoded, Malformed, Reply, errors, metrics};
use crate::config::limits::{FETCH_BYTES_MAX, FETCH_WAIT_MS_MAX};
use crate::config::log_throttle::LogThrottle;
use crate::egress::MoveReason;
use crate::read::sessions::{FetchContext, Sessions, Watched};
use crate::read::{Fetch, FetchPartition, Isolation, PartitionRead, ReadPiece, Reads, SegmentError, Share};
use crate::state::{Machine, offsets_topic};
use crate::types::Offset;
use checks::{Conditions, PartitionParams, ends_the_wait, plan};
use encoder::{LEADER_HINTS, PartitionAnswer};
use redirect::{Redirect, Redirected};

/// The partitions of a fetch, in order, and its session.
struct FetchParams {
    principal: Arc<str>,
    session: FetchContext,
    watched: Watched,
    partitions: Vec<PartitionParams>,
}

impl FetchParams {
    /// Returns the partitions that are read, in the order of their results.
    fn readable(&self) -> impl Iterator<Item = &PartitionParams> {
        self.partitions.iter().filter(|partition| partition.refused.is_none())
    }

    /// Returns those that the response sends to a follower.
    fn redirected(&self, found: &[PartitionRead]) -> impl Iterator<Item = Redirected> {
        self.readable().zip(found).filter(|(_, found)| found.result.is_ok()).filter_map(|(of, found)| {
            let (to, from) = (of.redirect?, of.wanted.from);
            Some(Redirected { named: of.named.clone(), to, from, has_records: from < found.last_stable_offset })
        })
    }

    /// Ends a fetch that its follower no longer serves.
    fn refuse(&mut self, api: &Api, reason: MoveReason, began: Instant) -> Reads {
        checks::add_resumed(api, &mut self.watched, &mut self.partitions);
        self.partitions.iter_mut().for_each(|partition| partition.refused = Some(E::NotLeaderOrFollower));
        // Only the next fetch refuses the idle partitions.
        if !self.watched.has_idle() {
            follower::note_refusal(api, reason);
        }
        Reads { fetched: Vec::new(), share: None, waited: began.elapsed() }
    }
}

/// Answers Fetch.
///
/// # Errors
/// If the request cannot be decoded.
pub fn handle(call: Call<'_>) -> Result<Reply, Malformed> {
    let began = Instant::now();
    let request: FetchRequest = call.decode("Fetch")?;
    let as_replica = request.replica_id.0.max(request.replica_state.replica_id.0) >= 0;
    let version = call.version;
    let begun =
        call.api.reader.sessions().begin(&call.caller.principal, session::params(&request, version), began.into());
    let (session, mut partitions) = match begun {
        Ok(begun) => begun,
        Err(error) => {
            metrics::fetch_answered(began.elapsed());
            return Ok(Reply::Now(session::refused(error, version)));
        }
    };
    let role = call.api.cluster.standing();
    let by_rack = !request.rack_id.is_empty() && call.api.settings.rack_aware_reads && call.api.names_leaders();
    let (mut fetch, is_limited) = limits(&call, &request, began);
    let (reads_here, redirect) = match role {
        PartitionRole::Leads(epoch) => {
            (by_rack, Redirect::choose(&call, (epoch, by_rack.then_some(&*request.rack_id)), &partitions, began))
        }
        PartitionRole::Follows(_) | PartitionRole::Away(_) => (follower::serves(&call, role, by_rack, began), None),
    };
    // This also holds on the leader: the consumer may have read from a follower that applied an entry earlier.
    fetch.may_be_ahead = reads_here;
    let isolation = Isolation::of(request.isolation_level);
    let mut context = ResponseContext::new(&call, role, isolation);
    let conditions = Conditions { role, reads_here, as_replica, redirect, isolation };
    let watched = checks::watch(&call, &session, conditions, &mut partitions);
    let partitions = plan(&call, partitions, conditions, &mut fetch.partitions);
    let redirect = redirect.filter(|it| it.holds(&call) && partitions.iter().any(|it| it.redirect.is_some()));
    let ended = partitions.iter().any(|partition| partition.refused.is_some_and(ends_the_wait));
    let is_empty = fetch.partitions.is_empty() && !watched.has_idle();
    let mut requested = FetchParams { principal: call.caller.principal.clone(), session, watched, partitions };
    if ended {
        fetch.wait_max = Duration::ZERO;
    }
    if is_empty || redirect.is_some() {
        let looked_up = look_up(call.api, &fetch.partitions);
        if looked_up.iter().zip(&fetch.partitions).all(|(found, of)| !is_behind(found, of.from)) {
            if let (Some(redirect), PartitionRole::Leads(epoch)) = (redirect, role) {
                redirect.record(&call, epoch, requested.redirected(&looked_up), began);
                context.redirects = true;
            }
            metrics::fetch_answered(began.elapsed());
            context.read(call.api, role, &requested);
            return Ok(Reply::Now(respond(call.api.reader.sessions(), requested, looked_up, &context)));
        }
    }
    let api = call.api.clone();
    let held = api.settings.fetch_lockstep.then(|| api.lockstep.on_fetch(call.caller, &fetch, began.into())).flatten();
    Ok(Reply::later(async move {
        let reading = read(&api, (fetch, isolation, is_limited), &mut requested, held, began);
        let reads =
            if context.follows { Box::pin(follower::while_serving(&api, reading)).await } else { Ok(reading.await) };
        let Reads { mut fetched, share, waited } = reads.unwrap_or_else(|why| requested.refuse(&api, why, began));
        if requested.readable().zip(&fetched).any(|(of, found)| is_behind(found, of.wanted.from)) {
            context.caught_up = Box::pin(recheck(&api, &requested, &mut fetched, context.follows)).await;
        }
        context.read(&api, role, &requested);
        let encoded = respond(api.reader.sessions(), requested, fetched, &context);
        // Time spent waiting for new records does not count as latency. Time spent on a slow disk does.
        metrics::fetch_answered(began.elapsed().saturating_sub(waited));
        Ok(hold(encoded, share))
    }))
}

/// Returns the request's limits, within those of the node, the client's quota and the connection. Also returns whether
/// the connection's may be the lowest. A proxying node writes its own into the request.
fn limits(call: &Call<'_>, request: &FetchRequest, began: Instant) -> (Fetch, bool) {
    let allowed = fetch_bytes_max(call.api, call.caller, FETCH_SECONDS_MAX);
    let wait_max = Duration::from_millis(request.max_wait_ms.clamp(0, FETCH_WAIT_MS_MAX).unsigned_abs().into());
    let bytes_min = usize::try_from(request.min_bytes).unwrap_or(0).min(allowed);
    let wait_max = call.api.backlog.wait_max(wait_max, bytes_min, began);
    let requested = usize::try_from(request.max_bytes).unwrap_or(0).min(FETCH_BYTES_MAX).min(allowed);
    let fitting = call.api.response_bytes_max(call.caller, began);
    let bytes_max = requested.min(fitting.max(bytes_min));
    let is_limited = bytes_max < requested || (fitting < usize::MAX && call.api.link.is_relayed());
    (Fetch { partitions: Vec::new(), wait_max, bytes_min, bytes_max, may_be_ahead: false }, is_limited)
}

/// Waits for the lockstep hold, if there is one, then reads. The hold counts towards the fetch's maximum wait.
async fn read(
    api: &Api,
    (mut fetch, isolation, is_limited): (Fetch, Isolation, bool),
    requested: &mut FetchParams,
    held: Option<Hold>,
    began: Instant,
) -> Reads {
    let mut held_for = Duration::ZERO;
    if let Some(held) = held {
        let in_time = held.over().await;
        api.lockstep.released(in_time);
        metrics::hold_ended(in_time);
        held_for = began.elapsed();
        fetch.wait_max = fetch.wait_max.saturating_sub(held_for);
    }
    let offsets = || api.log.read(Machine::offsets_view);
    // A session serves its partitions in turn. Other clients rely on their own limit having room for all of them.
    let takes_turns = is_limited && matches!(requested.session, FetchContext::Sessionless);
    let passed_over = if takes_turns { api.reading.state().passed_over } else { None };
    let first = passed_over.and_then(|next| fetch.partitions.iter().position(|of| of.partition == next)).unwrap_or(0);
    fetch.partitions.rotate_left(first);
    let mut answered = api.reader.fetch_watching(fetch, isolation, &mut requested.watched, &offsets).await;
    checks::add_resumed(api, &mut requested.watched, &mut requested.partitions);
    answered.waited += held_for;
    let found = || answered.fetched.iter().flat_map(|found| &found.result);
    let (bytes, now) = (found().map(|batches| batches.bytes).sum(), Instant::now());
    if found().any(|batches| batches.cut) {
        api.backlog.seen(now);
    }
    api.lockstep.answered(bytes, now.into());
    let mut state = api.reading.state();
    state.new_bytes += bytes;
    let had_no_room = |found: &&PartitionRead| found.result.as_ref().is_ok_and(|it| it.cut && it.bytes == 0);
    state.passed_over = answered.fetched.iter().find(had_no_room).map(|found| found.partition);
    let first = first.min(answered.fetched.len());
    answered.fetched.rotate_right(first);
    answered
}

/// Returns the bounds of these partitions, and checks the offsets.
fn look_up(api: &Api, partitions: &[FetchPartition]) -> Vec<PartitionRead> {
    let mut all = api.reader.look_up(partitions);
    if let Some(at) = partitions.iter().position(|of| of.partition == offsets_topic::PARTITION) {
        let view = api.log.read(Machine::offsets_view);
        all[at] = crate::read::offsets_topic::look_up(view.as_ref(), &partitions[at], false);
    }
    all
}

/// Returns false if this node read as the leader but has lost its lease, so that newer records may exist. A follower
/// needs no lease, because it reports only offsets below its log start as out of range.
fn certain(api: &Api, role: PartitionRole) -> bool {
    match role {
        PartitionRole::Leads(epoch) => api.cluster.leased() == Some(epoch),
        PartitionRole::Follows(_) | PartitionRole::Away(_) => true,
    }
}

/// Rechecks the partitions whose fetch offset is past the end, after waiting for this leader to catch up with its
/// followers. A consumer may have read an entry there that is not applied here yet. Returns false if the wait timed
/// out. A follower only notes such an offset.
async fn recheck(api: &Api, requested: &FetchParams, fetched: &mut [PartitionRead], follows: bool) -> bool {
    let caught_up = follows || api.cluster.caught_up_with_followers().await;
    let behind = fetched.iter_mut().zip(requested.readable()).filter(|(found, of)| is_behind(found, of.wanted.from));
    if follows {
        let first = behind.map(|(found, of)| (found.partition, of.wanted.from)).min();
        first.inspect(|position| follower::note_past_end(api, *position));
        return true;
    }
    for (found, of) in behind {
        let of = FetchPartition { partition: found.partition, from: of.wanted.from, bytes_max: 0 };
        *found = look_up(api, &[of]).swap_remove(0);
    }
    caught_up
}

/// Returns whether the fetch offset is above this node's high watermark.
fn is_behind(found: &PartitionRead, from: Offset) -> bool {
    found.bounds.is_some_and(|bounds| from > bounds.high_watermark)
}

/// What all partitions of a response have in common.
struct ResponseContext {
    version: i16,
    isolation: Isolation,
    /// The response has no records, and names the followers to read from.
    redirects: bool,
    /// This node answers as a follower.
    follows: bool,
    /// False if this leader timed out waiting to apply what its followers may have applied.
    caught_up: bool,
    /// No other leader can have been elected. OFFSET_OUT_OF_RANGE needs this, since it may make the consumer reset.
    certain: bool,
    /// The leader epoch of the newest entry that may have been read.
    epoch: i32,
    /// The cluster view for leader hints, if the response may carry them.
    view: Option<View>,
    /// See [`follower::way_back`].
    way_back: Option<(i32, i32)>,
}

impl ResponseContext {
    fn new(call: &Call<'_>, role: PartitionRole, isolation: Isolation) -> Self {
        let (version, follows) = (call.version, matches!(role, PartitionRole::Follows(_)));
        let has_hints = version >= LEADER_HINTS && !matches!(role, PartitionRole::Leads(_)) && call.api.names_leaders();
        let view = has_hints.then(|| call.api.cluster.view());
        Self {
            version,
            isolation,
            redirects: false,
            follows,
            caught_up: true,
            certain: false,
            epoch: -1,
            view,
            way_back: follower::way_back(call, role),
        }
    }

    /// Records the lease and the epoch. Call it after the read.
    fn read(&mut self, api: &Api, role: PartitionRole, requested: &FetchParams) {
        self.certain = certain(api, role);
        self.epoch = api.log.read(|machine| machine.applied().map_or(-1, |(_, term)| term.leader_epoch()));
        let fenced = requested.partitions.iter().any(|requested| self.fences(requested));
        if fenced && self.version >= LEADER_HINTS && api.names_leaders() {
            self.view = Some(api.cluster.view());
        }
    }

    /// Returns whether the leader epoch advanced past the client's while the fetch waited. As in Kafka, a client gets
    /// no records of an epoch that it does not know: librdkafka would then check where the old epoch ended, and
    /// conclude that the log was truncated.
    fn fences(&self, requested: &PartitionParams) -> bool {
        (0..self.epoch).contains(&requested.wanted.leader_epoch)
    }
}

/// Attaches the memory share to the last in-memory piece, so that it is released when that piece has been written or
/// the connection closes.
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

fn respond(
    sessions: &Sessions,
    requested: FetchParams,
    fetched: Vec<PartitionRead>,
    context: &ResponseContext,
) -> Encoded {
    let FetchParams { principal, session, mut watched, partitions } = requested;
    let mut fetched = fetched.into_iter();
    let answer_one = |requested: &PartitionParams| {
        let read = match requested.refused {
            Some(error) => Err(error),
            None => read_part(&mut fetched, requested.wanted.from, context),
        };
        let read =
            if requested.refused.is_none() && context.fences(requested) { Err(E::FencedLeaderEpoch) } else { read };
        if !matches!(session, FetchContext::Sessionless) {
            watched.at_end.push(read.as_ref().ok().filter(|read| read.is_at_end).map(|read| read.partition.topic));
        }
        answer(requested, read, context)
    };
    let mut answers: Vec<PartitionAnswer> = partitions.iter().map(answer_one).collect();
    let requested = partitions.into_iter().map(|requested| (requested.named, requested.wanted));
    let session_id = match sessions.answer(
        (&principal, session, watched),
        requested,
        &mut answers,
        session::summary,
        Instant::now().into(),
    ) {
        Ok(id) => id,
        Err(error) => return session::refused(error, context.version),
    };
    let hinted = answers.iter().any(|partition| partition.leader.is_some());
    let leader = context.view.as_ref().and_then(View::leader).filter(|_| hinted);
    let endpoint = leader.map(|leader| {
        NodeEndpoint::default()
            .with_node_id(id(leader.node_id))
            .with_host(StrBytes::from_string(leader.host.clone()))
            .with_port(i32::from(leader.port))
            .with_rack(leader.rack.clone().map(StrBytes::from_string))
    });
    encoder::encode(context.version, 0, session_id, &answers, endpoint.as_slice())
}

fn out_of_range(context: &ResponseContext) -> E {
    if context.certain { E::OffsetOutOfRange } else { E::NotLeaderOrFollower }
}

fn read_part(
    fetched: &mut impl Iterator<Item = PartitionRead>,
    from: Offset,
    context: &ResponseContext,
) -> Result<PartitionRead, E> {
    let fetched = fetched.next().expect("a fetch answers every partition in order");
    match &fetched.result {
        Ok(_) => match fetched.bounds {
            Some(_) if is_behind(&fetched, from) => {
                Err(if context.follows || !context.caught_up { E::OffsetNotAvailable } else { out_of_range(context) })
            }
            Some(_) => Ok(fetched),
            None => Err(E::UnknownTopicOrPartition),
        },
        Err(SegmentError::UnknownPartition) => Err(E::UnknownTopicOrPartition),
        Err(SegmentError::OffsetOutOfRange) if is_behind(&fetched, from) && !context.caught_up => {
            Err(E::OffsetNotAvailable)
        }
        Err(SegmentError::OffsetOutOfRange) => Err(out_of_range(context)),
        // The damage is logged once where it is found, not here: clients retry without a pause.
        Err(SegmentError::Damaged { .. }) => Err(errors::storage_error(ApiKey::Fetch, context.version)),
        Err(error @ SegmentError::Io { .. }) => {
            static UNREADABLE: LogThrottle = LogThrottle::new();
            if let Some(left_out) = UNREADABLE.allow() {
                tracing::error!(partition = ?fetched.partition, %error, left_out, "a fetch cannot read");
            }
            Err(errors::storage_error(ApiKey::Fetch, context.version))
        }
    }
}

/// Builds one partition of the response. With an error all offsets are −1, as in Kafka.
fn answer(requested: &PartitionParams, read: Result<PartitionRead, E>, context: &ResponseContext) -> PartitionAnswer {
    let (fetched, error) = match read {
        Ok(fetched) => (Some(fetched), None),
        Err(error) => (None, Some(error)),
    };
    let bounds = fetched.as_ref().and_then(|fetched| fetched.bounds);
    let high_watermark = bounds.map_or(-1, |bounds| bounds.high_watermark.0);
    let last_stable_offset = fetched.as_ref().map_or(-1, |fetched| fetched.last_stable_offset.0);
    let (batches, aborted) = fetched.map(|it| (it.fetched.result.unwrap_or_default(), it.aborted)).unwrap_or_default();
    if let Some(metrics) = requested.metrics.as_ref().filter(|_| batches.bytes > 0) {
        metrics.fetched_bytes.increment(batches.bytes as u64);
        metrics.fetched_records.increment(batches.records);
    }
    let not_leader = matches!(error, Some(E::NotLeaderOrFollower | E::FencedLeaderEpoch));
    let view = context.view.as_ref().filter(|view| not_leader && view.leader.0 >= 0);
    let (topic, index) = requested.named.clone();
    let preferred = match (error, context.way_back) {
        (None, _) => requested.redirect.filter(|_| context.redirects).map(|to| to.0),
        (Some(E::NotLeaderOrFollower), Some((leader, epoch))) if epoch == requested.wanted.leader_epoch => Some(leader),
        (Some(_), _) => None,
    };
    PartitionAnswer {
        topic,
        index,
        error: error.map_or(0, |error| errors::told(error, ApiKey::Fetch)),
        high_watermark,
        last_stable_offset,
        log_start_offset: bounds.map_or(-1, |bounds| bounds.log_start_offset.0),
        aborted: (context.isolation == Isolation::ReadCommitted).then_some(aborted),
        preferred_replica: preferred.unwrap_or(-1),
        leader: view.map(|view| (view.leader.0, view.leader_epoch)),
        batches,
    }
}
