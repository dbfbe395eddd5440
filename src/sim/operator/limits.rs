//! Slow links, small disks and the measurement of pauses, for the walk's steps with ballast.

use std::path::Path;

use katomic::leader::request::{Produce, Request, Response};
use katomic::types::Refusal;

use super::super::clients::stopwatch::Stopwatch;
use super::super::disk::{self, DIR};
use super::super::node::segment_options;
use super::super::records::{batch, padded};
use super::super::walk::steps::{Plan, Step};
use super::super::walk::{Cluster, Limits};
use super::super::world::{PROBE, World};
use super::{Simulated, WITHIN_MS};

const TOPIC: &str = "ballast";
const BATCH_BYTES: usize = 450_000;
const BATCHES: usize = 20;
/// The MB/s of a slow link.
const SLOW_LINK: u64 = 2;
/// The smallest disk has this much room, and each further one as much more.
const ROOM_BYTES: u64 = 3 << 20;
/// A leader with a full disk has handed over after this long, if that helps.
const HANDED_OVER_US: u64 = 10_000_000;

impl Simulated {
    /// Sends one batch of ballast to the leader, and returns its result if it has one.
    fn produce_ballast(&mut self) -> Option<Result<(), Refusal>> {
        if !self.world.topics.contains_key(TOPIC) {
            self.create_topic(TOPIC, "retention.bytes=-1 retention.ms=-1 remote.storage.enable=false");
        }
        let leader = self.leader();
        let world = &mut self.world;
        let number = world.batch_number();
        world.oracle.sent(number, None, None);
        let batches = vec![(world.partition(TOPIC, 0), padded(&batch(None, -1, 1, false, number), BATCH_BYTES))];
        let produce = Produce { version: 9, transactional_id: None, batches, keys: Default::default(), refused: None };
        let conn = world.open(PROBE, leader);
        let id = world.send(conn, Request::Produce(produce));
        world.run_until(WITHIN_MS, |world| world.probed.contains_key(&id));
        world.close(conn);
        match world.probed.get(&id)? {
            Response::Produced(parts) => Some(parts[0].map(drop)),
            Response::Refused(refusal) => Some(Err(*refusal)),
            _ => None,
        }
    }
}

impl Limits for Simulated {
    fn write_ballast(&mut self) {
        let written = (0..10 * BATCHES).filter(|_| self.produce_ballast() == Some(Ok(()))).take(BATCHES).count();
        assert_eq!(written, BATCHES, "the ballast is not written");
    }

    fn delete_ballast(&mut self) {
        self.delete_topic(TOPIC);
    }

    fn set_slow_link(&mut self, node: usize, is_slow: bool) {
        self.world.links.bandwidth[node] = is_slow.then_some(SLOW_LINK);
    }

    fn await_in_sync(&mut self, nodes: &[usize]) {
        self.until("all nodes are in sync", |world| {
            let status = world.serving().and_then(|(_, leader)| world.with(leader, |log| log.status()));
            status.is_some_and(|status| status.members.iter().filter(|member| member.in_sync).count() == nodes.len())
        });
    }

    fn limit_disks(&mut self, nodes: &[usize]) {
        self.world.places.iter().for_each(|place| place.disk.set_capacity(u64::MAX));
        for (rank, node) in (1..).zip(nodes) {
            let disk = &self.world.places[*node].disk;
            let size = |path: &Path| disk::content(disk, path).len() as u64;
            let used: u64 = disk::files(disk, Path::new(DIR)).iter().map(|path| size(path)).sum();
            disk.set_capacity(used + segment_options().free_bytes_min + rank * ROOM_BYTES);
        }
    }

    fn fill_disks(&mut self) {
        let mut written_us = self.world.now_us;
        let mut last = None;
        while self.world.now_us < written_us + HANDED_OVER_US {
            last = self.produce_ballast();
            match last {
                Some(Ok(())) => written_us = self.world.now_us,
                Some(Err(_)) | None => self.wait(500),
            }
        }
        assert_eq!(last, Some(Err(Refusal::StorageError)), "the answer of full disks: {}", self.world.describe());
    }

    fn serving_node(&mut self) -> usize {
        self.leader()
    }

    fn begin_timing(&mut self) {
        let batches = |world: &World| world.oracle.logs.values().map(Vec::len).sum::<usize>();
        let before = batches(&self.world);
        self.until("the load writes", |world| batches(world) != before);
        self.longest_pause_ms = Stopwatch::start(&mut self.world);
    }

    fn longest_pause_ms(&mut self) -> u64 {
        self.longest_pause_ms.get()
    }
}

/// Plays these steps on a cluster of this size.
fn walk(nodes: usize, steps: &[Step]) {
    let seed = nodes as u64;
    super::run(seed, &Plan { nodes, steps: steps.to_vec(), ..Plan::of(seed, 0) }, false);
}

#[test]
fn no_step_of_a_replacement_or_a_restart_pauses_writes_for_more_than_2_s_on_three_nodes() {
    walk(3, &[Step::Replace(1), Step::ComeBack(1)]);
}

#[test]
fn no_step_of_a_replacement_or_a_restart_pauses_writes_for_more_than_2_s_on_five_nodes() {
    walk(5, &[Step::Replace(1), Step::ComeBack(1)]);
}

#[test]
fn a_deletion_empties_full_disks_of_different_sizes_on_three_nodes() {
    walk(3, &[Step::Fill(true), Step::Fill(false)]);
}

#[test]
fn a_deletion_empties_full_disks_of_different_sizes_on_five_nodes() {
    walk(5, &[Step::Fill(true), Step::Fill(false)]);
}

#[test]
fn the_preferred_rack_leads_after_a_restore_and_with_acls() {
    let backup = Step::Backup(Some(86_400));
    walk(3, &[backup, Step::Recover, Step::Acls(true), Step::Join, Step::Join, Step::Prefer(1)]);
}
