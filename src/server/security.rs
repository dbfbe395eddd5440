//! Opens the files that the security settings name, keeps the certificates current, and creates the first user.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::TcpListener;
use tokio::sync::watch;
use zeroize::Zeroizing;

use super::protections::{Protections, Sources};
use crate::admin::AdminSecurity;
use crate::api::security::Guard;
use crate::api::security::login::Authenticator;
use crate::config::Config;
use crate::config::address::Address;
use crate::config::security::ports::Ports;
use crate::config::security::{SaslSettings, Security, TlsSettings};
use crate::http;
use crate::log::Log;
use crate::log::cluster::join_proof::Prover;
use crate::log::options::Transport;
use crate::sasl::counted::PasswordPolicy;
use crate::sasl::scram;
use crate::state::security::rules::Rules;
use crate::state::security::{NAME_BYTES_MAX, SecurityChange, UserChange};
use crate::tls::{PeerTransport, Tls};
use crate::types::acl::ScramHash;

const FIRST_USER: &str = "RP_BOOTSTRAP_USER";
const REFRESH_EVERY: Duration = Duration::from_secs(10);
const FIRST_USER_POLL: Duration = Duration::from_millis(100);
/// After this many failed attempts to create the first user, the reason is logged.
const FIRST_USER_LOG_EVERY: u32 = 100;

/// The TLS and SASL side of one Kafka listener.
pub(super) type Secured = (Option<Arc<Tls>>, Option<Arc<Authenticator>>);

/// The node's security, ready for use.
pub(super) struct Opened {
    pub settings: Security,
    /// In the order of the configuration's listeners.
    pub listeners: Vec<Secured>,
    /// The HTTP listeners to open.
    pub http: Vec<(Address, Arc<http::Listener>)>,
    pub admin: AdminSecurity,
    pub peers: PeerTransport,
    pub guard: Guard,
    pub protections: Protections,
    certificates: Vec<Arc<Tls>>,
    first_user: Option<(UserChange, Prover)>,
}

/// Returns a value, or else adds its error to `problems`. Listeners often share a file.
fn noted<T>(result: Result<T, String>, problems: &mut Vec<String>) -> Option<T> {
    result.map_err(|problem| problems.extend((!problems.contains(&problem)).then_some(problem))).ok()
}

/// Returns what is wrong with the files that valid security settings name.
pub(crate) fn check_files(config: &Config) -> Vec<String> {
    Security::of(config).ok().and_then(|_| Opened::open(config, &Sources::default()).err()).unwrap_or_default()
}

/// Keeps the machine's other users out of the files that this process creates from now on. The group keeps its rights,
/// because nodes may share a mount.
pub(crate) fn close_new_files() {
    use rustix::fs::Mode;
    rustix::process::umask(rustix::process::umask(Mode::WGRP | Mode::RWXO) | Mode::RWXO);
}

/// Closes the data directory and new files to the machine's other users. They hold credentials and records.
pub(super) fn restrict(data_dir: &Path) {
    close_new_files();
    if let Err(error) = std::fs::set_permissions(data_dir, std::fs::Permissions::from_mode(0o700)) {
        tracing::warn!(%error, "cannot close the data directory to other users");
    }
}

impl Opened {
    /// Reads and checks all files, so that a mistake stops the start.
    pub fn open(config: &Config, sources: &Sources) -> Result<Self, Vec<String>> {
        let settings = Security::of(config).map_err(|error| vec![error.to_string()])?;
        let variable = std::env::var_os(FIRST_USER).map(|value| Zeroizing::new(value.to_string_lossy().into_owned()));
        let mut problems = Vec::new();
        let variable = variable.filter(|value| !value.trim().is_empty());
        let first_user = variable.and_then(|value| noted(first_user(&value), &mut problems));
        let (mut certificates, expects_first_user) = (Vec::new(), first_user.is_some());
        let mut open = |tls: Option<&TlsSettings>, problems: &mut Vec<String>| {
            noted(Tls::open(tls?.clone()), problems).map(Arc::new).inspect(|opened| certificates.push(opened.clone()))
        };
        let mut listeners = Vec::new();
        for listener in &settings.listeners {
            let sasl = listener.sasl.clone().or((!listener.is_exempt).then(SaslSettings::default));
            let sasl = sasl.and_then(|sasl| noted(Authenticator::new(sasl, expects_first_user), &mut problems));
            listeners.push((open(listener.tls.as_ref(), &mut problems), sasl.map(Arc::new)));
        }
        let http = open_http(config, &settings, &mut open, &mut problems);
        let own = Rules {
            needs_admin_login: settings.admin_requires_auth,
            policy: settings.policy.clone(),
            super_users: settings.super_users.clone(),
            ..Rules::default()
        };
        let with_sasl = || settings.listeners.iter().flat_map(|listener| &listener.sasl);
        let admin = AdminSecurity {
            tls: open(settings.admin_tls.as_ref(), &mut problems),
            own: own.clone(),
            mechanisms: with_sasl().flat_map(|sasl| sasl.mechanisms.clone()).collect(),
            are_mechanisms_fixed: with_sasl().any(|sasl| !sasl.has_default_mechanisms),
            password_policy: PasswordPolicy::of(&settings),
            passwords: Arc::default(),
            ports: Ports::of(config, &settings),
            takes_clients: settings.admin_takes_clients,
            are_users_open: settings.are_users_open,
            expects_first_user,
        };
        if let Some(tls) = settings.link.as_ref().and_then(|source| source.credentials.tls.as_ref()) {
            noted(crate::tls::client::config(tls), &mut problems);
        }
        let peers = settings.peers.as_ref();
        let peers =
            peers.and_then(|it| noted(PeerTransport::new(it, open(Some(&it.tls), &mut problems)?), &mut problems));
        match peers.as_ref().and_then(PeerTransport::defect) {
            Some(defect) if config.has_other_seeds() => problems.push(defect),
            Some(defect) => tracing::warn!(defect, "no node can join this one"),
            None => {}
        }
        if !problems.is_empty() {
            return Err(problems);
        }
        let fused_prefix = config.settings.outbox_fused_enabled.then(|| config.settings.outbox_fused_prefix.clone());
        let guard = Guard { own, relays_as_peer: settings.is_on(), fused_prefix, ..Guard::default() };
        let (peers, protections) = (peers.unwrap_or_default(), Protections::of(config, &settings, sources));
        Ok(Self { settings, listeners, http, admin, peers, guard, protections, certificates, first_user })
    }

    /// Returns the security of the admin port, which depends on the addresses that the Kafka listeners have got.
    pub fn for_admin(&self, sockets: &[TcpListener]) -> std::io::Result<AdminSecurity> {
        let bound: Vec<_> = sockets.iter().map(|it| Ok(it.local_addr()?.ip())).collect::<std::io::Result<_>>()?;
        Ok(AdminSecurity { ports: self.admin.ports.clone().bound_to(bound), ..self.admin.clone() })
    }

    /// Returns how this node and the others prove who they are.
    pub fn transport(&self, gate: Option<watch::Receiver<bool>>) -> Transport {
        let prover = self.first_user.as_ref().map(|(_, prover)| prover.clone());
        Transport { tls: self.peers.clone(), prover, super_users: self.settings.super_users.clone(), gate }
    }

    /// Reads the certificates again where they have changed. Blocks.
    pub fn refresh(&self) {
        self.certificates.iter().for_each(|tls| tls.refresh());
    }

    /// Refreshes the certificates periodically, until the runtime ends.
    pub async fn keep_refreshing(self: Arc<Self>) {
        while !self.certificates.is_empty() {
            tokio::time::sleep(REFRESH_EVERY).await;
            let this = self.clone();
            let _ = tokio::task::spawn_blocking(move || this.refresh()).await;
        }
    }

    /// Returns whether the node has anything to protect.
    pub fn is_on(&self) -> bool {
        self.settings.is_on() || self.settings.admin_requires_auth || self.first_user.is_some()
    }

    /// Proposes the first user, and ends when the cluster has had a user.
    pub async fn create_first_user(self: Arc<Self>, log: Log) {
        let Some((user, _)) = &self.first_user else { return };
        let mut failures = 0;
        while !log.read(|machine| machine.security().has_had_users) {
            let Err(error) = log.change_security(SecurityChange::FirstUser(user.clone())).await else {
                tokio::time::sleep(FIRST_USER_POLL / 10).await;
                continue;
            };
            failures += 1;
            if failures % FIRST_USER_LOG_EVERY == 0 {
                tracing::warn!(error, "cannot create the user of RP_BOOTSTRAP_USER yet");
            }
            tokio::time::sleep(FIRST_USER_POLL).await;
        }
    }
}

/// Reads the files of the HTTP listeners. `start` has always accepted their settings, so there a bad file only keeps
/// its listener closed.
fn open_http(
    config: &Config,
    settings: &Security,
    mut open: impl FnMut(Option<&TlsSettings>, &mut Vec<String>) -> Option<Arc<Tls>>,
    problems: &mut Vec<String>,
) -> Vec<(Address, Arc<http::Listener>)> {
    let mut listeners = Vec::new();
    for listener in settings.http.iter().filter(|listener| !listener.is_closed) {
        let (name, mut own) = (listener.name.clone(), Vec::new());
        let tls = open(listener.security.tls.as_ref(), &mut own);
        let logins =
            http::Logins::new(listener, (Ports::of(config, settings), tls.clone()), PasswordPolicy::of(settings));
        match noted(logins, &mut own).filter(|_| own.is_empty()) {
            Some(logins) => {
                listeners.push((listener.address.clone(), Arc::new(http::Listener::new(listener, tls, logins))))
            }
            None if config.is_redpanda_start => {
                tracing::warn!(listener = name, error = own.join(" | "), "an HTTP listener stays closed");
            }
            None => own.into_iter().for_each(|problem| _ = noted::<()>(Err(problem), problems)),
        }
    }
    listeners
}

/// Parses `name:password[:mechanism]`. A password may contain colons. Without a mechanism, both work.
fn first_user(value: &str) -> Result<(UserChange, Prover), String> {
    let (name, rest) = value.trim_end_matches(['\r', '\n']).split_once(':').unwrap_or_default();
    let is_mechanism = |(_, last): &(&str, &str)| last.to_ascii_uppercase().starts_with("SCRAM-");
    let (password, mechanism) = rest.rsplit_once(':').filter(is_mechanism).unwrap_or((rest, ""));
    let hashes =
        ScramHash::ALL.iter().filter(|hash| mechanism.is_empty() || hash.name().eq_ignore_ascii_case(mechanism));
    let credentials: Vec<_> =
        hashes.map(|hash| (*hash, Some(scram::new_credential(*hash, password.as_bytes())))).collect();
    if !(1..=NAME_BYTES_MAX).contains(&name.len()) || password.is_empty() || credentials.is_empty() {
        return Err(format!("{FIRST_USER} must be name:password, optionally with :SCRAM-SHA-256 or :SCRAM-SHA-512"));
    }
    Ok(((name.to_owned(), credentials), Prover::new(name, password)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_users_password_may_contain_colons() {
        for (value, password, hashes) in [("ann:a:b\n", "a:b", 2), ("ann:a:b:scram-sha-512", "a:b", 1)] {
            let (name, credentials) = first_user(value).unwrap().0;
            let credentials = credentials.into_iter().map(|(hash, credential)| (hash, credential.unwrap())).collect();
            assert!(name == "ann" && scram::is_password(Some(&credentials), password.as_bytes()));
            assert_eq!(credentials.len(), hashes);
        }
        for bad in ["secret", ":secret", "ann:", "ann:secret:SCRAM-SHA-1"] {
            assert!(!first_user(bad).unwrap_err().contains("secret"));
        }
    }
}
