//! The fixed limit of a node's outgoing bytes.

use super::*;
use crate::harness::deliver;

const PACED_AT: &str = "katomic_fetch_limit_bytes_per_second";

#[test]
fn readers_share_a_limit_that_is_set_and_changed_at_run_time() {
    let Some(broker) = Broker::own(&[]) else { return };
    let (topic, mut admin) = (broker.topic(1), broker.connect());
    fill(&mut admin, &topic, 0, 1, 100_000);
    let request = fetching::request(&topic, &[(0, 0)]);
    let mut total = 0;
    for limit in [800_000, 200_000] {
        set(&mut admin, LIMIT, &limit.to_string());
        until("the node has the limit", || {
            total += fetched_bytes(&mut admin, &request);
            (1.0..=f64::from(limit)).contains(&broker.metric(PACED_AT).unwrap())
        });
        // Each of two readers takes a second's bytes.
        let (began, request) = (Instant::now(), &request);
        let read = move |mut client| (0..limit / 100_000).map(|_| fetched_bytes(&mut client, request)).sum::<usize>();
        std::thread::scope(|scope| {
            let readers = [broker.connect(), broker.connect()].map(|client| scope.spawn(move || read(client)));
            total += readers.into_iter().map(|reader| reader.join().unwrap()).sum::<usize>();
        });
        assert!(began.elapsed() > Duration::from_millis(1_500), "{limit}: {:?}", began.elapsed());
    }
    let counted = || broker.metric("katomic_fetch_sent_bytes_total").unwrap() / total as f64;
    until("the bytes are counted", || (1.0..1.01).contains(&counted()));
}

#[test]
fn small_responses_pass_a_paced_one_which_ends_when_the_limit_is_removed() {
    let Some(broker) = Broker::own(&[]) else { return };
    let (topic, mut client) = (broker.topic_with(2, &[("max.message.bytes", "9000000")]), broker.connect());
    // At the limit, this batch takes 80 s, and the small responses take 60 s.
    fill(&mut client, &topic, 0, 1, 4_000_000);
    fill(&mut client, &topic, 1, 1, 15_000);
    set(&mut client, LIMIT, "50000");
    until("the node has the limit", || broker.metric(PACED_AT) > Some(0.0));
    let (mut slow, began) = (broker.connect(), Instant::now());
    deliver(broker.admin().unwrap(), || _ = slow.send(&fetching::request(&topic, &[(0, 0)]), 12));
    let receiving = std::thread::spawn(move || slow.receive_raw().unwrap().1.len());
    until("the link is full", || broker.metric("katomic_network_full") == Some(1.0));
    for _ in 0..200 {
        client.send(&fetching::request(&topic, &[(1, 0)]), 12);
    }
    assert!((0..200).all(|_| client.receive_raw().unwrap().1.len() > 15_000));
    fill(&mut client, &topic, 1, 1, 10);
    assert!(!receiving.is_finished());

    set(&mut client, LIMIT, "");
    assert!(receiving.join().unwrap() > 4_000_000);
    assert!(began.elapsed() < Duration::from_secs(50), "{:?}", began.elapsed());
    until("the link is free", || [PACED_AT, "katomic_network_full"].map(|name| broker.metric(name)) == [Some(0.0); 2]);
}
