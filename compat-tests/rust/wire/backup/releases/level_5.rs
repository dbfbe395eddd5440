//! The samples of release e95ad120: transactions that a new leader recovered from the standby, and lost ones.
//! `src/log/tests/samples/level_5.rs` checks their state in detail.

use kafka_protocol::ResponseError as E;

use super::{Rig, SETTINGS, commit, has_history, keys, offset, open_with, restore};

const SAMPLES: [&str; 2] = ["e95ad120/checkpoint", "e95ad120/killed"];
const GROUPS: [&str; 4] = ["marked-recovered", "restartable-recovered", "marked-lost", "restartable-lost"];

fn has_only_committed_records(rig: &Rig) {
    assert_eq!(keys(rig, "busy").split_whitespace().count(), 96);
    assert_eq!(keys(rig, "kept"), "");
    assert_eq!(GROUPS.map(|group| offset(rig, group)), [1; 4]);
}

fn commits_only_the_recovered_transactions(rig: &Rig) {
    for (id, version, code) in [
        ("marked-lost", 3, E::UnknownProducerId.code()),
        ("restartable-lost", 3, E::ProducerFenced.code()),
        ("restartable-last", 3, E::ProducerFenced.code()),
        ("tv2-lost", 5, E::TransactionAbortable.code()),
        ("tv2-last", 5, E::TransactionAbortable.code()),
        ("marked-recovered", 3, 0),
        ("restartable-recovered", 3, 0),
        ("tv2-recovered", 5, 0),
    ] {
        assert_eq!(commit(rig, id, version), code, "{id}");
    }
    assert_eq!(keys(rig, "kept"), "marked-recovered restartable-recovered tv2-recovered ");
    assert_eq!(GROUPS.map(|group| offset(rig, group)), [2, 2, 1, 1]);
}

#[test]
fn released_recovered_transactions_commit_from_their_checkpoint_or_their_log() {
    let opened = SAMPLES.into_iter().filter_map(|name| open_with(&SETTINGS, name, has_only_committed_records));
    opened.for_each(|rig| commits_only_the_recovered_transactions(&rig));
}

#[test]
fn a_released_backup_of_level_5_is_restored_without_its_recovered_transactions() {
    for name in SAMPLES {
        let Some(rig) = restore(&SETTINGS, name) else { return };
        has_history(&rig);
        has_only_committed_records(&rig);
    }
}
