//! Chooses the base of a restore, and refuses early what the keys show to be out of reach.
//!
//! The keys cannot tell which objects a copy of the cluster wrote. So the replay decides where it ends, and checks
//! that again.

use super::{RestoreError, Until};
use crate::log::archive::backup::catalog::Catalog;
use crate::log::archive::backup::format;
use crate::log::archive::backup::keys::{BaseKey, LogKey};
use crate::log::archive::backup::outline::Outline;
use crate::log::entry::{self, Stored};
use crate::state::archive::Tenure;
use crate::store::{Store, StoreError};
use crate::wal::StoredFrame;

/// The longest time that the objects after an unfinished PUT may span, if a restore of everything is to stop there.
const UNFINISHED_SPAN_MS_MAX: i64 = 10_000;

/// Reads the outline of a backup. Fails if it has two histories at that moment, and none is chosen.
pub(super) async fn outline(store: &Store, history: Option<Tenure>, until: Until) -> Result<Outline, RestoreError> {
    let mut outline = Outline::read(store).await?;
    if let Some(unknown) = history.filter(|tenure| !outline.choose(*tenure)) {
        return Err(RestoreError::UnknownTenure(unknown));
    }
    if outline.bases.is_empty() {
        return Err(outline.lost().last().map_or(RestoreError::NoBase(store.url()), |base| {
            let source = format::damaged(store, &base.id.key(), "a block is missing or has the wrong size");
            RestoreError::Base { index: base.id.index, source }
        }));
    }
    match outline.histories() {
        spans @ [_, second, ..] if candidates(&outline, until).1 >= second.tenure.index.0 => {
            Err(RestoreError::Histories(spans.to_vec()))
        }
        _ => Ok(outline),
    }
}

/// Returns the bases that are not later than `until`, and an entry that is not earlier.
pub(super) fn candidates(outline: &Outline, until: Until) -> (&[BaseKey], u64) {
    let bases = &outline.listed[..];
    match until {
        Until::Latest => (bases, u64::MAX),
        Until::Index(index) => (&bases[..bases.partition_point(|base| base.id.index <= index)], index),
        Until::Time(time) => match bases.iter().position(|base| base.entry_ms > time) {
            Some(later) => (&bases[..later], bases[later].id.index),
            None => (bases, u64::MAX),
        },
    }
}

/// Returns the last entry to restore from the base of `catalog`, as far as the keys tell.
pub(super) async fn last_entry(
    store: &Store,
    catalog: &Catalog,
    candidates: &[BaseKey],
    until: Until,
) -> Result<u64, RestoreError> {
    let base = &catalog.bases[0];
    let (end, reached) = catalog.reach(base);
    let last = match until {
        Until::Latest => {
            check_end(store, end, catalog.after(base).skip(reached.len()).map(|object| object.key).collect())?;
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
    // An older base replaces an unusable one only if the log reaches that.
    if last <= end && candidates.last().is_some_and(|newest| newest.id.index <= end) {
        return Ok(last);
    }
    match catalog.after(base).nth(reached.len()) {
        Some(next) => Err(gap(store, end, &next.key)),
        None => Err(out_of_range()),
    }
}

/// Returns the index before the first command that is later than `time`, if the log has one after the base.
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
