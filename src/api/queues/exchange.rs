//! What ShareFetch and ShareAcknowledge share: the checks of a request, and the response that is built from them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut, Bytes};
use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages::{ApiKey, GroupId};
use kafka_protocol::protocol::StrBytes;

use crate::api::connection::share_sessions::SessionKey;
use crate::api::pieces::Pieces;
use crate::api::rules::access::Access;
use crate::api::view::{View, id};
use crate::api::{Api, Call, Caller, Close, Encoded, TopicRef, errors};
use crate::leader::request::Response;
use crate::leader::request::queues::{Ack, Acks, Acquired, QueueResponse, Step};
use crate::state::Machine;
use crate::types::acl::{Operation, ResourceType};
use crate::types::offset_map::push_merged;
use crate::types::{Refusal, TopicId, TopicPartition};

/// Clients repeat a refused request at once, so a refusal that names no other leader is delayed.
pub(super) const PAUSE: Duration = Duration::from_millis(100);
/// The first version of ShareAcknowledge whose response has the lock's duration.
const ACKNOWLEDGE_LOCK: i16 = 2;

/// The first offset, the last offset, and one type for all or one for each.
pub(super) type AckBatch<'a> = (i64, i64, &'a [i8]);

/// A topic's own id and its partition count.
type Found = Result<(TopicId, usize), E>;

/// One partition of the response.
#[derive(Default)]
pub(super) struct Part {
    pub error: Option<E>,
    ack_code: i16,
    pub batches: Vec<Bytes>,
    pub acquired: Acquired,
}

/// One request, until it is answered. Its partitions have the topic ids that clients see.
pub(super) struct Exchange {
    pub api: Api,
    pub caller: Arc<Caller>,
    key: ApiKey,
    version: i16,
    access: Option<Access>,
    /// The last topic that was looked up, by its public id.
    looked_up: Option<(TopicId, Found)>,
    pub parts: BTreeMap<TopicPartition, Part>,
    /// The acknowledgements for the leader. The keys stay until their results are known.
    acks: BTreeMap<TopicPartition, (TopicPartition, Acks)>,
    error: (i16, Option<String>),
    lock_ms: u64,
    /// Present if the response names another leader (KIP-951).
    view: Option<View>,
}

impl Exchange {
    pub fn new(call: &Call<'_>, key: ApiKey) -> Self {
        Self {
            api: call.api.clone(),
            caller: Arc::clone(call.caller),
            key,
            version: call.version,
            access: call.access(key),
            looked_up: None,
            parts: BTreeMap::new(),
            acks: BTreeMap::new(),
            error: (0, None),
            lock_ms: 0,
            view: None,
        }
    }

    /// Checks the ids, and Read on the group.
    pub fn session_key(
        &self,
        group: Option<&GroupId>,
        member: Option<&StrBytes>,
    ) -> Result<SessionKey, (E, &'static str)> {
        let ids = group.zip(member).filter(|(group, member)| !group.is_empty() && !member.is_empty());
        let (group, member) = ids.ok_or((E::InvalidRequest, "The group id or the member id is empty."))?;
        if self.access.as_ref().is_some_and(|access| !access.allows(Operation::Read, (ResourceType::Group, group))) {
            return Err((E::GroupAuthorizationFailed, "There is no right to Read the group."));
        }
        Ok((group.as_str().into(), member.as_str().into()))
    }

    /// Returns the response that refuses the whole request.
    pub fn fail(mut self, (error, message): (E, &str)) -> Encoded {
        self.error = (errors::told(error, self.key), Some(message.to_owned()));
        self.encode()
    }

    /// Checks Read on the topic, and returns the partition with the topic's own id.
    pub fn locate(&mut self, machine: &Machine, public: TopicPartition) -> Result<TopicPartition, E> {
        self.looked_up.take_if(|(id, _)| *id != public.topic);
        let find = || match TopicRef::Id(public.topic).resolve_for(machine, self.access.as_ref(), Operation::Read)? {
            Some(topic) if topic.is_being_restored() => Err(E::UnknownTopicOrPartition),
            Some(topic) => Ok((topic.id, topic.partitions.len())),
            None => Err(E::UnknownTopicId),
        };
        let (topic, count) = self.looked_up.get_or_insert_with(|| (public.topic, find())).1?;
        let exists = usize::try_from(public.partition).is_ok_and(|index| index < count);
        if exists { Ok(TopicPartition { topic, ..public }) } else { Err(E::UnknownTopicOrPartition) }
    }

    /// Adds a partition that the request names, with its acknowledgements.
    pub fn name<'a>(
        &mut self,
        machine: &Machine,
        public: TopicPartition,
        batches: impl ExactSizeIterator<Item = AckBatch<'a>>,
        may_renew: bool,
    ) {
        let is_refused = self.parts.entry(public).or_default().ack_code != 0;
        if is_refused || batches.len() == 0 && self.key == ApiKey::ShareFetch {
            return;
        }
        let earlier = self.acks.remove(&public).map(|(_, acks)| acks).unwrap_or_default();
        let acks = parse_acks(earlier, batches, may_renew).ok_or(E::InvalidRequest);
        match self.locate(machine, public).and_then(|own| Ok((own, acks?))) {
            Ok((_, acks)) if acks.is_empty() => {}
            Ok(checked) => drop(self.acks.insert(public, checked)),
            Err(error) => self.parts.entry(public).or_default().ack_code = errors::told(error, self.key),
        }
    }

    pub fn take_acks(&mut self) -> Vec<(TopicPartition, Acks)> {
        self.acks.values_mut().map(|(own, acks)| (*own, std::mem::take(acks))).collect()
    }

    /// Notes the leader's response, and returns what is to be done. `None` closes the connection.
    pub async fn follow(&mut self, response: Response, key: &SessionKey) -> Result<Step, Close> {
        match response {
            Response::Queue(QueueResponse::Session(status)) => {
                self.lock_ms = status.lock_ms;
                self.note_acks(status.acks.into_iter());
                Ok(status.step)
            }
            Response::Refused(refusal) => {
                self.refuse(refusal, key).await;
                Ok(Step::Done(Vec::new()))
            }
            _ => Err(Close::Internal),
        }
    }

    fn note_acks(&mut self, results: impl Iterator<Item = Result<(), Refusal>>) {
        for (public, result) in std::mem::take(&mut self.acks).into_keys().zip(results) {
            if let Err(refusal) = result {
                self.parts.entry(public).or_default().ack_code =
                    errors::code(refusal, self.key, self.version, &self.caller);
            }
        }
    }

    /// Java throws on most errors of a fetched partition, so a transient refusal becomes one of two that it retries.
    async fn refuse(&mut self, refusal: Refusal, key: &SessionKey) {
        let is_kept = refusal == Refusal::InvalidShareSessionEpoch;
        let of_session = if is_kept { None } else { self.api.share_sessions.take(key) };
        if self.key == ApiKey::ShareFetch {
            of_session.into_iter().flatten().for_each(|public| _ = self.parts.entry(public).or_default());
        }
        if !refusal.is_of_the_moment() || self.parts.is_empty() {
            let refusal = if refusal.is_of_the_moment() { Refusal::ShareSessionNotFound } else { refusal };
            self.error = (errors::code(refusal, self.key, self.version, &self.caller), Some(refusal.to_string()));
            if refusal == Refusal::ShareSessionLimitReached {
                tokio::time::sleep(PAUSE).await;
            }
            return;
        }
        self.note_acks(std::iter::repeat(Err(refusal)));
        let is_leader = matches!(refusal, Refusal::Overloaded | Refusal::StorageError);
        let error = if is_leader { E::KafkaStorageError } else { E::NotLeaderOrFollower };
        self.parts.values_mut().for_each(|part| part.error = Some(error));
        if !is_leader && self.api.names_leaders() {
            self.api.cluster.led().await;
            let me = id(self.api.cluster.status().node_id);
            self.view = Some(self.api.cluster.view()).filter(|view| view.leader().is_some() && view.leader != me);
        }
        if self.view.is_none() {
            tokio::time::sleep(PAUSE).await;
        }
    }

    pub fn encode(&self) -> Encoded {
        let mut out = Pieces::new(true);
        out.head.put_i32(0); // throttle time
        out.head.put_i16(self.error.0);
        out.nullable(self.error.1.as_deref());
        if self.key == ApiKey::ShareFetch || self.version >= ACKNOWLEDGE_LOCK {
            out.head.put_i32(self.lock_ms as i32);
        }
        let parts: Vec<_> = self.parts.iter().filter(|_| self.error.0 == 0).collect();
        out.array(parts.chunk_by(|one, next| one.0.topic == next.0.topic), |out, topic| {
            out.head.put_slice(&topic[0].0.topic.0);
            out.array(topic.iter(), |out, (of, part)| self.encode_part(out, of.partition, part));
            out.no_tagged_fields();
        });
        out.array(self.view.iter().filter_map(View::leader), |out, leader| {
            out.head.put_i32(id(leader.node_id).0);
            out.string(&leader.host);
            out.head.put_i32(leader.port.into());
            out.nullable(leader.rack.as_deref());
            out.no_tagged_fields();
        });
        out.no_tagged_fields();
        out.finish()
    }

    fn encode_part(&self, out: &mut Pieces, index: i32, part: &Part) {
        let is_fetch = self.key == ApiKey::ShareFetch;
        out.head.put_i32(index);
        if is_fetch {
            super::put_error(out, part.error.map_or(0, |error| errors::told(error, self.key)));
        }
        super::put_error(out, part.ack_code);
        let (leader, epoch) = self.view.as_ref().map_or((-1, -1), |view| (view.leader.0, view.leader_epoch));
        out.head.put_i32(leader);
        out.head.put_i32(epoch);
        out.no_tagged_fields();
        if is_fetch {
            out.count(part.batches.iter().map(Bytes::len).sum());
            part.batches.iter().for_each(|batch| out.piece(&batch.clone().into()));
            out.array(part.acquired.iter(), |out, (offsets, deliveries)| {
                out.head.put_i64(offsets.start);
                out.head.put_i64(offsets.end - 1);
                out.head.put_i16(i16::try_from(*deliveries).unwrap_or(i16::MAX));
                out.no_tagged_fields();
            });
        }
        out.no_tagged_fields();
    }
}

/// Appends batches of acknowledgements. Returns `None` if they overlap, descend or have an unknown type.
fn parse_acks<'a>(mut acks: Acks, batches: impl Iterator<Item = AckBatch<'a>>, may_renew: bool) -> Option<Acks> {
    const TYPES: [Ack; 5] = [Ack::Gap, Ack::Accept, Ack::Release, Ack::Reject, Ack::Renew];
    let ack = |code: i8| TYPES.get(usize::try_from(code).ok()?).copied().filter(|ack| may_renew || *ack != Ack::Renew);
    for (first, last, types) in batches {
        let is_ascending = acks.last().map_or(0, |(earlier, _)| earlier.end) <= first && first <= last;
        let end = last.checked_add(1).filter(|_| is_ascending)?;
        match types {
            [of_all] => push_merged(&mut acks, first..end, ack(*of_all)?),
            _ if end - first != types.len() as i64 => return None,
            _ => {
                for (offset, code) in (first..end).zip(types) {
                    push_merged(&mut acks, offset..offset + 1, ack(*code)?);
                }
            }
        }
    }
    Some(acks)
}
