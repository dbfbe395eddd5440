//! Checks and applies the changes of the link, apart from copied records.

use std::sync::Arc;

use super::{Link, LinkAction, LinkChange, Mirrored, Patterns, Phase, Report, SCHEMAS, Scope};
use crate::state::command::{
    ConfigChange, ConfigResource, Effects, FeatureLevel, NewPartitions, NewTopic, Outcome, Trim,
};
use crate::state::{At, Machine};
use crate::types::{LogIndex, TopicId, TopicPartition};

impl Machine {
    /// Returns why a change would be refused, for the operator.
    pub(crate) fn check_link_change(&self, change: &LinkChange) -> Result<(), String> {
        let (id, action) = match change {
            LinkChange::Create(patterns) => return self.check_new_link(patterns),
            LinkChange::Of(id, action) => (id, action),
        };
        let link = self.link().filter(|link| link.id == *id).ok_or("the link was deleted")?;
        let refusal = match (action, link.phase) {
            (LinkAction::Delete { with_topics: true }, Phase::Promoted) => {
                "the link is promoted, so its topics are in use and stay; leave out --with-topics"
            }
            (LinkAction::Delete { with_topics: false }, Phase::Copying | Phase::Paused) => {
                "the link is not promoted; promote it to keep its topics, or delete them too with --with-topics"
            }
            (LinkAction::Delete { .. } | LinkAction::Promote { force: true }, _) => return Ok(()),
            (LinkAction::Promote { .. }, _) => match link.blockers() {
                blockers if blockers.is_empty() => return Ok(()),
                blockers => return Err(blockers.join("; ")),
            },
            (_, Phase::Promoted) => "the link is promoted",
            (LinkAction::Pause(_), _) | (_, Phase::Copying) => return Ok(()),
            (_, Phase::Paused) => "the link is paused",
        };
        Err(refusal.to_owned())
    }

    fn check_new_link(&self, patterns: &Patterns) -> Result<(), String> {
        match self.link().map(|link| link.phase) {
            Some(Phase::Promoted) => return Err("the cluster has a promoted link; delete that first".to_owned()),
            Some(_) => return Err("the cluster has a link already, and can have only one".to_owned()),
            None => {}
        }
        self.check_scope(&patterns.clone().into())
    }

    /// Refuses a scope that has one of this cluster's own topics or groups.
    pub(super) fn check_scope(&self, scope: &Scope) -> Result<(), String> {
        let own = self.topics.iter().filter(|topic| !self.is_mirror(topic.id));
        match own.map(|topic| topic.name.as_str()).find(|name| scope.has_topic(name)) {
            Some(SCHEMAS) => {
                return Err(format!("this cluster has its own {SCHEMAS}; delete that topic, or give --no-schemas"));
            }
            Some(name) => return Err(format!("the topic {name} matches the pattern and exists here already")),
            None => {}
        }
        let with_members = self.groups.iter().filter(|(_, group)| !group.members.is_empty()).map(|(name, _)| &**name);
        let mut groups = self.stored_groups().chain(with_members);
        match groups.find(|name| scope.has_group(name) && !self.is_linked_group(name)) {
            Some(name) => Err(format!("the group {name:?} matches the pattern and exists here already")),
            None => Ok(()),
        }
    }

    pub(in crate::state) fn apply_link(&mut self, at: At, change: &LinkChange, effects: &mut Effects) -> Outcome {
        let result = self.check_link_change(change).and_then(|()| match change {
            LinkChange::Create(patterns) => {
                self.link = Some(Link::new(at, patterns));
                self.await_term_above_source();
                Ok(())
            }
            LinkChange::Of(_, action) => self.apply_link_action(at, action, effects),
        });
        let topics = effects.created.iter().map(|(id, ..)| id).chain(&effects.deleted);
        Outcome::Link(result, topics.copied().collect())
    }

    fn apply_link_action(&mut self, at: At, action: &LinkAction, effects: &mut Effects) -> Result<(), String> {
        let link = self.link.as_mut().expect("the change was checked");
        match action {
            LinkAction::Pause(is_paused) => {
                link.phase = if *is_paused { Phase::Paused } else { Phase::Copying };
                link.changed_at = at.index;
            }
            LinkAction::Delete { with_topics } => {
                let mirrors: Vec<TopicId> = link.mirrors.keys().copied().filter(|_| *with_topics).collect();
                self.delete_linked_share_groups(at, |_| *with_topics);
                (self.link, self.moves.link) = Default::default();
                self.apply_delete_topics(&mirrors, effects);
            }
            LinkAction::Topics { source_id, mirrors } => {
                if **link.source_id.get_or_insert_with(|| source_id.as_str().into()) != **source_id {
                    return Err("the source's cluster id has changed".to_owned());
                }
                let results: Vec<_> =
                    mirrors.iter().map(|(new, id)| self.apply_mirror(at, new, *id, effects)).collect();
                self.follow_partitions(effects);
                return results.into_iter().collect();
            }
            LinkAction::Copy(copied) => self.apply_copy(at, copied, effects),
            LinkAction::Stop(partitions) => {
                link.changed_at = at.index;
                for (of, reason) in partitions {
                    link.change(*of, |mirrored| mirrored.stopped = Some(reason.clone()));
                }
            }
            LinkAction::Offsets(stamp, groups) => {
                for commit in groups.iter().filter(|commit| link.scope.has_group(&commit.group)) {
                    for write in commit.offsets.iter().filter(|write| link.partitions.contains_key(&write.of)) {
                        self.group_offsets.put(at.now_ms, *stamp, &commit.group, write);
                    }
                }
            }
            LinkAction::Trim(trims) => trims.iter().for_each(|trim| self.trim_mirror(*trim, effects)),
            LinkAction::CaughtUp(times) => {
                for (of, time_ms) in times {
                    link.change(*of, |mirrored| mirrored.caught_up_ms = mirrored.caught_up_ms.max(*time_ms));
                }
            }
            LinkAction::Report(report) => link.take_report(at, report),
            LinkAction::AwaitRound => link.changed_at = at.index,
            LinkAction::Promote { .. } if link.phase == Phase::Promoted => {}
            LinkAction::Promote { force } => {
                self.note_promotion(at, *force);
                self.apply_promote(at);
            }
        }
        Ok(())
    }

    /// Creates a mirror, or gives the one of this name more partitions and other settings.
    fn apply_mirror(
        &mut self,
        at: At,
        wanted: &NewTopic,
        source_id: Option<TopicId>,
        effects: &mut Effects,
    ) -> Result<(), String> {
        let existing = self.topics.named(&wanted.name);
        let (id, had) = (existing.map_or(wanted.id, |it| it.id), existing.map(|it| it.partitions.len() as i32));
        if !self.is_linked_topic(&wanted.name) || had.is_some() != self.is_mirror(id) {
            return Err(format!("{} does not belong to the link", wanted.name));
        }
        let results = match had {
            None => self.topics.apply_create(std::slice::from_ref(wanted), &self.configs.topic_defaults(), effects),
            Some(had) => {
                let change = |(name, value): &(String, String)| ConfigChange {
                    resource: ConfigResource::Topic(id),
                    name: name.clone(),
                    value: Some(value.clone()),
                };
                self.apply_alter_configs(&wanted.configs.iter().map(change).collect::<Vec<_>>(), effects);
                let more = NewPartitions { topic: id, count: wanted.partitions };
                if wanted.partitions > had { self.topics.apply_grow(&[more], effects) } else { Vec::new() }
            }
        };
        if let Some(Err(refusal)) = results.first() {
            return Err(format!(
                "the mirror of {} cannot have {} partitions: {refusal}",
                wanted.name, wanted.partitions
            ));
        }
        if had.is_none() && self.protects_moves() {
            self.topics.show_as(id, source_id);
        }
        let link = self.link.as_mut().expect("the change was checked");
        let known = link.mirrors.entry(id).or_insert(None);
        *known = known.or(source_id);
        for partition in had.unwrap_or(0)..wanted.partitions {
            let mirrored = Mirrored { created_at: at.index, ..Mirrored::default() };
            link.partitions.insert(TopicPartition { topic: id, partition }, mirrored);
        }
        link.changed_at = at.index;
        self.note_link_settings(id, &wanted.configs);
        Ok(())
    }

    pub(super) fn trim_mirror(&mut self, trim: Trim, effects: &mut Effects) {
        if self.is_mirror(trim.of.topic) {
            self.trim_copy(trim, effects);
        }
    }

    /// Follows the original's log start offset, also in a topic that is only compacted.
    pub(super) fn trim_copy(&mut self, Trim { of, to }: Trim, effects: &mut Effects) {
        if let Some(partition) = self.topics.partition_mut(of)
            && to.min(partition.next_offset) > partition.log_start_offset
        {
            partition.trim(to.min(partition.next_offset));
            effects.trimmed.push((of, partition.log_start_offset));
        }
    }

    fn apply_promote(&mut self, at: At) {
        self.expect_source_clients(at);
        let link = self.link.as_mut().expect("the change was checked");
        link.phase = Phase::Promoted;
        for of in link.partitions.keys().copied().collect::<Vec<_>>() {
            link.change(of, |mirrored| mirrored.promoted_end = self.topics.partition(of).map(|it| it.next_offset));
        }
        // The offsets' retention counts from now, because their groups could not commit before.
        match self.feature_level >= FeatureLevel::AGEING {
            true => self.groups.vacancies.note_promotion(at.now_ms, link.scope.clone()),
            false => self.group_offsets.renew(at.now_ms, |group| link.scope.has_group(group)),
        }
    }

    /// Forgets deleted mirrors. The link copies such a topic again.
    pub(in crate::state) fn forget_mirrors(&mut self, gone: &[TopicId]) {
        gone.iter().for_each(|topic| self.moves.forget(*topic));
        let Some(link) = &mut self.link else { return };
        for &topic in gone {
            if link.mirrors.remove(&topic).is_some() {
                link.changed_at = self.applied.map_or(LogIndex(0), |(index, _)| index);
                (0..)
                    .map_while(|partition| link.partitions.remove(&TopicPartition { topic, partition }))
                    .for_each(drop);
            }
        }
    }

    /// Makes a promotion wait until the offsets of a group that was deleted here are copied again.
    pub(in crate::state) fn await_offsets_of(&mut self, at: At, group: &str) {
        if let Some(link) = self.link.as_mut().filter(|link| link.scope.has_group(group)) {
            link.changed_at = at.index;
        }
    }

    /// Pauses the link of a restored cluster, which may run beside the original or long after it.
    pub(in crate::state) fn pause_link(&mut self) {
        if let Some(link) = self.link.as_mut().filter(|link| link.phase == Phase::Copying) {
            link.phase = Phase::Paused;
        }
    }
}

impl Link {
    fn new(at: At, patterns: &Patterns) -> Self {
        Self {
            id: at.index,
            created_ms: at.now_ms,
            scope: Arc::new(patterns.clone().into()),
            phase: Phase::Copying,
            source_id: None,
            mirrors: imbl::OrdMap::new(),
            partitions: imbl::OrdMap::new(),
            report: Arc::default(),
            round: None,
            last_error: None,
            missed_records: 0,
            changed_at: at.index,
        }
    }

    /// Changes a partition, unless its mirror was deleted.
    pub(super) fn change(&mut self, of: TopicPartition, change: impl FnOnce(&mut Mirrored)) {
        if let Some(mirrored) = self.partitions.get_mut(&of) {
            change(mirrored);
        }
    }

    fn take_report(&mut self, at: At, report: &Report) {
        self.round = report.round.or(self.round);
        if let Some(error) = &report.error {
            self.last_error = Some((at.now_ms, error.as_str().into()));
        }
        self.report = Arc::new(report.clone());
    }
}
