//! The leader's settings, and how they follow from the node's and the cluster's.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::cleanup::expiry::budgets::Budgets;
use super::cleanup::kept_retention;
use super::proposals::{Proposals, Purpose};
use super::{Action, EventContext, Leader, Role};
use crate::config::settings::{Settings, bytes};
use crate::config::{Mode, limits};
use crate::state::Machine;
use crate::state::command::{Command, FeatureLevel};
use crate::state::configs::{Configs, LEADER_DEFAULT};
use crate::state::security::rules::Rules;
use crate::types::Now;
use crate::types::acl::Policy;
use crate::types::settings::group::{self, GroupDefaults};
use crate::types::trees::CollectTree;

/// The broker settings that the leader uses.
#[derive(Clone, Debug, PartialEq)]
pub struct LeaderSettings {
    /// `transaction.max.timeout.ms`.
    pub transaction_max_timeout_ms: i32,
    /// The entry size limit. A transaction that stages more bytes than this is logged.
    pub entry_bytes_max: usize,
    /// The memory budget of all in-memory transactions. A transaction that grows beyond it is logged.
    pub staged_bytes_max: usize,
    /// Every open transaction is logged: `katomic.txn.staging=replicated`.
    pub replicated_staging: bool,
    /// `group.min.session.timeout.ms`.
    pub group_min_session_timeout_ms: i32,
    /// `group.max.session.timeout.ms`.
    pub group_max_session_timeout_ms: i32,
    /// `group.initial.rebalance.delay.ms`.
    pub group_initial_rebalance_delay_ms: i32,
    /// `group.max.size`.
    pub group_max_size: usize,
    /// `group.consumer.session.timeout.ms`.
    pub group_consumer_session_timeout_ms: i32,
    /// `group.consumer.heartbeat.interval.ms`.
    pub group_consumer_heartbeat_interval_ms: i32,
    /// `group.consumer.max.size`.
    pub group_consumer_max_size: usize,
    /// `offset.metadata.max.bytes`.
    pub offset_metadata_max_bytes: usize,
    /// `producer.id.expiration.ms`.
    pub producer_id_expiration_ms: i64,
    /// `transactional.id.expiration.ms`.
    pub transactional_id_expiration_ms: i64,
    /// `offsets.retention.minutes`, in milliseconds.
    pub offsets_retention_ms: i64,
    /// `log.retention.ms` (or `.minutes`, or `.hours`) for topics that set none; −1 means unlimited.
    pub log_retention_ms: i64,
    /// `log.retention.bytes` for topics that set none; −1 means unlimited.
    pub log_retention_bytes: i64,
    /// `message.max.bytes` for topics that set no limit of their own.
    pub message_max_bytes: u32,
    /// Settings of the fused outbox.
    pub outbox: OutboxSettings,
    /// `katomic.txn.principal.bytes.max`.
    pub principal_bytes_max: Option<usize>,
    /// Present if ACLs are checked. A pattern then matches only the topics that its member may describe.
    pub policy: Option<Arc<Policy>>,
    /// `super.users`, for ACLs that are turned on at run time.
    pub super_users: BTreeSet<String>,
    /// `katomic.atomic.receipt.ms`.
    pub receipt_ms: i64,
    /// The limits on the state of producers and transactional ids.
    pub budgets: Budgets,
    /// This node's defaults for topic settings, by the names of the topic settings. It also has the settings for
    /// retention and for groups that the node was given, by their own names.
    pub topic_defaults: BTreeMap<&'static str, String>,
}

/// How a leader stages transactions, beyond [`LeaderSettings`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StagingSettings {
    /// `katomic.txn.staging=auto`. [`replicated_staging`](LeaderSettings::replicated_staging) takes
    /// precedence.
    pub auto: bool,
    /// `katomic.txn.logged.id.prefixes`: transactional ids whose transactions are always logged.
    pub logged_id_prefixes: Vec<String>,
    /// `katomic.txn.bytes.max`: the size limit of one transaction.
    pub txn_bytes_max: usize,
    /// `katomic.txn.restartable.id.prefixes`: transactional ids whose TV1 transactions need no begin marker.
    pub restartable_id_prefixes: Vec<String>,
    /// `katomic.txn.restartable.auto`: so are the ids of librdkafka producers that commit offsets.
    pub(crate) is_restartable_auto: bool,
    /// `katomic.default.txn.order=send` on this node.
    pub(crate) is_send_order_default: bool,
    /// `--mode production`: a single voter logs its transactions, because it has no standby.
    pub(crate) logs_when_alone: bool,
}

impl Default for StagingSettings {
    fn default() -> Self {
        Self {
            auto: false,
            logged_id_prefixes: Vec::new(),
            txn_bytes_max: limits::TXN_BYTES_DEFAULT,
            restartable_id_prefixes: Vec::new(),
            is_restartable_auto: true,
            is_send_order_default: false,
            logs_when_alone: false,
        }
    }
}

/// Settings of the fused outbox.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OutboxSettings {
    /// `outbox.fused.enabled`.
    pub fused: bool,
    /// `outbox.fused.prefix`.
    pub prefix: Arc<str>,
    /// `outbox.fused.flush.ms`.
    pub flush_ms: u64,
}

impl Default for OutboxSettings {
    fn default() -> Self {
        Self { fused: false, prefix: "outbox.".into(), flush_ms: 1_000 }
    }
}

impl OutboxSettings {
    /// Returns whether a client with this id may be armed.
    pub(super) fn may_arm(&self, client_id: &str) -> bool {
        self.fused && client_id.starts_with(&*self.prefix)
    }
}

impl LeaderSettings {
    /// Returns these settings, overridden by those that were set for the whole cluster.
    fn under(&self, cluster: &Configs) -> Self {
        let rules = Rules { policy: self.policy.clone(), super_users: self.super_users.clone(), ..Rules::default() };
        let mut own = Self { policy: rules.under(cluster).policy, ..self.clone() };
        for (name, field) in [
            ("transaction.max.timeout.ms", &mut own.transaction_max_timeout_ms),
            ("group.min.session.timeout.ms", &mut own.group_min_session_timeout_ms),
            ("group.max.session.timeout.ms", &mut own.group_max_session_timeout_ms),
            ("group.initial.rebalance.delay.ms", &mut own.group_initial_rebalance_delay_ms),
            ("group.consumer.session.timeout.ms", &mut own.group_consumer_session_timeout_ms),
            ("group.consumer.heartbeat.interval.ms", &mut own.group_consumer_heartbeat_interval_ms),
        ] {
            *field = cluster.parsed(name).unwrap_or(*field);
        }
        for (name, field) in [
            ("group.max.size", &mut own.group_max_size),
            ("group.consumer.max.size", &mut own.group_consumer_max_size),
            ("offset.metadata.max.bytes", &mut own.offset_metadata_max_bytes),
        ] {
            *field = cluster.parsed(name).unwrap_or(*field);
        }
        for (name, unit_ms, field) in [
            ("producer.id.expiration.ms", 1, &mut own.producer_id_expiration_ms),
            ("transactional.id.expiration.ms", 1, &mut own.transactional_id_expiration_ms),
            ("offsets.retention.minutes", 60_000, &mut own.offsets_retention_ms),
        ] {
            *field = cluster.parsed(name).map_or(*field, |value: i64| value.saturating_mul(unit_ms));
        }
        own.topic_defaults.extend(group::broker_names().filter_map(|name| Some((name, cluster.get(name)?.to_owned()))));
        own
    }

    /// Returns the defaults and bounds for the settings of one group.
    pub(super) fn group_defaults(&self) -> GroupDefaults {
        let session_ms = self.group_consumer_session_timeout_ms.to_string();
        let interval_ms = self.group_consumer_heartbeat_interval_ms.to_string();
        GroupDefaults::new(|name| match name {
            "group.consumer.session.timeout.ms" => Some(session_ms.as_str()),
            "group.consumer.heartbeat.interval.ms" => Some(interval_ms.as_str()),
            _ => self.topic_defaults.get(name).map(String::as_str),
        })
    }
}

/// What this node was given, before the cluster's settings override it.
#[derive(Debug)]
pub(super) struct NodeSettings {
    settings: LeaderSettings,
    /// This leader has proposed a cluster-wide setting for retention that is not applied yet.
    is_retention_changing: bool,
    /// The defaults that this process was given before a reload.
    given_before_reload: BTreeSet<&'static str>,
}

impl NodeSettings {
    pub fn new(settings: LeaderSettings) -> Self {
        Self { settings, is_retention_changing: false, given_before_reload: BTreeSet::new() }
    }

    /// Returns whether retention, compaction and expiry must delete nothing now.
    pub fn is_retention_paused(&self, machine: &Machine) -> bool {
        self.is_retention_changing || machine.configs().is_retention_paused()
    }

    fn reload(&mut self, settings: LeaderSettings) {
        self.given_before_reload.extend(self.settings.topic_defaults.keys());
        self.settings = settings;
    }

    fn propose_defaults(&mut self, cx: &mut EventContext<'_>, proposals: &mut Proposals) {
        let machine = cx.machine;
        let mut changes = machine.configs().leader_default_changes(&self.settings.topic_defaults);
        changes.extend(kept_retention::changes(
            machine.configs(),
            &self.settings.topic_defaults,
            &self.given_before_reload,
        ));
        self.is_retention_changing = changes.iter().any(|change| !change.name.starts_with(LEADER_DEFAULT));
        // A replica of the first release would store the defaults without applying them.
        if !changes.is_empty() && machine.feature_level() >= FeatureLevel::RESTARTS {
            proposals.propose(cx, Command::AlterConfigs(changes), Purpose::Nothing);
        }
    }
}

impl Leader {
    /// Replaces this node's settings. The cluster's override them again before the next decision.
    pub fn change_settings(&mut self, settings: LeaderSettings) {
        self.node.reload(settings.clone());
        self.use_settings(settings);
    }

    /// Replaces the staging settings. A change of mode takes effect in the next term.
    pub fn change_staging(&mut self, staging: StagingSettings) {
        self.transactions.staging = staging;
    }

    fn use_settings(&mut self, settings: LeaderSettings) {
        self.queues.defaults = settings.group_defaults();
        self.groups.change_settings(settings.clone());
        self.settings = settings;
    }

    /// Applies the cluster-wide settings. While leading, also proposes this node's defaults for topic settings, if the
    /// replicated state has others.
    pub(crate) fn follow_cluster(&mut self, machine: &Machine, now: Now) -> Vec<Action> {
        self.use_settings(self.node.settings.under(machine.configs()));
        let logged = machine.configs().get("katomic.txn.logged.id.prefixes").map(prefixes);
        let has_new_prefixes = self.transactions.set_cluster_prefixes(logged);
        let Role::Leading(term) = self.role else { return Vec::new() };
        let mut cx = EventContext { machine, now, term, out: Vec::new() };
        if has_new_prefixes {
            self.stage_handler().log_listed(&mut cx);
        }
        self.node.propose_defaults(&mut cx, &mut self.proposals);
        self.queues.follow_defaults(&mut cx, &mut self.proposals);
        cx.out
    }
}

impl From<&Settings> for LeaderSettings {
    fn from(settings: &Settings) -> Self {
        let given = settings.given_retention().into_iter().chain(settings.given_for_groups());
        Self {
            transaction_max_timeout_ms: settings.transaction_max_timeout_ms,
            entry_bytes_max: bytes(settings.txn_entry_bytes_max),
            staged_bytes_max: bytes(settings.txn_staged_bytes_max),
            replicated_staging: settings.txn_staging == "replicated",
            group_min_session_timeout_ms: settings.group_min_session_timeout_ms,
            group_max_session_timeout_ms: settings.group_max_session_timeout_ms,
            group_initial_rebalance_delay_ms: settings.group_initial_rebalance_delay_ms,
            group_max_size: bytes(settings.group_max_size),
            group_consumer_session_timeout_ms: settings.group_consumer_session_timeout_ms,
            group_consumer_heartbeat_interval_ms: settings.group_consumer_heartbeat_interval_ms,
            group_consumer_max_size: bytes(settings.group_consumer_max_size),
            offset_metadata_max_bytes: bytes(settings.offset_metadata_max_bytes),
            producer_id_expiration_ms: settings.producer_id_expiration_ms,
            transactional_id_expiration_ms: settings.transactional_id_expiration_ms,
            offsets_retention_ms: settings.offsets_retention_minutes.saturating_mul(60_000),
            log_retention_ms: settings.retention_ms(),
            log_retention_bytes: settings.log_retention_bytes,
            message_max_bytes: settings.message_max_bytes.unsigned_abs(),
            principal_bytes_max: settings.txn_principal_bytes_max.map(bytes),
            policy: settings.security.policy(),
            super_users: settings.security.super_users(),
            receipt_ms: settings.receipt_ms,
            budgets: Budgets {
                producer_bytes: bytes(settings.producer_bytes_max),
                transactional_ids: bytes(settings.txn_ids_max),
                ..Budgets::default()
            },
            topic_defaults: settings.defaults_for_topics().into_iter().chain(given).collect_tree(),
            outbox: OutboxSettings {
                fused: settings.outbox_fused_enabled,
                prefix: settings.outbox_fused_prefix.as_str().into(),
                flush_ms: settings.outbox_fused_flush_ms.unsigned_abs(),
            },
        }
    }
}

fn prefixes(list: &str) -> Vec<String> {
    list.split(',').map(str::trim).filter(|it| !it.is_empty()).map(Into::into).collect()
}

impl From<&Settings> for StagingSettings {
    fn from(settings: &Settings) -> Self {
        Self {
            auto: settings.txn_staging == "auto",
            logged_id_prefixes: prefixes(&settings.txn_logged_id_prefixes),
            restartable_id_prefixes: prefixes(&settings.restartable_id_prefixes),
            is_restartable_auto: settings.restartable_auto,
            is_send_order_default: settings.txn_order == "send",
            txn_bytes_max: bytes(settings.txn_bytes_max),
            logs_when_alone: false,
        }
    }
}

impl Default for LeaderSettings {
    /// Returns the settings of a node in development mode. Unit tests get budgets that they can reach.
    fn default() -> Self {
        Self { budgets: Budgets::default(), ..Self::from(&Settings::for_mode(Mode::Dev)) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transaction_staging_defaults_to_auto_and_logged_id_prefixes_are_trimmed() {
        let settings = Settings { txn_logged_id_prefixes: " etl- ,, flink ".into(), ..Settings::for_mode(Mode::Dev) };
        let staging = StagingSettings::from(&settings);
        assert!(staging.auto && !LeaderSettings::from(&settings).replicated_staging);
        assert_eq!(staging.logged_id_prefixes, ["etl-", "flink"]);
    }
}
