//! Topics by id and by name, with their partitions and settings.
//!
//! Invariant: `by_id`, `by_name` and `by_metric_name` hold the same topics. A topic that is recreated under an old name
//! is a different topic with a new id.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::Machine;
use super::command::{Effects, FeatureLevel, NewPartitions, NewTopic, Outcome};
use super::configs::Configs;
use super::group_offsets::DELETION_WORK_MAX;
use super::ordered::ordered;
use super::partitions::Partition;
use super::public_ids::PublicIds;
use crate::types::codec::CodecChoice;
use crate::types::restore::{RESTORE_STATE, RestoreState};
use crate::types::settings::{TopicDefaults, TopicSettings, declared};
use crate::types::trees::CollectTree;
use crate::types::{Refusal, TopicId, TopicPartition};

/// The limit on partitions in the cluster. Each takes memory and a directory on every node. A request beyond the limit
/// gets POLICY_VIOLATION. Replicas with different limits would diverge.
pub const PARTITIONS_MAX: usize = 200_000;

/// One topic.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Topic {
    /// Its id, which never changes.
    pub id: TopicId,
    /// Its name.
    pub name: String,
    /// Its partitions, by number.
    pub partitions: Vec<Partition>,
    /// Settings that were given, by name; everything else has its default.
    pub configs: BTreeMap<String, String>,
    /// The effective settings, derived from `configs` and the cluster's defaults.
    pub settings: TopicSettings,
}

impl Topic {
    /// Returns the value of a setting, if the topic or the cluster's defaults have one.
    pub(crate) fn config(&self, name: &str) -> Option<&str> {
        self.configs.get(name).or_else(|| self.settings.defaults.as_ref()?.get(name)).map(String::as_str)
    }

    /// Returns how many replicas were last asked for. None stands for all voters. Every node stores the topic anyway.
    pub(crate) fn replication_factor(&self) -> Option<usize> {
        declared::factor(&self.configs)
    }

    /// Returns whether the topic is being copied from a backup, so that other clients must wait.
    pub(crate) fn is_being_restored(&self) -> bool {
        // The value of the last release begins with a number too.
        let first_word = self.configs.get(RESTORE_STATE).and_then(|state| state.split(' ').next());
        first_word.is_some_and(|word| word.parse::<i64>().is_ok())
    }

    /// Returns what is being copied.
    pub(crate) fn restore_state(&self) -> Option<RestoreState> {
        RestoreState::parse(self.configs.get(RESTORE_STATE)?)
    }

    /// Returns the codec that batches are stored in (`compression.type`), or `None` if they are stored as sent.
    pub fn packing(&self) -> Option<CodecChoice> {
        CodecChoice::asked_for(|name| self.config(name))
    }

    /// Returns the maximum batch size: the topic's `max.message.bytes` if it is set, else the cluster-wide
    /// `message.max.bytes`, else this node's value `node`.
    pub fn message_bytes_max(&self, brokers: &Configs, node: u32) -> u32 {
        if self.configs.contains_key("max.message.bytes") {
            return self.settings.max_message_bytes;
        }
        brokers.get("message.max.bytes").and_then(|value| value.trim().parse().ok()).unwrap_or(node)
    }
}

/// All topics.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Topics {
    /// The `Arc` lets a checkpoint share the topics that do not change while it is written.
    #[serde(deserialize_with = "ordered")]
    pub(super) by_id: imbl::OrdMap<TopicId, Arc<Topic>>,
    #[serde(deserialize_with = "ordered")]
    pub(super) by_name: imbl::OrdMap<String, TopicId>,
    /// By name with `.` replaced by `_`, as in Kafka's metric names. Two topics must not collide here.
    #[serde(deserialize_with = "ordered")]
    pub(super) by_metric_name: imbl::OrdMap<String, TopicId>,
    /// State format 13 stores them.
    #[serde(skip)]
    pub(super) public_ids: PublicIds,
    /// Derived when a checkpoint is loaded.
    #[serde(skip)]
    pub(super) counts: Counts,
    /// The view `__consumer_offsets`, which is in none of the maps. It is derived from the feature level.
    #[serde(skip)]
    pub(super) offsets_topic: Option<Arc<Topic>>,
}

/// The partitions of all topics, and of the deduplicated ones.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct Counts {
    all: usize,
    pub deduplicated: usize,
}

impl Counts {
    fn add(&mut self, topic: &Topic) {
        self.all += topic.partitions.len();
        self.deduplicated += topic.settings.dedupe_header.as_ref().map_or(0, |_| topic.partitions.len());
    }

    fn subtract(&mut self, topic: &Topic) {
        self.all -= topic.partitions.len();
        self.deduplicated -= topic.settings.dedupe_header.as_ref().map_or(0, |_| topic.partitions.len());
    }
}

fn metric_name(name: &str) -> String {
    name.replace('.', "_")
}

impl Topics {
    /// Returns the topic with this id.
    pub fn get(&self, id: TopicId) -> Option<&Arc<Topic>> {
        self.by_id.get(&id)
    }

    /// Returns the id for a response.
    pub(crate) fn public_id(&self, own: TopicId) -> TopicId {
        self.public_ids.by_own.get(&own).copied().unwrap_or(own)
    }

    /// Returns the own id of the topic that a request names by `public`.
    pub(crate) fn own_id(&self, public: TopicId) -> TopicId {
        self.public_ids.by_public.get(&public).copied().unwrap_or(public)
    }

    /// Returns the topic that a request names by this id.
    pub(crate) fn by_public_id(&self, public: TopicId) -> Option<&Arc<Topic>> {
        self.get(self.own_id(public))
    }

    /// Lets a topic show the id of its original, unless it shows one already or another topic has that id.
    pub(super) fn show_as(&mut self, own: TopicId, original: Option<TopicId>) {
        let is_free = |id: &TopicId| *id != TopicId::default() && self.by_public_id(*id).is_none();
        if let Some(public) = original.filter(is_free).filter(|_| self.public_id(own) == own) {
            self.public_ids.by_own.insert(own, public);
            self.public_ids.by_public.insert(public, own);
        }
    }

    /// Returns the topic with this name.
    pub fn named(&self, name: &str) -> Option<&Arc<Topic>> {
        self.by_name.get(name).and_then(|id| self.by_id.get(id))
    }

    /// Returns the partition, if it exists.
    pub fn partition(&self, of: TopicPartition) -> Option<&Partition> {
        let topic = self.by_id.get(&of.topic)?;
        topic.partitions.get(usize::try_from(of.partition).ok()?)
    }

    /// Returns all topics, ordered by name.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<Topic>> {
        self.by_name.iter().filter_map(|(_, id)| self.by_id.get(id))
    }

    /// Returns the number of topics.
    #[cfg(test)]
    pub fn len(&self) -> usize {
        self.by_id.len()
    }

    /// Returns whether there are no topics.
    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    /// Returns the topic whose name differs from `name` at most in `.` and `_` (Kafka's `Topic.hasCollision`).
    pub fn colliding(&self, name: &str) -> Option<&Arc<Topic>> {
        self.by_metric_name.get(&metric_name(name)).and_then(|id| self.by_id.get(id))
    }

    /// Returns the number of partitions in the cluster.
    pub(crate) fn partition_count(&self) -> usize {
        self.counts.all
    }

    /// Derives what a checkpoint leaves out.
    pub(super) fn index(&mut self) {
        self.by_id.values().for_each(|topic| self.counts.add(topic));
    }

    /// Changes a topic's settings or its number of partitions. Returns false if the topic does not exist.
    fn edit(&mut self, id: TopicId, change: impl FnOnce(&mut Topic)) -> bool {
        let Some(topic) = self.by_id.get_mut(&id).map(Arc::make_mut) else { return false };
        self.counts.subtract(topic);
        change(topic);
        self.counts.add(topic);
        true
    }

    pub(super) fn partition_mut(&mut self, of: TopicPartition) -> Option<&mut Partition> {
        Arc::make_mut(self.by_id.get_mut(&of.topic)?).partitions.get_mut(usize::try_from(of.partition).ok()?)
    }

    /// Creates each topic on its own. If two requests raced for a name, the second is refused here.
    pub(super) fn apply_create(
        &mut self,
        topics: &[NewTopic],
        defaults: &TopicDefaults,
        effects: &mut Effects,
    ) -> Vec<Result<TopicId, Refusal>> {
        topics.iter().map(|new| self.create_one(new, defaults, effects)).collect()
    }

    fn check_room(&self, partitions: usize) -> Result<(), Refusal> {
        if self.counts.all + partitions <= PARTITIONS_MAX { Ok(()) } else { Err(Refusal::PolicyViolation) }
    }

    fn create_one(
        &mut self,
        new: &NewTopic,
        defaults: &TopicDefaults,
        effects: &mut Effects,
    ) -> Result<TopicId, Refusal> {
        if self.named(&new.name).is_some() || self.get(new.id).is_some() {
            return Err(Refusal::TopicAlreadyExists);
        }
        if self.colliding(&new.name).is_some() {
            return Err(Refusal::InvalidTopic);
        }
        let count =
            usize::try_from(new.partitions).ok().filter(|count| *count > 0).ok_or(Refusal::InvalidPartitions)?;
        self.check_room(count)?;
        let configs: BTreeMap<String, String> = new.configs.iter().cloned().collect_tree();
        let settings = settings_of(&configs, defaults);
        let partitions = vec![Partition::default(); count];
        let topic = Topic { id: new.id, name: new.name.clone(), partitions, configs, settings };
        self.counts.add(&topic);
        self.by_id.insert(new.id, Arc::new(topic));
        self.by_name.insert(new.name.clone(), new.id);
        self.by_metric_name.insert(metric_name(&new.name), new.id);
        assert!(self.by_id.len() == self.by_name.len() && self.by_id.len() == self.by_metric_name.len());
        effects.created.push((new.id, new.name.clone(), new.partitions));
        Ok(new.id)
    }

    /// Adds partitions. If two requests raced for the same count, the second is refused here.
    pub(super) fn apply_grow(
        &mut self,
        more: &[NewPartitions],
        effects: &mut Effects,
    ) -> Vec<Result<TopicId, Refusal>> {
        more.iter().map(|more| self.grow_one(more, effects)).collect()
    }

    fn grow_one(&mut self, more: &NewPartitions, effects: &mut Effects) -> Result<TopicId, Refusal> {
        let known = self.get(more.topic).ok_or(Refusal::UnknownTopicOrPartition)?.partitions.len();
        let count = usize::try_from(more.count).ok().filter(|count| *count > known);
        let count = count.ok_or(Refusal::InvalidPartitions)?;
        self.check_room(count - known)?;
        self.edit(more.topic, |topic| {
            topic.partitions.resize(count, Partition::default());
            effects.created.push((more.topic, topic.name.clone(), more.count));
        });
        Ok(more.topic)
    }

    fn remove(&mut self, id: TopicId) -> Result<TopicId, Refusal> {
        let topic = self.by_id.remove(&id).ok_or(Refusal::UnknownTopicId)?;
        self.counts.subtract(&topic);
        self.public_ids.forget(id);
        self.by_name.remove(&topic.name);
        self.by_metric_name.remove(&metric_name(&topic.name));
        assert!(self.by_id.len() == self.by_name.len() && self.by_id.len() == self.by_metric_name.len());
        Ok(id)
    }

    /// Derives all settings again: when the defaults change, and so that replicas agree whichever build wrote their
    /// checkpoint. Returns the topics whose settings changed.
    pub(super) fn read_settings_again(&mut self, defaults: &TopicDefaults) -> Vec<TopicId> {
        let differs =
            |it: &Topic| it.settings.defaults != *defaults || settings_of(&it.configs, defaults) != it.settings;
        let changed: Vec<TopicId> = self.by_id.iter().filter(|(_, topic)| differs(topic)).map(|(id, _)| *id).collect();
        for id in &changed {
            self.edit(*id, |topic| topic.settings = settings_of(&topic.configs, defaults));
        }
        changed
    }

    /// Sets or removes a setting. Returns false if the topic does not exist.
    pub(super) fn apply_config(&mut self, id: TopicId, name: &str, value: Option<&str>) -> bool {
        self.edit(id, |topic| {
            match value {
                Some(value) => topic.configs.insert(name.to_owned(), value.to_owned()),
                None => topic.configs.remove(name),
            };
            topic.settings = settings_of(&topic.configs, &topic.settings.defaults);
        })
    }
}

pub(super) fn settings_of(configs: &BTreeMap<String, String>, defaults: &TopicDefaults) -> TopicSettings {
    // Later values replace earlier ones.
    let all = defaults.iter().flat_map(|defaults| defaults.iter()).chain(configs);
    let settings = TopicSettings::from_configs(all.map(|(name, value)| (name.as_str(), value.as_str())));
    TopicSettings { defaults: defaults.clone(), ..settings }
}

impl Machine {
    /// Creates topics, apart from those that belong to the link.
    pub(super) fn apply_create_topics(&mut self, topics: &[NewTopic], effects: &mut Effects) -> Outcome {
        let is_reserved = |new: &NewTopic| self.is_linked_topic(&new.name) && self.topics.named(&new.name).is_none();
        let reserved: Vec<bool> = topics.iter().map(is_reserved).collect();
        let others: Vec<NewTopic> = topics.iter().filter(|new| !is_reserved(new)).cloned().collect();
        let mut results = self.topics.apply_create(&others, &self.configs.topic_defaults(), effects).into_iter();
        self.follow_partitions(effects);
        self.expect_clients_of_originals(effects);
        let result = |is_reserved: bool| if is_reserved { Some(Err(Refusal::PolicyViolation)) } else { results.next() };
        Outcome::Topics(reserved.into_iter().filter_map(result).collect())
    }

    /// Recomputes the shares of deduplication keys after topics were created or got more partitions.
    pub(super) fn follow_partitions(&mut self, effects: &Effects) {
        let created = effects.created.iter().map(|(id, ..)| *id);
        let is_deduplicated =
            |id: &TopicId| self.topics.get(*id).is_some_and(|topic| topic.settings.dedupe_header.is_some());
        let created: BTreeSet<TopicId> = created.filter(is_deduplicated).collect_tree();
        if !created.is_empty() {
            self.dedupe.follow(&self.topics, &created);
        }
    }

    /// Deletes topics with their committed offsets and deduplication keys. A topic's id never returns, so from feature
    /// level 4 on the producers' sequences are left to expiry.
    pub(super) fn apply_delete_topics(&mut self, ids: &[TopicId], effects: &mut Effects) -> Outcome {
        for topic in ids.iter().filter_map(|id| self.topics.get(*id)) {
            if self.group_offsets.has_topic(topic.id) {
                self.group_offsets.numbering.note_topic_deletion(topic.id, &topic.name);
            }
        }
        let results: Vec<_> = ids.iter().map(|id| self.topics.remove(*id)).collect();
        effects.deleted.extend(results.iter().flatten());
        if !effects.deleted.is_empty() {
            let gone: BTreeSet<TopicId> = effects.deleted.iter().copied().collect_tree();
            let is_lazy = self.feature_level >= FeatureLevel::AGEING;
            if !is_lazy {
                self.producers.forget_topics(|partition| gone.contains(&partition.topic));
            }
            self.group_offsets.forget_topics(&effects.deleted, if is_lazy { DELETION_WORK_MAX } else { usize::MAX });
            self.dedupe.follow(&self.topics, &gone);
            gone.iter().for_each(|topic| self.transactions.stages.open.forget_topic(*topic));
            self.forget_mirrors(&effects.deleted);
        }
        Outcome::Topics(results)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn creating_or_growing_topics_beyond_the_partition_limit_is_refused() {
        let mut topics = Topics::default();
        let mut effects = Effects::default();
        let new = |n: u8, partitions: usize| NewTopic {
            id: TopicId([n; 16]),
            name: format!("t{n}"),
            partitions: i32::try_from(partitions).unwrap(),
            configs: Vec::new(),
        };
        // One entry with several topics, as auto-creation by Metadata proposes.
        let results = topics.apply_create(&[new(1, PARTITIONS_MAX - 3), new(2, 4), new(3, 1)], &None, &mut effects);
        assert_eq!(results, [Ok(TopicId([1; 16])), Err(Refusal::PolicyViolation), Ok(TopicId([3; 16]))]);
        let grow = |count: i32| NewPartitions { topic: TopicId([3; 16]), count };
        assert_eq!(topics.apply_grow(&[grow(4)], &mut effects), [Err(Refusal::PolicyViolation)]);
        assert_eq!(topics.apply_grow(&[grow(3)], &mut effects), [Ok(TopicId([3; 16]))]);
        assert_eq!(topics.apply_create(&[new(4, 1)], &None, &mut effects), [Err(Refusal::PolicyViolation)]);
    }
}
