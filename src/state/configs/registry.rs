//! What the cluster knows of the schema registry outside its topic: which ids are taken, and whose the topic is.
//!
//! Both are hidden settings, so that earlier releases store them too. A *mark* says that a *holder* may have given the
//! ids up to a bound. The usual holder is the topic from its present log start. Its records tell which of those ids it
//! has given, so its own mark counts only once it is deleted or trimmed. A mark's key has its bound, so racing nodes
//! cannot lower one.
//!
//! A mark holds for all contexts, also those that only a lost cluster had. Only erased ids are marked by context.

use super::{Configs, LEADER_DEFAULT};
use crate::state::Machine;
use crate::state::command::{ConfigChange, ConfigResource};
use crate::state::groups::{GroupHeader, StoredGroup};
use crate::state::topics::Topic;
use crate::types::acl::REGISTRY_TOPIC;

/// Ids are marked in blocks of this size, so that few registrations need a second entry.
const BLOCK: i64 = 1_000;
/// The holder of the ids that another cluster may have given.
const GONE: &str = "gone";
/// Followed by a context's qualifier, the holder of its ids whose records are deleted.
const ERASED: &str = "erased";
/// The most contexts whose erased ids one entry marks. The next entries mark the rest.
const CONTEXTS_MAX: usize = 500;
/// An id above this is marked as half of it. One import near the last id would otherwise leave none for ever.
const BOUND_MAX: i64 = 2_000_000_000;
/// A restore skips at least as many ids as a registry can hold.
const RESTORE_STEP: i64 = 100_000;
/// The Unix time from which a restore skips one id for each second. So two restores of one backup get different ids.
const RESTORE_EPOCH_SECONDS: i64 = 1_767_225_600;

fn key(name: &str) -> String {
    format!("{LEADER_DEFAULT}registry.{name}")
}

fn change(name: &str, value: Option<String>) -> ConfigChange {
    ConfigChange { resource: ConfigResource::Broker, name: key(name), value }
}

fn holder(topic: &Topic) -> String {
    format!("{}-{}", topic.id, topic.partitions.first().map_or(0, |first| first.log_start_offset.0))
}

fn capped(bound: i64) -> i64 {
    if bound > BOUND_MAX { BOUND_MAX / 2 } else { bound }
}

impl Configs {
    /// Returns the marks whose names begin with `start`.
    fn marks(&self, start: &str) -> impl Iterator<Item = (&str, i32)> + use<'_> {
        let start = key(&format!("ids.{start}"));
        self.broker.range(start.clone()..).take_while(move |(name, _)| name.starts_with(&start)).filter_map(
            |(_, mark)| {
                let (holder, bound) = mark.rsplit_once('.')?;
                Some((holder, bound.parse().ok()?))
            },
        )
    }

    /// Returns the changes that raise a holder's mark to `bound`.
    fn raise_mark(&self, holder: &str, bound: i64) -> Vec<ConfigChange> {
        let bound = capped(bound);
        let own: Vec<i64> = self.marks(&format!("{holder}.")).map(|(_, bound)| bound.into()).collect();
        if bound <= own.iter().copied().max().unwrap_or(0) {
            return Vec::new();
        }
        let lower = own.iter().map(|lower| change(&format!("ids.{holder}.{lower}"), None));
        lower.chain([change(&format!("ids.{holder}.{bound}"), Some(format!("{holder}.{bound}")))]).collect()
    }

    /// Returns the highest schema id of all contexts that the records of the registry's topic may not show.
    pub(crate) fn schema_id_floor(&self, topic: &Topic) -> i32 {
        let own = holder(topic);
        self.marks("")
            .filter(|(of, _)| *of != own && !of.starts_with(ERASED))
            .map(|(_, bound)| bound)
            .max()
            .unwrap_or(0)
    }

    /// Returns the highest erased id of the context with this qualifier.
    pub(crate) fn erased_schema_id(&self, qualifier: &str) -> i32 {
        self.marks(&format!("{ERASED}{qualifier}.")).map(|(_, bound)| bound).max().unwrap_or(0)
    }

    /// Returns the changes that mark the ids up to each context's last, and those that have lost their records.
    pub(crate) fn mark_schema_ids<'a>(
        &self,
        topic: &Topic,
        last_ids: impl IntoIterator<Item = i32>,
        erased_ids: impl IntoIterator<Item = (&'a str, i32)>,
    ) -> Vec<ConfigChange> {
        let bound = last_ids.into_iter().map(|id| capped((i64::from(id) + BLOCK - 1) / BLOCK * BLOCK)).max();
        let mut changes = self.raise_mark(&holder(topic), bound.unwrap_or(0));
        let erased =
            erased_ids.into_iter().map(|(qualifier, id)| self.raise_mark(&format!("{ERASED}{qualifier}"), id.into()));
        changes.extend(erased.filter(|own| !own.is_empty()).take(CONTEXTS_MAX).flatten());
        changes
    }

    /// Returns the changes that skip the schema ids which another cluster may have given after this state.
    pub(crate) fn skip_schema_ids(&self, now_ms: i64) -> Vec<ConfigChange> {
        let highest = i64::from(self.marks("").map(|(_, bound)| bound).max().unwrap_or(0));
        self.raise_mark(GONE, (highest + RESTORE_STEP).max(now_ms / 1_000 - RESTORE_EPOCH_SECONDS))
    }

    /// Returns whether the built-in registry has served schemas from this topic.
    pub(crate) fn has_served(&self, topic: &Topic) -> bool {
        self.marks(&topic.id.to_string()).next().is_some()
    }

    /// Returns whether the built-in registry is this topic's only writer.
    pub(crate) fn is_claimed(&self, topic: &Topic) -> bool {
        self.get(&key("topic")) == Some(topic.id.to_string().as_str())
    }

    /// Returns whether the built-in registry has ever been the only writer of a topic.
    pub(in crate::state) fn has_claimed_any(&self) -> bool {
        self.get(&key("topic")).is_some()
    }

    /// Returns the changes that make the built-in registry the topic's only writer.
    pub(crate) fn claim_registry_topic(&self, topic: &Topic) -> Vec<ConfigChange> {
        let claim = (!self.is_claimed(topic)).then(|| change("topic", Some(topic.id.to_string())));
        // The cluster's default may change.
        let inherits =
            topic.settings.compact && !topic.settings.delete && !topic.configs.contains_key("cleanup.policy");
        let policy = inherits.then(|| ConfigChange {
            resource: ConfigResource::Topic(topic.id),
            name: "cleanup.policy".to_owned(),
            value: Some("compact".to_owned()),
        });
        claim.into_iter().chain(policy).collect()
    }
}

impl Machine {
    /// Returns the group in which an external schema registry runs.
    pub(crate) fn external_registry(&self) -> Option<&str> {
        let is_registry = |group: &StoredGroup| match &group.header {
            GroupHeader::Classic(header) => header.protocol_type.as_deref() == Some("sr") && !group.members.is_empty(),
            GroupHeader::Consumer { .. } => false,
        };
        self.groups().iter().find(|(_, group)| is_registry(group)).map(|(name, _)| &**name)
    }

    /// Returns whether the built-in registry depends on this topic. `is_served` says so before a node has marked it.
    /// While the link or a topic restore fills it, their rules guard it instead.
    pub(crate) fn holds_registry(&self, topic: &Topic, is_served: bool) -> bool {
        topic.name == REGISTRY_TOPIC
            && !(self.is_mirror(topic.id) || topic.is_being_restored())
            && (self.configs.is_claimed(topic)
                || (is_served || self.configs.has_served(topic)) && self.external_registry().is_none())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::command::Effects;
    use crate::types::TopicId;

    #[test]
    fn a_late_mark_lowers_no_floor_and_a_later_restore_skips_further() {
        let mut machine = Machine::default();
        let [old, new] = [1, 2].map(|id| Topic { id: TopicId([id; 16]), ..machine.topic_with([].into()) });
        for changes in [1_001, 7].map(|id| machine.configs.mark_schema_ids(&old, [3, id], [("", 5), (":.a.b:", 3)])) {
            machine.apply_alter_configs(&changes, &mut Effects::default());
        }
        assert_eq!([&old, &new].map(|topic| machine.configs.schema_id_floor(topic)), [0, 2_000]);
        assert_eq!(["", ":.a.b:", ":.a:"].map(|context| machine.configs.erased_schema_id(context)), [5, 3, 0]);
        assert_eq!(machine.configs.iter().count(), 0);
        for (seconds, floor) in [(0, 102_000), (900_000, 900_000), (900_060, 900_060)] {
            let changes = machine.configs.skip_schema_ids((RESTORE_EPOCH_SECONDS + seconds) * 1_000);
            let mut restored = machine.clone();
            restored.apply_alter_configs(&changes, &mut Effects::default());
            assert_eq!(restored.configs.schema_id_floor(&old), floor);
        }
    }
}
