//! `rpk group describe`, and that every other view of a group has the same lag.

use kafka_protocol::messages as m;
use kafka_protocol::protocol::StrBytes;

use super::*;
use crate::members;

/// Starts a node with the topic `t`, whose partitions hold 3 and 2 records.
fn filled() -> Option<(Rpk, Broker)> {
    let (rpk, node) = Rpk::with_node(&["group.initial.rebalance.delay.ms=0"])?;
    rpk.ok("topic create t -p 2");
    rpk.produce("t -p 0", "a\nb\nc\n");
    rpk.produce("t -p 1", "d\ne\n");
    Some((rpk, node))
}

fn names() -> (m::GroupId, m::TopicName) {
    (m::GroupId(StrBytes::from_static_str("g")), m::TopicName(StrBytes::from_static_str("t")))
}

/// Commits an offset of `g` in the first partition.
fn commit(node: &Broker, offset: i64) {
    let (group, topic) = names();
    let response = node.connect().ask(&members::commit_of(&group, &topic, offset), 8).unwrap();
    assert_eq!(response.topics[0].partitions[0].error_code, 0);
}

fn sum(rows: &Value, field: &str) -> Value {
    rows.as_array().unwrap().iter().map(|row| row[field].as_i64().unwrap()).sum::<i64>().into()
}

/// Checks the views that have every group.
fn assert_described(rpk: &Rpk, node: &Broker, lag: i64) {
    rpk.shows("group describe g", &format!("TOTAL-LAG {lag}\n"));
    rpk.shows("group describe g -t", &format!("\n\nTOPIC LAG\nt {lag}\n"));
    let own: Value = serde_json::from_str(&node.cli(&["group", "describe", "g", "--json"]).run().ok()).unwrap();
    let views = [
        sum(&own, "lag"),
        node.json("/v1/overview/group?name=g")["lag"].take(),
        node.json("/v1/overview/lag?name=g")["lag"].take(),
        sum(&node.json("/v1/overview/topic?name=t")["groups"]["rows"], "lag"),
        sum(&node.json("/v1/overview/search?q=g")["groups"]["rows"], "lag"),
    ];
    assert_eq!(views.to_vec(), vec![json!(lag); 5]);
}

/// Checks all views against the lag in each partition. The second has no committed offset.
fn assert_lags(rpk: &Rpk, node: &Broker, lags: [i64; 2]) {
    let total = lags[0] + lags[1];
    assert_described(rpk, node, total);
    assert_eq!(sum(&node.json("/v1/groups/retention?group=g")["windows"], "lag_records"), total);
    let top = katomic("top -n 1 --json --admin-addr").arg(node.admin().unwrap()).run().ok();
    assert_eq!(serde_json::from_str::<Value>(&top).unwrap()["activity"]["group_lag"], total);
    let metrics = node.page("/metrics").unwrap().1;
    for line in [
        format!("consumer_group_lag_sum{{redpanda_group=\"g\"}} {}\n", lags[0]),
        format!("consumer_group_lag_max{{redpanda_group=\"g\"}} {}\n", lags[0]),
        format!("katomic_group_lag_records{{group=\"g\",topic=\"t\",partition=\"0\"}} {}\n", lags[0]),
        format!("katomic_group_unstarted_records{{group=\"g\"}} {}\n", lags[1]),
    ] {
        assert!(metrics.contains(&line), "{line}");
    }
}

#[test]
fn every_view_of_the_lag_counts_a_partition_without_a_committed_offset() {
    let Some((rpk, node)) = filled() else { return };
    commit(&node, 3);
    assert_lags(&rpk, &node, [0, 2]);
    until("the history has a sample", || node.json("/v1/overview/lag?name=g")["samples"][0]["lag"] == 2);
    rpk.ok("topic trim-prefix t -o 1 --no-confirm");
    for (offset, lag) in [(3, 0), (0, 3), (99, 0), (-1, 2), (i64::MIN, 2)] {
        commit(&node, offset);
        assert_lags(&rpk, &node, [lag, 1]);
    }
}

#[test]
fn a_group_that_has_never_committed_lags_by_all_that_its_members_subscribe_to() {
    let Some((rpk, node)) = filled() else { return };
    let ((group, topic), mut client) = (names(), node.connect().named("reader"));
    let (subscription, instance) = (members::subscription(&[&topic]), StrBytes::from_static_str("one"));
    let member = members::first_member(&mut client, &group, "consumer", &subscription, Some(&instance));
    let sync = members::sync_of(&group, 1, &member, &members::assignment_of(&topic, &[0]));
    assert_eq!(client.ask(&sync, 3).unwrap().error_code, 0);
    until("the member is replicated", || node.json("/v1/overview/group?name=g")["state"] == "Stable");
    assert_described(&rpk, &node, 5);
    let row = format!("INSTANCE-ID CLIENT-ID HOST\nt 0 - 0 3 3 {} one reader ", member.as_str());
    rpk.shows("group describe g -c", &row);
    let details = rpk.json("group describe g")[0]["members_details"][0].take();
    assert_eq!(details["topic_partitions"], json!([{ "topic": "t", "partition": 0 }]));
    rpk.fails("group seek g --to end --topics t --allow-new-topics", "INVALID_OPERATION");
    rpk.fails("group delete g", "g NON_EMPTY_GROUP");
    assert!(!node.page("/metrics").unwrap().1.contains("lag_sum{"), "it would alert for ever");
}

#[test]
fn rpk_describes_groups_with_the_rows_and_fields_of_redpandas() {
    let Some((rpk, node)) = filled() else { return };
    rpk.ok("topic add-partitions t -n 1");
    commit(&node, 3);
    rpk.shows("group describe g -ci", "INSTANCE-ID CLIENT-ID HOST\nt 0 3 0 3 0\nt 1 - 0 2 2\nt 2 - 0 0 -\n");
    let row = |partition: i32, current: i64, end: i64, lag: i64| {
        json!({
            "topic": "t", "partition": partition, "current_offset": current, "log_start_offset": 0,
            "log_end_offset": end, "lag": lag, "member_id": "", "client_id": "", "host": "",
        })
    };
    let expected = json!([{
        "group_name": "g", "coordinator_node": 0, "coordinator_partition": "__consumer_offsets/0", "state": "Empty",
        "balancer": "", "members": 0, "members_details": [], "total_lag": 2,
        "partitions": [row(0, 3, 3, 0), row(1, -1, 2, 2), row(2, -1, 0, 0)],
    }]);
    assert_eq!(rpk.json("group describe g g"), expected);
    rpk.shows("group describe -r '.*' --format yaml", "total_lag: 2\n");
    rpk.fails("group describe absent", "COORDINATOR 0\nSTATE Dead\n");
    assert_eq!(rpk.json("group describe absent")[0]["state"], "Dead");
    rpk.shows("group list -s EMPTY", "0 g Empty");
    rpk.fails("group list -s idle", "idle");
}
