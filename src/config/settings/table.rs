//! The name, field and range of every broker setting, and constants for the names that other modules look up.

use std::ops::RangeInclusive;

use super::text::Place;
use super::text::Place::{Auto, Flag, Int, Limit, Long, OneOf, Racks, Text, Unset};
use super::{MIB, PRODUCE_VALIDATIONS, REPLICA_SELECTORS, Settings, TXN_STAGINGS, store};
use crate::types::settings::{DEFAULT_TXN_ORDER, TXN_ORDERS};

/// The setting behind `--pandaproxy-addr`.
pub(crate) const HTTP_PROXY_ADDR: &str = "katomic.http.proxy.addr";
/// The setting behind `--advertise-pandaproxy-addr`.
pub(crate) const HTTP_PROXY_ADVERTISED: &str = "katomic.http.proxy.advertised.addr";
/// Whether the status page shows records.
pub(crate) const PAGE_RECORDS: &str = "katomic.page.records";
/// The setting behind `--schema-registry-addr`.
pub(crate) const REGISTRY_ADDR: &str = "katomic.registry.addr";
/// Whether topic ACLs decide the rights in the schema registry.
pub(crate) const REGISTRY_AUTHORIZATION: &str = "katomic.registry.authorization";
/// Whether clients are kept from changing the schema registry's topic.
pub(crate) const REGISTRY_PROTECTED: &str = "katomic.registry.topic.protected";

/// The budget for the sequences of all producers.
pub(crate) const PRODUCER_BYTES_MAX: &str = "katomic.producer.state.bytes.max";
/// The budget for the number of transactional ids.
pub(crate) const TXN_IDS_MAX: &str = "katomic.txn.ids.max";

/// The limit on what a node sends.
pub(crate) const NETWORK_OUT: &str = "katomic.network.out.bytes.per.second";
/// Whether a leader with a full network link moves readers to followers.
pub(crate) const READS_SPREAD: &str = "katomic.reads.spread";

/// Whether a leader hands over by itself.
pub(crate) const HANDOVER_ENABLE: &str = "katomic.leader.handover.enable";
/// The racks whose nodes should lead. The replicated state stores it under this name of Redpanda's.
pub(crate) const LEADERS_PREFERENCE: &str = "default_leaders_preference";

pub(super) const POSITIVE_I32: RangeInclusive<i64> = 1..=i32::MAX as i64;

pub(super) const POSITIVE: RangeInclusive<i64> = 1..=i64::MAX;

/// −1 is no limit.
pub(super) const LIMIT: RangeInclusive<i64> = -1..=i64::MAX;

/// A setting's name and the accessor of its field.
pub(super) type Row = (&'static str, for<'a> fn(&'a mut Settings) -> Place<'a>);

/// Returns every setting that has a field. Reading and writing both use these rows, so they cannot drift apart.
pub(super) fn rows() -> impl Iterator<Item = &'static Row> {
    TABLE.iter().chain(store::TABLE)
}

const TABLE: &[Row] = &[
    ("auto.create.topics.enable", |s| Flag(&mut s.auto_create_topics_enable)),
    ("num.partitions", |s| Int(&mut s.num_partitions, 1..=100_000)),
    ("delete.topic.enable", |s| Flag(&mut s.delete_topic_enable)),
    ("katomic.delete.topic.protected", |s| Text(&mut s.delete_topic_protected, 0..=32_768)),
    ("transaction.max.timeout.ms", |s| Int(&mut s.transaction_max_timeout_ms, POSITIVE_I32)),
    ("transactional.id.expiration.ms", |s| Long(&mut s.transactional_id_expiration_ms, POSITIVE)),
    ("producer.id.expiration.ms", |s| Long(&mut s.producer_id_expiration_ms, POSITIVE)),
    ("offsets.retention.minutes", |s| Long(&mut s.offsets_retention_minutes, POSITIVE_I32)),
    ("offset.metadata.max.bytes", |s| Long(&mut s.offset_metadata_max_bytes, 0..=MIB)),
    ("group.min.session.timeout.ms", |s| Int(&mut s.group_min_session_timeout_ms, POSITIVE_I32)),
    ("group.max.session.timeout.ms", |s| Int(&mut s.group_max_session_timeout_ms, POSITIVE_I32)),
    ("group.initial.rebalance.delay.ms", |s| Int(&mut s.group_initial_rebalance_delay_ms, 0..=i32::MAX as i64)),
    ("group.max.size", |s| Long(&mut s.group_max_size, POSITIVE_I32)),
    ("group.consumer.session.timeout.ms", |s| Int(&mut s.group_consumer_session_timeout_ms, POSITIVE_I32)),
    ("group.consumer.heartbeat.interval.ms", |s| Int(&mut s.group_consumer_heartbeat_interval_ms, POSITIVE_I32)),
    ("group.consumer.max.size", |s| Long(&mut s.group_consumer_max_size, POSITIVE_I32)),
    ("connections.max.idle.ms", |s| Long(&mut s.connections_max_idle_ms, POSITIVE)),
    ("max.connections", |s| Long(&mut s.max_connections, POSITIVE_I32)),
    ("max.incremental.fetch.session.cache.slots", |s| {
        Int(&mut s.max_incremental_fetch_session_cache_slots, 0..=i32::MAX as i64)
    }),
    ("queued.max.request.bytes", |s| Long(&mut s.queued_max_request_bytes, 100 * MIB..=1 << 40)),
    ("katomic.txn.entry.bytes.max", |s| Long(&mut s.txn_entry_bytes_max, 1_024..=16 * MIB)),
    ("katomic.txn.staged.bytes.max", |s| Long(&mut s.txn_staged_bytes_max, MIB..=1 << 40)),
    ("katomic.txn.bytes.max", |s| Long(&mut s.txn_bytes_max, MIB..=1 << 50)),
    ("katomic.txn.principal.bytes.max", |s| Unset(&mut s.txn_principal_bytes_max, 1_024..=1 << 50)),
    ("katomic.txn.staging", |s| OneOf(&mut s.txn_staging, TXN_STAGINGS)),
    ("katomic.txn.logged.id.prefixes", |s| Text(&mut s.txn_logged_id_prefixes, 0..=32_768)),
    ("katomic.wal.file.bytes", |s| Long(&mut s.wal_file_bytes, 4 * MIB..=16_384 * MIB)),
    ("katomic.log.cache.bytes", |s| Long(&mut s.log_cache_bytes, MIB..=1 << 40)),
    ("katomic.segment.write.once", |s| Flag(&mut s.segment_write_once)),
    ("katomic.segment.tail.bytes", |s| Long(&mut s.segment_tail_bytes, MIB..=1 << 40)),
    ("katomic.segment.unwritten.bytes.max", |s| Long(&mut s.segment_unwritten_bytes_max, MIB..=1 << 40)),
    ("katomic.segment.open.files.max", |s| Long(&mut s.segment_open_files_max, 16..=1_000_000)),
    ("katomic.disk.free.bytes.min", |s| Long(&mut s.disk_free_bytes_min, 0..=1 << 50)),
    ("katomic.log.retained.bytes", |s| Long(&mut s.log_retained_bytes, 0..=1 << 50)),
    ("katomic.recovery.bytes.per.second", |s| Long(&mut s.recovery_bytes_per_second, MIB..=1 << 40)),
    ("katomic.checkpoint.bytes", |s| Long(&mut s.checkpoint_bytes, MIB..=1 << 40)),
    ("katomic.checkpoint.interval.ms", |s| Long(&mut s.checkpoint_interval_ms, POSITIVE)),
    ("log.retention.ms", |s| Unset(&mut s.log_retention_ms, LIMIT)),
    ("log.retention.minutes", |s| Unset(&mut s.log_retention_minutes, -1..=i64::from(i32::MAX))),
    ("log.retention.hours", |s| Int(&mut s.log_retention_hours, -1..=i64::from(i32::MAX))),
    ("log.retention.bytes", |s| Long(&mut s.log_retention_bytes, LIMIT)),
    ("log.retention.check.interval.ms", |s| Long(&mut s.log_retention_check_interval_ms, POSITIVE)),
    ("log.cleaner.backoff.ms", |s| Long(&mut s.log_cleaner_backoff_ms, POSITIVE)),
    ("katomic.proposal.timeout.ms", |s| Long(&mut s.proposal_timeout_ms, 100..=600_000)),
    ("katomic.transfer.drain.ms", |s| Long(&mut s.transfer_drain_ms, 0..=60_000)),
    ("katomic.slow.request.ms", |s| Long(&mut s.slow_request_ms, 0..=3_600_000)),
    ("transaction.version", |s| Int(&mut s.transaction_version, 0..=2)),
    ("replica.selector.class", |s| OneOf(&mut s.replica_selector_class, REPLICA_SELECTORS)),
    ("outbox.fused.enabled", |s| Flag(&mut s.outbox_fused_enabled)),
    ("outbox.fused.prefix", |s| Text(&mut s.outbox_fused_prefix, 1..=200)),
    ("outbox.fused.flush.ms", |s| Long(&mut s.outbox_fused_flush_ms, 1..=60_000)),
    ("message.max.bytes", |s| Int(&mut s.message_max_bytes, 0..=i32::MAX as i64)),
    ("katomic.threads.network", |s| Int(&mut s.threads_network, 0..=1024)),
    ("katomic.threads.realtime", |s| Flag(&mut s.threads_realtime)),
    ("katomic.proxy", |s| Flag(&mut s.proxy)),
    ("katomic.fetch.lockstep", |s| Flag(&mut s.fetch_lockstep)),
    ("katomic.feature.level.max", |s| Int(&mut s.feature_level_max, 0..=u16::MAX as i64)),
    ("katomic.produce.validation", |s| OneOf(&mut s.produce_validation, PRODUCE_VALIDATIONS)),
    ("katomic.scrub.bytes.per.second", |s| Long(&mut s.scrub_bytes_per_second, 0..=1 << 40)),
    ("katomic.raft.heartbeat.interval.ms", |s| Long(&mut s.raft_heartbeat_interval_ms, 10..=250)),
    ("katomic.raft.election.timeout.ms", |s| Long(&mut s.raft_election_timeout_ms, 800..=60_000)),
    ("katomic.retention.paused", |s| Flag(&mut s.retention_paused)),
    // A node repeats a request with a key by itself, which a shorter time would make unsafe.
    ("katomic.atomic.receipt.ms", |s| Long(&mut s.receipt_ms, 60_000..=i64::MAX)),
    (DEFAULT_TXN_ORDER, |s| OneOf(&mut s.txn_order, TXN_ORDERS)),
    (HANDOVER_ENABLE, |s| Flag(&mut s.handover_enable)),
    (HTTP_PROXY_ADDR, |s| Text(&mut s.http_proxy_addr, 0..=4_096)),
    (HTTP_PROXY_ADVERTISED, |s| Text(&mut s.http_proxy_advertised, 0..=4_096)),
    (LEADERS_PREFERENCE, |s| Racks(&mut s.leaders_preference)),
    // A smaller number was probably meant in another unit, and would all but stop the readers.
    (NETWORK_OUT, |s| Limit(&mut s.network_out_bytes_per_second, 16 << 10..=i64::MAX)),
    ("katomic.page.commits.bytes", |s| Long(&mut s.page_commits_bytes, 0..=1 << 30)),
    ("katomic.page.hosts", |s| Text(&mut s.page_hosts, 0..=4_096)),
    (PAGE_RECORDS, |s| Auto(&mut s.page_records)),
    (PRODUCER_BYTES_MAX, |s| Long(&mut s.producer_bytes_max, 1 << 16..=1 << 40)),
    (READS_SPREAD, |s| Flag(&mut s.reads_spread)),
    (REGISTRY_ADDR, |s| Text(&mut s.registry_addr, 0..=4_096)),
    (REGISTRY_AUTHORIZATION, |s| Auto(&mut s.registry_authorization)),
    (REGISTRY_PROTECTED, |s| Flag(&mut s.registry_protected)),
    (TXN_IDS_MAX, |s| Long(&mut s.txn_ids_max, 10..=1 << 30)),
    ("katomic.txn.restartable.auto", |s| Flag(&mut s.restartable_auto)),
    ("katomic.txn.restartable.id.prefixes", |s| Text(&mut s.restartable_id_prefixes, 0..=32_768)),
];
