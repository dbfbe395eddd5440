//! A prefix of the store holds one history, and a restore makes one cluster.

use super::losses::{BOTH, ORDERS};
use super::site::Site;
use super::walk::Cluster;
use crate::harness::{copy, found, paths, until};

#[test]
fn a_rolled_back_data_directory_writes_nothing_to_the_object_store_until_it_is_forked() {
    let mut site = Site::filled(&[0], "");
    site.stop(0, true);
    copy(&site.path("data-0"), &site.path("earlier"));
    let earlier = site.load.lock().written.clone();
    site.restart(BOTH);
    site.load.lock().write(10);
    site.await_restore(0);
    let prefix = site.prefix();
    site.machines[0].erase();
    std::fs::rename(site.path("earlier"), site.path("data-0")).unwrap();
    std::fs::remove_dir_all(prefix.join("tenures")).unwrap();
    let objects = paths(&prefix);

    site.load.lock().written = earlier;
    site.restart(BOTH);
    site.load.lock().write(20);
    assert!(site.await_reason("store_blocked").contains("katomic fork"));
    assert!(!site.health().is_backed_up && paths(&prefix) == objects);
    site.stop(0, true);
    site.run("fork data-0 --execute").unwrap();
    site.restart(BOTH);
    site.await_restore(0);
    assert!(site.prefix() != prefix && paths(&prefix) == objects);
}

/// Gives a cluster two histories in one prefix, and restores each. The longer one runs `before_its_tenure` first.
fn restore_each_of_two_histories(before_its_tenure: impl Fn(&mut Site)) {
    let mut site = Site::filled(&[0], "");
    site.await_restore(0);
    site.stop(0, true);
    copy(&site.path("data-0"), &site.path("earlier"));
    site.copy_store();
    let (earlier, first_store, mut tenures) = (site.load.lock().written.clone(), site.store.clone(), Vec::new());
    before_its_tenure(&mut site);
    for count in [9, 2] {
        let known = paths(&site.store).into_iter().filter(|path| is_marker(path)).count();
        site.restart(BOTH);
        let marker = found("a tenure begins", || paths(&site.store).into_iter().filter(|it| is_marker(it)).nth(known));
        site.load.lock().write(count);
        site.await_restore(0);
        tenures.push((marker.file_name().unwrap().display().to_string(), site.expected(0)));
        site.machines[0].erase();
        if count == 9 {
            std::fs::rename(site.path("earlier"), site.path("data-0")).unwrap();
            site.load.lock().written = earlier.clone();
            site.switch_store();
        }
    }
    copy(&site.store, &first_store);
    let refusal = site.run("backup verify --from store").unwrap_err();
    for (tenure, expected) in tenures {
        assert!(refusal.contains(&tenure) && refusal.contains("--history"), "{refusal}");
        site.run(&format!("restore --from store --data-dir data-0 --history {tenure}")).unwrap();
        site.launch(0, "serve");
        assert_eq!(site.content(0, ORDERS), expected);
        site.machines[0].erase();
    }
}

fn is_marker(path: &std::path::Path) -> bool {
    path.parent().is_some_and(|folder| folder.ends_with("tenures"))
}

#[test]
fn a_restore_that_finds_two_histories_names_both_and_takes_the_chosen_one() {
    restore_each_of_two_histories(|_| ());
}

#[test]
fn a_restore_detects_two_diverged_histories_even_if_their_uploads_do_not_overlap() {
    restore_each_of_two_histories(|site| {
        // Without a store, the node begins no tenure.
        site.launch(0, &format!("serve --node-id 0 --seeds {}", site.machines[0].rpc));
        site.load.lock().write(12);
    });
}

#[test]
fn a_backup_that_was_restored_on_three_nodes_does_not_become_three_clusters() {
    let mut site = Site::filled(&[0], "");
    site.await_restore(0);
    site.machines[0].erase();
    for node in 0..3 {
        site.run(&format!("restore --from store --data-dir data-{node} --node-id {node}")).unwrap();
    }
    site.start(0, BOTH, &[0, 1, 2]);
    site.await_ready(0);
    [1, 2].into_iter().for_each(|node| site.start(node, BOTH, &[0, 1, 2]));
    for node in [1, 2] {
        until("a second cluster stops", || site.machines[node].has_failed());
        assert!(site.machines[node].log().contains("belongs to cluster"), "{}", site.machines[node].log());
    }
    site.machines[1].erase();
    site.start(1, BOTH, &[0, 1, 2]);
    site.add(1);
    site.lead(1);
    assert_eq!(site.content(1, ORDERS), site.expected(0));
}
