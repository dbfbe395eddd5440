//! What the members of a consumer group want to read: topics by name, and those whose names match a pattern (KIP-848's
//! `SubscribedTopicRegex`).
//!
//! A pattern is held against all topics when the first member brings it, and from then on against each topic that is made. Who
//! compiles it, and within which bounds, is `api`'s business: here it is a question asked of a name, whose answer never changes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use regex::{Regex, RegexBuilder};

use super::member::Member;
use crate::leader::groups::Groups;
use crate::state::Machine;
use crate::types::TopicId;

impl Groups {
    /// Topics were made (these), grew or went: subscriptions are looked at again with the next heartbeats.
    pub fn topics_changed<'a>(&mut self, made: impl Iterator<Item = &'a str> + Clone) {
        self.shared.topic_changes += 1;
        for group in self.consumers.values_mut() {
            made.clone().for_each(|name| group.subscriptions.made(name));
        }
    }
}

/// A compiled pattern for whole topic names.
#[derive(Clone, Debug)]
pub struct TopicPattern {
    /// As the client wrote it; empty for none.
    pub text: Arc<str>,
    /// What it means.
    pub regex: Regex,
    /// The most that it may take in memory.
    pub bytes: usize,
}

impl TopicPattern {
    /// Compiles a replicated pattern again, within the size limit that `api` accepted it with.
    pub(super) fn compile(text: &Arc<str>, bytes: usize) -> Option<Self> {
        let regex =
            RegexBuilder::new(&format!(r"\A(?:{text})\z")).size_limit(bytes).dfa_size_limit(bytes).build().ok()?;
        Some(Self { text: Arc::clone(text), regex, bytes })
    }
}

impl PartialEq for TopicPattern {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

/// A pattern that somebody subscribes to.
#[derive(Debug)]
struct Followed {
    pattern: TopicPattern,
    members: usize,
    /// Names that match, of topics that are there or were.
    topics: BTreeSet<Arc<str>>,
}

/// What all members subscribe to.
#[derive(Debug, Default)]
pub(in crate::leader) struct Subscriptions {
    /// Topics by name, and how many members name them.
    names: BTreeMap<Arc<str>, usize>,
    patterns: BTreeMap<Arc<str>, Followed>,
    /// Those topics that exist and their partitions, as of the last look.
    topics: BTreeMap<TopicId, i32>,
    /// Which changes of topics that look knew of; None before the first. A group that came over from the classic protocol has members that
    /// never changed what they subscribe to.
    looked_at: Option<u64>,
}

impl Subscriptions {
    /// One member more subscribes to these.
    pub(super) fn add(&mut self, machine: &Machine, topics: &BTreeSet<Arc<str>>, pattern: Option<&TopicPattern>) {
        for name in topics {
            *self.names.entry(Arc::clone(name)).or_default() += 1;
        }
        let Some(pattern) = pattern else { return };
        let followed = self.patterns.entry(Arc::clone(&pattern.text)).or_insert_with(|| {
            let names = machine.topics().iter().map(|topic| topic.name.as_str());
            let topics = names.filter(|name| pattern.regex.is_match(name)).map(Arc::from).collect();
            Followed { pattern: pattern.clone(), members: 0, topics }
        });
        followed.members += 1;
    }

    /// One member less does.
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

    /// A topic was made.
    pub(super) fn made(&mut self, name: &str) {
        for followed in self.patterns.values_mut().filter(|followed| followed.pattern.regex.is_match(name)) {
            followed.topics.insert(name.into());
        }
    }

    /// Looks which of the topics exist, and how large they are. True if that is not what it was.
    pub(super) fn look(&mut self, machine: &Machine, changes: u64) -> bool {
        self.looked_at = Some(changes);
        // A topic that was deleted may come back under its name, but should not be kept in mind for ever.
        for followed in self.patterns.values_mut() {
            followed.topics.retain(|name| machine.topics().named(name).is_some());
        }
        let matching = self.patterns.values().flat_map(|followed| &followed.topics);
        let topics = self.names.keys().chain(matching).filter_map(|name| machine.topics().named(name));
        let topics =
            topics.map(|topic| (topic.id, i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX))).collect();
        let before = std::mem::replace(&mut self.topics, topics);
        before != self.topics
    }

    /// Whether topics changed since the last look, or there was none.
    pub(super) fn is_outdated(&self, changes: u64) -> bool {
        self.looked_at != Some(changes)
    }

    /// The topics and their partitions, as of the last look.
    pub(super) fn topics(&self) -> &BTreeMap<TopicId, i32> {
        &self.topics
    }

    /// Whether somebody subscribes to the topic of that name.
    pub(in crate::leader) fn contains(&self, name: &str) -> bool {
        self.names.contains_key(name) || self.patterns.values().any(|followed| followed.topics.contains(name))
    }

    /// The topics that one member subscribes to, of those known at the last look.
    pub(super) fn of(&self, machine: &Machine, member: &Member) -> BTreeSet<TopicId> {
        let followed = member.pattern.as_ref().and_then(|pattern| self.patterns.get(&pattern.text));
        let names = member.topics.iter().chain(followed.into_iter().flat_map(|followed| &followed.topics));
        let ids = names.filter_map(|name| Some(machine.topics().named(name)?.id));
        ids.filter(|id| self.topics.contains_key(id)).collect()
    }

    /// What the patterns take in memory.
    pub(super) fn bytes(&self) -> usize {
        let names = |followed: &Followed| followed.topics.iter().map(|name| name.len() + 64).sum::<usize>();
        self.patterns.values().map(|followed| followed.pattern.bytes + names(followed)).sum()
    }
}
