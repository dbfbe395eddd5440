//! The samples of releases e95ad120 and dec80cab: recovered and lost transactions, and the frames of the standby.

use super::*;
use crate::log::standby::Standbys;
use crate::log::standby::stages::{Standby, take_head};

const RELEASES: [&str; 2] = ["e95ad120", "dec80cab"];
/// A new leader took their open transactions from the standby.
const RECOVERED: [&str; 3] = ["marked-recovered", "restartable-recovered", "tv2-recovered"];
/// Their grants were never settled. Those that end with `last` are of the term of the killed node's last recovery.
const INHERITED: [&str; 4] = ["restartable-last", "restartable-lost", "tv2-last", "tv2-lost"];
/// The same for the librdkafka producers that dec80cab made restartable by itself, where e95ad120 used begin markers.
const AUTOMATIC: [&str; 2] = ["marked-last", "marked-lost"];

impl TestNode {
    fn assert_level_5(&self, sample: &str) {
        let automatic: &[&str] = if sample.starts_with("dec80cab") { &AUTOMATIC } else { &[] };
        self.assert_history(&[]);
        assert_eq!((self.keys("busy").len(), self.keys("kept").len()), (96, 0));
        assert_eq!(RECOVERED.map(|group| self.committed_offset(group)), [Some(1), Some(1), None]);
        let (term, machine) = (self.log.status().term, self.log.state());
        let ids = machine.transactions();
        let inherited: Vec<&str> =
            ids.iter().map(|(id, _)| id).filter(|id| ids.has_inherited_grant(id, term)).collect();
        assert_eq!(inherited, [automatic, &INHERITED].concat());
        assert!(automatic.iter().all(|id| ids.tv1_grant(id).is_some()));
        assert_eq!(INHERITED.map(|id| ids.tv1_grant(id).is_some()), [true, true, false, false]);
        assert_eq!(RECOVERED.map(|id| ids.replicated_stage(id).unwrap().batches.len()), [1; 3]);
        assert_eq!(ids.get("marked-lost").unwrap().open_begin.is_some(), automatic.is_empty());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn recovered_transactions_of_level_5_commit_after_a_restart_and_lost_ones_do_not() {
    for name in ["e95ad120/checkpoint", "e95ad120/killed", "dec80cab/checkpoint", "dec80cab/killed"] {
        let disk = disk_with(name);
        let node = start_sample(&disk, FeatureLevel::STANDBY).await;
        node.assert_level_5(name);
        node.stop().await;
        assert_eq!(checkpoint_formats(&disk).1, 15, "the release can still open it");
        let node = start_sample(&disk, FeatureLevel::LATEST).await;
        node.assert_level_5(name);
        for id in INHERITED.into_iter().chain(["marked-lost"]) {
            assert!(!node.commits(id).await, "{name}: {id}");
        }
        assert!(node.commits("restartable-idle").await, "the recovery revoked its grant, so this is a retry");
        for id in RECOVERED {
            assert!(node.commits(id).await, "{name}: {id}");
        }
        let expected: Vec<(i64, String)> = (0..).zip(RECOVERED.map(str::to_owned)).collect();
        assert_eq!(node.keys("kept"), expected);
        assert_eq!(RECOVERED.map(|group| node.committed_offset(group)), [Some(2), Some(2), None]);
        assert_eq!(["marked-lost", "restartable-lost"].map(|group| node.committed_offset(group)), [Some(1); 2]);
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_released_log_with_recoveries_is_decoded_and_encoded_to_the_same_bytes() {
    assert_eq!(recoveries_in("e95ad120/killed", 7..242).await, [74, 177, 181]);
    assert_eq!(recoveries_in("dec80cab/killed", 7..248).await, [82, 179, 182]);
}

/// Decodes and encodes the entries between the sample's checkpoint and the end of its log.
async fn recoveries_in(sample: &str, indexes: std::ops::Range<u64>) -> Vec<u64> {
    let node = start_sample(&disk_with(sample), FeatureLevel::LATEST).await;
    let mut recoveries = Vec::new();
    for index in indexes {
        let entries = node.log.node.store.read_blocking(index, index + 1, usize::MAX).unwrap();
        let stored = entry::concat(&types::encode(&entries[0]));
        if let Stored::Command(decoded) = entry::decode_stored(stored.clone()).unwrap() {
            assert_eq!(entry::concat(&entry::encode(&decoded)), stored, "entry {index}");
            recoveries.extend(matches!(decoded.command, Command::TxnRecovered).then_some(index));
        }
    }
    node.stop().await;
    recoveries
}

#[test]
fn a_released_state_of_format_15_is_decoded_and_encoded_to_the_same_bytes() {
    for release in RELEASES {
        let (_, state) = stored_state(&disk_with(&format!("{release}/checkpoint")));
        assert_eq!(state[0], 15);
        let machine = Machine::from_bytes(&state).unwrap();
        assert!(machine.to_bytes()[..] == state[..]);
        let ids = machine.transactions();
        assert!(ids.recovered_term() > ids.tv1_grant("restartable-last"));
        assert!(RECOVERED.iter().all(|id| ids.stage_name(id).unwrap().0 > 0));
    }
}

#[tokio::test]
async fn a_released_stream_of_the_standby_builds_the_copy_that_its_follower_answered_with() {
    for release in RELEASES {
        let recorded = std::fs::read(Path::new(SAMPLES).join(release).join("standby-frames.bin")).unwrap();
        let (mut reader, mut frames) = (FrameReader::new(&recorded[..]), Vec::new());
        while let Some(frame) = reader.next().await.unwrap() {
            frames.push(frame);
        }
        let [copy, changes @ .., collect, answer] = &frames[..] else { panic!("{} frames", frames.len()) };
        let kinds = [message::STANDBY_COPY, message::STANDBY_COLLECT, message::STANDBY_COPY];
        assert_eq!([copy.kind, collect.kind, answer.kind], kinds);
        let (term, _) = take_head(&mut collect.body.clone()).unwrap();
        let follower = Standbys::new(2);
        follower.receive_copy(copy.body.clone(), term).unwrap();
        for frame in changes {
            assert_eq!(frame.kind, message::STANDBY_CHANGES);
            follower.receive_changes(frame.body.clone()).unwrap();
        }
        assert!(follower.answer(term).unwrap().concat()[..] == answer.body[..]);
        let stages = Standby::decode(answer.body.clone()).unwrap().into_stages().unwrap();
        assert!(stages.keys().map(|id| &**id).eq(RECOVERED));
        let batches = stages.values().map(|stage| stage.steps.iter().map(|it| it.step.batches.len()).sum::<usize>());
        let offsets = stages.values().map(|stage| stage.steps.iter().map(|it| it.offsets.len()).sum::<usize>());
        assert_eq!(batches.zip(offsets).collect::<Vec<_>>(), [(1, 1), (1, 1), (1, 0)]);
    }
}
