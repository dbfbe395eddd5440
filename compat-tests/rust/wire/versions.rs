//! ApiVersions, and requests with versions that the broker does not support.

use bytes::Buf;
use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages::{ApiVersionsRequest, ApiVersionsResponse, MetadataRequest};
use kafka_protocol::protocol::Decodable;

use super::client::{Client, hello};
use super::harness::Broker;

#[test]
fn a_too_new_api_versions_request_gets_unsupported_version_and_the_api_list_in_v0() {
    let broker = Broker::start();
    for version in [6, 99, i16::MAX] {
        let mut client = broker.connect();
        let sent = client.send_raw(18, version, b"\x05wire\x021\0");
        let (id, mut body) = client.receive_raw().expect("an answer");
        let response = ApiVersionsResponse::decode(&mut body, 0).expect("a v0 body");
        assert_eq!((id, response.error_code, body.remaining()), (sent, 35, 0), "v{version}");
        // With more than this API listed, franz-go would never send its software name.
        assert!(matches!(&response.api_keys[..], [own] if own.api_key == 18 && own.max_version >= 5), "{response:?}");
        // The connection goes on, as KIP-511 wants.
        assert_eq!(client.ask(&ApiVersionsRequest::default(), 0).expect("an answer").error_code, 0);
    }
}

#[test]
fn every_version_of_api_versions_lists_the_same_apis() {
    let broker = Broker::start();
    let mut client = broker.connect();
    let mut lists = Vec::new();
    for version in 0..=4 {
        let request = if version >= 3 { hello("wire") } else { ApiVersionsRequest::default() };
        let response = client.ask(&request, version).expect("an answer");
        assert_eq!(response.error_code, 0);
        if version >= 3 {
            for (name, level) in [("transaction.version", 2), ("group.version", 1), ("share.version", 2)] {
                let finalized = response.finalized_features.iter().find(|feature| *feature.name == *name);
                assert_eq!(finalized.map(|feature| feature.max_version_level), Some(level), "{name}");
            }
            assert!(response.finalized_features_epoch >= 0);
            assert!(response.supported_features.iter().all(|feature| version >= 4 || feature.min_version >= 1));
        }
        lists.push(response.api_keys);
    }
    assert!(lists.windows(2).all(|pair| pair[0] == pair[1]));
    let produce = lists[0].iter().find(|api| api.api_key == 0).expect("Produce");
    assert_eq!(produce.min_version, 0, "KAFKA-18659");
}

/// Clients choose the transaction protocol by the feature `transaction.version`, not by the API versions.
#[test]
fn api_versions_advertises_the_configured_transaction_version() {
    for (chosen, told) in [("transaction.version=1", Some(1)), ("transaction.version=0", None)] {
        let Some(broker) = Broker::own(&[chosen]) else { return };
        let response = broker.connect().ask(&hello("wire"), 4).expect("an answer");
        let finalized = response.finalized_features.iter().find(|feature| &*feature.name == "transaction.version");
        assert_eq!(finalized.map(|feature| feature.max_version_level), told, "{chosen}");
    }
}

#[test]
fn api_versions_with_an_invalid_client_software_name_gets_invalid_request() {
    let broker = Broker::start();
    for name in ["", "-x", "a b", "naïve"] {
        let response = broker.connect().ask(&hello(name), 3).expect("an answer");
        assert_eq!(response.error_code, 42, "{name:?}");
    }
}

/// Sends ApiVersions v5. Returns the error, and whether APIs are listed.
fn ask_for_node(client: &mut Client, cluster_id: Option<&str>, node_id: i32) -> (Option<E>, bool) {
    let request = crate::client::hello("wire").with_cluster_id(cluster_id.map(crate::requests::text));
    let response = client.ask(&request.with_node_id(node_id), 5).expect("an answer");
    (E::try_from_code(response.error_code), !response.api_keys.is_empty())
}

#[test]
fn api_versions_for_another_cluster_or_node_gets_rebootstrap_required() {
    let brokers = [(Some(Broker::start()), false), (Broker::own(&["katomic.proxy=true"]), true)];
    for (broker, is_proxy) in brokers.into_iter().filter_map(|(broker, is_proxy)| Some((broker?, is_proxy))) {
        let mut client = broker.connect();
        let metadata = client.ask(&MetadataRequest::default(), 12).expect("an answer");
        let (cluster_id, node_id) = (metadata.cluster_id.as_deref(), metadata.brokers[0].node_id.0);
        for (cluster_id, node_id, error) in [
            (None, -1, None),
            (cluster_id, node_id, None),
            (cluster_id, node_id + 100, (!is_proxy).then_some(E::RebootstrapRequired)),
            (Some("another"), node_id, Some(E::RebootstrapRequired)),
            (cluster_id, -1, Some(E::InvalidRequest)),
            (None, node_id, Some(E::InvalidRequest)),
        ] {
            let mut client = broker.connect();
            let answer = ask_for_node(&mut client, cluster_id, node_id);
            assert_eq!(answer, (error, error.is_none()), "{cluster_id:?} {node_id}");
            // Java 4.4 would not close its coordinator's connection itself.
            if error == Some(E::RebootstrapRequired) && !broker.is_kafka() {
                assert!(client.is_closed(), "{cluster_id:?} {node_id}");
            } else if error.is_none() {
                assert!(client.ask(&MetadataRequest::default(), 12).is_some());
            }
        }
    }
}
