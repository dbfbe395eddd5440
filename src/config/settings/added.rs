//! Settings that have no field in [`Settings`](super::Settings), because a released struct gains none.
//!
//! Their descriptions are in `BROKER_SETTINGS`.

use super::Row;
use super::text::Place::{Auto, Flag, Limit, Long, OneOf, Racks, Text};
use crate::config::leader_preference::LeaderPreference;
use crate::config::limits::RECEIPT_MS_DEFAULT;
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
/// The racks whose nodes should lead. It keeps Redpanda's name, under which earlier releases stored it.
pub(crate) const LEADERS_PREFERENCE: &str = "default_leaders_preference";

/// The settings of this file, as in the table of all others.
pub(super) const TABLE: &[Row] = &[
    // A node repeats a request with a key by itself, which a shorter time would make unsafe.
    ("katomic.atomic.receipt.ms", |s| Long(&mut s.others.added.receipt_ms, 60_000..=i64::MAX)),
    (DEFAULT_TXN_ORDER, |s| OneOf(&mut s.others.added.txn_order, TXN_ORDERS)),
    (HANDOVER_ENABLE, |s| Flag(&mut s.others.added.handover_enable)),
    (HTTP_PROXY_ADDR, |s| Text(&mut s.others.added.http_proxy_addr, 0..=4_096)),
    (HTTP_PROXY_ADVERTISED, |s| Text(&mut s.others.added.http_proxy_advertised, 0..=4_096)),
    (LEADERS_PREFERENCE, |s| Racks(&mut s.others.added.leaders_preference)),
    // A smaller number was probably meant in another unit, and would all but stop the readers.
    (NETWORK_OUT, |s| Limit(&mut s.others.added.network_out_bytes_per_second, 16 << 10..=i64::MAX)),
    ("katomic.page.commits.bytes", |s| Long(&mut s.others.added.page_commits_bytes, 0..=1 << 30)),
    ("katomic.page.hosts", |s| Text(&mut s.others.added.page_hosts, 0..=4_096)),
    (PAGE_RECORDS, |s| Auto(&mut s.others.added.page_records)),
    (PRODUCER_BYTES_MAX, |s| Long(&mut s.others.added.producer_bytes_max, 1 << 16..=1 << 40)),
    (READS_SPREAD, |s| Flag(&mut s.others.added.reads_spread)),
    (REGISTRY_ADDR, |s| Text(&mut s.others.added.registry_addr, 0..=4_096)),
    (REGISTRY_AUTHORIZATION, |s| Auto(&mut s.others.added.registry_authorization)),
    (REGISTRY_PROTECTED, |s| Flag(&mut s.others.added.registry_protected)),
    (TXN_IDS_MAX, |s| Long(&mut s.others.added.txn_ids_max, 10..=1 << 30)),
    ("katomic.txn.restartable.auto", |s| Flag(&mut s.others.added.restartable_auto)),
    ("katomic.txn.restartable.id.prefixes", |s| Text(&mut s.others.added.restartable_id_prefixes, 0..=32_768)),
];

/// Their values.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Added {
    pub receipt_ms: i64,
    pub handover_enable: bool,
    pub http_proxy_addr: String,
    pub http_proxy_advertised: String,
    pub leaders_preference: LeaderPreference,
    pub network_out_bytes_per_second: i64,
    pub page_commits_bytes: i64,
    pub page_hosts: String,
    pub page_records: Option<bool>,
    pub producer_bytes_max: i64,
    pub reads_spread: bool,
    pub registry_addr: String,
    pub registry_authorization: Option<bool>,
    pub registry_protected: bool,
    pub restartable_auto: bool,
    pub restartable_id_prefixes: String,
    pub txn_ids_max: i64,
    pub txn_order: &'static str,
}

impl Default for Added {
    fn default() -> Self {
        Self {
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
        }
    }
}
