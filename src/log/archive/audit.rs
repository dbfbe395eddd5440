//! The audit: compares a listing of the store with the catalogue and with the backup. Nothing else counts as found.
//!
//! The leader audits when its tenure begins, around each base, before a base expires, when the members change, after a
//! failed cold read, and at a fixed rate of requests in between. The other tasks act on the [`Findings`]: `fetch` gets
//! a missing segment from a node that has it, `upload` stores it again, and `status` names those that are left.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use super::backup::{self, Audited};
use super::{ArchiveError, Archiver, KEYS_PER_REQUEST, Rounds};
use crate::os::Instant;
use crate::segments::Sealed;
use crate::state::archive::{BundleId, Tenure};
use crate::store::{StoreError, Tally};
use crate::types::trees::CollectTree;

/// A small store is audited no more often than one that takes this many requests.
const REQUESTS_MIN: usize = 5;

/// The result of an audit.
#[derive(Debug)]
pub(super) struct Findings {
    pub tenure: Tenure,
    /// The bundles that lack a block or have a damaged one, retired ones included.
    pub missing: BTreeSet<BundleId>,
    pub backup: Audited,
    /// When the next audit is due.
    due: Instant,
}

/// This leader's audits.
#[derive(Debug, Default)]
pub(super) struct Audits {
    one_at_a_time: tokio::sync::Mutex<()>,
    last: Mutex<Option<Arc<Findings>>>,
}

impl Audits {
    /// Returns the newest findings.
    pub fn last(&self) -> Option<Arc<Findings>> {
        self.last.lock().clone()
    }

    /// Returns the newest findings of a tenure.
    pub fn of(&self, tenure: Tenure) -> Option<Arc<Findings>> {
        self.last().filter(|findings| findings.tenure == tenure)
    }

    pub fn clear(&self) {
        *self.last.lock() = None;
    }
}

/// Audits until the tenure is dropped.
pub(super) async fn run(archiver: &Arc<Archiver>, tenure: Tenure) {
    let times = archiver.options.times;
    let mut rounds = Rounds::new("auditing the store", times.round);
    let mut members = archiver.peers.named();
    loop {
        let is_due = archiver.audits.of(tenure).is_none_or(|last| {
            let is_news = |key: &String| BundleId::parse(key).is_some_and(|id| !last.missing.contains(&id));
            Instant::now() >= last.due
                || archiver.peers.named() != members
                || archiver.cache.unreadable().iter().any(is_news)
        });
        let mut result = Ok(());
        if is_due {
            let named = archiver.peers.named();
            result = archiver.audit(tenure).await.map(|_| members = named).map_err(ArchiveError::from);
        }
        rounds.end(result).await;
    }
}

impl Archiver {
    /// Audits the store now, and publishes the findings.
    pub(super) async fn audit(&self, tenure: Tenure) -> Result<Arc<Findings>, StoreError> {
        let _one = self.audits.one_at_a_time.lock().await;
        let began = Instant::now();
        // In this order the catalogue has every bundle of a listed base, and the listing every bundle of the catalogue.
        let bases = backup::bases_to_audit(self).await?;
        let archive = self.archive();
        let mut tally = Tally::new(archive.bundles().map(|(id, bundle)| (id, bundle.len)), BundleId::parse);
        if archive.bytes() > 0 {
            tally = self.store.fold("data", tally, Tally::add).await?;
        }
        let damaged = self.cache.damaged().await?;
        let missing = tally.incomplete().chain(damaged.iter().filter_map(|key| BundleId::parse(key))).collect_tree();
        let backup = Audited::read(self, bases, &archive, &missing).await?;
        let requests = (1 + tally.listed / KEYS_PER_REQUEST + damaged.len() + backup.requests).max(REQUESTS_MIN);
        if began.elapsed() > Duration::from_secs(10) {
            tracing::info!(requests, seconds = began.elapsed().as_secs(), "audited the store");
        }
        let due = Instant::now() + self.options.times.audit_pause_per_request * requests as u32;
        let findings = Arc::new(Findings { tenure, missing, backup, due });
        self.backup.note_audit(&findings.backup);
        *self.audits.last.lock() = Some(findings.clone());
        Ok(findings)
    }

    /// Returns the segments whose bundle the last audit did not find, by partition and offset.
    pub(super) fn missing_segments(&self) -> Vec<Sealed> {
        let rows = self.audits.last().map(|findings| self.archive().rows_in(&findings.missing)).unwrap_or_default();
        rows.into_iter().filter_map(|(of, next)| self.replica.segments().sealed(of, next)).collect()
    }
}
