//! Keeps the mirrors in step with the source's topics, their partitions and their settings.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages::DescribeConfigsRequest;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_configs_response::DescribeConfigsResult;

use super::session::Session;
use super::settings;
use super::source::{Layout, Place, Source, SourceTopic, shortened};
use crate::api::topics::fresh_topic_id;
use crate::client::{Error, text};
use crate::config::limits::TRIMS_PER_ENTRY_MAX;
use crate::state::Machine;
use crate::state::command::NewTopic;
use crate::state::link::{Link, LinkAction, LinkUpdate, SCHEMAS};
use crate::state::topics::Topic;
use crate::types::TopicPartition;
use crate::types::trees::CollectTree;

pub(super) const DENIED: &str = "the source denies it; the link's user needs Read and DescribeConfigs";
pub(super) const COPY_AGAIN: &str = "delete the mirror to copy it again";
pub(super) const CREATED_AGAIN: &str = "as if it was created again on the source; delete the mirror to copy it again";
/// The partitions that one entry stops, each with its reason.
pub(super) const STOPS_PER_ENTRY: usize = 1_000;
/// The topics of one DescribeConfigs request, and so of one entry.
const TOPICS_PER_REQUEST: usize = 100;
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
    pub deleted: BTreeSet<String>,
    /// The settings that were read and are not followed, each with the reason and its topics.
    pub settings_left: BTreeMap<(String, String), Vec<Arc<str>>>,
    /// Why some topic is missing from `partitions` for the moment.
    pub error: Option<Error>,
}

/// What is remembered between two surveys.
#[derive(Default)]
pub(super) struct Topics {
    /// Otherwise the next survey reads the settings of all topics.
    pub knows_settings: bool,
    /// The topics that were stopped, whose settings are read every time.
    stopped: BTreeSet<Arc<str>>,
}

impl Topics {
    /// Reads the source's metadata, and proposes what the mirrors lack.
    pub fn survey(&mut self, session: &Session, source: &mut Source) -> Result<Survey, Error> {
        let (machine, link) = session.read()?;
        let mirrors: Vec<_> = link.mirrors.keys().filter_map(|id| machine.topics().get(*id)).collect();
        let schemas =
            link.scope.patterns.has_schemas.then_some(SCHEMAS).filter(|it| machine.topics().named(it).is_none());
        let layout =
            source.layout(&mirrors.iter().map(|topic| topic.name.as_str()).chain(schemas).collect::<Vec<_>>())?;
        if layout.cluster_id == session.api.log.cluster_id() {
            return Err("the source is this cluster itself".into());
        }
        let mut survey = Survey::default();
        if let Some(known) = link.source_id.as_deref().filter(|known| *known != layout.cluster_id) {
            let why = format!("the source's cluster id has changed from {known} to {}", layout.cluster_id);
            survey
                .stopped
                .extend(mirrors.iter().map(|it| (it.name.as_str().into(), (it.partitions.len(), why.clone()))));
            return Ok(Survey { error: Some(why.into()), ..survey });
        }
        super::epochs::follow(session, &link, &layout)?;
        let gone = mirrors.iter().filter(|mirror| !layout.topics.contains_key(mirror.name.as_str()));
        let gone: Vec<&Topic> = gone.map(|mirror| &***mirror).collect();
        survey.deleted = gone.iter().map(|mirror| mirror.name.clone()).collect_tree();
        survey.error = stop_deleted((session, &link), (source, &layout), gone).err().map(Error::from);
        let is_due = !std::mem::replace(&mut self.knows_settings, true);
        let (mut usable, mut outdated) = (Vec::new(), Vec::new());
        for (name, topic) in layout.topics.iter().filter(|(name, _)| link.scope.has_topic(name)) {
            if survey.admit(name, topic, &machine, &link) {
                let has_all = machine.topics().named(name).is_some_and(|it| it.partitions.len() == topic.leaders.len());
                outdated.extend((is_due || !has_all || self.stopped.contains(name)).then_some((name, topic)));
                usable.push(name);
            }
        }
        for topics in outdated.chunks(TOPICS_PER_REQUEST) {
            let described = describe(source, topics);
            let is_reached = described.is_ok();
            if let Err(error) = described.and_then(|it| Ok(survey.update(session, &layout.cluster_id, topics, &it)?)) {
                self.knows_settings &= !is_due;
                survey.error.get_or_insert(error);
            }
            if !is_reached {
                break;
            }
        }
        let machine = session.api.log.state();
        for name in usable.into_iter().filter(|name| !survey.stopped.contains_key(*name)) {
            let mirror = machine.topics().named(name).filter(|mirror| machine.is_mirror(mirror.id));
            let count = mirror.map_or(0, |mirror| mirror.partitions.len());
            if count != layout.topics[name].leaders.len() {
                survey.error.get_or_insert_with(|| format!("the mirror of {name} is not complete yet").into());
            }
            let partition = |topic, partition| (TopicPartition { topic, partition }, (name.clone(), partition));
            survey.partitions.extend(mirror.iter().flat_map(|it| (0..count as i32).map(|at| partition(it.id, at))));
        }
        self.stopped = survey.stopped.keys().cloned().collect_tree();
        survey.layout = layout;
        survey.error = survey.error.take().or(survey.store_epochs(session, &machine).err().map(Error::from));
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
                self.error.get_or_insert_with(|| Error::from(error).within(format!("Metadata for {name}")));
                return false;
            }
            None if known_id.zip(topic.id).is_some_and(|(known, id)| known != id) => {
                format!("it was created again on the source; {COPY_AGAIN}")
            }
            None if topic.leaders.len() < count => format!("it has fewer partitions on the source; {COPY_AGAIN}"),
            None if known_id.is_none() && mirror.is_some_and(|mirror| has_lower_epoch(topic, mirror, machine)) => {
                format!("a leader epoch has fallen, {CREATED_AGAIN}")
            }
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
        let described: BTreeMap<&str, _> = described.iter().map(|it| (it.resource_name.as_str(), it)).collect_tree();
        for (name, topic) in topics {
            let result = described.get(&***name).ok_or_else(|| format!("DescribeConfigs has left out {name}"))?;
            let wanted = match E::try_from_code(result.error_code) {
                None => settings::follow(&machine, result, topic.factor),
                Some(E::TopicAuthorizationFailed) => Err(DENIED.to_owned()),
                Some(error) => {
                    self.error.get_or_insert_with(|| Error::from(error).within(format!("DescribeConfigs for {name}")));
                    continue;
                }
            };
            let wanted = wanted.and_then(|settings::Followed { configs, is_changed, left }| {
                left.into_iter().for_each(|it| self.settings_left.entry(it).or_default().push(Arc::clone(name)));
                let (existing, count) = (machine.topics().named(name), topic.leaders.len());
                let id = existing.map_or_else(fresh_topic_id, |mirror| mirror.id);
                let mirror = NewTopic { id, name: name.to_string(), partitions: count as i32, configs };
                check.check(&machine, &mirror)?;
                let is_current = !is_changed && existing.is_some_and(|it| it.partitions.len() == count);
                Ok((!is_current).then(|| NewTopic { id: fresh_topic_id(), ..mirror }))
            });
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

fn describe(source: &mut Source, topics: &[(&Arc<str>, &SourceTopic)]) -> Result<Vec<DescribeConfigsResult>, Error> {
    let resource = |(name, _): &(&Arc<str>, _)| {
        let resource = DescribeConfigsResource::default().with_resource_type(TOPIC).with_resource_name(text(name));
        resource.with_configuration_keys(None)
    };
    let request = DescribeConfigsRequest::default().with_resources(topics.iter().map(resource).collect());
    Ok(source.ask_any(&request, 4)?.results)
}

fn has_lower_epoch(topic: &SourceTopic, mirror: &Topic, machine: &Machine) -> bool {
    (0..).zip(&topic.epochs).any(|(partition, epoch)| {
        let known = machine.moves.link.epochs.get(&TopicPartition { topic: mirror.id, partition });
        known.is_some_and(|known| (0..*known).contains(epoch))
    })
}

/// Stops the mirrors of deleted topics that had no id, because nothing would tell a new topic from the old one. Such a
/// stop counts only once the source has the name again.
fn stop_deleted(
    (session, link): (&Session, &Link),
    (source, layout): (&mut Source, &Layout),
    mut gone: Vec<&Topic>,
) -> Result<(), String> {
    let running = |mirror: &Topic| -> Vec<TopicPartition> {
        let all = (0..mirror.partitions.len() as i32).map(|partition| TopicPartition { topic: mirror.id, partition });
        all.filter(|of| link.partitions.get(of).is_some_and(|it| it.stopped.is_none())).collect()
    };
    gone.retain(|mirror| link.mirrors.get(&mirror.id) == Some(&None) && !running(mirror).is_empty());
    if gone.is_empty() {
        return Ok(());
    }
    let other = source.second_opinion(layout, &gone.iter().map(|it| it.name.as_str()).collect::<Vec<_>>());
    if let Some(name) = other.topics.keys().next() {
        return Err(format!("the source's brokers disagree on whether {name} exists"));
    }
    let why = format!("it was deleted and created again on the source; {COPY_AGAIN}");
    let stops: Vec<_> = gone.into_iter().flat_map(running).map(|of| (of, why.clone())).collect();
    stops.chunks(STOPS_PER_ENTRY).try_for_each(|part| session.propose(LinkAction::Stop(part.to_vec())))
}
