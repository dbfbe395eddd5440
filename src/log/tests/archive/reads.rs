//! Fetches and lookups by time of evicted segments, with a store that hangs, is slow, or fails.

use super::*;
use crate::read::{Fetch, FetchPartition, Fetched, Reader};
use crate::segments::SegmentError;
use crate::store::BLOCK_BYTES;
use crate::types::records;

fn fetch(from: &[(TopicPartition, i64)], wait_max: Duration) -> Fetch {
    let partition = |(partition, from): &(_, i64)| FetchPartition {
        partition: *partition,
        from: Offset(*from),
        bytes_max: 1 << 20,
    };
    let partitions = from.iter().map(partition).collect();
    Fetch { partitions, wait_max, bytes_min: 1, bytes_max: 1 << 20, may_be_ahead: false }
}

fn records_of(fetched: &Fetched) -> Vec<(i64, Vec<u8>)> {
    records_in(&fetched.result.as_ref().expect("no error").concat().unwrap())
}

/// Fetches as a consumer does, from offset 0 up to `end`.
async fn consume(reader: Reader, of: TopicPartition, end: i64, wait_max: Duration) {
    let (mut found, began) = (Vec::new(), Instant::now());
    while (found.len() as i64) < end {
        assert!(began.elapsed() < LONG, "partition {} stands at offset {}", of.partition, found.len());
        let answered = reader.fetch(fetch(&[(of, found.len() as i64)], wait_max)).await;
        // A consumer retries after KAFKA_STORAGE_ERROR.
        if matches!(answered[0].result, Err(SegmentError::Io { .. })) {
            tokio::time::sleep(ROUND).await;
        } else {
            found.extend(records_of(&answered[0]));
        }
    }
    assert_records(&found, of, 0..end);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hanging_store_delays_no_write_and_no_hot_partition_and_resets_no_consumer() {
    let rig = Rig::tiered(141, 1).await;
    rig.create(OTHER.topic, "hot", 1, TIERED).await;
    rig.fill(PARTITION, 0..5).await;
    rig.evict(PARTITION, 4).await;
    let downloads = rig.store.add(Operation::Get, "/data/", Fault::Hold);
    rig.store.add(Operation::Any, "", Fault::Hold);
    let (segments, reader) = (rig.node(0).segments.clone(), Reader::new(rig.node(0).segments.clone(), 0));
    let waiting = reader.clone();
    let waiting = tokio::spawn(async move { waiting.fetch(fetch(&[(PARTITION, 0)], 3 * LONG)).await });
    rig.until_hit(&downloads, 1).await;

    // A pin of the waiting fetch would keep all later batches in memory.
    rig.fill(OTHER, 0..9).await;
    let in_memory = || segments.read_memory(OTHER, segments.visible().unwrap(), Offset(0), 1, true).unwrap();
    rig.until("the first batch leaves the memory", |_| in_memory().is_none()).await;

    let mixed = reader.fetch(fetch(&[(PARTITION, 0), (OTHER, 0), (PARTITION, 4)], 3 * LONG));
    let mixed = tokio::time::timeout(LONG / 2, mixed).await.expect("it does not wait for the store");
    assert!(matches!(
        mixed[0].result,
        Ok(crate::segments::ReadBatches { bytes: 0, .. }) | Err(SegmentError::Io { .. })
    ));
    assert_eq!(mixed[0].bounds.map(|bounds| bounds.log_start_offset), Some(Offset(0)));
    assert_records(&records_of(&mixed[1]), OTHER, 0..9);
    assert_records(&records_of(&mixed[2]), PARTITION, 4..5);

    // The cold partition is empty at first, and then has a retriable error.
    let began = Instant::now();
    loop {
        match &reader.fetch(fetch(&[(PARTITION, 0)], 10 * ROUND)).await[0].result {
            Ok(batches) => assert!(batches.bytes == 0 && began.elapsed() < LONG),
            Err(SegmentError::Io { .. }) => break,
            Err(error) => panic!("{error}"),
        }
    }
    rig.node(0).log.checkpoint().await.unwrap();
    assert_eq!(rig.files(0, "hot-0"), [0, 4, 8], "nothing unarchived is evicted");

    assert!(!waiting.is_finished());
    rig.store.heal();
    let answered = tokio::time::timeout(LONG, waiting).await.expect("the download wakes it").unwrap();
    assert_records(&records_of(&answered[0]), PARTITION, 0..4);
    rig.evict(OTHER, 8).await;
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failed_and_damaged_downloads_are_repeated_and_never_served() {
    let rig = Rig::tiered(142, 1).await;
    rig.fill(PARTITION, 0..5).await;
    rig.evict(PARTITION, 4).await;
    let rules = [Fault::Fail, Fault::FlipBit].map(|fault| rig.store.add_times(Operation::Get, "/data/", fault, 3));
    consume(Reader::new(rig.node(0).segments.clone(), 0), PARTITION, 5, ROUND).await;
    assert_eq!(rules.map(|rule| rule.hits()), [3, 3]);
    assert_eq!(rig.node(0).segments.damage_counts(), (0, 0), "the replica is not to blame");
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_block_that_is_damaged_in_the_cache_is_downloaded_again_and_never_served() {
    let rig = Rig::tiered(145, 1).await;
    rig.fill(PARTITION, 0..5).await;
    rig.evict(PARTITION, 4).await;
    let reader = Reader::new(rig.node(0).segments.clone(), 0);
    consume(reader.clone(), PARTITION, 5, ROUND).await;
    let (disk, path) = (&rig.cluster.disks[0], Path::new(DIR).join("store-cache/0.block"));
    rig.until("the block is cached", |_| disk.open(&path, false).is_ok_and(|file| file.len().unwrap() > 0)).await;
    let file = disk.open(&path, false).unwrap();
    let (mut byte, middle) = ([0], file.len().unwrap() / 2);
    file.read_at(&mut byte, middle).unwrap();
    file.write_all_at(&[&[byte[0] ^ 1]], middle).unwrap();

    let (downloads, began) = (rig.store.add(Operation::Get, "/data/", Fault::Delay(Duration::ZERO)), Instant::now());
    // A read can still get the block from memory just after its file was written.
    while downloads.hits() == 0 {
        assert!(began.elapsed() < LONG, "the block was not downloaded again");
        consume(reader.clone(), PARTITION, 5, ROUND).await;
    }
    assert_eq!(rig.node(0).segments.damage_counts(), (0, 0), "there is no local segment to repair");
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_consumers_progress_with_downloads_slower_than_their_fetches_and_a_cache_of_two_blocks() {
    const CONSUMERS: i32 = 40;
    const CACHE_BYTES: u64 = 2 * BLOCK_BYTES;
    let store = FaultyStore::new();
    let rig = Rig::new(143, 1, &store, Setup::tiered(&store).with(|it| it.cache_bytes = CACHE_BYTES)).await;
    rig.create(TOPIC, "t", CONSUMERS, TIERED).await;
    let partitions: Vec<_> = (0..CONSUMERS).map(|partition| TopicPartition { topic: TOPIC, partition }).collect();
    for offset in 0..9 {
        rig.produce(&partitions, offset, |of| body(of, offset)).await;
    }
    rig.until("segments are evicted", |rig| partitions.iter().all(|of| rig.first_local(0, *of) == Some(8))).await;

    let downloads = store.add(Operation::Get, "/data/", Fault::Delay(3 * ROUND));
    let reader = Reader::new(rig.node(0).segments.clone(), 0);
    // The first partition has two consumers.
    let consumers =
        partitions.iter().chain([&PARTITION]).map(|of| tokio::spawn(consume(reader.for_connection(), *of, 9, ROUND)));
    let consumers: Vec<_> = consumers.collect();
    let (faulty, cache) = (&rig.cluster.disks[0], Path::new(DIR).join("store-cache"));
    let mut most = 0;
    while !consumers.iter().all(|consumer| consumer.is_finished()) {
        let files =
            faulty.list(&cache).unwrap().into_iter().filter_map(|name| faulty.open(&cache.join(name), false).ok());
        most = files.map(|file| file.len().unwrap()).sum::<u64>().max(most);
        tokio::time::sleep(ROUND / 4).await;
    }
    for consumer in consumers {
        consumer.await.unwrap();
    }
    assert!((1..=CACHE_BYTES).contains(&most), "{most} bytes in the cache");
    let blocks = rig.keys("/data/").len() as u64;
    assert!((blocks..8 * blocks).contains(&downloads.hits()), "{} downloads of {blocks} blocks", downloads.hits());
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cold_reader_downloads_at_most_twice_what_it_reads_and_a_block_for_each_partition() {
    const PARTITIONS: i32 = 16;
    const EVICTED: i64 = 40;
    for cache_blocks in [10, 1_000] {
        let store = FaultyStore::new();
        let setup = Setup::tiered(&store).with(|it| it.cache_bytes = cache_blocks * BLOCK_BYTES);
        let rig = Rig::new(146, 1, &store, setup).await;
        rig.create(TOPIC, "t", PARTITIONS, &format!("{TIERED} segment.bytes=185000")).await;
        let partitions = Vec::from_iter((0..PARTITIONS).map(|partition| TopicPartition { topic: TOPIC, partition }));
        for offset in 0..=EVICTED {
            rig.produce(&partitions, offset, |of| body(of, offset)).await;
        }
        let is_evicted = |rig: &Rig| partitions.iter().all(|of| rig.first_local(0, *of) == Some(EVICTED));
        rig.until("segments are evicted", is_evicted).await;

        let (downloads, reader) =
            (count(&store, Operation::Get, "/data/"), Reader::new(rig.node(0).segments.clone(), 0));
        let (mut positions, mut read_bytes) = (Vec::from_iter(partitions.iter().map(|of| (*of, 0))), 0);
        while !positions.is_empty() {
            // As with real sizes, a response has about a quarter of a block for each partition.
            let mut request = fetch(&positions, LONG);
            request.partitions.iter_mut().for_each(|of| of.bytes_max = BODY_BYTES + 500);
            let (answered, before) = (reader.fetch(request).await, read_bytes);
            for (fetched, (of, from)) in answered.iter().zip(&mut positions) {
                let records = records_of(fetched);
                assert_records(&records, *of, *from..*from + records.len() as i64);
                *from += records.len() as i64;
                read_bytes += (records.len() * BODY_BYTES) as u64;
            }
            assert!(read_bytes > before, "no partition advances: {positions:?}");
            positions.retain(|(_, from)| *from < EVICTED);
            // A partition's first batch may span two blocks, so the bound holds from a block for each partition on.
            let allowed = 2 * read_bytes.max(PARTITIONS as u64 * BLOCK_BYTES) / BLOCK_BYTES + PARTITIONS as u64;
            assert!(downloads.hits() <= allowed, "{cache_blocks}: {} blocks for {read_bytes} bytes", downloads.hits());
        }
        rig.stop().await;
    }
}

/// The times of the batches, in seconds. Each line is a segment, and the last one stays open.
const TIMES: [&[i64]; 7] = [
    &[10, 11, 12, 13],
    &[90, 21, 20, 22],
    &[33, 30, 31, 32],
    &[5, 6, 7, 8],
    &[50, 70, 51, 52],
    &[60, 61, 95, 62],
    &[65],
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_tiered_timestamp_lookup_is_exact_and_downloads_from_at_most_two_segments() {
    let store = FaultyStore::new();
    let rig = Rig::new(144, 1, &store, Setup::tiered(&store).with(|it| it.cache_bytes = 0)).await;
    rig.create(TOPIC, "t", 1, TIERED).await;
    rig.create(OTHER.topic, "untiered", 1, "").await;
    let value = "v".repeat(BODY_BYTES / 3);
    for (sealed, times) in TIMES.into_iter().enumerate() {
        for seconds in times {
            let batch = records::sample::batch(seconds * 1_000, 0, &[(None, Some(&*value)); 3]);
            assert!(is_ack(&Some(rig.ask(plain(vec![(PARTITION, batch.clone()), (OTHER, batch)])).await)));
        }
        // Each segment gets its own bundle.
        rig.until("the segment is evicted", |rig| rig.first_local(0, PARTITION) == Some(12 * sealed as i64)).await;
    }
    let bundles: Vec<Rule> = rig.archive().bundles().map(|(id, _)| count(&store, Operation::Get, &id.key())).collect();
    assert_eq!(bundles.len(), 6);

    // Before the first record, inside batches, between them, and beyond the end. None asks for the greatest time.
    let times = [0, 10_001, 13_003, 21_000, 33_002, 50_001, 65_000, 71_000, 90_002, 90_003, 95_002, 95_003];
    let mut downloading = 0;
    // Log start offsets at a segment's start, inside a batch with a high time, and after that batch.
    for start in [0, 13, 16, 68] {
        for of in [PARTITION, OTHER] {
            rig.trim(of, start).await;
        }
        for time in times.map(Some).into_iter().chain([None]) {
            let (segments, before) = (rig.node(0).segments.clone(), bundles.iter().map(Rule::hits).collect::<Vec<_>>());
            let look_up = move |of| match (time, segments.visible().unwrap()) {
                (Some(time), visible) => segments.offset_for_timestamp(of, visible, time).unwrap(),
                (None, visible) => segments.max_timestamp(of, visible).unwrap(),
            };
            let [cold, local] = tokio::task::spawn_blocking(move || [PARTITION, OTHER].map(look_up)).await.unwrap();
            assert_eq!(cold, local, "time {time:?} from offset {start}");
            assert_eq!(cold, expected(start, time), "time {time:?} from offset {start}");
            let read = bundles.iter().zip(before).filter(|(rule, before)| rule.hits() > *before).count();
            assert!(read <= 2, "time {time:?} from offset {start} reads {read} segments");
            downloading += usize::from(read > 0);
        }
    }
    assert!(downloading >= 20, "only {downloading} lookups used the store");
    rig.stop().await;
}

/// Returns the first record from offset `start` on that is not older than `time`, or else the youngest.
fn expected(start: i64, time: Option<i64>) -> Option<(i64, Offset)> {
    let times = TIMES.into_iter().flatten().flat_map(|seconds| (0..3).map(move |delta| seconds * 1_000 + delta));
    let mut records = times.zip((0..).map(Offset)).skip(start as usize);
    match time {
        Some(time) => records.find(|(found, _)| *found >= time),
        None => records.max(),
    }
}
