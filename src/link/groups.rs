//! Reads the committed offsets of a cluster's groups.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages::{
    DescribeGroupsRequest, FindCoordinatorRequest, GroupId, ListGroupsRequest, OffsetFetchRequest, OffsetFetchResponse,
};

use super::source::{Layout, Place, Source, address, shortened};
use crate::client::{Client, check, text};
use crate::state::link::Scope;
use crate::types::trees::CollectTree;

/// The OffsetFetch requests that are sent before their responses are read.
const PIPELINED: usize = 50;
/// The estimated memory for the offsets of all groups.
const BYTES_MAX: usize = 128 << 20;
const OFFSET_BYTES: usize = 120;
const GROUP_BYTES: usize = 1 << 10;
/// The protocol type of a share group (KIP-932).
const SHARE: &str = "share";
const DENIED: E = E::GroupAuthorizationFailed;

/// A group of the source.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Group {
    /// The offset and the metadata of each partition.
    pub offsets: BTreeMap<Place, (i64, String)>,
    pub has_members: bool,
    /// An open transaction may still commit offsets. Known only for a group without members.
    pub is_unstable: bool,
    pub is_listed: bool,
    pub is_share: bool,
    pub is_denied: bool,
}

impl Group {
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
    ) -> Result<Groups, String> {
        let (mut groups, mut bytes_left) = (Groups::new(), BYTES_MAX);
        let mut by_coordinator = BTreeMap::<String, BTreeSet<String>>::new();
        for broker in layout.brokers.values() {
            let is_wanted = |name: &str, is_share: bool| !is_share && scope.has_group(name);
            for (name, listed) in self.with(broker, |client| list(client, is_wanted))? {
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
            Some((name, _)) => Err(format!("OffsetFetch for the group {:?}: {DENIED:?}", shortened(name))),
            None => Ok(groups),
        }
    }

    /// Returns the share groups, and the groups outside the scope that are denied or have offsets in its topics.
    pub(super) fn other_groups(&mut self, layout: &Layout, scope: &Scope) -> Result<Groups, String> {
        let (mut found, mut bytes_left) = (Groups::new(), BYTES_MAX);
        for broker in layout.brokers.values() {
            let listed =
                self.with(broker, |client| list(client, |name, is_share| is_share || !scope.has_group(name)))?;
            for part in listed.chunks(PIPELINED) {
                let (mut groups, mut left) = (part.iter().cloned().collect_tree(), bytes_left);
                let names: Vec<String> = part.iter().filter(|it| !it.1.is_share).map(|it| it.0.clone()).collect();
                self.with(broker, |client| fetch_offsets(client, &names, &mut groups, &mut left))?;
                for (name, mut group) in groups {
                    group.offsets.retain(|(topic, _), _| layout.topics.contains_key(topic) && scope.has_topic(topic));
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

    /// Returns whether the user may not describe a group. Any broker checks that, before it looks for the group.
    pub(super) fn denies_group(&mut self, name: &str) -> Result<bool, String> {
        let request = OffsetFetchRequest::default().with_group_id(GroupId(text(name))).with_topics(None);
        Ok(self.ask_any(&request, 7)?.error_code == DENIED.code())
    }
}

/// Lists the groups of one broker, without their offsets. `is_wanted` gets the name, and whether it is a share group.
fn list(client: &mut Client, is_wanted: impl Fn(&str, bool) -> bool) -> Result<Vec<(String, Group)>, String> {
    let mut response = client.request(&ListGroupsRequest::default(), 4)?;
    check(response.error_code, Some(&format!("ListGroups at {}", client.address())))?;
    response.groups.retain(|it| is_wanted(&it.group_id, &*it.protocol_type == SHARE));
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

fn charge(left: usize, bytes: usize) -> Result<usize, String> {
    left.checked_sub(bytes).ok_or_else(|| format!("the groups' offsets take more than {} MiB", BYTES_MAX >> 20))
}

fn fetch_offsets(client: &mut Client, names: &[String], groups: &mut Groups, left: &mut usize) -> Result<(), String> {
    let request = |name: &str, is_stable| {
        OffsetFetchRequest::default()
            .with_group_id(GroupId(text(name)))
            .with_topics(None)
            .with_require_stable(is_stable)
    };
    // A running transactional worker nearly always has pending offsets. It blocks a promotion anyway.
    let sent = names.iter().map(|name| client.send(&request(name, !groups[name].has_members), 7));
    let mut unstable = Vec::new();
    for (name, sent) in names.iter().zip(sent.collect::<Result<Vec<_>, _>>()?) {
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

fn offsets_in(
    response: &OffsetFetchResponse,
    group: &str,
    left: &mut usize,
) -> Result<BTreeMap<Place, (i64, String)>, String> {
    let check = |code: i16| match E::try_from_code(code) {
        None | Some(E::GroupIdNotFound | E::UnknownTopicOrPartition) => Ok(()),
        Some(error) => Err(format!("OffsetFetch for the group {:?}: {error:?}", shortened(group))),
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
