//! The ACLs, and the decision whether they allow an operation. It is that of Kafka's StandardAuthorizer.

use std::ops::Bound;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use crate::state::ordered::ordered;
use crate::types::acl::{
    ANY_USER, Acl, Operation, Pattern, PatternType, Permission, Policy, ResourceType, Rule, WILDCARD, is_among, names,
};

/// The rules of one pattern, sorted. Those of one principal are therefore adjacent.
type Rules = Vec<Rule>;

/// A client, as ACLs name it.
#[derive(Clone, Copy, Debug)]
pub struct Who<'a> {
    /// `User:name`.
    pub principal: &'a str,
    /// Its IP address. A leading `/` is ignored.
    pub host: &'a str,
}

/// The ACLs of one resource type.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct OfType {
    #[serde(deserialize_with = "ordered")]
    literal: OrdMap<String, Rules>,
    #[serde(deserialize_with = "ordered")]
    prefixed: OrdMap<String, Rules>,
}

impl OfType {
    fn names(&mut self, pattern: PatternType) -> &mut OrdMap<String, Rules> {
        match pattern {
            PatternType::Literal => &mut self.literal,
            PatternType::Prefixed => &mut self.prefixed,
        }
    }

    /// Returns the rules of every prefix of `name`. Each step takes the greatest stored prefix up to the remaining
    /// name, and then shortens that name, so the cost does not depend on the number of ACLs.
    fn prefixes_of<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Rules> {
        let mut end = Bound::Included(name);
        std::iter::from_fn(move || {
            loop {
                let (prefix, rules) = self.prefixed.range::<_, str>((Bound::Unbounded, end)).next_back()?;
                if name.starts_with(prefix.as_str()) {
                    end = Bound::Excluded(prefix);
                    return Some(rules);
                }
                let common = name.bytes().zip(prefix.bytes()).take_while(|(one, other)| one == other).count();
                end = Bound::Included(&name[..name.floor_char_boundary(common)]);
            }
        })
    }
}

/// All ACLs.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Acls {
    #[serde(deserialize_with = "ordered")]
    by_type: OrdMap<ResourceType, OfType>,
    count: usize,
    /// How often an ACL was added or deleted.
    changes: u64,
}

impl Acls {
    pub(super) fn insert(&mut self, (pattern, rule): &Acl) {
        let names = self.by_type.entry(pattern.resource).or_default().names(pattern.pattern);
        let rules = names.entry(pattern.name.clone()).or_default();
        if let Err(at) = rules.binary_search(rule) {
            rules.insert(at, rule.clone());
            (self.count, self.changes) = (self.count + 1, self.changes + 1);
        }
    }

    pub(super) fn remove(&mut self, (pattern, rule): &Acl) {
        let Some(names) = self.by_type.get_mut(&pattern.resource).map(|of| of.names(pattern.pattern)) else { return };
        let Some(rules) = names.get_mut(&pattern.name) else { return };
        let Ok(at) = rules.binary_search(rule) else { return };
        rules.remove(at);
        (self.count, self.changes) = (self.count.saturating_sub(1), self.changes + 1);
        if rules.is_empty() {
            names.remove(&pattern.name);
        }
    }

    /// Returns the number of ACLs.
    pub fn count(&self) -> usize {
        self.count
    }

    /// Returns a number that grows with every change.
    pub fn changes(&self) -> u64 {
        self.changes
    }

    /// Returns every pattern with its rules.
    pub fn iter(&self) -> impl Iterator<Item = (Pattern, &[Rule])> {
        self.by_type.iter().flat_map(|(resource, of)| {
            let both = [(PatternType::Literal, &of.literal), (PatternType::Prefixed, &of.prefixed)];
            both.into_iter().flat_map(move |(pattern, names)| {
                let of = move |name: &String| Pattern { resource: *resource, pattern, name: name.clone() };
                names.iter().map(move |(name, rules)| (of(name), rules.as_slice()))
            })
        })
    }

    /// Returns whether the client may perform the operation on a resource. A deny wins over every allow. This ignores
    /// [`Policy::audit`].
    pub fn allows(&self, policy: &Policy, who: Who<'_>, operation: Operation, resource: (ResourceType, &str)) -> bool {
        if is_among(who.principal, &policy.super_users) {
            return true;
        }
        let Some(of) = self.by_type.get(&resource.0) else { return policy.allows_without_acl };
        let literal = [resource.1, WILDCARD].into_iter().filter_map(|name| of.literal.get(name));
        let (mut has_acl, mut allowed) = (false, false);
        for rules in literal.chain(of.prefixes_of(resource.1)) {
            has_acl = true;
            for permission in permissions(rules, who, operation) {
                if permission == Permission::Deny {
                    return false;
                }
                allowed = true;
            }
        }
        allowed || !has_acl && policy.allows_without_acl
    }

    /// Returns whether the client may perform the operation on at least one resource of this type.
    pub fn allows_any(&self, policy: &Policy, who: Who<'_>, operation: Operation, resource: ResourceType) -> bool {
        // No topic has the empty name, so only the wildcard's ACLs and the policy decide about it.
        let allows = |name: &str| self.allows(policy, who, operation, (resource, name));
        let grants = |rules: &Rules| permissions(rules, who, operation).any(|found| found == Permission::Allow);
        let Some(of) = self.by_type.get(&resource) else { return allows("") };
        // A prefix stands for its longer names, which a deny of the literal name does not cover.
        allows("")
            || of.literal.iter().any(|(name, rules)| grants(rules) && allows(name))
            || of.prefixed.iter().any(|(prefix, rules)| grants(rules) && allows(&format!("{prefix}\0")))
    }
}

/// Returns the permissions of the rules that apply to this client and operation.
fn permissions<'a>(rules: &'a [Rule], who: Who<'a>, operation: Operation) -> impl Iterator<Item = Permission> + 'a {
    let of_principal = move |principal: &'a str| {
        let first = rules.partition_point(|rule| rule.principal.as_str() < principal);
        rules[first..].iter().take_while(move |rule| rule.principal == principal)
    };
    let own = names(who.principal).chain([ANY_USER]).flat_map(of_principal);
    own.filter(move |rule| rule.covers(operation) && rule.covers_host(who.host.trim_start_matches('/')))
        .map(|rule| rule.permission)
}
