//! Decides who may use the admin port. A client proves its principal by a certificate or by HTTP Basic.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::extract::{ConnectInfo, Request, State};
use axum::http::{StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};

use super::AdminState;
use super::cluster::refused;
use super::listener::Peer;
use crate::config::security::Mechanism;
use crate::log::Log;
use crate::sasl::basic::{self, Password, Passwords};
use crate::sasl::counted::{Circumstances, Counted, PasswordPolicy, Purpose};
use crate::sasl::{self, scram};
use crate::state::security::rules::Rules;
use crate::tls::Tls;
use crate::types::acl::{ANONYMOUS, SECOND_NAME, USER_PREFIX};

/// The paths that probes and Prometheus use without a login.
const ALWAYS_OPEN: [&str; 4] = ["/metrics", "/public_metrics", "/v1/status/ready", "/v1/status/live"];
/// The paths that an operator needs while there is no leader. Only for them does a node go by outdated users.
const FOR_OUTAGES: [&str; 2] = ["/v1/cluster/status", "/v1/cluster/health_overview"];
/// How long a request waits for this node to catch up.
const CURRENT_WITHIN: Duration = Duration::from_secs(2);
const CURRENT_POLL: Duration = Duration::from_millis(20);
pub(super) const OUTDATED: &str =
    "this node is starting, lags or has no leader, so it does not know who may do this; try again, or another node";

/// The security settings of the admin port. The default is an open port.
#[derive(Clone, Debug, Default)]
pub(crate) struct AdminSecurity {
    pub tls: Option<Arc<Tls>>,
    /// This node's own rules.
    pub own: Rules,
    /// The mechanisms of its SASL listeners.
    pub mechanisms: Vec<Mechanism>,
    /// Whether its settings name any of those.
    pub are_mechanisms_fixed: bool,
    pub password_policy: PasswordPolicy,
    pub passwords: Arc<Passwords>,
    /// Every Kafka client has a certificate that this port takes.
    pub takes_clients: bool,
    /// `katomic.admin.users.open`.
    pub are_users_open: bool,
    /// The cluster is about to get its first user.
    pub expects_first_user: bool,
}

/// The client of one request. Handlers find it among the request's extensions.
#[derive(Clone)]
pub(super) struct Visitor {
    pub settings: Arc<AdminSecurity>,
    pub log: Option<Log>,
    pub peer: Peer,
    password: Option<(String, Password)>,
}

pub(super) fn unauthorized(why: &str) -> Response {
    let challenge = [(header::WWW_AUTHENTICATE, basic::CHALLENGE)];
    (challenge, refused(StatusCode::UNAUTHORIZED, why)).into_response()
}

fn outdated() -> Response {
    refused(StatusCode::SERVICE_UNAVAILABLE, OUTDATED).into_response()
}

impl Visitor {
    /// Returns the rules in effect.
    pub fn rules(&self) -> Rules {
        let own = &self.settings.own;
        self.log.as_ref().map_or_else(|| own.clone(), |log| log.read(|machine| own.under(machine.configs())))
    }

    fn is_current(&self, needs_users: bool) -> bool {
        let has_users = |log: &Log| log.read(|machine| machine.security().has_had_users);
        let may_lack_users = !needs_users || !self.settings.expects_first_user;
        self.log.as_ref().is_some_and(|log| log.is_current() && (may_lack_users || has_users(log)))
    }

    pub async fn becomes_current(&self, needs_users: bool) -> bool {
        let began = Instant::now();
        while self.log.is_some() && !self.is_current(needs_users) && began.elapsed() < CURRENT_WITHIN {
            tokio::time::sleep(CURRENT_POLL).await;
        }
        self.is_current(needs_users)
    }

    /// Returns the principal that the connection's certificate proves.
    pub fn certified(&self) -> Option<String> {
        self.peer.principal.clone().filter(|principal| principal != ANONYMOUS)
    }

    /// Returns the passwords that count for this client.
    pub fn counted(&self, purpose: Purpose<'static>, rules: &Rules) -> Counted<'_> {
        let (enforces_acls, has_certificate) = (rules.enforces_acls(), self.certified().is_some());
        let now = Circumstances { are_logins_on: rules.needs_login, enforces_acls, has_certificate };
        self.settings.password_policy.counted(purpose, now)
    }

    /// Returns whether a superuser of these rules has a password.
    pub fn has_superuser_password(&self, rules: &Rules) -> bool {
        let counted = self.counted(Purpose::Administration, rules);
        rules.super_users.iter().filter_map(|principal| principal.strip_prefix(USER_PREFIX)).any(|name| {
            !counted.listed(name).is_empty()
                || self.log.iter().any(|log| log.read(|machine| machine.security().users.contains_key(name)))
        })
    }

    pub fn has_superuser_certificate(&self, rules: &Rules) -> bool {
        self.peer.principal.as_ref().is_some_and(|principal| rules.is_superuser(principal))
    }

    pub fn has_password(&self) -> bool {
        self.password.is_some()
    }

    async fn is_password(&self, counted: &Counted<'_>, user: &str, password: Password) -> bool {
        let stored = |log: &Log| log.read(|machine| Some(machine.security().users.get(user)?.credentials.clone()));
        self.settings.passwords.accepts(counted, user, password, self.log.as_ref().and_then(stored)).await
    }

    async fn fail_login(&self, user: &str) {
        sasl::report_failure(basic::MECHANISM, user, &self.peer.address.ip().to_string(), scram::WRONG_PASSWORD);
        tokio::time::sleep(basic::FAILURE_DELAY).await;
    }

    /// Returns the principal that the request's password proves.
    pub async fn user(&self, counted: &Counted<'_>) -> Option<String> {
        let (user, password) = self.password.clone()?;
        if self.is_password(counted, &user, password).await && !user.contains(SECOND_NAME) {
            return Some(format!("{USER_PREFIX}{user}"));
        }
        self.fail_login(&user).await;
        None
    }

    /// Returns the refusal unless the client proves to be a superuser.
    pub async fn unless_superuser(&self) -> Option<Response> {
        let (is_current, rules) = (self.is_current(true), self.rules());
        let forbidden = |why| Some(refused(StatusCode::FORBIDDEN, why).into_response());
        let (user, password) = match self.password.clone() {
            _ if self.has_superuser_certificate(&rules) => return None,
            Some(given) => given,
            None if self.settings.takes_clients && !rules.needs_admin_login => {
                return forbidden("the certificate's principal is not in super.users");
            }
            None => return Some(unauthorized("this needs the name and the password of a superuser")),
        };
        let counted = self.counted(Purpose::Administration, &rules);
        match self.is_password(&counted, &user, password).await {
            true if rules.super_users.contains(&format!("{USER_PREFIX}{user}")) => None,
            _ if !is_current => Some(outdated()),
            true => forbidden("the user is not in super.users"),
            false => {
                self.fail_login(&user).await;
                Some(unauthorized(scram::WRONG_PASSWORD))
            }
        }
    }

    fn is_port_closed(&self) -> bool {
        let rules = self.rules();
        rules.needs_admin_login || (self.settings.takes_clients && rules.enforces_acls())
    }

    async fn refusal(&self, path: &str, is_read: bool) -> Option<Response> {
        if ALWAYS_OPEN.contains(&path) || self.has_superuser_certificate(&self.settings.own) {
            return None;
        }
        let is_for_users = path.starts_with("/v1/security/");
        let needs_users = is_for_users || (self.is_port_closed() && !FOR_OUTAGES.contains(&path));
        // A login may have been turned on, and the leader believes what a node passes on.
        let reaches_leader = !is_read && !path.starts_with("/v1/config/") && self.log.is_some();
        if (needs_users || reaches_leader) && !self.becomes_current(needs_users).await {
            return Some(outdated());
        }
        // The user routes need a login as soon as a superuser could provide one.
        let guards_users = is_for_users && !self.settings.are_users_open && self.has_superuser_password(&self.rules());
        if self.is_port_closed() || guards_users { self.unless_superuser().await } else { None }
    }
}

/// Lets a request through if its path needs no login, or its client is a superuser.
pub(super) async fn require_login(
    State((state, settings)): State<(AdminState, Arc<AdminSecurity>)>,
    ConnectInfo(peer): ConnectInfo<Peer>,
    mut request: Request,
    next: Next,
) -> Response {
    let log = state.rooms.get().map(|modules| modules.log.clone());
    let password = request.headers().get(header::AUTHORIZATION).and_then(|value| basic::parse(value.to_str().ok()?));
    let visitor = Visitor { settings, log, peer, password };
    let (path, is_read) = (request.uri().path().to_owned(), request.method().is_safe());
    if let Some(refusal) = visitor.refusal(&path, is_read).await {
        return refusal;
    }
    request.extensions_mut().insert(visitor);
    next.run(request).await
}
