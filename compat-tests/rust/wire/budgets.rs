//! What the operator sees of a budget that is used up, and how it is raised.

use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages as m;

use super::harness::{Broker, http, until};

#[test]
fn a_refused_transactional_id_is_counted_and_logged_until_the_cluster_gets_a_larger_budget() {
    let Some(broker) = Broker::own(&["katomic.txn.ids.max=10"]) else { return };
    let mut client = broker.connect();
    let mut init = |number: u32| {
        let id = m::TransactionalId(number.to_string().into());
        let request = m::InitProducerIdRequest::default().with_transactional_id(Some(id));
        client.ask(&request.with_transaction_timeout_ms(1_000), 4).unwrap().error_code
    };
    (0..10).for_each(|number| assert_eq!(init(number), 0));
    assert_eq!([init(10), init(0)], [E::CoordinatorLoadInProgress.code(), 0]);
    until("the warning", || broker.log().contains("refused new transactional ids"));
    assert_eq!(broker.metric("katomic_txn_ids_refused_total"), Some(1.0));
    let change = r#"{"upsert": {"katomic.txn.ids.max": 20}, "remove": []}"#;
    http::send(broker.admin().unwrap(), "PUT /v1/cluster_config", &[], change).unwrap();
    assert_eq!(init(10), 0);
    let gauge = |name| broker.metric(&format!("katomic_state_budget_{name}{{budget=\"transactional_ids\"}}"));
    assert_eq!(["used", "limit"].map(gauge), [Some(11.0), Some(20.0)]);
}
