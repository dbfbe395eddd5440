//! Writes a restored topic's records and offsets to the running cluster.
//!
//! Each request names the offset at which its partition must end. So the cluster stores each batch once, whatever an
//! interrupted or a concurrent run sends.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use kafka_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{AlterShareGroupOffsetsRequest, GroupId, OffsetCommitRequest, ProduceRequest};

use super::restored::{Content, Queues, Restored};
use super::{Fallible, Progress};
use crate::cli::client::{self, Client, Sent, check, is_transient, text, topic_name};
use crate::cli::output::{counted, warn};
use crate::state::command::OffsetWrite;
use crate::types::Offset;
use crate::types::encoding;
use crate::types::restore::{Answer, RestoreState, Step, TAG};

/// Requests without a response.
const IN_FLIGHT_MAX: usize = 16;
/// How long failures are retried while no record is stored.
const RETRY_FOR: Duration = Duration::from_secs(60);
const REQUEST_TIMEOUT_MS: i32 = 15_000;

/// A failure after which the copy goes on from the partition's end.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Transient(String);

/// The topic that is being filled.
pub(super) struct Target<'a> {
    pub bootstrap: &'a str,
    pub name: &'a str,
    pub state: RestoreState,
    /// The lowest new leader epoch, if consumers may have positions in the original that the copy lacks.
    pub epoch: Option<i32>,
}

/// Fails unless the cluster can store batches at their own offsets.
pub(super) fn probe(client: &mut Client) -> Fallible<()> {
    let sent = send(client, Step::Probe, Vec::new())?;
    receive(client, sent)
}

impl Target<'_> {
    /// Commits the groups' offsets, and writes the records that the topic lacks.
    pub fn fill(mut self, from: &Restored, content: &Content) -> Fallible<()> {
        let total: i64 = from.topic.partitions.iter().map(|it| it.next_offset.0 - it.log_start_offset.0).sum();
        let (mut most, mut moved, mut progress) = (0, Instant::now(), Progress::new());
        loop {
            let stored = &mut |done: i64| {
                if done > most {
                    (most, moved) = (done, Instant::now());
                }
                progress.show(|| format!("copied: {most} of {}", counted(total, "offset")));
            };
            match self.attempt(from, content, stored) {
                Err(error) if error.is::<Transient>() && moved.elapsed() < RETRY_FOR => {
                    warn(&format!("{error}; trying again"))
                }
                result => return result,
            }
            std::thread::sleep(Duration::from_secs(1));
        }
    }

    fn attempt(&mut self, from: &Restored, content: &Content, stored: &mut dyn FnMut(i64)) -> Fallible<()> {
        let mut client = Client::leader(self.bootstrap).map_err(Transient)?;
        // First, because the cluster lets members fetch their offsets once a record is stored.
        for (group, offsets) in &content.groups {
            self.commit(&mut client, group, offsets)?;
        }
        for (group, queues) in &content.share_groups {
            self.start_queues(&mut client, group, queues)?;
        }
        if let Some(epoch) = self.epoch {
            let sent = send(&mut client, Step::RaiseEpoch(self.state, epoch), self.data(0, Bytes::new()))?;
            receive(&mut client, sent)?;
            self.epoch = None;
        }
        let mut before = 0;
        for ((partition, end), bounds) in (0..).zip(self.ends(&mut client, from)?).zip(&from.topic.partitions) {
            before -= bounds.log_start_offset.0;
            self.copy(&mut client, from, (partition, end), &mut |offset| stored(before + offset))?;
            before += bounds.next_offset.0;
        }
        // A request that finds another end succeeds without storing anything.
        match self.ends(&mut client, from)?.iter().eq(from.topic.partitions.iter().map(|it| &it.next_offset)) {
            true => Ok(()),
            false => Err(Transient("the partitions do not end where they do in the backup".to_owned()).into()),
        }
    }

    fn ends(&self, client: &mut Client, from: &Restored) -> Fallible<Vec<Offset>> {
        let partitions = Vec::from_iter(0..from.topic.partitions.len() as i32);
        let ends = client::offsets(client, self.name, &partitions, client::LATEST).map_err(Transient)?;
        ends.iter().try_for_each(|end| judge("ListOffsets", end.err().unwrap_or(0), None))?;
        Ok(ends.into_iter().flatten().map(Offset).collect())
    }

    fn copy(
        &self,
        client: &mut Client,
        from: &Restored,
        (partition, end): (i32, Offset),
        stored: &mut dyn FnMut(i64),
    ) -> Fallible<()> {
        let mut in_flight = VecDeque::new();
        let mut settle =
            |client: &mut Client, (sent, end): (Sent, Offset)| receive(client, sent).map(|()| stored(end.0));
        from.each_part(partition, end, |end, taken| {
            while (in_flight.len() >= IN_FLIGHT_MAX || client.is_login_ending())
                && let Some(oldest) = in_flight.pop_front()
            {
                settle(client, oldest)?;
            }
            let records = taken.batches.iter().map(|batch| &batch.bytes()[..]).collect::<Vec<_>>().concat();
            let step = Step::Copy { state: self.state, end, start: taken.start.map(Offset) };
            in_flight.push_back((send(client, step, self.data(partition, records.into()))?, end));
            Ok(())
        })?;
        in_flight.into_iter().try_for_each(|oldest| settle(client, oldest))
    }

    fn data(&self, partition: i32, records: Bytes) -> Vec<TopicProduceData> {
        let data = PartitionProduceData::default().with_index(partition).with_records(Some(records));
        vec![TopicProduceData::default().with_name(topic_name(self.name)).with_partition_data(vec![data])]
    }

    fn commit(&self, client: &mut Client, group: &str, offsets: &[OffsetWrite]) -> Fallible<()> {
        let partition = |write: &OffsetWrite| {
            OffsetCommitRequestPartition::default()
                .with_partition_index(write.of.partition)
                .with_committed_offset(write.offset.0)
                .with_committed_metadata(Some(text(&write.metadata)))
        };
        let topic = OffsetCommitRequestTopic::default()
            .with_name(topic_name(self.name))
            .with_partitions(offsets.iter().map(partition).collect());
        let request = OffsetCommitRequest::default().with_group_id(GroupId(text(group))).with_topics(vec![topic]);
        let response = client.request(&request, 8).map_err(|error| Transient(error.into()))?;
        judge_group(group, response.topics.iter().flat_map(|topic| &topic.partitions).map(|it| it.error_code))
    }

    fn start_queues(&self, client: &mut Client, group: &str, queues: &Queues) -> Fallible<()> {
        let partition = |(partition, start): (&i32, &i64)| {
            AlterShareGroupOffsetsRequestPartition::default().with_partition_index(*partition).with_start_offset(*start)
        };
        let topic = AlterShareGroupOffsetsRequestTopic::default()
            .with_topic_name(topic_name(self.name))
            .with_partitions(queues.start_offsets.iter().map(partition).collect());
        let request = AlterShareGroupOffsetsRequest::default().with_group_id(GroupId(text(group)));
        let response = client.request(&request.with_topics(vec![topic]), 0).map_err(|error| Transient(error.into()))?;
        let codes = response.responses.iter().flat_map(|topic| &topic.partitions).map(|it| it.error_code);
        judge_group(group, codes.chain([response.error_code]))
    }
}

/// A name that another kind of group has taken since the backup must not keep the topic closed.
fn judge_group(group: &str, mut codes: impl Iterator<Item = i16>) -> Fallible<()> {
    let code = codes.find(|code| *code != 0).unwrap_or(0);
    if code == ResponseError::GroupIdNotFound.code() {
        warn(&format!("group {group} is of another kind now, so its offsets are not restored"));
        return Ok(());
    }
    judge(&format!("group {group}"), code, None)
}

fn send(client: &mut Client, step: Step, data: Vec<TopicProduceData>) -> Fallible<Sent> {
    let request = ProduceRequest::default().with_acks(-1).with_timeout_ms(REQUEST_TIMEOUT_MS).with_topic_data(data);
    let request = request.with_unknown_tagged_field(TAG, encoding::encoded(&step).into());
    Ok(client.send(&request, 9).map_err(|error| Transient(error.into()))?)
}

fn receive(client: &mut Client, sent: Sent) -> Fallible<()> {
    let response = client.receive::<ProduceRequest>(sent).map_err(|error| Transient(error.into()))?;
    let field = response.unknown_tagged_fields.get(&TAG);
    let answer: Answer =
        postcard::from_bytes(field.ok_or("restoring a topic needs feature level 3: upgrade every node")?)?;
    answer.or_else(|(code, message)| judge("the cluster refuses the restore", code, Some(&message)))
}

fn judge(subject: &str, code: i16, message: Option<&str>) -> Fallible<()> {
    match check(code, message).map_err(|error| format!("{subject}: {error}")) {
        Err(error) if is_transient(code) => Err(Transient(error).into()),
        result => Ok(result?),
    }
}
