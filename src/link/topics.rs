//! Keeps the mirrors in step with the source's topics, their partitions and their settings.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages::DescribeConfigsRequest;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_configs_response::DescribeConfigsResult;

use super::session::Session;
use super::source::{Layout, Place, Source, SourceTopic, shortened};
use crate::api::MirrorCheck;
use crate::api::topics::fresh_topic_id;
use crate::client::text;
use crate::config::limits::TRIMS_PER_ENTRY_MAX;
use crate::state::Machine;
use crate::state::command::NewTopic;
use crate::state::link::{COPIED_SETTINGS, Link, LinkAction, LinkUpdate, SCHEMAS};
use crate::types::TopicPartition;

pub(super) const DENIED: &str = "the source denies it; the link's user needs Read and DescribeConfigs";
pub(super) const COPY_AGAIN: &str = "delete the mirror to copy it again";
/// How often the settings of existing mirrors are read.
const SETTINGS_EVERY: Duration = Duration::from_secs(10);
/// The topics of one DescribeConfigs request, and so of one entry.
const TOPICS_PER_REQUEST: usize = 500;
/// Kafka's `ConfigResource.Type.TOPIC`.
const TOPIC: i8 = 2;

/// The source's topics as far as the link follows them.
#[derive(Debug, Default)]
pub(super) struct Survey {
    pub layout: Layout,
    /// The partitions to copy.
    pub partitions: BTreeMap<TopicPartition, Place>,
    /// The topics that cannot be copied now, each with its number of partitions and the reason.
    pub stopped: BTreeMap<Arc<str>, (usize, String)>,
    /// The mirrors whose topics the source no longer has.
    pub deleted: Vec<String>,
    /// Why some topic is missing from `partitions` for the moment.
    pub error: Option<String>,
}

/// What is remembered between two surveys.
#[derive(Default)]
pub(super) struct Topics {
    described: Option<Instant>,
    /// The topics that were stopped, whose settings are read every time.
    stopped: BTreeSet<Arc<str>>,
}

impl Topics {
    /// Reads the source's metadata, and proposes what the mirrors lack.
    pub fn survey(&mut self, session: &Session, source: &mut Source) -> Result<Survey, String> {
        let (machine, link) = session.read()?;
        let mirrors: Vec<_> = link.mirrors.keys().filter_map(|id| machine.topics().get(*id)).collect();
        let schemas =
            link.scope.patterns.has_schemas.then_some(SCHEMAS).filter(|it| machine.topics().named(it).is_none());
        let layout =
            source.layout(&mirrors.iter().map(|topic| topic.name.as_str()).chain(schemas).collect::<Vec<_>>())?;
        if layout.cluster_id == session.api.log.cluster_id() {
            return Err("the source is this cluster itself".to_owned());
        }
        let mut survey = Survey::default();
        if let Some(known) = link.source_id.as_deref().filter(|known| *known != layout.cluster_id) {
            let why = format!("the source's cluster id has changed from {known} to {}", layout.cluster_id);
            survey
                .stopped
                .extend(mirrors.iter().map(|it| (it.name.as_str().into(), (it.partitions.len(), why.clone()))));
            return Ok(Survey { error: Some(why), ..survey });
        }
        let gone = mirrors.iter().filter(|mirror| !layout.topics.contains_key(mirror.name.as_str()));
        survey.deleted = gone.map(|mirror| mirror.name.clone()).collect();
        let is_due = self.described.is_none_or(|at| at.elapsed() >= SETTINGS_EVERY);
        let (mut usable, mut outdated) = (Vec::new(), Vec::new());
        for (name, topic) in layout.topics.iter().filter(|(name, _)| link.scope.has_topic(name)) {
            if survey.admit(name, topic, &machine, &link) {
                let has_all = machine.topics().named(name).is_some_and(|it| it.partitions.len() == topic.leaders.len());
                outdated.extend((is_due || !has_all || self.stopped.contains(name)).then_some((name, topic)));
                usable.push(name);
            }
        }
        let updated = outdated.chunks(TOPICS_PER_REQUEST).try_for_each(|topics| {
            let described = describe(source, topics)?;
            survey.update(session, &layout.cluster_id, topics, &described)
        });
        if is_due && updated.is_ok() {
            self.described = Some(Instant::now());
        }
        survey.error = survey.error.take().or(updated.err());
        let machine = session.api.log.read(Machine::clone);
        for name in usable.into_iter().filter(|name| !survey.stopped.contains_key(*name)) {
            let mirror = machine.topics().named(name).filter(|mirror| machine.is_mirror(mirror.id));
            let count = mirror.map_or(0, |mirror| mirror.partitions.len());
            if count != layout.topics[name].leaders.len() {
                survey.error.get_or_insert_with(|| format!("the mirror of {name} is not complete yet"));
            }
            let partition = |topic, partition| (TopicPartition { topic, partition }, (name.clone(), partition));
            survey.partitions.extend(mirror.iter().flat_map(|it| (0..count as i32).map(|at| partition(it.id, at))));
        }
        self.stopped = survey.stopped.keys().cloned().collect();
        survey.layout = layout;
        survey.error = survey.error.take().or(survey.store_epochs(session, &machine).err());
        Ok(survey)
    }
}

impl Survey {
    /// Stores the source's leader epochs where they have risen.
    fn store_epochs(&self, session: &Session, machine: &Machine) -> Result<(), String> {
        let risen = self.partitions.iter().filter_map(|(of, (topic, partition))| {
            let epoch = *self.layout.topics[topic].epochs.get(usize::try_from(*partition).ok()?)?;
            (epoch > machine.moves.link.epochs.get(of).copied().unwrap_or(0)).then_some((*of, epoch))
        });
        let risen: Vec<_> = risen.collect();
        risen.chunks(TRIMS_PER_ENTRY_MAX).try_for_each(|part| session.update(LinkUpdate::Epochs(part.to_vec())))
    }

    /// Returns whether a topic's metadata allows copying it, and otherwise notes why not.
    fn admit(&mut self, name: &Arc<str>, topic: &SourceTopic, machine: &Machine, link: &Link) -> bool {
        let mirror = machine.topics().named(name);
        let count = mirror.map_or(0, |mirror| mirror.partitions.len());
        let known_id = mirror.and_then(|mirror| *link.mirrors.get(&mirror.id)?);
        let why = match topic.error {
            Some(E::TopicAuthorizationFailed) if &**name == SCHEMAS => {
                format!("{DENIED}; or create the link with --no-schemas")
            }
            Some(E::TopicAuthorizationFailed) => DENIED.to_owned(),
            Some(error) => {
                self.error.get_or_insert_with(|| format!("Metadata for {name}: {error:?}"));
                return false;
            }
            None if known_id.zip(topic.id).is_some_and(|(known, id)| known != id) => {
                format!("it was created again on the source; {COPY_AGAIN}")
            }
            None if topic.leaders.len() < count => format!("it has fewer partitions on the source; {COPY_AGAIN}"),
            None => return true,
        };
        self.stopped.insert(name.clone(), (count.max(topic.leaders.len()), why));
        false
    }

    /// Proposes the mirrors that are missing or differ from their topics.
    fn update(
        &mut self,
        session: &Session,
        source_id: &str,
        topics: &[(&Arc<str>, &SourceTopic)],
        described: &[DescribeConfigsResult],
    ) -> Result<(), String> {
        let (machine, mut check, mut mirrors) = (session.read()?.0, session.api.mirror_check(), Vec::new());
        let described: BTreeMap<&str, _> = described.iter().map(|it| (it.resource_name.as_str(), it)).collect();
        for (name, topic) in topics {
            let result = described.get(&***name).ok_or_else(|| format!("DescribeConfigs has left out {name}"))?;
            let wanted = match E::try_from_code(result.error_code) {
                None => wanted_mirror(&machine, &mut check, topic, result),
                Some(E::TopicAuthorizationFailed) => Err(DENIED.to_owned()),
                Some(error) => {
                    self.error.get_or_insert_with(|| format!("DescribeConfigs for {name}: {error:?}"));
                    continue;
                }
            };
            match wanted {
                Ok(mirror) => mirrors.extend(mirror.map(|mirror| (mirror, topic.id))),
                Err(why) => _ = self.stopped.insert(Arc::clone(name), (topic.leaders.len(), shortened(&why))),
            }
        }
        match mirrors.is_empty() {
            true => Ok(()),
            false => session.propose(LinkAction::Topics { source_id: source_id.to_owned(), mirrors }),
        }
    }
}

fn describe(source: &mut Source, topics: &[(&Arc<str>, &SourceTopic)]) -> Result<Vec<DescribeConfigsResult>, String> {
    let resource = |(name, _): &(&Arc<str>, _)| {
        let resource = DescribeConfigsResource::default().with_resource_type(TOPIC).with_resource_name(text(name));
        resource.with_configuration_keys(Some(COPIED_SETTINGS.map(text).into()))
    };
    let request = DescribeConfigsRequest::default().with_resources(topics.iter().map(resource).collect());
    Ok(source.ask_any(&request, 4)?.results)
}

/// Returns the mirror as it must be, unless it is so already.
fn wanted_mirror(
    machine: &Machine,
    check: &mut MirrorCheck,
    topic: &SourceTopic,
    described: &DescribeConfigsResult,
) -> Result<Option<NewTopic>, String> {
    let copied = |name: &str| {
        let value = described.configs.iter().find(|it| it.name.as_str() == name)?.value.as_deref()?;
        // Redpanda has -1 for tombstones that stay for ever.
        let is_unlimited = name == "delete.retention.ms" && value.starts_with('-');
        Some((name.to_owned(), if is_unlimited { i64::MAX.to_string() } else { value.to_owned() }))
    };
    let existing = machine.topics().named(&described.resource_name);
    let mut mirror = NewTopic {
        id: existing.map_or_else(fresh_topic_id, |mirror| mirror.id),
        name: described.resource_name.to_string(),
        partitions: topic.leaders.len() as i32,
        configs: COPIED_SETTINGS.into_iter().filter_map(copied).collect(),
    };
    check.check(machine, &mut mirror)?;
    let is_current = existing.is_some_and(|known| {
        let is_same = |(name, value): &(String, String)| known.configs.get(name) == Some(value);
        known.partitions.len() == topic.leaders.len() && mirror.configs.iter().all(is_same)
    });
    Ok((!is_current).then(|| NewTopic { id: fresh_topic_id(), ..mirror }))
}
