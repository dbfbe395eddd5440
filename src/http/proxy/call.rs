//! One request to the proxy: what its route may use, and the parsing of its path, parameters and body.

use std::sync::Arc;

use hyper::body::{Body, Incoming};
use hyper::header::ORIGIN;
use hyper::http::request::Parts;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::errors::{bad_body, bad_parameter};
use super::{Instances, Peer};
use crate::api::{Api, Session};
use crate::http::body::{self, Share};
use crate::http::reply::Failure;
use crate::http::{Listener, json};

/// The longest name of a topic, a group or an instance.
const NAME_BYTES_MAX: usize = 1_024;

/// A request whose client has logged in.
pub(in crate::http) struct Call<'a> {
    pub api: &'a Api,
    /// That of the connection.
    pub session: &'a mut Session,
    pub listener: &'a Listener,
    pub instances: &'a Arc<Instances>,
    pub peer: &'a Peer,
    /// The client's address, and the principal of its certificate.
    pub proof: (&'a str, Option<&'a str>),
    pub head: &'a Parts,
    /// The body, until it is read.
    pub content: Option<Incoming>,
    pub share: &'a mut Share,
}

impl Call<'_> {
    /// Checks the login again, for a request that has waited.
    pub(super) async fn confirm_login(&self) -> Result<(), Failure> {
        self.listener.logins.principal(self.api, self.head, self.proof).await.map(drop)
    }

    /// Returns a parameter of the query that is a number of at least 0.
    pub(super) fn number(&self, name: &str) -> Result<Option<i64>, Failure> {
        let mut pairs = self.head.uri.query().unwrap_or_default().split('&').filter_map(|pair| pair.split_once('='));
        let Some((_, text)) = pairs.find(|(key, _)| *key == name) else { return Ok(None) };
        let number = text.parse().ok().filter(|number| *number >= 0);
        number.map(Some).ok_or_else(|| bad_parameter(format!("{name} must be a whole number of at least 0")))
    }

    /// Reads the body. An empty one needs no media type, unless a web page sends it.
    pub(super) async fn body(&mut self) -> Result<Vec<u8>, Failure> {
        let headers = &self.head.headers;
        match self.content.take().filter(|content| !content.is_end_stream() || headers.contains_key(ORIGIN)) {
            Some(content) => body::read(headers, content, self.share).await,
            None => Ok(Vec::new()),
        }
    }

    /// Reads and parses the body.
    pub(super) async fn object<T: DeserializeOwned>(&mut self) -> Result<T, Failure> {
        let body = self.body().await?;
        body::compute(body.len(), || parse(&body))
    }
}

/// Parses a body. An empty one is an object without fields.
pub(super) fn parse<'a, T: Deserialize<'a>>(body: &'a [u8]) -> Result<T, Failure> {
    json::object(if matches!(body.trim_ascii(), b"" | b"null") { b"{}" } else { body }, bad_body)
}

/// Checks the length of a name.
pub(super) fn check_name(what: &str, name: &str) -> Result<(), Failure> {
    let fits = !name.trim().is_empty() && name.len() <= NAME_BYTES_MAX;
    fits.then_some(()).ok_or_else(|| bad_parameter(format!("the {what} needs a name of 1 to {NAME_BYTES_MAX} bytes")))
}

/// Decodes a name in the path.
pub(super) fn segment(what: &str, encoded: &str) -> Result<String, Failure> {
    let name = percent_encoding::percent_decode_str(encoded).decode_utf8();
    let name = name.map_err(|_| bad_parameter(format!("the name of the {what} is not UTF-8")))?;
    check_name(what, &name).map(|()| name.into_owned())
}
