//! Reads the committed offsets of a cluster's groups, and the start offsets of its share groups.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_configs_response::DescribeConfigsResult;
use kafka_protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use kafka_protocol::messages::{
    ApiKey, DescribeConfigsRequest, DescribeGroupsRequest, DescribeShareGroupOffsetsRequest, FindCoordinatorRequest,
    GroupId, ListGroupsRequest, OffsetFetchRequest, OffsetFetchResponse,
};

use super::source::{Layout, Place, Source, address, shortened};
use crate::client::{Client, Error, check, text};
use crate::state::link::Scope;
use crate::types::queue_details::{QueueDetails, TAG};
use crate::types::trees::CollectTree;

/// The OffsetFetch requests that are sent before their responses are read.
pub(super) const PIPELINED: usize = 50;
/// The estimated memory for the offsets of all groups.
const BYTES_MAX: usize = 128 << 20;
const OFFSET_BYTES: usize = 120;
const GROUP_BYTES: usize = 1 << 10;
/// The protocol type of a share group (KIP-932).
const SHARE: &str = "share";
/// The resource type of a group's settings.
const GROUP: i8 = 32;
const DENIED: E = E::GroupAuthorizationFailed;

/// A group of the source.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Group {
    /// The offset and the metadata of each partition. A share group has start offsets, or −1.
    pub offsets: BTreeMap<Place, (i64, String)>,
    /// A share group's open records, where their number is known.
    pub lags: BTreeMap<Place, u64>,
    pub owed_letters: u64,
    pub has_members: bool,
    /// An open transaction may still commit offsets. Known only for a group without members.
    pub is_unstable: bool,
    pub is_listed: bool,
    pub is_share: bool,
    pub is_denied: bool,
}

impl Group {
    /// Returns what a report calls it.
    pub fn kind(&self) -> &'static str {
        if self.is_share { "share group" } else { "group" }
    }

    /// Returns whether the source has deleted the whole group.
    pub fn is_gone(&self) -> bool {
        !self.is_listed && self.offsets.is_empty()
    }
}

/// Groups by name.
pub(super) type Groups = BTreeMap<String, Group>;

impl Source {
    /// Lists the groups at every broker, and fetches the offsets of those in the scope. It asks for the `known` ones
    /// even if no broker lists them, because a denial or a move of the coordinator would hide them.
    pub(super) fn groups<'a>(
        &mut self,
        layout: &Layout,
        scope: &Scope,
        known: impl Iterator<Item = &'a str>,
    ) -> Result<Groups, Error> {
        let (mut groups, mut bytes_left) = (Groups::new(), BYTES_MAX);
        let mut by_coordinator = BTreeMap::<String, BTreeSet<String>>::new();
        for broker in layout.brokers.values() {
            for (name, listed) in self.with(broker, |client| list(client, |name| scope.has_group(name)))? {
                bytes_left = charge(bytes_left, GROUP_BYTES + 2 * name.len())?;
                groups.entry(name.clone()).and_modify(|it| it.has_members |= listed.has_members).or_insert(listed);
                by_coordinator.entry(broker.clone()).or_default().insert(name);
            }
        }
        for name in known.filter(|name| !groups.contains_key(*name)).collect::<Vec<_>>() {
            let found = self.ask_any(&FindCoordinatorRequest::default().with_key(text(name)), 3)?;
            check(found.error_code, Some(&format!("FindCoordinator for the group {:?}", shortened(name))))?;
            by_coordinator.entry(address(&found.host, found.port)).or_default().insert(name.to_owned());
            groups.insert(name.to_owned(), Group::default());
        }
        for (broker, names) in by_coordinator {
            for names in Vec::from_iter(names).chunks(PIPELINED) {
                self.with(&broker, |client| fetch_offsets(client, names, &mut groups, &mut bytes_left))?;
            }
        }
        match groups.iter().find(|(_, group)| group.is_denied) {
            Some((name, group)) => {
                let api = if group.is_share { ApiKey::DescribeShareGroupOffsets } else { ApiKey::OffsetFetch };
                Err(group_error(api, name, DENIED))
            }
            None => Ok(groups),
        }
    }

    /// Returns the groups outside the scope that are share groups, are denied, or have offsets in its topics.
    pub(super) fn other_groups(&mut self, layout: &Layout, scope: &Scope) -> Result<Groups, Error> {
        let (mut found, mut bytes_left) = (Groups::new(), BYTES_MAX);
        for broker in layout.brokers.values() {
            let listed = self.with(broker, |client| list(client, |name| !scope.has_group(name)))?;
            for part in listed.chunks(PIPELINED) {
                let (mut groups, mut left) = (part.iter().cloned().collect_tree(), bytes_left);
                let names: Vec<String> = part.iter().map(|it| it.0.clone()).collect();
                self.with(broker, |client| fetch_offsets(client, &names, &mut groups, &mut left))?;
                for (name, mut group) in groups {
                    group.offsets.retain(|(topic, _), _| layout.topics.contains_key(topic) && scope.has_topic(topic));
                    group.lags.clear();
                    group.offsets.values_mut().for_each(|(_, metadata)| *metadata = String::new());
                    if group.is_share || group.is_denied || !group.offsets.is_empty() {
                        bytes_left = charge(bytes_left, GROUP_BYTES + name.len() + OFFSET_BYTES * group.offsets.len())?;
                        found.insert(name, group);
                    }
                }
            }
        }
        Ok(found)
    }

    /// Fetches the settings of groups. Only a source with share groups has any.
    pub(super) fn group_settings(&mut self, names: &[&str]) -> Result<Vec<DescribeConfigsResult>, Error> {
        let any = DescribeConfigsResource::default().with_resource_type(GROUP).with_configuration_keys(None);
        let resources = names.iter().map(|name| any.clone().with_resource_name(text(name))).collect();
        Ok(self.ask_any(&DescribeConfigsRequest::default().with_resources(resources), 4)?.results)
    }

    /// Returns whether the user may not describe a group. Any broker checks that, before it looks for the group.
    pub(super) fn denies_group(&mut self, name: &str) -> Result<bool, Error> {
        let request = OffsetFetchRequest::default().with_group_id(GroupId(text(name))).with_topics(None);
        Ok(self.ask_any(&request, 7)?.error_code == DENIED.code())
    }
}

/// Lists the groups of one broker, without their offsets.
fn list(client: &mut Client, is_wanted: impl Fn(&str) -> bool) -> Result<Vec<(String, Group)>, Error> {
    let mut response = client.request(&ListGroupsRequest::default(), 4)?;
    check(response.error_code, Some(&format!("ListGroups at {}", client.address())))?;
    response.groups.retain(|it| is_wanted(&it.group_id));
    // Before version 4 the list has no states. A group whose state stays unknown counts as running.
    for part in response.groups.chunks_mut(PIPELINED).filter(|part| part.iter().any(|it| it.group_state.is_empty())) {
        let request = DescribeGroupsRequest::default().with_groups(part.iter().map(|it| it.group_id.clone()).collect());
        for described in client.request(&request, 4)?.groups.into_iter().filter(|it| it.error_code == 0) {
            if let Some(listed) = part.iter_mut().find(|it| it.group_id == described.group_id) {
                listed.group_state = text(&shortened(&described.group_state));
            }
        }
    }
    let groups = response.groups.iter().map(|listed| {
        let has_members = !["Empty", "Dead"].iter().any(|state| listed.group_state.eq_ignore_ascii_case(state));
        let is_share = &*listed.protocol_type == SHARE;
        (listed.group_id.to_string(), Group { has_members, is_share, is_listed: true, ..Group::default() })
    });
    Ok(groups.collect())
}

fn group_error(api: ApiKey, group: &str, code: E) -> Error {
    Error::from(code).within(format!("{api:?} for the group {:?}", shortened(group)))
}

fn charge(left: usize, bytes: usize) -> Result<usize, String> {
    left.checked_sub(bytes).ok_or_else(|| format!("the groups' offsets take more than {} MiB", BYTES_MAX >> 20))
}

fn fetch_offsets(client: &mut Client, names: &[String], groups: &mut Groups, left: &mut usize) -> Result<(), Error> {
    let (of_shares, names): (Vec<&String>, Vec<&String>) = names.iter().partition(|name| groups[*name].is_share);
    if client.serves(ApiKey::DescribeShareGroupOffsets) {
        for name in of_shares {
            fetch_queues(client, name, groups.entry(name.clone()).or_default(), left)?;
        }
    }
    let request = |name: &str, is_stable| {
        OffsetFetchRequest::default()
            .with_group_id(GroupId(text(name)))
            .with_topics(None)
            .with_require_stable(is_stable)
    };
    // A running transactional worker nearly always has pending offsets. It blocks a promotion anyway.
    let sent = names.iter().map(|name| client.send(&request(name, !groups[*name].has_members), 7));
    let mut unstable = Vec::new();
    for (name, sent) in names.iter().copied().zip(sent.collect::<Result<Vec<_>, _>>()?) {
        let response = client.receive::<OffsetFetchRequest>(sent)?;
        let of_partitions = response.topics.iter().flat_map(|topic| &topic.partitions).map(|it| it.error_code);
        if of_partitions.chain([response.error_code]).any(|code| code == E::UnstableOffsetCommit.code()) {
            unstable.push(name);
        } else if response.error_code == DENIED.code() {
            groups.entry(name.clone()).or_default().is_denied = true;
        } else {
            groups.entry(name.clone()).or_default().offsets = offsets_in(&response, name, left)?;
        }
    }
    for name in unstable {
        let offsets = offsets_in(&client.request(&request(name, false), 7)?, name, left)?;
        let group = groups.entry(name.clone()).or_default();
        (group.offsets, group.is_unstable) = (offsets, true);
    }
    Ok(())
}

fn fetch_queues(client: &mut Client, name: &str, group: &mut Group, left: &mut usize) -> Result<(), Error> {
    let asked = DescribeShareGroupOffsetsRequestGroup::default().with_group_id(GroupId(text(name))).with_topics(None);
    let request = DescribeShareGroupOffsetsRequest::default().with_groups(vec![asked]);
    // Only Katomic owes dead letters. Other brokers ignore the tagged field.
    let response = client.request(&request.with_unknown_tagged_field(TAG, Default::default()), 1)?;
    let found = response.groups.first().ok_or("the answer to DescribeShareGroupOffsets names no group")?;
    let queues =
        || found.topics.iter().flat_map(|topic| topic.partitions.iter().map(|it| (topic.topic_name.as_str(), it)));
    let code = queues().map(|(_, queue)| queue.error_code).find(|code| *code != 0).unwrap_or(found.error_code);
    match E::try_from_code(code) {
        None | Some(E::GroupIdNotFound) => {}
        Some(DENIED) => group.is_denied = true,
        Some(error) => return Err(group_error(ApiKey::DescribeShareGroupOffsets, name, error)),
    }
    for (topic, queue) in queues() {
        *left = charge(*left, topic.len() + 2 * OFFSET_BYTES)?;
        let place: Place = (topic.into(), queue.partition_index);
        // Before Kafka 4.2 a broker reports no lag.
        let lag = u64::try_from(queue.lag).ok().filter(|_| queue.start_offset >= 0);
        group.lags.extend(lag.map(|lag| (place.clone(), lag)));
        group.offsets.insert(place, (queue.start_offset, String::new()));
    }
    if code == 0 && !group.has_members {
        let details = queues().filter_map(|(_, it)| serde_json::from_slice(it.unknown_tagged_fields.get(&TAG)?).ok());
        group.owed_letters = details.map(|it: QueueDetails| it.owed).fold(0, u64::saturating_add);
    }
    Ok(())
}

fn offsets_in(
    response: &OffsetFetchResponse,
    group: &str,
    left: &mut usize,
) -> Result<BTreeMap<Place, (i64, String)>, Error> {
    let check = |code: i16| match E::try_from_code(code) {
        None | Some(E::GroupIdNotFound | E::UnknownTopicOrPartition) => Ok(()),
        Some(error) => Err(group_error(ApiKey::OffsetFetch, group, error)),
    };
    check(response.error_code)?;
    let mut offsets = BTreeMap::new();
    for topic in &response.topics {
        let name: Arc<str> = shortened(&topic.name).into();
        *left = charge(*left, name.len())?;
        for partition in &topic.partitions {
            check(partition.error_code)?;
            if partition.error_code == 0 && partition.committed_offset >= 0 {
                let metadata = partition.metadata.as_deref().unwrap_or_default().to_owned();
                *left = charge(*left, OFFSET_BYTES + metadata.len())?;
                offsets.insert((name.clone(), partition.partition_index), (partition.committed_offset, metadata));
            }
        }
    }
    Ok(offsets)
}
