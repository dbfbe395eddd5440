//! The registry's requests to the leader: where its topic ends, the creation of that topic, and conditional appends.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{CreateTopicsRequest, ListOffsetsRequest, TopicName};
use tokio::sync::{MappedMutexGuard, Mutex, MutexGuard, Notify};
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

use super::follow::{Views, topic_id};
use super::marks;
use crate::api::topics::list_offsets::TOPIC_ID_TAG;
use crate::api::{Api, Caller, Session};
use crate::http::atomic;
use crate::registry::{Code, Error, Record, TOPIC, View};
use crate::state::Machine;
use crate::state::command::FeatureLevel;
use crate::types::acl::REGISTRY_PRINCIPAL;
use crate::types::atomic::{AtMost, Blob, REGISTRY_BODY_HASH, WireCondition, WireRecord, WireRequest, WireResponse};
use crate::types::{TopicId, TopicPartition};

/// The first versions with tagged fields.
const LIST_OFFSETS_VERSION: i16 = 6;
const CREATE_TOPICS_VERSION: i16 = 5;
/// After this long the leader is asked again: it may have changed, or the topic may have been replaced.
const ROUND: Duration = Duration::from_secs(2);
const PAUSE: Duration = Duration::from_millis(20);
/// A new cluster reaches its feature level just after its first election.
const LEVEL_WITHIN: Duration = Duration::from_secs(2);
/// A node that has written for this long without a break takes one. The leader would otherwise win every race.
const TURN: Duration = Duration::from_secs(1);
/// A break lasts as long as this many writes, so that it is enough on slow disks and links too.
const BREAK_WRITES: u32 = 10;
const BREAK_MIN: Duration = Duration::from_millis(50);

/// The topic as the leader has it.
#[derive(Clone, Copy)]
enum Target {
    Absent,
    /// A leader of an earlier release names no id.
    Ends(Option<TopicId>, i64),
}

pub(super) enum Appended {
    Written,
    /// Nothing was written, because the topic has changed.
    Overtaken,
    /// Nothing was written, because the topic had to be created first.
    TopicCreated,
}

#[derive(Default)]
struct Asker {
    session: Option<Session>,
    /// When the last answered question was sent, and its answer.
    last: Option<(Instant, Target)>,
}

/// The right to have a write in flight.
pub(super) struct Writer {
    session: Session,
    turn_began: Instant,
    /// When a break after the last write would end.
    rested: Instant,
}

pub(super) struct Store {
    pub views: Views,
    /// Tells the follower that a request waits for the topic.
    pub wanted: Notify,
    asker: Mutex<Asker>,
    writer: Mutex<Option<Writer>>,
}

fn session(api: &Api) -> Session {
    Session::new(api, REGISTRY_PRINCIPAL.into(), Caller::this_node().host)
}

fn unavailable(reason: &str) -> Error {
    Code::Unavailable.with(format!("The registry is unavailable: {reason}."))
}

impl Store {
    pub fn new(views: Views) -> Self {
        Self { views, wanted: Notify::new(), asker: Mutex::default(), writer: Mutex::default() }
    }

    /// Returns this node's view, which may lack the latest writes.
    pub fn local(&self, api: &Api) -> Option<Arc<View>> {
        let view = self.views.borrow().clone();
        view.filter(|view| view.topic == topic_id(api))
    }

    /// Returns a view with every write that was acknowledged before this call.
    pub async fn current(&self, api: &Api, deadline: Instant) -> Result<Arc<View>, Error> {
        let mut reason = "other requests came first for 10 s";
        while Instant::now() < deadline {
            match timeout_at(deadline, self.target(api)).await.ok().flatten() {
                Some(Target::Absent) => return Ok(Arc::default()),
                Some(Target::Ends(topic, end)) => match timeout(ROUND, self.reach(topic, end)).await {
                    Ok(view) => return Ok(view),
                    Err(_) => reason = "this node is still reading the schemas",
                },
                None => reason = "no leader has answered for 10 s, or the leader is not upgraded yet",
            }
            sleep(PAUSE).await;
        }
        Err(unavailable(reason))
    }

    async fn reach(&self, topic: Option<TopicId>, end: i64) -> Arc<View> {
        let is_enough =
            |view: &Arc<View>| view.topic.is_some() && view.topic == topic.or(view.topic) && view.end >= end;
        let mut views = self.views.subscribe();
        loop {
            if let Some(view) = views.borrow_and_update().clone().filter(is_enough) {
                return view;
            }
            self.wanted.notify_one();
            _ = timeout(PAUSE, views.changed()).await;
        }
    }

    /// Asks the leader. Requests that arrive meanwhile share the next question.
    async fn target(&self, api: &Api) -> Option<Target> {
        let arrived = Instant::now();
        let mut asker = self.asker.lock().await;
        if asker.last.is_none_or(|(sent, _)| sent <= arrived) {
            let sent = Instant::now();
            let target = timeout(ROUND, ask(asker.session.get_or_insert_with(|| session(api)))).await.ok()??;
            asker.last = Some((sent, target));
        }
        asker.last.map(|(_, target)| target)
    }

    /// Waits until this node has no other write in flight.
    pub async fn writer(&self, api: &Api) -> MappedMutexGuard<'_, Writer> {
        let first = || Writer { session: session(api), turn_began: Instant::now(), rested: Instant::now() };
        let mut writer = MutexGuard::map(self.writer.lock().await, |own| own.get_or_insert_with(first));
        if writer.rested <= Instant::now() {
            writer.turn_began = Instant::now();
        } else if writer.turn_began.elapsed() >= TURN {
            sleep_until(writer.rested).await;
            writer.turn_began = Instant::now();
        }
        writer
    }

    /// Appends records as one entry, if the topic ends where the view does.
    pub async fn append(
        &self,
        api: &Api,
        Writer { session, rested, .. }: &mut Writer,
        view: &View,
        records: &[Record],
        deadline: Instant,
    ) -> Result<Appended, Error> {
        check_writable(&api.log.state())?;
        if view.topic.is_none() {
            return create(session).await.map(|()| Appended::TopicCreated);
        } else if view.topic != topic_id(api) {
            return Ok(Appended::Overtaken);
        }
        let first = view.topic.map(|topic| TopicPartition { topic, partition: 0 });
        if first.is_some_and(|of| api.log.read(|machine| machine.open().first_offset(of).is_some())) {
            return Err(unavailable(&format!("a producer has an open transaction in the topic {TOPIC}")));
        }
        let mut after = view.clone();
        for record in records {
            // The follower reports what is unusual.
            _ = after.apply(after.end, &record.key, record.value.as_deref());
        }
        loop {
            match timeout(ROUND, marks::mark_write(api, &after)).await {
                Ok(Ok(())) => break,
                _ if Instant::now() < deadline => sleep(PAUSE).await,
                Ok(Err(reason)) => return Err(unavailable(&reason)),
                Err(_) => return Err(unavailable("no leader has answered for 10 s")),
            }
        }
        let frame = atomic::frame(session, &request(view.end, records), records.iter().map(Record::bytes).sum());
        let sent = Instant::now();
        match atomic::decide(session, &frame, true).await {
            WireResponse::Written { .. } => {
                *rested = Instant::now() + (BREAK_WRITES * sent.elapsed()).clamp(BREAK_MIN, TURN);
                self.advance(after);
                Ok(Appended::Written)
            }
            WireResponse::Unmet { .. } | WireResponse::NotOpen(_) | WireResponse::KeyReused => Ok(Appended::Overtaken),
            WireResponse::Refused { code, message, .. } => Err(refused(code, &message)),
            WireResponse::Unavailable(reason) => Err(unavailable(&reason)),
            WireResponse::NoLeader => Err(unavailable("no leader has answered for 10 s")),
            WireResponse::Unknown => {
                Err(Code::OutcomeUnknown.with("The change may have been written; repeat the request."))
            }
        }
    }

    /// Shows the view after a write at once. A follower's replica gets the records some milliseconds later.
    fn advance(&self, view: View) {
        self.views.send_if_modified(|shown| {
            let is_newer = shown.as_ref().is_some_and(|shown| shown.topic == view.topic && shown.end < view.end);
            is_newer && shown.replace(Arc::new(view)).is_some()
        });
    }
}

/// Waits briefly for the feature level that a write needs.
pub(super) async fn await_level(api: &Api, level: FeatureLevel, deadline: Instant) -> Result<(), Error> {
    let deadline = deadline.min(Instant::now() + LEVEL_WITHIN);
    while api.log.read(|machine| machine.feature_level() < level) {
        if Instant::now() >= deadline {
            return Err(unavailable(&format!("this write needs feature level {level}, so upgrade every node")));
        }
        sleep(PAUSE).await;
    }
    Ok(())
}

async fn ask(session: &mut Session) -> Option<Target> {
    let latest = ListOffsetsPartition::default().with_timestamp(-1);
    let topic = ListOffsetsTopic::default().with_name(TopicName(TOPIC.into())).with_partitions(vec![latest]);
    let topic = topic.with_unknown_tagged_field(TOPIC_ID_TAG, Bytes::new());
    let request = ListOffsetsRequest::default().with_replica_id((-1).into()).with_topics(vec![topic]);
    // The view has committed records only, so it cannot pass an open transaction.
    let frame = session.frame(&request.with_isolation_level(1), LIST_OFFSETS_VERSION);
    let topic = session.ask::<ListOffsetsRequest>(&frame).await.ok()?.topics.pop()?;
    let id = topic.unknown_tagged_fields.get(&TOPIC_ID_TAG).map(|field| postcard::from_bytes::<Option<TopicId>>(field));
    let partition = topic.partitions.first()?;
    match (E::try_from_code(partition.error_code), id.transpose().ok()?) {
        (_, Some(None)) | (Some(E::UnknownTopicOrPartition), None) => Some(Target::Absent),
        (None, id) => Some(Target::Ends(id.flatten(), partition.offset)),
        _ => None,
    }
}

/// Fails if another registry or the link writes the topic, or if the topic could lose schemas.
pub(super) fn check_writable(machine: &Machine) -> Result<(), Error> {
    if machine.is_linked_topic(TOPIC) {
        let message = "The link copies this registry from another cluster. Write there, or promote the link.";
        return Err(Code::NotPermitted.with(message.to_owned()));
    }
    if let Some(name) = machine.external_registry() {
        let message = format!("An external schema registry runs in the group {name:?}. Write there, or stop it.");
        return Err(Code::NotPermitted.with(message));
    }
    let remedy = match machine.topics().named(TOPIC) {
        Some(topic) if topic.partitions.len() != 1 => {
            "must have one partition. Save its records, delete it, and create it with one"
        }
        Some(topic) if !topic.settings.compact || topic.settings.delete => {
            "would lose schemas. Set its cleanup.policy to compact"
        }
        _ => return Ok(()),
    };
    Err(Code::StoreError.with(format!("The topic {TOPIC} {remedy}.")))
}

async fn create(session: &mut Session) -> Result<(), Error> {
    let compact = CreatableTopicConfig::default().with_name("cleanup.policy".into()).with_value(Some("compact".into()));
    let topic = CreatableTopic::default().with_name(TopicName(TOPIC.into())).with_configs(vec![compact]);
    let request =
        CreateTopicsRequest::default().with_topics(vec![topic.with_num_partitions(1).with_replication_factor(-1)]);
    let frame = session.frame(&request, CREATE_TOPICS_VERSION);
    let result = session.ask::<CreateTopicsRequest>(&frame).await.ok().and_then(|mut it| it.topics.pop());
    match result.map(|result| (E::try_from_code(result.error_code), result)) {
        Some((None | Some(E::TopicAlreadyExists), _)) => {}
        Some((Some(error), result)) if !error.is_retriable() => {
            return Err(refused(error.code(), result.error_message.as_deref().unwrap_or_default()));
        }
        // The caller asks the leader whether the topic exists.
        _ => sleep(PAUSE).await,
    }
    Ok(())
}

fn request(end_offset: i64, records: &[Record]) -> WireRequest<'_> {
    let records = records.iter().map(|record| WireRecord {
        topic: TOPIC.into(),
        partition: Some(0),
        timestamp: None,
        key: Some(Blob(record.key.as_slice().into())),
        value: record.value.as_deref().map(|value| Blob(value.into())),
        // Their count.
        headers: Blob((&[0]).into()),
    });
    WireRequest {
        // A key lets the write be repeated across a change of the leader.
        key: Some((uuid::Uuid::new_v4().to_string(), REGISTRY_BODY_HASH)),
        records: AtMost(records.collect()),
        offsets: AtMost::default(),
        acks: AtMost::default(),
        conditions: AtMost(vec![WireCondition { topic: TOPIC.into(), partition: 0, end_offset }]),
    }
}

fn refused(code: i16, message: &str) -> Error {
    let message = format!("The topic {TOPIC} cannot be written: {message}");
    match E::try_from_code(code) {
        Some(E::TopicAuthorizationFailed) => unavailable("the leader is not upgraded yet"),
        Some(E::MessageTooLarge) => Code::TooLarge.with(message),
        Some(error) if error.is_retriable() => Code::Unavailable.with(message),
        _ => Code::StoreError.with(message),
    }
}
