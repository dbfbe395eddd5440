//! What the APIs of all kinds of groups share.

use std::collections::BTreeSet;

use kafka_protocol::messages::GroupId;
use kafka_protocol::messages::describe_groups_response::DescribedGroup;

use crate::api::errors::reason;

/// All operations on a group, as bits: READ, DELETE, DESCRIBE, DESCRIBE_CONFIGS and ALTER_CONFIGS.
pub const GROUP_OPERATIONS: i32 = 1 << 3 | 1 << 6 | 1 << 8 | 1 << 10 | 1 << 11;

/// Removes repeated groups and keeps the order.
pub fn each_once(groups: Vec<GroupId>) -> Vec<GroupId> {
    let mut seen = BTreeSet::new();
    groups.into_iter().filter(|group| seen.insert(group.clone())).collect()
}

/// Returns the part of DescribeGroups for a group that is refused. Version 6 adds the message.
pub(in crate::api) fn undescribed(id: GroupId, code: i16, version: i16) -> DescribedGroup {
    let message = reason(code).filter(|_| version >= 6);
    DescribedGroup::default().with_group_id(id).with_error_code(code).with_error_message(message)
}
