//! The real HTTP client of the S3 backend, against servers of the tests' own on loopback.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::process::Command;

use rustls::pki_types::PrivateKeyDer;
use rustls::{ServerConfig, ServerConnection, StreamOwned};

use super::*;

const DELETED: &str = "HTTP/1.1 204 No Content\r\nconnection: close\r\n\r\n";

/// Answers every request with `response`, and returns its port.
fn serve(response: String, tls: Option<ServerConfig>) -> u16 {
    fn answer(mut stream: impl Read + Write, response: &str) {
        BufReader::new(&mut stream).lines().map_while(Result::ok).find(String::is_empty);
        let _ = stream.write_all(response.as_bytes()).and_then(|()| stream.flush());
    }
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (port, tls) = (listener.local_addr().unwrap().port(), tls.map(Arc::new));
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            match tls.clone() {
                Some(tls) => answer(StreamOwned::new(ServerConnection::new(tls).unwrap(), stream), &response),
                None => answer(stream, &response),
            }
        }
    });
    port
}

/// Returns a port that nothing may connect to, and the listener that shows whether something did.
fn untouched() -> (u16, TcpListener) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    (listener.local_addr().unwrap().port(), listener)
}

async fn delete(options: &StoreOptions) -> Result<(), StoreError> {
    Store::open(options).unwrap().delete("key").await
}

#[tokio::test]
async fn an_s3_request_succeeds_over_plain_http() {
    let port = serve(DELETED.into(), None);
    assert_eq!(delete(&s3_options("s3://bucket", &format!("http://127.0.0.1:{port}"))).await, Ok(()));
}

#[tokio::test]
async fn an_s3_request_over_https_needs_a_trusted_certificate() {
    let issued = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let key = PrivateKeyDer::try_from(issued.signing_key.serialize_der()).unwrap();
    let tls = ServerConfig::builder_with_provider(rustls::crypto::aws_lc_rs::default_provider().into());
    let tls = tls.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    let port = serve(DELETED.into(), Some(tls.with_single_cert(vec![issued.cert.der().clone()], key).unwrap()));
    let options = s3_options("s3://bucket", &format!("https://127.0.0.1:{port}"));
    let message = failure(delete(&options).await);
    assert!(message.contains("invalid peer certificate"), "{message}");

    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, issued.cert.pem()).unwrap();
    assert_eq!(delete(&StoreOptions { trust_file: Some(file.path().into()), ..options }).await, Ok(()));
}

/// Runs the two tests above in a process with proxy variables and an empty certificate directory.
#[test]
fn a_loopback_s3_endpoint_needs_no_system_certificates_and_uses_no_proxy() {
    let ((port, proxy), empty) = (untouched(), tempfile::tempdir().unwrap());
    let names = ["an_s3_request_succeeds_over_plain_http", "an_s3_request_over_https_needs_a_trusted_certificate"];
    let output = Command::new(std::env::current_exe().unwrap())
        .arg("--exact")
        .args(names.map(|name| format!("store::tests::connections::{name}")))
        .env_clear()
        .envs(["HTTP_PROXY", "HTTPS_PROXY", "ALL_PROXY"].map(|name| (name, format!("http://127.0.0.1:{port}"))))
        .env("SSL_CERT_DIR", empty.path())
        .output()
        .unwrap();
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && printed.contains(" 2 passed"), "{printed}");
    assert!(proxy.accept().is_err());
}

#[tokio::test]
async fn s3_redirects_are_not_followed() {
    let (other, listener) = untouched();
    let redirect = format!("HTTP/1.1 307 Moved\r\nlocation: http://127.0.0.1:{other}/\r\ncontent-length: 0\r\n\r\n");
    let port = serve(redirect, None);
    let message = failure(delete(&s3_options("s3://bucket", &format!("http://127.0.0.1:{port}"))).await);
    assert!(message.contains("307") && listener.accept().is_err(), "{message}");
}

#[tokio::test]
async fn an_unreachable_s3_endpoint_is_reported_with_its_address_and_the_cause() {
    // The port stays bound, so that no other test gets it, but nothing listens.
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let endpoint = format!("http://{}", socket.local_addr().unwrap());
    let message = failure(delete(&s3_options("s3://bucket", &endpoint)).await);
    assert!(message.contains(&endpoint) && message.contains("Connection refused"), "{message}");
}
