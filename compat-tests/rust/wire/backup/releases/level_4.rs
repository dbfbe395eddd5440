//! The samples of release e5176cce: merged segments, `__consumer_offsets`, evicted producers and an awaited topic.
//! `src/log/tests/samples.rs` checks their state in detail.

use super::level_2::writes_to_the_mirror;
use super::{Rig, SETTINGS, has_history, keys, level_3, open_with, restore};
use crate::harness::until;

const SAMPLES: [&str; 2] = ["e5176cce/checkpoint", "e5176cce/killed"];
/// The key of the offset of group `plain` for partition 0 of `events`.
const PLAIN_KEY: &str = "00010005706c61696e00066576656e747300000000";

fn has_records(rig: &Rig) {
    let merged: String = (1..56).map(|number| format!("key-{number} ")).collect();
    // A node that replays the log compacts in the background.
    until("the table is compacted", || keys(rig, "table") == format!("{merged}key-0 last "));
    assert_eq!(keys(rig, "evicted"), "idempotent transactional ");
    assert_eq!(keys(rig, "crowd").split_whitespace().count(), 56);
    assert_eq!(keys(rig, "busy"), "tv1 ".repeat(8) + &"tv2 ".repeat(8));
    let view = rig.done(&["topic", "consume", "__consumer_offsets", "--format", "%k{hex} "], "");
    assert!(view.split_whitespace().any(|key| key == PLAIN_KEY), "{view}");
}

/// The share group gets a queue when its topic is created, although it has no worker.
fn queues_the_awaited_topic(rig: &Rig) {
    rig.done(&["topic", "create", "awaited"], "");
    rig.done(&["topic", "produce", "awaited"], "job\n");
    assert_eq!(rig.broker.connect().start_and_lag("early", "awaited"), (0, 1));
}

#[test]
fn released_merges_and_awaited_topics_open_from_their_checkpoint_or_their_log() {
    let opened = SAMPLES.into_iter().filter_map(|name| open_with(&SETTINGS, name, has_records));
    opened.for_each(|rig| queues_the_awaited_topic(&rig));
}

#[test]
fn a_topic_that_was_promoted_at_level_4_stays_writable() {
    let Some(rig) = level_3::open("e5176cce/promoted") else { return };
    assert!(writes_to_the_mirror(&rig));
}

#[test]
fn a_released_backup_of_level_4_is_restored_from_its_base_or_its_log() {
    for name in SAMPLES {
        let Some(rig) = restore(&SETTINGS, name) else { return };
        has_history(&rig);
        has_records(&rig);
        queues_the_awaited_topic(&rig);
    }
}
