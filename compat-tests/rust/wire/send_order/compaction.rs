//! A replica that leads before it has caught up with compaction.

use super::*;
use crate::client::keyed_by;

const KEYS: usize = 20;

/// Returns the committed values of the first partition.
fn read_all(client: &mut Client, topic: &m::TopicName) -> Vec<String> {
    let (mut from, mut values) = (0, Vec::new());
    while from < listed(client, topic, COMMITTED, LATEST) {
        let read = fetch_up_to(client, topic, COMMITTED, from, 500);
        values.extend(read.records.iter().map(|(_, value)| value.clone()));
        from = read.next_offset.unwrap_or(from);
    }
    values
}

#[test]
fn a_follower_that_was_away_during_compactions_shows_no_aborted_record_once_it_leads() {
    let settings = ["log.cleaner.backoff.ms=50", "log.cleaner.min.cleanable.ratio=0"];
    let Some(mut cluster) = Cluster::start(&settings) else { return };
    let topic = cluster.topic_by(1);
    let changes = [SEND, ("cleanup.policy", "compact"), ("segment.bytes", "400")].map(|it| (it.0, SET, Some(it.1)));
    let at_leader = |cluster: &Cluster| cluster.connect(cluster.await_leader()).unwrap();
    until("the feature level is raised", || change(&mut at_leader(&cluster), TOPIC, &topic, &changes, 1) == 0);
    let (leader, follower) = (cluster.await_leader(), cluster.await_leader() % 3 + 1);
    cluster.kill(follower);
    let mut sender = Sender::over(at_leader(&cluster), &transactional_id(), true);
    for key in (0..KEYS).map(|key| key.to_string()) {
        for (value, is_commit) in [("old", true), (&*key, true), ("aborted", false)] {
            sender.send_batch(&topic, &keyed_by(sender.producer.writer, 0, &key, value));
            sender.end(is_commit);
        }
    }
    let count_old = |values: &[String]| values.iter().filter(|value| *value == "old").count();
    until("the leader has compacted", || count_old(&read_all(&mut at_leader(&cluster), &topic)) <= 1);
    cluster.restart(follower, &[]);
    cluster.transfer(leader, follower);
    until("it has compacted too", || {
        let values = read_all(&mut cluster.connect(follower).unwrap(), &topic);
        let newest = values.iter().filter(|value| *value != "old").cloned();
        assert!(newest.eq((0..KEYS).map(|key| key.to_string())), "{values:?}");
        count_old(&values) <= 1
    });
}
