//! `katomic topic restore`.

use kafka_protocol::records::RecordBatchDecoder;
use serde_json::Value;

use super::losses::{BOTH, ORDERS};
use super::site::Site;
use super::walk::Cluster;
use super::walk::steps::TIERED;
use crate::client::{NO_PID, batch};
use crate::harness::until;
use crate::requests::name;

impl Site {
    fn produce(&self, words: &str, input: &[u8]) {
        self.command(&format!("topic produce {words}")).run_with(input).ok();
    }

    /// Returns all that a consumer sees of each record, and the topic's settings.
    fn picture(&self, topic: &str, partitions: i32) -> (Vec<Vec<String>>, String) {
        let records = |partition| {
            let (start, request) = (self.listed_in(topic, partition, -2), crate::fetching::request);
            let (mut from, mut all) = (start, Vec::new());
            until("every record is read", || {
                let part = self.client().fetch(&request(&name(topic), &[(partition, from)]), 11);
                let sets = RecordBatchDecoder::decode_all(&mut part.records.unwrap_or_default()).unwrap();
                for it in sets.into_iter().flat_map(|set| set.records).filter(|record| record.offset >= start) {
                    from = it.offset + 1;
                    let seen = (it.offset, it.key, it.value, it.headers, it.timestamp, it.timestamp_type);
                    all.push(format!("{seen:?}"));
                }
                from >= part.high_watermark
            });
            all
        };
        let times = self.must(&format!("topic consume {topic} -p 0 --format %d,"));
        ((0..partitions).map(records).collect(), times + &self.must(&format!("topic configs {topic}")))
    }

    fn listed_in(&self, topic: &str, partition: i32, which: i64) -> i64 {
        crate::offsets::list(&mut self.client(), &name(topic), partition, which, 5).2
    }

    fn lag(&self, group: &str, topic: &str) -> Vec<Value> {
        let rows: Vec<Value> = serde_json::from_str(&self.must(&format!("group describe {group} --json"))).unwrap();
        rows.iter().filter(|row| row["topic"] == topic).map(|row| row["lag"].clone()).collect()
    }
}

#[test]
fn topic_restore_recovers_a_deleted_topics_records_configs_and_group_offsets() {
    let mut site = Site::filled(&[0], "");
    for (topic, settings) in [("plain", "retention.ms=30d"), ("stamped", "message.timestamp.type=LogAppendTime")] {
        site.must(&format!("topic create {topic} -p 3 -c {settings}"));
        site.produce(&format!("{topic} -p 0 -k : -Z -H trace=1 -z gzip"), b"a:1\nb:2\na:\nc:3\nd:4\n");
        site.produce(&format!("{topic} -p 2 --whole"), b"two\nlines \xff\x00");
        site.must(&format!("group reset readers -t {topic} -p 0 --to 3 --create --execute"));
        site.delete_records((topic, 0), 1);
        let before = site.picture(topic, 3);
        assert_eq!(before.0.iter().map(Vec::len).collect::<Vec<_>>(), [4, 0, 1]);
        site.delete_topic(topic);
        site.load.lock().write(1);
        site.run(&format!("topic restore {topic} --from store")).unwrap();
        assert_eq!((site.picture(topic, 3), site.lag("readers", topic)), (before, vec![2.into(), 0.into(), 1.into()]));
        site.produce(topic, b"later\n");
    }
}

#[test]
fn a_deleted_tiered_topic_whose_name_was_reused_restores_only_under_another_name() {
    let mut site = Site::filled(&[0], TIERED);
    let expected = site.expected(0);
    site.delete_topic(ORDERS.0);
    site.create_topic(ORDERS.0, "");
    site.load.lock().write(2);
    assert!(site.run("topic restore orders --from store").unwrap_err().contains("--as"));
    assert!(site.run("topic restore never --from store").unwrap_err().contains("no topic never"));
    site.run("topic restore orders --from store --as old").unwrap();
    assert_eq!((site.content(0, ("old", 0)), site.content(0, ORDERS)), (expected, site.expected(0)));
}

#[test]
fn a_second_topic_restore_finds_the_deletion_although_the_topic_is_back() {
    let mut site = Site::filled(&[0], "");
    site.must("topic create twice -p 1");
    site.produce("twice", b"1\n");
    let expected = site.content(0, ("twice", 0));
    site.delete_topic("twice");
    site.run("topic restore twice --from store").unwrap();
    site.produce("twice", b"2\n");
    let said = site.command("topic restore twice --from store --as old").run().text();
    assert!(said.contains("twice was deleted at"), "{said}");
    assert_eq!(site.content(0, ("old", 0)), expected);
}

#[test]
fn an_interrupted_topic_restore_blocks_other_clients_until_a_second_run_finishes_it() {
    let mut site = Site::filled(&[0], "");
    site.must("topic create large -p 1");
    (0..10).for_each(|number| site.produce("large", format!("{number:060000}\n").as_bytes()));
    let expected = site.content(0, ("large", 0));
    site.delete_topic("large");
    site.must("quota set --for-user ANONYMOUS producer_byte_rate=20000");
    let mut first = site.command("topic restore large --from store").spawn();
    until("the copy has begun", || site.listed_in("large", 0, -1) > 0);
    first.kill().unwrap();
    first.wait().unwrap();
    site.machines[0].kill();
    site.restart(BOTH);
    site.must("quota set --for-user ANONYMOUS producer_byte_rate=1000000000");
    assert!(site.listed(("large", 0), -1) < 10);
    assert_ne!(site.client().produce(&name("large"), batch(NO_PID, -1, &["1"])).error_code, 0);
    let fetched = site.client().ask(&crate::fetching::request(&name("large"), &[(0, 10)]), 11).unwrap();
    let error = kafka_protocol::ResponseError::try_from_code(fetched.responses[0].partitions[0].error_code);
    assert!(error.is_some_and(|error| error.is_retriable()), "a consumer at the old end gets {error:?}");
    site.run("topic restore large --from store").unwrap();
    assert_eq!(site.content(0, ("large", 0)), expected);
}

#[test]
fn a_compacted_topic_is_restored_by_a_user_with_the_documented_rights() {
    let mut site = Site::new();
    let serve = "serve --set katomic.store.url=store --set katomic.backup.retention.ms=1d --set log.cleaner.backoff.ms=50 \
                 --set authorizer.class.name=StandardAuthorizer --set super.users=User:";
    site.launch(0, &format!("{serve}ANONYMOUS"));
    site.must("topic create table -p 1 -c cleanup.policy=compact -c segment.ms=1 -c min.cleanable.dirty.ratio=0");
    [&b"a:1\nb:1\nc:1\nd:1\n"[..], b"b:2\nd:\n", b"e:1\n"]
        .iter()
        .for_each(|lines| site.produce("table -k : -Z", lines));
    until("compaction leaves gaps", || site.picture("table", 1).0[0].len() == 5);
    site.must("group reset readers -t table --to 3 --create --execute");
    let allow = "acl create --allow-principal ANONYMOUS --operation";
    site.must(&format!("{allow} create,write,read,describe_configs,alter_configs --topic table"));
    site.must(&format!("{allow} read,describe --group readers --group any"));
    let before = site.picture("table", 1);
    site.await_base();
    site.delete_topic("table");
    site.launch(0, &format!("{serve}admin"));
    site.await_ready(0);
    assert!(site.run("topic restore table --from store --as other").is_err());
    assert!(site.run("topic restore table --from store").unwrap().contains("old offsets"));
    assert_eq!((site.picture("table", 1), site.lag("readers", "table")), (before, vec![4.into()]));
}

#[test]
fn a_tiered_topic_is_restored_without_compaction_under_a_default_policy_that_compacts() {
    const COMPACT: &str = "log.cleanup.policy=compact";
    for (before_deletion, policy) in
        [(COMPACT, ""), ("log.cleanup.policy=compact,delete", "delete"), ("log.cleanup.policy=delete", "delete")]
    {
        let mut site = Site::filled(&[0], TIERED);
        let expected = site.expected(0);
        assert!(site.set(None, before_deletion));
        site.delete_topic(ORDERS.0);
        assert!(site.set(None, COMPACT));
        site.run("topic restore orders --from store").unwrap();
        assert_eq!(site.content(0, ORDERS), expected);
        let rows: Vec<Value> = serde_json::from_str(&site.must("topic configs orders --json")).unwrap();
        let row = rows.iter().find(|row| row["name"] == "cleanup.policy").unwrap();
        assert_eq!(row["value"], policy, "{before_deletion}");
    }
}

#[test]
fn topic_restore_creates_nothing_if_a_setting_conflicts_with_a_new_default() {
    let mut site = Site::filled(&[0], "remote.storage.enable=true local.retention.bytes=900000");
    let expected = site.expected(0);
    site.delete_topic(ORDERS.0);
    assert!(site.set(None, "log.retention.bytes=800000"));
    let refused = site.run("topic restore orders --from store").unwrap_err();
    assert!(refused.contains("local.retention.bytes") && refused.contains("--config"), "{refused}");
    assert!(site.run("topic describe orders").is_err());
    site.run("topic restore orders --from store --config retention.bytes=-1").unwrap();
    assert_eq!(site.content(0, ORDERS), expected);
}
