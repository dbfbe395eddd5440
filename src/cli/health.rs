//! `katomic health`: reports a node's readiness as an exit code, for health checks in containers without a shell.

use std::io::Write;
use std::process::ExitCode;

use clap::Args;

use super::http;

/// Whom to ask.
#[derive(Debug, Args)]
pub struct HealthArgs {
    /// The admin address of the node.
    #[arg(long, env = "KATOMIC_ADMIN_ADDR", default_value = "127.0.0.1:9644")]
    pub admin_addr: String,
}

/// Queries `/v1/status/ready`. Succeeds if the node has caught up and knows a leader, and otherwise prints the reason.
pub fn run(args: &HealthArgs) -> ExitCode {
    let (code, message) = match http::look(&args.admin_addr, "/v1/status/ready") {
        // A node with a full disk still serves reads and deletions, so it stays ready.
        Ok((200, response)) if response["disk"]["is_full"] == true => {
            (ExitCode::SUCCESS, format!("ready, but {}", super::cluster::full_disk(&response["disk"])))
        }
        Ok((200, _)) => (ExitCode::SUCCESS, "ready".to_owned()),
        Ok((status, response)) => {
            let why = response["status"].as_str().map_or_else(|| status.to_string(), str::to_owned);
            (ExitCode::FAILURE, format!("not ready: {why}"))
        }
        Err(error) => (ExitCode::FAILURE, format!("not reached at {}: {error}", args.admin_addr)),
    };
    // A failed write cannot be reported anywhere.
    let _ = writeln!(std::io::stdout(), "{message}");
    code
}
