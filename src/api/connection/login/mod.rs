//! The login state of one connection on a SASL listener.
//!
//! ```text
//! Idle ─SaslHandshake▶ Chosen ─token▶ Challenged (SCRAM) ─token▶ Idle, with a session
//!                             └token▶ Checking (PLAIN, OAUTHBEARER) ▶ Idle, with a session
//! ```
//!
//! Every other step leads to `Failed`, which is final. Without a session, only ApiVersions and SaslHandshake are
//! admitted in `Idle`. A client with a session may go round again (KIP-368), as the same user and with the same
//! mechanism.

#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages::ApiKey;
use parking_lot::Mutex;

use crate::api::{Close, Fault};
use crate::config::security::{Mechanism, SaslSettings};
use crate::sasl::oauth::{TokenError, Validator};
use crate::sasl::scram::{self, Challenge, ClientFirst, WRONG_PASSWORD};
use crate::sasl::{self, parse_plain};
use crate::state::security::Security;
use crate::types::LogIndex;
use crate::types::acl::{SECOND_NAME, ScramHash, USER_PREFIX};

/// How long a failed login waits for its response, which slows down guessing.
const FAILURE_DELAY: Duration = Duration::from_millis(100);

/// How long after a login has expired its renewal may still finish. No other request is admitted during a renewal.
const RENEWAL_GRACE: Duration = Duration::from_secs(10);

/// Why a connection from before that is closed.
pub(in crate::api) const TURNED_ON: Fault = Fault::Login(Close::LoginRequired, "logins were turned on for the cluster");

/// The SASL side of one listener.
pub(crate) struct Authenticator {
    settings: SaslSettings,
    tokens: Option<Arc<Validator>>,
    /// The cluster is about to get its first user.
    pub expects_first_user: bool,
}

impl Authenticator {
    /// Creates the authenticator, and checks the files that the settings name.
    pub fn new(settings: SaslSettings, expects_first_user: bool) -> Result<Self, String> {
        let tokens = settings.oauth.clone().map(Validator::new).transpose()?.map(Arc::new);
        Ok(Self { settings, tokens, expects_first_user })
    }

    /// Returns the mechanisms. `cluster_takes_plain` counts unless the listener's settings name them.
    pub(in crate::api) fn mechanisms(&self, cluster_takes_plain: bool) -> impl Iterator<Item = Mechanism> {
        let added = (cluster_takes_plain && self.settings.has_default_mechanisms).then_some(Mechanism::Plain);
        self.settings.mechanisms.iter().copied().chain(added)
    }
}

/// What a login is checked against.
pub(in crate::api) struct Directory {
    pub security: Arc<Security>,
    /// Whether this node would know of every user. If not, the connection is closed and the client retries.
    pub is_current: bool,
    /// The secret from which the salts of unknown users are derived.
    pub seed: String,
}

#[derive(Default)]
enum Step {
    #[default]
    Idle,
    Chosen(Mechanism),
    /// With the entry that created the user, if there is one.
    Challenged(ScramHash, Box<Challenge>, Option<LogIndex>),
    Checking,
    Failed,
}

/// Who has proved to be at the other end.
struct Identity {
    user: String,
    /// The entry that created the user. `None` for a token, or a user of a JAAS configuration.
    created: Option<LogIndex>,
    /// How long the proof holds, if it expires.
    lifetime: Option<Duration>,
}

struct Session {
    principal: Arc<str>,
    mechanism: Mechanism,
    created: Option<LogIndex>,
    ends: Option<Instant>,
}

impl Session {
    fn is_deleted(&self, security: &Security) -> bool {
        let user = || security.users.get(&self.principal[USER_PREFIX.len()..]);
        let can_log_in = |created| match (user().filter(|user| user.created == created), self.mechanism) {
            (Some(user), Mechanism::Scram(hash)) => user.credentials.contains_key(&hash),
            (user, _) => user.is_some(),
        };
        self.created.is_some_and(|created| !can_log_in(created))
    }

    /// `grace` is how long the session outlasts its expiry, or `None` if the expiry does not count now.
    fn ended(&self, security: &Security, grace: Option<Duration>) -> Option<Fault> {
        if self.is_deleted(security) {
            return Some(Fault::Login(Close::LoginEnded, "the user was deleted"));
        }
        let has_expired = Instant::now().checked_duration_since(self.ends?)? >= grace?;
        has_expired.then_some(Fault::Login(Close::LoginEnded, "the login has expired"))
    }
}

#[derive(Default)]
struct State {
    step: Step,
    /// After SaslHandshake version 0, tokens come without a Kafka request around them.
    is_raw: bool,
    session: Option<Session>,
}

/// The result of one token.
#[derive(Debug, PartialEq)]
pub(in crate::api) enum Progress {
    /// The server's token, and for a finished login how long it lasts.
    Reply(Bytes, Option<Duration>),
    Refused,
    /// This node cannot tell yet. The connection is closed.
    Unknown,
}

/// Why a token was not accepted: the claimed user and the reason, or `None` if this node cannot tell yet.
type Failure = Option<(String, &'static str)>;

/// One connection's login.
#[derive(Clone)]
pub(in crate::api) struct Login {
    pub authenticator: Arc<Authenticator>,
    state: Arc<Mutex<State>>,
}

impl Login {
    pub fn new(authenticator: Arc<Authenticator>) -> Self {
        Self { authenticator, state: Arc::default() }
    }

    /// Admits a request, and returns the principal if there is a session. An error closes the connection.
    pub fn admit(&self, key: ApiKey, security: &Security) -> Result<Option<Arc<str>>, Fault> {
        let mut state = self.state.lock();
        let refusal = match (&state.step, &state.session, key) {
            (Step::Idle, Some(session), _) => {
                session.ended(security, (key != ApiKey::SaslHandshake).then_some(Duration::ZERO))
            }
            (Step::Idle, None, ApiKey::ApiVersions | ApiKey::SaslHandshake) => None,
            (Step::Idle, None, _) => Some(Fault::Login(Close::LoginRequired, "this listener requires SASL")),
            (Step::Chosen(_) | Step::Challenged(..), _, ApiKey::SaslAuthenticate) if !state.is_raw => None,
            _ => Some(Fault::Login(Close::LoginFailed, "a request came during a login, or after a failed one")),
        };
        if let Some(refusal) = refusal {
            state.step = Step::Failed;
            return Err(refusal);
        }
        Ok(state.session.as_ref().map(|session| session.principal.clone()))
    }

    pub fn has_session(&self) -> bool {
        self.state.lock().session.is_some()
    }

    pub fn expects_raw_token(&self) -> bool {
        let state = self.state.lock();
        state.is_raw && matches!(state.step, Step::Chosen(_) | Step::Challenged(..))
    }

    /// Returns why the connection must be closed. An expired login may finish the requests that it began in time.
    pub fn ended(&self, security: &Security, is_idle: bool) -> Option<Fault> {
        let state = self.state.lock();
        let grace = match state.step {
            Step::Failed => return is_idle.then_some(Fault::Login(Close::LoginFailed, "the login failed")),
            Step::Idle => Duration::ZERO,
            Step::Chosen(_) | Step::Challenged(..) | Step::Checking => RENEWAL_GRACE,
        };
        state.session.as_ref()?.ended(security, is_idle.then_some(grace))
    }

    /// Handles SaslHandshake.
    pub(in crate::api) fn choose(&self, name: &str, is_raw: bool, cluster_takes_plain: bool) -> Result<(), E> {
        let mut state = self.state.lock();
        let was_idle = matches!(std::mem::replace(&mut state.step, Step::Failed), Step::Idle);
        let mut enabled = self.authenticator.mechanisms(cluster_takes_plain);
        let mechanism = enabled.find(|mechanism| mechanism.name() == name).ok_or(E::UnsupportedSaslMechanism)?;
        if !was_idle || state.session.as_ref().is_some_and(|session| is_raw || session.mechanism != mechanism) {
            return Err(E::IllegalSaslState);
        }
        (state.step, state.is_raw) = (Step::Chosen(mechanism), is_raw);
        Ok(())
    }

    /// Handles a token. Returns `None` if none is expected. No request is admitted until the future has ended.
    pub(in crate::api) fn token(
        &self,
        token: Bytes,
        directory: Directory,
        host: Arc<str>,
    ) -> Option<impl Future<Output = Progress> + use<>> {
        let mut state = self.state.lock();
        let mechanism = match state.step {
            Step::Chosen(mechanism) => mechanism,
            Step::Challenged(hash, ..) => Mechanism::Scram(hash),
            Step::Idle | Step::Checking | Step::Failed => return None,
        };
        let (step, this) = (std::mem::replace(&mut state.step, Step::Checking), self.clone());
        Some(async move {
            let is_certain = directory.is_current || mechanism == Mechanism::OAuthBearer;
            let checked = if is_certain { this.check(step, &token, &directory).await } else { Err(None) };
            match checked.and_then(|(reply, next)| this.advance(mechanism, next).map(|lasts| (reply, lasts))) {
                Ok((reply, lasts)) => Progress::Reply(reply.into(), lasts),
                Err(failure) => {
                    this.state.lock().step = Step::Failed;
                    let Some((user, reason)) = failure else { return Progress::Unknown };
                    sasl::report_failure(mechanism.name(), &user, &host, reason);
                    tokio::time::sleep(FAILURE_DELAY).await;
                    Progress::Refused
                }
            }
        })
    }

    /// Returns the server's token, and either the identity or the next step.
    async fn check(
        &self,
        step: Step,
        token: &[u8],
        known: &Directory,
    ) -> Result<(String, Result<Identity, Step>), Failure> {
        let nameless = |reason| Some((String::new(), reason));
        match step {
            Step::Chosen(Mechanism::Scram(hash)) => {
                let first = ClientFirst::parse(token).map_err(nameless)?;
                let user = known.security.users.get(&first.user);
                let decoy = scram::decoy(hash, &known.seed, &first.user);
                let credential = user.and_then(|user| user.credentials.get(&hash)).cloned().unwrap_or(decoy);
                let challenge = Box::new(first.challenge(hash, credential, &scram::nonce()));
                Ok((challenge.message.clone(), Err(Step::Challenged(hash, challenge, user.map(|user| user.created)))))
            }
            Step::Challenged(hash, challenge, created) => {
                let user = challenge.first.user.clone();
                // The password may have changed since the challenge.
                let current = known.security.users.get(&user).and_then(|user| user.credentials.get(&hash));
                match challenge.verify(token) {
                    Ok(_) if current != Some(&challenge.credential) => Err(Some((user, WRONG_PASSWORD))),
                    Ok(reply) => Ok((reply, Ok(Identity { user, created, lifetime: None }))),
                    Err(reason) => Err(Some((user, reason))),
                }
            }
            Step::Chosen(Mechanism::Plain) if !self.authenticator.settings.plain_users.is_empty() => {
                let (user, password) = parse_plain(token).map_err(nameless)?;
                match self
                    .authenticator
                    .settings
                    .plain_users
                    .get(&user)
                    .filter(|it| sasl::is_listed_password(it, &password))
                {
                    Some(_) => Ok((String::new(), Ok(Identity { user, created: None, lifetime: None }))),
                    None => Err(Some((user, WRONG_PASSWORD))),
                }
            }
            Step::Chosen(Mechanism::Plain) => {
                let (user, password) = parse_plain(token).map_err(nameless)?;
                let stored = known.security.users.get(&user).cloned();
                let created = stored.as_ref().map(|user| user.created);
                let verify = move || scram::is_password(stored.as_ref().map(|user| &user.credentials), &password);
                match sasl::offload(verify).await.ok_or(None)? {
                    true => Ok((String::new(), Ok(Identity { user, created, lifetime: None }))),
                    false => Err(Some((user, WRONG_PASSWORD))),
                }
            }
            Step::Chosen(Mechanism::OAuthBearer) => {
                match self.authenticator.tokens.as_ref().ok_or(None)?.validate(token).await {
                    Ok(accepted) => Ok((
                        String::new(),
                        Ok(Identity { user: accepted.user, created: None, lifetime: Some(accepted.lifetime) }),
                    )),
                    Err(TokenError::Invalid(reason)) => Err(nameless(reason)),
                    Err(TokenError::NoKeys) => Err(None),
                }
            }
            Step::Idle | Step::Checking | Step::Failed => Err(None),
        }
    }

    /// Takes the next step, or starts the session and returns how long it lasts.
    fn advance(&self, mechanism: Mechanism, next: Result<Identity, Step>) -> Result<Option<Duration>, Failure> {
        let mut state = self.state.lock();
        if !matches!(state.step, Step::Checking) {
            return Err(None);
        }
        let Identity { user, created, lifetime } = match next {
            Ok(identity) => identity,
            Err(step) => {
                state.step = step;
                return Ok(None);
            }
        };
        if user.contains(SECOND_NAME) {
            return Err(Some((user, "the user name has a NUL character")));
        }
        let principal: Arc<str> = format!("{USER_PREFIX}{user}").into();
        if state.session.as_ref().is_some_and(|session| session.principal != principal) {
            return Err(Some((user, "a connection cannot log in again as another user")));
        }
        let lasts = [lifetime, self.authenticator.settings.session].into_iter().flatten().min();
        let ends = lasts.and_then(|lasts| Instant::now().checked_add(lasts));
        *state =
            State { step: Step::Idle, is_raw: false, session: Some(Session { principal, mechanism, created, ends }) };
        sasl::report_success(mechanism.name());
        Ok(lasts)
    }
}
