//! The samples of releases e95ad120 and dec80cab: transactions that a new leader recovered from the standby, lost
//! ones, and the positions of relays. `src/log/tests/samples/level_5.rs` checks their state in detail.

use kafka_protocol::ResponseError as E;
use kafka_protocol::messages as m;
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;

use super::{Rig, SETTINGS, commit, has_history, keys, named, offset, open_with, restore, sample};

const SAMPLES: [&str; 2] = ["e95ad120/checkpoint", "e95ad120/killed"];
const GROUPS: [&str; 4] = ["marked-recovered", "restartable-recovered", "marked-lost", "restartable-lost"];

fn has_only_committed_records(rig: &Rig) {
    assert_eq!(keys(rig, "busy").split_whitespace().count(), 96);
    assert_eq!(keys(rig, "kept"), "");
    assert_eq!(GROUPS.map(|group| offset(rig, group)), [1; 4]);
}

/// The relay's rows, and the positions as the release served them.
fn has_relays(rig: &Rig, name: &str) {
    assert_eq!(keys(rig, "outbox.event.order"), "row-0 row-1 row-2 ");
    let positions = ["katomic-relay-orders", "katomic-relay-unused"].map(|group| {
        let topic =
            OffsetFetchRequestTopic::default().with_name(named("katomic-relay")).with_partition_indexes(vec![0]);
        let request = m::OffsetFetchRequest::default().with_group_id(named(group)).with_topics(Some(vec![topic]));
        let response = rig.broker.connect().ask(&request.with_require_stable(true), 7).unwrap();
        format!("{}\n", response.topics[0].partitions[0].metadata.as_deref().unwrap())
    });
    assert_eq!(positions.concat(), std::fs::read_to_string(sample(&format!("dec80cab/positions-{name}.txt"))).unwrap());
}

/// `marked_lost` is the error of the lost producer whose id is not listed as restartable.
fn commits_only_the_recovered_transactions(rig: &Rig, marked_lost: E) {
    for (id, version, code) in [
        ("marked-lost", 3, marked_lost.code()),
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
    opened.for_each(|rig| commits_only_the_recovered_transactions(&rig, E::UnknownProducerId));
}

#[test]
fn a_released_backup_of_level_5_is_restored_without_its_recovered_transactions() {
    for name in SAMPLES {
        let Some(rig) = restore(&SETTINGS, name) else { return };
        has_history(&rig);
        has_only_committed_records(&rig);
    }
}

#[test]
fn the_relays_positions_and_the_transactions_of_0_6_are_kept_in_a_directory_and_in_a_backup() {
    for name in ["checkpoint", "killed"] {
        let check = |rig: &Rig| {
            has_only_committed_records(rig);
            has_relays(rig, name);
        };
        let Some(opened) = open_with(&SETTINGS, &format!("dec80cab/{name}"), check) else { return };
        commits_only_the_recovered_transactions(&opened, E::ProducerFenced);
        drop(opened);
        let restored = restore(&SETTINGS, &format!("dec80cab/{name}")).unwrap();
        has_history(&restored);
        check(&restored);
    }
}
