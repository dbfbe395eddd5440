//! The rights of a client of the status page.

use std::sync::Arc;

use super::Who;
use super::rules::Rules;
use crate::state::Machine;
use crate::types::acl::{Operation, Policy, ResourceType};

/// A client that may see records, commits and lag history, as far as its ACLs allow.
#[derive(Clone, Debug)]
pub(crate) struct Viewer {
    pub principal: Arc<str>,
    /// Its IP address.
    pub host: String,
    /// Present if ACLs limit it.
    policy: Option<Arc<Policy>>,
}

impl Viewer {
    pub fn new(principal: &str, host: String, rules: &Rules) -> Self {
        let is_limited = rules.enforces_acls() && !rules.is_superuser(principal);
        Self { principal: principal.into(), host, policy: rules.policy.clone().filter(|_| is_limited) }
    }

    /// Returns whether ACLs can hide anything from it.
    pub fn is_limited(&self) -> bool {
        self.policy.is_some()
    }

    pub fn reads_topic(&self, machine: &Machine, name: &str) -> bool {
        self.may(machine, Operation::Read, (ResourceType::Topic, name))
    }

    pub fn reads_group(&self, machine: &Machine, id: &str) -> bool {
        self.may(machine, Operation::Read, (ResourceType::Group, id))
    }

    pub fn describes_transactional_id(&self, machine: &Machine, id: &str) -> bool {
        self.may(machine, Operation::Describe, (ResourceType::TransactionalId, id))
    }

    fn may(&self, machine: &Machine, operation: Operation, resource: (ResourceType, &str)) -> bool {
        let who = Who { principal: &self.principal, host: &self.host };
        self.policy.as_ref().is_none_or(|policy| machine.security().acls.allows(policy, who, operation, resource))
    }
}
