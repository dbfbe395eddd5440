//! ApiVersions, and requests with versions that the broker does not support.

use bytes::Buf;
use kafka_protocol::messages::ApiVersionsRequest;
use kafka_protocol::protocol::Decodable;

use super::client::hello;
use super::harness::Broker;

#[test]
fn a_too_new_api_versions_request_gets_unsupported_version_and_the_api_list_in_v0() {
    let broker = Broker::start();
    for version in [5, 6, 99, i16::MAX] {
        if broker.is_kafka() && version == 5 {
            continue; // Kafka 4.4 knows it
        }
        let mut client = broker.connect();
        let sent = client.send_raw(18, version, b"\x05wire\x021\0");
        let (id, mut body) = client.receive_raw().expect("an answer");
        let response = kafka_protocol::messages::ApiVersionsResponse::decode(&mut body, 0).expect("a v0 body");
        assert_eq!((id, response.error_code, body.remaining()), (sent, 35, 0), "v{version}");
        // With more than this API listed, franz-go would never send its software name.
        assert!(matches!(&response.api_keys[..], [own] if own.api_key == 18 && own.max_version >= 4), "{response:?}");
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
