//! Sends requests to the first admin port, or registry, that answers. Init jobs often start together with the node, so
//! a request is repeated for a while if no node listens or the cluster is still starting.

use std::io::ErrorKind;
use std::time::{Duration, Instant};

use serde_json::Value;

use super::http;
use super::login::Login;
use super::output::{counted, plain};

const LISTENS_WITHIN: Duration = Duration::from_secs(3);
const SERVES_WITHIN: Duration = Duration::from_secs(20);
const RETRY_AFTER: Duration = Duration::from_millis(200);

pub(super) const ADMIN: &str = "admin";

/// The nodes that serve an HTTP port.
pub(super) struct Hosts {
    addresses: Vec<String>,
    /// The name of the port in messages.
    name: &'static str,
    login: Login,
    response_within: Duration,
}

/// The body of a success, or the status and the reason of a refusal.
type Response = Result<Value, (u16, String)>;

impl Hosts {
    pub fn at(addresses: Vec<String>, name: &'static str, login: Login) -> Self {
        Self { addresses, name, login, response_within: http::RESPONSE_WITHIN }
    }

    pub fn answering_within(self, response_within: Duration) -> Self {
        Self { response_within, ..self }
    }

    /// Describes a refusal, for a command that uses other ports too.
    pub fn refused(&self, (status, reason): (u16, String)) -> String {
        let advice = if status == 401 { " Check --user and --password." } else { "" };
        format!("{} ({}) answers {status}: {reason}{advice}", self.addresses.join(","), self.name)
    }

    /// Narrows the addresses to one, which is given as an address or by its place in the list.
    pub fn only(self, host: Option<String>) -> Result<Self, String> {
        let Some(host) = host else { return Ok(self) };
        let found = host.parse().map_or(Some(&host), |at: usize| self.addresses.get(at));
        let found =
            found.ok_or(format!("--host {host}: the list has {}", counted(self.addresses.len(), "admin address")))?;
        Ok(Self { addresses: vec![found.clone()], ..self })
    }

    pub fn get(&self, path: &str) -> Result<Value, String> {
        self.request("GET", path, None)
    }

    pub fn list(&self, path: &str) -> Result<Vec<Value>, String> {
        serde_json::from_value(self.get(path)?).map_err(|_| format!("the answer to {path} is not a list"))
    }

    /// Returns the body of a successful response. Every request of rpk's commands may safely be repeated.
    pub fn request(&self, method: &str, path: &str, body: Option<&Value>) -> Result<Value, String> {
        self.exchange(method, path, body)?.map_err(|(_, reason)| reason)
    }

    /// Sends a request like [`request`](Self::request), and tells a refusal from a failure to get any response.
    pub fn exchange(&self, method: &str, path: &str, body: Option<&Value>) -> Result<Response, String> {
        let began = Instant::now();
        loop {
            let (mut error, mut within) = (String::new(), Duration::ZERO);
            for host in &self.addresses {
                match http::ask_as(&self.login, self.response_within, host, method, path, body) {
                    Ok((200..300, response)) => return Ok(Ok(response)),
                    Ok((503, response)) => (error, within) = (reason(&response), SERVES_WITHIN),
                    Ok((status, response)) => return Ok(Err((status, reason(&response)))),
                    Err(_) if within == SERVES_WITHIN => {}
                    Err(failure) => {
                        within = if failure.kind() == ErrorKind::InvalidData { within } else { LISTENS_WITHIN };
                        let failure = failure.to_string();
                        // The advice after the cause is about the admin port.
                        let cause = failure.split("; ").next().filter(|_| self.name != ADMIN).unwrap_or(&failure);
                        error = format!("the node at {host} ({}): {cause}", self.name);
                    }
                }
            }
            if began.elapsed() >= within {
                return Err(error);
            }
            std::thread::sleep(RETRY_AFTER);
        }
    }
}

/// Returns the message of a refusal, or its reasons by property.
fn reason(response: &Value) -> String {
    match (response["message"].as_str(), response.as_object()) {
        (Some(message), _) => message.to_owned(),
        (None, Some(all)) => {
            all.iter().map(|(key, why)| format!("{key}: {}", plain(why))).collect::<Vec<_>>().join("; ")
        }
        (None, None) => plain(response),
    }
}

/// Escapes a segment of a path, or a value in a query.
pub(super) fn escaped(text: &str) -> String {
    const RESERVED: &percent_encoding::AsciiSet = &percent_encoding::NON_ALPHANUMERIC.remove(b'_');
    percent_encoding::utf8_percent_encode(text, RESERVED).to_string()
}
