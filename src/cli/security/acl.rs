//! `katomic acl`, with the flags of `kafka-acls` and rpk. Each combination of the given values is one ACL or filter.

use clap::{Args, Subcommand};
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::{CreateAclsRequest, DeleteAclsRequest, DescribeAclsRequest};
use kafka_protocol::protocol::StrBytes;
use serde_json::{Value, json};

use super::named;
use crate::cli::client::{Client, check, text};
use crate::cli::output::Output;
use crate::types::acl::{CLUSTER, Operation, PatternType, Permission, ResourceType, USER_PREFIX, WILDCARD};

/// In a filter: any value.
const ANY: i8 = 1;
/// As the pattern type of a filter: every pattern that covers the name.
const MATCH: i8 = 2;
const COLUMNS: &[&str] = &["principal", "host", "permission", "operation", "resource", "pattern", "name"];

#[derive(Debug, Subcommand)]
pub(in crate::cli) enum AclCommand {
    /// Lists the ACLs that match the flags, or all.
    List(Selection),
    /// Creates ACLs. It needs a principal, an operation and a resource.
    Create(Selection),
    /// Deletes the ACLs that `list` shows with the same flags. It needs a principal or a resource.
    Delete(Selection),
}

#[derive(Clone, Debug, Args)]
pub(in crate::cli) struct Selection {
    /// A principal to allow, such as User:ann or ann; * is every user. May be repeated.
    #[arg(long, value_name = "PRINCIPAL")]
    pub allow_principal: Vec<String>,
    /// A principal to deny. A deny wins over every allow. May be repeated.
    #[arg(long, value_name = "PRINCIPAL")]
    pub deny_principal: Vec<String>,
    /// Only for clients at these IP addresses or networks [default: all]
    #[arg(long, value_delimiter = ',', value_name = "ADDRESS,…")]
    pub host: Vec<String>,
    /// all, read, write, create, delete, alter, describe, describe-configs, alter-configs, idempotent-write or
    /// cluster-action.
    #[arg(long, value_delimiter = ',', value_name = "NAME,…",
        value_parser = |word: &str| named(word, Operation::ALL, Operation::name))]
    pub operation: Vec<Operation>,
    /// Topics; * is every topic.
    #[arg(long, value_delimiter = ',', value_name = "NAME,…")]
    pub topic: Vec<String>,
    /// A consumer group. May be repeated.
    #[arg(long, value_name = "ID")]
    pub group: Vec<String>,
    /// A transactional id. May be repeated.
    #[arg(long, value_name = "ID")]
    pub transactional_id: Vec<String>,
    /// The cluster.
    #[arg(long)]
    pub cluster: bool,
    /// literal, or prefixed for all names that start with the given ones [default: literal; for list and delete, both]
    #[arg(long, value_name = "TYPE", value_parser = |word: &str| named(word, PatternType::ALL, PatternType::name))]
    pub resource_pattern_type: Option<PatternType>,
    /// Without a pattern type: whether to select the prefixes and wildcards that cover the names too.
    #[arg(skip)]
    pub is_covering: bool,
    /// Without principals: only ACLs with this permission.
    #[arg(skip)]
    pub permission: Option<Permission>,
}

/// Returns the values, or one `any` if there are none.
fn or_any<T>(values: impl Iterator<Item = T>, any: T) -> Vec<T> {
    let values: Vec<T> = values.collect();
    if values.is_empty() { vec![any] } else { values }
}

impl Selection {
    /// Returns its filters in the form of ACLs. A name that is not given is empty, and any other field `any`.
    pub fn filter_rows(&self) -> Vec<Value> {
        let shown = |of: &DeleteAclsFilter| {
            let [name, principal, host] = [&of.resource_name_filter, &of.principal_filter, &of.host_filter]
                .map(|text| text.as_deref().unwrap_or_default());
            let pattern = (of.resource_type_filter, of.pattern_type_filter, name);
            let mut row = row(pattern, (principal, host, of.operation, of.permission_type));
            for (field, value) in row.as_object_mut().into_iter().flatten().filter(|(_, value)| value.is_null()) {
                *value = json!(if field == "pattern" && self.is_covering { "match" } else { "any" });
            }
            row
        };
        self.filters().iter().map(shown).collect()
    }

    fn filters(&self) -> Vec<DeleteAclsFilter> {
        let principal = |name: &str| text(&format!("{USER_PREFIX}{}", name.strip_prefix(USER_PREFIX).unwrap_or(name)));
        let principals = [(Permission::Allow, &self.allow_principal), (Permission::Deny, &self.deny_principal)];
        let principals =
            principals.iter().flat_map(|(of, names)| names.iter().map(|name| (of.code(), Some(principal(name)))));
        let cluster: Vec<String> = self.cluster.then(|| CLUSTER.to_owned()).into_iter().collect();
        let resources = [
            (ResourceType::Topic, &self.topic),
            (ResourceType::Group, &self.group),
            (ResourceType::TransactionalId, &self.transactional_id),
            (ResourceType::Cluster, &cluster),
        ];
        let resources = resources.iter().flat_map(|(of, names)| names.iter().map(|name| (of.code(), Some(text(name)))));
        let (resources, mut filters) = (or_any(resources, (ANY, None)), Vec::new());
        let pattern = self.resource_pattern_type.map_or(if self.is_covering { MATCH } else { ANY }, PatternType::code);
        for (permission, principal) in or_any(principals, (self.permission.map_or(ANY, Permission::code), None)) {
            for host in or_any(self.host.iter().map(|host| Some(text(host.trim()))), None) {
                for operation in or_any(self.operation.iter().map(|operation| operation.code()), ANY) {
                    filters.extend(resources.iter().map(|(resource, name)| {
                        DeleteAclsFilter::default()
                            .with_resource_type_filter(*resource)
                            .with_resource_name_filter(name.clone())
                            .with_pattern_type_filter(pattern)
                            .with_principal_filter(principal.clone())
                            .with_host_filter(host.clone())
                            .with_operation(operation)
                            .with_permission_type(permission)
                    }));
                }
            }
        }
        filters
    }
}

/// Returns the row of an ACL: its pattern's type, pattern type and name, then its rule.
fn row(
    (resource, pattern, name): (i8, i8, &str),
    (principal, host, operation, permission): (&str, &str, i8, i8),
) -> Value {
    json!({
        "principal": principal, "host": host, "name": name,
        "permission": Permission::from_code(permission).map(Permission::name),
        "operation": Operation::from_code(operation).map(Operation::name),
        "resource": ResourceType::from_code(resource).map(ResourceType::name),
        "pattern": PatternType::from_code(pattern).map(PatternType::name),
    })
}

pub(super) fn run(at: &str, command: &AclCommand) -> Result<Output, String> {
    Ok(Output::Rows(COLUMNS, rows(at, command)?))
}

/// Runs the command, and returns the ACLs that it listed, created or deleted.
pub(in crate::cli) fn rows(at: &str, command: &AclCommand) -> Result<Vec<Value>, String> {
    let mut rows = match command {
        AclCommand::List(selection) => list(at, selection.filters())?,
        AclCommand::Create(selection) => create(at, selection.filters())?,
        AclCommand::Delete(selection) => delete(at, selection.filters())?,
    };
    rows.sort_by_cached_key(|row| COLUMNS.iter().map(|column| row[column].to_string()).collect::<Vec<_>>());
    rows.dedup();
    Ok(rows)
}

fn list(at: &str, filters: Vec<DeleteAclsFilter>) -> Result<Vec<Value>, String> {
    let (mut client, mut rows) = (Client::leader(at)?, Vec::new());
    for filter in filters {
        let request = DescribeAclsRequest::default()
            .with_resource_type_filter(filter.resource_type_filter)
            .with_resource_name_filter(filter.resource_name_filter)
            .with_pattern_type_filter(filter.pattern_type_filter)
            .with_principal_filter(filter.principal_filter)
            .with_host_filter(filter.host_filter)
            .with_operation(filter.operation)
            .with_permission_type(filter.permission_type);
        let response = client.request(&request, 3)?;
        check(response.error_code, response.error_message.as_deref().filter(|message| !message.is_empty()))?;
        for of in &response.resources {
            let pattern = (of.resource_type, of.pattern_type, &*of.resource_name);
            rows.extend(
                of.acls.iter().map(|acl| row(pattern, (&acl.principal, &acl.host, acl.operation, acl.permission_type))),
            );
        }
    }
    Ok(rows)
}

fn create(at: &str, filters: Vec<DeleteAclsFilter>) -> Result<Vec<Value>, String> {
    let creation = |of: DeleteAclsFilter| {
        let is_literal = of.pattern_type_filter == ANY || of.resource_type_filter == ResourceType::Cluster.code();
        let creation = AclCreation::default()
            .with_resource_type(of.resource_type_filter)
            .with_resource_name(of.resource_name_filter?)
            .with_resource_pattern_type(if is_literal { PatternType::Literal.code() } else { of.pattern_type_filter })
            .with_principal(of.principal_filter?)
            .with_host(of.host_filter.unwrap_or(StrBytes::from_static_str(WILDCARD)))
            .with_permission_type(of.permission_type);
        (of.operation != ANY).then(|| creation.with_operation(of.operation))
    };
    let creations = filters.into_iter().map(creation).collect::<Option<_>>();
    let missing =
        "give a principal, an operation and a resource: --allow-principal ann --operation read --topic orders";
    let request = CreateAclsRequest::default().with_creations(creations.ok_or(missing)?);
    for result in Client::leader(at)?.request(&request, 3)?.results {
        check(result.error_code, result.error_message.as_deref().filter(|message| !message.is_empty()))?;
    }
    let row = |of: &AclCreation| {
        let rule = (&*of.principal, &*of.host, of.operation, of.permission_type);
        row((of.resource_type, of.resource_pattern_type, &of.resource_name), rule)
    };
    Ok(request.creations.iter().map(row).collect())
}

fn delete(at: &str, filters: Vec<DeleteAclsFilter>) -> Result<Vec<Value>, String> {
    if filters.iter().any(|of| of.principal_filter.is_none() && of.resource_name_filter.is_none()) {
        return Err("give a principal or a resource whose ACLs are to be deleted".to_owned());
    }
    let mut rows = Vec::new();
    for result in Client::leader(at)?.request(&DeleteAclsRequest::default().with_filters(filters), 3)?.filter_results {
        check(result.error_code, result.error_message.as_deref().filter(|message| !message.is_empty()))?;
        rows.extend(result.matching_acls.iter().map(|of| {
            let rule = (&*of.principal, &*of.host, of.operation, of.permission_type);
            row((of.resource_type, of.pattern_type, &of.resource_name), rule)
        }));
    }
    if rows.is_empty() { Err("no ACL matches".to_owned()) } else { Ok(rows) }
}
