//! SaslHandshake (key 17, versions 0–1) and SaslAuthenticate (key 36, versions 0–2).

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages::{self as m, ApiKey};
use kafka_protocol::protocol::StrBytes;

use crate::api::connection::login::{Directory, Login, Progress, TURNED_ON};
use crate::api::errors::{WithError, told};
use crate::api::reply::answered;
use crate::api::{Answer, Api, Call, Caller, Close, Fault, Malformed, Reply, encode};
use crate::config::limits::LOGIN_REQUEST_BYTES_MAX;
use crate::config::security::Mechanism;
use crate::leader::request::habits::GIVES_UP_AFTER_A_CLOSE;
use crate::state::security::rules;

/// Clients get the same text for every failure. The server's log has the reason.
const FAILED: StrBytes = StrBytes::from_static_str("Authentication failed: invalid credentials.");
/// How long a handshake waits until this node knows its users. A whole login may take ten seconds.
const CURRENT_WITHIN: Duration = Duration::from_secs(8);
const CURRENT_POLL: Duration = Duration::from_millis(20);

/// A node cannot refer a client that it cannot log in. So it lets one that would give up wait, and closes the
/// connection here if it must: KafkaJS takes a close at SaslAuthenticate for a wrong password.
pub fn handshake(call: Call<'_>) -> Result<Reply, Malformed> {
    let request: m::SaslHandshakeRequest = call.decode("SaslHandshake")?;
    let (api, caller, version) = (call.api.clone(), Arc::clone(call.caller), call.version);
    let needs_state = || &*request.mechanism != Mechanism::OAuthBearer.name() || !api.has_fixed_rights(&caller);
    if api.log.is_current() || !caller.has(GIVES_UP_AFTER_A_CLOSE) || !needs_state() {
        return Ok(answered(choose(&api, &caller, &request, version)));
    }
    Ok(Reply::later(async move {
        let until = Instant::now() + CURRENT_WITHIN;
        while !api.log.is_current() {
            if Instant::now() >= until {
                return Err(Close::CatchingUp);
            }
            tokio::time::sleep(CURRENT_POLL).await;
        }
        choose(&api, &caller, &request, version)
    }))
}

fn choose(api: &Api, caller: &Caller, request: &m::SaslHandshakeRequest, version: i16) -> Answer {
    let (login, takes_plain) = (api.login.as_ref(), api.rules().takes_plain);
    let chosen =
        login.map_or(Err(E::IllegalSaslState), |login| login.choose(&request.mechanism, version == 0, takes_plain));
    // The cluster may have turned it on, and clients give up after these errors.
    if chosen.is_err() && !api.log.is_current() {
        return Err(Close::CatchingUp);
    }
    if login.is_some() && chosen.is_err() {
        let reason = "the client chose a mechanism that is not enabled, or not that of its earlier login";
        crate::sasl::report_failure("none", "", &caller.host, reason);
    }
    let enabled = login.iter().flat_map(|login| login.authenticator.mechanisms(takes_plain));
    let response = m::SaslHandshakeResponse::default()
        .with_error_code(chosen.map_or_else(|error| told(error, ApiKey::SaslHandshake), |()| 0))
        .with_mechanisms(enabled.map(|mechanism| StrBytes::from_static_str(mechanism.name())).collect());
    Ok(encode(&response, version))
}

pub fn authenticate(call: Call<'_>) -> Result<Reply, Malformed> {
    let request: m::SaslAuthenticateRequest = call.decode("SaslAuthenticate")?;
    let (version, response) = (call.version, m::SaslAuthenticateResponse::default().with_error_message(None));
    if request.auth_bytes.len() > LOGIN_REQUEST_BYTES_MAX {
        return Err(Malformed { api: "SaslAuthenticate", version, reason: "the token is too large".into() });
    }
    let Some(progress) = call.api.token(call.caller, request.auth_bytes) else {
        return Ok(Reply::now(&response.with_error(told(E::IllegalSaslState, ApiKey::SaslAuthenticate)), version));
    };
    Ok(Reply::later(async move {
        let response = match progress.await {
            Progress::Reply(token, lasts) => {
                let lasts_ms =
                    lasts.filter(|_| version >= 1).map_or(0, |lasts| lasts.as_millis().min(i32::MAX as u128));
                response.with_auth_bytes(token).with_session_lifetime_ms(lasts_ms as i64)
            }
            Progress::Refused => response
                .with_error_code(told(E::SaslAuthenticationFailed, ApiKey::SaslAuthenticate))
                .with_error_message(Some(FAILED)),
            Progress::Unknown => return Err(Close::CatchingUp),
        };
        Ok(encode(&response, version))
    }))
}

impl Api {
    fn token(&self, caller: &Caller, token: Bytes) -> Option<impl Future<Output = Progress> + use<>> {
        static OWN_SEED: std::sync::LazyLock<String> = std::sync::LazyLock::new(crate::sasl::scram::nonce);
        // In this order, the users are at least as new as the node was then.
        let (login, is_current, security) = (self.login.as_ref()?, self.log.is_current(), self.security());
        let is_current = is_current && (security.has_had_users || !login.authenticator.expects_first_user);
        let seed = self.log.read(|it| it.configs().get(&rules::key(rules::SEED)).unwrap_or(&OWN_SEED).to_owned());
        let directory = Directory { security, is_current, seed };
        login.token(token, directory, caller.host.clone())
    }

    /// Handles a token that follows SaslHandshake version 0. There a failure has no response.
    pub(crate) fn raw_token(&self, caller: &Caller, token: Bytes) -> Reply {
        let progress = self.token(caller, token);
        Reply::later(async move {
            match progress.ok_or(Close::LoginFailed)?.await {
                Progress::Reply(token, _) => Ok(vec![token.into()]),
                Progress::Refused => Err(Close::LoginFailed),
                Progress::Unknown => Err(Close::CatchingUp),
            }
        })
    }

    pub(crate) fn has_login(&self) -> bool {
        self.login.is_some()
    }

    /// Returns whether the client still has to log in.
    pub(crate) fn needs_login(&self) -> bool {
        self.login.as_ref().is_some_and(|login| !login.has_session())
    }

    pub(crate) fn expects_raw_token(&self) -> bool {
        self.login.as_ref().is_some_and(Login::expects_raw_token)
    }

    /// Returns why the connection's login is over. `is_idle` says that no request is pending.
    pub(crate) fn login_ended(&self, is_idle: bool) -> Option<Fault> {
        match &self.login {
            Some(login) => login.ended(&self.security(), is_idle),
            None => self.lacks_login(&self.rules()).then_some(TURNED_ON),
        }
    }
}
