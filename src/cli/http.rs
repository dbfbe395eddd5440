//! Sends one HTTP request to a node's admin API.

use std::io;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde_json::Value;
use ureq::Agent;
use ureq::http::Request;
use ureq::http::header::{AUTHORIZATION, CONTENT_TYPE};

use super::login::{self, Login};
use crate::config::address::Address;
use crate::tls::client::ClientFiles;

/// The default admin port.
const PORT: u16 = 9644;
/// How long a node may take to accept the connection.
const CONNECT_WITHIN: Duration = Duration::from_secs(5);
/// Timeout of a response. A membership change waits for a quorum, and perhaps for a new leader.
pub(super) const RESPONSE_WITHIN: Duration = Duration::from_secs(60);
/// Timeout for an endpoint that a node answers from its own state, so that a hung node is detected quickly.
const LOCAL_RESPONSE_WITHIN: Duration = Duration::from_secs(5);
/// Size limit of a response, larger than any that is expected.
const RESPONSE_BYTES_MAX: u64 = 64 << 20;

/// Sends a request, and returns the status and the JSON body.
///
/// # Errors
/// If the node cannot be reached, or the body is not JSON.
pub fn ask(address: &str, method: &str, path: &str, body: Option<&Value>) -> io::Result<(u16, Value)> {
    json(text(address, method, path, body)?)
}

/// Sends a GET like [`ask`], but with a short timeout.
///
/// # Errors
/// As [`ask`].
pub fn look(address: &str, path: &str) -> io::Result<(u16, Value)> {
    json(text_within(login::get(), LOCAL_RESPONSE_WITHIN, address, "GET", path, None)?)
}

/// Sends a request like [`ask`], with a login and a timeout of its own.
pub(super) fn ask_as(
    login: &Login,
    within: Duration,
    address: &str,
    method: &str,
    path: &str,
    body: Option<&Value>,
) -> io::Result<(u16, Value)> {
    json(text_within(login, within, address, method, path, body)?)
}

fn json((status, body): (u16, String)) -> io::Result<(u16, Value)> {
    const NO_CONTENT: u16 = 204;
    if status == NO_CONTENT {
        return Ok((status, Value::Null));
    }
    let value = serde_json::from_str(&body).map_err(|_| bad(&format!("({status}) is not JSON: {body}")))?;
    Ok((status, value))
}

/// Sends a request, and returns the status and the body as text.
///
/// # Errors
/// If the node cannot be reached, or the body is not UTF-8.
pub fn text(address: &str, method: &str, path: &str, body: Option<&Value>) -> io::Result<(u16, String)> {
    text_within(login::get(), RESPONSE_WITHIN, address, method, path, body)
}

fn text_within(
    login: &Login,
    within: Duration,
    address: &str,
    method: &str,
    path: &str,
    body: Option<&Value>,
) -> io::Result<(u16, String)> {
    // Parse the address as `serve` does, because both read `KATOMIC_ADMIN_ADDR`.
    let at = Address::parse_or(address, Some(PORT)).map_err(|expected| {
        io::Error::new(io::ErrorKind::InvalidInput, format!("{address} is no address; expected {expected}"))
    })?;
    // HTTP_PROXY is ignored: a health check must reach the node itself.
    let config = Agent::config_builder()
        .proxy(None)
        .max_redirects(0)
        .http_status_as_error(false)
        .timeout_connect(Some(CONNECT_WITHIN))
        .timeout_global(Some(within));
    let by_scheme = address.trim().starts_with("https://").then_some(ClientFiles { truststore: None, identity: None });
    let tls = login.tls().or(by_scheme).map(|files| files.for_http()).transpose().map_err(io::Error::other)?;
    let scheme = if tls.is_some() { "https" } else { "http" };
    let agent: Agent = config.tls_config(tls.unwrap_or_default()).build().into();
    let failed = |error| match error {
        ureq::Error::Timeout(ureq::Timeout::Connect) => io::Error::new(io::ErrorKind::TimedOut, "connection timed out"),
        ureq::Error::Timeout(_) => {
            io::Error::new(io::ErrorKind::TimedOut, format!("no answer within {} s", within.as_secs()))
        }
        ureq::Error::Protocol(error) => {
            bad(&format!("is not HTTP: {error}; if the admin port has TLS, give --tls or --tls-ca"))
        }
        ureq::Error::Io(error)
            if matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset) =>
        {
            io::Error::new(
                error.kind(),
                format!("{error}; is this the admin port, which is {PORT} by default? If it has TLS, give --tls"),
            )
        }
        error => error.into_io(),
    };
    let send = |login: Option<&String>| {
        let request = Request::builder().method(method).uri(format!("{scheme}://{at}{path}"));
        let request = login.into_iter().fold(request, |request, login| request.header(AUTHORIZATION, login));
        let response = match body {
            Some(body) => {
                request.header(CONTENT_TYPE, "application/json").body(body.to_string()).map(|it| agent.run(it))
            }
            None => request.body(()).map(|request| agent.run(request)),
        };
        response.map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))?.map_err(failed)
    };
    let basic = |(user, password)| format!("Basic {}", BASE64.encode(format!("{user}:{password}")));
    let basic = login.user.as_ref().zip(login.password().map_err(io::Error::other)?).map(basic);
    // The same variables hold the password for the Kafka port, which may have TLS where this one has none.
    let mut response = send(basic.as_ref().filter(|_| scheme == "https"))?;
    if scheme == "http" && basic.is_some() && response.status() == 401 {
        static WARNED: std::sync::Once = std::sync::Once::new();
        if !at.is_loopback() && !at.is_unspecified() {
            WARNED.call_once(|| super::output::warn(&format!("{at} has no TLS, so the password is sent unencrypted")));
        }
        response = send(basic.as_ref())?;
    }
    let bytes = response.body_mut().with_config().limit(RESPONSE_BYTES_MAX).read_to_vec().map_err(failed)?;
    Ok((response.status().as_u16(), String::from_utf8(bytes).map_err(|_| bad("is not text"))?))
}

fn bad(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("the answer {what}"))
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader, Write};
    use std::net::TcpListener;

    use super::*;

    /// Sends a GET to a server that replies with these bytes and keeps the connection open.
    fn get(reply: &'static str, within: Duration) -> io::Result<(u16, String)> {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        std::thread::spawn(move || {
            let (stream, _) = listener.accept().unwrap();
            for line in BufReader::new(&stream).lines().map_while(Result::ok) {
                if line.is_empty() {
                    (&stream).write_all(reply.as_bytes()).unwrap();
                }
            }
        });
        text_within(login::get(), within, &address, "GET", "/", None)
    }

    #[test]
    fn the_cli_http_client_returns_status_and_body_and_fails_on_garbage_or_timeout() {
        let sized = "HTTP/1.1 409 Conflict\r\ncontent-length: 13\r\n\r\n{\"code\": 409}";
        assert_eq!(get(sized, RESPONSE_WITHIN).unwrap(), (409, "{\"code\": 409}".to_owned()));
        let chunked = "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n1\r\n{\r\n1\r\n}\r\n0\r\n\r\n";
        assert_eq!(get(chunked, RESPONSE_WITHIN).unwrap(), (200, "{}".to_owned()));
        assert_eq!(get("garbage\r\n\r\n", RESPONSE_WITHIN).unwrap_err().kind(), io::ErrorKind::InvalidData);
        assert_eq!(get("", Duration::from_millis(100)).unwrap_err().kind(), io::ErrorKind::TimedOut);
    }
}
