//! The topics that a consumer group subscribes to, by name or by pattern (KIP-848's `SubscribedTopicRegex`).
//!
//! A pattern is matched against all topics when the first member subscribes to it, and after that only against new
//! topics. `api` compiles the patterns of requests and limits their size.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::member::Member;
use crate::leader::groups::Groups;
pub use crate::leader::request::consumer_group::TopicPattern;
use crate::state::command::FeatureLevel;
use crate::state::security::Who;
use crate::state::{Machine, offsets_topic};
use crate::types::TopicId;
use crate::types::acl::Operation::Describe;
use crate::types::acl::{Policy, ResourceType};
use crate::types::trees::CollectTree;

impl Groups {
    /// Records that topics were created, grown or deleted. `made` has the names of those that exist. Each group
    /// refreshes its subscriptions with its next heartbeat.
    pub fn topics_changed<'a>(&mut self, made: impl Iterator<Item = &'a str> + Clone) {
        self.shared.topic_changes += 1;
        for group in self.consumers.values_mut() {
            made.clone().for_each(|name| group.subscriptions.made(name));
        }
    }
}

/// A pattern with at least one subscriber.
#[derive(Debug)]
struct Followed {
    pattern: TopicPattern,
    members: usize,
    /// The matching topic names. May include deleted topics until the next refresh.
    topics: BTreeSet<Arc<str>>,
}

/// What all members subscribe to.
#[derive(Debug, Default)]
pub(in crate::leader) struct Subscriptions {
    /// Topics subscribed to by name, with the number of subscribers.
    names: BTreeMap<Arc<str>, usize>,
    patterns: BTreeMap<Arc<str>, Followed>,
    /// The partition count of each existing subscribed topic, as of the last refresh.
    topics: BTreeMap<TopicId, i32>,
    /// The topic change counter at the last refresh; `None` before the first. A group converted from the classic
    /// protocol needs a first refresh although no subscription has changed. With it is the feature level, whose rise
    /// adds `__consumer_offsets`.
    refreshed_at: Option<(u64, FeatureLevel)>,
    /// The count of ACL changes, and the policy, at the last heartbeat.
    rights: Option<(u64, Arc<Policy>)>,
}

impl Subscriptions {
    /// Adds one member's subscription.
    pub(super) fn add(&mut self, machine: &Machine, topics: &BTreeSet<Arc<str>>, pattern: Option<&TopicPattern>) {
        for name in topics {
            *self.names.entry(Arc::clone(name)).or_default() += 1;
        }
        let Some(pattern) = pattern else { return };
        let followed = self.patterns.entry(Arc::clone(&pattern.text)).or_insert_with(|| {
            // A pattern such as `.*` is not meant for the internal topic. One that spells out its name is.
            let internal = Some(offsets_topic::NAME).filter(|name| pattern.text.contains(*name));
            let names = machine.topics().iter().map(|topic| topic.name.as_str()).chain(internal);
            let topics = names.filter(|name| pattern.regex.is_match(name)).map(Arc::from).collect_tree();
            Followed { pattern: pattern.clone(), members: 0, topics }
        });
        followed.members += 1;
    }

    /// Removes one member's subscription.
    pub(super) fn remove(&mut self, topics: &BTreeSet<Arc<str>>, pattern: Option<&TopicPattern>) {
        for name in topics {
            if let Some(members) = self.names.get_mut(name) {
                *members -= 1;
                if *members == 0 {
                    self.names.remove(name);
                }
            }
        }
        let Some(pattern) = pattern else { return };
        if let Some(followed) = self.patterns.get_mut(&pattern.text) {
            followed.members -= 1;
            if followed.members == 0 {
                self.patterns.remove(&pattern.text);
            }
        }
    }

    /// Matches a new topic against all patterns.
    pub(super) fn made(&mut self, name: &str) {
        for followed in self.patterns.values_mut().filter(|followed| followed.pattern.regex.is_match(name)) {
            followed.topics.insert(name.into());
        }
    }

    /// Refreshes the subscribed topics and their partition counts. Returns whether they changed.
    pub(super) fn refresh(&mut self, machine: &Machine, changes: u64) -> bool {
        self.refreshed_at = Some((changes, machine.feature_level()));
        // Forget deleted topics. One that is created again is matched again.
        for followed in self.patterns.values_mut() {
            let is_spelled_out = |name: &str| name == offsets_topic::NAME && followed.pattern.text.contains(name);
            followed.topics.retain(|name| machine.topics().named(name).is_some() || is_spelled_out(name));
        }
        let matching = self.patterns.values().flat_map(|followed| &followed.topics);
        let topics = self.names.keys().chain(matching).filter_map(|name| machine.topics().readable_named(name));
        let topics =
            topics.map(|topic| (topic.id, i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX))).collect_tree();
        let before = std::mem::replace(&mut self.topics, topics);
        before != self.topics
    }

    /// Returns whether the ACLs may have changed what a pattern matches since the last call.
    pub(super) fn rights_changed(&mut self, machine: &Machine, policy: Option<&Arc<Policy>>) -> bool {
        let rights = policy.map(|policy| (machine.security().acls.changes(), policy.clone()));
        std::mem::replace(&mut self.rights, rights) != self.rights && !self.patterns.is_empty()
    }

    /// Returns whether a refresh is needed.
    pub(super) fn is_outdated(&self, machine: &Machine, changes: u64) -> bool {
        self.refreshed_at != Some((changes, machine.feature_level()))
    }

    /// Returns the partition count of each subscribed topic, as of the last refresh.
    pub(super) fn topics(&self) -> &BTreeMap<TopicId, i32> {
        &self.topics
    }

    /// Returns whether any member subscribes to this topic.
    pub(in crate::leader) fn contains(&self, name: &str) -> bool {
        self.names.contains_key(name) || self.patterns.values().any(|followed| followed.topics.contains(name))
    }

    /// Returns one member's subscribed topics, among those known at the last refresh.
    pub(super) fn of(&self, machine: &Machine, member: &Member, policy: Option<&Policy>) -> BTreeSet<TopicId> {
        let followed = member.pattern.as_ref().and_then(|pattern| self.patterns.get(&pattern.text));
        let who = Who { principal: &member.client.principal, host: &member.client.host };
        let is_visible = |name: &&Arc<str>| {
            let topic = (ResourceType::Topic, &***name);
            policy.is_none_or(|policy| policy.audit || machine.security().acls.allows(policy, who, Describe, topic))
        };
        let matching = followed.into_iter().flat_map(|followed| &followed.topics).filter(is_visible);
        let names = member.topics.iter().chain(matching);
        let ids = names.filter_map(|name| Some(machine.topics().readable_named(name)?.id));
        ids.filter(|id| self.topics.contains_key(id)).collect_tree()
    }

    /// Returns the memory usage of the patterns.
    pub(super) fn bytes(&self) -> usize {
        let names = |followed: &Followed| followed.topics.iter().map(|name| name.len() + 64).sum::<usize>();
        self.patterns.values().map(|followed| followed.pattern.bytes + names(followed)).sum()
    }
}
