//! What one request's client may do. Every authorization decision of the Kafka APIs is made here.

use std::sync::Arc;

use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages::ApiKey;
use metrics::{counter, describe_counter};

use crate::api::errors::told;
use crate::api::{Api, Call, Caller, TopicRef};
use crate::config::log_throttle::LogThrottle;
use crate::state::security::{NAME_BYTES_MAX, Security, Who};
use crate::state::topics::Topic;
use crate::state::{Machine, offsets_topic};
use crate::tls::warn_of_second_name;
use crate::types::acl::{
    CLUSTER, Operation, Policy, REGISTRY_PRINCIPAL, REGISTRY_TOPIC, ResourceType, SECOND_NAME, names,
};

/// A resource, by type and name.
pub(in crate::api) type Resource<'a> = (ResourceType, &'a str);

/// The cluster as a resource.
pub(in crate::api) const THE_CLUSTER: Resource<'static> = (ResourceType::Cluster, CLUSTER);

/// The value of an "authorized operations" field that the client did not ask for.
const NOT_REQUESTED: i32 = i32::MIN;

/// The rights of a client, as of the arrival of its request.
#[derive(Clone)]
pub(in crate::api) struct Access {
    policy: Arc<Policy>,
    security: Arc<Security>,
    pub caller: Arc<Caller>,
    key: ApiKey,
    /// The request's version.
    pub version: i16,
}

impl Call<'_> {
    /// Returns the client's rights, or `None` if it may do everything. Do not call it inside `Log::read`.
    pub(in crate::api) fn access(&self, key: ApiKey) -> Option<Access> {
        let (rules, principal) = (self.api.rules(), &*self.caller.principal);
        let policy = rules.policy.as_ref()?;
        if rules.is_superuser(principal) {
            if principal.split_once(SECOND_NAME).is_some_and(|(first, _)| !rules.is_superuser(first)) {
                warn_of_second_name(principal, "super.users");
            }
            return None;
        }
        let (security, caller) = (Api::security(self.api), Arc::clone(self.caller));
        Some(Access { policy: policy.clone(), security, caller, key, version: self.version })
    }
}

impl TopicRef<'_> {
    /// Does what [`TopicRef::resolve_with_view`] does, but refuses `__consumer_offsets`, which is read-only.
    pub(in crate::api) fn resolve_for<'m>(
        &self,
        machine: &'m Machine,
        access: Option<&Access>,
        operation: Operation,
    ) -> Result<Option<&'m Arc<Topic>>, E> {
        match self.resolve_with_view(machine, access, operation)? {
            Some(topic) if topic.id == offsets_topic::ID => Err(E::InvalidTopicException),
            topic => Ok(topic),
        }
    }

    /// Returns the topic if it exists, unless the operation is denied. A name is checked whether it exists or not.
    pub(in crate::api) fn resolve_with_view<'m>(
        &self,
        machine: &'m Machine,
        access: Option<&Access>,
        operation: Operation,
    ) -> Result<Option<&'m Arc<Topic>>, E> {
        let topic = match self {
            TopicRef::Name(name) => machine.topics().readable_named(name),
            TopicRef::Id(id) => machine.topics().readable_by_public_id(*id),
        };
        let name = match self {
            TopicRef::Name(name) => Some(*name),
            TopicRef::Id(_) => topic.map(|topic| topic.name.as_str()),
        };
        let allowed =
            access.zip(name).is_none_or(|(access, name)| access.allows(operation, (ResourceType::Topic, name)));
        if allowed { Ok(topic) } else { Err(E::TopicAuthorizationFailed) }
    }
}

impl Access {
    /// Returns the rights for a request that is not Kafka's. Ask them with [`Access::allows_in`] and [`Access::sees`].
    pub fn outside_kafka(policy: Arc<Policy>, security: Arc<Security>, caller: Arc<Caller>) -> Self {
        Self { policy, security, caller, key: ApiKey::Metadata, version: 0 }
    }

    fn who(&self) -> Who<'_> {
        Who { principal: &self.caller.principal, host: &self.caller.host }
    }

    /// Returns whether the ACLs allow the operation. Use it where a denial only leads to a second question.
    pub fn has(&self, operation: Operation, resource: Resource<'_>) -> bool {
        if *self.caller.principal == *REGISTRY_PRINCIPAL {
            return resource == (ResourceType::Topic, REGISTRY_TOPIC);
        }
        let allows =
            |principal| self.security.acls.allows(&self.policy, Who { principal, ..self.who() }, operation, resource);
        let (principal, verdict) = (&self.caller.principal, allows(&self.caller.principal));
        if principal.split_once(SECOND_NAME).is_some_and(|(first, _)| allows(first) != verdict) {
            warn_of_second_name(principal, "an ACL");
        }
        verdict
    }

    /// Returns whether the ACLs allow the operation on at least one resource of this type.
    pub fn has_any(&self, operation: Operation, resource: ResourceType) -> bool {
        self.security.acls.allows_any(&self.policy, self.who(), operation, resource)
    }

    /// Returns whether a list that the client asked for shows the resource. Leaving one out is not a denial.
    pub fn sees(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.policy.audit || self.has(operation, resource)
    }

    /// Returns whether the operation goes ahead. A denial is logged and counted, in audit mode too.
    pub fn allows(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.allows_in(&self.key, operation, resource)
    }

    /// Returns whether the operation goes ahead. A denial is counted, and logged under the name of `api`.
    pub fn allows_in(&self, api: &dyn std::fmt::Debug, operation: Operation, resource: Resource<'_>) -> bool {
        static THROTTLE: LogThrottle = LogThrottle::new();
        if self.has(operation, resource) {
            return true;
        }
        let (kind, operation, enforced) = (resource.0.name(), operation.name(), !self.policy.audit);
        counter!("katomic_acl_denials_total", "resource" => kind, "operation" => operation).increment(1);
        if let Some(left_out) = THROTTLE.allow() {
            let Who { principal, host } = self.who();
            let principal = names(principal).next();
            let name = &resource.1[..resource.1.floor_char_boundary(NAME_BYTES_MAX)];
            tracing::warn!(
                principal,
                host,
                ?api,
                operation,
                resource = kind,
                name,
                enforced,
                left_out,
                "access denied"
            );
        }
        !enforced
    }

    /// Returns the error code if the operation is denied.
    pub fn denies(&self, operation: Operation, resource: Resource<'_>) -> Option<i16> {
        (!self.allows(operation, resource)).then(|| self.code(error_of(resource.0)))
    }

    /// Returns the code of an error, and counts it.
    pub fn code(&self, error: E) -> i16 {
        told(error, self.key)
    }

    /// Clears the bits of the operations that are denied from an "authorized operations" field.
    pub fn restrict(&self, operations: &mut i32, resource: Resource<'_>) {
        if *operations != NOT_REQUESTED {
            let allowed = Operation::ALL.iter().filter(|operation| self.sees(**operation, resource));
            *operations &= allowed.fold(0, |bits, operation| bits | 1 << operation.code());
        }
    }
}

fn error_of(resource: ResourceType) -> E {
    match resource {
        ResourceType::Topic => E::TopicAuthorizationFailed,
        ResourceType::Group => E::GroupAuthorizationFailed,
        ResourceType::TransactionalId => E::TransactionalIdAuthorizationFailed,
        ResourceType::Cluster | ResourceType::DelegationToken | ResourceType::User => E::ClusterAuthorizationFailed,
    }
}

pub(in crate::api) fn describe_metrics() {
    describe_counter!("katomic_acl_denials_total", "Operations that the ACLs deny, also in audit mode");
}
