//! Tests of the kinds and messages of the client's errors, against a broker with scripted responses.

use std::net::TcpListener;

use kafka_protocol::messages::api_versions_response::ApiVersion;
use kafka_protocol::messages::{ApiVersionsResponse, SaslHandshakeResponse};
use kafka_protocol::protocol::Encodable;

use super::*;
use crate::config::security::client::SaslLogin;
use crate::config::security::{Mechanism, Secret};

fn options(login: Option<SaslLogin>) -> Arc<Options> {
    let credentials = Credentials { tls: None, login };
    let timeout = Duration::from_secs(60);
    Arc::new(Options { name: "test", credentials, timeout, checks_responses: true, advice: ("TLS", "a login") })
}

/// Starts a broker that answers each request with the next of `responses`, and then closes. Returns its address.
fn broker(responses: Vec<Vec<u8>>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    std::thread::spawn(move || {
        let (mut socket, _) = listener.accept().unwrap();
        for response in responses {
            let mut size = [0; 4];
            socket.read_exact(&mut size).unwrap();
            socket.read_exact(&mut vec![0; u32::from_be_bytes(size) as usize]).unwrap();
            socket.write_all(&response).unwrap();
        }
    });
    address
}

fn response(id: i32, body: &impl Encodable, version: i16) -> Vec<u8> {
    let mut frame = BytesMut::from(&id.to_be_bytes()[..]);
    body.encode(&mut frame, version).unwrap();
    [&u32::try_from(frame.len()).unwrap().to_be_bytes()[..], &frame].concat()
}

/// Returns the ApiVersions response of a broker that has one API, up to the version `newest`.
fn greeting(key: ApiKey, newest: i16) -> Vec<u8> {
    let api = ApiVersion::default().with_api_key(key as i16).with_max_version(newest);
    response(1, &ApiVersionsResponse::default().with_api_keys(vec![api]), 2)
}

#[test]
fn a_port_that_speaks_another_protocol_is_refused() {
    for (answer, why) in [
        (b"HTTP", "address refused: this port speaks HTTP, as the admin port does; the Kafka port is 9092 by default"),
        (b"SSH-", "address refused: this port does not speak Kafka's protocol; the Kafka port is 9092 by default"),
        (b"\x15\x03\x03\x00", "plaintext refused: this listener needs TLS"),
    ] {
        let address = broker(vec![answer.to_vec()]);
        let error = Client::connect_with(&address, &options(None)).unwrap_err();
        let message = format!("the broker at {address}: ApiVersions: {address}: {why}");
        assert_eq!(error, Error::new(ErrorKind::Refused, message));
    }
}

#[test]
fn a_missing_or_malformed_address_is_refused() {
    for address in [" , ", "127.0.0.1:port"] {
        let error = Client::connect_with(address, &options(None)).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Refused, "{error}");
    }
}

#[test]
fn a_login_with_a_mechanism_that_the_listener_lacks_is_refused() {
    let offered = SaslHandshakeResponse::default().with_error_code(ResponseError::UnsupportedSaslMechanism.code());
    let address = broker(vec![greeting(ApiKey::SaslHandshake, 1), response(2, &offered, 1)]);
    let password = Secret("password".to_owned());
    let login = SaslLogin { mechanism: Mechanism::Plain, user: "user".to_owned(), password };
    let error = Client::connect_with(&address, &options(Some(login))).unwrap_err();
    let why = "login refused: UnsupportedSaslMechanism: this listener has no SASL";
    assert_eq!(error, Error::new(ErrorKind::Refused, format!("the broker at {address}: {why}")));
}

#[test]
fn a_closed_connection_may_be_retried() {
    let address = broker(vec![Vec::new()]);
    let error = Client::connect_with(&address, &options(None)).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Other, "{error}");
}

#[test]
fn a_broker_whose_responses_cannot_be_checked_is_too_old() {
    let address = broker(vec![greeting(ApiKey::Metadata, 3)]);
    let error = Client::connect_with(&address, &options(None)).unwrap().metadata(None).unwrap_err();
    let message = format!("{address} serves Metadata only up to version 3, which is too old");
    assert_eq!(error, Error::new(ErrorKind::TooOld, message));
}

#[test]
fn a_tls_alert_is_a_refusal_but_its_words_are_not() {
    let alert = rustls::Error::AlertReceived(rustls::AlertDescription::CertificateRequired);
    let words = io::Error::new(io::ErrorKind::InvalidData, alert.to_string());
    assert_eq!(Error::from(words).kind(), ErrorKind::Other);
    assert_eq!(Error::from(io::Error::new(io::ErrorKind::InvalidData, alert)).kind(), ErrorKind::Refused);
}

#[test]
fn the_error_code_decides_the_kind_whatever_the_message_says() {
    assert_eq!(check(0, Some("TopicAuthorizationFailed")), Ok(()));
    for name in ["TopicAuthorizationFailed", "login refused: x", "received fatal alert", "which is too old"] {
        let moved = check(ResponseError::NotLeaderOrFollower.code(), Some(name));
        assert_eq!(moved, Err(Error::new(ErrorKind::Other, format!("NotLeaderOrFollower: {name}"))));
        let denied = check(ResponseError::GroupAuthorizationFailed.code(), Some(name));
        assert_eq!(denied, Err(Error::new(ErrorKind::Denied, format!("GroupAuthorizationFailed: {name}"))));
    }
}
