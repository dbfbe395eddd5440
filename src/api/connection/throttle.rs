//! Records the usage of quotas as debts, which each quota pays off over time. `dispatch` charges the requests.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::api::{Api, Caller};
use crate::state::security::{Entity, QuotaKind};

/// A client that was idle may use this much of its quota at once.
const BURST: Duration = Duration::from_secs(1);
/// The longest debt. Less would let one large request exceed a small quota.
const DEBT_MAX: Duration = Duration::from_secs(3_600);
/// The longest pause after one response. A longer debt continues after the next one.
const THROTTLE_MAX: Duration = Duration::from_secs(60);
/// As in Kafka, a fetch returns the quota of this many seconds at most, or one batch.
pub(in crate::api) const FETCH_SECONDS_MAX: f64 = 10.0;
/// A ShareFetch returns less. Its locks run during the pause, which pays for one fetch of every worker of the quota.
pub(in crate::api) const SHARE_FETCH_SECONDS_MAX: f64 = 0.5;
/// The most debts that are kept. Further clients share one debt for each kind of quota.
const DEBTS_MAX: usize = 20_000;

/// A quota that applies to a request: its kind, the clients that share it, and its rate.
pub(in crate::api) type Applied = (QuotaKind, Entity, f64);

/// For each quota in use, when its usage is paid off.
#[derive(Default)]
struct Debts {
    paid_at: BTreeMap<(QuotaKind, Entity), Instant>,
    swept: Option<Instant>,
}

impl Debts {
    /// Adds usage, and returns for how long the client is now over its quota.
    fn charge(&mut self, (kind, entity, rate): &Applied, amount: f64, now: Instant) -> Duration {
        if self.swept.is_none_or(|at| now >= at + BURST) {
            self.paid_at.retain(|_, at| *at > now);
            self.swept = Some(now);
        }
        let mut key = (*kind, entity.clone());
        if self.paid_at.len() >= DEBTS_MAX && !self.paid_at.contains_key(&key) {
            key.1 = Entity::default();
        }
        let paid_at = self.paid_at.entry(key).or_insert(now);
        let cost = Duration::try_from_secs_f64(amount / rate).unwrap_or(DEBT_MAX).min(DEBT_MAX);
        *paid_at = ((*paid_at).max(now) + cost).min(now + DEBT_MAX);
        paid_at.saturating_duration_since(now + BURST)
    }
}

/// The node's debts, and the pause of one connection.
#[derive(Clone, Default)]
pub(in crate::api) struct Throttle {
    debts: Arc<Mutex<Debts>>,
    muted_until: Arc<Mutex<Option<Instant>>>,
    has_held_back: Arc<AtomicBool>,
}

impl Throttle {
    pub fn for_connection(&self) -> Self {
        Self { debts: self.debts.clone(), muted_until: Arc::default(), has_held_back: Arc::default() }
    }

    /// Returns whether a ShareFetch that finds a debt gets no records. Every second one does get them, and pays with
    /// the pause that follows, because other clients can keep a shared quota in debt for ever.
    pub fn holds_back_share_fetch(&self) -> bool {
        !self.has_held_back.fetch_not(Ordering::Relaxed)
    }

    /// Returns until when the connection must not be read.
    pub fn muted_until(&self) -> Option<Instant> {
        let mut until = self.muted_until.lock();
        *until = until.filter(|until| *until > Instant::now());
        *until
    }

    /// Charges each quota, and returns the longest debt with its kind.
    pub fn charge(&self, applied: &[Applied], amount: impl Fn(QuotaKind) -> f64) -> Option<(Duration, QuotaKind)> {
        let (mut debts, now) = (self.debts.lock(), Instant::now());
        let debts = applied.iter().map(|quota| (debts.charge(quota, amount(quota.0), now), quota.0));
        debts.max().filter(|(debt, _)| *debt >= Duration::from_millis(1))
    }

    /// Charges each quota, and pauses the connection for the longest debt.
    pub fn charge_and_mute(
        &self,
        applied: &[Applied],
        amount: impl Fn(QuotaKind) -> f64,
    ) -> Option<(Duration, QuotaKind)> {
        let (debt, kind) = self.charge(applied, amount)?;
        let (pause, mut until) = (debt.min(THROTTLE_MAX), self.muted_until.lock());
        *until = (*until).max(Some(Instant::now() + pause));
        Some((pause, kind))
    }
}

/// Returns the most bytes that a client's quota lets one fetch return.
pub(in crate::api) fn fetch_bytes_max(api: &Api, caller: &Caller, seconds: f64) -> usize {
    let security = Some(api.security()).filter(|security| !security.quotas.entities.is_empty());
    let quota =
        security.and_then(|it| it.quotas.of_principal(QuotaKind::Consume, &caller.principal, &caller.client_id));
    quota.map_or(usize::MAX, |(_, rate)| (rate * seconds) as usize)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::security::Name;
    use crate::types::settings::group::GroupDefaults;

    #[test]
    fn a_quota_allows_one_burst_and_throttles_the_excess_at_its_rate() {
        let (mut debts, start, ms) = (Debts::default(), Instant::now(), Duration::from_millis);
        let quota = (QuotaKind::Produce, Entity::default(), 1_000.0);
        assert_eq!(debts.charge(&quota, 1_000.0, start), ms(0));
        assert_eq!(debts.charge(&quota, 2_000.0, start), ms(2_000));
        assert_eq!(debts.charge(&quota, 0.0, start + ms(1_500)), ms(500));
        assert_eq!(debts.charge(&quota, 1_500.0, start + ms(60_000)), ms(500), "idle time earns one burst only");
        assert_eq!(debts.charge(&quota, f64::MAX, start + ms(60_000)), DEBT_MAX - BURST);
    }

    #[test]
    fn fifty_workers_of_one_quota_pause_for_less_than_a_default_lock() {
        let (mut debts, mut resumes) = (Debts::default(), [Instant::now(); 50]);
        let quota = (QuotaKind::Consume, Entity::default(), 1_000.0);
        let lock = Duration::from_millis(GroupDefaults::default().share(&BTreeMap::new()).lock_ms);
        for _ in 0..500 {
            let next = resumes.iter_mut().min().unwrap();
            let pause = debts.charge(&quota, quota.2 * SHARE_FETCH_SECONDS_MAX, *next);
            assert!(pause < lock, "{pause:?}");
            *next += pause;
        }
    }

    #[test]
    fn quota_tracking_takes_bounded_memory_for_any_number_of_client_ids() {
        let (mut debts, now) = (Debts::default(), Instant::now());
        let of =
            |id: usize| (QuotaKind::Produce, Entity { user: None, client: Some(Name::Exact(id.to_string())) }, 1.0);
        let last = (0..DEBTS_MAX + 5).map(|id| debts.charge(&of(id), 1.0, now)).max();
        assert_eq!((debts.paid_at.len(), last), (DEBTS_MAX + 1, Some(Duration::from_secs(4))));
        debts.charge(&of(0), 0.0, now + Duration::from_secs(10));
        assert_eq!(debts.paid_at.len(), 1);
    }
}
