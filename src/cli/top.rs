//! `katomic top`: shows the activity of one node and the status of its cluster, refreshed periodically.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::Args;
use serde_json::{Value, json};

use super::cluster::table;
use super::http;
use super::output::{counted, write_stdout};
use crate::config::escape;

/// Clears a terminal and goes to its first line.
const CLEAR: &str = "\x1b[2J\x1b[H";

/// What to look at.
#[derive(Debug, Args)]
pub struct TopArgs {
    /// The admin address of the node. The leader has the most statistics.
    #[arg(long, env = "KATOMIC_ADMIN_ADDR", default_value = "127.0.0.1:9644")]
    admin_addr: String,
    /// Answers as JSON.
    #[arg(long, global = true)]
    json: bool,
    /// Seconds between updates.
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u64).range(1..=3600))]
    every: u64,
    /// Exits after this many updates.
    #[arg(long, short = 'n')]
    count: Option<u64>,
}

/// Metric values summed by name. The value of a label in `KEPT` is appended to the name.
type Sums = BTreeMap<String, f64>;

/// Labels whose values are summed separately.
const KEPT: &[&str] = &["result=\"", "redpanda_request=\"", "redpanda_server=\""];

fn sums(page: &str) -> Sums {
    let mut sums = Sums::new();
    for line in page.lines().filter(|line| !line.starts_with('#')) {
        let Some((series, value)) = line.rsplit_once(' ') else { continue };
        let (name, labels) = series.split_once('{').unwrap_or((series, ""));
        let kept = KEPT.iter().find_map(|label| labels.split_once(label)?.1.split('"').next());
        let key = kept.map_or(name.to_owned(), |kept| format!("{name} {kept}"));
        *sums.entry(key).or_default() += value.parse().unwrap_or(0.0);
    }
    sums
}

/// Returns the rates between two scrapes, and the current gauges.
fn figures(before: &Sums, now: &Sums, seconds: f64) -> Value {
    let value = |sums: &Sums, name: &str| sums.get(name).copied().unwrap_or(0.0);
    // A restart resets the counters, which must not give a negative rate.
    let rate = |name: &str| (value(now, name) - value(before, name)).max(0.0) / seconds;
    let syncs = rate("katomic_raft_fsync_latency_seconds_count");
    let group_lag = value(now, "redpanda_kafka_consumer_group_lag_sum") + value(now, "katomic_group_unstarted_records");
    json!({
        "produced_records_per_s": rate("redpanda_kafka_records_produced_total"),
        "produced_bytes_per_s": rate("redpanda_kafka_request_bytes_total produce"),
        "fetched_records_per_s": rate("redpanda_kafka_records_fetched_total"),
        "fetched_bytes_per_s": rate("redpanda_kafka_request_bytes_total consume"),
        "clients": value(now, "redpanda_rpc_active_connections kafka") as u64,
        "commits_per_s": rate("katomic_txn_total committed"),
        "aborts_per_s": rate("katomic_txn_total aborted"),
        "open_transactions": value(now, "katomic_txn_open") as u64,
        "group_lag": group_lag as u64,
        "share_lag": value(now, "katomic_share_lag") as u64,
        "syncs_per_s": syncs,
        "sync_ms": if syncs > 0.0 { 1000.0 * rate("katomic_raft_fsync_latency_seconds_sum") / syncs } else { 0.0 },
        "disk_free_bytes": value(now, "redpanda_storage_disk_free_bytes") as u64,
    })
}

/// Formats the result of [`figures`].
fn activity(figures: &Value) -> String {
    let of = |name: &str| figures[name].as_f64().unwrap_or(0.0);
    format!(
        "produced {:.0} records/s, {:.1} MiB/s   fetched {:.0} records/s, {:.1} MiB/s   clients {:.0}\n\
         transactions {:.0} committed/s, {:.0} aborted/s, {:.0} open   groups behind {}\n\
         syncs {:.0}/s of {:.2} ms   disk {:.1} GiB free\n",
        of("produced_records_per_s"),
        of("produced_bytes_per_s") / f64::from(1 << 20),
        of("fetched_records_per_s"),
        of("fetched_bytes_per_s") / f64::from(1 << 20),
        of("clients"),
        of("commits_per_s"),
        of("aborts_per_s"),
        of("open_transactions"),
        counted((of("group_lag") + of("share_lag")) as u64, "record"),
        of("syncs_per_s"),
        of("sync_ms"),
        of("disk_free_bytes") / f64::from(1 << 30),
    )
}

fn poll(args: &TopArgs) -> Result<(Value, Sums), String> {
    let error = |error: std::io::Error| format!("the node at {} (admin): {error}", args.admin_addr);
    let (status, overview) = http::ask(&args.admin_addr, "GET", "/v1/cluster/status", None).map_err(error)?;
    if status != 200 {
        return Err(overview["message"].as_str().map_or_else(|| format!("the answer is {status}"), str::to_owned));
    }
    let (_, page) = http::text(&args.admin_addr, "GET", "/metrics", None).map_err(error)?;
    Ok((overview, sums(&page)))
}

/// Refreshes the display until it is interrupted or has reached `--count`. Keeps polling a node that does not respond.
pub fn run(args: &TopArgs) -> ExitCode {
    let mut before: Option<(Instant, Sums)> = None;
    let mut polls = 0;
    loop {
        let (text, value) = match poll(args) {
            Err(error) => (format!("{error}\n"), json!({ "error": error })),
            Ok((overview, now)) => {
                let at = Instant::now();
                let (since, last) = before.replace((at, now.clone())).unwrap_or((at, now.clone()));
                let seconds = at.duration_since(since).as_secs_f64().max(0.001);
                let figures = figures(&last, &now, seconds);
                let text = format!("{}\n{}", table(&overview), activity(&figures));
                (text, json!({ "cluster": overview, "activity": figures }))
            }
        };
        let (clear, shown) = if args.json { ("", format!("{value}\n")) } else { (CLEAR, text) };
        if write_stdout(format!("{clear}{}", escape::lines(&shown))).is_err() {
            return ExitCode::SUCCESS;
        }
        polls += 1;
        if args.count.is_some_and(|count| polls >= count) {
            return if before.is_some() { ExitCode::SUCCESS } else { ExitCode::FAILURE };
        }
        std::thread::sleep(Duration::from_secs(args.every));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_top_command_computes_rates_from_two_metric_scrapes() {
        let page = |records: u32, committed: u32| {
            format!(
                "# HELP x y\nredpanda_kafka_records_produced_total{{redpanda_topic=\"a\"}} {records}\n\
                 redpanda_kafka_records_produced_total{{redpanda_topic=\"b\"}} {records}\n\
                 redpanda_rpc_active_connections{{redpanda_server=\"kafka\"}} 4\nredpanda_rpc_active_connections{{redpanda_server=\"internal\"}} 2\n\
                 katomic_txn_total{{result=\"committed\"}} {committed}\nkatomic_txn_total{{result=\"aborted\"}} 9\nkatomic_txn_open 3\n"
            )
        };
        let (before, now) = (sums(&page(100, 10)), sums(&page(300, 50)));
        let shown = activity(&figures(&before, &now, 2.0));
        assert!(shown.contains("produced 200 records/s"), "{shown}");
        assert!(shown.contains("clients 4\n"), "{shown}");
        assert!(shown.contains("20 committed/s, 0 aborted/s, 3 open"), "{shown}");
        assert!(
            activity(&figures(&now, &before, 2.0)).contains("produced 0 records/s"),
            "a restart is no negative rate"
        );
    }
}
