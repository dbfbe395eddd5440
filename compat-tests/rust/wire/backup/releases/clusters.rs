//! Stored data in a cluster of three: 0.6.0's at each feature level, and each release's single nodes and backups.

use std::fs::File;
use std::path::Path;

use super::{Rig, SETTINGS, commits_the_open_transaction, has_evicted_segments, has_history, has_security};
use super::{has_tiered_records, json_of, keys, named, offset, sample};
use crate::client::{Writer, keyed_by};
use crate::harness::http::has_status;
use crate::harness::{Broker, Machine, Node, copy, is_foreign, katomic, port, until};
use crate::members::committed;
use crate::requests::{BROKER, TOPIC};
use crate::settings::described;

/// Lines of a first start, in their order. A kill follows each.
const KILLED_AT: [&str; 3] = ["reading the log", "the log is replayed", "this node leads"];

fn node(store: &Path, is_secured: bool) -> Node {
    let is_open = |setting: &&str| !setting.contains("auth") && !setting.starts_with("super.users");
    let settings = Vec::from_iter(SETTINGS.into_iter().filter(|it| is_secured || is_open(it)));
    // The source of every link is gone.
    let own = [format!("katomic.store.url={}", store.display()), format!("katomic.link.bootstrap.servers={}", port())];
    Node::serve().settings(&settings).settings(&own)
}

fn launch(machine: Machine, node: &Node) -> Rig {
    Rig { broker: Broker::launch(machine, node.clone()), store: tempfile::tempdir().unwrap() }
}

/// Starts the nodes again and again, and kills all of them at a later step each time.
fn kill_during_the_first_start(machines: &mut [Machine], node: &Node) {
    for line in KILLED_AT {
        machines.iter_mut().for_each(|machine| machine.start_with_new_log(node));
        until(line, || machines.iter().any(|machine| machine.log().contains(line)));
        machines.iter_mut().for_each(Machine::kill);
    }
}

/// Makes a node the leader, so that it serves from its own data.
fn lead(rig: &Rig, id: usize) {
    until(&format!("node {id} leads"), || {
        katomic(&format!("cluster transfer --to {id} --user ann --password sample-password"))
            .admin(rig.broker.admin().unwrap())
            .run();
        let is_leader = || crate::offsets::list(&mut rig.broker.connect(), &named("events"), 0, -1, 5).0 == 0;
        has_status(rig.broker.admin().unwrap(), "ready") && is_leader()
    });
}

/// The level rises once all members answer. A link of level 2 then makes the leader skip terms.
fn await_rise(rig: &Rig, level: usize) {
    let has = |name, least| rig.broker.metric(name) >= Some(least);
    until("the level has risen", || {
        has_status(rig.broker.admin().unwrap(), "ready")
            && has("katomic_feature_level", 5.0)
            && (level != 2 || has("katomic_raft_term", 20_000.0))
    });
}

fn has_everything(rig: &Rig, level: usize) {
    has_history(rig);
    assert_eq!((keys(rig, "behind"), offset(rig, "behind")), ("behind-0 behind-1 ".to_owned(), 4));
    let mut client = rig.broker.connect();
    assert_eq!(described(&mut client, TOPIC, "configured", "max.message.bytes"), "12345");
    assert_eq!(described(&mut client, BROKER, "", "message.max.bytes"), "2345678");
    if level >= 1 {
        has_security(rig);
    }
    match level {
        0 => {}
        1 => [has_tiered_records, has_evicted_segments].iter().for_each(|check| check(rig)),
        2 => {
            let read = rig.done(&["topic", "consume", "mirror", "--format", "%o:%k "], "");
            assert_eq!(read, "2:plain-0 3:committed-0 5:promoted-0 ");
            assert_eq!(committed(&mut client, &named("reader"), &named("mirror")).1, 3);
        }
        _ => {
            let added = if rig.broker.metric("katomic_feature_level") >= Some(4.0) { (0, 1) } else { (-1, -1) };
            assert_eq!([0, 1].map(|it| client.queue_offsets("mailers", "jobs", it)), [Ok((1, 0)), Ok(added)]);
        }
    }
}

/// The producer that wrote after the promotion goes on with its id.
fn takes_the_next_batch_of_the_mirror(rig: &Rig) {
    let mut client = rig.broker.connect();
    let last = client.stored("mirror").pop().unwrap();
    let writer = Writer { id: last.producer_id, epoch: last.producer_epoch, transactional: false };
    let written = client.produce(&named("mirror"), keyed_by(writer, 1, "promoted-1", ""));
    assert_eq!((written.error_code, written.base_offset), (0, 6));
}

/// Starts the first `at_once` nodes, and the others when those have served.
fn open_level(level: usize, at_once: usize, is_killed: bool) {
    let (from, dir) = (sample(&format!("dec80cab/level-{level}")), tempfile::tempdir().unwrap());
    copy(&from.join("store"), &dir.path().join("store"));
    let node = node(&dir.path().join("store"), level >= 1);
    let mut machines = [1, 2, 3].map(|id| {
        let mut machine = Machine::within(&dir, id);
        machine.rpc = format!("127.0.6.{}:251{id}1", 10 + level);
        copy(&from.join(format!("node-{id}")), &machine.data_dir);
        machine
    });
    if is_killed {
        kill_during_the_first_start(&mut machines, &node);
    }
    let mut rigs = machines.into_iter().map(|machine| launch(machine, &node));
    let mut started = Vec::from_iter(rigs.by_ref().take(at_once));
    for id in 1..=3 {
        if id > at_once {
            started.extend(rigs.next());
        }
        if started.len() == 3 {
            await_rise(&started[id - 1], level);
        }
        lead(&started[id - 1], id);
        has_everything(&started[id - 1], level);
    }
    commits_the_open_transaction(&started[2]);
    if level == 2 {
        takes_the_next_batch_of_the_mirror(&started[2]);
    }
}

fn open(level: usize) {
    // The memberships name fixed addresses, which another run of these tests may use.
    let addresses = File::create(std::env::temp_dir().join(format!("katomic-sample-level-{level}.lock"))).unwrap();
    addresses.lock().unwrap();
    for (at_once, is_killed) in [(3, false), (2, false), (3, true)].into_iter().filter(|_| !is_foreign()) {
        open_level(level, at_once, is_killed);
    }
}

#[test]
fn three_nodes_of_level_0_open_together_with_a_late_third_and_after_kills() {
    open(0);
}

#[test]
fn three_nodes_of_level_1_keep_their_evicted_segments() {
    open(1);
}

#[test]
fn three_nodes_of_level_2_keep_their_promoted_link_and_its_producers() {
    open(2);
}

#[test]
fn three_nodes_of_level_3_queue_a_partition_that_no_worker_has_seen() {
    open(3);
}

#[test]
fn three_nodes_of_levels_4_and_5_open_in_the_same_ways() {
    [4, 5].into_iter().for_each(open);
}

/// Kills a single node during its first start, and then adds a second node and a late third.
fn grow(fill: impl FnOnce(&Path)) {
    if is_foreign() {
        return;
    }
    let mut first = Machine::new();
    fill(&first.data_dir);
    // A node joins without a login.
    let node = node(&first.data_dir.join("store"), false);
    kill_during_the_first_start(std::slice::from_mut(&mut first), &node);
    let (joining, mut rigs) = (node.clone().seeds([&first]), vec![launch(first, &node)]);
    lead(&rigs[0], 1);
    for _ in 0..2 {
        rigs.push(launch(Machine::new(), &joining));
        let rig = &rigs[rigs.len() - 1];
        until("the node has joined", || has_status(rig.broker.admin().unwrap(), "ready"));
        lead(rig, rig.broker.json("/v1/node_config")["node_id"].as_u64().unwrap() as usize);
        has_history(rig);
    }
}

/// One sample of each release. All but the first have a backup.
const RELEASES: [&str; 7] = [
    "11dadd3/replicated",
    "97f757c/backed-up",
    "940c7345/killed",
    "e1cf40b1/killed",
    "e5176cce/killed",
    "e95ad120/killed",
    "dec80cab/killed",
];

#[test]
fn a_node_of_each_release_outlives_kills_in_its_first_start_and_grows_to_three() {
    RELEASES.into_iter().for_each(|name| grow(|dir| copy(&sample(name), dir)));
}

#[test]
fn a_backup_of_each_release_outlives_kills_in_its_first_start_and_grows_to_three() {
    for from in RELEASES[1..].iter().map(|name| sample(name).join("store")) {
        let from = from.to_str().unwrap();
        grow(|dir| drop(json_of(&["restore", "--from", from, "--data-dir", dir.to_str().unwrap(), "--download-all"])));
    }
}
