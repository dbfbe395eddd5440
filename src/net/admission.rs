//! The limits on new connections: `max.connections.per.ip` and `max.connection.creation.rate`. It also counts the
//! refusals of all ports.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use dashmap::DashMap;
use metrics::{counter, describe_counter};
use tokio::time::Instant;

use crate::config::open_files::{PORTS, Port};

/// After a quiet time, the connections of this long are accepted at once.
const BURST: Duration = Duration::from_secs(1);

type Counts = Arc<DashMap<IpAddr, u64>>;

/// Decides which connections are accepted, and when.
#[derive(Debug, Default)]
pub struct Admission {
    per_address_max: Option<u64>,
    /// The average time between two connections.
    interval: Option<Duration>,
    open: Counts,
    /// When the connections so far are paid off at the allowed rate.
    paid_at: Option<Instant>,
}

/// Counts one connection of an address until it is dropped.
pub struct Slot(Option<(Counts, IpAddr)>);

impl Drop for Slot {
    fn drop(&mut self) {
        let Some((open, address)) = &self.0 else { return };
        open.remove_if_mut(address, |_, count| {
            *count -= 1;
            *count == 0
        });
    }
}

impl Admission {
    pub fn new(per_address_max: Option<u64>, per_second_max: Option<u64>) -> Self {
        let interval = per_second_max.map(|rate| Duration::from_secs_f64(1.0 / rate.max(1) as f64));
        Self { per_address_max, interval, ..Self::default() }
    }

    /// Waits until the rate allows another connection. Clients wait in the listen backlog meanwhile.
    pub async fn ready(&self) {
        if let Some(at) = self.paid_at.and_then(|at| at.checked_sub(BURST)).filter(|at| *at > Instant::now()) {
            tokio::time::sleep_until(at).await;
        }
    }

    /// Counts a connection. Returns `None` if its address has too many.
    pub fn admit(&mut self, address: IpAddr) -> Option<Slot> {
        let mut slot = Slot(None);
        if let Some(max) = self.per_address_max {
            let mut count = self.open.entry(address).or_default();
            *count = Some(*count + 1).filter(|count| *count <= max)?;
            slot.0 = Some((self.open.clone(), address));
        }
        let now = Instant::now();
        self.paid_at = self.interval.map(|interval| self.paid_at.map_or(now, |at| at.max(now)) + interval);
        Some(slot)
    }
}

/// Counts a connection that was closed for lack of room.
pub(crate) fn count_refusal(port: Port) {
    counter!("katomic_connections_refused_total", "port" => port.name()).increment(1);
}

/// Registers the help texts of the metrics that this file records.
pub(crate) fn describe_metrics() {
    describe_counter!("katomic_connections_refused_total", "Connections closed because too many were open, by port");
    for port in PORTS {
        // `increase` sees the first refusal only if the series existed before it.
        counter!("katomic_connections_refused_total", "port" => port.name()).increment(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn closing_a_connection_frees_a_slot_of_the_per_address_limit() {
        let (mut admission, [one, other]) = (Admission::new(Some(2), None), [[1; 4], [2; 4]].map(IpAddr::from));
        let mut slots = vec![admission.admit(one).unwrap(), admission.admit(one).unwrap()];
        assert!(admission.admit(one).is_none() && admission.admit(other).is_some());
        slots.pop();
        assert!(admission.admit(one).is_some());
        slots.clear();
        assert!(admission.open.is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn connections_beyond_a_burst_are_accepted_at_the_configured_rate() {
        let (mut admission, start) = (Admission::new(None, Some(10)), Instant::now());
        for _ in 0..41 {
            admission.ready().await;
            assert!(admission.admit([1; 4].into()).is_some());
        }
        assert_eq!(start.elapsed().as_secs(), 3);
    }
}
