//! The periodic work for a node's readers: it adjusts their pace, measures them, and starts the leader's moves.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use super::{follower, spread};
use crate::api::Api;
use crate::api::connection::reading::Reading;
use crate::config::settings::table::NETWORK_OUT;
use crate::egress::TICK;
use crate::types::Term;

const MEASURE_EVERY: Duration = Duration::from_millis(500);
/// A connection's rate is an average over about this many seconds.
const RATE_SECONDS: f64 = 2.0;
/// A connection with fewer bytes per second is light, and so are all those of a node with fewer than the second number.
const HEAVY_RATE_MIN: f64 = 1024.0;
const BUSY_NODE_RATE_MIN: f64 = 256.0 * 1024.0;
/// What has kept a connection from a follower is checked again after this time.
const REPLICAS_KNOWN_FOR: Duration = Duration::from_secs(60);
/// A follower counts as lost when it has not been fresh for this long.
const LOST_AFTER: Duration = Duration::from_secs(3);
/// How often the other nodes' names are resolved again.
const RESOLVE_EVERY: Duration = Duration::from_secs(30);

impl Api {
    /// Paces and spreads this node's readers until the future is dropped.
    pub(crate) async fn manage_readers(self) {
        let (api, (_running, stopped)) = (self.clone(), mpsc::channel());
        // As a task, it would wait behind a thousand busy connections just when it is needed.
        tokio::task::spawn_blocking(move || pace(&api, &stopped));
        tokio::join!(balance(&self), resolve_other_nodes(&self));
    }
}

fn pace(api: &Api, stopped: &mpsc::Receiver<()>) {
    let mut last = Instant::now();
    while stopped.recv_timeout(TICK) == Err(mpsc::RecvTimeoutError::Timeout) {
        // The value −1, which stands for no limit, is no `u64`.
        let limit = api.log.read(|it| api.settings.current(it.configs(), NETWORK_OUT));
        api.log.egress().adjust(std::mem::replace(&mut last, Instant::now()).elapsed(), limit);
    }
}

/// Keeps the addresses current at which `egress` probes the other nodes.
async fn resolve_other_nodes(api: &Api) {
    let (mut known, mut due) = (Vec::new(), Instant::now());
    loop {
        let status = api.cluster.status();
        let others = status.members.iter().filter(|member| member.node_id != status.node_id);
        let names: Vec<String> = others.map(|member| member.rpc.clone()).collect();
        if names != known || due <= Instant::now() {
            let mut addresses: Vec<SocketAddr> = Vec::new();
            for name in &names {
                // Raft's own connections report a name that does not resolve.
                addresses.extend(tokio::net::lookup_host(name).await.into_iter().flatten());
            }
            api.log.egress().set_other_nodes(&addresses);
            (known, due) = (names, Instant::now() + RESOLVE_EVERY);
        }
        tokio::time::sleep(MEASURE_EVERY).await;
    }
}

async fn balance(api: &Api) {
    let (mut last, mut next_round, mut lost) = (Instant::now(), Instant::now(), BTreeMap::new());
    loop {
        tokio::time::sleep(MEASURE_EVERY).await;
        let is_full = api.log.egress().report().is_full;
        let heavy = measure(api, std::mem::replace(&mut last, Instant::now()).elapsed(), is_full);
        let takes_readers = follower::refusal(api).is_none() && spread::is_on(api) && !api.log.declines_moved_readers();
        let is_stale = api.log.serving().is_none() && !api.cluster.is_fresh();
        api.log.egress().update_report(|report| {
            (report.readers, report.is_stale) = (heavy.len(), is_stale);
            report.takes_readers = takes_readers && api.names_leaders();
        });
        let Some(term) = api.log.serving() else { continue };
        if is_full && next_round <= last && api.names_leaders() && spread::is_on(api) {
            spread::round(api, term.leader_epoch(), &heavy).await;
            next_round = Instant::now() + spread::ROUND_EVERY;
        }
        free_stranded_readers(api, term, &mut lost).await;
    }
}

/// Updates the connections' rates. Returns the heavy ones that are not being moved, the heaviest first.
fn measure(api: &Api, elapsed: Duration, is_full: bool) -> Vec<Arc<Reading>> {
    let (now, seconds) = (Instant::now(), elapsed.as_secs_f64());
    let update = |reading: Arc<Reading>| {
        let mut state = reading.state();
        let newest = std::mem::take(&mut state.new_bytes) as f64 / seconds;
        state.rate += (newest - state.rate) * (seconds / RATE_SECONDS).min(1.0);
        state.replicas.take_if(|(_, since)| *since + REPLICAS_KNOWN_FOR < now);
        state.target.take_if(|target| target.until < now);
        let (rate, is_moved) = (state.rate, state.target.is_some());
        drop(state);
        (rate >= HEAVY_RATE_MIN && !is_moved).then_some((rate, reading))
    };
    let mut active: Vec<_> = api.reading.node.all().into_iter().filter_map(update).collect();
    active.sort_unstable_by(|one, other| other.0.total_cmp(&one.0));
    let rates: Vec<f64> = active.iter().map(|(rate, _)| *rate).collect();
    active.truncate(heavy_count(&rates));
    if is_full || rates.iter().sum::<f64>() >= BUSY_NODE_RATE_MIN {
        active.iter().for_each(|(_, reading)| reading.state().visit.note_heavy(now));
    }
    active.into_iter().map(|(_, reading)| reading).collect()
}

/// Returns how many of these descending rates matter: those with nine tenths of the bytes, and all that come close.
fn heavy_count(rates: &[f64]) -> usize {
    let mut left = 0.9 * rates.iter().sum::<f64>();
    let last = rates.iter().find(|rate| {
        left -= **rate;
        left <= 0.0
    });
    last.map_or(0, |last| rates.partition_point(|rate| *rate >= last / 4.0))
}

/// Raises the leader epoch if a lost follower has readers that nothing else brings back. `lost` says since when.
async fn free_stranded_readers(api: &Api, term: Term, lost: &mut BTreeMap<u64, Instant>) {
    let mut followers = api.reading.node.needs_new_epoch.lock().clone();
    followers.retain(|node, epoch| *epoch == term.leader_epoch() && !api.cluster.fresh_followers().contains(node));
    lost.retain(|node, _| followers.contains_key(node));
    let is_lost = |node: &u64| lost.entry(*node).or_insert_with(Instant::now).elapsed() >= LOST_AFTER;
    let Some(node) = followers.into_keys().find(is_lost) else { return };
    tracing::info!(node, "a follower is lost, and some of its readers may need a new epoch to leave it");
    lost.clear();
    if let Err(error) = api.log.raise_term(Term(term.0 + 1)).await {
        tracing::warn!(%error, "the leader epoch is not raised yet");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn light_connections_count_as_heavy_only_if_together_they_take_much_of_the_link() {
        let beside_two_heavy = |light: usize| heavy_count(&[vec![1e6, 4e5], vec![2e3; light]].concat());
        assert_eq!([0, 50, 1_000].map(beside_two_heavy), [2, 2, 1_002]);
        assert_eq!(heavy_count(&[]), 0);
    }
}
