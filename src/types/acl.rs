//! Access control lists as Kafka defines them, and the node's policy for applying them.
//!
//! Entries and checkpoints store the variants by position, so new ones must be appended.

use std::collections::BTreeSet;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

/// The principal of a client that has not logged in.
pub const ANONYMOUS: &str = "User:ANONYMOUS";
/// The start of every principal.
pub const USER_PREFIX: &str = "User:";
/// In an ACL: every user.
pub const ANY_USER: &str = "User:*";
/// In an ACL: every host, or every resource of a type.
pub const WILDCARD: &str = "*";
/// The name of the cluster as a resource.
pub const CLUSTER: &str = "kafka-cluster";
/// The principal of the built-in schema registry. No client can have it, because it lacks [`USER_PREFIX`].
pub(crate) const REGISTRY_PRINCIPAL: &str = "Katomic:schema-registry";
/// The registry's topic. Its principal has all rights there, and none elsewhere.
pub(crate) const REGISTRY_TOPIC: &str = "_schemas";
/// The tagged field by which a DeleteTopics request says that it may delete that topic.
pub(crate) const ERASE_REGISTRY_TAG: i32 = 0x4b53;

/// Stands between the two names of a certificate: as Kafka or Redpanda spells it, and as Katomic 0.1 did. No name
/// contains it.
pub(crate) const SECOND_NAME: char = '\0';

/// Returns the one or two names of a principal. A right of either counts, and a deny of either wins.
pub(crate) fn names(principal: &str) -> impl DoubleEndedIterator<Item = &str> {
    principal.split(SECOND_NAME)
}

/// Returns whether a list has one of the principal's names.
pub(crate) fn is_among(principal: &str, list: &BTreeSet<String>) -> bool {
    names(principal).any(|name| list.contains(name))
}

/// Declares an enum whose variants have codes in Kafka's protocol, and names.
macro_rules! coded {
    ($(#[$doc:meta])* $name:ident { $($variant:ident = $code:literal $text:literal),* $(,)? }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        pub enum $name { $(#[doc = $text] $variant),* }

        impl $name {
            /// All variants.
            pub const ALL: &[Self] = &[$(Self::$variant),*];

            /// Returns its code in Kafka's protocol.
            pub fn code(self) -> i8 {
                match self { $(Self::$variant => $code),* }
            }

            /// Returns the variant that has this code.
            pub fn from_code(code: i8) -> Option<Self> {
                Self::ALL.iter().copied().find(|variant| variant.code() == code)
            }

            /// Returns its name.
            pub fn name(self) -> &'static str {
                match self { $(Self::$variant => $text),* }
            }
        }
    };
}

coded! {
    /// What an ACL applies to. No API of Katomic consults the last two types, but tools that copy ACLs send them.
    ResourceType {
        Topic = 2 "topic",
        Group = 3 "group",
        Cluster = 4 "cluster",
        TransactionalId = 5 "transactional-id",
        DelegationToken = 6 "delegation-token",
        User = 7 "user",
    }
}

coded! {
    /// How an ACL's name is matched.
    PatternType { Literal = 3 "literal", Prefixed = 4 "prefixed" }
}

coded! {
    /// What a client does with a resource.
    Operation {
        All = 2 "all",
        Read = 3 "read",
        Write = 4 "write",
        Create = 5 "create",
        Delete = 6 "delete",
        Alter = 7 "alter",
        Describe = 8 "describe",
        ClusterAction = 9 "cluster-action",
        DescribeConfigs = 10 "describe-configs",
        AlterConfigs = 11 "alter-configs",
        IdempotentWrite = 12 "idempotent-write",
        CreateTokens = 13 "create-tokens",
        DescribeTokens = 14 "describe-tokens",
        TwoPhaseCommit = 15 "two-phase-commit",
    }
}

coded! {
    /// Whether an ACL allows or denies.
    Permission { Deny = 2 "deny", Allow = 3 "allow" }
}

coded! {
    /// The hash function of a SCRAM credential.
    ScramHash { Sha256 = 1 "SCRAM-SHA-256", Sha512 = 2 "SCRAM-SHA-512" }
}

/// The resources that an ACL applies to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Pattern {
    /// Their type.
    pub resource: ResourceType,
    /// How `name` is matched.
    pub pattern: PatternType,
    /// A name, a prefix, or the literal `*`.
    pub name: String,
}

/// Who is allowed or denied which operation.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Rule {
    /// `User:name`, or `User:*`.
    pub principal: String,
    /// An IP address, a network such as `10.0.0.0/8`, or `*`.
    pub host: String,
    /// The operation.
    pub operation: Operation,
    /// Allow or deny.
    pub permission: Permission,
}

/// One ACL.
pub type Acl = (Pattern, Rule);

impl Rule {
    /// Returns whether the rule decides this operation. An allowed Read, Write, Delete or Alter includes Describe, and
    /// an allowed AlterConfigs includes DescribeConfigs.
    pub fn covers(&self, operation: Operation) -> bool {
        use Operation::{All, Alter, AlterConfigs, Delete, Describe, DescribeConfigs, Read, Write};
        let implies = matches!(
            (self.operation, operation),
            (Read | Write | Delete | Alter, Describe) | (AlterConfigs, DescribeConfigs)
        );
        self.operation == All || self.operation == operation || implies && self.permission == Permission::Allow
    }

    /// Returns whether the rule applies to a client at this address. Addresses are compared by value, because IPv6
    /// has several spellings.
    pub fn covers_host(&self, host: &str) -> bool {
        let contains = || {
            let ((network, bits), address) = (network(&self.host)?, host.parse::<IpAddr>().ok()?.to_canonical());
            let differing = match (network, address) {
                (IpAddr::V4(network), IpAddr::V4(address)) => (network.to_bits() ^ address.to_bits()).leading_zeros(),
                (IpAddr::V6(network), IpAddr::V6(address)) => (network.to_bits() ^ address.to_bits()).leading_zeros(),
                _ => return None,
            };
            Some(differing >= bits)
        };
        self.host == WILDCARD || self.host == host || contains() == Some(true)
    }
}

/// Parses an address or a network, and returns it with the number of bits that must match.
pub fn network(text: &str) -> Option<(IpAddr, u32)> {
    let (address, bits) = text.split_once('/').map_or((text, None), |(address, bits)| (address, Some(bits)));
    let address = address.parse::<IpAddr>().ok()?.to_canonical();
    let all = if address.is_ipv4() { 32 } else { 128 };
    Some((address, bits.map_or(Some(all), |bits| bits.parse().ok().filter(|bits| *bits <= all))?))
}

/// The settings of the authorizer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Policy {
    /// `super.users`: principals that may do everything.
    pub super_users: BTreeSet<String>,
    /// `allow.everyone.if.no.acl.found`.
    pub allows_without_acl: bool,
    /// `katomic.acl.audit`: denials are logged and counted, but not enforced.
    pub audit: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn acl_hosts_match_by_ip_address_and_by_cidr_range() {
        for (rule, host, expected) in [
            ("*", "10.0.0.1", true),
            ("10.0.0.1", "10.0.0.2", false),
            ("0:0:0:0:0:0:0:1", "::1", true),
            ("127.0.0.1", "::ffff:127.0.0.1", true),
            ("10.0.0.0/8", "10.255.0.1", true),
            ("10.0.0.0/8", "11.0.0.1", false),
            ("10.0.0.0/33", "10.0.0.0", false),
            ("0.0.0.0/0", "::1", false),
            ("localhost", "127.0.0.1", false),
        ] {
            let (operation, permission) = (Operation::All, Permission::Allow);
            let of = Rule { principal: ANY_USER.into(), host: rule.into(), operation, permission };
            assert_eq!(of.covers_host(host), expected, "{rule} {host}");
        }
    }
}
