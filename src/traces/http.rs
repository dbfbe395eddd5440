//! Posts OTLP messages to the collector, and retries the failures that OTLP calls transient.

use std::time::{Duration, SystemTime};

use bytes::Bytes;
use ureq::Agent;
use ureq::http::header::{CONTENT_TYPE, RETRY_AFTER};
use ureq::http::{HeaderMap, HeaderValue};
use uuid::Uuid;

use crate::config::traces::TraceSettings;

/// Time limit of one attempt.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);
/// Retries of one message. New traces wait in a bounded queue meanwhile.
const RETRIES_MAX: u32 = 3;
/// Longest wait before the first retry. It doubles for each further one.
const FIRST_BACKOFF: Duration = Duration::from_millis(500);
/// A longer `Retry-After` is capped at this.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(60);

/// Where messages are posted.
#[derive(Clone)]
pub(super) struct Endpoint {
    agent: Agent,
    url: String,
    headers: HeaderMap,
}

/// A failed attempt.
struct Failure {
    reason: String,
    /// The minimum wait before a retry, or `None` if a retry is pointless.
    retry_after: Option<Duration>,
}

impl Endpoint {
    pub(super) fn new(settings: &TraceSettings, headers: HeaderMap) -> Self {
        // No proxy and no redirects: the headers may hold credentials that are meant for this collector only.
        let config = Agent::config_builder()
            .proxy(None)
            .max_redirects(0)
            .max_idle_connections(0)
            .http_status_as_error(false)
            .timeout_global(Some(ATTEMPT_TIMEOUT))
            .user_agent(concat!("katomic/", env!("CARGO_PKG_VERSION")));
        Self { agent: config.build().into(), url: format!("http://{}{}", settings.collector, settings.path), headers }
    }

    /// Sends one message. Returns the reason of the last attempt if the collector did not accept it.
    pub(super) async fn send(&self, body: Bytes) -> Result<(), String> {
        let mut retries = 0;
        loop {
            let (endpoint, body) = (self.clone(), body.clone());
            let attempt = tokio::task::spawn_blocking(move || endpoint.post(&body)).await;
            let Err(failure) = attempt.map_err(|error| error.to_string())? else { return Ok(()) };
            let Some(least) = failure.retry_after else { return Err(failure.reason) };
            if retries == RETRIES_MAX {
                // The collector's Retry-After holds for the next message too.
                tokio::time::sleep(least).await;
                return Err(failure.reason);
            }
            tokio::time::sleep(least.max(backoff(retries))).await;
            retries += 1;
        }
    }

    fn post(&self, body: &[u8]) -> Result<(), Failure> {
        let request = self.agent.post(&self.url).header(CONTENT_TYPE, "application/x-protobuf");
        let request = self.headers.iter().fold(request, |request, (name, value)| request.header(name, value));
        let response = request.send(body).map_err(|error| {
            use ureq::Error::{ConnectionFailed, HostNotFound, Io, Timeout};
            let transient = matches!(error, Io(_) | Timeout(_) | HostNotFound | ConnectionFailed);
            Failure { reason: error.to_string(), retry_after: transient.then_some(Duration::ZERO) }
        })?;
        if response.status().is_success() {
            return Ok(());
        }
        let status = response.status().as_u16();
        let wait = response.headers().get(RETRY_AFTER).and_then(|value| retry_after(value, SystemTime::now()));
        let retry_after = matches!(status, 429 | 502 | 503 | 504).then_some(wait.unwrap_or_default());
        Err(Failure { reason: format!("it answers {status}"), retry_after })
    }
}

/// Returns a random wait between half and all of the exponential backoff.
fn backoff(retries: u32) -> Duration {
    let random = f64::from(Uuid::new_v4().as_bytes()[0]) / f64::from(u8::MAX);
    (FIRST_BACKOFF * (1 << retries)).mul_f64(0.5 + random / 2.0)
}

/// Parses `Retry-After`, which is a number of seconds or a date.
fn retry_after(value: &HeaderValue, now: SystemTime) -> Option<Duration> {
    let value = value.to_str().ok()?.trim();
    let until_date = || httpdate::parse_http_date(value).ok()?.duration_since(now).ok();
    let wait = value.parse().ok().map(Duration::from_secs).or_else(until_date)?;
    Some(wait.min(RETRY_AFTER_MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_retry_after_header_parses_as_seconds_or_a_date_and_is_capped() {
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(10);
        let seconds = |text| retry_after(&HeaderValue::from_static(text), now).map(|wait| wait.as_secs());
        assert_eq!([seconds("7"), seconds("86400")], [Some(7), Some(60)]);
        assert_eq!(seconds("Thu, 01 Jan 1970 00:00:30 GMT"), Some(20));
        assert_eq!([seconds("Thu, 01 Jan 1970 00:00:01 GMT"), seconds("-1"), seconds("soon")], [None; 3]);
    }
}
