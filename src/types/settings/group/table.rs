//! The table of group settings, sorted by name.

use super::{
    ACKS, BACKOFF, CONSUMER_HEARTBEAT, CONSUMER_SESSION, DEAD_LETTER_COPY, DEAD_LETTER_TOPIC, DELIVERIES, HEARTBEAT,
    ISOLATION, LOCK, LOCKS, RENEW, RESET, SESSION,
};
use crate::types::settings::SettingType::{Boolean, Int, String};
use crate::types::settings::Valid::{Any, AtLeast, Between, OneOf};
use crate::types::settings::{Setting, SettingType, Valid};

const AT_ONCE: &str = "No effect. Assignments are computed at once.";

const fn setting(
    name: &'static str,
    kind: SettingType,
    default: &'static str,
    valid: Valid,
    documentation: &'static str,
) -> Setting {
    Setting { name, kind, default: Some(default), valid, broker_name: None, documentation }
}

/// A number whose default and bounds are broker settings.
const fn bounded(name: &'static str, broker_name: &'static str, documentation: &'static str) -> Setting {
    Setting { name, kind: Int, default: None, valid: Any, broker_name: Some(broker_name), documentation }
}

/// All group settings.
pub(crate) const GROUP_SETTINGS: &[Setting] = &[
    setting("consumer.assignment.interval.ms", Int, "1000", AtLeast(0), AT_ONCE),
    setting("consumer.assignor.offload.enable", Boolean, "true", Any, AT_ONCE),
    bounded(CONSUMER_HEARTBEAT, "group.consumer.heartbeat.interval.ms", "Heartbeat interval in the consumer protocol."),
    bounded(CONSUMER_SESSION, "group.consumer.session.timeout.ms", "Session timeout in the consumer protocol."),
    setting(DEAD_LETTER_COPY, Boolean, "false", Any, "Whether a dead letter has the record's key, value and headers."),
    setting(DEAD_LETTER_TOPIC, String, "", Any, "The topic for a share group's dead letters. Empty turns them off."),
    setting(
        ACKS,
        String,
        "client",
        OneOf(&["client", "atomic"]),
        "What accepts a share group's records: its consumers, or only atomic writes.",
    ),
    setting(
        BACKOFF,
        Int,
        "0",
        Between(0, 300_000),
        "The wait after a failed delivery. It doubles each time, up to five minutes. Atomic groups default to 1000.",
    ),
    setting("share.assignment.interval.ms", Int, "1000", AtLeast(0), AT_ONCE),
    setting("share.assignor.offload.enable", Boolean, "true", Any, AT_ONCE),
    setting(
        RESET,
        String,
        "latest",
        Any,
        "Where a new queue starts: `earliest`, `latest`, or as in `by_duration:PT1H`.",
    ),
    bounded(
        DELIVERIES,
        "group.share.delivery.count.limit",
        "How often a record is delivered. A last attempt that may not have run is repeated up to ten times.",
    ),
    bounded(HEARTBEAT, "group.share.heartbeat.interval.ms", "Heartbeat interval of a share group's members."),
    setting(
        ISOLATION,
        String,
        "read_uncommitted",
        OneOf(&["read_committed", "read_uncommitted"]),
        "Whether records of open and aborted transactions are delivered. An atomic group reads only committed ones.",
    ),
    bounded(
        LOCKS,
        "group.share.partition.max.record.locks",
        "How many records of a partition may be locked, back off or wait for their dead letter.",
    ),
    bounded(LOCK, "group.share.record.lock.duration.ms", "How long a delivered record stays locked for its member."),
    setting(RENEW, Boolean, "true", Any, "Whether members may renew their locks."),
    bounded(SESSION, "group.share.session.timeout.ms", "Session timeout of a share group's members."),
];
