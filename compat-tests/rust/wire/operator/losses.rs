//! Ordinary operations beside tiering, and a store that is unmounted, moved or loses objects.

use super::site::Site;
use super::walk::steps::{ARCHIVED, DELETED_ON_DISABLE, TIERED};
use super::walk::{Cluster, NodeSettings, Partition};
use crate::harness::{copy, found, paths, until};
use crate::requests::{EARLIEST_LOCAL, name};

pub const BOTH: NodeSettings = NodeSettings { is_tiering: true, backup_seconds: Some(86_400), is_upgraded: true };
pub const ORDERS: Partition = ("orders", 0);
/// Five records fill a segment.
const SEALED: i64 = 10;

impl Site {
    /// Starts nodes with a topic that has two archived segments, and a third.
    pub fn filled(nodes: &[usize], settings: &str) -> Self {
        let mut site = Self::new();
        nodes.iter().for_each(|node| site.start(*node, BOTH, nodes));
        nodes.iter().for_each(|node| site.await_ready(*node));
        site.await_base();
        site.create_topic(ORDERS.0, settings);
        site.write_archived();
        until("eviction", || settings != TIERED || site.listed(ORDERS, EARLIEST_LOCAL) == SEALED);
        site
    }

    fn write_archived(&mut self) {
        self.load.lock().write(15);
        let sealed = (self.listed(ORDERS, -1) - self.log_start(ORDERS)) / 5 - 1;
        until("the sealed segments are archived", || self.metric("katomic_archive_segments") == Some(sealed as f64));
    }

    pub fn restart(&mut self, settings: NodeSettings) {
        self.stop(0, true);
        self.start(0, settings, &[0]);
        self.await_ready(0);
    }

    /// Replaces node 0 with node 1, which needs a checkpoint for that.
    fn replace(&mut self) {
        self.restart(BOTH);
        self.start(1, BOTH, &[0]);
        self.add(1);
        self.remove(0);
    }

    fn lose_all(&mut self, part: &str) {
        self.objects().iter().filter(|key| key.contains(part)).for_each(|key| self.lose(key));
    }

    pub fn expected(&mut self, start: i64) -> (i64, Vec<super::walk::Batch>) {
        (start, self.written(ORDERS).split_off(start as usize))
    }

    pub fn await_restore(&mut self, start: i64) {
        let expected = self.expected(start);
        until("the backup restores", || {
            self.health().is_backed_up && self.restore(&[ORDERS]).is_ok_and(|all| all[&ORDERS] == expected)
        });
    }

    pub fn await_reason(&self, reason: &str) -> String {
        until(reason, || self.overview()["unhealthy_reasons"].as_array().unwrap().iter().any(|it| it == reason));
        self.run(&format!("cluster status --admin-addr {}", self.machines[self.leader()].admin)).unwrap_err()
    }
}

#[test]
fn disabling_tiering_deletes_evicted_records_once_and_a_new_node_stores_all_later_ones_locally() {
    let mut site = Site::filled(&[0], TIERED);
    assert!(site.set(Some(ORDERS.0), DELETED_ON_DISABLE));
    until("the evicted records are deleted", || site.log_start(ORDERS) == SEALED);
    site.write_archived();
    site.replace();
    site.write_archived();
    assert_eq!([site.log_start(ORDERS), site.listed(ORDERS, EARLIEST_LOCAL)], [SEALED; 2]);
    site.set_mounted(false);
    assert_eq!(site.content(1, ORDERS), site.expected(SEALED));
}

#[test]
fn a_replacement_node_receives_the_segments_that_the_object_store_has_lost() {
    let mut site = Site::filled(&[0], ARCHIVED);
    let oldest = site.objects().into_iter().find(|key| key.contains("/data/")).unwrap();
    site.write_archived();
    site.lose(&oldest);
    site.replace();
    assert_eq!(site.content(1, ORDERS), site.expected(0));
    site.await_restore(0);
}

#[test]
fn an_unmounted_store_blocks_backups_across_a_restart_until_it_is_remounted() {
    let mut site = Site::filled(&[0], TIERED);
    site.set_mounted(false);
    site.load.lock().write(1);
    until("the backup fails", || site.machines[0].log().contains("the log cannot be backed up"));
    // An upload that had begun before the folder was replaced ends in the new one, and counts as failed.
    let begun = paths(&site.store);
    assert!(begun.len() <= 1, "{begun:?}");
    site.load.lock().write(14);
    site.restart(BOTH);
    assert!(site.await_reason("store_blocked").contains("mount that again"));
    assert!(paths(&site.store) == begun && !site.health().is_backed_up);
    site.set_mounted(true);
    site.await_restore(0);
    assert_eq!(site.content(0, ORDERS), site.expected(0));
}

#[test]
fn a_leader_whose_store_folder_differs_from_its_peers_writes_no_backup() {
    let mut site = Site::new();
    let shared = site.store.clone();
    for (node, store) in [(2, site.path("other")), (0, shared.clone()), (1, shared)] {
        site.store = store;
        site.start(node, BOTH, &[0, 1, 2]);
    }
    site.create_topic(ORDERS.0, "");
    site.lead(2);
    site.load.lock().write(2);
    until("the leader is blocked", || site.metric("katomic_archive_blocked{reason=\"member\"}") == Some(1.0));
    assert!(!site.health().is_backed_up && paths(&site.path("other")).iter().all(|path| path.ends_with("members/2")));
    site.lead(0);
    site.await_restore(0);
}

#[test]
fn a_partly_copied_object_store_blocks_archiving_until_the_copy_is_complete() {
    let mut site = Site::filled(&[0], TIERED);
    let old = site.prefix().join("data");
    site.copy_store();
    site.write_archived();
    until("eviction", || site.listed(ORDERS, EARLIEST_LOCAL) == 25);
    site.switch_store();
    site.restart(BOTH);
    assert!(site.await_reason("store_missing_records").contains("offsets 10 to 24 of orders-0"));
    assert_eq!(site.metric("katomic_archive_blocked{reason=\"store\"}"), Some(1.0));
    // The first base and the log may still have the records.
    assert!(!site.health().is_backed_up || site.restore(&[ORDERS]).unwrap()[&ORDERS] == site.expected(0));
    copy(&old, &site.prefix().join("data"));
    site.restart(BOTH);
    site.await_restore(0);
    assert!(site.health().is_healthy);
}

#[test]
fn a_running_cluster_uploads_its_backup_again_to_an_emptied_object_store() {
    let mut site = Site::filled(&[0, 1, 2], "");
    site.await_restore(0);
    site.lose_all("");
    site.await_restore(0);
    site.lead((site.leader() + 1) % 3);
    site.write_archived();
}

#[test]
fn health_reports_tiered_records_missing_from_the_store_until_they_are_deleted() {
    let mut site = Site::filled(&[0], TIERED);
    site.lose_all("/data/");
    let missing = found("health names the records", || {
        site.read(ORDERS, 0);
        site.health().missing.pop()
    });
    assert_eq!(missing, (ORDERS.0.to_owned(), 0, 0..SEALED));
    assert_eq!(site.metric("katomic_archive_missing_records"), Some(SEALED as f64));
    assert!(site.await_reason("store_missing_records").contains("offsets 0 to 9 of orders-0"));
    site.delete_records(ORDERS, SEALED);
    until("the cluster is healthy", || site.health().is_healthy);
    site.await_restore(SEALED);
}

#[test]
fn segments_evicted_at_feature_level_1_return_to_disk_when_tiering_is_turned_off() {
    let mut site = Site::new();
    site.start(0, NodeSettings { is_upgraded: false, ..BOTH }, &[0]);
    site.create_topic(ORDERS.0, TIERED);
    site.write_archived();
    until("eviction", || site.listed(ORDERS, EARLIEST_LOCAL) == SEALED);
    assert!(!site.set(Some(ORDERS.0), DELETED_ON_DISABLE) && site.set(Some(ORDERS.0), "remote.storage.enable=false"));
    site.restart(BOTH);
    until("the segments are back", || site.listed(ORDERS, EARLIEST_LOCAL) == 0);
    site.set_mounted(false);
    site.restart(BOTH);
    assert_eq!(site.content(0, ORDERS), site.expected(0));
}

#[test]
#[ignore = "takes minutes; the stage audit-200000 of scripts/test.sh runs it"]
fn an_audit_of_200_000_segments_takes_less_than_200_mib() {
    use crate::client::{NO_PID, batch};
    let mut site = Site::new();
    site.start(0, BOTH, &[0]);
    site.create_topic(ORDERS.0, TIERED);
    site.grow_topic(ORDERS.0, 200);
    let (topic, record) = (name(ORDERS.0), batch(NO_PID, -1, &[&"0".repeat(800)]));
    let segments: i64 = std::env::var("AUDIT_SEGMENTS").map_or(200_000, |count| count.parse().unwrap());
    assert_eq!(segments % 200, 0, "every partition gets the same number of segments");
    for offset in 0..=segments / 200 {
        let parts = (0..200).map(|partition| (partition, record.clone())).collect();
        assert!(crate::producing::produce(&mut site.client(), &topic, parts, 9).iter().all(|it| it.error_code == 0));
        // Every segment needs several syncs, so a slow disk evicts only a few thousand within the wait's minute.
        if offset % 20 == 0 {
            until("eviction", || site.listed((ORDERS.0, 199), EARLIEST_LOCAL) == offset);
            eprintln!("{} segments are archived", 200 * offset);
        }
    }
    until("all are archived", || site.metric("katomic_archive_segments") == Some(segments as f64));
    let (data, oldest) =
        (site.prefix().join("data"), site.objects().into_iter().find(|key| key.contains("/data/")).unwrap());
    // Small segments share their objects. These make the listing as long as that of large ones.
    for number in 0..segments {
        let folder = data.join(format!("{:020}-{:016x}/{:010}", 1, 1, number / 32));
        std::fs::create_dir_all(&folder).unwrap();
        std::fs::write(folder.join(format!("{:06}", number % 32)), "").unwrap();
    }
    site.restart(BOTH);
    until("the first audit", || site.health().is_backed_up);
    let peak_mib = |site: &Site| site.machines[0].memory_bytes("VmHWM").unwrap() >> 20;
    let since_start = peak_mib(&site);
    std::fs::write(site.machines[0].proc_file("clear_refs"), "5").unwrap();
    let before = peak_mib(&site);
    site.lose(&oldest);
    until("an audit finds the loss", || site.read(ORDERS, 0).is_empty() && !site.health().missing.is_empty());
    eprintln!(
        "peak MiB: {since_start} with the start and the first audit; {before} before and {} in the next",
        peak_mib(&site)
    );
    assert!(peak_mib(&site) < before + 200);
}

#[test]
fn records_that_follow_the_expiry_of_an_idle_tiered_partition_survive_the_next_checkpoint() {
    let mut site = Site::new();
    site.launch(0, "serve --set remote.log.storage.system.enable=true");
    site.create_topic(ORDERS.0, "remote.storage.enable=true segment.ms=100");
    site.load.lock().write(1);
    until("the idle segment is sealed", || site.metric("katomic_archive_segments") == Some(1.0));
    assert!(site.set(Some(ORDERS.0), "segment.ms="));
    site.delete_records(ORDERS, 1);
    site.load.lock().write(2);
    site.stop(0, true);
    site.launch(0, "serve");
    site.await_ready(0);
    assert_eq!(site.content(0, ORDERS), site.expected(1));
}

#[test]
#[ignore = "needs a build of the second release in KATOMIC_OLD_BIN"]
fn nodes_of_the_second_release_that_have_skipped_segments_delete_none_during_the_upgrade_and_fetch_them() {
    let mut site = Site::new();
    let new = std::mem::replace(&mut site.program, std::env::var("KATOMIC_OLD_BIN").unwrap());
    site.start(0, BOTH, &[0]);
    site.create_topic(ORDERS.0, TIERED);
    site.write_archived();
    until("eviction", || site.listed(ORDERS, EARLIEST_LOCAL) == SEALED);
    assert!(site.set(Some(ORDERS.0), DELETED_ON_DISABLE));
    until("the evicted records are deleted", || site.log_start(ORDERS) == SEALED);
    site.write_archived();
    site.restart(BOTH);
    for node in [1, 2] {
        site.start(node, BOTH, &[0]);
        site.add(node);
    }
    site.program = new;
    for (node, next_leader) in [(1, 2), (0, 1), (2, 2)] {
        site.stop(node, true);
        site.start(node, BOTH, &[0, 1, 2]);
        site.await_ready(node);
        until("the setting is off", || site.machines[1].log().contains("turned a setting off"));
        site.lead(next_leader);
        site.write_archived();
        assert_eq!(site.content(next_leader, ORDERS), site.expected(SEALED));
        let has_skipped = node == 1;
        until("only an old node lacks segments", || (site.listed(ORDERS, EARLIEST_LOCAL) > SEALED) == has_skipped);
    }
    site.await_restore(SEALED);
}
