//! Lost disks, crashes, duplicate ids and wrong seeds: no second cluster forms, and no id is used twice.

use std::time::Duration;

use super::*;

const SECOND_CLUSTER: &str = "this node would be a second cluster";

#[test]
fn a_founding_node_that_lost_its_disk_forms_no_second_cluster_and_rejoins_with_a_new_id() {
    let mut nodes = Nodes::formed(3, 0);
    for seeds in [&[][..], &[0]] {
        nodes.all[0].erase();
        nodes.start(0, REDPANDA, seeds);
        nodes.await_failure(0, SECOND_CLUSTER);
        let log = nodes.all[0].log();
        assert!(log.contains("katomic cluster remove 0") && !log.contains(READY_LINES[1]));
    }
    nodes.all[0].erase();
    nodes.start(0, REDPANDA, &[1, 2]);
    nodes.await_log(0, "member 0 has that address");
    assert_eq!(nodes.id(0), None);
    nodes.operate(1, "remove 0");
    assert_eq!(nodes.await_voters(&[0, 1, 2])[0], 3);
}

#[test]
fn a_wiped_node_that_formed_a_second_cluster_stops_when_its_old_peers_return() {
    let mut nodes = Nodes::formed(3, 0);
    (1..3).for_each(|at| nodes.all[at].kill());
    nodes.all[0].erase();
    nodes.start(0, "serve", &[]);
    nodes.await_voters(&[0]);
    nodes.start(1, "serve", &[0]);
    nodes.await_failure(0, SECOND_CLUSTER);

    // It stays stopped, also while no other node calls it.
    nodes.all[1].kill();
    nodes.start(0, "serve", &[]);
    nodes.await_failure(0, "second-cluster");
    std::fs::remove_file(nodes.all[0].data_dir.join("second-cluster")).unwrap();
    nodes.start(0, "serve", &[]);
    nodes.await_voters(&[0]);
}

#[test]
fn a_removed_node_stays_out_and_no_leader_assigns_its_id_again() {
    let mut nodes = Nodes::formed(3, 1);
    let (removed, kept) = if nodes.id(1) == Some(2) { (1, 2) } else { (2, 1) };
    nodes.operate(0, "remove 2");
    nodes.start(removed, "serve", &[0]);
    nodes.operate(0, "transfer --to 1");
    nodes.start(3, "serve", &[0]);
    assert_eq!(nodes.await_voters(&[0, kept, 3]), [0, 1, 3]);
    nodes.await_log(removed, "this node was removed");
    assert_eq!(nodes.await_voters(&[0, kept, 3]), [0, 1, 3]);
}

#[test]
fn of_two_nodes_with_one_id_one_joins_and_the_other_stops() {
    let mut nodes = Nodes::new(3);
    (1..3).for_each(|at| nodes.start(at, "serve --node-id 4", &[0]));
    nodes.start(0, "serve", &[]);
    until("one of them stops", || nodes.all[1].has_failed() || nodes.all[2].has_failed());
    let (stopped, joined) = if nodes.all[1].has_failed() { (1, 2) } else { (2, 1) };
    let log = nodes.all[stopped].log();
    assert!(log.contains("node 4 is a member already") || log.contains("has a node 4 already"), "{log}");
    assert_eq!((nodes.await_voters(&[0, joined]), nodes.id(stopped)), (vec![0, 4], None));
}

#[test]
fn a_node_whose_seeds_are_in_two_clusters_joins_neither() {
    let mut nodes = Nodes::new(3);
    for at in [0, 1] {
        nodes.start(at, "serve", &[]);
        nodes.await_voters(&[at]);
    }
    nodes.start(2, "serve", &[0, 1]);
    nodes.await_log(2, "belongs to cluster");
    assert_eq!((nodes.id(2), nodes.members(0).len(), nodes.members(1).len()), (None, 1, 1));
}

#[test]
fn nodes_with_conflicting_seed_lists_form_no_cluster() {
    let mut nodes = Nodes::new(3);
    for (at, seeds) in [(0, &[0, 1][..]), (1, &[1, 2]), (2, &[0, 2])] {
        nodes.start(at, "serve", seeds);
    }
    (0..3).for_each(|at| nodes.await_log(at, "was given other seeds"));
    assert_eq!([0, 1, 2].map(|at| nodes.id(at)), [None; 3]);
}

#[test]
fn a_node_that_was_added_and_crashed_before_it_stored_its_id_gets_the_same_one() {
    for (words, id) in [("serve", 1), ("serve --node-id 6", 6)] {
        let mut nodes = Nodes::formed(1, 1);
        // A directory in the place of its temporary file makes writing `node.json` fail.
        let obstacle = nodes.all[1].data_dir.join("node.json.next");
        std::fs::create_dir_all(&obstacle).unwrap();
        nodes.start(1, words, &[0]);
        nodes.await_failure(1, "node.json");
        until("it is a learner", || nodes.members(0) == [(0, true), (id, false)]);
        std::fs::remove_dir(obstacle).unwrap();
        nodes.all[1].rpc = port();
        nodes.start(1, words, &[0]);
        assert_eq!(nodes.await_voters(&[0, 1]), [0, id]);
    }
}

#[test]
fn nodes_killed_repeatedly_during_bootstrap_still_form_one_cluster() {
    for (seeds_of_first, seeds) in [(&[][..], &[0][..]), (&[0, 1, 2], &[0, 1, 2])] {
        let mut nodes = Nodes::new(3);
        let start = |nodes: &mut Nodes, at| nodes.start(at, "serve", if at == 0 { seeds_of_first } else { seeds });
        for round in 0..18 {
            start(&mut nodes, round % 3);
            // This only varies the moment of the next kill. The test holds for every moment.
            std::thread::sleep(Duration::from_millis(10 * round as u64));
        }
        assert_eq!(sorted(nodes.await_voters(&[0, 1, 2])), [0, 1, 2]);
    }
}

#[test]
fn joins_are_safe_while_an_operator_adds_and_removes_nodes() {
    let mut nodes = Nodes::new(6);
    (0..3).for_each(|at| nodes.start(at, &format!("serve --node-id {}", at + 1), &[0, 1, 2]));
    nodes.await_voters(&[0, 1, 2]);
    // With an id, and founders as its seeds, a node waits for an operator.
    nodes.start(3, "serve --node-id 0", &[0, 1, 2]);
    nodes.await_log(3, "waits to be added");
    assert_eq!(nodes.members(0).len(), 3);
    (4..6).for_each(|at| nodes.start(at, "serve", &[0, 1, 2]));
    std::thread::scope(|scope| {
        for words in [format!("add {}", nodes.all[3].rpc), format!("add {}", nodes.all[4].rpc), "remove 3".into()] {
            let nodes = &nodes;
            scope.spawn(move || nodes.operate(0, &words));
        }
    });
    assert_eq!(sorted(nodes.await_voters(&[0, 1, 3, 4, 5])), [0, 1, 2, 4, 5]);
}

#[test]
fn a_node_that_the_leader_cannot_call_back_is_not_added() {
    let mut nodes = Nodes::formed(1, 2);
    nodes.start(1, &format!("serve --advertise-rpc-addr {}", nodes.all[2].rpc), &[0]);
    nodes.await_log(1, "the leader cannot reach it (--advertise-rpc-addr)");
    assert_eq!(nodes.members(0), [(0, true)]);
}
