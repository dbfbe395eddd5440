//! Broker settings: their fields, defaults and ranges. Names are Kafka's, or start with `katomic.` or `outbox.`.
//!
//! The doc comments of the fields are the descriptions in `docs/reference/settings.md` (see `reference.rs`).

pub(crate) mod added;
mod other_names;
pub(crate) mod store;
mod text;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use super::{ConfigError, Mode};
use crate::types::settings::{check_together, inherited};
use crate::types::trees::CollectTree;
use text::Place;
use text::Place::{Flag, Int, Long, OneOf, Text, Unset};

/// Every broker setting that this node acts on.
#[derive(Clone, Debug, PartialEq)]
pub struct Settings {
    /// `auto.create.topics.enable`
    pub auto_create_topics_enable: bool,
    /// `num.partitions` of a topic created without a number.
    pub num_partitions: i32,
    /// `delete.topic.enable`
    pub delete_topic_enable: bool,
    /// `katomic.delete.topic.protected`: comma-separated names of topics that cannot be deleted.
    pub delete_topic_protected: String,
    /// `transaction.max.timeout.ms`
    pub transaction_max_timeout_ms: i32,
    /// `transactional.id.expiration.ms`
    pub transactional_id_expiration_ms: i64,
    /// `producer.id.expiration.ms`
    pub producer_id_expiration_ms: i64,
    /// `offsets.retention.minutes`
    pub offsets_retention_minutes: i64,
    /// `offset.metadata.max.bytes`
    pub offset_metadata_max_bytes: i64,
    /// `group.min.session.timeout.ms`
    pub group_min_session_timeout_ms: i32,
    /// `group.max.session.timeout.ms`
    pub group_max_session_timeout_ms: i32,
    /// `group.initial.rebalance.delay.ms`
    pub group_initial_rebalance_delay_ms: i32,
    /// `group.max.size`
    pub group_max_size: i64,
    /// `group.consumer.session.timeout.ms`: session timeout of members of the consumer protocol.
    pub group_consumer_session_timeout_ms: i32,
    /// `group.consumer.heartbeat.interval.ms`
    pub group_consumer_heartbeat_interval_ms: i32,
    /// `group.consumer.max.size`
    pub group_consumer_max_size: i64,
    /// `connections.max.idle.ms`
    pub connections_max_idle_ms: i64,
    /// `max.connections`
    pub max_connections: i64,
    /// `max.incremental.fetch.session.cache.slots`
    pub max_incremental_fetch_session_cache_slots: i32,
    /// `queued.max.request.bytes`: limit on the bytes of requests in memory, over all connections.
    pub queued_max_request_bytes: i64,
    /// `katomic.txn.entry.bytes.max`: size at which an in-memory transaction moves to the Raft log, and its step size.
    pub txn_entry_bytes_max: i64,
    /// `katomic.txn.staged.bytes.max`: size limit of all transactions in the leader's memory. A transaction that would
    /// exceed it moves to the Raft log.
    pub txn_staged_bytes_max: i64,
    /// `katomic.txn.bytes.max`: size limit of one transaction. A Produce beyond it gets POLICY_VIOLATION, and the
    /// transaction is aborted.
    pub txn_bytes_max: i64,
    /// `katomic.txn.principal.bytes.max`: bytes of all open transactions of one principal. A Produce beyond it gets
    /// POLICY_VIOLATION, and its transaction is aborted.
    pub txn_principal_bytes_max: Option<i64>,
    /// `katomic.txn.staging`: where open transactions are kept. `auto`: short ones of busy producers in the leader's
    /// memory and its standby, all others in the log. `replicated`: all in the log, so even a power cut aborts none.
    /// `memory`: all in memory while they fit, without a standby, so a crash of the leader aborts all.
    pub txn_staging: &'static str,
    /// `katomic.txn.logged.id.prefixes`: comma-separated prefixes of transactional ids whose open transactions are
    /// always kept in the Raft log.
    pub txn_logged_id_prefixes: String,
    /// `katomic.wal.file.bytes`: size of a file of the replicated log.
    pub wal_file_bytes: i64,
    /// `katomic.log.cache.bytes`: bytes of recent Raft log entries cached in memory.
    pub log_cache_bytes: i64,
    /// `katomic.segment.tail.bytes`: bytes of recent record batches cached in memory for tail reads.
    pub segment_tail_bytes: i64,
    /// `katomic.segment.write.once`: batches of 256 KiB or more stay in the files of the Raft log, and their segments
    /// refer to them. With `false`, the node also copies such batches back into their segments.
    pub segment_write_once: bool,
    /// `katomic.segment.unwritten.bytes.max`: bytes not yet written to segments above which new writes wait.
    pub segment_unwritten_bytes_max: i64,
    /// `katomic.segment.open.files.max`: limit on open segment files. It is lowered to a quarter of `ulimit -n`, or
    /// to an eighth if that limit is below 8192.
    pub segment_open_files_max: i64,
    /// `katomic.disk.free.bytes.min`: free disk space below which a node refuses writes; at least 64 MiB. Reads
    /// continue, and writes resume once there is space.
    pub disk_free_bytes_min: i64,
    /// `katomic.log.retained.bytes`: bytes of Raft log kept before the last checkpoint, for lagging followers. A
    /// follower that lags further gets the checkpoint.
    pub log_retained_bytes: i64,
    /// `katomic.recovery.bytes.per.second`: rate limit of catch-up traffic: for what this node receives, and for the
    /// total that it sends.
    pub recovery_bytes_per_second: i64,
    /// `katomic.checkpoint.bytes`: bytes of Raft log between two checkpoints.
    pub checkpoint_bytes: i64,
    /// `katomic.checkpoint.interval.ms`: longest time between two checkpoints.
    pub checkpoint_interval_ms: i64,
    /// `log.retention.ms`: retention time; -1 is unlimited. Overrides the settings in minutes and hours.
    pub log_retention_ms: Option<i64>,
    /// `log.retention.minutes`
    pub log_retention_minutes: Option<i64>,
    /// `log.retention.hours`
    pub log_retention_hours: i32,
    /// `log.retention.bytes`
    pub log_retention_bytes: i64,
    /// `log.retention.check.interval.ms`
    pub log_retention_check_interval_ms: i64,
    /// `log.cleaner.backoff.ms`: how often the leader checks for partitions to compact.
    pub log_cleaner_backoff_ms: i64,
    /// `katomic.proposal.timeout.ms`: how long a Raft proposal may take before its request fails with an unknown
    /// outcome. The default is below the clients' request timeout of 30 s.
    pub proposal_timeout_ms: i64,
    /// `katomic.transfer.drain.ms`: time limit for moving in-memory transactions to the Raft log before a planned stop
    /// or leadership transfer. Without a standby, the remaining ones are aborted.
    pub transfer_drain_ms: i64,
    /// `katomic.slow.request.ms`: requests slower than this are logged, at most one a second; 0 turns that off. Fetch,
    /// JoinGroup and SyncGroup are exempt, because they wait on purpose.
    pub slow_request_ms: i64,
    /// `transaction.version`: 2 enables the transaction protocol of KIP-890; 0 restricts clients to the older one.
    pub transaction_version: i32,
    /// `replica.selector.class`: whether a consumer with `client.rack` reads from the leader or a follower in its rack.
    pub replica_selector_class: &'static str,
    /// `outbox.fused.enabled`: records of outbox workers are acknowledged early and written with their offsets.
    pub outbox_fused_enabled: bool,
    /// `outbox.fused.prefix`: the `client.id` prefix that identifies a fused outbox worker.
    pub outbox_fused_prefix: String,
    /// `outbox.fused.flush.ms`: how long a fused worker's records wait for its commit before being written alone.
    pub outbox_fused_flush_ms: i64,
    /// `message.max.bytes`: default size limit of a record batch.
    pub message_max_bytes: i32,
    /// `katomic.threads.network`: threads that serve clients; 0 is one for each core, and one fewer on a node without
    /// seeds.
    pub threads_network: i32,
    /// `katomic.threads.realtime`: whether the Raft and log writer threads get real-time priority.
    pub threads_realtime: bool,
    /// `katomic.proxy`: whether this node forwards requests to the leader and advertises itself as the only broker.
    pub proxy: bool,
    /// `katomic.fetch.lockstep`: whether to hold a synchronously committing consumer's Fetch until its commit returns.
    pub fetch_lockstep: bool,
    /// `katomic.feature.level.max`: the highest feature level that this node lets its cluster reach. 0 keeps a rollback
    /// to a release without feature levels possible. The level never goes down.
    pub feature_level_max: i32,
    /// `katomic.produce.validation`: which produced batches have every record checked: `all`, or only `uncompressed`
    /// ones.
    pub produce_validation: &'static str,
    /// `katomic.scrub.bytes.per.second`: how fast this node reads its segments in the background to find damage. 0
    /// turns that off.
    pub scrub_bytes_per_second: i64,
    /// `katomic.raft.heartbeat.interval.ms`: time between the leader's heartbeats, at most a quarter of the election
    /// timeout.
    pub raft_heartbeat_interval_ms: i64,
    /// `katomic.raft.election.timeout.ms`: a follower votes for no other node for this long after it heard the leader,
    /// and starts an election after 1.5 to 2 times this, or after just this long if the leader's connection has closed.
    /// At least 800, because the leader's lease relies on that. Nodes may differ in it.
    pub raft_election_timeout_ms: i64,
    /// `katomic.retention.paused`: while it is true, no records, offsets or producers expire and nothing is compacted.
    /// A restore sets it. It can be set only for the whole cluster.
    pub retention_paused: bool,
    /// The settings of the store, of tiered storage and of the backup.
    pub store: store::StoreSettings,
    /// The security settings, which `docs/reference/security-settings.md` describes.
    pub security: super::security::Given,
    /// What was given under names that have no field of their own.
    pub others: other_names::Others,
}

/// Values of `replica.selector.class`, by Kafka's names; the first is what Kafka does when none is given.
const REPLICA_SELECTORS: &[&str] = &["org.apache.kafka.common.replica.LeaderSelector", RACK_AWARE];
const RACK_AWARE: &str = "org.apache.kafka.common.replica.RackAwareReplicaSelector";

/// Values of `katomic.txn.staging`.
const TXN_STAGINGS: &[&str] = &["auto", "memory", "replicated"];

/// Values of `katomic.produce.validation`.
const PRODUCE_VALIDATIONS: &[&str] = &["all", "uncompressed"];

const MIB: i64 = 1 << 20;
const DAY_MS: i64 = 24 * 3_600_000;

impl Settings {
    /// Returns the defaults for a mode.
    pub fn for_mode(mode: Mode) -> Self {
        let dev = mode != Mode::Production;
        Self {
            auto_create_topics_enable: dev,
            num_partitions: 1,
            delete_topic_enable: true,
            delete_topic_protected: String::new(),
            transaction_max_timeout_ms: 900_000,
            transactional_id_expiration_ms: 7 * DAY_MS,
            producer_id_expiration_ms: DAY_MS,
            offsets_retention_minutes: 7 * 24 * 60,
            offset_metadata_max_bytes: 4_096,
            group_min_session_timeout_ms: 6_000,
            group_max_session_timeout_ms: 1_800_000,
            group_initial_rebalance_delay_ms: if dev { 0 } else { 3_000 },
            group_max_size: 100_000,
            group_consumer_session_timeout_ms: 45_000,
            group_consumer_heartbeat_interval_ms: 5_000,
            group_consumer_max_size: 100_000,
            connections_max_idle_ms: 600_000,
            max_connections: 10_000,
            max_incremental_fetch_session_cache_slots: 1_000,
            queued_max_request_bytes: 256 * MIB,
            txn_entry_bytes_max: super::limits::ENTRY_BYTES_MAX as i64,
            txn_staged_bytes_max: 512 * MIB,
            txn_bytes_max: super::limits::TXN_BYTES_DEFAULT as i64,
            txn_principal_bytes_max: None,
            txn_staging: TXN_STAGINGS[0],
            txn_logged_id_prefixes: String::new(),
            wal_file_bytes: 256 * MIB,
            log_cache_bytes: 64 * MIB,
            segment_tail_bytes: 64 * MIB,
            segment_write_once: true,
            segment_unwritten_bytes_max: 256 * MIB,
            segment_open_files_max: crate::config::limits::OPEN_SEGMENT_FILES_DEFAULT,
            disk_free_bytes_min: if dev { 64 * MIB } else { 512 * MIB },
            log_retained_bytes: 4_096 * MIB,
            recovery_bytes_per_second: 100 * MIB,
            checkpoint_bytes: 1_024 * MIB,
            checkpoint_interval_ms: 60_000,
            log_retention_ms: None,
            log_retention_minutes: None,
            log_retention_hours: 168,
            log_retention_bytes: -1,
            log_retention_check_interval_ms: 300_000,
            log_cleaner_backoff_ms: 15_000,
            proposal_timeout_ms: 20_000,
            transfer_drain_ms: 5_000,
            slow_request_ms: 1_000,
            transaction_version: 2,
            replica_selector_class: REPLICA_SELECTORS[0],
            outbox_fused_enabled: false,
            outbox_fused_prefix: "outbox.".to_owned(),
            outbox_fused_flush_ms: 1_000,
            message_max_bytes: 1_048_588,
            threads_network: 0,
            threads_realtime: false,
            proxy: false,
            fetch_lockstep: true,
            feature_level_max: 5,
            produce_validation: PRODUCE_VALIDATIONS[0],
            scrub_bytes_per_second: 8 * MIB,
            raft_heartbeat_interval_ms: 80,
            raft_election_timeout_ms: 800,
            retention_paused: false,
            store: Default::default(),
            security: Default::default(),
            others: Default::default(),
        }
    }

    /// Returns the retention time for topics that set none, or −1 for unlimited. As in Kafka, the finest unit wins.
    pub fn retention_ms(&self) -> i64 {
        let in_minutes = |minutes: i64| minutes.saturating_mul(60_000);
        let given = self.log_retention_ms.or_else(|| self.log_retention_minutes.map(in_minutes));
        given.unwrap_or_else(|| in_minutes(60 * i64::from(self.log_retention_hours))).max(-1)
    }

    /// Checks that the settings are consistent with each other.
    ///
    /// # Errors
    /// The first conflict.
    pub(super) fn check(&self) -> Result<(), ConfigError> {
        let first = inherited().find(|(name, _)| self.defaults_for_topics().contains_key(name)).map(|(_, name)| name);
        let first = first.or(self.store.is_tiering.then_some("remote.log.storage.system.enable"));
        let first = first.or(self.store.backup_retention().map(|_| "katomic.backup.retention.ms"));
        if let Some(name) = first.filter(|_| self.feature_level_max == 0) {
            return Err(ConfigError::bad("katomic.feature.level.max", "0", &format!("at least 1 to follow {name}")));
        }
        if self.others.added.txn_order == "send" && self.feature_level_max < 2 {
            let (level, expected) =
                (self.feature_level_max.to_string(), "at least 2 to follow katomic.default.txn.order");
            return Err(ConfigError::bad("katomic.feature.level.max", &level, expected));
        }
        if self.txn_staging != "auto" && !self.others.added.restartable_id_prefixes.trim().is_empty() {
            let expected = "auto to follow katomic.txn.restartable.id.prefixes";
            return Err(ConfigError::bad("katomic.txn.staging", self.txn_staging, expected));
        }
        if self.retention_paused {
            let expected = "set for the whole cluster while it runs, and not when a node starts";
            return Err(ConfigError::bad("katomic.retention.paused", "true", expected));
        }
        self.check_ranges()
    }

    /// Checks the settings that are limits of each other.
    pub(super) fn check_ranges(&self) -> Result<(), ConfigError> {
        let defaults = self.defaults_for_topics();
        if check_together(defaults.iter().map(|(name, value)| (*name, value.as_str()))).is_err() {
            let (name, least) = ("log.cleaner.min.compaction.lag.ms", &defaults["min.compaction.lag.ms"]);
            return Err(ConfigError::bad(name, least, "at most log.cleaner.max.compaction.lag.ms"));
        }
        let (least, most) = (self.group_min_session_timeout_ms, self.group_max_session_timeout_ms);
        if least > most {
            let expected = format!("at most group.max.session.timeout.ms, which is {most}");
            return Err(ConfigError::bad("group.min.session.timeout.ms", &least.to_string(), &expected));
        }
        let (interval, session) = (self.group_consumer_heartbeat_interval_ms, self.group_consumer_session_timeout_ms);
        if interval >= session {
            // Sessions would expire between two heartbeats.
            let expected = format!("less than group.consumer.session.timeout.ms, which is {session}");
            return Err(ConfigError::bad("group.consumer.heartbeat.interval.ms", &interval.to_string(), &expected));
        }
        let (interval, timeout) = (self.raft_heartbeat_interval_ms, self.raft_election_timeout_ms);
        if interval > timeout / 4 {
            let expected = format!("at most a quarter of katomic.raft.election.timeout.ms, which is {timeout}");
            return Err(ConfigError::bad("katomic.raft.heartbeat.interval.ms", &interval.to_string(), &expected));
        }
        Ok(())
    }

    /// Returns the settings after a reload: `new` for those that can change at run time, and `self` for the rest.
    pub fn reloaded(&self, new: &Self) -> Self {
        Self {
            transaction_max_timeout_ms: new.transaction_max_timeout_ms,
            transactional_id_expiration_ms: new.transactional_id_expiration_ms,
            producer_id_expiration_ms: new.producer_id_expiration_ms,
            offset_metadata_max_bytes: new.offset_metadata_max_bytes,
            group_min_session_timeout_ms: new.group_min_session_timeout_ms,
            group_max_session_timeout_ms: new.group_max_session_timeout_ms,
            group_initial_rebalance_delay_ms: new.group_initial_rebalance_delay_ms,
            group_max_size: new.group_max_size,
            group_consumer_session_timeout_ms: new.group_consumer_session_timeout_ms,
            group_consumer_heartbeat_interval_ms: new.group_consumer_heartbeat_interval_ms,
            group_consumer_max_size: new.group_consumer_max_size,
            txn_staged_bytes_max: new.txn_staged_bytes_max,
            txn_principal_bytes_max: new.txn_principal_bytes_max,
            recovery_bytes_per_second: new.recovery_bytes_per_second,
            log_retention_ms: new.log_retention_ms,
            log_retention_minutes: new.log_retention_minutes,
            log_retention_hours: new.log_retention_hours,
            log_retention_bytes: new.log_retention_bytes,
            slow_request_ms: new.slow_request_ms,
            feature_level_max: new.feature_level_max,
            others: new.others.clone().keeping(&self.others.added),
            ..self.clone()
        }
    }

    /// Returns the settings that differ in `new`, with their new values.
    pub fn changes(&self, new: &Self) -> Changes {
        let changed = Self::names().filter(|name| self.get(name) != new.get(name));
        changed.map(|name| (name, new.get(name))).collect_tree()
    }

    /// Returns `katomic.feature.level.max` in the width of a level.
    pub(crate) fn feature_level_max(&self) -> u16 {
        u16::try_from(self.feature_level_max).unwrap_or_default()
    }

    /// Returns whether a consumer that names its rack is sent to a follower in that rack (KIP-392).
    pub fn rack_aware_reads(&self) -> bool {
        self.replica_selector_class == RACK_AWARE
    }
}

/// Converts a setting to `usize`. Parsing has checked that it is not negative.
pub(crate) fn bytes(setting: i64) -> usize {
    usize::try_from(setting).unwrap_or(usize::MAX)
}

/// The changed settings with their new values. `None` means that the setting is unset and has no default.
pub type Changes = BTreeMap<&'static str, Option<String>>;

const POSITIVE_I32: RangeInclusive<i64> = 1..=i32::MAX as i64;

const POSITIVE: RangeInclusive<i64> = 1..=i64::MAX;

/// −1 is no limit.
const LIMIT: RangeInclusive<i64> = -1..=i64::MAX;

/// A setting's name and the accessor of its field.
type Row = (&'static str, for<'a> fn(&'a mut Settings) -> Place<'a>);

/// Returns every setting that has a field. Reading and writing both use these rows, so they cannot drift apart.
fn rows() -> impl Iterator<Item = &'static Row> {
    TABLE.iter().chain(store::TABLE).chain(added::TABLE)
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
];

#[cfg(test)]
mod tests {
    use super::*;

    impl Settings {
        /// Returns a valid value that differs from the setting's current one.
        pub(in crate::config) fn another(&self, name: &str) -> String {
            let mut copy = self.clone();
            let Some(place) = copy.place(name) else {
                let setting = crate::types::settings::broker_setting(name).unwrap();
                let valid = ["1", "true", "local"].into_iter().find(|value| setting.check(value).is_ok());
                return setting.default.or(valid).unwrap().to_owned();
            };
            match place {
                Flag(place) => (!*place).to_string(),
                Place::Auto(place) => (*place != Some(true)).to_string(),
                Int(place, range) if i64::from(*place) == *range.end() => range.start().to_string(),
                Long(place, range) if *place == *range.end() => range.start().to_string(),
                Int(_, range) | Long(_, range) | Unset(_, range) | Place::Limit(_, range) => range.end().to_string(),
                Text(_, _) | Place::Secret(_) => "another".to_owned(),
                Place::Racks(_) => "racks:another".to_owned(),
                OneOf(_, values) => values.last().expect("there is a choice").to_string(),
            }
        }
    }

    #[test]
    fn every_setting_is_read_back_as_it_was_set() {
        for (name, _) in rows().filter(|(name, _)| !Settings::is_secret(name)) {
            let mut settings = Settings::for_mode(Mode::Production);
            let (value, before) = (settings.another(name), settings.all());
            settings.set(name, &value).expect("it is in range");
            assert_eq!(settings.get(name), Some(value), "{name}");
            let changed: Vec<_> =
                settings.all().into_iter().filter(|pair| before.get(&pair.0) != Some(&pair.1)).collect();
            assert_eq!(changed.len(), 1, "{name} changes itself alone: {changed:?}");
        }
        let names: std::collections::BTreeSet<_> = rows().map(|(name, _)| name).collect();
        assert_eq!(rows().count(), names.len(), "no name twice");
        assert_eq!(Settings::for_mode(Mode::Dev).get("no.such.setting"), None);
    }

    #[test]
    fn log_retention_ms_overrides_minutes_which_overrides_hours() {
        let of = |given: &[(&str, &str)]| {
            let mut settings = Settings::for_mode(Mode::Production);
            given.iter().for_each(|(key, value)| settings.set(key, value).expect("it is in range"));
            settings.retention_ms()
        };
        assert_eq!(of(&[]), 7 * DAY_MS);
        assert_eq!(of(&[("log.retention.hours", "2")]), 7_200_000);
        assert_eq!(of(&[("log.retention.minutes", "3"), ("log.retention.hours", "2")]), 180_000);
        assert_eq!(of(&[("log.retention.minutes", "3"), ("log.retention.ms", "4")]), 4);
        assert_eq!(of(&[("log.retention.ms", "-1"), ("log.retention.hours", "2")]), -1);
        assert_eq!(of(&[("log.retention.hours", "-1")]), -1);
    }
}
