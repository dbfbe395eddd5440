//! The consuming half: batches of the source topic, and the way back to the committed offsets.
//!
//! librdkafka serves rebalances inside `recv` alone, and the assignor is eager: partitions that come (back) start at the
//! committed offset. So what was gathered before a rebalance is forgotten, and nothing else has to be done about it.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use rdkafka::consumer::{
    BaseConsumer, CommitMode, Consumer, ConsumerContext, ConsumerGroupMetadata, Rebalance, StreamConsumer,
};
use rdkafka::error::{KafkaError, KafkaResult};
use rdkafka::message::Message;
use rdkafka::{ClientContext, Offset, TopicPartitionList};

use crate::Settings;
use crate::control::tell;

/// As many records as the user's service takes at once.
const BATCH_RECORDS_MAX: usize = 128;
const TIMEOUT: Duration = Duration::from_secs(5);

/// One record of the source.
pub struct Job {
    pub topic: String,
    pub partition: i32,
    pub offset: i64,
    pub entity: Vec<u8>,
    pub payload: Vec<u8>,
}

/// Counts rebalances.
#[derive(Default)]
pub struct Lives(AtomicU64);

impl ClientContext for Lives {}

impl ConsumerContext for Lives {
    fn pre_rebalance(&self, _: &BaseConsumer<Self>, _: &Rebalance<'_>) {
        self.0.fetch_add(1, Ordering::SeqCst);
    }

    fn post_rebalance(&self, _: &BaseConsumer<Self>, rebalance: &Rebalance<'_>) {
        match rebalance {
            Rebalance::Assign(partitions) => tell(&["assigned", &partitions.count().to_string()]),
            Rebalance::Revoke(_) => tell(&["revoked"]),
            Rebalance::Error(error) => eprintln!("rebalance: {error}"),
        }
    }
}

/// A member of the group.
pub struct Source {
    consumer: StreamConsumer<Lives>,
    topic: String,
}

impl Source {
    pub fn join(settings: &Settings) -> KafkaResult<Self> {
        let mut config = settings.client();
        if settings.fused() {
            // Its next life takes its place at once, and is never beside it.
            config.set("group.instance.id", settings.get("client"));
        }
        let consumer: StreamConsumer<Lives> = config
            .set("group.id", settings.get("group"))
            .set("enable.auto.commit", "false")
            .set("enable.auto.offset.store", "false")
            .set("auto.offset.reset", "earliest")
            .set("session.timeout.ms", "6000")
            .set("heartbeat.interval.ms", "500")
            .set("fetch.wait.max.ms", "100")
            .create_with_context(Lives::default())?;
        let topic = settings.get("source").to_owned();
        consumer.subscribe(&[&topic])?;
        Ok(Self { consumer, topic })
    }

    /// Up to 128 records; none if there are none for a while.
    pub async fn gather(&self) -> Vec<Job> {
        let mut jobs = Vec::new();
        let mut life = self.life();
        let mut patience = Duration::from_millis(200);
        while jobs.len() < BATCH_RECORDS_MAX {
            let next = tokio::time::timeout(patience, self.consumer.recv()).await;
            if self.life() != life {
                life = self.life();
                jobs.clear();
            }
            match next {
                Ok(Ok(message)) => jobs.push(Job {
                    topic: message.topic().to_owned(),
                    partition: message.partition(),
                    offset: message.offset(),
                    entity: message.key().unwrap_or_default().to_vec(),
                    payload: message.payload().unwrap_or_default().to_vec(),
                }),
                Ok(Err(error)) => eprintln!("consumer: {error}"),
                Err(_) => break,
            }
            patience = Duration::from_millis(5);
        }
        jobs
    }

    fn life(&self) -> u64 {
        self.consumer.context().0.load(Ordering::SeqCst)
    }

    pub fn member(&self) -> Option<ConsumerGroupMetadata> {
        self.consumer.group_metadata()
    }

    /// Commits, and waits for the answer.
    pub fn commit(&self, offsets: &TopicPartitionList) -> KafkaResult<()> {
        self.consumer.commit(offsets, CommitMode::Sync)
    }

    /// Back to the committed offsets. What cannot be sought is joined anew, which begins there, too.
    pub fn rewind(&self) -> KafkaResult<()> {
        for _ in 0..3 {
            match self.seek_to_committed() {
                Ok(()) => return Ok(()),
                Err(error) => eprintln!("going back: {error}"),
            }
            std::thread::sleep(Duration::from_millis(200));
        }
        tell(&["rejoins"]);
        self.consumer.unsubscribe();
        self.consumer.subscribe(&[&self.topic])
    }

    fn seek_to_committed(&self) -> KafkaResult<()> {
        let assigned = self.consumer.assignment()?;
        if assigned.count() == 0 {
            return Ok(());
        }
        let committed = self.consumer.committed_offsets(assigned, TIMEOUT)?;
        let mut wanted = TopicPartitionList::new();
        for one in committed.elements() {
            one.error()?;
            let offset = if one.offset() == Offset::Invalid { Offset::Beginning } else { one.offset() };
            wanted.add_partition_offset(one.topic(), one.partition(), offset)?;
        }
        let sought = self.consumer.seek_partitions(wanted, TIMEOUT)?;
        sought.elements().iter().try_for_each(|one| one.error())
    }

    /// Stops fetching. Otherwise each other request to the source's leader waits behind a fetch.
    pub fn pause(&self) -> KafkaResult<()> {
        self.consumer.pause(&self.consumer.assignment()?)
    }

    /// Returns the end offset of a topic's first partition.
    pub fn end_offset(&self, topic: &str) -> KafkaResult<i64> {
        Ok(self.consumer.fetch_watermarks(topic, 0, TIMEOUT)?.1)
    }

    pub fn leave(self) {
        self.consumer.unsubscribe();
    }
}

/// The offsets behind these records.
pub fn offsets_behind(jobs: &[Job]) -> Result<TopicPartitionList, KafkaError> {
    let mut offsets = TopicPartitionList::new();
    let mut ends = std::collections::BTreeMap::new();
    for job in jobs {
        ends.insert((&job.topic, job.partition), job.offset + 1);
    }
    for ((topic, partition), end) in ends {
        offsets.add_partition_offset(topic, partition, Offset::Offset(end))?;
    }
    Ok(offsets)
}
