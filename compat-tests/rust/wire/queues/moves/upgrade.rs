//! Queues in a cluster that still has nodes of the last release without them.

use kafka_protocol::ResponseError as E;

use super::*;
use crate::atomic::{post, send};
use crate::client::Client;
use crate::harness::http::has_status;
use crate::harness::{Machine, Node, chosen_binary};
use crate::queues::GROUP;
use crate::queues::worker::joining;

struct Mixed([Machine; 3]);

impl Mixed {
    /// Restarts these nodes together, and waits until all serve.
    fn start(&mut self, ids: &[usize], binary: &str) {
        let node = Node::of(katomic("serve").binary(binary)).settings(&[LISTENER]).seeds(&self.0);
        ids.iter().for_each(|id| self.0[*id].start(&node.clone().flags(&format!("--node-id {id}"))));
        until("every node serves", || self.0.iter().all(|node| has_status(&node.admin, "ready")));
    }

    fn lead(&self, id: usize) -> Client {
        katomic(&format!("cluster transfer --to {id}")).admin(&self.0[id].admin).until_ok();
        let body = json!({ "records": [{ "topic": "jobs", "value": "job" }] }).to_string();
        until("node 0 reaches the leader", || post(&self.0[0].http, &[], &body).is_some_and(|it| it.status == 200));
        Client::connect(&self.0[id].kafka).unwrap()
    }
}

#[test]
#[ignore = "needs a release of feature level 2 in KATOMIC_OLD_BIN; the stage upgrade of scripts/test.sh runs it"]
fn queues_write_nothing_until_the_last_node_is_upgraded() {
    let (old, new) = (std::env::var("KATOMIC_OLD_BIN").unwrap(), chosen_binary());
    let mut cluster = Mixed([(); 3].map(|()| Machine::new()));
    let http = cluster.0[0].http.clone();
    cluster.start(&[0, 1, 2], &old);
    katomic("topic create jobs out --if-not-exists").bootstrap(&cluster.0[0].kafka).until_ok();
    [0, 1].iter().for_each(|id| cluster.start(&[*id], &new));

    for leader in [2, 1, 0] {
        let mut client = cluster.lead(leader);
        let epoch = client.ask(&kafka_protocol::messages::MetadataRequest::default(), 9).unwrap().cluster_id.unwrap();
        let posted = post_job(&http, &acks("g", &format!("{epoch}.1.1.1"), "jobs", &[0]), "out");
        for reply in [posted, send(&http, "GET /v1/queues/g", &[], "").unwrap()] {
            assert!(reply.status == 503 && reply.text.contains("feature level 3"), "leader {leader}: {reply:?}");
        }
        assert_eq!(client.stored("out"), []);
        let mut upgraded = Client::connect(&cluster.0[0].kafka).unwrap();
        let waits = if leader == 0 { E::CoordinatorLoadInProgress } else { E::NotCoordinator };
        assert_eq!(upgraded.ask(&joining("g", "jobs"), 1).unwrap().error_code, waits.code());
        let (code, message) = upgraded.try_configure(GROUP, "g", &[ATOMIC]);
        assert!(code != 0 && (leader == 2 || message.contains("feature level 3")), "leader {leader}: {message}");
        assert_ne!(upgraded.reset_queue("g", "jobs", 0, 0), 0);
    }

    // The old build opens a directory with a checkpoint of the new one, and one with only its log.
    cluster.0[0].terminate();
    cluster.start(&[0, 1], &old);
    cluster.lead(0);

    (0..3).for_each(|id| cluster.start(&[id], &new));
    let mut worker = Worker::join(cluster.lead(1), "g", "jobs");
    worker.client.configure_group("g", &[FROM_EARLIEST, ATOMIC]);
    let epoch = epoch_of(&cluster.0[1].http, "g");
    assert_eq!(offsets(&worker.take(1)), [0]);
    post_job(&http, &acks("g", &epoch, "jobs", &[0]), "out").ok();
    assert_eq!(worker.client.stored("out").len(), 1);
}
