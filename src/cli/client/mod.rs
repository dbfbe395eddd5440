//! Connects the Kafka client with the flags of the command line, and finds the leader of a Katomic cluster.

pub(super) mod session;
pub(super) mod topics;

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{FindCoordinatorRequest, ListOffsetsRequest};

use super::output::warn;
pub(super) use crate::client::{Client, Sent, refusal, text, topic_name};
pub use crate::client::{EARLIEST, LATEST};
use crate::client::{Error, ErrorKind, Options};
use crate::types::records::aborted::END_OF_RECORDS_TAG;
use crate::types::restore::RESTORE_STATE;
use crate::types::trees::CollectTree;

/// Timeout of a response. A request on a topic with thousands of partitions takes a few seconds.
const RESPONSE_WITHIN: Duration = Duration::from_secs(60);
/// How long to keep retrying while the cluster has no leader.
pub const LEADER_WITHIN: Duration = Duration::from_secs(30);
/// The pause between two attempts.
pub const RETRY_AFTER: Duration = Duration::from_millis(200);
/// Delay before the reason for the retries is printed. A normal election ends sooner.
const REPORT_AFTER: Duration = Duration::from_secs(2);

/// Returns whether a request that failed with this code may succeed later, or at another node.
pub fn is_transient(code: i16) -> bool {
    // Kafka retries these, because a topic may be being created or another replica may be intact. Here the leader
    // answers about a topic that existed, so they are final.
    let permanent =
        [ResponseError::UnknownTopicOrPartition, ResponseError::KafkaStorageError, ResponseError::CorruptMessage];
    ResponseError::try_from_code(code).is_some_and(|error| error.is_retriable() && !permanent.contains(&error))
}

/// Turns a Kafka error code into a `Result`, with the text of [`refusal`].
pub(super) fn check(code: i16, message: Option<&str>) -> Result<(), String> {
    Ok(crate::client::check(code, message)?)
}

impl Client {
    /// Connects to the first broker in a comma-separated list that responds.
    ///
    /// # Errors
    /// If none responds. The message is about the last one.
    pub fn connect(bootstrap: &str) -> Result<Self, Error> {
        let (credentials, advice) = (super::login::get().credentials()?, ("--tls", "--tls or --user"));
        let options = Options {
            name: crate::types::COMMAND_SOFTWARE,
            credentials,
            timeout: RESPONSE_WITHIN,
            checks_responses: false,
            advice,
        };
        Self::connect_with(bootstrap, &Arc::new(options))
    }

    /// Connects to the leader, which leads all partitions and coordinates all groups and transactions.
    ///
    /// # Errors
    /// If no leader can be reached within 30 seconds.
    pub fn leader(bootstrap: &str) -> Result<Self, String> {
        Self::leader_within(bootstrap, LEADER_WITHIN)
    }

    /// Connects to the leader. Retries for the time `within`, unless the address, TLS or the login is refused.
    pub(super) fn leader_within(bootstrap: &str, within: Duration) -> Result<Self, String> {
        let (began, mut reported) = (Instant::now(), false);
        loop {
            let found = Self::connect(bootstrap).and_then(|mut client| {
                let address = client.leader_address()?;
                if address == client.address() { Ok(client) } else { Self::connect(&address) }
            });
            if found.as_ref().err().is_none_or(|error| error.kind() == ErrorKind::Refused) || began.elapsed() > within {
                return Ok(found?);
            }
            if let Err(error) = &found
                && began.elapsed() > REPORT_AFTER
                && !std::mem::replace(&mut reported, true)
            {
                warn(&format!("{error}; asking again for {} s", within.as_secs()));
            }
            std::thread::sleep(RETRY_AFTER);
        }
    }

    fn leader_address(&mut self) -> Result<String, Error> {
        // Any group id works, because one node coordinates them all. A client with an identity does not try one,
        // because the ACLs would probably deny it, and that would be logged and counted.
        if !super::login::get().has_identity() {
            let leader = self.request(&FindCoordinatorRequest::default().with_key(text("katomic-cli")), 3)?;
            if leader.error_code != ResponseError::GroupAuthorizationFailed.code() {
                crate::client::check(leader.error_code, Some("the cluster has no leader"))?;
                return Ok(format!("{}:{}", leader.host.as_str(), leader.port));
            }
        }
        // A partition's leader is the Raft leader too. So is the controller, while there is a leader.
        let metadata = self.metadata(None)?;
        let leaders = metadata.topics.iter().flat_map(|topic| &topic.partitions).map(|partition| partition.leader_id);
        // A topic that is being restored shows no leader, although there is one.
        let mut is_being_restored = || {
            let settings = metadata.topics[0].name.as_ref().and_then(|name| topics::settings(self, name).ok());
            settings
                .into_iter()
                .flatten()
                .any(|it| &*it.name == RESTORE_STATE && it.value.is_some_and(|value| !value.is_empty()))
        };
        let id = leaders.max().filter(|id| id.0 >= 0 || !is_being_restored()).unwrap_or(metadata.controller_id);
        let leader = metadata.brokers.iter().find(|broker| broker.node_id == id).ok_or("the cluster has no leader")?;
        Ok(format!("{}:{}", leader.host.as_str(), leader.port))
    }

    /// Returns the partitions of a topic in order: those in `only`, or all if that is empty.
    ///
    /// # Errors
    /// If there is no such topic or partition.
    pub fn partitions(&mut self, topic: &str, only: &[i32]) -> Result<Vec<i32>, String> {
        let metadata = self.metadata(Some(vec![topic]))?;
        let found = metadata.topics.first().ok_or("the answer names no topic")?;
        check(found.error_code, Some(topic))?;
        let mut all: Vec<i32> = found.partitions.iter().map(|partition| partition.partition_index).collect();
        all.sort_unstable();
        let last = *all.last().ok_or_else(|| format!("{topic} has no partitions"))?;
        if let Some(missing) = only.iter().find(|partition| !all.contains(partition)) {
            return Err(format!("{topic} has no partition {missing}; its partitions are 0 to {last}"));
        }
        all.retain(|partition| only.is_empty() || only.contains(partition));
        Ok(all)
    }
}

/// Which offset counts as the latest one of a partition.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum End {
    HighWatermark,
    /// What a `read_committed` consumer can reach. A search by time finds nothing from there on.
    LastStableOffset,
    /// The offset from which there are only markers and aborted records.
    OfRecords,
}

/// Sends ListOffsets with the timestamp `of`. Returns each partition's offset or error code.
pub fn offsets(client: &mut Client, topic: &str, partitions: &[i32], of: i64) -> Result<Vec<Result<i64, i16>>, String> {
    offsets_until(client, topic, partitions, (of, End::HighWatermark))
}

/// Sends ListOffsets with the timestamp `of`, for logs that end at `end`. Returns each offset or error code.
pub fn offsets_until(
    client: &mut Client,
    topic: &str,
    partitions: &[i32],
    (of, end): (i64, End),
) -> Result<Vec<Result<i64, i16>>, String> {
    let tags = || (end == End::OfRecords).then(|| (END_OF_RECORDS_TAG, Bytes::new())).into_iter().collect_tree();
    let partition = |index: &i32| {
        let partition = ListOffsetsPartition::default().with_partition_index(*index);
        partition.with_timestamp(of).with_unknown_tagged_fields(tags())
    };
    let topic = ListOffsetsTopic::default()
        .with_name(topic_name(topic))
        .with_partitions(partitions.iter().map(partition).collect());
    let request = ListOffsetsRequest::default().with_replica_id((-1).into()).with_topics(vec![topic]);
    let request = request.with_isolation_level(i8::from(end == End::LastStableOffset));
    let response = client.request(&request, 7)?;
    let found = response.topics.iter().flat_map(|topic| &topic.partitions);
    let offset = |index: &i32| {
        let partition = found.clone().find(|partition| partition.partition_index == *index);
        partition.map_or(Err(-1), |found| if found.error_code == 0 { Ok(found.offset) } else { Err(found.error_code) })
    };
    Ok(partitions.iter().map(offset).collect())
}

/// The broker's result for one topic or group.
#[derive(Clone, Debug)]
pub(super) struct Outcome {
    /// Kafka's error code, or 0.
    pub code: i16,
    pub message: Option<String>,
}

impl Outcome {
    pub fn new(code: i16, message: Option<&str>) -> Self {
        Self { code, message: message.filter(|message| !message.is_empty()).map(str::to_owned) }
    }

    /// Returns the error with the name of what it is about, if there is one.
    pub fn check(&self, name: &str) -> Result<(), String> {
        check(self.code, self.message.as_deref()).map_err(|error| format!("{name}: {error}"))
    }
}
