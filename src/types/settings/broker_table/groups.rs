//! The broker settings whose names start with `group.`, sorted by name.

use super::setting;
use crate::types::settings::Valid::{Any, AtLeast, Between};
use crate::types::settings::{Setting, SettingType, Valid};

const DEFAULT: &str = "The value for share groups that set none.";
const LEAST: &str = "The least value that a group may set.";
const MOST: &str = "The greatest value that a group may set.";

const fn int(name: &'static str, default: &'static str, valid: Valid, documentation: &'static str) -> Setting {
    setting(name, SettingType::Int, Some(default), valid, documentation)
}

pub(super) const GROUPS: &[Setting] = &[
    int(
        "group.consumer.heartbeat.interval.ms",
        "5000",
        AtLeast(1),
        "Heartbeat interval of members of the consumer protocol.",
    ),
    int("group.consumer.max.heartbeat.interval.ms", "15000", AtLeast(1), MOST),
    int("group.consumer.max.session.timeout.ms", "60000", AtLeast(1), MOST),
    int(
        "group.consumer.max.size",
        "100000",
        AtLeast(1),
        "Maximum number of members of a group of the consumer protocol.",
    ),
    int("group.consumer.min.heartbeat.interval.ms", "5000", AtLeast(1), LEAST),
    int("group.consumer.min.session.timeout.ms", "45000", AtLeast(1), LEAST),
    int(
        "group.consumer.session.timeout.ms",
        "45000",
        AtLeast(1),
        "Session timeout of members of the consumer protocol.",
    ),
    int("group.initial.rebalance.delay.ms", "3000", AtLeast(0), "How long a new group waits for more members."),
    int("group.max.session.timeout.ms", "1800000", Any, "Maximum session timeout of a member."),
    int("group.max.size", "100000", AtLeast(1), "Maximum number of members of a group."),
    int("group.min.session.timeout.ms", "6000", Any, "Minimum session timeout of a member."),
    int("group.share.delivery.count.limit", "5", Between(2, 10), DEFAULT),
    int("group.share.heartbeat.interval.ms", "5000", AtLeast(1), DEFAULT),
    int("group.share.max.delivery.count.limit", "10", Between(5, 25), MOST),
    int("group.share.max.heartbeat.interval.ms", "15000", AtLeast(1), MOST),
    int("group.share.max.partition.max.record.locks", "4000", Between(2_000, 10_000), MOST),
    int("group.share.max.record.lock.duration.ms", "60000", Between(30_000, 3_600_000), MOST),
    int("group.share.max.session.timeout.ms", "60000", AtLeast(1), MOST),
    int("group.share.max.share.sessions", "2000", AtLeast(1), "Maximum number of share sessions of all groups."),
    int("group.share.max.size", "200", Between(1, 1_000), "Maximum number of members of a share group."),
    int("group.share.min.delivery.count.limit", "2", Between(2, 5), LEAST),
    int("group.share.min.heartbeat.interval.ms", "5000", AtLeast(1), LEAST),
    int("group.share.min.partition.max.record.locks", "100", Between(100, 2_000), LEAST),
    int("group.share.min.record.lock.duration.ms", "15000", Between(1_000, 30_000), LEAST),
    int("group.share.min.session.timeout.ms", "45000", AtLeast(1), LEAST),
    int("group.share.partition.max.record.locks", "2000", Between(100, 10_000), DEFAULT),
    int("group.share.record.lock.duration.ms", "30000", Between(1_000, 3_600_000), DEFAULT),
    int("group.share.session.timeout.ms", "45000", AtLeast(1), DEFAULT),
];
