//! Scenarios of followers that lag by few entries and many bytes. A node's id is one more than its number.

use std::collections::VecDeque;
use std::time::Duration;

use katomic::disk::FaultyDisk;
use katomic::log::cluster::membership::Changed;

use super::super::lasting::change_members;
use super::super::network::Uplink;
use super::super::world::address;
use super::bulk::is_written;
use super::*;

/// A producer that keeps `depth` batches of `bytes` unanswered.
struct Writer {
    conn: ConnId,
    bytes: usize,
    depth: usize,
    pending: VecDeque<RequestId>,
    written_bytes: usize,
    /// When a batch was last acknowledged.
    acked_us: u64,
    longest_pause_ms: u64,
}

impl Writer {
    fn new(stage: &mut Stage, bytes: usize, depth: usize) -> Self {
        let (_, leader) = stage.world.serving().expect("a node leads");
        let conn = stage.open(leader);
        let acked_us = stage.world.now_us;
        Self { conn, bytes, depth, pending: VecDeque::new(), written_bytes: 0, acked_us, longest_pause_ms: 0 }
    }

    fn turn(&mut self, stage: &mut Stage) {
        let world = &stage.world;
        while let Some(id) = self.pending.pop_front_if(|id| world.probed.contains_key(id)) {
            if is_written(world.probed.get(&id)) {
                self.written_bytes += self.bytes;
                self.acked_us = world.now_us;
            }
        }
        self.longest_pause_ms = self.longest_pause_ms.max((world.now_us - self.acked_us) / 1_000);
        (self.pending.len()..self.depth).for_each(|_| self.pending.push_back(stage.send_bytes(self.conn, self.bytes)));
    }

    /// Writes for this long, and returns the MB/s.
    fn run(&mut self, stage: &mut Stage, ms: u64) -> f64 {
        let before = self.written_bytes;
        self.run_until(stage, ms, |_| false);
        (self.written_bytes - before) as f64 / ms as f64 / 1e3
    }

    /// Writes until `holds` is true, for at most `within_ms`. Returns whether it is.
    fn run_until(&mut self, stage: &mut Stage, within_ms: u64, mut holds: impl FnMut(&mut Stage) -> bool) -> bool {
        (0..within_ms / 20).any(|_| {
            self.turn(stage);
            stage.world.run_ms(20);
            holds(stage)
        })
    }
}

impl Stage {
    fn with_nodes(count: usize) -> Self {
        Self::build_with(settings(), &vec![Staging::Memory; count], None, |it| it.log_file_bytes_max = 4 << 20)
    }

    /// Commits this many entries of 900 KB, as fast as the links allow.
    fn write_burst(&mut self, entries: usize) {
        let mut writer = Writer::new(self, 900_000, 1);
        let bytes = writer.bytes;
        while writer.written_bytes < entries * bytes {
            writer.run(self, 20);
        }
        self.world.run_ms(50);
    }

    /// Returns the numbers of the voters that a node reports as in sync.
    fn in_sync(&self, node: NodeId) -> Vec<NodeId> {
        let members = self.world.with(node, |log| log.status().members).unwrap_or_default();
        members.iter().filter(|member| member.in_sync).map(|member| member.node_id as NodeId - 1).collect()
    }

    fn lag_of(&self, node: NodeId) -> Duration {
        let (_, leader) = self.world.serving().expect("a node leads");
        let lags = self.world.with(leader, |log| log.lag_times()).expect("it runs");
        lags.into_iter().find(|(id, _)| *id == node as u64 + 1).expect("it is a member").1
    }

    fn votes(&self, node: NodeId) -> bool {
        let members = self.world.with(0, |log| log.status().members).expect("it runs");
        members.iter().any(|member| member.node_id == node as u64 + 1 && member.voter)
    }

    fn erase(&mut self, node: NodeId) {
        self.world.crash(node);
        change_members(
            &mut self.world,
            Changed::Gone,
            |log| async move { log.remove_node(node as u64 + 1).await.ok() },
        );
        self.world.places[node].disk = FaultyDisk::new(7);
        self.world.voters -= 1;
    }

    /// Has every running node take a checkpoint, and purge what its budget allows.
    fn checkpoint(&mut self) {
        let start = |node| self.world.spawn(node, |log| async move { log.checkpoint().await });
        let tasks: Vec<_> = self.world.nodes().filter_map(start).collect();
        assert!(self.world.run_until(5_000, |_| tasks.iter().all(|task| task.is_finished())));
    }

    /// Node 2 misses 9 MB in ten entries, and returns on a link of 1 MB/s.
    fn return_after_burst(&mut self) {
        self.world.crash(2);
        self.write_burst(10);
        self.world.run_ms(2_000);
        self.world.links.bandwidth[2] = Some(1);
        self.world.start(2);
    }

    /// Checks that node 2 is in sync only once it has nearly everything, so that `other` can fail without a pause.
    fn await_in_sync_and_lose(&mut self, other: NodeId) {
        let (_, leader) = self.world.serving().expect("a node leads");
        let mut writer = Writer::new(self, 0, 1);
        let is_seen_in_sync = |stage: &mut Stage| [leader, other, 2].iter().any(|at| stage.in_sync(*at).contains(&2));
        assert!(!writer.run_until(self, 3_000, is_seen_in_sync), "it is in sync with seconds of data to go");
        assert!(self.lag_of(2) >= Duration::from_secs(2));
        assert!(writer.run_until(self, 30_000, is_seen_in_sync), "{}", self.world.describe());
        self.world.crash(other);
        writer.run(self, 3_000);
        assert!(writer.longest_pause_ms <= 500, "writes paused for {} ms", writer.longest_pause_ms);
    }
}

#[test]
fn a_new_node_votes_only_once_it_has_a_burst_of_few_large_entries_so_writes_do_not_pause() {
    let mut stage = Stage::with_nodes(4);
    stage.erase(3);
    stage.world.crash(2);
    stage.world.links.bandwidth[3] = Some(2);
    stage.world.start(3);
    stage.world.run_ms(1_000);
    // The burst is younger than a second when the node is added.
    stage.write_burst(10);
    let mut writer = Writer::new(&mut stage, 0, 1);
    stage.world.spawn(0, |log| async move { log.add_node(Some(4), &address(3)).await });
    assert!(!writer.run_until(&mut stage, 4_000, |stage| stage.votes(3)), "it votes before it has the burst");
    assert!(writer.run_until(&mut stage, 10_000, |stage| stage.votes(3)), "{}", stage.world.describe());
    writer.run(&mut stage, 2_000);
    assert!(writer.longest_pause_ms <= 500, "writes paused for {} ms", writer.longest_pause_ms);
}

#[test]
fn a_follower_that_returns_after_few_large_entries_is_behind_until_it_has_them() {
    let mut stage = Stage::with_nodes(NODES);
    stage.return_after_burst();
    stage.await_in_sync_and_lose(1);
}

#[test]
fn a_returning_follower_is_behind_under_a_new_leader_and_after_a_restart_of_all_nodes() {
    for restarts_all in [false, true] {
        let mut stage = Stage::with_nodes(NODES);
        stage.world.crash(2);
        stage.write_burst(10);
        stage.world.run_ms(2_000);
        stage.world.kill(0);
        if restarts_all {
            stage.world.kill(1);
            stage.world.start(1);
        }
        stage.world.start(0);
        stage.elect(1);
        stage.world.links.bandwidth[2] = Some(1);
        stage.world.start(2);
        stage.await_in_sync_and_lose(0);
    }
}

#[test]
fn a_follower_is_behind_while_it_receives_a_checkpoint() {
    let mut stage = Stage::build_with(settings(), &[Staging::Memory; NODES], None, |it| it.log_retained_bytes = 0);
    stage.world.crash(2);
    stage.write_burst(10);
    stage.world.run_ms(2_000);
    stage.checkpoint();
    stage.world.links.bandwidth[2] = Some(2);
    stage.world.start(2);
    stage.await_in_sync_and_lose(1);
}

#[test]
fn a_voter_is_not_removed_or_made_the_leader_while_that_needs_a_follower_that_is_behind() {
    let mut stage = Stage::with_nodes(NODES);
    stage.return_after_burst();
    stage.world.run_ms(1_000);
    let removal = stage.world.spawn(0, |log| async move { log.remove_node(2).await.is_ok() });
    let transfer = stage.world.spawn(0, |log| async move { log.transfer_leadership(Some(3)).await.is_ok() });
    let mut writer = Writer::new(&mut stage, 0, 1);
    writer.run(&mut stage, 3_000);
    let results = [removal, transfer].map(|task| futures_util::FutureExt::now_or_never(task?)?.ok());
    assert_eq!(results, [Some(false); 2]);
    assert!(writer.longest_pause_ms <= 100, "writes paused for {} ms", writer.longest_pause_ms);
}

#[test]
fn followers_stay_in_sync_when_one_syncs_for_300_ms_and_when_all_disks_take_seconds() {
    for sync_ms in [[1, 1, 300], [2_500; NODES]] {
        let mut stage = Stage::with_nodes(NODES);
        stage.world.places.iter().zip(sync_ms).for_each(|(place, ms)| place.behaviour.lock().sync_ms = (ms, ms));
        let mut writer = Writer::new(&mut stage, 0, 1);
        let has_left = writer.run_until(&mut stage, 8_000, |stage| stage.in_sync(0).len() < NODES);
        assert!(!has_left, "syncs of {sync_ms:?} ms: {}", stage.world.describe());
    }
}

#[test]
fn writes_pause_at_most_2_s_when_the_follower_that_is_ahead_dies_during_a_backfill_that_fills_the_link() {
    const LINK: usize = 5;
    for (weights, bytes, backfill_ms) in [([0, 2, 1], 100_000, 10_000), ([0, 6, 1], 400_000, 8_300)] {
        let mut stage = Stage::with_nodes(NODES);
        stage.world.links.uplink = Some(Uplink::new(0, LINK, &weights));
        stage.world.links.latency_us = 1_000;
        let mut writer = Writer::new(&mut stage, bytes, 3_200_000 / bytes);
        let mut lag_max = Duration::ZERO;
        writer.run_until(&mut stage, backfill_ms, |stage| {
            lag_max = lag_max.max(stage.lag_of(2));
            false
        });
        let links = writer.written_bytes as f64 / (backfill_ms as usize * 1_000 * LINK) as f64;
        stage.world.crash(1);
        writer.run(&mut stage, 2_500);
        let seen = format!("{weights:?}: {links} links, lag {lag_max:?}, pause {} ms", writer.longest_pause_ms);
        assert!(links >= 0.45 && lag_max.as_millis() <= 1_500 && writer.longest_pause_ms <= 2_000, "{seen}");
    }
}

#[test]
fn two_of_four_followers_that_get_less_of_a_full_link_stay_in_sync() {
    let mut stage = Stage::with_nodes(5);
    stage.world.links.uplink = Some(Uplink::new(0, 8, &[0, 3, 3, 1, 1]));
    let mut writer = Writer::new(&mut stage, 100_000, 30);
    assert!(!writer.run_until(&mut stage, 6_000, |stage| stage.in_sync(0).len() < 5));
    let rate = writer.written_bytes as f64 / 6e6;
    assert!(rate >= 1.8, "{rate} of 2 MB/s");
}

#[test]
fn a_follower_that_is_slow_by_itself_does_not_set_the_pace_of_bulk() {
    for own_bandwidth in [1, 3] {
        let mut stage = Stage::with_nodes(NODES);
        stage.world.links.bandwidth[1..3].copy_from_slice(&[Some(4), Some(own_bandwidth)]);
        let mut writer = Writer::new(&mut stage, 100_000, 30);
        // At first, bulk is held once or twice to measure the follower.
        let rates = [5_500, 3_000].map(|ms| writer.run(&mut stage, ms));
        assert!(rates[0] >= 3.2 && rates[1] >= 3.7, "{rates:?} of 4 MB/s beside a follower with {own_bandwidth}");
    }
}

#[test]
fn a_dead_paused_hung_or_slowly_syncing_follower_delays_no_bulk() {
    let faults: [fn(&mut Stage); 5] = [
        |stage| stage.world.crash(2),
        |stage| stage.fault(Fault::Pause(2, 60_000)),
        |stage| stage.world.places[2].behaviour.lock().sync_ms = (60_000, 60_000),
        |stage| stage.world.places[2].behaviour.lock().sync_ms = (300, 300),
        |stage| stage.world.places[2].behaviour.lock().sync_ms = (500, 900),
    ];
    for (number, fault) in faults.into_iter().enumerate() {
        let mut stage = Stage::with_nodes(NODES);
        // A batch is sent every 20 ms, and none may take longer than that.
        let mut writer = Writer::new(&mut stage, 40_000, 1);
        writer.run(&mut stage, 200);
        fault(&mut stage);
        let rate = writer.run(&mut stage, 2_500);
        let pause_ms = writer.longest_pause_ms;
        assert!(rate >= 1.98 && pause_ms == 0, "fault {number}: {rate} MB/s, a pause of {pause_ms} ms");
    }
}
