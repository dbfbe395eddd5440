//! What the backup's tasks share with each other and with the metrics.

use metrics::{Unit, counter, describe_counter, describe_gauge, gauge};
use parking_lot::{Mutex, MutexGuard};

use super::audited::{Audited, Reach};
use super::keys::BaseKey;
use crate::log::archive::Archiver;
use crate::log::peers::store_report::BackupReport;
use crate::state::archive::BackupProgress;

/// The age from which health reports the backup, beyond the upload interval.
const BEHIND_AFTER_MS: i64 = 30_000;

/// The state of this node's backup tasks. It is empty unless the node is the leader.
#[derive(Debug, Default)]
pub(crate) struct Status(Mutex<Shared>);

#[derive(Debug, Default)]
pub(super) struct Shared {
    /// What the store has acknowledged. It is ahead of what the replicated state says.
    pub progress: Option<BackupProgress>,
    /// The time of the oldest entry that is being uploaded.
    pub unsent_since_ms: Option<i64>,
    /// The time of the oldest entry that waits for the end of a long upload interval.
    pub uncut_since_ms: Option<i64>,
    /// Since when this leader has not known that a restore would reach the uploaded log.
    pub behind_since_ms: Option<i64>,
    /// What the last audit found.
    reach: Option<Reach>,
    /// The bases that it found incomplete. Each was counted as a gap.
    lost: Vec<BaseKey>,
    /// Whether a gap was counted that no base has closed yet.
    has_gap: bool,
    /// The applied index when the base that is being written was begun.
    pub base_in_progress: Option<u64>,
    /// The log is known to be deleted up to this index.
    pub pruned_to: Option<u64>,
}

impl Shared {
    /// Returns the newest intact base, if the uploaded log continues it.
    pub fn continued_base(&self) -> Option<BaseKey> {
        let (reach, progress) = self.reach.zip(self.progress)?;
        (reach.is_complete && reach.index + 1 >= progress.from).then_some(reach.base)
    }

    /// Counts and logs a gap: entries before `from` that the backup will never have.
    pub fn note_gap(&mut self, from: u64, reason: &str) {
        self.has_gap = true;
        counter!("katomic_backup_gaps_total").increment(1);
        tracing::warn!(from, reason, "the backup has a gap; later entries can be restored once a new base is stored");
    }
}

/// Forgets the uploads when the tenure's task is dropped.
pub(in crate::log::archive) struct Leading<'a>(&'a Status);

impl Drop for Leading<'_> {
    fn drop(&mut self) {
        let shared = &mut *self.0.lock();
        let Shared { behind_since_ms, reach, has_gap, .. } = *shared;
        let lost = std::mem::take(&mut shared.lost);
        *shared = Shared { behind_since_ms, reach, lost, has_gap, ..Shared::default() };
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

    /// Forgets everything, because this node does not lead.
    pub fn clear(&self) {
        *self.lock() = Shared::default();
    }

    pub(super) fn lead(&self, behind_since_ms: Option<i64>) -> Leading<'_> {
        let mut shared = self.lock();
        shared.behind_since_ms = shared.behind_since_ms.into_iter().chain(behind_since_ms).min();
        Leading(self)
    }

    pub(in crate::log::archive) fn note_audit(&self, audited: &Audited) {
        let mut shared = self.lock();
        let has_had_base = std::mem::replace(&mut shared.reach, audited.reach).is_some() || audited.newest.is_some();
        let known = std::mem::replace(&mut shared.lost, audited.lost.clone());
        // If none is left, that is one gap.
        for base in audited.lost.iter().filter(|base| audited.reach.is_some() && !known.contains(base)) {
            counter!("katomic_backup_gaps_total").increment(1);
            tracing::warn!(index = base.id.index, "the backup has a gap: the store lacks a part of this base");
        }
        match audited.reach {
            Some(reach) if reach.is_complete => shared.has_gap = false,
            _ if shared.has_gap || !has_had_base => {}
            Some(reach) => shared.note_gap(reach.index + 1, "the store lacks a part of the log"),
            None => shared.note_gap(0, "the store has no intact base"),
        }
    }

    /// Sets the backup's gauges. Returns its state if this node is responsible for it.
    pub fn publish(&self, archiver: &Archiver) -> Option<BackupReport> {
        let (is_enabled, now_ms) = (archiver.options.backup_retention.is_some(), archiver.now_ms());
        let is_responsible = is_enabled && archiver.sequencer.serving().is_some();
        let mut shared = self.lock();
        // This also counts the time in which a leader cannot begin its tenure, for example because the store is down.
        let is_broken = is_responsible && shared.continued_base().is_none();
        let reached_ms = shared.reach.filter(|reach| !reach.is_complete).map(|reach| reach.time_ms);
        shared.behind_since_ms = is_broken.then(|| reached_ms.or(shared.behind_since_ms).unwrap_or(now_ms));
        let age = |since: Option<i64>| since.map_or(0, |since| now_ms.saturating_sub(since).max(1));
        let since_ms = [shared.uncut_since_ms, shared.unsent_since_ms, shared.behind_since_ms];
        let age_ms = age(since_ms.into_iter().flatten().min());
        let interval_ms = archiver.options.times.log_every.as_millis() as i64;
        let base_age_ms = age(shared.reach.map(|reach| reach.base.taken_ms));
        gauge!("katomic_backup_enabled").set(u8::from(is_enabled));
        gauge!("katomic_backup_age_seconds").set(age_ms as f64 / 1e3);
        gauge!("katomic_backup_base_age_seconds").set(base_age_ms as f64 / 1e3);
        // An alert on an increase needs the series to exist before the first gap.
        counter!("katomic_backup_gaps_total").increment(0);
        is_responsible.then(|| BackupReport {
            age_seconds: age_ms as f64 / 1e3,
            has_base: shared.reach.is_some(),
            lost_bases: shared.lost.len(),
            is_behind: age_ms > interval_ms + BEHIND_AFTER_MS || (is_broken && shared.has_gap),
        })
    }
}

/// Registers the help texts of the backup's metrics.
pub(crate) fn describe_metrics() {
    describe_gauge!("katomic_backup_enabled", "1 if continuous backup is turned on for this node");
    describe_gauge!(
        "katomic_backup_age_seconds",
        Unit::Seconds,
        "On the leader, the age of the backup's newest restore point, or 0 if nothing was written since"
    );
    describe_gauge!(
        "katomic_backup_base_age_seconds",
        Unit::Seconds,
        "On the leader, the age of the newest base checkpoint in the backup; 0 on other nodes"
    );
    describe_counter!("katomic_backup_gaps_total", "Times that the backup skipped entries or lost a base");
}
