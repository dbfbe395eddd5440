//! Metrics of fetch sessions, and of fetches that wait for their client's commit.

use metrics::{counter, describe_counter, describe_gauge, gauge};

use crate::read::Reader;

pub(super) fn describe() {
    describe_gauge!("katomic_fetch_sessions", "Fetch sessions of this node");
    describe_gauge!("katomic_fetch_session_partitions", "Partitions in all fetch sessions");
    describe_counter!("katomic_fetch_holds_total", "Fetches that waited for their client's commit, by result");
    for result in ["released", "timed_out"] {
        counter!("katomic_fetch_holds_total", "result" => result).increment(0);
    }
}

pub(super) fn record(reader: &Reader) {
    let (sessions, partitions) = reader.sessions().sizes();
    gauge!("katomic_fetch_sessions").set(sessions as f64);
    gauge!("katomic_fetch_session_partitions").set(partitions as f64);
}
