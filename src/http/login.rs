//! Finds the principal of a request: by a password (Basic), a token (Bearer) or the connection's certificate.

use std::sync::Arc;

use hyper::header::{AUTHORIZATION, ORIGIN, WWW_AUTHENTICATE};
use hyper::{HeaderMap, StatusCode};

use super::reply::Failure;
use crate::api::Api;
use crate::config::security::SaslSettings;
use crate::config::security::http::HttpListener;
use crate::sasl::basic::{self, Passwords};
use crate::sasl::counted::{Circumstances, Counted, PasswordPolicy, Purpose};
use crate::sasl::oauth::{TokenError, Validator};
use crate::sasl::{self, scram};
use crate::types::acl::{ANONYMOUS, SECOND_NAME, USER_PREFIX};

const NO_PASSWORDS: &str = "no Kafka listener takes a password alone, so this listener takes one only with \
    katomic.admin.require.auth=true, or with katomic.http.login=true among its own settings";

/// The logins of one listener.
pub(crate) struct Logins {
    is_required: bool,
    /// It needs none when logins are turned on for the cluster at run time.
    is_exempt: bool,
    is_implied: bool,
    sasl: SaslSettings,
    policy: PasswordPolicy,
    passwords: Passwords,
    tokens: Option<Arc<Validator>>,
}

impl Logins {
    /// Checks the files that the settings name.
    pub fn new(listener: &HttpListener, policy: PasswordPolicy) -> Result<Self, String> {
        let settings = &listener.security;
        let sasl = settings.sasl.clone().unwrap_or_default();
        Ok(Self {
            is_required: settings.sasl.is_some(),
            is_exempt: settings.is_exempt,
            is_implied: listener.is_login_implied,
            passwords: Passwords::default(),
            tokens: sasl.oauth.clone().map(Validator::new).transpose()?.map(Arc::new),
            sasl,
            policy,
        })
    }

    fn counted(&self, api: &Api, certificate: Option<&str>) -> Counted<'_> {
        let (rules, has_certificate) = (api.rules(), certificate.is_some_and(|principal| principal != ANONYMOUS));
        let now =
            Circumstances { are_logins_on: rules.needs_login, enforces_acls: rules.enforces_acls(), has_certificate };
        self.policy.counted(Purpose::Listener { own: &self.sasl, is_chosen: !self.is_implied }, now)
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
        let (mechanism, user, verdict) = match (basic::parse(header), token.zip(self.tokens.as_ref())) {
            (Some((user, password)), _) => {
                let counted = self.counted(api, certificate);
                if counted.is_empty() && self.tokens.is_none() {
                    sasl::report_failure(basic::MECHANISM, &user, host, NO_PASSWORDS);
                    return Err(self.unauthorized(NO_PASSWORDS));
                }
                let stored = api.log.read(|machine| Some(machine.security().users.get(&user)?.credentials.clone()));
                let is_right = self.passwords.accepts(&counted, &user, password, stored).await;
                (basic::MECHANISM, user, is_right.then_some(()).ok_or(scram::WRONG_PASSWORD))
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
        tokio::time::sleep(basic::FAILURE_DELAY).await;
        Err(self.unauthorized("invalid credentials"))
    }

    fn unauthorized(&self, message: &str) -> Failure {
        let failure = Failure::new(StatusCode::UNAUTHORIZED, "SASL_AUTHENTICATION_FAILED", message)
            .with_header(WWW_AUTHENTICATE, basic::CHALLENGE);
        if self.tokens.is_some() { failure.with_header(WWW_AUTHENTICATE, r#"Bearer realm="Katomic""#) } else { failure }
    }
}
