//! Quotas and connection limits.

use std::time::{Duration, Instant};

use super::*;
use crate::client::{NO_PID, batch};
use crate::{fetching, producing};

/// Sends 20,000 bytes, and returns the throttle time.
fn produce(client: &mut Client) -> i32 {
    let request = producing::request(&name("t"), vec![(0, batch(NO_PID, 0, &[&"v".repeat(20_000)]))]);
    let response = client.ask(&request, 12).unwrap();
    assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    response.throttle_time_ms
}

#[test]
fn a_client_that_ignores_its_throttle_time_is_slowed_down() {
    let node = Secured::start(&[]);
    node.run("topic create t; quota set --for-user admin --client-id slow producer_byte_rate=40_000");
    let (mut free, mut slow) = (node.log_in("admin"), node.log_in("admin").named("slow"));
    assert!((0..7).all(|_| produce(&mut free) == 0));
    // Two requests are the burst, and each further one costs half a second.
    let began = Instant::now();
    let times: Vec<i32> = (0..7).map(|_| produce(&mut slow)).collect();
    assert!(began.elapsed() >= Duration::from_millis(1_900), "{times:?}");
    assert!(times[0] == 0 && times.iter().any(|ms| (1..=510).contains(ms)), "{times:?}");

    // This counts from the first request too, because a stall between the two parts pays off the debt.
    for _ in 0..4 {
        produce(&mut node.log_in("admin").named("slow"));
    }
    assert!(began.elapsed() >= Duration::from_millis(3_300), "new connections do not help");
    node.run("quota delete --for-user admin --client-id slow producer_byte_rate");
    assert_eq!(produce(&mut slow), 0);
}

#[test]
fn fetch_request_and_controller_mutation_quotas_throttle_their_clients() {
    let node = Secured::start(&[]);
    node.run(
        "topic create t; quota set --client-id-prefix read- consumer_byte_rate=1000; \
         quota set --client-id busy request_percentage=0.0001; quota set --client-id admin controller_mutation_rate=1",
    );
    produce(&mut node.log_in("admin"));
    let client = |id| node.log_in("admin").named(id);
    let fetched = client("read-1").ask(&fetching::request(&name("t"), &[(0, 0)]), 12).unwrap();
    assert!((15_000..20_000).contains(&fetched.throttle_time_ms), "{}", fetched.throttle_time_ms);
    assert!(fetched.responses[0].partitions[0].records.as_ref().unwrap().len() > 20_000);
    assert!(client("busy").ask(&m::MetadataRequest::default(), 12).unwrap().throttle_time_ms > 0);
    let created = client("admin").ask(&creation_of(new_topic("u", 20)), 7).unwrap();
    assert!(created.topics[0].error_code == 0 && (15_000..=19_000).contains(&created.throttle_time_ms), "{created:?}");
    assert_eq!(node.run("quota list").lines().count(), 4);
}

#[test]
fn an_address_gets_no_more_connections_than_its_limit() {
    let node = Secured::start(&["max.connections.per.ip=3"]);
    let accepted =
        || Some(node.connect()).and_then(|mut client| client.ask(&m::ApiVersionsRequest::default(), 0).map(|_| client));
    let mut open = Vec::new();
    until("three connections are open", || {
        open.extend(accepted());
        open.len() == 3
    });
    assert!(node.connect().is_closed());
    open.pop();
    until("a place is free again", || accepted().is_some());
}

#[test]
fn a_fetch_response_is_capped_at_ten_seconds_of_the_clients_quota() {
    let node = Secured::start(&[]);
    node.run("topic create t -p 20; quota set --client-id slow consumer_byte_rate=10_000");
    let batches = (0..20).map(|partition| (partition, batch(NO_PID, 0, &[&"v".repeat(19_000)])));
    node.log_in("admin").ask(&producing::request(&name("t"), batches.collect()), 12).unwrap();
    let request = fetching::request(&name("t"), &(0..20).map(|partition| (partition, 0)).collect::<Vec<_>>());
    let fetched = node.log_in("admin").named("slow").ask(&request, 12).unwrap();
    let bytes: usize = fetched.responses[0].partitions.iter().flat_map(|of| &of.records).map(|it| it.len()).sum();
    assert!((90_000..=100_000).contains(&bytes) && fetched.throttle_time_ms <= 10_000, "{bytes}");
}
