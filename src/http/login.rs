//! Finds the principal of a request: by a password (Basic), a token (Bearer) or the connection's certificate.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hyper::header::{AUTHORIZATION, ORIGIN, WWW_AUTHENTICATE};
use hyper::{HeaderMap, StatusCode};
use parking_lot::Mutex;

use super::reply::Failure;
use crate::api::Api;
use crate::config::security::{ListenerSettings, Secret};
use crate::sasl::oauth::{TokenError, Validator};
use crate::sasl::{self, scram};
use crate::state::security::User;
use crate::types::acl::{ANONYMOUS, SECOND_NAME, USER_PREFIX};

/// How long a verified password needs no second check. That takes milliseconds, by design.
const REMEMBERED_FOR: Duration = Duration::from_secs(60);
/// The number of remembered passwords at which the outdated ones are dropped.
const REMEMBERED_MAX: usize = 10_000;
/// How long a failed login waits for its response, which slows down guessing.
const FAILURE_DELAY: Duration = Duration::from_millis(100);

/// The logins of one listener.
pub(crate) struct Logins {
    is_required: bool,
    /// It needs none when logins are turned on for the cluster at run time.
    is_exempt: bool,
    /// The users of a JAAS configuration.
    listed: BTreeMap<String, Secret>,
    tokens: Option<Arc<Validator>>,
    /// By user: the keyed hash of a verified password, the stored user that it fitted, and when.
    verified: Mutex<BTreeMap<String, (blake3::Hash, User, Instant)>>,
    hash_key: [u8; 32],
}

impl Logins {
    /// Checks the files that the settings name.
    pub fn new(settings: &ListenerSettings) -> Result<Self, String> {
        let sasl = settings.sasl.clone().unwrap_or_default();
        Ok(Self {
            is_required: settings.sasl.is_some(),
            is_exempt: settings.is_exempt,
            listed: sasl.plain_users,
            tokens: sasl.oauth.map(Validator::new).transpose()?.map(Arc::new),
            verified: Mutex::default(),
            hash_key: blake3::hash(scram::nonce().as_bytes()).into(),
        })
    }

    pub(super) fn are_needed(&self, api: &Api) -> bool {
        self.is_required || (!self.is_exempt && api.are_logins_on())
    }

    /// Returns the principal. As on a Kafka port, a certificate names it only where no login is needed.
    pub(super) async fn principal(
        &self,
        api: &Api,
        headers: &HeaderMap,
        (host, certificate): (&str, Option<&str>),
    ) -> Result<Arc<str>, Failure> {
        if !self.are_needed(api) {
            // By DNS rebinding, any web page could reach an open port as its own origin.
            if certificate.is_none() && headers.contains_key(ORIGIN) {
                return Err(Failure::new(
                    StatusCode::FORBIDDEN,
                    "FORBIDDEN",
                    "a request from a web page needs a login",
                ));
            }
            return Ok(certificate.unwrap_or(ANONYMOUS).into());
        }
        let header = headers.get(AUTHORIZATION).and_then(|value| value.to_str().ok()).unwrap_or_default();
        let token = header.split_once(' ').filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"));
        let (mechanism, user, verdict) = match (sasl::parse_basic(header), token.zip(self.tokens.as_ref())) {
            (Some((user, password)), _) => {
                let is_right = self.is_password(api, &user, password).await;
                ("HTTP Basic", user, is_right.then_some(()).ok_or(scram::WRONG_PASSWORD))
            }
            (None, Some(((_, token), tokens))) => {
                match tokens.validate(format!("n,,\x01auth=Bearer {}\x01\x01", token.trim()).as_bytes()).await {
                    Ok(accepted) => ("HTTP Bearer", accepted.user, Ok(())),
                    Err(TokenError::Invalid(reason)) => ("HTTP Bearer", String::new(), Err(reason)),
                    Err(TokenError::NoKeys) => return Err(Failure::unavailable("the token issuer's keys are unknown")),
                }
            }
            (None, None) => return Err(self.unauthorized("this listener needs a login")),
        };
        let Err(reason) =
            verdict.and((!user.contains(SECOND_NAME)).then_some(()).ok_or("the user name has a NUL character"))
        else {
            return Ok(format!("{USER_PREFIX}{user}").into());
        };
        sasl::report_failure(mechanism, &user, host, reason);
        tokio::time::sleep(FAILURE_DELAY).await;
        Err(self.unauthorized("invalid credentials"))
    }

    fn unauthorized(&self, message: &str) -> Failure {
        let failure = Failure::new(StatusCode::UNAUTHORIZED, "SASL_AUTHENTICATION_FAILED", message)
            .with_header(WWW_AUTHENTICATE, r#"Basic realm="Katomic", charset="UTF-8""#);
        if self.tokens.is_some() { failure.with_header(WWW_AUTHENTICATE, r#"Bearer realm="Katomic""#) } else { failure }
    }

    async fn is_password(&self, api: &Api, name: &str, password: zeroize::Zeroizing<Vec<u8>>) -> bool {
        if self.listed.get(name).is_some_and(|listed| sasl::is_listed_password(listed, &password)) {
            return true;
        }
        let stored = api.log.read(|machine| machine.security().users.get(name).cloned());
        let hash = blake3::keyed_hash(&self.hash_key, &password);
        let fits = |(known, user, at): &(blake3::Hash, User, Instant)| {
            *known == hash && Some(user) == stored.as_ref() && at.elapsed() < REMEMBERED_FOR
        };
        if self.verified.lock().get(name).is_some_and(fits) {
            return true;
        }
        let verify =
            move || scram::is_password(stored.as_ref().map(|user| &user.credentials), &password).then_some(stored);
        let Some(user) = sasl::offload(verify).await.flatten().flatten() else { return false };
        let mut verified = self.verified.lock();
        if verified.len() >= REMEMBERED_MAX {
            verified.retain(|_, (.., at)| at.elapsed() < REMEMBERED_FOR);
        }
        verified.insert(name.to_owned(), (hash, user, Instant::now()));
        true
    }
}
