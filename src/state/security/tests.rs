//! Tests of users, ACL decisions, the choice of a quota, and their checkpoint.

use proptest::prelude::*;

use super::*;
use crate::state::Machine;
use crate::state::command::{Command, Entry, FeatureLevel};
use crate::types::Term;
use crate::types::acl::Operation::{self, *};
use crate::types::acl::Permission::{self, Allow, Deny};
use crate::types::acl::{Pattern, PatternType, Policy, ResourceType, Rule};

const ANN: Who<'_> = Who { principal: "User:ann", host: "/10.0.0.1" };

/// An ACL on topics. A name that ends with `+` is a prefix.
fn acl(permission: Permission, user: &str, operation: Operation, name: &str) -> Acl {
    let pattern = if name.ends_with('+') { PatternType::Prefixed } else { PatternType::Literal };
    let name = name.trim_end_matches('+').to_owned();
    let rule = Rule { principal: format!("User:{user}"), host: "*".into(), operation, permission };
    (Pattern { resource: ResourceType::Topic, pattern, name }, rule)
}

fn after(changes: impl IntoIterator<Item = SecurityChange>) -> Security {
    let mut security = Security::default();
    (1..).zip(changes).for_each(|(index, change)| security.apply(LogIndex(index), &change));
    security
}

fn acls(list: &[Acl]) -> Acls {
    after([SecurityChange::CreateAcls(list.to_vec())]).acls
}

fn user(name: &str, exists: bool) -> UserChange {
    let credential =
        Credential { salt: b"pepper".into(), iterations: 4_096, stored_key: vec![201; 32], server_key: vec![202; 32] };
    (name.to_owned(), vec![(ScramHash::Sha256, exists.then_some(credential))])
}

#[test]
fn a_deny_acl_wins_and_only_an_allow_implies_describe() {
    let acls = acls(&[
        acl(Allow, "ann", Read, "orders+"),
        acl(Deny, "*", Read, "orders-secret"),
        acl(Allow, "bob", All, "*"),
        acl(Allow, "ann", AlterConfigs, "t"),
    ]);
    let allows = |operation, name| acls.allows(&Policy::default(), ANN, operation, (ResourceType::Topic, name));
    assert!(allows(Read, "orders-1") && allows(Describe, "orders") && allows(DescribeConfigs, "t"));
    assert!(!allows(Write, "orders-1") && !allows(Read, "order") && !allows(Describe, "t"));
    assert!(!allows(Read, "orders-secret") && allows(Describe, "orders-secret"));
    assert!(!acls.allows(&Policy::default(), ANN, Read, (ResourceType::Group, "orders")));
}

#[test]
fn super_users_bypass_acls_and_allow_if_no_acl_applies_only_to_resources_without_any() {
    let acls = acls(&[acl(Deny, "ann", All, "closed"), acl(Allow, "bob", Read, "bobs")]);
    let open = Policy { allows_without_acl: true, ..Policy::default() };
    let ann_rules = Policy { super_users: ["User:ann".into()].into(), ..Policy::default() };
    let allows = |policy, name| acls.allows(policy, ANN, Read, (ResourceType::Topic, name));
    assert_eq!(["closed", "bobs", "other"].map(|name| allows(&open, name)), [false, false, true]);
    assert!(allows(&ann_rules, "closed"));
}

#[test]
fn write_access_to_at_least_one_topic_needs_an_allow_acl_that_no_deny_covers() {
    let any = |list: &[Acl]| acls(list).allows_any(&Policy::default(), ANN, Write, ResourceType::Topic);
    assert!(!any(&[]) && !any(&[acl(Allow, "ann", Read, "t")]) && !any(&[acl(Allow, "bob", Write, "t")]));
    assert!(any(&[acl(Allow, "ann", Write, "t")]) && any(&[acl(Allow, "*", All, "*"), acl(Deny, "*", All, "t+")]));
    assert!(any(&[acl(Allow, "ann", Write, "t+"), acl(Deny, "ann", Write, "t")]));
    assert!(!any(&[acl(Allow, "ann", Write, "tu+"), acl(Deny, "ann", Write, "t+")]));
    assert!(!any(&[acl(Allow, "ann", Write, "t"), acl(Deny, "ann", Write, "*")]));
}

proptest! {
    #[test]
    fn prefixed_acl_lookup_matches_a_linear_scan(
        prefixes in proptest::collection::vec(("[abéè]{1,4}", any::<bool>()), 0..20),
        name in "[abéè]{0,5}",
    ) {
        let of = |(prefix, allows): &(String, bool)| {
            acl(if *allows { Allow } else { Deny }, "ann", Read, &format!("{prefix}+"))
        };
        let matching: Vec<bool> = prefixes.iter().filter(|of| name.starts_with(&of.0)).map(|of| of.1).collect();
        let acls = acls(&prefixes.iter().map(of).collect::<Vec<_>>());
        let allowed = acls.allows(&Policy::default(), ANN, Read, (ResourceType::Topic, &name));
        prop_assert_eq!(allowed, !matching.is_empty() && !matching.contains(&false));
    }
}

#[test]
fn the_bootstrap_user_is_not_recreated_after_deletion() {
    use SecurityChange::{FirstUser, Users};
    let security = after([FirstUser(user("ann", true)), Users(vec![user("ann", false)]), FirstUser(user("ann", true))]);
    assert!(security.users.is_empty() && security.has_had_users);
    let again = after([true, true, false, true].map(|exists| Users(vec![user("ann", exists)])));
    assert_eq!(again.users["ann"].created, LogIndex(4));
}

#[test]
fn the_most_specific_quota_applies() {
    let (exact, prefix) = (|name: &str| Some(Name::Exact(name.into())), |name: &str| Some(Name::Prefix(name.into())));
    let default = || Some(Name::Default);
    let order = [
        ((exact("ann"), exact("app-1")), (exact("ann"), exact("app-1"))),
        ((exact("ann"), default()), (exact("ann"), exact("app-1"))),
        ((exact("ann"), None), (exact("ann"), None)),
        ((default(), exact("app-1")), (exact("ann"), exact("app-1"))),
        ((default(), default()), (exact("ann"), exact("app-1"))),
        ((default(), None), (exact("ann"), None)),
        ((None, exact("app-1")), (None, exact("app-1"))),
        ((None, prefix("app-")), (None, prefix("app-"))),
        ((None, prefix("a")), (None, prefix("a"))),
        ((None, default()), (None, exact("app-1"))),
    ];
    let entity = |(user, client): &(Option<Name>, Option<Name>)| Entity { user: user.clone(), client: client.clone() };
    for first in 0..order.len() {
        let set = |at: usize| (entity(&order[at].0), vec![(QuotaKind::Produce, Some(at as f64))]);
        let other = (entity(&(None, prefix("ap-"))), vec![(QuotaKind::Produce, Some(99.0))]);
        let quotas = after([SecurityChange::Quotas((first..order.len()).map(set).chain([other]).collect())]).quotas;
        assert_eq!(quotas.of(QuotaKind::Produce, "ann", "app-1"), Some((entity(&order[first].1), first as f64)));
        assert_eq!(quotas.of(QuotaKind::Consume, "ann", "app-1"), None);
    }
}

#[test]
fn security_state_raises_the_checkpoint_format_and_its_debug_output_hides_credentials() {
    let mut machine = Machine::default();
    let mut apply = |command| {
        let index = LogIndex(machine.applied().map_or(1, |(index, _)| index.0 + 1));
        machine.apply(index, Term(1), &Entry { now_ms: 0, command });
        let bytes = machine.to_bytes();
        assert_eq!(Machine::from_bytes(&bytes.clone().into()).unwrap(), machine);
        bytes[0]
    };
    assert_eq!(apply(Command::RaiseFeatureLevel(FeatureLevel::RESTARTS)), 6);
    let quota = (Entity { user: Some(Name::Default), client: None }, vec![(QuotaKind::Request, Some(0.5))]);
    assert_eq!(apply(Command::Security(SecurityChange::Quotas(vec![quota]))), 7);
    assert_eq!(apply(Command::Security(SecurityChange::CreateAcls(vec![acl(Allow, "ann", Read, "t+")]))), 7);
    assert_eq!(apply(Command::Security(SecurityChange::Users(vec![user("ann", true)]))), 7);
    let shown = format!("{:?}", machine.security());
    assert!(shown.contains("ann") && !shown.contains("201") && !shown.contains("202"), "{shown}");
}
