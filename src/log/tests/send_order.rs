//! Tests send order on a full disk, and at the limit of aborted transactions.

use super::space::leave_free;
use super::*;
use crate::config::limits::ABORTED_ROWS_MAX;
use crate::leader::request::{EndTxn, InitProducerId};
use crate::state::command::Trim;
use crate::types::ProducerIdAndEpoch;

const OTHER: TopicPartition = TopicPartition { topic: TOPIC, partition: 1 };

/// A node with a send-order topic of two partitions, and a TV2 producer.
struct Rig {
    node: TestNode,
    producer: ProducerIdAndEpoch,
}

impl Rig {
    async fn start(faulty: &FaultyDisk) -> Self {
        let node = start_with(&disk(faulty), LogOptions { log_prefill_bytes: 0, ..options() }).await;
        let configs = [("katomic.txn.order", "send"), ("segment.bytes", "100")];
        let configs = configs.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        node.ask(Request::CreateTopics(vec![NewTopic { id: TOPIC, name: "t".into(), partitions: 2, configs }])).await;
        let init = InitProducerId { version: 5, transactional_id: Some("id".into()), timeout_ms: 60_000, given: None };
        let Some(Response::ProducerId(producer)) = node.ask(Request::InitProducerId(init)).await else { panic!() };
        Self { node, producer }
    }

    /// Returns whether the batch got an offset.
    async fn send(&self, to: TopicPartition) -> bool {
        let batches = vec![(to, sample::batch((self.producer.producer_id, self.producer.epoch), 0, 1, true, b"a"))];
        let (transactional_id, keys) = (Some("id".into()), Default::default());
        let produce = Produce { version: 12, transactional_id, batches, keys, refused: None };
        let Some(Response::Produced(parts)) = self.node.ask(Request::Produce(produce)).await else { panic!() };
        matches!(parts[0].as_ref().unwrap(), Acked::Written(_))
    }

    async fn end(&mut self, commit: bool) {
        let end = EndTxn { version: 5, transactional_id: "id".into(), producer: self.producer, commit };
        match self.node.ask(Request::EndTxn(end)).await {
            Some(Response::Ended(next)) => self.producer = next,
            other => panic!("{other:?}"),
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_disk_admits_the_end_of_a_transaction_that_holds_consumers_back() {
    for commit in [true, false] {
        let faulty = FaultyDisk::new(90);
        let mut rig = Rig::start(&faulty).await;
        assert!(rig.send(PARTITION).await);
        leave_free(&faulty, segment_options().free_bytes_min - 1);
        until_async("the disk is full", async || rig.node.log.disk_status().is_full).await;
        assert_eq!(rig.node.ask(produce(b"more")).await, Some(Response::Refused(Refusal::StorageError)));
        rig.end(commit).await;
        let stable = rig.node.segments.stable(PARTITION, rig.node.segments.visible().unwrap(), false).unwrap();
        assert_eq!(stable.last_stable_offset, Offset(2));
        rig.node.log.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_partition_with_too_many_aborts_has_commit_order_until_they_are_deleted() {
    let faulty = FaultyDisk::new(91);
    let mut rig = Rig::start(&faulty).await;
    for _ in 0..ABORTED_ROWS_MAX {
        assert!(rig.send(PARTITION).await);
        rig.end(false).await;
    }
    assert_eq!((rig.send(PARTITION).await, rig.send(OTHER).await), (false, true));
    rig.end(true).await;
    rig.node.ask(Request::DeleteRecords(vec![Trim { of: PARTITION, to: Offset(rig.node.next_offset()) }])).await;
    let is_pruned = async || rig.node.log.checkpoint().await.is_ok() && rig.node.segments.aborted_rows() == 0;
    until_async("a checkpoint removes the rows", is_pruned).await;
    assert!(rig.send(PARTITION).await);
    rig.node.log.shutdown().await;
}
