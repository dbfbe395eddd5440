//! What a client of the schema registry may do.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::access::{Access, THE_CLUSTER};
use crate::api::{Api, Caller};
use crate::config::settings::table::REGISTRY_AUTHORIZATION;
use crate::state::Machine;
use crate::types::acl::{ANONYMOUS, Operation, ResourceType};

/// The rights of a client, as of the arrival of its request.
pub(crate) struct RegistryAccess {
    /// Present if ACLs limit it.
    acls: Option<Access>,
    /// It may change modes and delete for good, unless ACLs deny that.
    pub is_trusted: bool,
}

/// Returns `katomic.registry.authorization`: the cluster's value, else this node's. It is `None` for `auto`.
pub(in crate::api) fn registry_authorization(machine: &Machine, of_node: &BTreeMap<String, String>) -> Option<bool> {
    let value =
        machine.configs().get(REGISTRY_AUTHORIZATION).or(of_node.get(REGISTRY_AUTHORIZATION).map(String::as_str));
    value?.parse().ok()
}

impl Api {
    /// Returns whether ACLs decide the rights in the registry.
    pub(crate) fn authorizes_subjects(&self) -> bool {
        let setting = self.log.read(|machine| registry_authorization(machine, &self.settings.running.read()));
        setting.unwrap_or_else(|| self.rules().policy.is_some())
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
