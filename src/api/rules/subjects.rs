//! What a client of the schema registry may do.

use std::sync::Arc;

use super::access::{Access, THE_CLUSTER};
use crate::api::{Api, Caller};
use crate::config::settings::added::REGISTRY_AUTHORIZATION;
use crate::types::acl::{ANONYMOUS, Operation, ResourceType};

/// The rights of a client, as of the arrival of its request.
pub(crate) struct RegistryAccess {
    /// Present if ACLs limit it.
    acls: Option<Access>,
    /// It may change modes and delete for good, unless ACLs deny that.
    pub is_trusted: bool,
}

impl Api {
    /// Returns `katomic.registry.authorization`: the cluster's value, else this node's.
    pub(crate) fn authorizes_subjects(&self) -> bool {
        let of_node = || self.settings.running.read().get(REGISTRY_AUTHORIZATION).is_some_and(|value| value == "true");
        self.log.read(|machine| machine.configs().parsed(REGISTRY_AUTHORIZATION)).unwrap_or_else(of_node)
    }

    pub(crate) fn registry_access(&self, principal: Arc<str>, host: Arc<str>) -> RegistryAccess {
        let rules = self.rules();
        let is_superuser = rules.is_superuser(&principal);
        if is_superuser || !self.authorizes_subjects() {
            return RegistryAccess { acls: None, is_trusted: is_superuser || *principal == *ANONYMOUS };
        }
        // Without an authorizer the setting still holds, by the ACLs that are stored.
        let policy = rules.policy.clone().unwrap_or_default();
        let is_trusted = !policy.audit || *principal == *ANONYMOUS;
        let caller = Arc::new(Caller { principal, host, ..Caller::this_node() });
        RegistryAccess { acls: Some(Access::outside_kafka(policy, self.security(), caller)), is_trusted }
    }
}

impl RegistryAccess {
    /// Returns whether it may do this to a topic, or with `None` to the cluster. A denial is logged and counted.
    pub fn may(&self, operation: Operation, topic: Option<&str>) -> bool {
        let resource = topic.map_or(THE_CLUSTER, |name| (ResourceType::Topic, name));
        self.acls.as_ref().is_none_or(|acls| acls.allows_in(&format_args!("SchemaRegistry"), operation, resource))
    }

    pub fn may_list(&self, topic: &str) -> bool {
        self.acls.as_ref().is_none_or(|acls| acls.sees(Operation::Describe, (ResourceType::Topic, topic)))
    }
}
