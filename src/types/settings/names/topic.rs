//! The topic settings of Kafka 3, Kafka 4 and Redpanda that are not in `TOPIC_SETTINGS`.

use super::Meaning::{Alias, Holds, Needs};
use super::{OFF, Row};

const NO_TIERS: &str = "there is no tiered storage, so all records stay on the nodes' disks";

/// What each of those names means.
pub(crate) const TOPIC_NAMES: &[Row] = &[
    ("internal.segment.bytes", Alias("segment.bytes")),
    ("flush.bytes write.caching", Holds("every acknowledged write is already on disk")),
    ("replication.factor", Holds("every node stores every topic")),
    (
        "message.format.version message.downconversion.enable",
        Holds("records are stored and served in format 2, and never converted"),
    ),
    ("compaction.strategy", Needs("offset", "compaction keeps the record with the highest offset")),
    ("errors.deadletterqueue.group.enable", Holds("there are no share groups")),
    ("redpanda.leaders.preference", Holds("one node leads every partition")),
    (
        "redpanda.remote.recovery redpanda.remote.readreplica redpanda.cloud_topic.enabled",
        Needs(OFF, "a topic cannot be read from Redpanda's object storage"),
    ),
    (
        "remote.copy.lag.bytes remote.copy.lag.ms remote.log.copy.disable remote.log.delete.on.disable
         redpanda.remote.read redpanda.remote.write redpanda.remote.delete redpanda.remote.allowgaps
         redpanda.storage.mode redpanda.storage.mode.impl retention.local.target.bytes retention.local.target.ms
         initial.retention.local.target.bytes initial.retention.local.target.ms",
        Holds(NO_TIERS),
    ),
    (
        "redpanda.key.schema.id.validation redpanda.value.schema.id.validation confluent.key.schema.validation
         confluent.value.schema.validation",
        Needs(OFF, "there is no schema registry to validate records against"),
    ),
    (
        "redpanda.key.subject.name.strategy redpanda.value.subject.name.strategy confluent.key.subject.name.strategy
         confluent.value.subject.name.strategy redpanda.schema.registry.context",
        Holds("it applies only to schema validation, which is off"),
    ),
    ("redpanda.iceberg.mode", Needs(OFF, "topics are not written to Iceberg tables")),
    (
        "redpanda.iceberg.* iceberg_rest_catalog_credentials_source",
        Holds("it applies only to Iceberg topics, and there are none"),
    ),
    ("redpanda.virtual.cluster.id", Holds("it is stored as a label")),
];
