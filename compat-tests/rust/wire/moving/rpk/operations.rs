//! Profiles, lists in CSV, and the commands for quotas, offsets, transactions and nodes.

use super::*;
use crate::transactions::{Producer, transactional_id};

#[test]
fn rpk_uses_the_current_profile_and_fails_if_it_is_missing() {
    let (Some((a, one)), Some((b, two))) = (Rpk::with_node(&[]), Rpk::with_node(&[])) else { return };
    let rpk = Rpk::new(&[]);
    for (name, broker) in [("a", &one), ("b", &two)] {
        rpk.ok(&format!("profile create {name} --set brokers={}", broker.addr()));
        rpk.ok("topic create t");
    }
    rpk.ok("topic delete t");
    assert_eq!([a, b].map(|direct| direct.ok("topic list").contains("t 1")), [true, false]);
    rpk.shows("topic list --profile a", "t 1");
    rpk.shows(&format!("topic list -X brokers={}", one.addr()), "t 1");
    rpk.fails("topic delete t --profile c", "no profile \"c\"");
    rpk.ok("profile set user=ann pass=0012");
    assert!(!rpk.ok("profile print").contains("0012"));
    assert_eq!(rpk.read("home/rpk/rpk.yaml")["profiles"][1]["kafka_api"]["sasl"]["password"], "0012");
    rpk.ok("profile use a");
    rpk.ok("profile delete b");
    assert_eq!(rpk.ok("profile list"), "NAME DESCRIPTION\na* -\n");
    rpk.write("home/rpk/rpk.yaml", "version: 7\ncurrent_profile: gone");
    rpk.fails("topic list", "no profile \"gone\"");
}

#[test]
fn rpk_keeps_commas_inside_a_double_quoted_principal() {
    let settings = ["authorizer.class.name=StandardAuthorizer", "super.users=User:ANONYMOUS"];
    let Some((rpk, _node)) = Rpk::with_node(&settings) else { return };
    rpk.ok(r#"acl create --deny-principal '"User:O=Acme,CN=svc",ann' --operation read --group '"a,b"'"#);
    let acls = rpk.ok("acl list");
    assert!(acls.lines().count() == 3 && acls.contains("User:O=Acme,CN=svc * GROUP a,b "), "{acls}");
    rpk.fails(r#"acl create --deny-principal 'User:"O=Acme,CN=svc"' --operation read --topic t"#, "a whole item");
    rpk.shows("acl create --deny-principal User:O=Acme,CN=svc --operation read --topic t", "several principals");
}

#[test]
fn rpk_copies_and_deletes_group_offsets_and_trims_topics() {
    let Some((rpk, _node)) = Rpk::with_node(&[]) else { return };
    rpk.ok("topic create t -p 2");
    assert_eq!(rpk.run("topic produce t -p 0", "a\nb\nc\n").0, 0);
    rpk.write("offsets", "\u{feff}t 0 2\r\n\r\nt\t1 0\r\n");
    rpk.shows("group seek g --to-file offsets", "t 0 -1 2\nt 1 -1 0\n");
    rpk.shows("group offset-delete g -t t:1", "t 1 OK");
    assert_eq!(rpk.ok("group seek h --to-group g"), "TOPIC PARTITION PRIOR-OFFSET CURRENT-OFFSET\nt 0 -1 2\n");
    rpk.fails("group seek h --to-group typo", "no offsets");
    rpk.fails("topic trim-prefix t -o end", "nothing was deleted");
    rpk.fails("topic trim-prefix t -o 9 -p 0 --no-confirm", "OFFSET_OUT_OF_RANGE");
    rpk.shows("topic trim-prefix t -o @1000000000 --no-confirm", "t 0 0 -");
    rpk.shows("topic trim-prefix t -o 1 -p 0 --no-confirm", "t 0 1 -");
    rpk.write("offsets.json", r#"[{"topic": "t", "partition": 0, "offset": 2}]"#);
    rpk.shows("topic trim -f offsets.json --no-confirm", "t 0 2 -");
    assert_eq!(rpk.ok("topic consume t -o :end -f %v"), "c\n");
}

#[test]
fn rpk_shows_quotas_transactions_and_partition_sizes() {
    let Some((rpk, node)) = Rpk::with_node(&[]) else { return };
    rpk.shows("cluster quotas alter --name client-id=a --add consumer_byte_rate=2000", "client-id=a OK");
    rpk.write("quotas.yaml", &rpk.ok("cluster quotas describe --format json"));
    rpk.ok("cluster quotas alter --name client-id=a --delete consumer_byte_rate");
    rpk.ok("cluster quotas alter --default client-id --add producer_byte_rate=1000000");
    assert_eq!(rpk.ok("cluster quotas describe --any client-id"), "client-id=<default>\nproducer_byte_rate=1000000\n");
    rpk.ok("cluster quotas import --from quotas.yaml --no-confirm");
    assert_eq!(rpk.ok("cluster quotas describe"), "client-id=a\nconsumer_byte_rate=2000\n");

    let (id, topic) = (transactional_id(), node.topic(2));
    let mut producer = Producer::over(node.connect(), &id);
    assert_eq!(producer.add(&[&topic], 3), [0]);
    rpk.shows("cluster txn list", &id);
    rpk.shows("cluster txn describe -p", &format!("{} 0\n", &**topic));
    assert_eq!(rpk.run(&format!("topic produce {} -p 1", &**topic), "a\n").0, 0);
    rpk.shows("cluster txn describe-producers --all", &format!("{} 1 ", &**topic));
    rpk.shows("cluster logdirs describe", &format!("{} 0 0\n", &**topic));
    assert_eq!(rpk.ok("cluster logdirs describe --aggregate-into broker -H").lines().count(), 2);
    rpk.shows(&format!("cluster partitions list {} -p 1", &**topic), " 1 0 [0-0] false");
    rpk.shows("redpanda admin partitions list 0", " 1 true");
    rpk.shows("redpanda admin config print", "log_retention_ms");
    rpk.ok("redpanda admin config log-level set katomic::log -l debug --host 0");
    assert!(node.page("/v1/config/log_level").unwrap().1.contains("katomic::log=debug"));
}
