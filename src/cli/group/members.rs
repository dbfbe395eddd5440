//! The members of a consumer group and what they read, whichever protocol the group uses.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Buf, Bytes};
use kafka_protocol::messages::{
    ConsumerGroupDescribeRequest, ConsumerProtocolAssignment, DescribeGroupsRequest, GroupId,
};
use kafka_protocol::protocol::{Decodable, StrBytes};

use crate::cli::client::{Client, check, text};

#[derive(Default)]
pub(in crate::cli) struct Member {
    pub id: String,
    pub instance_id: Option<String>,
    pub client_id: String,
    pub host: String,
}

#[derive(Default)]
pub(in crate::cli) struct Members {
    pub state: String,
    pub assignor: String,
    pub all: Vec<Member>,
    /// The index in `all` for each assigned partition.
    pub owners: BTreeMap<(String, i32), usize>,
    pub subscribed: BTreeSet<String>,
}

impl Member {
    pub fn new(names: [&StrBytes; 3], instance_id: Option<&StrBytes>) -> Self {
        let [id, client_id, host] = names.map(|name| name.to_string());
        Self { id, instance_id: instance_id.map(|id| id.to_string()), client_id, host }
    }
}

impl Members {
    pub fn fetch(client: &mut Client, name: &str) -> Result<Self, String> {
        let (mut all, mut owners, mut subscribed) = (Vec::<Member>::new(), BTreeMap::new(), BTreeSet::new());
        let newer = ConsumerGroupDescribeRequest::default().with_group_ids(vec![GroupId(text(name))]);
        if let Some(group) = client.request(&newer, 0)?.groups.pop().filter(|group| group.error_code == 0) {
            for it in &group.members {
                for topic in &it.assignment.topic_partitions {
                    owners.extend(topic.partitions.iter().map(|at| ((topic.topic_name.to_string(), *at), all.len())));
                }
                subscribed.extend(it.subscribed_topic_names.iter().map(|topic| topic.to_string()));
                all.push(Member::new([&it.member_id, &it.client_id, &it.client_host], it.instance_id.as_ref()));
            }
            let (state, assignor) = (group.group_state.to_string(), group.assignor_name.to_string());
            return Ok(Self { state, assignor, all, owners, subscribed });
        }
        let classic = DescribeGroupsRequest::default().with_groups(vec![GroupId(text(name))]);
        let group = client.request(&classic, 5)?.groups.pop().ok_or("the answer names no group")?;
        check(group.error_code, group.error_message.as_deref())?;
        for it in &group.members {
            if group.protocol_type.as_str() == "consumer" {
                owners.extend(assignment(it.member_assignment.clone()).into_iter().map(|place| (place, all.len())));
                subscribed.extend(subscription(&it.member_metadata).unwrap_or_default());
            }
            all.push(Member::new([&it.member_id, &it.client_id, &it.client_host], it.group_instance_id.as_ref()));
        }
        let (state, assignor) = (group.group_state.to_string(), group.protocol_data.to_string());
        Ok(Self { state, assignor, all, owners, subscribed })
    }

    pub fn owner(&self, place: &(String, i32)) -> Option<&Member> {
        self.all.get(*self.owners.get(place)?)
    }
}

/// Decodes the topics with which every version of a classic member's subscription begins.
fn subscription(mut bytes: &[u8]) -> Option<Vec<String>> {
    let (_version, mut topics) = (bytes.try_get_i16().ok()?, Vec::new());
    for _ in 0..bytes.try_get_i32().ok()? {
        let length = usize::from(bytes.try_get_u16().ok()?);
        let (name, rest) = bytes.split_at_checked(length)?;
        topics.push(std::str::from_utf8(name).ok()?.to_owned());
        bytes = rest;
    }
    Some(topics)
}

/// Decodes a classic member's assignment. Returns nothing if it is not in the `consumer` protocol's format.
fn assignment(mut bytes: Bytes) -> Vec<(String, i32)> {
    let Ok(version) = bytes.try_get_i16() else { return Vec::new() };
    let Ok(assigned) = ConsumerProtocolAssignment::decode(&mut bytes, version.clamp(0, 3)) else { return Vec::new() };
    let of = |topic: &kafka_protocol::messages::consumer_protocol_assignment::TopicPartition| {
        topic.partitions.iter().map(|partition| (topic.topic.to_string(), *partition)).collect::<Vec<_>>()
    };
    assigned.assigned_partitions.iter().flat_map(of).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cli_decodes_a_member_assignment_and_treats_a_malformed_one_as_empty() {
        assert!(assignment(Bytes::new()).is_empty());
        assert!(assignment(Bytes::from_static(&[0, 1, 255, 255, 255, 255])).is_empty());
        // Version 0, one topic "t" with partitions 3 and 4, no user data.
        let one = [&[0, 0, 0, 0, 0, 1, 0, 1, b't', 0, 0, 0, 2, 0, 0, 0, 3, 0, 0, 0, 4][..], &[255; 4]].concat();
        assert_eq!(assignment(one.into()), [("t".to_owned(), 3), ("t".to_owned(), 4)]);
    }
}
