//! Postpones the deletions that fail, so that a locked object neither stops a sweep nor costs requests in each one.
//!
//! Every failure is treated alike, because each cloud has its own errors for locks, holds and missing rights.

use std::collections::BTreeMap;

use crate::store::StoreError;

/// The longest pause before a deletion is tried again, and that between two warnings, in sweeps.
const PAUSE_SWEEPS_MAX: u64 = 64;
/// The failures after which a sweep leaves the rest of a kind to the next one. Callers begin with the oldest objects,
/// whose locks end first.
const FAILURES_MAX: usize = 16;

/// The deletions that have failed in a tenure.
#[derive(Default)]
pub(super) struct Deletions {
    /// The number of the current sweep.
    sweep: u64,
    postponed: BTreeMap<String, Postponed>,
    /// The failures of each kind in this sweep.
    failures: BTreeMap<&'static str, usize>,
    /// The first sweep that may warn again.
    warn_from: u64,
}

struct Postponed {
    until: u64,
    pause: u64,
}

impl Deletions {
    pub fn begin_sweep(&mut self) {
        self.sweep += 1;
        self.failures.clear();
    }

    pub fn has_failed(&self, key: &str) -> bool {
        self.postponed.contains_key(key)
    }

    /// Runs the deletion of `key`, unless it is postponed. Returns whether it has succeeded.
    pub async fn attempt(
        &mut self,
        kind: &'static str,
        key: &str,
        deletion: impl Future<Output = Result<(), StoreError>>,
    ) -> bool {
        let failures = self.failures.entry(kind).or_default();
        if *failures == FAILURES_MAX || self.postponed.get(key).is_some_and(|it| self.sweep < it.until) {
            return false;
        }
        let earlier = self.postponed.remove(key);
        let Err(error) = deletion.await else { return true };
        *failures += 1;
        let pause = earlier.map_or(1, |it| (it.pause * 4).min(PAUSE_SWEEPS_MAX));
        self.postponed.insert(key.to_owned(), Postponed { until: self.sweep + pause, pause });
        if self.sweep >= self.warn_from {
            self.warn_from = self.sweep + PAUSE_SWEEPS_MAX;
            let postponed = self.postponed.len();
            tracing::warn!(kind, postponed, %error, "a deletion in the store failed, and is tried again later");
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn failed_deletions_are_repeated_rarely_and_hold_up_no_others() {
        let (mut deletions, mut tries) = (Deletions::default(), vec![Vec::new(); 100]);
        for sweep in 0..200 {
            deletions.begin_sweep();
            for (key, tries) in tries.iter_mut().enumerate() {
                let locked = async {
                    tries.push(sweep);
                    Err(StoreError::Failed("locked".into()))
                };
                assert!(!deletions.attempt("log", &key.to_string(), locked).await);
            }
            assert!(tries.iter().filter(|it| it.last() == Some(&sweep)).count() <= FAILURES_MAX);
            assert!(deletions.attempt("base", "free", async { Ok(()) }).await);
        }
        assert_eq!(tries[0], [0, 1, 5, 21, 85, 149]);
        assert!(tries.iter().all(|it| (4..=6).contains(&it.len())), "{tries:?}");
    }
}
