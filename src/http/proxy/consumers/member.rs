//! A member of a consumer group under KIP-848, with its positions.
//!
//! It gives a partition up as soon as a heartbeat says so, without waiting for its HTTP client. So an idle instance
//! delays no rebalance, and the next owner reads again what was not committed.

use std::collections::BTreeMap;
use std::time::Duration;

use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages::consumer_group_heartbeat_request::TopicPartitions;
use kafka_protocol::messages::consumer_group_heartbeat_response::Assignment;
use kafka_protocol::messages::{ConsumerGroupHeartbeatRequest, GroupId, OffsetCommitRequest, TopicName};
use kafka_protocol::protocol::StrBytes;
use tokio::time::Instant;
use uuid::Uuid;

use super::offsets::{self, Offsets, Place};
use crate::api::{Api, Session};
use crate::http::proxy::cursor::Cursor;
use crate::http::proxy::errors::{bad_parameter, of_kafka, settled};
use crate::http::reply::Failure;
use crate::types::TopicId;
use crate::types::trees::CollectTree;

/// The first version in which a member chooses its id, so that a repeated join adds no second member.
const VERSION: i16 = 1;
/// The member epochs that mean join and leave.
const JOINS: i32 = 0;
const LEAVES: i32 = -1;
const REBALANCE_TIMEOUT_MS: i32 = 60_000;
/// The pause after a heartbeat that has failed.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// ListOffsets' timestamps for the start and the end of a partition.
const EARLIEST: i64 = -2;
const LATEST: i64 = -1;

/// The value of `auto.offset.reset`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Reset {
    Earliest,
    Latest,
    None,
}

/// Where a partition is read next.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Position {
    /// At the committed offset, which is still to be fetched.
    Committed,
    /// Where `auto.offset.reset` says.
    Reset,
    At(i64),
}

/// A topic's id and a partition. By name, a position could pass to a new topic that replaces a deleted one.
type Owned = (Uuid, i32);

/// The positions that one round of a poll starts from.
pub(super) struct Reading {
    pub cursors: Vec<Cursor>,
    /// Whether every assigned partition has a cursor.
    pub is_complete: bool,
    /// The partition of each cursor, and its first offset.
    starts: Vec<(Owned, i64)>,
}

pub(super) struct Member {
    api: Api,
    session: Session,
    group: GroupId,
    id: StrBytes,
    epoch: i32,
    /// The subscription. Without one it is not in the group.
    topics: Vec<TopicName>,
    reset: Reset,
    positions: BTreeMap<Owned, Position>,
    /// The next poll begins after this partition, so that a busy one starves no other.
    last: Owned,
    next_heartbeat: Instant,
    /// Whether the last heartbeat was accepted. If not, the partitions may have other owners.
    is_confirmed: bool,
}

impl Member {
    pub fn new(api: &Api, session: Session, group: GroupId, name: &str, reset: Reset) -> Self {
        Self {
            api: api.clone(),
            session,
            group,
            id: format!("{name}-{}", Uuid::new_v4()).into(),
            epoch: JOINS,
            topics: Vec::new(),
            reset,
            positions: BTreeMap::new(),
            last: Owned::default(),
            next_heartbeat: Instant::now(),
            is_confirmed: false,
        }
    }

    pub fn topics(&self) -> &[TopicName] {
        &self.topics
    }

    /// Replaces the subscription. If that is refused, the earlier one stays.
    pub async fn subscribe(&mut self, topics: Vec<TopicName>) -> Result<(), Failure> {
        if topics.is_empty() {
            self.leave().await;
            return Ok(());
        }
        let before = std::mem::replace(&mut self.topics, topics);
        self.heartbeat().await.inspect_err(|_| self.topics = before)
    }

    /// Leaves the group. If the leader does not learn that, the session timeout removes the member.
    pub async fn leave(&mut self) {
        self.topics.clear();
        self.positions.clear();
        if std::mem::replace(&mut self.epoch, JOINS) != JOINS {
            let request = self.request().with_member_epoch(LEAVES);
            drop(settled(&mut self.session, (request, VERSION), |response| response.error_code).await);
        }
    }

    /// Sends a heartbeat if one is due, and returns when the next is. A poll reports a failure.
    pub async fn keep_alive(&mut self) -> Option<Instant> {
        if self.topics.is_empty() {
            return None;
        }
        if self.next_heartbeat <= Instant::now()
            && let Err(failure) = self.heartbeat().await
        {
            tracing::debug!(group = ?self.group, member = ?self.id, ?failure, "a consumer instance's heartbeat failed");
            self.next_heartbeat = Instant::now() + RETRY_AFTER;
        }
        Some(self.next_heartbeat)
    }

    /// Returns a heartbeat with all fields, whose response therefore has the whole assignment.
    fn request(&self) -> ConsumerGroupHeartbeatRequest {
        let owned: Vec<Owned> = self.positions.keys().copied().collect();
        let topic = |of: &[Owned]| {
            TopicPartitions::default().with_topic_id(of[0].0).with_partitions(of.iter().map(|it| it.1).collect())
        };
        ConsumerGroupHeartbeatRequest::default()
            .with_group_id(self.group.clone())
            .with_member_id(self.id.clone())
            .with_member_epoch(self.epoch)
            .with_rebalance_timeout_ms(REBALANCE_TIMEOUT_MS)
            .with_subscribed_topic_names(Some(self.topics.clone()))
            .with_topic_partitions(Some(owned.chunk_by(|a, b| a.0 == b.0).map(topic).collect()))
    }

    /// Sends heartbeats until the leader knows that the member has taken its assignment.
    async fn heartbeat(&mut self) -> Result<(), Failure> {
        self.is_confirmed = false;
        while !self.is_confirmed {
            let request = self.request();
            let response = settled(&mut self.session, (request, VERSION), |response| response.error_code).await?;
            match E::try_from_code(response.error_code) {
                None => {
                    let interval = Duration::from_millis(response.heartbeat_interval_ms.unsigned_abs().into());
                    (self.epoch, self.next_heartbeat) = (response.member_epoch, Instant::now() + interval);
                    self.is_confirmed = !response.assignment.is_some_and(|assignment| self.assign(&assignment));
                }
                Some(E::UnknownMemberId | E::FencedMemberEpoch) if self.epoch != JOINS => {
                    self.epoch = JOINS;
                    self.positions.clear();
                }
                Some(error) => return Err(of_kafka(error, &format!("group {}", self.group.as_str()))),
            }
        }
        // The end is that of now, not of the first poll. After a failure, that poll tries again.
        if self.reset == Reset::Latest {
            drop(self.find_positions().await);
        }
        Ok(())
    }

    /// Takes an assignment, and returns whether it is a new one.
    fn assign(&mut self, assignment: &Assignment) -> bool {
        let before = std::mem::take(&mut self.positions);
        for topic in &assignment.topic_partitions {
            let owned = topic.partitions.iter().map(|partition| (topic.topic_id, *partition));
            self.positions.extend(owned.map(|it| (it, before.get(&it).copied().unwrap_or(Position::Committed))));
        }
        self.positions != before
    }

    /// Returns the assigned partitions whose topics this node knows.
    fn named(&self) -> Vec<(Owned, Place, Position)> {
        let topics = self.api.log.read(|machine| machine.topics().clone());
        let named = self.positions.iter().filter_map(|(owned, position)| {
            let name = topics.readable_by_public_id(TopicId(owned.0.into_bytes()))?.name.clone();
            Some((*owned, (TopicName(name.into()), owned.1), *position))
        });
        named.collect()
    }

    pub fn places(&self) -> Vec<Place> {
        self.named().into_iter().map(|(_, place, _)| place).collect()
    }

    fn waiting_for(&self, wanted: Position) -> Option<(Vec<Owned>, Vec<Place>)> {
        let waiting = || self.named().into_iter().filter(|it| it.2 == wanted).map(|it| (it.0, it.1)).unzip();
        self.positions.values().any(|position| *position == wanted).then(waiting)
    }

    /// Finds the offsets of the partitions that have none. One with a retriable error stays without.
    async fn find_positions(&mut self) -> Result<(), Failure> {
        if let Some((owned, places)) = self.waiting_for(Position::Committed) {
            let found = offsets::committed(&mut self.session, &self.group, &places, true).await?;
            for (owned, place) in owned.into_iter().zip(&places) {
                match usable(&found, place)? {
                    Some((offset @ 0.., _)) => self.positions.insert(owned, Position::At(*offset)),
                    Some(_) if self.reset == Reset::None => {
                        let why = "has no committed offset, and auto.offset.reset is none";
                        return Err(bad_parameter(format!("{}-{} {why}", place.0.as_str(), place.1)));
                    }
                    Some(_) => self.positions.insert(owned, Position::Reset),
                    None => continue,
                };
            }
        }
        if let Some((owned, places)) = self.waiting_for(Position::Reset) {
            let timestamp = if self.reset == Reset::Latest { LATEST } else { EARLIEST };
            let found = offsets::listed(&mut self.session, &places, timestamp).await?;
            for (owned, place) in owned.into_iter().zip(&places) {
                self.positions.extend(usable(&found, place)?.map(|offset| (owned, Position::At(*offset))));
            }
        }
        Ok(())
    }

    /// Returns the cursors for one round of a poll.
    pub async fn begin_reading(&mut self) -> Result<Reading, Failure> {
        if !self.topics.is_empty() && (!self.is_confirmed || self.next_heartbeat <= Instant::now()) {
            self.heartbeat().await?;
        }
        self.find_positions().await?;
        let (mut named, mut cursors, mut starts) = (self.named(), Vec::new(), Vec::new());
        let first = named.partition_point(|(owned, ..)| *owned <= self.last);
        named.rotate_left(first);
        for (owned, (topic, partition), position) in named {
            if let Position::At(next) = position {
                cursors.push(Cursor { topic, partition, next });
                starts.push((owned, next));
            }
        }
        Ok(Reading { is_complete: !cursors.is_empty() && cursors.len() == self.positions.len(), cursors, starts })
    }

    /// Moves the positions to the cursors. Returns false, and moves none, if a rebalance or another poll came first.
    pub fn finish_reading(&mut self, reading: &Reading) -> bool {
        if reading.starts.iter().any(|(owned, start)| self.positions.get(owned) != Some(&Position::At(*start))) {
            return false;
        }
        for ((owned, _), cursor) in reading.starts.iter().zip(&reading.cursors).rev().filter(|(a, b)| a.1 != b.next) {
            self.positions.insert(*owned, Position::At(cursor.next));
            self.last = *owned;
        }
        true
    }

    /// Puts a cursor's partition behind the others, so that its error does not block them.
    pub fn read_last(&mut self, reading: &Reading, at: usize) {
        self.last = reading.starts[at].0;
    }

    /// Drops a position that is out of range, and returns how the next is found.
    pub fn lose_position(&mut self, reading: &Reading, at: usize) -> Reset {
        let position = if self.reset == Reset::None { Position::Committed } else { Position::Reset };
        self.positions.insert(reading.starts[at].0, position);
        self.reset
    }

    /// Commits the given offsets, or else the positions.
    pub async fn commit(&mut self, given: Option<Offsets>) -> Result<(), Failure> {
        let position = |(_, place, position)| match position {
            Position::At(offset) => Some((place, (offset, StrBytes::default()))),
            Position::Committed | Position::Reset => None,
        };
        let offsets = given.unwrap_or_else(|| self.named().into_iter().filter_map(position).collect_tree());
        if offsets.is_empty() {
            return Ok(());
        }
        let mut request = OffsetCommitRequest::default().with_group_id(self.group.clone());
        if self.epoch != JOINS {
            request = request.with_member_id(self.id.clone()).with_generation_id_or_member_epoch(self.epoch);
        }
        offsets::commit(&mut self.session, request, offsets).await
    }
}

/// Returns a partition's result, or `None` if it must be asked for again.
fn usable<'a, T>(results: &'a BTreeMap<Place, Result<T, E>>, place: &Place) -> Result<Option<&'a T>, Failure> {
    match results.get(place) {
        Some(Err(error)) if !error.is_retriable() => Err(of_kafka(*error, &place.0)),
        result => Ok(result.and_then(|result| result.as_ref().ok())),
    }
}
