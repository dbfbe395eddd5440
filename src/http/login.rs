//! Finds the principal of a request: by a password (Basic), a token (Bearer) or the connection's certificate.

use std::sync::Arc;

use hyper::StatusCode;
use hyper::header::{AUTHORIZATION, HOST, HeaderValue, ORIGIN, WWW_AUTHENTICATE};
use hyper::http::request::Parts;

use super::reply::Failure;
use crate::api::Api;
use crate::config::security::SaslSettings;
use crate::config::security::http::HttpListener;
use crate::config::security::ports::{Caller, Now, Port, Ports, Verdict};
use crate::sasl::basic::{self, Passwords};
use crate::sasl::counted::{Circumstances, Counted, PasswordPolicy, Purpose};
use crate::sasl::oauth::{TokenError, Validator};
use crate::sasl::{self, scram};
use crate::tls::Tls;
use crate::types::acl::{ANONYMOUS, SECOND_NAME, USER_PREFIX};

const NO_PASSWORDS: &str = "no Kafka listener takes a password alone, so this listener takes one only with \
    katomic.admin.require.auth=true, or with katomic.http.login=true among its own settings";

/// The logins of one listener.
pub(crate) struct Logins {
    ports: Ports,
    port: Port,
    tls: Option<Arc<Tls>>,
    is_implied: bool,
    sasl: SaslSettings,
    policy: PasswordPolicy,
    passwords: Passwords,
    tokens: Option<Arc<Validator>>,
}

impl Logins {
    /// Checks the files that the settings name.
    pub fn new(
        listener: &HttpListener,
        (ports, tls): (Ports, Option<Arc<Tls>>),
        policy: PasswordPolicy,
    ) -> Result<Self, String> {
        let settings = &listener.security;
        let sasl = settings.sasl.clone().unwrap_or_default();
        Ok(Self {
            ports,
            port: Port::Http { has_login: settings.sasl.is_some(), is_exempt: settings.is_exempt },
            tls,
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

    fn verdict(&self, api: &Api, caller: Caller) -> Verdict {
        self.ports.decide(self.port, caller, Now { are_logins_on: api.are_logins_on(), ..Now::default() })
    }

    pub(super) fn are_needed(&self, api: &Api) -> bool {
        self.verdict(api, Caller::default()) != Verdict::Open
    }

    /// Returns the principal. As on a Kafka port, a certificate names it only where no login is needed.
    pub(super) async fn principal(
        &self,
        api: &Api,
        Parts { uri, headers, .. }: &Parts,
        (host, certificate): (&str, Option<&str>),
    ) -> Result<Arc<str>, Failure> {
        let hosts = headers.get_all(HOST).iter().map(HeaderValue::as_bytes).chain(uri.host().map(str::as_bytes));
        let is_certified = |name: &str| self.tls.as_ref().is_some_and(|tls| tls.is_for(name));
        let (has_certificate, has_foreign_host) =
            (certificate.is_some(), self.ports.hosts.is_any_foreign(hosts, is_certified));
        let forbidden = |why| Err(Failure::new(StatusCode::FORBIDDEN, "FORBIDDEN", why));
        let why = match self.verdict(api, Caller { has_certificate, has_foreign_host, ..Caller::default() }) {
            Verdict::Users(why) | Verdict::Superusers(why) => why,
            Verdict::Forbidden(why) | Verdict::Closed(why) => return forbidden(why),
            // A web page can also send a request to an address, though it cannot read the response.
            _ if !has_certificate && headers.contains_key(ORIGIN) => {
                return forbidden("a request from a web page needs a login");
            }
            Verdict::Open | Verdict::OpenForFirstUser => return Ok(certificate.unwrap_or(ANONYMOUS).into()),
        };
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
            (None, None) => return Err(self.unauthorized(why)),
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
