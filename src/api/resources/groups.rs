//! What the APIs of all kinds of groups share.

use std::collections::BTreeSet;

use kafka_protocol::messages::GroupId;

/// All operations on a group, as bits: READ, DELETE, DESCRIBE, DESCRIBE_CONFIGS and ALTER_CONFIGS.
pub const GROUP_OPERATIONS: i32 = 1 << 3 | 1 << 6 | 1 << 8 | 1 << 10 | 1 << 11;

/// Removes repeated groups and keeps the order.
pub fn each_once(groups: Vec<GroupId>) -> Vec<GroupId> {
    let mut seen = BTreeSet::new();
    groups.into_iter().filter(|group| seen.insert(group.clone())).collect()
}
