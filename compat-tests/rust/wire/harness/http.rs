//! Plain HTTP, with one connection for each request. `None` means that the node is down, or has died meanwhile.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use serde_json::Value;

/// An HTTP response.
#[derive(Debug)]
pub struct Reply {
    pub status: u16,
    /// The status line and the headers, in lower case.
    pub head: String,
    pub text: String,
    /// The text as JSON, or null.
    pub body: Value,
}

impl Reply {
    /// Reads a response up to the end of its connection. It waits longer than the longest poll.
    pub fn read(stream: TcpStream) -> Option<Self> {
        Self::read_within(stream, Duration::from_secs(90))
    }

    fn read_within(mut stream: TcpStream, timeout: Duration) -> Option<Self> {
        let mut response = String::new();
        stream.set_read_timeout(Some(timeout)).ok()?;
        stream.read_to_string(&mut response).ok()?;
        let (head, text) = response.split_once("\r\n\r\n")?;
        let body = text.parse().unwrap_or_default();
        Some(Self { status: head[9..12].parse().unwrap(), head: head.to_lowercase(), text: text.to_owned(), body })
    }

    /// Checks that the body is JSON, if the status allows one.
    pub fn expect_json(self) -> Self {
        assert!(self.status == 204 || !self.body.is_null(), "the response is not JSON: {self:?}");
        self
    }

    /// Returns the JSON of a response that must have the status 200.
    #[track_caller]
    pub fn ok(&self) -> Value {
        assert_eq!(self.status, 200, "{self:?}");
        self.text.parse().unwrap()
    }

    /// Returns the status and the error's name.
    pub fn error(&self) -> (u16, &str) {
        (self.status, self.body["error"].as_str().unwrap_or_default())
    }

    /// Returns the `error_code`, or 200.
    pub fn code(&self) -> u64 {
        if self.status == 200 { 200 } else { self.body["error_code"].as_u64().unwrap() }
    }

    pub fn is_replayed(&self) -> bool {
        self.head.contains("idempotent-replayed: true")
    }
}

/// Sends a request, and leaves its response unread. `line` is the method and the path.
pub fn begin(address: &str, line: &str, version: &str, headers: &[&str], body: &str) -> Option<TcpStream> {
    let mut stream = TcpStream::connect(address).ok()?;
    let headers: String = headers.iter().map(|header| format!("{header}\r\n")).collect();
    let request = format!("{line} {version}\r\n{headers}Content-Length: {}\r\n\r\n{body}", body.len());
    stream.write_all(request.as_bytes()).ok()?;
    Some(stream)
}

pub fn send(address: &str, line: &str, headers: &[&str], body: &str) -> Option<Reply> {
    Reply::read(begin(address, line, "HTTP/1.0", headers, body)?)
}

/// Sends a request without a body to an admin port, and returns the status and the text.
pub fn asked(admin: &str, method: &str, path: &str) -> Option<(u16, String)> {
    let stream = begin(admin, &format!("{method} {path}"), "HTTP/1.0", &[], "")?;
    Reply::read_within(stream, Duration::from_secs(60)).map(|reply| (reply.status, reply.text))
}

pub fn page_of(admin: &str, path: &str) -> Option<(u16, String)> {
    asked(admin, "GET", path)
}

/// Returns a page as JSON, whatever its status.
pub fn json_page(admin: &str, path: &str) -> Option<Value> {
    page_of(admin, path)?.1.parse().ok()
}

/// Returns whether a node is `live`, or `ready`.
pub fn has_status(admin: &str, status: &str) -> bool {
    page_of(admin, &format!("/v1/status/{status}")).is_some_and(|(code, _)| code == 200)
}

/// Returns the value of a series on a page of metrics.
pub fn series(page: &str, name: &str) -> Option<f64> {
    let value = page.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '))?;
    Some(value.trim().parse().expect("a number"))
}
