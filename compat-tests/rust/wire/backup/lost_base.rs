//! A backup whose older base has lost its data.

use super::{Rig, cli, files, json_of};
use crate::harness::until;

const GAPS: &str = "katomic_backup_gaps_total";

#[test]
fn a_lost_older_base_is_a_gap_that_list_and_topic_restore_pass() {
    let Some(mut rig) = Rig::start(&[]) else { return };
    rig.done(&["topic", "create", "orders"], "");
    rig.done(&["topic", "produce", "orders"], "a\nb\n");
    rig.await_backup();
    let prefix = rig.prefix();
    let (block, content) = files(&prefix.join("base-data")).pop_first().unwrap();
    let range = |rig: &Rig| json_of(&["backup", "list", "--from", rig.url()])[0].clone();

    // The leader stores a second base while the first is away.
    rig.broker.terminate();
    std::fs::remove_file(&block).unwrap();
    rig.broker.restart();
    until("there are two bases", || files(&prefix.join("bases")).len() == 2);
    rig.await_backup();
    rig.broker.terminate();
    std::fs::write(&block, &content).unwrap();
    let whole = range(&rig);
    assert_eq!(whole["bases"], 2);

    std::fs::write(&block, &content[1..]).unwrap();
    assert_eq!(range(&rig)["bases"], 1, "a block of another size counts as lost");
    std::fs::remove_dir_all(block.parent().unwrap()).unwrap();
    let first = range(&rig)["first_index"].as_u64().unwrap();
    assert!(first > whole["first_index"].as_u64().unwrap());
    json_of(&["backup", "verify", "--from", rig.url(), "--to-index", &first.to_string()]);
    assert!(cli(&["backup", "list", "--from", rig.url()]).run().err.contains("is lost"));

    rig.broker.restart();
    let status = || cli(&["cluster", "status", "--admin-addr", rig.broker.admin().unwrap()]).run().out;
    until("the status names the loss", || status().contains("1 of the backup's bases"));
    assert_eq!(rig.broker.metric(GAPS), Some(1.0));
    assert!(rig.broker.log().contains("the backup has a gap"));
    rig.done(&["topic", "restore", "orders", "--as", "again", "--from", rig.url()], "");
    assert_eq!(rig.done(&["topic", "consume", "again"], ""), "a\nb\n");

    // A running leader also notices that a base has vanished with its descriptor.
    rig.broker.terminate();
    std::fs::create_dir(block.parent().unwrap()).unwrap();
    std::fs::write(&block, &content).unwrap();
    rig.broker.restart();
    until("the store is audited", || rig.broker.metric("katomic_backup_base_age_seconds") > Some(0.0));
    assert_eq!(rig.broker.metric(GAPS), Some(0.0));
    std::fs::remove_file(files(&prefix.join("bases")).pop_first().unwrap().0).unwrap();
    until("a gap is counted", || rig.broker.metric(GAPS) == Some(1.0));
}
