//! Users, ACLs and quotas. They change only by [`SecurityChange`] entries, which `api` and `admin` have validated.

mod acls;
mod quotas;
pub(crate) mod rules;
#[cfg(test)]
mod tests;
mod viewer;

use std::collections::BTreeMap;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use super::ordered::ordered;
use crate::types::LogIndex;
use crate::types::acl::{Acl, ScramHash};
use crate::types::credential::Credential;
pub use acls::{Acls, Who};
pub use quotas::{Entity, Name, QuotaKind, Quotas};
pub(crate) use viewer::Viewer;

/// The most users, the most ACLs, and the most entities with quotas.
pub const ITEMS_MAX: usize = 100_000;
/// The longest user name, principal, client id or resource name that is stored, in bytes.
pub const NAME_BYTES_MAX: usize = 1_024;

/// A change of one user's credentials. `None` deletes the credential. A user without credentials is deleted.
pub type UserChange = (String, Vec<(ScramHash, Option<Credential>)>);
/// A change of one entity's quotas. `None` deletes the quota.
pub type QuotaChange = (Entity, Vec<(QuotaKind, Option<f64>)>);

/// A change of users, ACLs or quotas. It cannot fail.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum SecurityChange {
    /// Creates, changes and deletes users.
    Users(Vec<UserChange>),
    /// Creates a user, unless there has ever been one.
    FirstUser(UserChange),
    /// Adds ACLs.
    CreateAcls(Vec<Acl>),
    /// Deletes exactly these ACLs.
    DeleteAcls(Vec<Acl>),
    /// Sets and deletes quotas.
    Quotas(Vec<QuotaChange>),
}

/// A user who logs in with a password.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct User {
    /// The entry that created the user. It tells the user from a deleted one of the same name.
    pub created: LogIndex,
    /// At least one credential.
    pub credentials: BTreeMap<ScramHash, Credential>,
}

/// All users, ACLs and quotas.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Security {
    /// The users by name, without `User:`.
    #[serde(deserialize_with = "ordered")]
    pub users: OrdMap<String, User>,
    /// Whether there has ever been a user.
    pub has_had_users: bool,
    /// The ACLs.
    pub acls: Acls,
    /// The quotas.
    pub quotas: Quotas,
}

impl Security {
    pub(super) fn apply(&mut self, index: LogIndex, change: &SecurityChange) {
        match change {
            SecurityChange::Users(users) => users.iter().for_each(|user| self.change_user(index, user)),
            SecurityChange::FirstUser(_) if self.has_had_users => {}
            SecurityChange::FirstUser(user) => self.change_user(index, user),
            SecurityChange::CreateAcls(acls) => acls.iter().for_each(|acl| self.acls.insert(acl)),
            SecurityChange::DeleteAcls(acls) => acls.iter().for_each(|acl| self.acls.remove(acl)),
            SecurityChange::Quotas(quotas) => quotas.iter().for_each(|change| self.quotas.apply(change)),
        }
    }

    fn change_user(&mut self, index: LogIndex, (name, changes): &UserChange) {
        let mut user = self.users.remove(name).unwrap_or(User { created: index, credentials: BTreeMap::new() });
        for (hash, credential) in changes {
            match credential {
                Some(credential) => user.credentials.insert(*hash, credential.clone()),
                None => user.credentials.remove(hash),
            };
        }
        if !user.credentials.is_empty() {
            self.users.insert(name.clone(), user);
            self.has_had_users = true;
        }
    }
}
