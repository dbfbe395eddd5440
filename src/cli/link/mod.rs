//! `katomic link`: copies topics and group offsets from another cluster, and takes over from it. It calls the admin
//! API of any node.

mod status;
mod verify;

use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use serde_json::{Value, json};

use super::output::{Output, end, warn};
use super::{http, login};

/// The longest wait of one request for a promotion. The command shows what is missing between two requests.
const PROMOTE_STEP: Duration = Duration::from_secs(10);

/// Where to ask, and what.
#[derive(Debug, Args)]
pub(super) struct LinkArgs {
    /// The admin address of any node.
    #[arg(long, global = true, env = "KATOMIC_ADMIN_ADDR", default_value = "127.0.0.1:9644")]
    admin_addr: String,
    #[command(subcommand)]
    command: LinkCommand,
}

#[derive(Debug, Subcommand)]
enum LinkCommand {
    /// Starts copying from the cluster that katomic.link.bootstrap.servers names.
    Create {
        /// A regular expression for the whole names of the topics, such as 'orders|payments-.*'.
        #[arg(long, value_name = "PATTERN")]
        topics: String,
        /// The same for the consumer groups whose offsets are copied.
        #[arg(long, value_name = "PATTERN")]
        groups: String,
        /// Leaves out _schemas, the topic of the schema registry.
        #[arg(long)]
        no_schemas: bool,
    },
    /// Shows the lag, the rate, and what blocks a promotion. Exits with 1 if a partition is stopped.
    Status,
    /// Stops the copying until `resume`.
    Pause,
    /// Continues the copying.
    Resume,
    /// Reads both clusters and compares their records and group offsets. Exits with 1 if they differ.
    Verify(verify::VerifyArgs),
    /// Makes the copied topics writable and their groups usable, once nothing would be lost.
    Promote {
        /// How long to wait for that.
        #[arg(long, value_name = "SECONDS", default_value_t = 30)]
        timeout: u32,
        /// Promotes at once, for a source that is lost. Its last records are then missing.
        #[arg(long)]
        force: bool,
    },
    /// Forgets a promoted link. Its topics stay.
    Delete {
        /// Deletes a link that is not promoted, and the topics that it has copied.
        #[arg(long)]
        with_topics: bool,
    },
}

/// Runs the command.
pub(super) fn run(LinkArgs { admin_addr: address, command }: &LinkArgs) -> ExitCode {
    let done = |text: &str, body: Value| (Output::Document(format!("{text}\n"), body), true);
    let result = match command {
        LinkCommand::Create { topics, groups, no_schemas } => {
            let body = json!({ "topics": topics, "groups": groups, "schemas": !no_schemas });
            ask(address, "POST", "/v1/link", Some(&body)).map(|status| {
                warn("users, ACLs and quotas are not copied; create them here before the clients move");
                done("The link is created. 'katomic link status' shows its progress.", status)
            })
        }
        LinkCommand::Status => ask(address, "GET", "/v1/link", None).map(|status| {
            let is_copying_all = status["stopped_partitions"] == 0;
            (Output::Document(status::describe(&status), status), is_copying_all)
        }),
        LinkCommand::Pause => ask(address, "POST", "/v1/link/pause", None).map(|it| done("The link is paused.", it)),
        LinkCommand::Resume => ask(address, "POST", "/v1/link/resume", None).map(|it| done("The link is copying.", it)),
        LinkCommand::Verify(args) => verify::run(address, args),
        LinkCommand::Promote { timeout, force } => promote(address, Duration::from_secs((*timeout).into()), *force)
            .map(|status| done(&status::after_promotion(&status, *force), status)),
        LinkCommand::Delete { with_topics } => {
            ask(address, "DELETE", &format!("/v1/link?with_topics={with_topics}"), None).map(|body| match with_topics {
                true => done(&format!("The link and its {} topics are deleted.", body["deleted_topics"]), body),
                false => done("The link is deleted. Its topics stay.", body),
            })
        }
    };
    let is_good = result.as_ref().is_ok_and(|(_, is_good)| *is_good);
    let code = end(result.map(|(shown, _)| shown), login::get().wants_json);
    if is_good { code } else { ExitCode::FAILURE }
}

fn send(address: &str, method: &str, path: &str, body: Option<&Value>) -> Result<(u16, Value), String> {
    http::ask(address, method, path, body).map_err(|error| format!("the node at {address}: {error}"))
}

/// Sends a request, and returns its body or the reason for its refusal.
fn ask(address: &str, method: &str, path: &str, body: Option<&Value>) -> Result<Value, String> {
    match send(address, method, path, body)? {
        (200, body) => Ok(body),
        (status, body) => Err(refusal(status, &body)),
    }
}

fn refusal(status: u16, body: &Value) -> String {
    body["message"].as_str().map_or_else(|| format!("the node answers with status {status}"), str::to_owned)
}

fn promote(address: &str, timeout: Duration, force: bool) -> Result<Value, String> {
    let deadline = Instant::now() + timeout;
    loop {
        let wait = deadline.saturating_duration_since(Instant::now()).min(PROMOTE_STEP);
        let request = json!({ "force": force, "timeout_ms": wait.as_millis() as u64 });
        let (status, body) = send(address, "POST", "/v1/link/promote", Some(&request))?;
        let may_pass = status == 503 || body["link"]["state"] == "copying";
        match refusal(status, &body) {
            _ if status == 200 => return Ok(body),
            why if may_pass && Instant::now() < deadline => warn(&format!("waiting: {why}")),
            why if status == 503 => return Err(format!("{why}; 'katomic link status' shows whether it is promoted")),
            why => return Err(format!("the link is not promoted: {why}")),
        }
        std::thread::sleep(super::client::RETRY_AFTER);
    }
}
