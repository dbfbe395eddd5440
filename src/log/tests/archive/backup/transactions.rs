//! Restores that cut the log before, inside and after transactions.

use super::*;
use crate::leader::request::{AddOffsetsToTxn, AddPartitionsToTxn, EndTxn, InitProducerId, TxnOffsetCommit};
use crate::types::ProducerIdAndEpoch;

/// Transactions of ids that start with this are logged. The others stay in the leader's memory until they commit.
const LOGGED: &str = "logged";

fn logs_some(options: &mut LogOptions) {
    options.staging.logged_id_prefixes = vec![LOGGED.to_owned()];
}

/// A transactional producer. Its transaction `n` writes offset `n` of two topics, and commits the offset `n + 1`.
#[derive(Clone, Copy, Debug)]
struct Producer {
    id: &'static str,
    is_tv2: bool,
    pair: ProducerIdAndEpoch,
}

/// Logged and in memory, with both protocols.
const KINDS: [(&str, bool); 4] = [("logged-2", true), ("memory-1", false), ("logged-1", false), ("memory-2", true)];

async fn init(rig: &Rig, id: Option<&str>) -> ProducerIdAndEpoch {
    let init = InitProducerId { version: 5, transactional_id: id.map(Arc::from), timeout_ms: 60_000, given: None };
    let began = Instant::now();
    loop {
        match rig.ask(Request::InitProducerId(init.clone())).await {
            Response::ProducerId(pair) => return pair,
            refused => assert!(began.elapsed() < LONG, "{refused:?}"),
        }
        tokio::time::sleep(ROUND).await;
    }
}

fn is_ok(response: &Response) -> bool {
    match response {
        Response::Parts(parts) => parts.iter().all(Result::is_ok),
        Response::Produced(parts) => parts.iter().all(Result::is_ok),
        other => matches!(other, Response::Done | Response::Ended(_)),
    }
}

impl Producer {
    async fn new(rig: &Rig, (id, is_tv2): (&'static str, bool)) -> Self {
        Self { id, is_tv2, pair: init(rig, Some(id)).await }
    }

    fn version(&self) -> i16 {
        if self.is_tv2 { 5 } else { 3 }
    }

    fn produce(&self, of: TopicPartition, number: i64) -> Request {
        let batch = sample::batch((self.pair.producer_id, self.pair.epoch), 0, 1, true, &body(of, number));
        let (version, transactional_id) = (if self.is_tv2 { 12 } else { 9 }, Some(self.id.into()));
        let batches = vec![(of, batch)];
        Request::Produce(Produce { version, transactional_id, batches, keys: Default::default(), refused: None })
    }

    /// Returns the requests of transaction `number`, which must be the first of this epoch. The commit is the last.
    fn transaction(&self, number: i64) -> Vec<Request> {
        let (version, transactional_id, producer) = (self.version(), Arc::<str>::from(self.id), self.pair);
        let mut requests = Vec::new();
        if !self.is_tv2 {
            let (partitions, id) = (vec![PARTITION, OTHER], || transactional_id.clone());
            let records = AddPartitionsToTxn { version, transactional_id: id(), producer, partitions };
            let offsets = AddOffsetsToTxn { version, transactional_id: id(), producer, group: "g".into() };
            requests.extend([Request::AddPartitionsToTxn(records), Request::AddOffsetsToTxn(offsets)]);
        }
        let member = MemberRef { group: "g".into(), member_id: "".into(), generation: -1, instance_id: None };
        let write = OffsetWrite { of: PARTITION, offset: Offset(number + 1), leader_epoch: -1, metadata: "".into() };
        let offsets = vec![write];
        let offsets =
            TxnOffsetCommit { version, transactional_id: transactional_id.clone(), producer, member, offsets };
        requests.extend([
            self.produce(PARTITION, number),
            Request::TxnOffsetCommit(offsets),
            self.produce(OTHER, number),
            Request::EndTxn(EndTxn { version, transactional_id, producer, commit: true }),
        ]);
        requests
    }
}

/// Sends requests until one is refused. Returns whether none was.
async fn send(rig: &Rig, requests: &[Request]) -> bool {
    for request in requests {
        if !is_ok(&rig.ask(request.clone()).await) {
            return false;
        }
    }
    true
}

/// Commits transaction `number` once, and begins it again if a change of leader loses it.
async fn commit(rig: &Rig, kind: (&'static str, bool), number: i64) {
    for _ in 0..10 {
        let producer = Producer::new(rig, kind).await;
        if rig.leader().await.next_offset() > number || send(rig, &producer.transaction(number)).await {
            return;
        }
    }
    panic!("transaction {number} of {kind:?} is refused");
}

async fn with_topics(seed: u64, nodes: u64) -> Rig {
    // A base is due whenever the log since the last one is larger than that.
    let change = |setup| Setup { change: logs_some, ..setup }.with(|options| options.times.base_log_bytes_min = 0);
    let rig = Rig::backed_up(seed, nodes, change).await;
    rig.create(TOPIC, "t", 1, &format!("{TIERED} segment.bytes=10000")).await;
    rig.create(OTHER.topic, "untiered", 1, "").await;
    rig
}

/// Checks that a restored directory has whole transactions with their offset, and returns how many.
fn transactions_in(restored: &Restored) -> i64 {
    let (machine, [tiered, untiered]) = restored.read([PARTITION, OTHER]);
    let count = tiered.len() as i64;
    assert_records(&tiered, PARTITION, 0..count);
    assert_records(&untiered, OTHER, 0..count);
    let committed = machine.group_offsets.get("g", PARTITION).map_or(0, |committed| committed.offset.0);
    assert_eq!(committed, count, "the group's offset at entry {}", restored.report.last_index);
    count
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_at_every_index_has_whole_transactions_and_their_offsets() {
    let mut rig = with_topics(171, 3).await;
    let mut acknowledged = Vec::new();
    for (number, kind) in (0..6).zip(KINDS.into_iter().cycle()) {
        let fault = [Fault::Fail, Fault::LoseAnswer, Fault::Delay(4 * ROUND)][number as usize % 3];
        for folder in ["/log/", "/data/", "/base"] {
            rig.store.add_times(Operation::Put, folder, fault, 1);
        }
        if number == 3 {
            // The leader dies with a logged transaction open, and with an upload of the log that lands afterwards.
            let late = rig.store.add_times(Operation::Put, "/log/", Fault::Hold, 1);
            let open = Producer::new(&rig, KINDS[0]).await.transaction(99);
            send(&rig, &open[..open.len() - 1]).await;
            rig.until_hit(&late, 1).await;
            let leader = rig.cluster.leader().await;
            rig.cluster.kill(leader);
            rig.full_backup().await;
            late.release();
            rig.cluster.restart(leader).await;
        }
        commit(&rig, kind, number).await;
        acknowledged.push(rig.applied());
    }
    rig.evict(PARTITION, 4).await;
    rig.until("a second base is stored", |rig| rig.keys("/bases/").len() > 1).await;
    let backup = rig.full_backup().await;
    rig.stop().await;

    assert_eq!(backup.catalog().await.ranges().len(), 1, "there is no gap");
    let (mut counts, mut bases) = (Vec::new(), BTreeSet::new());
    for index in backup.range().await {
        let restored = backup.restore(Until::Index(index)).await.unwrap_or_else(|error| panic!("{index}: {error}"));
        assert_eq!(restored.report.last_index, index);
        let count = transactions_in(&restored);
        assert!(count as usize >= acknowledged.partition_point(|at| *at <= index), "entry {index} lacks a commit");
        counts.push(count);
        bases.insert(restored.report.base_index);
    }
    counts.dedup();
    assert_eq!(counts, [0, 1, 2, 3, 4, 5, 6]);
    assert!(bases.len() > 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transaction_open_at_the_restore_point_cannot_commit_and_no_producer_id_is_reused() {
    let rig = with_topics(172, 1).await;
    let (mut cuts, mut given) = (Vec::new(), Vec::new());
    for (number, kind) in (0..).zip(KINDS) {
        let producer = Producer::new(&rig, kind).await;
        let requests = producer.transaction(number);
        // The cut is before the second record.
        let (before, after) = requests.split_at(requests.len() - 2);
        assert!(send(&rig, before).await);
        cuts.push((rig.applied(), number, producer, after.to_vec()));
        assert!(send(&rig, after).await);
        given.extend([producer.pair.producer_id, init(&rig, None).await.producer_id]);
    }
    let backup = rig.full_backup().await;
    rig.stop().await;

    for (index, number, producer, after) in cuts {
        let restored = backup.restore(Until::Index(index)).await.unwrap();
        assert_eq!(transactions_in(&restored), number);
        let store = FaultyStore::new();
        let rig = Rig::on(vec![restored.disk], &store, Setup { change: logs_some, ..Setup::tiered(&store) }).await;
        let goes_on = async || {
            for request in &after {
                let response = rig.ask(request.clone()).await;
                assert!(!is_ok(&response), "{producer:?}: {response:?}");
            }
        };
        goes_on().await;
        let successor = Producer::new(&rig, (producer.id, producer.is_tv2)).await;
        for new in [successor.pair, init(&rig, None).await] {
            assert!(given.iter().all(|old| *old < new.producer_id), "{new:?} after {given:?}");
        }
        goes_on().await;
        rig.assert_holds(PARTITION, 0..number).await;
        assert!(send(&rig, &successor.transaction(number)).await);
        for of in [PARTITION, OTHER] {
            rig.assert_holds(of, 0..number + 1).await;
        }
        rig.stop().await;
    }
}
