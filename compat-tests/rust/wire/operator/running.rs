//! Clients that keep running through a promotion, a restore, a recovery and a topic restore.

use std::ops::Range;

use kafka_protocol::ResponseError as E;
use kafka_protocol::messages as m;

use super::clients::{Consumer, Producer};
use super::losses::BOTH;
use super::site::Site;
use super::walk::{Cluster, NodeSettings};
use crate::harness::{copy, found, until};
use crate::requests::name;
use crate::{fetching, link};

const TOPIC: &str = "orders";
const LEVEL_2: &str = "--set katomic.feature.level.max=2";

impl Site {
    /// Starts a node with a backup and an empty topic.
    pub fn with_topic(settings: &str) -> Self {
        let mut site = Self::new();
        site.start(0, BOTH, &[0]);
        site.await_ready(0);
        site.await_base();
        site.create_topic(TOPIC, settings);
        site
    }

    /// Waits for the backup's first base. No earlier moment can be restored.
    pub fn await_base(&self) {
        until("the backup has a base", || self.run("backup verify --from store").is_ok());
    }

    /// Starts a node that copies from `source`, and waits until it has everything.
    fn standby(source: &Site, flags: &str) -> Self {
        let mut site = Self::new();
        site.launch(0, &format!("serve --set katomic.link.bootstrap.servers={} {flags}", source.machines[0].kafka));
        site.must("link create --topics orders --groups readers --no-schemas ADMIN");
        link::await_round(&site.machines[0].admin);
        site
    }

    fn write_all(&self, producer: &mut Producer, numbers: Range<u64>) {
        numbers.for_each(|number| assert!(producer.write(self, TOPIC, number), "record {number} was refused"));
    }

    /// Returns the index of the last entry, once the backup has it.
    fn moment(&self) -> u64 {
        let status = found("the status", || self.page(0, "/v1/cluster/status"));
        let index = serde_json::from_str::<serde_json::Value>(&status).unwrap()["committed"].as_u64().expect(&status);
        self.must(&format!("backup verify --from store --to-index {index}"));
        index
    }
}

#[test]
fn a_producer_of_the_source_and_a_new_one_both_have_all_their_records_stored_after_a_promotion() {
    let (source, mut old) = (Site::with_topic(""), Producer::default());
    source.write_all(&mut old, 0..10);
    let site = Site::standby(&source, "");
    site.must("link promote --force ADMIN");
    site.write_all(&mut Producer::default(), 10..50);
    site.write_all(&mut old, 50..60);
    site.write_all(&mut Producer::with_id(0), 60..70);
    assert_eq!(Consumer::of(TOPIC).poll(&site), Vec::from_iter(0..70));
}

#[test]
fn batches_whose_responses_the_source_lost_are_stored_once_after_a_promotion() {
    for settings in ["", "message.timestamp.type=LogAppendTime"] {
        let (source, mut producer) = (Site::with_topic(settings), Producer::default());
        source.write_all(&mut producer, 0..2);
        let in_flight = [2, 3, 4].map(|number| producer.next_batch(TOPIC, number));
        in_flight[..2].iter().for_each(|batch| assert_eq!(source.send(TOPIC, None, batch.clone()).0, 0));
        let site = Site::standby(&source, "");
        site.must("link promote --force ADMIN");
        assert_eq!(in_flight.map(|batch| site.send(TOPIC, None, batch)), [(0, 2), (0, 3), (0, 4)]);
        assert_eq!(Consumer::of(TOPIC).poll(&site), [0, 1, 2, 3, 4]);
    }
}

#[test]
fn consumers_of_every_source_epoch_go_on_at_their_position_or_at_the_promoted_end() {
    let (mut source, mut producer) = (Site::with_topic(""), Producer::default());
    let [mut behind, mut level, mut ahead] = [TOPIC; 3].map(Consumer::of);
    source.write_all(&mut producer, 0..3);
    behind.poll(&source);
    // A link of its own takes the source to the term at which the standby begins.
    source.launch(0, &format!("serve --set katomic.link.bootstrap.servers={}", source.machines[1].kafka));
    source.must("link create --topics none --groups none --no-schemas ADMIN");
    source.must("link delete --with-topics ADMIN");
    (0..3).for_each(|_| source.restart(BOTH));
    source.write_all(&mut producer, 3..5);
    level.poll(&source);
    let site = Site::standby(&source, "");
    let first = fetching::fetch_bytes(&mut site.client(), &name(TOPIC), 0, 0);
    assert!(Some(i32::from_be_bytes(first[12..16].try_into().unwrap())) >= level.epoch, "the epoch of a copied batch");
    site.must("link pause ADMIN");
    source.restart(BOTH);
    source.write_all(&mut producer, 90..92);
    ahead.poll(&source);
    site.must("link promote --force ADMIN");
    site.must("link delete ADMIN");
    site.write_all(&mut producer, 5..9);
    assert_eq!([behind, level, ahead].map(|mut it| it.poll(&site)), [3..9, 5..9, 5..9].map(Vec::from_iter));
}

#[test]
fn a_mirror_has_the_topic_id_of_its_source_also_when_it_is_copied_again() {
    let source = Site::with_topic("");
    source.write_all(&mut Producer::default(), 0..3);
    let (site, id) = (Site::standby(&source, ""), source.identity(TOPIC).0);
    let topic = m::delete_topics_request::DeleteTopicState::default().with_name(None).with_topic_id(id);
    let deleted = site.client().ask(&m::DeleteTopicsRequest::default().with_topics(vec![topic]), 6).unwrap();
    assert_eq!((deleted.responses[0].error_code, deleted.responses[0].topic_id), (0, id));
    until("the mirror is copied again", || site.listed((TOPIC, 0), -1) == 3);
    let mut fetch = fetching::request(&name(""), &[(0, 0)]);
    fetch.topics[0].topic_id = id;
    assert_eq!(site.client().ask(&fetch, 13).unwrap().responses[0].partitions[0].high_watermark, 3);
    assert_eq!(site.identity(TOPIC).0, id);
}

#[test]
fn a_cluster_that_was_promoted_at_feature_level_2_protects_the_clients_of_its_source_after_the_upgrade() {
    let (mut source, mut old, mut consumer) = (Site::with_topic(""), Producer::with_id(0), Consumer::of(TOPIC));
    (0..4).for_each(|_| source.restart(BOTH));
    source.write_all(&mut old, 0..2);
    consumer.poll(&source);
    let (mut site, mut new) = (Site::standby(&source, LEVEL_2), Producer::default());
    site.must("link promote --force ADMIN");
    site.write_all(&mut new, 2..12);
    assert_eq!(new.writer.unwrap().id, 0);
    site.launch(0, "serve");
    assert_eq!(site.send(TOPIC, None, old.next_batch(TOPIC, 99)).0, E::OutOfOrderSequenceNumber.code());
    site.write_all(&mut Producer::default(), 12..20);
    site.write_all(&mut Producer::with_id(1), 20..22);
    assert_eq!(consumer.poll(&site), Vec::from_iter(2..22));
    site.must("link delete ADMIN");
    assert_eq!(site.send(TOPIC, None, old.next_batch(TOPIC, 99)).0, E::OutOfOrderSequenceNumber.code());
}

#[test]
fn a_second_restore_of_one_backup_has_other_producer_ids_and_higher_epochs_than_the_first() {
    let (mut site, mut consumer) = (Site::with_topic(""), Consumer::of(TOPIC));
    let (index, [mut first, mut second]) = (site.moment(), [(); 2].map(|()| Producer::default()));
    let restore = |site: &mut Site| {
        site.machines[0].erase();
        site.run(&format!("restore --from store --data-dir data-0 --download-all --to-index {index}")).unwrap();
        site.launch(0, "serve");
    };
    restore(&mut site);
    site.write_all(&mut first, 90..92);
    consumer.poll(&site);
    // The first term rises by one each second, and the start of a node takes one more.
    site.wait(2_000);
    restore(&mut site);
    site.write_all(&mut second, 0..10);
    site.write_all(&mut first, 10..12);
    assert_eq!(consumer.poll(&site), Vec::from_iter(0..12));
}

#[test]
fn a_recovered_node_reuses_no_producer_id_or_epoch_of_the_entries_that_it_lacks() {
    let (mut site, mut consumer, mut old) = (Site::with_topic(""), Consumer::of(TOPIC), Producer::default());
    let no_store = NodeSettings { is_tiering: false, backup_seconds: None, ..BOTH };
    site.stop(0, true);
    copy(&site.path("data-0"), &site.path("behind"));
    (0..3).for_each(|_| site.restart(no_store));
    site.write_all(&mut old, 90..92);
    consumer.poll(&site);
    site.machines[0].erase();
    copy(&site.path("behind"), &site.path("data-0"));
    site.run("unsafe-recover data-0 --execute").unwrap();
    site.launch(0, "serve");
    site.write_all(&mut Producer::default(), 0..10);
    site.write_all(&mut old, 10..12);
    assert_eq!(consumer.poll(&site), Vec::from_iter(0..12));
}

#[test]
fn a_member_and_a_producer_go_on_after_the_restore_of_a_trimmed_topic() {
    let (mut site, mut producer, mut member) = (Site::with_topic(""), Producer::default(), Consumer::of(TOPIC));
    site.write_all(&mut producer, 0..9);
    let unanswered = producer.next_batch(TOPIC, 9);
    site.send(TOPIC, None, unanswered.clone());
    member.poll_in(&site, "readers");
    site.delete_records((TOPIC, 0), 3);
    let id = site.identity(TOPIC).0;
    site.restart(BOTH);
    // The second time, the backup has the original and its copy.
    for numbers in [10..15, 15..20] {
        site.delete_topic(TOPIC);
        site.run("topic restore orders --from store").unwrap();
        assert!(numbers.start > 10 || site.send(TOPIC, None, unanswered.clone()) == (0, 9));
        site.write_all(&mut producer, numbers.clone());
        assert_eq!(member.poll_in(&site, "readers"), Vec::from_iter(numbers));
        assert_eq!((site.log_start((TOPIC, 0)), site.identity(TOPIC).0), (3, id));
    }
}

#[test]
fn a_member_beyond_the_restored_moment_goes_back_to_the_restored_end() {
    let (mut site, mut producer, mut member) = (Site::with_topic(""), Producer::default(), Consumer::of(TOPIC));
    site.write_all(&mut producer, 0..3);
    let (index, id) = (site.moment(), site.identity(TOPIC).0);
    site.write_all(&mut producer, 90..93);
    member.poll_in(&site, "readers");
    site.delete_topic(TOPIC);
    site.run(&format!("topic restore orders --from store --to-index {index}")).unwrap();
    site.write_all(&mut producer, 3..9);
    assert_eq!(member.poll_in(&site, "readers"), Vec::from_iter(3..9));
    assert_ne!(site.identity(TOPIC).0, id);
}

#[test]
fn a_transaction_that_was_open_during_a_topic_restore_does_not_commit_without_its_record() {
    for settings in ["", "katomic.txn.order=send"] {
        let (mut site, mut producer) = (Site::with_topic(settings), Producer::transactional("t"));
        site.write_all(&mut producer, 0..1);
        site.delete_topic(TOPIC);
        site.run("topic restore orders --from store").unwrap();
        assert!(!producer.commit(&site), "{settings}");
        site.write_all(&mut producer, 1..2);
        assert!(producer.commit(&site));
        assert_eq!(Consumer::of(TOPIC).poll(&site), [1]);
    }
}

#[test]
fn topic_restore_lists_two_deleted_topics_of_one_name_and_restores_the_chosen_one() {
    let mut site = Site::with_topic("");
    site.write_all(&mut Producer::default(), 0..10);
    site.delete_topic(TOPIC);
    site.create_topic(TOPIC, "");
    site.write_all(&mut Producer::default(), 90..91);
    site.delete_topic(TOPIC);
    let refusal = site.run("topic restore orders --from store").unwrap_err();
    let choices: Vec<&str> = refusal.lines().filter_map(|line| line.trim().strip_prefix("--to-index ")).collect();
    assert!(
        choices.len() == 2 && choices[0].ends_with("offsets: 10") && choices[1].ends_with("offsets: 1"),
        "{refusal}"
    );
    site.run(&format!("topic restore orders --from store --to-index {}", choices[0].split(' ').next().unwrap()))
        .unwrap();
    assert_eq!(Consumer::of(TOPIC).poll(&site), Vec::from_iter(0..10));
}

#[test]
fn a_mirror_with_a_linked_group_is_restored_under_another_name_and_the_link_can_still_be_promoted() {
    let mut source = Site::with_topic("");
    source.write_all(&mut Producer::default(), 0..5);
    source.must("group reset readers -t orders --to 5 --create --execute");
    let mut site = Site::standby(&source, "--set katomic.store.url=store --set katomic.backup.retention.ms=1d");
    site.await_base();
    let index = site.moment();
    source.delete_records((TOPIC, 0), 5);
    until("the mirror is trimmed", || site.log_start((TOPIC, 0)) == 5);
    site.run(&format!("topic restore orders --from store --as saved --to-index {index}")).unwrap();
    assert_eq!(Consumer::of("saved").poll(&site), [0, 1, 2, 3, 4]);
    site.must("link promote ADMIN");
}

#[test]
fn topic_restore_creates_nothing_below_feature_level_3() {
    let mut site = Site::new();
    site.launch(0, &format!("serve --set katomic.store.url=store --set katomic.backup.retention.ms=1d {LEVEL_2}"));
    site.await_base();
    site.create_topic(TOPIC, "");
    assert!(site.run("topic restore orders --from store --as other").unwrap_err().contains("feature level 3"));
    assert!(site.run("topic describe other").is_err());
}

#[test]
fn a_restore_stores_only_whole_batches_in_order_and_only_in_a_topic_that_was_created_for_it() {
    const TAG: i32 = 0x4b45;
    const STATE: &str = "7 01010101010101010101010101010101 copy";
    let site = Site::with_topic("");
    let setting = format!("katomic.restore.state={STATE}");
    site.command("topic create closed -p 1 -c").arg(&setting).run().ok();
    site.command("topic configs orders --set").arg(&setting).run().failed();
    let committed = || crate::members::committed(&mut site.client(), &m::GroupId("g".into()), &name("closed"));
    assert_eq!(committed().0, E::CoordinatorLoadInProgress.code(), "its offsets may still come");
    let copy = |topic: &str, records: &[u8]| {
        // A copy with that state, to a partition that ends at 0.
        let step = postcard::to_vec(&(2u8, (7u64, [1u8; 16], false), 0i64, None::<i64>)).unwrap();
        let request = crate::producing::request(&name(topic), vec![(0, records.to_vec().into())]);
        let response = site.client().ask(&request.with_unknown_tagged_field(TAG, step.into()), 9).unwrap();
        postcard::from_bytes::<Result<(), (i16, String)>>(&response.unknown_tagged_fields[&TAG])
            .unwrap()
            .map_err(|it| it.0)
    };
    let at = |offset: i64| [&offset.to_be_bytes(), &Producer::with_id(0).next_batch(TOPIC, 1)[8..]].concat();
    let mut damaged = at(0);
    damaged[99] ^= 1;
    for records in [damaged, at(0)[..99].to_vec(), [at(5), at(4)].concat(), at(-1), at(1 << 50), at(i64::MAX)] {
        assert_eq!(copy("closed", &records), Err(E::InvalidRecord.code()));
    }
    assert_eq!(copy(TOPIC, &at(5)), Err(E::PolicyViolation.code()));
    assert_eq!([5, 9].map(|offset| copy("closed", &at(offset))), [Ok(()); 2]);
    assert_eq!((site.listed(("closed", 0), -1), committed()), (6, (0, -1)));
}

#[test]
fn a_restored_topic_has_its_declared_factor_and_spellings() {
    let mut site = Site::with_topic("replication.factor=1 compression.type=none");
    site.delete_topic(TOPIC);
    site.run("topic restore orders --from store").unwrap();
    site.start(1, BOTH, &[0]);
    site.add(1);
    assert!(site.has_one_replica(TOPIC));
    let codec = crate::settings::described(&mut site.client(), crate::requests::TOPIC, TOPIC, "compression.type");
    assert_eq!(codec, "none");
}
