//! The log lines by which Redpanda says that it is ready. Testcontainers and Quarkus read a container's output until
//! one of them appears, so they are written under every log filter, and nothing follows them on their line.

use std::io::Write;
use std::time::Duration;

use crate::log::Log;

const LINES: [&str; 2] = ["Started Kafka API server", "Successfully started Redpanda!"];
const POLL_EVERY: Duration = Duration::from_millis(10);

/// Logs the lines once this node knows a leader and has caught up, so that a client's first request works.
pub(super) async fn announce(log: Log) {
    while !(log.is_caught_up() && log.is_led()) {
        tokio::time::sleep(POLL_EVERY).await;
    }
    let is_json = std::env::var("KATOMIC_LOG_FORMAT").is_ok_and(|format| format.trim().eq_ignore_ascii_case("json"));
    // Redpanda writes this one only for a new cluster. A wait for it should also end on a volume that is used again.
    let initialized = format!("Initialized cluster_id to {}", log.cluster_id());
    for line in [LINES[0], LINES[1], initialized.as_str()] {
        if tracing::enabled!(tracing::Level::INFO) {
            tracing::info!("{line}");
            continue;
        }
        let json = serde_json::json!({"level": "INFO", "fields": {"message": line}, "target": module_path!()});
        let line = if is_json { format!("{json}\n") } else { format!("{line}\n") };
        // As for every log line, a closed standard error does not stop the node.
        let _ = std::io::stderr().write_all(line.as_bytes());
    }
}
