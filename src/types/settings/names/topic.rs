//! The topic settings of Kafka 3, Kafka 4 and Redpanda that are not in `TOPIC_SETTINGS`.

use super::Meaning::{Alias, Holds, Needs};
use super::{OFF, Row};

const NO_LAG: &str = "a segment is uploaded as soon as it is closed";

/// What each of those names means.
pub(crate) const TOPIC_NAMES: &[Row] = &[
    ("internal.segment.bytes", Alias("segment.bytes")),
    ("flush.bytes write.caching", Holds("every acknowledged write is already on disk")),
    ("replication.factor", Holds("it changes how many replicas Metadata lists, and is not listed as a setting")),
    (
        "message.format.version message.downconversion.enable",
        Holds("records are stored and served in format 2, and never converted"),
    ),
    ("compaction.strategy", Needs("offset", "compaction keeps the record with the highest offset")),
    ("redpanda.leaders.preference", Holds("one node leads every partition, as default_leaders_preference says")),
    (
        "redpanda.remote.recovery redpanda.remote.readreplica redpanda.cloud_topic.enabled",
        Needs(OFF, "there are no read replicas and no cloud topics, and `katomic restore` recovers whole clusters"),
    ),
    ("remote.copy.lag.ms", Needs("0", NO_LAG)),
    ("remote.copy.lag.bytes", Needs("-1 0", NO_LAG)),
    ("redpanda.remote.read", Holds("archived records can always be read")),
    ("redpanda.remote.allowgaps", Holds("a segment leaves the disk only after it is archived, so there are no gaps")),
    ("redpanda.storage.mode.impl", Holds("there is one kind of tiered storage")),
    (
        "initial.retention.local.target.bytes initial.retention.local.target.ms",
        Holds("a new node copies no archived segment of a tiered topic"),
    ),
    (
        "redpanda.key.schema.id.validation redpanda.value.schema.id.validation confluent.key.schema.validation
         confluent.value.schema.validation",
        Needs(OFF, "records are not validated against the schema registry"),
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
