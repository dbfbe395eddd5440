//! Reads the committed offsets of a cluster's groups.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages::{
    FindCoordinatorRequest, GroupId, ListGroupsRequest, OffsetFetchRequest, OffsetFetchResponse,
};

use super::source::{Layout, Place, Source, address, shortened};
use crate::client::{Client, check, text};
use crate::state::link::Scope;

/// The OffsetFetch requests that are sent before their responses are read.
const PIPELINED: usize = 50;
/// The estimated memory for the offsets of all groups.
const BYTES_MAX: usize = 128 << 20;
const OFFSET_BYTES: usize = 120;
const GROUP_BYTES: usize = 1 << 10;

/// A group that matches the pattern.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Group {
    /// The offset and the metadata of each partition.
    pub offsets: BTreeMap<Place, (i64, String)>,
    pub has_members: bool,
    /// An open transaction may still commit offsets. Known only for a group without members.
    pub is_unstable: bool,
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
            let response = self.with(broker, |client| client.request(&ListGroupsRequest::default(), 4))?;
            check(response.error_code, Some(&format!("ListGroups at {broker}")))?;
            for listed in response.groups.iter().filter(|group| scope.has_group(&group.group_id)) {
                bytes_left = charge(bytes_left, GROUP_BYTES + 2 * listed.group_id.len())?;
                let is_idle = ["Empty", "Dead"].iter().any(|state| listed.group_state.eq_ignore_ascii_case(state));
                groups.entry(listed.group_id.to_string()).or_default().has_members |= !is_idle;
                by_coordinator.entry(broker.clone()).or_default().insert(listed.group_id.to_string());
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
        Ok(groups)
    }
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
        } else {
            groups.entry(name.clone()).or_default().offsets = offsets_in(&response, name, left)?;
        }
    }
    for name in unstable {
        let offsets = offsets_in(&client.request(&request(name, false), 7)?, name, left)?;
        groups.insert(name.clone(), Group { offsets, has_members: false, is_unstable: true });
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
