//! The table of broker settings, sorted by name.
//!
//! It omits Kafka's settings for controllers, threads, purgatories, plugins and unsupported security features.
//! Everything that `--set` accepts is listed. Ranges are Kafka's; `config::settings` has those of Katomic's own
//! settings.

mod own;

use super::SettingType::{Boolean, Double, Int, List, Long, String};
use super::Valid::{Any, AtLeast, Between, OneOf, Ratio};
use super::{Setting, SettingType, Valid};
use own::OWN;

const fn setting(
    name: &'static str,
    kind: SettingType,
    default: Option<&'static str>,
    valid: Valid,
    documentation: &'static str,
) -> Setting {
    Setting { name, kind, default, valid, broker_name: None, documentation }
}

/// All broker settings.
pub const BROKER_SETTINGS: &[Setting] = &{
    let mut all = [OWN[0]; UP_TO_K.len() + OWN.len() + FROM_L.len()];
    let (first, rest) = all.split_at_mut(UP_TO_K.len());
    let (middle, last) = rest.split_at_mut(OWN.len());
    first.copy_from_slice(UP_TO_K);
    middle.copy_from_slice(OWN);
    last.copy_from_slice(FROM_L);
    all
};

const UP_TO_K: &[Setting] = &[
    setting(
        "auto.create.topics.enable",
        Boolean,
        Some("true"),
        Any,
        "Whether asking for an unknown topic may create it.",
    ),
    setting("broker.id", Int, Some("-1"), Any, "This node's id."),
    setting("broker.rack", String, None, Any, "This node's rack."),
    setting(
        "compression.gzip.level",
        Int,
        Some("-1"),
        Between(-1, 9),
        "Level of gzip where the broker compresses; -1 is the library's default.",
    ),
    setting("compression.lz4.level", Int, Some("9"), Between(1, 17), "Level of lz4 where the broker compresses."),
    setting(
        "compression.type",
        String,
        Some("producer"),
        OneOf(&["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"]),
        "Codec of stored batches; `producer` keeps each as it was sent.",
    ),
    setting(
        "compression.zstd.level",
        Int,
        Some("3"),
        Between(-131_072, 22),
        "Level of zstd where the broker compresses.",
    ),
    setting("connections.max.idle.ms", Long, Some("600000"), Any, "Idle time after which a connection is closed."),
    setting(
        "default.replication.factor",
        Int,
        Some("1"),
        AtLeast(1),
        "Replicas of a topic created without a number; in fact all nodes have all.",
    ),
    setting("delete.topic.enable", Boolean, Some("true"), Any, "Whether topics can be deleted."),
    setting("fetch.max.bytes", Int, Some("57671680"), AtLeast(1024), "Greatest answer to one fetch."),
    setting(
        "group.consumer.heartbeat.interval.ms",
        Int,
        Some("5000"),
        AtLeast(1),
        "How often members of the consumer protocol are to send a heartbeat.",
    ),
    setting(
        "group.consumer.max.size",
        Int,
        Some("100000"),
        AtLeast(1),
        "Greatest number of members of a group of the consumer protocol.",
    ),
    setting(
        "group.consumer.session.timeout.ms",
        Int,
        Some("45000"),
        AtLeast(1),
        "Session timeout of members of the consumer protocol.",
    ),
    setting(
        "group.initial.rebalance.delay.ms",
        Int,
        Some("3000"),
        AtLeast(0),
        "How long a new group waits for more members.",
    ),
    setting("group.max.session.timeout.ms", Int, Some("1800000"), Any, "Greatest session timeout of a member."),
    setting("group.max.size", Int, Some("100000"), AtLeast(1), "Greatest number of members of a group."),
    setting("group.min.session.timeout.ms", Int, Some("6000"), Any, "Least session timeout of a member."),
];

const FROM_L: &[Setting] = &[
    setting(
        "log.cleaner.backoff.ms",
        Long,
        Some("15000"),
        AtLeast(0),
        "How often the leader looks whether compaction is worth it.",
    ),
    setting(
        "log.cleaner.delete.retention.ms",
        Long,
        Some("86400000"),
        AtLeast(0),
        "How long compaction keeps tombstones.",
    ),
    setting(
        "log.cleaner.max.compaction.lag.ms",
        Long,
        Some("9223372036854775807"),
        AtLeast(1),
        "Longest time a record may stay uncompacted.",
    ),
    setting(
        "log.cleaner.min.cleanable.ratio",
        Double,
        Some("0.5"),
        Ratio,
        "Share of uncompacted bytes from which compaction is worth it.",
    ),
    setting(
        "log.cleaner.min.compaction.lag.ms",
        Long,
        Some("0"),
        AtLeast(0),
        "Shortest time a record stays uncompacted.",
    ),
    setting(
        "log.cleanup.policy",
        List,
        Some("delete"),
        OneOf(&["compact", "delete"]),
        "What happens to old records: delete them, compact them by key, or both.",
    ),
    setting(
        "log.flush.interval.messages",
        Long,
        Some("9223372036854775807"),
        AtLeast(1),
        "Accepted. Every acknowledged write is already on disk.",
    ),
    setting(
        "log.index.interval.bytes",
        Int,
        Some("4096"),
        AtLeast(0),
        "Accepted. 4096 bytes of records lie between two entries of a segment's index.",
    ),
    setting("log.index.size.max.bytes", Int, Some("10485760"), AtLeast(4), "Greatest size of a segment's index."),
    setting(
        "log.local.retention.bytes",
        Long,
        Some("-2"),
        AtLeast(-2),
        "Bytes of a tiered partition above which archived segments leave the disk; -1 is unlimited, -2 not set.",
    ),
    setting(
        "log.local.retention.ms",
        Long,
        Some("-2"),
        AtLeast(-2),
        "Age above which a tiered topic's archived segments leave the disk; -1 is unlimited, -2 not set.",
    ),
    setting(
        "log.message.timestamp.after.max.ms",
        Long,
        Some("3600000"),
        AtLeast(0),
        "How far a record's time may lie ahead of the broker's.",
    ),
    setting(
        "log.message.timestamp.before.max.ms",
        Long,
        Some("9223372036854775807"),
        AtLeast(0),
        "How far a record's time may lie behind the broker's.",
    ),
    setting("log.message.timestamp.difference.max.ms", Long, None, AtLeast(0), "Kafka 3's name for both limits."),
    setting(
        "log.message.timestamp.type",
        String,
        Some("CreateTime"),
        OneOf(&["CreateTime", "LogAppendTime"]),
        "Whose time a record carries: its producer's or the broker's.",
    ),
    setting(
        "log.preallocate",
        Boolean,
        Some("false"),
        Any,
        "Accepted. Segments are not acknowledged from, so they are not preallocated.",
    ),
    setting(
        "log.retention.bytes",
        Long,
        Some("-1"),
        Any,
        "Bytes of a partition above which its oldest segments are deleted; -1 is unlimited.",
    ),
    setting(
        "log.retention.check.interval.ms",
        Long,
        Some("300000"),
        AtLeast(1),
        "How often the leader looks for segments that are no longer kept.",
    ),
    setting(
        "log.retention.hours",
        Int,
        Some("168"),
        Any,
        "Age in hours above which segments are deleted, where no finer setting is given.",
    ),
    setting("log.retention.minutes", Int, None, Any, "The same in minutes."),
    setting("log.retention.ms", Long, None, Any, "The same in milliseconds; -1 keeps segments for ever."),
    setting(
        "log.roll.hours",
        Int,
        Some("168"),
        AtLeast(1),
        "Age in hours at which a segment is closed, where no finer setting is given.",
    ),
    setting("log.roll.ms", Long, None, AtLeast(1), "Age at which a segment is closed, in milliseconds."),
    setting(
        "log.segment.bytes",
        Int,
        Some("134217728"),
        AtLeast(14),
        "Size at which a segment is closed and another begun.",
    ),
    setting(
        "log.segment.delete.delay.ms",
        Long,
        Some("60000"),
        AtLeast(0),
        "Accepted. Files go once no reader and no checkpoint names them.",
    ),
    setting("max.connections", Int, Some("10000"), AtLeast(0), "Greatest number of client connections."),
    setting(
        "max.connections.per.ip",
        Int,
        Some("2147483647"),
        AtLeast(0),
        "Greatest number of client connections from one address.",
    ),
    setting(
        "max.incremental.fetch.session.cache.slots",
        Int,
        Some("1000"),
        AtLeast(0),
        "Greatest number of fetch sessions of this node.",
    ),
    setting("message.max.bytes", Int, Some("1048588"), AtLeast(0), "Greatest record batch, header included."),
    setting(
        "min.insync.replicas",
        Int,
        Some("1"),
        AtLeast(1),
        "With fewer nodes in sync, a Produce with acks=all gets NOT_ENOUGH_REPLICAS. At most all voters are needed.",
    ),
    setting("node.id", Int, None, AtLeast(0), "This node's id."),
    setting("num.partitions", Int, Some("1"), AtLeast(1), "Partitions of a topic created without a number."),
    setting("offset.metadata.max.bytes", Int, Some("4096"), Any, "Greatest text beside a committed offset."),
    setting(
        "offsets.retention.minutes",
        Int,
        Some("10080"),
        AtLeast(1),
        "How long committed offsets of a group without members are kept.",
    ),
    setting(
        "outbox.fused.enabled",
        Boolean,
        Some("false"),
        Any,
        "Whether records of outbox workers are acknowledged early and written with their offsets.",
    ),
    setting(
        "outbox.fused.flush.ms",
        Long,
        Some("1000"),
        Any,
        "How long a worker's records wait for its commit before they are written without it.",
    ),
    setting(
        "outbox.fused.prefix",
        String,
        Some("outbox."),
        Any,
        "What the `client.id` of an outbox worker begins with.",
    ),
    setting(
        "producer.id.expiration.ms",
        Int,
        Some("86400000"),
        AtLeast(1),
        "How long the state of an idle idempotent producer is kept.",
    ),
    setting(
        "queued.max.request.bytes",
        Long,
        Some("268435456"),
        Any,
        "Greatest size of all requests that are in memory at a time.",
    ),
    setting(
        "remote.log.manager.copy.max.bytes.per.second",
        Long,
        Some("9223372036854775807"),
        AtLeast(1),
        "How fast the leader uploads segments to the store.",
    ),
    setting("remote.log.storage.system.enable", Boolean, Some("false"), Any, "Whether topics can be tiered."),
    setting(
        "replica.lag.time.max.ms",
        Long,
        Some("30000"),
        Any,
        "Accepted. A node that lags is not waited for once a majority has a write.",
    ),
    setting(
        "replica.selector.class",
        String,
        Some("org.apache.kafka.common.replica.LeaderSelector"),
        OneOf(&[
            "org.apache.kafka.common.replica.LeaderSelector",
            "org.apache.kafka.common.replica.RackAwareReplicaSelector",
        ]),
        "Who serves a consumer that names its rack: the leader, or a follower in that rack.",
    ),
    setting(
        "socket.request.max.bytes",
        Int,
        Some("104857600"),
        AtLeast(1),
        "Greatest request; a larger one closes its connection.",
    ),
    setting(
        "transaction.max.timeout.ms",
        Int,
        Some("900000"),
        AtLeast(1),
        "Greatest transaction timeout a producer may ask for.",
    ),
    setting(
        "transaction.version",
        Int,
        Some("2"),
        Any,
        "2 lets clients use the protocol of KIP-890, 0 keeps them to the older one.",
    ),
    setting(
        "transactional.id.expiration.ms",
        Int,
        Some("604800000"),
        AtLeast(1),
        "How long an idle transactional id is kept.",
    ),
    setting(
        "unclean.leader.election.enable",
        Boolean,
        Some("false"),
        Any,
        "Accepted. A leader that lacks acknowledged writes cannot be elected.",
    ),
];
