//! `katomic health`: whether a node serves, as an exit code. For containers without a shell, whose health check is a program.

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

/// Asks `/v1/status/ready`: success while the node has caught up and knows a leader. Says what is the matter otherwise.
pub fn run(args: &HealthArgs) -> ExitCode {
    let (code, said) = match http::look(&args.admin_addr, "/v1/status/ready") {
        // A node with a full disk still serves reads and deletions, so it stays ready.
        Ok((200, answer)) if answer["disk"]["is_full"] == true => {
            (ExitCode::SUCCESS, format!("ready, but {}", super::cluster::full_disk(&answer["disk"])))
        }
        Ok((200, _)) => (ExitCode::SUCCESS, "ready".to_owned()),
        Ok((status, answer)) => {
            let why = answer["status"].as_str().map_or_else(|| status.to_string(), str::to_owned);
            (ExitCode::FAILURE, format!("not ready: {why}"))
        }
        Err(error) => (ExitCode::FAILURE, format!("not reached at {}: {error}", args.admin_addr)),
    };
    // Nobody is left to be told where it cannot be written.
    let _ = writeln!(std::io::stdout(), "{said}");
    code
}
