//! Who must log in, and who is a superuser: a node's own settings, and what was added for the cluster at run time.
//!
//! The additions are hidden among the cluster-wide settings, so that AlterConfigs can neither set nor reset them.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::state::configs::{Configs, LEADER_DEFAULT};
use crate::types::acl::{Policy, USER_PREFIX, is_among};
use crate::types::trees::CollectTree;

/// Redpanda's properties that can be changed at run time. A list is stored with one item in each line.
pub(crate) const PROPERTIES: [&str; 5] = [SUPERUSERS, LOGINS, MECHANISMS, AUTHORIZATION, ADMIN_LOGINS];
pub(crate) const SUPERUSERS: &str = "superusers";
pub(crate) const LOGINS: &str = "enable_sasl";
pub(crate) const MECHANISMS: &str = "sasl_mechanisms";
pub(crate) const AUTHORIZATION: &str = "kafka_enable_authorization";
pub(crate) const ADMIN_LOGINS: &str = "admin_api_require_auth";
/// The secret from which the salts of unknown users are derived.
pub(crate) const SEED: &str = "seed";

/// Returns the key under which a value is stored.
pub(crate) fn key(name: &str) -> String {
    [LEADER_DEFAULT, "security.", name].concat()
}

/// See the module.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Rules {
    /// Listeners without a login of their own need SASL.
    pub needs_login: bool,
    /// Listeners without mechanisms of their own also take PLAIN.
    pub takes_plain: bool,
    pub needs_admin_login: bool,
    /// Present if ACLs are checked.
    pub policy: Option<Arc<Policy>>,
    pub super_users: BTreeSet<String>,
}

impl Rules {
    /// Returns a node's own rules together with the cluster's.
    pub fn under(&self, cluster: &Configs) -> Self {
        self.with(|name| cluster.get(&key(name)))
    }

    /// Returns a node's own rules together with these values of [`PROPERTIES`]. They never turn one of its own off.
    pub fn with<'a>(&self, value: impl Fn(&str) -> Option<&'a str>) -> Self {
        let flag = |name| value(name).map(|text| text == "true");
        let added = value(SUPERUSERS).unwrap_or_default().lines().map(|name| format!("{USER_PREFIX}{name}"));
        let super_users: BTreeSet<String> = self.super_users.iter().cloned().chain(added).collect_tree();
        let authorizes = flag(AUTHORIZATION).or(flag(LOGINS)) == Some(true);
        let policy = self.policy.as_deref().cloned().or(authorizes.then(Policy::default));
        Self {
            needs_login: flag(LOGINS) == Some(true),
            takes_plain: value(MECHANISMS).is_some_and(|list| list.lines().any(|name| name == "PLAIN")),
            needs_admin_login: self.needs_admin_login || flag(ADMIN_LOGINS) == Some(true),
            policy: policy.map(|own| {
                Arc::new(Policy {
                    super_users: &own.super_users | &super_users,
                    audit: own.audit && !authorizes,
                    ..own
                })
            }),
            super_users,
        }
    }

    pub fn is_superuser(&self, principal: &str) -> bool {
        is_among(principal, &self.super_users)
    }

    pub fn enforces_acls(&self) -> bool {
        self.policy.as_ref().is_some_and(|policy| !policy.audit)
    }

    /// Returns whether any client is kept out.
    pub fn is_on(&self) -> bool {
        self.needs_login || self.needs_admin_login || self.policy.is_some()
    }
}
