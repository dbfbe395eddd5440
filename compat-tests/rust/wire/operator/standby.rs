//! The standby of a cluster that was restored from its backup.

use kafka_protocol::messages as m;
use kafka_protocol::protocol::Request;

use super::losses::{BOTH, ORDERS};
use super::site::Site;
use super::walk::Cluster;
use crate::client::{Client, Writer, batch, hello};
use crate::harness::{found, http, until};
use crate::producing;
use crate::requests::{init_of, name};
use crate::transactions::transactional_id;

const TOPIC: &str = "payments";

/// A TV2 producer that repeats each request until the present leader accepts it.
struct Producer {
    id: m::TransactionalId,
    writer: Writer,
    sequence: i32,
    written: u64,
}

fn accepted<R: Request>(site: &Site, request: &R, version: i16, code: fn(&R::Response) -> i16) -> R::Response {
    let attempt = || {
        let mut client = Client::connect(&site.machines[site.leader()].kafka)?;
        // The transactions of a client that does not name its software are always logged.
        client.ask(&hello("apache-kafka-java"), 3)?;
        client.ask(request, version)
    };
    found("the leader accepts the request", || attempt().filter(|response| code(response) == 0))
}

impl Producer {
    fn new(site: &Site) -> Self {
        let id = transactional_id();
        let pair = accepted(site, &init_of(&id, 60_000), 4, |it| it.error_code);
        let writer = Writer { id: pair.producer_id.0, epoch: pair.producer_epoch, transactional: true };
        Self { id, writer, sequence: 0, written: 0 }
    }

    fn write(&mut self, site: &Site) {
        let records = batch(self.writer, self.sequence, &[&self.written.to_string()]);
        let request = producing::request(&name(TOPIC), vec![(0, records)]).with_transactional_id(Some(self.id.clone()));
        accepted(site, &request, 12, |it| it.responses[0].partition_responses[0].error_code);
        (self.sequence, self.written) = (self.sequence + 1, self.written + 1);
    }

    fn commit(&mut self, site: &Site) {
        let request = m::EndTxnRequest::default()
            .with_transactional_id(self.id.clone())
            .with_producer_id(self.writer.id.into())
            .with_producer_epoch(self.writer.epoch)
            .with_committed(true);
        self.writer.epoch = accepted(site, &request, 5, |it| it.error_code).producer_epoch;
        self.sequence = 0;
    }

    /// Commits until the producer is busy, and then opens a transaction. Returns whether the standby holds it.
    fn open_in_memory(&mut self, site: &Site) -> bool {
        for _ in 0..5 {
            self.write(site);
            self.commit(site);
        }
        self.write(site);
        until("the standby is complete", || site.metric("katomic_txn_standby_ready") == Some(1.0));
        site.metric("katomic_txn_standby_bytes") > Some(0.0)
    }
}

#[test]
fn a_restored_cluster_gets_a_standby_that_saves_a_transaction_from_a_crash_of_the_leader() {
    let mut site = Site::filled(&[0, 1, 2], "");
    site.must(&format!("topic create {TOPIC} -p 1 --if-not-exists"));
    let mut producer = Producer::new(&site);
    // The backup then has the term of a standby that no node will have, and usually a grant of that term.
    producer.open_in_memory(&site);
    let (committed, of) = (producer.written - 1, (TOPIC, 0));
    until("the commits are backed up", || {
        site.restore(&[ORDERS, of]).is_ok_and(|all| all[&of].1.len() as u64 == committed)
    });
    assert!(site.recover());
    site.start(0, BOTH, &[0]);
    site.await_ready(0);
    for node in [1, 2] {
        site.start(node, BOTH, &[0]);
        site.add(node);
    }

    let mut producer = Producer { written: committed, ..Producer::new(&site) };
    let counted = |site: &Site, series| -> f64 {
        (0..3).filter_map(|node| http::series(&site.page(node, "/metrics")?, series)).sum()
    };
    // On a busy machine the producer may not become busy, or the transaction may move to the log before the crash.
    until("a transaction is recovered", || {
        let crashed = producer.open_in_memory(&site).then(|| site.leader());
        crashed.inspect(|node| site.stop(*node, false));
        producer.write(&site);
        producer.commit(&site);
        if let Some(node) = crashed {
            site.start(node, BOTH, &[0, 1, 2]);
            site.await_ready(node);
        }
        counted(&site, "katomic_txn_recovered_total") > 0.0
    });
    assert_eq!(counted(&site, "katomic_txn_lost_total"), 0.0);
    let stored: Vec<u64> = site.content(site.leader(), of).1.into_iter().map(|(_, number)| number).collect();
    assert_eq!(stored, Vec::from_iter(0..producer.written));
}
