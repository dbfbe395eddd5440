//! The registry on three nodes: racing writers, lost leaders, lagging nodes and an upgrade.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};

use super::topic::{COMPACTS_AT_ONCE, await_compaction};
use super::*;
use crate::client::{NO_PID, batch};

/// Ends the writers, also if the test fails.
struct Stop<'a>(&'a AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Relaxed);
    }
}

#[test]
fn writers_at_all_nodes_get_unique_ids_and_consecutive_versions_across_a_killed_and_a_paused_leader() {
    let Some(mut cluster) = Cluster::start(&[LISTENER]) else { return };
    let (http, count, is_over) = (cluster.http_addresses(), AtomicUsize::new(0), AtomicBool::new(false));
    // Each pair of nodes has a writer at one and a reader at the other.
    let work = |writer: usize| {
        let (own, other) = (&http[writer % 3], &http[(writer + 1 + writer / 3) % 3]);
        let one = |round: usize| {
            let mark = format!("{writer}-{round}");
            let id = register(own, "shared", &mark);
            let found = match round % 2 {
                0 => decided(other, &format!("GET /schemas/ids/{id}"), &[], ""),
                _ => decided(other, "POST /subjects/shared", &[], &body(&mark)),
            };
            assert_eq!(found.ok()["schema"], schema(&mark));
            count.fetch_add(1, Relaxed);
            id
        };
        (0..).take_while(|_| !is_over.load(Relaxed)).map(one).collect::<Vec<_>>()
    };
    let progress = || {
        let goal = count.load(Relaxed) + 20;
        until("the writers go on", || count.load(Relaxed) >= goal);
    };
    let ids: Vec<u64> = std::thread::scope(|scope| {
        let (stop, writers): (_, Vec<_>) =
            (Stop(&is_over), (0..6).map(|writer| scope.spawn(move || work(writer))).collect());
        progress();
        let killed = cluster.await_leader();
        cluster.kill(killed);
        progress();
        cluster.restart(killed, &[]);
        decided(&http[killed - 1], "GET /status/ready", &[], "");
        let paused = cluster.await_leader();
        cluster.node(paused).signal(Signal::STOP);
        progress();
        cluster.node(paused).signal(Signal::CONT);
        progress();
        drop(stop);
        writers.into_iter().flat_map(|writer| writer.join().unwrap()).collect()
    });
    let expected = BTreeSet::from_iter(1..=ids.len() as u64);
    assert_eq!(BTreeSet::from_iter(ids), expected);
    for node in &http {
        assert_eq!(decided(node, "GET /subjects/shared/versions", &[], "").ok(), json!(expected));
    }
}

#[test]
fn a_follower_gets_its_writes_in_while_clients_keep_the_leader_writing() {
    let Some(cluster) = Cluster::start(&[LISTENER]) else { return };
    cluster.while_led(|leader| {
        let (is_over, count) = (AtomicBool::new(false), AtomicUsize::new(0));
        let write = |node: usize| {
            let line = format!("PUT /config/{}", crate::client::fresh("s"));
            decided(&cluster.nodes[node].http, &line, &[], r#"{"compatibility":"FULL"}"#).ok();
            count.fetch_add(1, Relaxed);
        };
        std::thread::scope(|scope| {
            let _stop = Stop(&is_over);
            for _ in 0..4 {
                scope.spawn(|| {
                    while !is_over.load(Relaxed) {
                        write(leader - 1)
                    }
                });
            }
            until("the leader is busy", || count.load(Relaxed) > 10);
            (0..2).for_each(|_| write(leader % 3));
        });
    });
}

#[test]
fn a_node_without_a_leader_serves_known_ids_and_reports_unknown_ones_as_unavailable() {
    let Some(mut cluster) = Cluster::start(&[LISTENER]) else { return };
    let follower = cluster.await_leader() % 3 + 1;
    let http = cluster.node(follower).http.clone();
    register(&http, "s", 1);
    (1..=3).filter(|node| *node != follower).for_each(|node| cluster.kill(node));
    let unknown = send(&http, "GET /schemas/ids/2", &[], "").unwrap();
    assert!((unknown.status, unknown.code()) == (503, UNAVAILABLE) && unknown.head.contains("retry-after"));
    let guid = send(&http, "GET /schemas/ids/1", &[], "").unwrap().ok()["guid"].take();
    for path in ["ids/1", "ids/1?subject=s", "ids/1?subject=other", &format!("guids/{}", guid.as_str().unwrap())] {
        assert_eq!(send(&http, &format!("GET /schemas/{path}"), &[], "").unwrap().ok()["schema"], schema(1));
    }
}

#[test]
fn writes_are_unavailable_and_create_no_topic_until_the_feature_level_rises() {
    let Some(mut cluster) = Cluster::start(&[LISTENER, "katomic.feature.level.max=1"]) else { return };
    for node in 1..=3 {
        let http = cluster.node(node).http.clone();
        assert_eq!(decided(&http, "GET /subjects", &[], "").ok(), json!([]));
        if node == 3 {
            let refused = send(&cluster.node(1).http, "POST /subjects/s/versions", &[], &body(0)).unwrap();
            assert!(refused.code() == UNAVAILABLE && refused.text.contains("upgrade every node"), "{refused:?}");
            assert!(cluster.metadata(cluster.await_leader(), None).unwrap().topics.iter().all(|it| it.is_internal));
        }
        cluster.restart(node, &["katomic.feature.level.max=2"]);
        decided(&http, "GET /status/ready", &[], "");
    }
    assert_eq!(register(&cluster.node(1).http, "s", 1), 1);
}

#[test]
fn a_node_that_installs_a_checkpoint_drops_a_schema_whose_tombstone_it_never_saw() {
    let purges = ["katomic.log.retained.bytes=0", "katomic.wal.file.bytes=4MiB", "katomic.checkpoint.interval.ms=1000"];
    let Some(cluster) = Cluster::start(&[&purges[..], &[LISTENER, "log.cleaner.backoff.ms=50"]].concat()) else {
        return;
    };
    katomic(COMPACTS_AT_ONCE).bootstrap(&cluster.node(1).kafka).until_ok();
    let (filler, leader) = (cluster.topic_by(1), cluster.await_leader());
    let (http, lagging) = (&cluster.node(leader).http, leader % 3);
    assert_eq!(["kept", "gone"].map(|name| register(&cluster.nodes[lagging].http, name, name)), [1, 2]);
    let running = [leader, (leader + 1) % 3 + 1];
    let fill = |batches| {
        let request = crate::producing::request(&filler, vec![(0, batch(NO_PID, -1, &[&"x".repeat(900_000)]))]);
        let takes = |node: &usize| {
            let response = cluster.connect(*node).and_then(|mut client| client.ask(&request, 9));
            response.is_some_and(|it| it.responses[0].partition_responses[0].error_code == 0)
        };
        (0..batches).for_each(|_| until("a batch is written", || running.iter().any(takes)));
    };
    cluster.node(lagging + 1).signal(Signal::STOP);
    // More than the paused node's sockets hold.
    fill(16);
    erase(http, "gone");
    running.iter().for_each(|node| await_compaction(http, &cluster.node(*node).data_dir, "gone"));
    fill(12);
    until("the log is purged", || {
        running.iter().all(|node| {
            let page = page_of(&cluster.node(*node).admin, "/v1/overview/entries?q=_schemas").unwrap().1;
            page.parse::<Value>().unwrap()["rows"] == json!([])
        })
    });
    cluster.node(lagging + 1).signal(Signal::CONT);
    let ask = |line| decided(&cluster.nodes[lagging].http, line, &[], "");
    assert_eq!(ask("GET /subjects?deleted=true").ok(), json!(["kept"]));
    assert_eq!(ask("GET /schemas/ids/2").code(), SCHEMA_NOT_FOUND);
    assert_eq!(register(&cluster.nodes[lagging].http, "new", "new"), 3);
    let metrics = page_of(&cluster.nodes[lagging].admin, "/metrics").unwrap().1;
    let downloaded = metrics.lines().find_map(|line| line.strip_prefix("katomic_raft_catch_up_bytes_total "));
    assert!(downloaded.is_some_and(|bytes| bytes != "0"), "the node has caught up without a checkpoint");
}
