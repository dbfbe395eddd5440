//! Consumer instances: their positions, their commits and their groups.

use kafka_protocol::messages::{ConsumerGroupDescribeRequest, ConsumerGroupHeartbeatRequest, GroupId};

use super::*;

const FAST_HEARTBEATS: &str = "group.consumer.heartbeat.interval.ms=100";

#[test]
fn a_new_instance_resumes_at_the_offset_of_each_form_of_commit() {
    let Some((broker, proxy)) = start(&[]) else { return };
    let topic = broker.topic(1).to_string();
    proxy.produce(&topic, values(0..9));
    let at = |offset: i64| json!([{ "topic": topic, "partition": 0, "offset": offset }]);
    let commits =
        [(json!({}), 2), (json!({ "partitions": at(5) }), 5), (json!({ "offsets": at(5) }), 6), (json!({}), 8)];
    let mut next = 0;
    for (commit, stored) in commits {
        let instance = proxy.consumer(&topic, json!({ "name": "a b/ü", "auto.commit.enable": false }));
        assert_eq!(proxy.poll(&instance, "max_bytes=2"), json!([next, next + 1]));
        assert_eq!(proxy.post(&format!("{instance}/offsets"), commit).status, 204);
        let asked = json!({ "partitions": [{ "topic": topic, "partition": 0 }] }).to_string();
        let offsets = proxy.send(&format!("GET {instance}/offsets"), V2, &asked).ok();
        assert_eq!(offsets["offsets"], json!([{ "topic": topic, "partition": 0, "offset": stored, "metadata": "" }]));
        assert_eq!(proxy.post("/consumers/g", json!({ "name": "a b/ü" })).body["error_code"], 40902);
        proxy.change(&format!("DELETE {instance}"));
        assert_eq!(proxy.get(&format!("{instance}/records")).body["error_code"], 40403);
        next = stored;
    }
    assert_eq!(broker.metric("katomic_http_proxy_consumers"), Some(0.0));
}

#[test]
fn idle_instances_give_partitions_to_a_kafka_consumer_and_an_outsider_cannot_commit() {
    let Some((broker, proxy)) = start(&[FAST_HEARTBEATS]) else { return };
    let (topic, mut client) = (broker.topic(3), broker.connect());
    let instances = [(); 2].map(|()| proxy.consumer(&topic, json!({})));
    let mut heartbeat = ConsumerGroupHeartbeatRequest::default()
        .with_group_id(GroupId("g".into()))
        .with_member_id("kafka".into())
        .with_rebalance_timeout_ms(60_000)
        .with_subscribed_topic_names(Some(vec![topic.clone()]))
        .with_topic_partitions(Some(Vec::new()));
    let mut owned = Vec::new();
    until("the Kafka consumer has a partition", || {
        let response = client.ask(&heartbeat, 1).unwrap();
        heartbeat.member_epoch = response.member_epoch;
        owned.extend(response.assignment.unwrap().topic_partitions.into_iter().flat_map(|it| it.partitions));
        !owned.is_empty()
    });
    until("each instance has one", || instances.iter().all(|instance| proxy.committed(instance) == json!([-1])));
    proxy.produce(&topic, values(0..3));
    owned.extend(instances.iter().map(|instance| proxy.poll(instance, "")[0].as_i64().unwrap() as i32));
    owned.sort_unstable();
    assert_eq!(owned, [0, 1, 2]);
    proxy.change(&format!("DELETE {}/subscription", instances[0]));
    assert_eq!(proxy.get(&format!("{}/subscription", instances[0])).ok(), json!({ "topics": [] }));
    let commit = |at: usize, partition: i32| {
        let body = json!({ "partitions": [{ "topic": topic.as_str(), "partition": partition, "offset": 1 }] });
        proxy.post(&format!("{}/offsets", instances[at]), body)
    };
    assert_eq!(commit(0, 0).error(), (409, "UNKNOWN_MEMBER_ID"));
    assert_eq!(commit(1, 9).error(), (404, "UNKNOWN_TOPIC_OR_PARTITION"));
}

#[test]
fn instances_keep_their_uncommitted_positions_when_the_leader_is_killed() {
    let Some(mut cluster) = Cluster::start(&[LISTENER, FAST_HEARTBEATS, "num.partitions=2"]) else { return };
    let leader = cluster.await_leader();
    let proxies = [leader % 3, (leader + 1) % 3].map(|at| Proxy::at(&cluster.nodes[at].http));
    proxies[0].produce("t", json!([]));
    let both = proxies.each_ref().map(|proxy| (proxy, proxy.consumer("t", json!({}))));
    until("each has a partition", || both.iter().all(|(proxy, instance)| proxy.committed(instance) == json!([-1])));
    let records = json!([0, 1].map(|value| [0, 1].map(|it| json!({ "partition": it, "value": value }))).concat());
    assert_eq!(column(&proxies[1].produce("t", records), "offset"), json!([0, 0, 1, 1]));
    both.iter().for_each(|(proxy, instance)| assert_eq!(proxy.poll(instance, "max_bytes=1"), json!([0])));
    cluster.kill(leader);
    for (proxy, instance) in &both {
        assert_eq!(proxy.poll(instance, ""), json!([1]));
        proxy.change(&format!("POST {instance}/offsets"));
        assert_eq!(proxy.committed(instance), json!([2]));
    }
}

#[test]
fn the_instances_of_a_stopped_leader_leave_their_group() {
    let settings = [LISTENER, FAST_HEARTBEATS, "group.consumer.session.timeout.ms=600000"];
    let Some(mut cluster) = Cluster::start(&settings) else { return };
    let (topic, leader) = (cluster.topic_by(1), cluster.await_leader());
    let [stopping, staying] = [leader - 1, leader % 3].map(|at| Proxy::at(&cluster.nodes[at].http));
    stopping.consumer(&topic, json!({}));
    let instance = staying.consumer(&topic, json!({}));
    staying.produce(&topic, values(0..1));
    cluster.terminate(leader);
    assert_eq!(staying.poll(&instance, ""), json!([0]));
}

#[test]
fn a_poll_whose_client_left_moves_no_position_and_parallel_polls_share_no_record() {
    let Some((broker, proxy)) = start(&[]) else { return };
    let topic = broker.topic(1);
    let instance = proxy.consumer(&topic, json!({}));
    let begin = || proxy.begin(&format!("GET {instance}/records?timeout=60000&max_bytes=1"), JSON, "");
    let abandoned = begin();
    assert_eq!(proxy.get(&format!("{instance}/records?timeout=100")).ok(), json!([]));
    drop(abandoned);
    proxy.produce(&topic, values(0..1));
    until("the abandoned poll has ended", || broker.metric("katomic_http_connections") == Some(0.0));
    assert_eq!(proxy.poll(&instance, ""), json!([0]));
    let waiting = [(); 4].map(|()| begin());
    proxy.produce(&topic, values(1..5));
    let mut read = waiting.map(|stream| receive(stream).ok()[0]["value"].as_i64().unwrap());
    read.sort_unstable();
    assert_eq!(read, [1, 2, 3, 4]);
}

#[test]
fn a_busy_partition_starves_no_other() {
    let Some((broker, proxy)) = start(&[]) else { return };
    let topic = broker.topic(3);
    proxy.produce(&topic, values(0..9));
    let instance = proxy.consumer(&topic, json!({}));
    (0..9).for_each(|value| assert_eq!(proxy.poll(&instance, "max_bytes=1"), json!([value])));
}

#[test]
fn auto_offset_reset_applies_without_a_commit_after_a_truncation_and_to_a_recreated_topic() {
    let Some((broker, proxy)) = start(&[FAST_HEARTBEATS, "num.partitions=1"]) else { return };
    let topic = broker.topic(1);
    proxy.produce(&topic, values(0..4));
    let none = proxy.consumer(&topic, json!({ "auto.offset.reset": "none" }));
    assert_eq!(proxy.get(&format!("{none}/records")).body["error_code"], 40002);
    proxy.change(&format!("DELETE {none}"));
    let latest = proxy.consumer(&topic, json!({ "auto.offset.reset": "latest" }));
    proxy.produce(&topic, values(4..5));
    assert_eq!(proxy.poll(&latest, ""), json!([4]));
    proxy.change(&format!("DELETE {latest}"));
    let earliest = proxy.consumer(&topic, json!({}));
    assert_eq!(proxy.poll(&earliest, "max_bytes=1"), json!([0]));
    crate::retention::delete(&mut broker.connect(), &topic, 0, 3, 2);
    assert_eq!(proxy.poll(&earliest, ""), json!([3, 4]));
    broker.connect().delete_topic(&topic);
    proxy.produce(&topic, values(10..20));
    assert_eq!(proxy.poll(&earliest, "max_bytes=1"), json!([10]));
}

#[test]
fn an_instance_is_no_fused_worker_even_if_the_prefix_matches_the_proxy() {
    let Some((broker, proxy)) = start(&["outbox.fused.enabled=true", "outbox.fused.prefix=http"]) else { return };
    let topic = broker.topic(1);
    let instance = proxy.consumer(&topic, json!({ "name": "http-worker" }));
    for value in 0..3 {
        assert_eq!(proxy.produce(&topic, values(value..value + 1))[0]["offset"], value);
        assert_eq!(proxy.poll(&instance, ""), json!([value]));
        proxy.change(&format!("POST {instance}/offsets"));
    }
    let request = ConsumerGroupDescribeRequest::default().with_group_ids(vec![GroupId("g".into())]);
    assert!(!broker.connect().ask(&request, 0).unwrap().groups[0].members[0].client_id.starts_with("http"));
}
