//! The table of broker settings, sorted by name.
//!
//! It omits Kafka's settings for controllers, threads, purgatories, plugins and unsupported security features.
//! Everything that `--set` accepts is listed. Ranges are Kafka's; `config::settings` has those of Katomic's own
//! settings.

mod groups;
mod own;

use super::SettingType::{Boolean, Double, Int, List, Long, String};
use super::Valid::{Any, AtLeast, Between, OneOf, Ratio};
use super::{Setting, SettingType, Valid};
use groups::GROUPS;
use own::OWN;

pub(super) const DEAD_LETTER_PREFIX: &str = "errors.deadletterqueue.topic.name.prefix";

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
    let mut all = [OWN[0]; UP_TO_F.len() + GROUPS.len() + OWN.len() + FROM_L.len()];
    let (first, rest) = all.split_at_mut(UP_TO_F.len());
    let (groups, rest) = rest.split_at_mut(GROUPS.len());
    let (own, last) = rest.split_at_mut(OWN.len());
    first.copy_from_slice(UP_TO_F);
    groups.copy_from_slice(GROUPS);
    own.copy_from_slice(OWN);
    last.copy_from_slice(FROM_L);
    all
};

const UP_TO_F: &[Setting] = &[
    setting(
        "auto.create.topics.enable",
        Boolean,
        Some("true"),
        Any,
        "Whether a Metadata request may create an unknown topic.",
    ),
    setting("broker.id", Int, Some("-1"), Any, "This node's id."),
    setting("broker.rack", String, None, Any, "This node's rack."),
    setting(
        "compression.gzip.level",
        Int,
        Some("-1"),
        Between(-1, 9),
        "The gzip level for broker-side compression; -1 is the library's default.",
    ),
    setting("compression.lz4.level", Int, Some("9"), Between(1, 17), "The lz4 level for broker-side compression."),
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
        "The zstd level for broker-side compression.",
    ),
    setting("connections.max.idle.ms", Long, Some("600000"), Any, "Idle time after which a connection is closed."),
    setting(
        "default.replication.factor",
        Int,
        Some("1"),
        AtLeast(1),
        "The number of nodes: a topic that is created without a replication factor lists all voters.",
    ),
    setting(
        "default_leaders_preference",
        String,
        Some("none"),
        Any,
        "The racks whose nodes should lead: none, racks:A,B for any of them, or ordered_racks:A,B for the first possible.",
    ),
    setting("delete.topic.enable", Boolean, Some("true"), Any, "Whether topics can be deleted."),
    setting(DEAD_LETTER_PREFIX, String, Some("dlq."), Any, "How a dead-letter topic's name begins. Empty allows any."),
    setting("fetch.max.bytes", Int, Some("57671680"), AtLeast(1024), "Size limit of a Fetch response."),
];

const FROM_L: &[Setting] = &[
    setting(
        "log.cleaner.backoff.ms",
        Long,
        Some("15000"),
        AtLeast(0),
        "How often the leader checks for partitions to compact.",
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
        "Fraction of uncompacted bytes at which a partition is compacted.",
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
        "No effect. Every acknowledged write is already on disk.",
    ),
    setting(
        "log.index.interval.bytes",
        Int,
        Some("4096"),
        AtLeast(0),
        "No effect. 4096 bytes of records lie between two entries of a segment's index.",
    ),
    setting("log.index.size.max.bytes", Int, Some("10485760"), AtLeast(4), "Maximum size of a segment's index."),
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
        "How far a record's timestamp may be ahead of the broker's clock.",
    ),
    setting(
        "log.message.timestamp.before.max.ms",
        Long,
        Some("9223372036854775807"),
        AtLeast(0),
        "How far a record's timestamp may be behind the broker's clock.",
    ),
    setting("log.message.timestamp.difference.max.ms", Long, None, AtLeast(0), "Sets both timestamp limits."),
    setting(
        "log.message.timestamp.type",
        String,
        Some("CreateTime"),
        OneOf(&["CreateTime", "LogAppendTime"]),
        "Whether the producer or the broker sets a record's timestamp.",
    ),
    setting(
        "log.preallocate",
        Boolean,
        Some("false"),
        Any,
        "No effect. Writes are acknowledged from the Raft log, so segments are not preallocated.",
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
        "How often the leader checks for segments that retention deletes.",
    ),
    setting(
        "log.retention.hours",
        Int,
        Some("168"),
        Any,
        "Retention time in hours, unless log.retention.minutes or log.retention.ms is set.",
    ),
    setting("log.retention.minutes", Int, None, Any, "Retention time in minutes, unless log.retention.ms is set."),
    setting("log.retention.ms", Long, None, Any, "Retention time in milliseconds; -1 is unlimited."),
    setting(
        "log.roll.hours",
        Int,
        Some("168"),
        AtLeast(1),
        "Age in hours at which a segment is closed, unless log.roll.ms is set.",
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
        "No effect. A file is deleted once no reader or checkpoint refers to it.",
    ),
    setting("max.connections", Int, Some("10000"), AtLeast(0), "Maximum number of client connections."),
    setting(
        "max.connections.per.ip",
        Int,
        Some("2147483647"),
        AtLeast(0),
        "Maximum number of client connections from one address.",
    ),
    setting(
        "max.incremental.fetch.session.cache.slots",
        Int,
        Some("1000"),
        AtLeast(0),
        "Maximum number of fetch sessions of this node.",
    ),
    setting("message.max.bytes", Int, Some("1048588"), AtLeast(0), "Default size limit of a record batch."),
    setting(
        "min.insync.replicas",
        Int,
        Some("1"),
        AtLeast(1),
        "In-sync nodes below which a Produce with acks=all gets NOT_ENOUGH_REPLICAS. Capped at the number of voters.",
    ),
    setting("node.id", Int, None, AtLeast(0), "This node's id."),
    setting("num.partitions", Int, Some("1"), AtLeast(1), "Default partition count of a new topic."),
    setting("offset.metadata.max.bytes", Int, Some("4096"), Any, "Size limit of a committed offset's metadata."),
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
        "How long a fused outbox worker's records wait for its offset commit before they are written without it.",
    ),
    setting(
        "outbox.fused.prefix",
        String,
        Some("outbox."),
        Any,
        "The `client.id` prefix that identifies a fused outbox worker.",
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
        "Maximum size of all requests that are in memory at a time.",
    ),
    setting(
        "remote.log.manager.copy.max.bytes.per.second",
        Long,
        Some("9223372036854775807"),
        AtLeast(1),
        "Rate limit of the leader's segment uploads to the object store.",
    ),
    setting("remote.log.storage.system.enable", Boolean, Some("false"), Any, "Whether topics can be tiered."),
    setting(
        "replica.lag.time.max.ms",
        Long,
        Some("30000"),
        Any,
        "No effect. A node that lags is not waited for once a majority has a write.",
    ),
    setting(
        "replica.selector.class",
        String,
        Some("org.apache.kafka.common.replica.LeaderSelector"),
        OneOf(&[
            "org.apache.kafka.common.replica.LeaderSelector",
            "org.apache.kafka.common.replica.RackAwareReplicaSelector",
        ]),
        "Selects the replica for a consumer that sets client.rack: the leader, or a follower in that rack.",
    ),
    setting(
        "socket.request.max.bytes",
        Int,
        Some("104857600"),
        AtLeast(1),
        "Size limit of a request. A larger request closes its connection.",
    ),
    setting(
        "transaction.max.timeout.ms",
        Int,
        Some("900000"),
        AtLeast(1),
        "Maximum transaction timeout a producer may ask for.",
    ),
    setting(
        "transaction.version",
        Int,
        Some("2"),
        Any,
        "2 enables the transaction protocol of KIP-890; 0 restricts clients to the older one.",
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
        "No effect. A leader that lacks acknowledged writes cannot be elected.",
    ),
];
