//! Finds the groups that read a mirror's topic on the source, but would have no offsets here.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::some_of;
use crate::client::Error;
use crate::link::groups::{Group, Groups};
use crate::link::source::{Layout, Source, shortened};
use crate::state::link::{Patterns, Review, SCHEMAS, Scope};
use crate::types::trees::CollectTree;

/// A source hides the groups that a user may not describe. It does deny a request for one, even if none has this name.
const ANY_GROUP: &str = "katomic-link-probe";

/// The source's groups outside the link.
pub(in crate::link) struct Readers {
    /// The share groups, the denied ones, and those with offsets in the link's topics. They have only those offsets.
    others: Groups,
    /// The groups that the pattern spells out, and that the source denies.
    denied: Vec<String>,
    hides_groups: bool,
    /// Whether the pattern should match some group, and nothing shows that the user could see one.
    sees_none: bool,
    unread: BTreeSet<Arc<str>>,
}

impl Readers {
    pub fn find(source: &mut Source, layout: &Layout, scope: &Scope, linked: &Groups) -> Result<Self, Error> {
        let (others, hides_groups) = (source.other_groups(layout, scope)?, source.denies_group(ANY_GROUP)?);
        let is_plain = |name: &String| name.chars().all(|it| it.is_alphanumeric() || "-_.".contains(it));
        let parts = scope.patterns.groups.split('|').map(|part| part.replace(['\\', '(', ')', '^', '$'], ""));
        let named: Vec<String> = parts.filter(|name| is_plain(name) && scope.has_group(name)).collect();
        let mut denied = Vec::new();
        for name in named.iter().filter(|name| !name.is_empty() && !linked.contains_key(*name)) {
            denied.extend(source.denies_group(name)?.then(|| name.clone()));
        }
        let topics = layout.topics.keys().filter(|name| &***name != SCHEMAS && scope.has_topic(name));
        let mut unread: BTreeSet<Arc<str>> = topics.cloned().collect_tree();
        for (topic, _) in linked.values().chain(others.values()).flat_map(|group| group.offsets.keys()) {
            unread.remove(topic);
        }
        Ok(Self { others, denied, hides_groups, sees_none: linked.is_empty() && named.is_empty(), unread })
    }

    /// Adds them to a review. `ignored` is the pattern of the groups that may stay behind, and `is_here` says whether
    /// someone has given a group its offsets on this cluster.
    pub fn judge(&self, ignored: &str, is_here: impl Fn(&str, &Group) -> bool, review: &mut Review) {
        const RIGHT: &str = "the link's user needs Describe on";
        let ignored = Scope::from(Patterns { topics: String::new(), groups: ignored.to_owned(), has_schemas: false });
        for (name, group) in self.others.iter().filter(|(_, group)| !group.is_denied) {
            let topics: BTreeSet<_> = group.offsets.keys().map(|(topic, _)| topic).collect_tree();
            let line =
                format!("the {} {:?} reads {}, and is not linked", group.kind(), shortened(name), some_of(topics));
            if group.offsets.is_empty() {
                review.stays_behind.push(format!("the share group {:?}, which is not linked", shortened(name)));
            } else if ignored.has_group(name) {
                review.stays_behind.push(line);
            } else if group.has_members || group.is_unstable || !is_here(name, group) {
                review.blockers.push(format!("{line}; 'katomic link update' adds it to --groups or --ignore-groups"));
            }
        }
        let denied = some_of(self.others.iter().filter(|(_, group)| group.is_denied).map(|(name, _)| name));
        if !denied.is_empty() {
            review.not_compared.push(format!("the groups {denied}: {RIGHT} them"));
        }
        for name in self.denied.iter().filter(|name| !ignored.has_group(name)) {
            review.blockers.push(format!("the source denies the group {:?}: {RIGHT} it", shortened(name)));
        }
        if self.hides_groups && self.sees_none && !ignored.has_group(ANY_GROUP) {
            review.blockers.push(format!(
                "the source shows no linked group, and may hide some: {RIGHT} the groups, or give --ignore-groups '.*'"
            ));
        } else if self.hides_groups {
            review.not_compared.push(format!("the groups that the source may hide: {RIGHT} all groups"));
        }
        if !self.unread.is_empty() {
            review.not_compared.push(format!("the readers of {}: no group has offsets there", some_of(&self.unread)));
        }
    }
}
