//! Client quotas, and which of them applies to a client.

use std::collections::BTreeMap;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use super::QuotaChange;
use crate::state::ordered::ordered;
use crate::types::acl::{USER_PREFIX, names};

/// What a quota limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum QuotaKind {
    /// Bytes of Produce requests per second.
    Produce,
    /// Bytes of Fetch responses per second.
    Consume,
    /// Time in request handlers, in percent of one thread.
    Request,
    /// Partitions created or deleted per second.
    Mutation,
}

impl QuotaKind {
    /// All kinds.
    pub const ALL: [Self; 4] = [Self::Produce, Self::Consume, Self::Request, Self::Mutation];

    /// Returns Kafka's name for it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Produce => "producer_byte_rate",
            Self::Consume => "consumer_byte_rate",
            Self::Request => "request_percentage",
            Self::Mutation => "controller_mutation_rate",
        }
    }
}

/// The users or the client ids that a quota is set for.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Name {
    /// Each one that has no quota of its own.
    Default,
    /// This one.
    Exact(String),
    /// All client ids with this prefix together, as in Redpanda.
    Prefix(String),
}

/// Whom a quota is set for: a user, a client id, or both.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Entity {
    /// The user, without `User:`.
    pub user: Option<Name>,
    /// The client id.
    pub client: Option<Name>,
}

/// All quotas.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Quotas {
    /// The rates of each entity. An entity has at least one.
    #[serde(deserialize_with = "ordered")]
    pub entities: OrdMap<Entity, BTreeMap<QuotaKind, f64>>,
}

impl Quotas {
    pub(super) fn apply(&mut self, (entity, changes): &QuotaChange) {
        let mut rates = self.entities.remove(entity).unwrap_or_default();
        for (kind, rate) in changes {
            match rate {
                Some(rate) => rates.insert(*kind, *rate),
                None => rates.remove(kind),
            };
        }
        if !rates.is_empty() {
            self.entities.insert(entity.clone(), rates);
        }
    }

    /// Does what [`Quotas::of`] does, for the first name of a principal that has such a quota of its own.
    pub(crate) fn of_principal(&self, kind: QuotaKind, principal: &str, client_id: &str) -> Option<(Entity, f64)> {
        let users = || names(principal).map(|name| name.strip_prefix(USER_PREFIX).unwrap_or_default());
        let has_own = |user: &&str| {
            let first = Entity { user: Some(Name::Exact((*user).to_owned())), client: None };
            let mut own =
                self.entities.range::<_, Entity>(&first..).take_while(|(entity, _)| entity.user == first.user);
            own.any(|(_, rates)| rates.contains_key(&kind))
        };
        self.of(kind, users().nth(1).and_then(|_| users().find(has_own)).or(users().next())?, client_id)
    }

    /// Returns the rate that applies to a client, and the clients that share it. As in Kafka, the user is more specific
    /// than the client id, and a name more specific than the default. The longest prefix comes between those two.
    pub fn of(&self, kind: QuotaKind, user: &str, client_id: &str) -> Option<(Entity, f64)> {
        let exact = |name: &str| Some(Name::Exact(name.to_owned()));
        let rate = |entity: &Entity| self.entities.get(entity)?.get(&kind).copied();
        [exact(user), Some(Name::Default), None].into_iter().find_map(|of_user| {
            let with = |client| Entity { user: of_user.clone(), client };
            let shared = |client| Entity { user: of_user.as_ref().and_then(|_| exact(user)), client };
            let prefix = |name: &str| with(Some(Name::Prefix(name.to_owned())));
            let by_prefix = || {
                self.entities.range(prefix("")..=prefix(client_id)).rev().find_map(|(entity, rates)| {
                    let matches = matches!(&entity.client, Some(Name::Prefix(start)) if client_id.starts_with(start));
                    rates.get(&kind).filter(|_| matches).map(|rate| (shared(entity.client.clone()), *rate))
                })
            };
            let own = |rate| (shared(exact(client_id)), rate);
            (rate(&with(exact(client_id))).map(own))
                .or_else(by_prefix)
                .or_else(|| rate(&with(Some(Name::Default))).map(own))
                .or_else(|| rate(&with(None)).map(|rate| (shared(None), rate)))
        })
    }
}
