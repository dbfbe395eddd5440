//! Chooses the base of a restore, and refuses early what the keys show to be out of reach.
//!
//! The keys cannot tell which objects a copy of the cluster wrote. So the replay decides where it ends, and checks
//! that again.

use super::{RestoreError, Until};
use crate::log::archive::backup::catalog::Catalog;
use crate::log::archive::backup::format;
use crate::log::archive::backup::keys::{BaseKey, LogKey};
use crate::log::entry::{self, Stored};
use crate::store::{Store, StoreError};
use crate::wal::StoredFrame;

/// The longest time that the objects after an unfinished PUT may span, if a restore of everything is to stop there.
const UNFINISHED_SPAN_MS_MAX: i64 = 10_000;

pub(super) struct Plan {
    /// The bases from which the log reaches `last`, newest first. There is at least one.
    pub bases: Vec<BaseKey>,
    /// The last entry to restore, as far as the keys tell.
    pub last: u64,
}

pub(super) async fn plan(store: &Store, catalog: &Catalog, until: Until) -> Result<Plan, RestoreError> {
    let newest = catalog.bases.last().ok_or_else(|| RestoreError::NoBase(store.url()))?;
    let (end, reached) = catalog.reach(newest);
    let last = match until {
        Until::Latest => {
            check_end(store, end, catalog.after(newest).skip(reached.len()).map(|object| object.key).collect())?;
            Some(end)
        }
        Until::Index(index) => Some(index),
        Until::Time(time) => {
            let is_end = catalog.ranges().last().is_some_and(|range| range.last_ms == time);
            before_first_later(store, catalog, time).await?.or(is_end.then_some(end))
        }
    };
    let out_of_range = || RestoreError::OutOfRange { until, ranges: catalog.ranges() };
    let last = last.ok_or_else(out_of_range)?;
    let is_early =
        |base: &&BaseKey| base.id.index <= last && !matches!(until, Until::Time(time) if base.entry_ms > time);
    let early = || catalog.bases.iter().rev().filter(is_early);
    let bases: Vec<BaseKey> = early().filter(|base| catalog.reach(base).0 >= last).copied().collect();
    if !bases.is_empty() {
        return Ok(Plan { bases, last });
    }
    let base = early().next().ok_or_else(out_of_range)?;
    let (reachable, reached) = catalog.reach(base);
    match catalog.after(base).nth(reached.len()) {
        Some(next) => Err(gap(store, reachable, &next.key)),
        None => Err(out_of_range()),
    }
}

/// Returns the index before the first command that is later than `time`, if the log has one after the oldest base.
async fn before_first_later(store: &Store, catalog: &Catalog, time: i64) -> Result<Option<u64>, RestoreError> {
    let oldest = catalog.bases.first().map_or(0, |base| base.id.index);
    let is_later = |frame: &&StoredFrame| {
        frame.index.0 > oldest
            && matches!(entry::decode_stored(frame.payload.clone()), Ok(Stored::Command(it)) if it.now_ms > time)
    };
    for object in catalog.log.iter().filter(|object| object.key.last > oldest && object.key.latest_ms > time) {
        match format::get_log(store, &object.key).await {
            Ok(frames) => match frames.iter().find(is_later) {
                Some(later) => return Ok(Some(later.index.0 - 1)),
                None => continue,
            },
            // Any base before the object will do. The replay reports the damage if it needs the object.
            Err(StoreError::NotFound(_) | StoreError::Damaged(_)) => {
                return Ok(Some(object.key.first.saturating_sub(1).max(oldest)));
            }
            Err(error) => return Err(error.into()),
        }
    }
    Ok(None)
}

/// Judges the objects that lie beyond a gap after `reachable`, in a restore of everything. Several PUTs are in flight
/// at a time, so a disaster can leave such a gap in the last seconds. Returns a note on that, and fails for any other.
pub(super) fn check_end(store: &Store, reachable: u64, beyond: Vec<LogKey>) -> Result<Option<String>, RestoreError> {
    let Some(next) = beyond.first() else { return Ok(None) };
    let times = || beyond.iter().flat_map(|key| [key.earliest_ms, key.latest_ms]).filter(|time| *time > 0);
    let span_ms = times().max().zip(times().min()).map_or(0, |(latest, earliest)| latest - earliest);
    if span_ms > UNFINISHED_SPAN_MS_MAX || beyond.iter().any(|key| key.confirmed > reachable + 1) {
        return Err(gap(store, reachable, next));
    }
    let last = beyond.iter().map(|key| key.last).max().unwrap_or(next.last);
    Ok(Some(format!(
        "the upload of entry {} had not finished, so the later entries up to {last} were left out",
        reachable + 1
    )))
}

pub(super) fn gap(store: &Store, reachable: u64, next: &LogKey) -> RestoreError {
    RestoreError::Gap { reachable, next_key: format!("{}/{}", store.url(), next.key()) }
}
