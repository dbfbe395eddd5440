//! What the backup's tasks share with each other and with the metrics.

use metrics::{Unit, counter, describe_counter, describe_gauge, gauge};
use parking_lot::{Mutex, MutexGuard};

use super::keys::BaseKey;
use crate::log::archive::Archiver;
use crate::state::archive::BackupProgress;

/// The state of this node's backup tasks. It is empty unless the node is the leader.
#[derive(Debug, Default)]
pub(crate) struct Status(Mutex<Shared>);

#[derive(Debug, Default)]
pub(super) struct Shared {
    /// What the store has acknowledged. It is ahead of what the replicated state says.
    pub progress: Option<BackupProgress>,
    /// The time of the oldest entry that is being uploaded.
    pub unsent_since_ms: Option<i64>,
    /// Since when this leader has known of no base that the log continues.
    pub baseless_since_ms: Option<i64>,
    /// The newest base of this cluster.
    pub base: Option<BaseKey>,
    /// The applied index when the base that is being written was begun.
    pub base_in_progress: Option<u64>,
    /// The log is known to be deleted up to this index.
    pub pruned_to: Option<u64>,
}

impl Shared {
    /// Returns the newest base, if the uploaded log continues it.
    pub fn continued_base(&self) -> Option<BaseKey> {
        self.base.filter(|base| self.progress.is_some_and(|progress| base.id.index + 1 >= progress.from))
    }
}

/// Empties the status when the tenure's task is dropped.
pub(super) struct Leading<'a>(pub &'a Status);

impl Drop for Leading<'_> {
    fn drop(&mut self) {
        *self.0.lock() = Shared::default();
    }
}

impl Status {
    pub(super) fn lock(&self) -> MutexGuard<'_, Shared> {
        self.0.lock()
    }

    /// Returns an index at or before the checkpoint of the base that is being written. That base may need every bundle
    /// that was retired after it.
    pub fn base_in_progress(&self) -> Option<u64> {
        self.lock().base_in_progress
    }

    /// Sets the backup's gauges.
    pub fn publish_metrics(&self, archiver: &Archiver) {
        let (is_enabled, now_ms) = (archiver.options.backup_retention.is_some(), archiver.now_ms());
        let is_responsible = is_enabled && archiver.sequencer.serving().is_some();
        let mut shared = self.lock();
        // This also counts the time in which a leader cannot begin its tenure, for example because the store is down.
        let since_ms = shared.baseless_since_ms.unwrap_or(now_ms);
        shared.baseless_since_ms = (is_responsible && shared.continued_base().is_none()).then_some(since_ms);
        let age = |since: Option<i64>| since.map_or(0.0, |since| now_ms.saturating_sub(since).max(0) as f64 / 1000.0);
        let oldest = shared.unsent_since_ms.into_iter().chain(shared.baseless_since_ms).min();
        gauge!("katomic_backup_enabled").set(u8::from(is_enabled));
        gauge!("katomic_backup_age_seconds").set(age(oldest));
        gauge!("katomic_backup_base_age_seconds").set(age(shared.base.map(|base| base.taken_ms)));
        // An alert on an increase needs the series to exist before the first gap.
        counter!("katomic_backup_gaps_total").increment(0);
    }
}

/// Counts and logs a gap: entries before `from` that the backup will never have.
pub(super) fn note_gap(from: u64, reason: &str) {
    counter!("katomic_backup_gaps_total").increment(1);
    tracing::warn!(from, reason, "the backup has a gap; later entries can be restored once a new base is stored");
}

/// Registers the help texts of the backup's metrics.
pub(crate) fn describe_metrics() {
    describe_gauge!("katomic_backup_enabled", "1 if continuous backup is turned on for this node");
    describe_gauge!(
        "katomic_backup_age_seconds",
        Unit::Seconds,
        "On the leader, the age of the oldest committed entry that no restore could reach; otherwise 0"
    );
    describe_gauge!(
        "katomic_backup_base_age_seconds",
        Unit::Seconds,
        "On the leader, the age of the backup's newest base; otherwise 0"
    );
    describe_counter!("katomic_backup_gaps_total", "Times that the backup skipped entries and needed a new base");
}
