//! Readers that follow redirects, and read all the time. Each pass over their topic must give the records that were
//! acknowledged, once and in order, whichever nodes serve it. While the nodes have a limit, they repeat their passes to
//! keep the leader's link full.

use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::ResponseError as E;
use kafka_protocol::messages as m;
use kafka_protocol::messages::fetch_response::PartitionData;
use parking_lot::Mutex;

use super::clients::Producer;
use super::site::{SPARE, Site, ask};
use super::walk::Cluster;
use crate::client::Client;
use crate::fan_out::reader::{JAVA, Profile};
use crate::fetching;
use crate::harness::until;
use crate::requests::name;
use crate::send_order::Read;

const TOPIC: &str = "spread";
/// Bytes per second. The readers reach the first even on a busy machine, and the second hardly slows the walk.
const LOW_LIMIT: &str = "200000";
const LIMIT: &str = "1500000";

/// What a reader shares with the walk. The reader ends when the walk drops it.
#[derive(Default)]
struct Progress {
    replays: bool,
    /// What it had read each time that it reached the end.
    passes: BTreeSet<Vec<u64>>,
    has_read_from_follower: bool,
    /// A node and an offset for which it got OFFSET_OUT_OF_RANGE.
    reset: Option<(usize, i64)>,
}

struct Reader {
    profile: Profile,
    brokers: Vec<String>,
    connections: [Option<Client>; SPARE],
    /// The node that it reads from. After an error it looks for the leader.
    node: Option<usize>,
    is_moved: bool,
    position: i64,
    numbers: Vec<u64>,
}

impl Reader {
    fn start(site: &Site) -> Arc<Mutex<Progress>> {
        let mut reader = Self {
            profile: JAVA.unique(),
            brokers: site.machines[..SPARE].iter().map(|machine| machine.kafka.clone()).collect(),
            connections: Default::default(),
            node: None,
            is_moved: false,
            position: 0,
            numbers: Vec::new(),
        };
        let progress = Arc::<Mutex<Progress>>::default();
        let shared = Arc::downgrade(&progress);
        std::thread::spawn(move || {
            while let Some(progress) = shared.upgrade() {
                if reader.poll(&progress).is_none() {
                    (reader.node, reader.is_moved) = (None, false);
                    std::thread::sleep(Duration::from_millis(200));
                }
                std::thread::sleep(Duration::from_millis(10));
            }
        });
        progress
    }

    fn leader(&self) -> Option<usize> {
        let request = m::DescribeGroupsRequest::default().with_groups(vec![m::GroupId("any".into())]);
        self.brokers.iter().position(|node| ask(node, &request, 4).is_some_and(|it| it.groups[0].error_code == 0))
    }

    fn fetch(&mut self, node: usize) -> Option<PartitionData> {
        let mut client = self.connections[node].take().or_else(|| self.profile.connect(&self.brokers[node]))?;
        let request = fetching::request(&name(TOPIC), &[(0, self.position)]).with_isolation_level(1);
        let mut response = client.ask(&request.with_max_bytes(150_000).with_max_wait_ms(500), 12)?;
        self.connections[node] = Some(client);
        response.responses.pop()?.partitions.pop()
    }

    /// Returns None after an error.
    fn poll(&mut self, progress: &Mutex<Progress>) -> Option<()> {
        let node = self.node.or_else(|| self.leader())?;
        // The client panics if its node dies within a response.
        let fetched = catch_unwind(AssertUnwindSafe(|| self.fetch(node))).ok()??;
        let (read, mut progress) = (Read::of(&fetched), progress.lock());
        if fetched.error_code == E::OffsetOutOfRange.code() {
            progress.reset = Some((node, self.position));
        }
        (fetched.error_code == 0).then_some(())?;
        if let Ok(follower) = usize::try_from(fetched.preferred_read_replica.0) {
            (self.node, self.is_moved) = (Some(follower), true);
            return Some(());
        }
        progress.has_read_from_follower |= self.is_moved && !read.records.is_empty();
        self.numbers.extend(read.records.iter().map(|(_, value)| value.parse::<u64>().unwrap()));
        (self.node, self.position) = (Some(node), read.next_offset.unwrap_or(self.position));
        if self.position >= fetched.last_stable_offset {
            progress.passes.insert(self.numbers.clone());
            if progress.replays {
                (self.position, self.numbers) = (0, Vec::new());
            }
        }
        Some(())
    }
}

pub struct Readers {
    all: [Arc<Mutex<Progress>>; 3],
    producer: Producer,
    number: u64,
    acknowledged: Vec<u64>,
}

impl Readers {
    fn start(site: &Site) -> Self {
        site.must(&format!(
            "topic create {TOPIC} -p 1 --if-not-exists -c max.message.bytes=200000 -c compression.type=producer \
             -c retention.ms=-1 -c retention.bytes=-1 -c remote.storage.enable=false"
        ));
        Producer::burst(site, TOPIC, [1, 2, 3]);
        let all = [(); 3].map(|()| Reader::start(site));
        Self { all, producer: Producer::default(), number: 3, acknowledged: vec![1, 2, 3] }
    }

    fn write_and_check(&mut self, site: &Site) {
        for _ in 0..2 {
            self.number += 1;
            self.acknowledged.extend(self.producer.write(site, TOPIC, self.number).then_some(self.number));
        }
        for progress in &self.all {
            until("a reader that follows redirects has every record", || {
                let progress = progress.lock();
                assert_eq!(progress.reset, None, "a reader would reset its position");
                let wrong = progress.passes.iter().find(|pass| !self.acknowledged.starts_with(pass));
                assert_eq!(wrong, None, "{:?} were acknowledged", self.acknowledged);
                progress.passes.contains(&self.acknowledged)
            });
        }
    }
}

impl Site {
    pub fn give_readers_a_turn(&mut self, is_limited: bool, is_spread: bool) {
        let is_first = self.readers.is_none();
        let mut readers = self.readers.take().unwrap_or_else(|| Readers::start(self));
        if self.metric("katomic_feature_level").is_some_and(|level| level >= 4.0) {
            readers.all.iter().for_each(|progress| progress.lock().replays = is_limited);
            // Later, a restart may keep readers off a follower for a minute.
            if is_first && is_limited && is_spread && self.machines[1].is_started() {
                self.set_reads(LOW_LIMIT, true);
                until("a reader is moved", || readers.all.iter().any(|it| it.lock().has_read_from_follower));
            }
            self.set_reads(if is_limited { LIMIT } else { "" }, is_spread);
        }
        readers.write_and_check(self);
        let moved = readers.all.iter().filter(|it| std::mem::take(&mut it.lock().has_read_from_follower)).count();
        self.note(&format!("followers have served {moved} readers"));
        self.readers = Some(readers);
    }

    fn set_reads(&mut self, limit: &str, is_spread: bool) {
        let settings = format!("katomic.network.out.bytes.per.second={limit} katomic.reads.spread={is_spread}");
        self.note(&settings);
        assert!(self.set(None, &settings));
    }
}
