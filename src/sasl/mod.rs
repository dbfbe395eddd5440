//! The SASL mechanisms. SCRAM and PLAIN do no I/O: the caller supplies the stored credential. OAUTHBEARER reads its
//! issuer's keys.
//!
//! Errors are reasons for the server's log, and never contain a secret. Every client gets the same error.
//!
//! Begin reading at `scram.rs`. `oauth.rs` validates tokens, and `basic.rs` checks passwords on the HTTP ports.

pub(crate) mod basic;
pub(crate) mod counted;
pub(crate) mod oauth;
pub(crate) mod scram;
#[cfg(test)]
mod tests;

use metrics::{counter, describe_counter};
use tokio::sync::Semaphore;
use zeroize::Zeroizing;

use crate::config::log_throttle::LogThrottle;
use crate::config::security::Secret;

/// The longest part of a claimed user name that is logged, in bytes.
const LOGGED_NAME_BYTES_MAX: usize = 256;

/// Parses the message of PLAIN (RFC 4616) into a user name and a password.
pub(crate) fn parse_plain(message: &[u8]) -> Result<(String, Zeroizing<Vec<u8>>), &'static str> {
    let mut parts = message.splitn(4, |byte| *byte == 0);
    let (Some(acts_as), Some(user), Some(password), None) = (parts.next(), parts.next(), parts.next(), parts.next())
    else {
        return Err("the PLAIN message is malformed");
    };
    if !acts_as.is_empty() && acts_as != user {
        return Err(OTHER_IDENTITY);
    }
    let user = std::str::from_utf8(user).map_err(|_| "the user name is not UTF-8")?;
    Ok((user.to_owned(), Zeroizing::new(password.to_vec())))
}

/// Returns whether a password is that of a JAAS configuration, in a time that does not depend on how much matches.
pub(crate) fn is_listed_password(listed: &Secret, password: &[u8]) -> bool {
    blake3::hash(listed.0.as_bytes()) == blake3::hash(password) && !password.is_empty()
}

const OTHER_IDENTITY: &str = "the authorization id differs from the user name";

/// Runs a password check on a blocking thread, one at a time, so that a flood of logins takes at most one core.
pub(crate) async fn offload<T: Send + 'static>(check: impl FnOnce() -> T + Send + 'static) -> Option<T> {
    static TURN: Semaphore = Semaphore::const_new(1);
    let turn = TURN.acquire().await.ok()?;
    let run = move || {
        let _turn = turn;
        check()
    };
    tokio::task::spawn_blocking(run).await.ok()
}

/// Counts a successful login.
pub(crate) fn report_success(mechanism: &'static str) {
    counter!("katomic_logins_total", "mechanism" => mechanism, "result" => "ok").increment(1);
}

/// Counts a failed login, and logs at most one a second.
pub(crate) fn report_failure(mechanism: &'static str, user: &str, host: &str, reason: &str) {
    static THROTTLE: LogThrottle = LogThrottle::new();
    counter!("katomic_logins_total", "mechanism" => mechanism, "result" => "failed").increment(1);
    if let Some(left_out) = THROTTLE.allow() {
        let user = &user[..user.floor_char_boundary(LOGGED_NAME_BYTES_MAX)];
        tracing::warn!(mechanism, user, host, reason, left_out, "a login failed");
    }
}

/// Registers the help texts of this module's metrics.
pub(crate) fn describe_metrics() {
    describe_counter!(
        "katomic_logins_total",
        "SASL logins, and failed logins at the HTTP ports, by mechanism and result"
    );
}
