//! Broker settings: their fields, defaults and ranges. Names are Kafka's, or start with `katomic.` or `outbox.`.
//!
//! The doc comments of the fields are the descriptions in `docs/reference/settings.md` (see `reference.rs`).

mod other_names;
pub(crate) mod store;
pub(crate) mod table;
mod text;

use std::collections::BTreeMap;
use std::sync::LazyLock;

use super::leader_preference::LeaderPreference;
use super::limits::RECEIPT_MS_DEFAULT;
use super::{ConfigError, Mode};
use crate::types::settings::{TXN_ORDERS, check_together, inherited};
use crate::types::trees::CollectTree;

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
    /// `katomic.atomic.receipt.ms`
    pub receipt_ms: i64,
    /// `katomic.leader.handover.enable`
    pub handover_enable: bool,
    /// `katomic.http.proxy.addr`
    pub http_proxy_addr: String,
    /// `katomic.http.proxy.advertised.addr`
    pub http_proxy_advertised: String,
    /// `default_leaders_preference`
    pub leaders_preference: LeaderPreference,
    /// `katomic.network.out.bytes.per.second`
    pub network_out_bytes_per_second: i64,
    /// `katomic.page.commits.bytes`
    pub page_commits_bytes: i64,
    /// `katomic.page.hosts`
    pub page_hosts: String,
    /// `katomic.page.records`
    pub page_records: Option<bool>,
    /// `katomic.producer.state.bytes.max`
    pub producer_bytes_max: i64,
    /// `katomic.reads.spread`
    pub reads_spread: bool,
    /// `katomic.registry.addr`
    pub registry_addr: String,
    /// `katomic.registry.authorization`
    pub registry_authorization: Option<bool>,
    /// `katomic.registry.topic.protected`
    pub registry_protected: bool,
    /// `katomic.txn.restartable.auto`
    pub restartable_auto: bool,
    /// `katomic.txn.restartable.id.prefixes`
    pub restartable_id_prefixes: String,
    /// `katomic.txn.ids.max`
    pub txn_ids_max: i64,
    /// `katomic.default.txn.order`
    pub txn_order: &'static str,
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

/// The defaults of a node for development.
static DEFAULTS: LazyLock<Settings> = LazyLock::new(|| Settings {
    auto_create_topics_enable: true,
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
    group_initial_rebalance_delay_ms: 0,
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
    disk_free_bytes_min: 64 * MIB,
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
    receipt_ms: RECEIPT_MS_DEFAULT,
    handover_enable: true,
    http_proxy_addr: String::new(),
    http_proxy_advertised: String::new(),
    leaders_preference: LeaderPreference::default(),
    network_out_bytes_per_second: -1,
    page_commits_bytes: 32 << 20,
    page_hosts: String::new(),
    page_records: None,
    producer_bytes_max: 256 << 20,
    reads_spread: true,
    registry_addr: String::new(),
    registry_authorization: None,
    registry_protected: true,
    restartable_auto: true,
    restartable_id_prefixes: String::new(),
    txn_ids_max: 1_000_000,
    txn_order: TXN_ORDERS[0],
    store: Default::default(),
    security: Default::default(),
    others: Default::default(),
});

impl Settings {
    /// Returns the defaults for a mode.
    pub fn for_mode(mode: Mode) -> Self {
        if mode != Mode::Production {
            return DEFAULTS.clone();
        }
        Self {
            auto_create_topics_enable: false,
            group_initial_rebalance_delay_ms: 3_000,
            disk_free_bytes_min: 512 * MIB,
            ..DEFAULTS.clone()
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
        if self.txn_order == "send" && self.feature_level_max < 2 {
            let (level, expected) =
                (self.feature_level_max.to_string(), "at least 2 to follow katomic.default.txn.order");
            return Err(ConfigError::bad("katomic.feature.level.max", &level, expected));
        }
        if self.txn_staging != "auto" && !self.restartable_id_prefixes.trim().is_empty() {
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
            handover_enable: new.handover_enable,
            leaders_preference: new.leaders_preference.clone(),
            network_out_bytes_per_second: new.network_out_bytes_per_second,
            reads_spread: new.reads_spread,
            others: new.others.clone(),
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

#[cfg(test)]
mod tests {
    use super::table::rows;
    use super::text::Place::{self, Flag, Int, Long, OneOf, Text, Unset};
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
