//! What feature level 3 adds to the link: its options, and the evidence that a promotion needs.

use std::collections::BTreeMap;
use std::sync::Arc;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use super::{COPIED_SETTINGS, Link, LinkAction, LinkChange, LinkOptions, LinkUpdate, Patterns, Review, Scope};
use crate::state::arrivals::RECOVERY_TERM_STEP;
use crate::state::command::queue::{QueueChange, ShareChange};
use crate::state::command::{DeletedOffsets, Effects, FeatureLevel, Outcome};
use crate::state::ordered::ordered;
use crate::state::security::{Security, SecurityChange};
use crate::state::{At, Machine};
use crate::types::{LogIndex, TopicId, TopicPartition};

/// What state format 13 adds.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Moves {
    /// It is deleted with the link.
    pub link: Details,
    /// The topics that were promoted.
    #[serde(deserialize_with = "ordered")]
    pub promoted: OrdMap<TopicId, Promoted>,
}

/// When a topic was promoted, and its `retention.ms` then.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Promoted {
    pub at_ms: i64,
    pub retention_ms: i64,
}

/// The part of a link's state that needs feature level 3.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Details {
    /// As in [`LinkOptions`].
    pub ignored_groups: Arc<str>,
    pub copies_acls: bool,
    pub copies_quotas: bool,
    /// The ACLs and quotas that the link has set. It changes no others.
    pub access: Arc<Security>,
    /// What the link has set of each mirror's settings that an operator may set too. It changes no others.
    #[serde(deserialize_with = "ordered")]
    pub settings: OrdMap<TopicId, BTreeMap<String, String>>,
    /// The partitions that may have missed a tombstone, each with the entry that last said so.
    #[serde(deserialize_with = "ordered")]
    pub doubts: OrdMap<TopicPartition, LogIndex>,
    /// The highest leader epoch that the source has shown for each partition, if that is above 0.
    #[serde(deserialize_with = "ordered")]
    pub epochs: OrdMap<TopicPartition, i32>,
    /// As in [`LinkUpdate::GoneGroups`].
    pub gone_groups: Arc<Vec<String>>,
    pub review: Arc<Review>,
}

impl LinkOptions {
    /// Returns the patterns after this change.
    pub(crate) fn patterns(&self, old: &Patterns) -> Patterns {
        Patterns {
            topics: self.topics.as_ref().unwrap_or(&old.topics).clone(),
            groups: self.groups.as_ref().unwrap_or(&old.groups).clone(),
            has_schemas: self.schemas.unwrap_or(old.has_schemas),
        }
    }
}

impl Machine {
    /// Returns why an update would be refused, for the operator.
    pub(crate) fn check_link_update(&self, id: LogIndex, update: &LinkUpdate) -> Result<(), String> {
        let LinkUpdate::Options(options) = update else {
            return self.check_link_change(&LinkChange::Of(id, LinkAction::AwaitRound));
        };
        // Like a pause, and unlike the link's own entries, it needs no link that is copying.
        self.check_link_change(&LinkChange::Of(id, LinkAction::Pause(true)))?;
        let link = self.link().expect("it was just checked");
        let scope = Scope::from(options.patterns(&link.scope.patterns));
        self.check_scope(&scope)?;
        match self.mirrors_outside(link, &scope).first().and_then(|id| self.topics.get(*id)) {
            Some(mirror) if !options.with_topics => {
                Err(format!("the mirror {} would no longer match; --with-topics deletes such mirrors", mirror.name))
            }
            _ => Ok(()),
        }
    }

    fn mirrors_outside(&self, link: &Link, scope: &Scope) -> Vec<TopicId> {
        let mirrors = link.mirrors.keys().filter_map(|id| self.topics.get(*id));
        mirrors.filter(|mirror| !scope.has_topic(&mirror.name)).map(|mirror| mirror.id).collect()
    }

    pub(in crate::state) fn apply_link_update(
        &mut self,
        at: At,
        (id, update): (LogIndex, &LinkUpdate),
        effects: &mut Effects,
    ) -> Outcome {
        if let Err(why) = self.check_link_update(id, update) {
            return Outcome::Link(Err(why), Vec::new());
        }
        let (link, details) = (self.link.as_mut().expect("the update was checked"), &mut self.moves.link);
        match update {
            LinkUpdate::Options(options) => self.apply_link_options(at, options, effects),
            LinkUpdate::DeleteOffsets(deleted) => {
                let linked = deleted.iter().filter(|it| link.scope.has_group(&it.group));
                self.group_offsets.apply_delete(&linked.cloned().collect::<Vec<_>>());
            }
            LinkUpdate::GoneGroups(groups) => details.gone_groups = Arc::new(groups.clone()),
            LinkUpdate::Doubt(partitions) => {
                link.changed_at = at.index;
                let known = partitions.iter().filter(|of| link.partitions.contains_key(*of));
                details.doubts.extend(known.map(|of| (*of, at.index)));
            }
            LinkUpdate::Compared(of, began_after) => {
                if details.doubts.get(of).is_some_and(|since| since <= began_after) {
                    details.doubts.remove(of);
                }
            }
            LinkUpdate::Epochs(epochs) => {
                for (of, epoch) in epochs.iter().filter(|(of, _)| link.partitions.contains_key(of)) {
                    let known = details.epochs.entry(*of).or_insert(*epoch);
                    *known = (*known).max(*epoch);
                }
            }
            LinkUpdate::Access(change) => {
                let is_wanted = match change {
                    SecurityChange::CreateAcls(_) | SecurityChange::DeleteAcls(_) => details.copies_acls,
                    SecurityChange::Quotas(_) => details.copies_quotas,
                    SecurityChange::Users(_) | SecurityChange::FirstUser(_) => false,
                };
                if is_wanted {
                    Arc::make_mut(&mut details.access).apply(at.index, change);
                    Arc::make_mut(&mut self.security).apply(at.index, change);
                }
            }
            LinkUpdate::Review(review) => details.review = Arc::new(Review::clone(review)),
            LinkUpdate::Queue(group, change) => {
                let change = QueueChange::Group(group.clone(), change.clone());
                if link.scope.has_group(group)
                    && matches!(self.apply_queue(at, &change, effects), Outcome::Queue(Err(_)))
                {
                    return Outcome::Link(Err("this cluster has no room for more queues".to_owned()), Vec::new());
                }
            }
        }
        Outcome::Link(Ok(()), effects.deleted.clone())
    }

    fn apply_link_options(&mut self, at: At, options: &LinkOptions, effects: &mut Effects) {
        let old = self.link.clone().expect("the update was checked");
        let scope = Arc::new(Scope::from(options.patterns(&old.scope.patterns)));
        self.apply_delete_topics(&self.mirrors_outside(&old, &scope), effects);
        // Such offsets would grow stale, and a client could use them.
        self.group_offsets.forget_groups(|group| old.scope.has_group(group) && !scope.has_group(group));
        self.delete_linked_share_groups(at, |group| !scope.has_group(group));
        let (link, details) = (self.link.as_mut().expect("the update was checked"), &mut self.moves.link);
        (link.scope, link.changed_at) = (scope, at.index);
        if let Some(pattern) = &options.ignored_groups {
            details.ignored_groups = pattern.as_str().into();
        }
        details.copies_acls = options.acls.unwrap_or(details.copies_acls);
        details.copies_quotas = options.quotas.unwrap_or(details.copies_quotas);
    }

    /// Raises the feature level. Below level 3 no doubt was stored, so every compacted mirror then gets one.
    pub(in crate::state) fn apply_feature_level(&mut self, at: At, level: FeatureLevel) {
        if self.feature_level < FeatureLevel::EARLY_QUEUES && level >= FeatureLevel::EARLY_QUEUES {
            self.share_groups.queue_all_added(&self.topics);
            self.restart_group_retention(at.now_ms);
        }
        if self.feature_level < FeatureLevel::OFFSETS_TOPIC && level >= FeatureLevel::OFFSETS_TOPIC {
            // After a restore to an entry before this one, readers may come with record offsets of the old cluster.
            self.inherit_offsets(if at.term.0 >= RECOVERY_TERM_STEP { at.term.0 } else { 0 }, at.now_ms);
        }
        if self.feature_level < FeatureLevel::MOVES && level >= FeatureLevel::MOVES {
            self.moves.link.doubts = self.doubted().into_iter().map(|of| (of, at.index)).collect();
            self.feature_level = level;
            self.begin_protecting_moves(at);
        }
        self.set_feature_level(self.feature_level.max(level));
    }

    /// Returns the partitions whose keys must be compared with the source's before a promotion.
    pub(crate) fn doubted(&self) -> Vec<TopicPartition> {
        if self.feature_level >= FeatureLevel::MOVES {
            return self.moves.link.doubts.keys().copied().collect();
        }
        let partitions = self.active_link().into_iter().flat_map(|link| link.partitions.iter());
        let is_compacted = |of: &TopicPartition| self.topics.get(of.topic).is_some_and(|it| it.settings.compact);
        partitions.filter(|(of, mirrored)| mirrored.last.is_some() && is_compacted(of)).map(|(of, _)| *of).collect()
    }

    /// Remembers which settings of a mirror the link has set.
    pub(super) fn note_link_settings(&mut self, mirror: TopicId, configs: &[(String, String)]) {
        if self.feature_level >= FeatureLevel::MOVES {
            for (name, value) in configs.iter().filter(|(name, _)| !COPIED_SETTINGS.contains(&name.as_str())) {
                self.moves.link.settings.entry(mirror).or_default().insert(name.clone(), value.clone());
            }
        }
    }

    /// Notes the promotion for retention. One that is not forced also deletes the groups that the source has deleted.
    pub(super) fn note_promotion(&mut self, at: At, is_forced: bool) {
        let Some(link) = self.link.as_ref().filter(|_| self.feature_level >= FeatureLevel::MOVES) else { return };
        for mirror in link.mirrors.keys().filter_map(|id| self.topics.get(*id)) {
            let is_copied = mirror.configs.contains_key("retention.ms");
            let retention_ms = if is_copied { mirror.settings.retention_ms } else { 0 };
            if mirror.settings.delete && retention_ms >= 0 {
                self.moves.promoted.insert(mirror.id, Promoted { at_ms: at.now_ms, retention_ms });
            }
        }
        let gone = self.moves.link.gone_groups.iter().filter(|group| !is_forced && link.scope.has_group(group));
        let gone: Vec<_> = gone.map(|group| DeletedOffsets { group: group.clone(), partitions: None }).collect();
        self.group_offsets.apply_delete(&gone);
        self.delete_linked_share_groups(at, |group| gone.iter().any(|it| it.group == group));
    }

    pub(super) fn delete_linked_share_groups(&mut self, at: At, is_deleted: impl Fn(&str) -> bool) {
        for (id, _) in self.share_groups.clone().iter() {
            if self.is_linked_group(id) && is_deleted(id) {
                self.apply_queue(at, &QueueChange::Group(id.clone(), ShareChange::Delete), &mut Effects::default());
            }
        }
    }
}

impl Moves {
    /// Forgets a deleted topic.
    pub(super) fn forget(&mut self, topic: TopicId) {
        fn remove<T: Clone>(from: &mut OrdMap<TopicPartition, T>, topic: TopicId) {
            let all = TopicPartition { topic, partition: 0 }..=TopicPartition { topic, partition: i32::MAX };
            for of in from.range(all).map(|(of, _)| *of).collect::<Vec<_>>() {
                from.remove(&of);
            }
        }
        self.promoted.remove(&topic);
        self.link.settings.remove(&topic);
        remove(&mut self.link.doubts, topic);
        remove(&mut self.link.epochs, topic);
    }
}
