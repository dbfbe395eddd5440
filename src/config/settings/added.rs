//! Settings that have no field in [`Settings`](super::Settings), because a released struct gains none.
//!
//! Their descriptions are in `BROKER_SETTINGS`.

use super::Row;
use super::text::Place::{Long, Text};
use crate::config::limits::RECEIPT_MS_DEFAULT;

/// The setting behind `--pandaproxy-addr`.
pub(crate) const HTTP_PROXY_ADDR: &str = "katomic.http.proxy.addr";
/// The name under which `--advertise-pandaproxy-addr` is accepted.
pub(crate) const HTTP_PROXY_ADVERTISED: &str = "advertised_pandaproxy_api";

/// The settings of this file, as in the table of all others.
pub(super) const TABLE: &[Row] = &[
    // A node repeats a request with a key by itself, which a shorter time would make unsafe.
    ("katomic.atomic.receipt.ms", |s| Long(&mut s.others.added.receipt_ms, 60_000..=i64::MAX)),
    (HTTP_PROXY_ADDR, |s| Text(&mut s.others.added.http_proxy_addr, 0..=4_096)),
    ("katomic.txn.restartable.id.prefixes", |s| Text(&mut s.others.added.restartable_id_prefixes, 0..=32_768)),
];

/// Their values. None changes at a reload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Added {
    pub receipt_ms: i64,
    pub http_proxy_addr: String,
    pub restartable_id_prefixes: String,
}

impl Default for Added {
    fn default() -> Self {
        Self { receipt_ms: RECEIPT_MS_DEFAULT, http_proxy_addr: String::new(), restartable_id_prefixes: String::new() }
    }
}
