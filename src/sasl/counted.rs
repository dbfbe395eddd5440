//! Decides which passwords count at the HTTP ports (`docs/reference/security.md`, "Which passwords count").
//!
//! An open admin port lets a stranger create the first users, under any name. So a password must not reach more records
//! over HTTP than at the Kafka listeners.

use crate::config::security::{ListenerSettings, Mechanism, SaslSettings, Secret, Security, TlsSettings};
use crate::types::acl::ScramHash;

/// What a login is for.
#[derive(Clone, Copy)]
pub(crate) enum Purpose<'a> {
    /// The admin API. It shows no records, and a superuser's password is what closes it.
    Administration,
    /// The status page's records.
    Records,
    /// The HTTP proxy, atomic writes or the registry. `is_chosen` is false if only other ports imply the login.
    Listener { own: &'a SaslSettings, is_chosen: bool },
}

/// What can differ from one request to the next.
#[derive(Clone, Copy)]
pub(crate) struct Circumstances {
    /// SASL was turned on for the cluster at run time.
    pub are_logins_on: bool,
    pub enforces_acls: bool,
    /// The port has verified a certificate of the client.
    pub has_certificate: bool,
}

/// The passwords that count.
#[derive(Default)]
pub(crate) struct Counted<'a> {
    /// The listeners whose JAAS users do.
    lists: Vec<&'a SaslSettings>,
    /// The kinds of stored credentials that do.
    pub(super) hashes: Vec<ScramHash>,
}

impl<'a> Counted<'a> {
    pub fn is_empty(&self) -> bool {
        self.lists.is_empty() && self.hashes.is_empty()
    }

    /// Returns the passwords that JAAS configurations list for a user.
    pub fn listed(&self, user: &str) -> Vec<&'a Secret> {
        self.lists.iter().filter_map(|sasl| sasl.plain_users.get(user)).collect()
    }

    /// Adds what a Kafka listener takes.
    fn add(&mut self, listener: &'a ListenerSettings, are_logins_on: bool) {
        let Some(sasl) = &listener.sasl else {
            self.hashes.extend(ScramHash::ALL.iter().filter(|_| are_logins_on && !listener.is_exempt));
            return;
        };
        for mechanism in &sasl.mechanisms {
            match mechanism {
                Mechanism::Scram(hash) => self.hashes.push(*hash),
                Mechanism::Plain if sasl.plain_users.is_empty() => self.hashes.extend(ScramHash::ALL),
                Mechanism::Plain => self.lists.push(sasl),
                Mechanism::OAuthBearer => {}
            }
        }
    }
}

/// What a node's own settings say of passwords.
#[derive(Clone, Debug, Default)]
pub(crate) struct PasswordPolicy {
    kafka: Vec<ListenerSettings>,
    /// Only superusers create users there. Closing it at run time does not count, because a stranger can do that.
    is_admin_port_closed: bool,
}

impl PasswordPolicy {
    pub fn of(settings: &Security) -> Self {
        Self { kafka: settings.listeners.clone(), is_admin_port_closed: settings.admin_requires_auth }
    }

    /// Returns the passwords that count for one request. Every HTTP port asks this.
    pub fn counted<'a>(&'a self, purpose: Purpose<'a>, now: Circumstances) -> Counted<'a> {
        let takes_all = self.is_admin_port_closed || matches!(purpose, Purpose::Administration);
        let mut counted = Counted::default();
        for listener in &self.kafka {
            if takes_all || now.has_certificate || !listener.tls.as_ref().is_some_and(TlsSettings::needs_certificate) {
                counted.add(listener, now.are_logins_on);
            }
        }
        let is_kafka_open = !now.enforces_acls && !self.kafka.iter().any(ListenerSettings::authenticates);
        if takes_all || is_kafka_open {
            counted.hashes.extend(ScramHash::ALL);
        }
        match purpose {
            Purpose::Listener { own, .. } if !own.plain_users.is_empty() => counted.lists = vec![own],
            // The list of a single Kafka listener may be meant for an inner network.
            Purpose::Listener { own, .. } if !counted.hashes.is_empty() || own.oauth.is_some() => counted.lists.clear(),
            // Its setting can mean no other login.
            Purpose::Listener { is_chosen: true, .. } if counted.is_empty() => counted.hashes.extend(ScramHash::ALL),
            Purpose::Listener { .. } | Purpose::Administration | Purpose::Records => {}
        }
        counted
    }
}
