//! `katomic health`: reports a node's readiness as an exit code, for health checks in containers without a shell.

use std::process::ExitCode;

use clap::Args;
use serde_json::json;

use super::http;
use super::output::{Output, why_unfit, write_stdout};

/// Whom to ask.
#[derive(Debug, Args)]
pub struct HealthArgs {
    /// The admin address of the node.
    #[arg(long, env = "KATOMIC_ADMIN_ADDR", default_value = "127.0.0.1:9644")]
    pub admin_addr: String,
    /// Answers as JSON.
    #[arg(long, global = true)]
    json: bool,
}

/// Queries `/v1/status/ready`. Succeeds if the node has caught up and knows a leader, and otherwise prints the reason.
pub fn run(args: &HealthArgs) -> ExitCode {
    let (is_ready, message) = match http::look(&args.admin_addr, "/v1/status/ready") {
        // A node with a full disk still serves reads and deletions, so it stays ready.
        Ok((200, response)) if response["disk"]["is_full"] == true => {
            (true, format!("ready, but {}", super::cluster::full_disk(&response["disk"])))
        }
        Ok((200, response)) if response["unfit"].is_object() => {
            (true, format!("ready, but unfit: {}", why_unfit(&response["unfit"])))
        }
        Ok((200, _)) => (true, "ready".to_owned()),
        Ok((status, response)) => {
            let why = response["status"].as_str().map_or_else(|| status.to_string(), str::to_owned);
            let unfit = Some(&response["unfit"]).filter(|unfit| unfit.is_object());
            let unfit = unfit.map(|unfit| format!(", and unfit: {}", why_unfit(unfit)));
            (false, format!("not ready: {why}{}", unfit.unwrap_or_default()))
        }
        Err(error) => (false, format!("not reached at {}: {error}", args.admin_addr)),
    };
    let shown = Output::Document(format!("{message}\n"), json!({ "ready": is_ready, "message": message }));
    // The exit code tells of the node, so a failed write does not change it.
    let _ = write_stdout(shown.render(args.json));
    if is_ready { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
