//! A request whose batches have to be unpacked or packed keeps no other connection waiting: gzip takes 40 ms for one MB.
//!
//! Its own connection must wait, since requests reach the leader in their order. So the work stays where it is, and the thread's other
//! connections move to another thread.

use std::sync::LazyLock;

use kafka_protocol::messages::produce_request::TopicProduceData;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::Semaphore;

use super::Known;
use crate::types::RecordBatch;
use crate::types::record_batch::HEADER_BYTES;

/// Below this, moving connections costs about as much as the codec.
const CODEC_BYTES_MIN: usize = 8 << 10;

/// One such request for each core at a time, which bounds the memory of what is unpacked. Others wait in their order.
static TURNS: LazyLock<Semaphore> =
    LazyLock::new(|| Semaphore::new(std::thread::available_parallelism().map_or(1, usize::from)));

/// Bytes of these batches that go through a codec when they are judged.
pub(super) fn codec_bytes(data: &TopicProduceData, topic: &Known) -> usize {
    let reads_records = topic.compacted.is_some() || topic.settings.dedupe_header.is_some();
    if !reads_records && topic.packing.is_none() {
        return 0;
    }
    let needs_codec = |codec| (reads_records && codec != 0) || topic.packing.is_some_and(|how| how.codec != codec);
    let sent = data.partition_data.iter().filter_map(|partition| partition.records.clone());
    let batches = sent.filter(|bytes| bytes.len() >= HEADER_BYTES).map(RecordBatch::stored);
    batches.filter(|batch| needs_codec(batch.codec())).map(|batch| batch.size_bytes()).sum()
}

/// Does `work`, in which so many bytes go through a codec.
pub(super) fn if_long<T>(codec_bytes: usize, work: impl FnOnce() -> T) -> T {
    let runtime = (codec_bytes > 0).then(Handle::try_current).and_then(Result::ok);
    let Some(runtime) = runtime.filter(|runtime| runtime.runtime_flavor() == RuntimeFlavor::MultiThread) else {
        return work();
    };
    // Few bytes may unpack to many, so they need a turn too.
    if codec_bytes < CODEC_BYTES_MIN
        && let Ok(_turn) = TURNS.try_acquire()
    {
        return work();
    }
    tokio::task::block_in_place(|| {
        let _turn = runtime.block_on(TURNS.acquire());
        work()
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn a_small_request_takes_a_turn_too() {
        let cores = std::thread::available_parallelism().unwrap().get();
        assert!(if_long(1, || TURNS.available_permits()) < cores);
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn others_are_served_meanwhile_by_a_node_with_one_thread() {
        let long = tokio::spawn(async {
            let (tell, served) = std::sync::mpsc::channel();
            tokio::spawn(async move { tell.send(()) });
            if_long(CODEC_BYTES_MIN, || served.recv_timeout(Duration::from_secs(20)))
        });
        assert_eq!(long.await.unwrap(), Ok(()));
    }
}
