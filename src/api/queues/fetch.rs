//! ShareFetch (key 78), versions 1–2. Version 2 adds a strict limit on records (KIP-1206), and renewals (KIP-1222).
//!
//! The leader says which offsets to read, and locks them once they are read (`leader/queues`). The response has the
//! partitions that the request names, and those of the session with records or an error.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use futures_util::FutureExt;
use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages::{ApiKey, ShareFetchRequest};
use uuid::Uuid;

use super::exchange::{Exchange, PAUSE};
use super::records::{self, Limits};
use crate::api::connection::share_sessions::SessionKey;
use crate::api::connection::throttle::{SHARE_FETCH_SECONDS_MAX, fetch_bytes_max};
use crate::api::context::{decided, refused};
use crate::api::{Answer, Api, Call, Malformed, Reply};
use crate::config::limits::FETCH_WAIT_MS_MAX;
use crate::leader::request::queues::{CLOSES, OPENS, QueueRequest, SessionRequest, ShareFetch, ShareRequest, Step};
use crate::leader::request::{Request, Response};
use crate::state::Machine;
use crate::types::settings::group::{GroupDefaults, OffsetReset};
use crate::types::trees::CollectTree;
use crate::types::{Refusal, TopicId, TopicPartition};

/// The most bytes of a response, unless its only batch is larger. They are all in memory.
const BYTES_MAX: usize = 16 << 20;
/// The ShareAcquireMode that makes MaxRecords strict.
const RECORD_LIMIT: u8 = 1;

/// Answers ShareFetch.
pub fn handle(call: Call<'_>) -> Result<Reply, Malformed> {
    let request: ShareFetchRequest = call.decode("ShareFetch")?;
    let (mode, is_renewal) = (request.share_acquire_mode.cast_unsigned(), request.is_renew_ack);
    let mut exchange = Exchange::new(&call, ApiKey::ShareFetch);
    let key = exchange.session_key(request.group_id.as_ref(), request.member_id.as_ref());
    let key = match key.and_then(|key| check(&request, mode, is_renewal).map(|()| key)) {
        Ok(key) => key,
        Err(fault) => return Ok(Reply::Now(exchange.fail(fault))),
    };
    let (epoch, known) = (request.share_session_epoch, call.api.share_sessions.take(&key));
    let session = if [OPENS, CLOSES].contains(&epoch) { Some(BTreeSet::new()) } else { known };
    let refusal = call.leadership_refusal().or(session.is_none().then_some(Refusal::ShareSessionNotFound));
    let mut session = session.unwrap_or_default();
    let (partitions, unlocated) = call.api.log.read(|machine| {
        update_session(&mut exchange, machine, (&request, is_renewal), &mut session);
        let mut partitions = readable(&mut exchange, machine, &key.0, &mut session);
        // As in Kafka, a fetch for no bytes does not even get one batch.
        if request.max_bytes <= 0 && !is_renewal {
            partitions.clear();
        }
        let unlocated = unlocated(machine, &key.0, &partitions);
        (partitions, unlocated)
    });
    if epoch != CLOSES {
        call.api.share_sessions.keep(&call.api.log, call.caller.connection, key.clone(), session);
    }
    let number = |given: i32| u64::try_from(given).unwrap_or(0);
    let wait_ms_max = if partitions.is_empty() { PAUSE.as_millis() as i32 } else { FETCH_WAIT_MS_MAX };
    let (wait_ms, records_max) = (number(request.max_wait_ms.min(wait_ms_max)), number(request.max_records));
    let fitting = call.api.response_bytes_max(call.caller, Instant::now());
    let fitting = fitting.max(number(request.min_bytes) as usize);
    let allowed = fetch_bytes_max(call.api, call.caller, SHARE_FETCH_SECONDS_MAX);
    let bytes_max = (number(request.max_bytes) as usize).min(BYTES_MAX).min(allowed).min(fitting);
    let limits = Limits { bytes_min: bytes_max.min(number(request.min_bytes) as usize), bytes_max, records_max };
    let ((group, member), acks) = (key.clone(), exchange.take_acks());
    let first = move |located| -> Request {
        let fetch =
            Some(ShareFetch { partitions, located, wait_ms, records_max, is_limit_strict: mode == RECORD_LIMIT });
        QueueRequest::Group(group, ShareRequest::Session(SessionRequest { member, epoch, acks, fetch })).into()
    };
    let response = match (refusal, unlocated) {
        (Some(refusal), _) => refused(refusal).boxed(),
        (None, None) => call.submit(first(BTreeMap::new())).boxed(),
        (None, Some(unlocated)) => {
            let (api, caller) = (call.api.clone(), exchange.caller.clone());
            async move { api.log.submit(caller, first(locate(&api, unlocated).await)).await }.boxed()
        }
    };
    Ok(Reply::later(async move { run(exchange, key, limits, decided(response).await?).await }))
}

fn check(request: &ShareFetchRequest, mode: u8, is_renewal: bool) -> Result<(), (E, &'static str)> {
    let mut named = request.topics.iter().flat_map(|topic| &topic.partitions);
    let limits = [request.max_wait_ms, request.min_bytes, request.max_bytes, request.max_records];
    let fault = if request.share_session_epoch == OPENS && named.any(|it| !it.acknowledgement_batches.is_empty()) {
        "The request that opens a share session cannot acknowledge."
    } else if is_renewal && limits != [0; 4] {
        "A request that renews locks cannot wait or fetch."
    } else if mode > RECORD_LIMIT {
        "The acquire mode is unknown."
    } else {
        return Ok(());
    };
    Err((E::InvalidRequest, fault))
}

/// Adds the partitions that the request names, and then removes those that it forgets.
fn update_session(
    exchange: &mut Exchange,
    machine: &Machine,
    (request, is_renewal): (&ShareFetchRequest, bool),
    session: &mut BTreeSet<TopicPartition>,
) {
    let public = |id: Uuid, partition| TopicPartition { topic: TopicId(id.into_bytes()), partition };
    for topic in &request.topics {
        for part in &topic.partitions {
            let (of, batches) = (public(topic.topic_id, part.partition_index), part.acknowledgement_batches.iter());
            exchange.name(
                machine,
                of,
                batches.map(|it| (it.first_offset, it.last_offset, &it.acknowledge_types[..])),
                is_renewal,
            );
            session.insert(of);
        }
    }
    for topic in &request.forgotten_topics_data {
        topic.partitions.iter().for_each(|index| _ = session.remove(&public(topic.topic_id, *index)));
    }
}

/// Returns the session's partitions that may be read, and notes the errors of the others.
fn readable(
    exchange: &mut Exchange,
    machine: &Machine,
    group: &str,
    session: &mut BTreeSet<TopicPartition>,
) -> Vec<TopicPartition> {
    /// A restore can bring a topic id back. But the leader bounds only the partitions that it is given.
    const UNREADABLE_MAX: usize = 4_096;
    let groups = machine.share_groups();
    let has_room = |of| !groups.is_full() || groups.get(group).is_some_and(|it| it.queue(of).is_some());
    let (mut partitions, mut unreadable) = (Vec::with_capacity(session.len()), 0);
    session.retain(|public| {
        let error = match exchange.locate(machine, *public) {
            Ok(own) => {
                partitions.push(own);
                if has_room(own) { return true } else { E::KafkaStorageError }
            }
            Err(error) => error,
        };
        exchange.parts.entry(*public).or_default().error = Some(error);
        unreadable += 1;
        unreadable <= UNREADABLE_MAX || error == E::KafkaStorageError
    });
    partitions.sort_unstable();
    partitions.dedup();
    partitions
}

/// Under `by_duration`, returns that duration, and each partition that lacks a queue with its log end.
fn unlocated(
    machine: &Machine,
    group: &str,
    partitions: &[TopicPartition],
) -> Option<(i64, Vec<(TopicPartition, i64)>)> {
    let group = machine.share_groups().get(group)?;
    let missing = partitions.iter().filter(|of| group.queue(**of).is_none());
    let ends: Vec<_> = missing.filter_map(|of| Some((*of, machine.topics().partition(*of)?.next_offset.0))).collect();
    // No broker setting has a part in this one.
    match (!ends.is_empty()).then(|| GroupDefaults::default().share(&group.configs).reset)? {
        OffsetReset::ByDuration(ms) => Some((ms, ends)),
        OffsetReset::Earliest | OffsetReset::Latest => None,
    }
}

/// Finds the first offsets of that age. A partition that cannot be read is left to the next fetch.
async fn locate(api: &Api, (age_ms, ends): (i64, Vec<(TopicPartition, i64)>)) -> BTreeMap<TopicPartition, i64> {
    let (segments, since_ms) = (api.reader.segments().clone(), api.log.now().wall_ms.saturating_sub(age_ms).max(0));
    let one = move |(of, end)| {
        let found = segments.offset_for_timestamp(of, segments.visible()?, since_ms).ok()?;
        Some((of, found.map_or(end, |(_, offset)| offset.0)))
    };
    tokio::task::spawn_blocking(move || ends.into_iter().filter_map(one).collect_tree()).await.unwrap_or_default()
}

/// Reads what the leader asks for, until it ends the fetch.
async fn run(mut exchange: Exchange, key: SessionKey, limits: Limits, mut response: Response) -> Answer {
    let mut batches = BTreeMap::new();
    loop {
        let claims = match exchange.follow(response, &key).await? {
            Step::Read(claims) => claims,
            Step::Done(acquired) => {
                records::deliver(&mut exchange, acquired, batches);
                let (reading, now) = (exchange.api.reading.clone(), Instant::now());
                let (encoded, mut state) = (exchange.encode(), reading.state());
                state.new_bytes += encoded.iter().map(|piece| piece.len()).sum::<usize>();
                // Only the leader serves share groups.
                state.limit_to(1, now);
                return Ok(encoded);
            }
        };
        let read;
        (read, batches) = records::read(&mut exchange, claims, limits).await;
        let acquire = QueueRequest::Group(key.0.clone(), ShareRequest::Acquire(read));
        response = decided(exchange.api.log.submit(exchange.caller.clone(), acquire.into())).await?;
    }
}
