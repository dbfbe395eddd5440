//! DescribeAcls, CreateAcls and DeleteAcls on a node with an authorizer.

use std::collections::BTreeSet;

use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::create_acls_response::AclCreationResult;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::delete_acls_response::{DeleteAclsFilterResult, DeleteAclsMatchingAcl};
use kafka_protocol::messages::describe_acls_response::{AclDescription, DescribeAclsResource};
use kafka_protocol::messages::{self as m, ApiKey};
use kafka_protocol::protocol::StrBytes;

use crate::api::reply::wire;
use crate::api::resources::faults::{Fault, fault};
use crate::api::security::outcome;
use crate::api::{Call, Reply, encode};
use crate::state::security::{Acls, ITEMS_MAX, NAME_BYTES_MAX, SecurityChange};
use crate::types::acl::{
    Acl, CLUSTER, Operation, Pattern, PatternType, Permission, ResourceType, Rule, USER_PREFIX, WILDCARD, network,
};

/// In a filter: any resource type, pattern type, operation or permission.
const ANY: i8 = 1;
/// In a filter: every pattern that applies to the named resource.
const MATCH: i8 = 2;
/// The most comparisons of a filter with an ACL in one DeleteAcls. They take some tenths of a second.
const COMPARISONS_MAX: usize = 10_000_000;

/// Selects ACLs. DescribeAcls has the same fields.
struct Filter<'a>(&'a DeleteAclsFilter);

impl Filter<'_> {
    fn check(&self, api: ApiKey) -> Result<(), Fault> {
        let of = self.0;
        let is_known = (of.resource_type_filter == ANY || ResourceType::from_code(of.resource_type_filter).is_some())
            && (matches!(of.pattern_type_filter, ANY | MATCH)
                || PatternType::from_code(of.pattern_type_filter).is_some())
            && (of.operation == ANY || Operation::from_code(of.operation).is_some())
            && (of.permission_type == ANY || Permission::from_code(of.permission_type).is_some());
        if is_known { Ok(()) } else { Err(fault(api, E::InvalidRequest, "The filter has an unknown element.")) }
    }

    fn has_pattern(&self, pattern: &Pattern) -> bool {
        let has_name = |name: &StrBytes| match (self.0.pattern_type_filter, pattern.pattern) {
            (MATCH, PatternType::Prefixed) => name.starts_with(&pattern.name),
            (MATCH, PatternType::Literal) => pattern.name == WILDCARD || pattern.name == name.as_str(),
            _ => pattern.name == name.as_str(),
        };
        [ANY, pattern.resource.code()].contains(&self.0.resource_type_filter)
            && [ANY, MATCH, pattern.pattern.code()].contains(&self.0.pattern_type_filter)
            && self.0.resource_name_filter.as_ref().is_none_or(has_name)
    }

    fn has_rule(&self, rule: &Rule) -> bool {
        self.0.principal_filter.as_deref().is_none_or(|principal| principal == rule.principal)
            && self.0.host_filter.as_deref().is_none_or(|host| host == rule.host)
            && [ANY, rule.operation.code()].contains(&self.0.operation)
            && [ANY, rule.permission.code()].contains(&self.0.permission_type)
    }

    fn select<'a>(&self, acls: &'a Acls) -> impl Iterator<Item = (Pattern, Vec<&'a Rule>)> {
        let patterns = acls.iter().filter(|(pattern, _)| self.has_pattern(pattern));
        let selected =
            patterns.map(|(of, rules)| (of, rules.iter().filter(|rule| self.has_rule(rule)).collect::<Vec<_>>()));
        selected.filter(|(_, rules)| !rules.is_empty())
    }
}

pub fn describe(call: &Call<'_>, request: m::DescribeAclsRequest) -> Reply {
    let filter = DeleteAclsFilter::default()
        .with_resource_type_filter(request.resource_type_filter)
        .with_resource_name_filter(request.resource_name_filter)
        .with_pattern_type_filter(request.pattern_type_filter)
        .with_principal_filter(request.principal_filter)
        .with_host_filter(request.host_filter)
        .with_operation(request.operation)
        .with_permission_type(request.permission_type);
    let rule = |rule: &Rule| {
        AclDescription::default()
            .with_principal(wire(&rule.principal))
            .with_host(wire(&rule.host))
            .with_operation(rule.operation.code())
            .with_permission_type(rule.permission.code())
    };
    let resource = |(pattern, rules): (Pattern, Vec<&Rule>)| {
        DescribeAclsResource::default()
            .with_resource_type(pattern.resource.code())
            .with_resource_name(wire(&pattern.name))
            .with_pattern_type(pattern.pattern.code())
            .with_acls(rules.into_iter().map(rule).collect())
    };
    let (code, message) = outcome(Filter(&filter).check(ApiKey::DescribeAcls).err().as_ref(), None);
    let response = m::DescribeAclsResponse::default().with_error_code(code).with_error_message(message);
    let resources = Filter(&filter).select(&call.security().acls).map(resource).collect();
    Reply::now(&response.with_resources(resources), call.version)
}

/// Checks one ACL of CreateAcls.
pub(crate) fn parse(creation: &AclCreation) -> Result<Acl, &'static str> {
    let (name, principal, host) = (&*creation.resource_name, &*creation.principal, &*creation.host);
    let resource = ResourceType::from_code(creation.resource_type).ok_or("Invalid resource type.")?;
    let pattern = PatternType::from_code(creation.resource_pattern_type).ok_or("Invalid pattern type.")?;
    let operation = Operation::from_code(creation.operation).ok_or("Invalid operation.")?;
    let permission = Permission::from_code(creation.permission_type).ok_or("Invalid permission type.")?;
    if name.is_empty() || name.len().max(principal.len()) > NAME_BYTES_MAX {
        return Err("The resource name is empty, or a name is longer than 1,024 bytes.");
    }
    if resource == ResourceType::Cluster && name != CLUSTER {
        return Err("The cluster's resource name must be kafka-cluster.");
    }
    if principal.strip_prefix(USER_PREFIX).is_none_or(str::is_empty) {
        return Err("The principal must have the form User:name.");
    }
    // A rule for a host name would never apply, which makes a deny useless.
    if host != WILDCARD && (host.len() > 64 || network(host).is_none()) {
        return Err("The host must be *, an IP address, or a network such as 10.0.0.0/8.");
    }
    let rule = Rule { principal: principal.to_owned(), host: host.to_owned(), operation, permission };
    Ok((Pattern { resource, pattern, name: name.to_owned() }, rule))
}

pub fn create(call: &Call<'_>, request: &m::CreateAclsRequest) -> Reply {
    const API: ApiKey = ApiKey::CreateAcls;
    let (version, room, mut acls) = (call.version, ITEMS_MAX.saturating_sub(call.security().acls.count()), Vec::new());
    let take = |creation| match parse(creation) {
        Err(message) => Some(fault(API, E::InvalidRequest, message)),
        Ok(_) if acls.len() >= room => Some(fault(API, E::PolicyViolation, format!("There are {ITEMS_MAX} ACLs."))),
        Ok(acl) => {
            acls.push(acl);
            None
        }
    };
    let faults: Vec<Option<Fault>> = request.creations.iter().map(take).collect();
    call.change_security(API, (!acls.is_empty()).then_some(SecurityChange::CreateAcls(acls)), move |shared| {
        let result = |own: &Option<Fault>| {
            let (code, message) = outcome(own.as_ref(), shared.as_ref());
            AclCreationResult::default().with_error_code(code).with_error_message(message)
        };
        encode(&m::CreateAclsResponse::default().with_results(faults.iter().map(result).collect()), version)
    })
}

/// Deletes the ACLs that the filters select now. An ACL is reported under the first filter that selects it.
pub fn delete(call: &Call<'_>, request: &m::DeleteAclsRequest) -> Reply {
    const API: ApiKey = ApiKey::DeleteAcls;
    let (version, security, mut all) = (call.version, call.security(), BTreeSet::new());
    let is_too_much = request.filters.len().saturating_mul(security.acls.count()) > COMPARISONS_MAX;
    let select = |filter| {
        Filter(filter).check(API)?;
        if is_too_much {
            return Err(fault(API, E::PolicyViolation, "Too many filters at once: split the request."));
        }
        let mut selected = Vec::new();
        for (pattern, rules) in Filter(filter).select(&security.acls) {
            let acls = rules.into_iter().map(|rule| (pattern.clone(), rule.clone()));
            selected.extend(acls.filter(|acl| all.insert(acl.clone())));
        }
        Ok(selected)
    };
    let selected: Vec<Result<Vec<Acl>, Fault>> = request.filters.iter().map(select).collect();
    let change = (!all.is_empty()).then(|| SecurityChange::DeleteAcls(all.into_iter().collect()));
    call.change_security(API, change, move |shared| {
        let result = |own: &Result<Vec<Acl>, Fault>| {
            let (code, message) = outcome(own.as_ref().err(), shared.as_ref());
            let deleted = own.iter().flatten().filter(|_| code == 0).map(matching).collect();
            DeleteAclsFilterResult::default()
                .with_error_code(code)
                .with_error_message(message)
                .with_matching_acls(deleted)
        };
        encode(&m::DeleteAclsResponse::default().with_filter_results(selected.iter().map(result).collect()), version)
    })
}

fn matching((pattern, rule): &Acl) -> DeleteAclsMatchingAcl {
    DeleteAclsMatchingAcl::default()
        .with_error_message(None)
        .with_resource_type(pattern.resource.code())
        .with_resource_name(wire(&pattern.name))
        .with_pattern_type(pattern.pattern.code())
        .with_principal(wire(&rule.principal))
        .with_host(wire(&rule.host))
        .with_operation(rule.operation.code())
        .with_permission_type(rule.permission.code())
}
