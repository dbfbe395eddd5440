//! `katomic link`: copies topics and group offsets from another cluster, and takes over from it. It calls the admin
//! API of any node.

mod status;
mod verify;

use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use serde_json::{Value, json};

use super::http;
use super::output::{Output, counted, end, warn};
use crate::state::link::SOURCE;
use crate::types::acl::REGISTRY_TOPIC;

/// The longest wait of one request for a promotion. The command shows what is missing between two requests.
const PROMOTE_STEP: Duration = Duration::from_secs(10);
const PROMOTE_SECONDS: u32 = 30;
/// How long `create` waits for the link's first word from the source.
const FIRST_CONTACT: Duration = Duration::from_secs(2);

/// Where to ask, and what.
#[derive(Debug, Args)]
pub(super) struct LinkArgs {
    /// The admin address of any node.
    #[arg(long, global = true, env = "KATOMIC_ADMIN_ADDR", default_value = "127.0.0.1:9644")]
    admin_addr: String,
    /// Answers as JSON.
    #[arg(long, global = true)]
    json: bool,
    #[command(subcommand)]
    command: LinkCommand,
}

/// What `create` and `update` both take.
#[derive(Debug, Args)]
struct Options {
    /// The groups that may stay behind although they read a linked topic. Any other such group blocks a promotion.
    #[arg(long, value_name = "PATTERN")]
    ignore_groups: Option<String>,
    /// Copies all ACLs of the source, and lists the users who need a password here.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    acls: Option<bool>,
    /// Copies all quotas of the source.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    quotas: Option<bool>,
}

impl Options {
    /// Adds those that were given to a request. A node of an earlier release refuses fields that it does not know.
    fn added_to(&self, mut body: Value) -> Value {
        let all =
            [("ignored_groups", json!(self.ignore_groups)), ("acls", json!(self.acls)), ("quotas", json!(self.quotas))];
        all.into_iter().filter(|(_, value)| !value.is_null()).for_each(|(name, value)| body[name] = value);
        body
    }
}

#[derive(Debug, Subcommand)]
enum LinkCommand {
    /// Starts copying from the cluster that katomic.link.bootstrap.servers names.
    Create {
        /// A regular expression for the whole names of the topics, such as 'orders|payments-.*'.
        #[arg(long, value_name = "PATTERN")]
        topics: String,
        /// The same for the consumer groups and share groups whose offsets are copied.
        #[arg(long, value_name = "PATTERN")]
        groups: String,
        /// Leaves out _schemas, the topic of the schema registry.
        #[arg(long)]
        no_schemas: bool,
        #[command(flatten)]
        options: Options,
    },
    /// Changes what the link copies. The mirrors that still match stay as they are.
    Update {
        /// Replaces the pattern for the topics.
        #[arg(long, value_name = "PATTERN")]
        topics: Option<String>,
        /// Replaces the pattern for the groups. Those that no longer match lose their copied offsets.
        #[arg(long, value_name = "PATTERN")]
        groups: Option<String>,
        /// Copies _schemas.
        #[arg(long, conflicts_with = "no_schemas")]
        schemas: bool,
        /// Leaves out _schemas.
        #[arg(long)]
        no_schemas: bool,
        /// Deletes the mirrors that no longer match.
        #[arg(long)]
        with_topics: bool,
        #[command(flatten)]
        options: Options,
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
        /// How long to wait for that [default: 30, or 12 for a dry run]
        #[arg(long, value_name = "SECONDS")]
        timeout: Option<u32>,
        /// Only prints what is equal, what could not be compared, and what stays behind. Exits with 1 if it is blocked.
        #[arg(long)]
        dry_run: bool,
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
pub(super) fn run(LinkArgs { admin_addr: address, json: as_json, command }: &LinkArgs) -> ExitCode {
    let done = |text: &str, body: Value| (Output::Document(format!("{text}\n"), body), true);
    let result = match command {
        LinkCommand::Create { topics, groups, no_schemas, options } => {
            create(address, &options.added_to(json!({ "topics": topics, "groups": groups, "schemas": !no_schemas })))
                .map(|status| done("The link is created. 'katomic link status' shows its progress.", status))
        }
        LinkCommand::Update { topics, groups, schemas, no_schemas, with_topics, options } => {
            let schemas = (*schemas || *no_schemas).then_some(schemas);
            let body = json!({ "topics": topics, "groups": groups, "schemas": schemas, "with_topics": with_topics });
            ask(address, "PATCH", "/v1/link", Some(&options.added_to(body))).map(|it| done("The link is changed.", it))
        }
        LinkCommand::Status => ask(address, "GET", "/v1/link", None).map(|status| {
            let is_copying_all = status["stopped_partitions"] == 0;
            (Output::Document(status::describe(&status), status), is_copying_all)
        }),
        LinkCommand::Pause => ask(address, "POST", "/v1/link/pause", None).map(|it| done("The link is paused.", it)),
        LinkCommand::Resume => ask(address, "POST", "/v1/link/resume", None).map(|it| done("The link is resumed.", it)),
        LinkCommand::Verify(args) => verify::run(address, args),
        LinkCommand::Promote { timeout, force, dry_run: true } => dry_run(address, *timeout, *force),
        LinkCommand::Promote { timeout, force, .. } => {
            promote(address, Duration::from_secs(timeout.unwrap_or(PROMOTE_SECONDS).into()), *force)
                .map(|status| done(&status::after_promotion(&status, *force, may_have_schemas(address)), status))
        }
        LinkCommand::Delete { with_topics } => {
            ask(address, "DELETE", &format!("/v1/link?with_topics={with_topics}"), None).map(|body| match with_topics {
                true => {
                    done(&format!("The link and its {} are deleted.", counted(&body["deleted_topics"], "topic")), body)
                }
                false => done("The link is deleted. Its topics stay.", body),
            })
        }
    };
    let is_good = result.as_ref().is_ok_and(|(_, is_good)| *is_good);
    let code = end(result.map(|(shown, _)| shown), *as_json);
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

/// Returns whether the registry's topic is among the mirrors, or the node does not list them.
fn may_have_schemas(address: &str) -> bool {
    let mirrors = ask(address, "GET", "/v1/link/mirrors", None).unwrap_or_default();
    mirrors.as_array().is_none_or(|all| all.iter().any(|mirror| mirror["topic"] == REGISTRY_TOPIC))
}

/// Creates the link, and says so if the source cannot be used.
fn create(address: &str, body: &Value) -> Result<Value, String> {
    let (mut status, began) = (ask(address, "POST", "/v1/link", Some(body))?, Instant::now());
    let signs = ["source_cluster_id", "round_age_ms", "last_error"];
    while signs.iter().all(|name| status[*name].is_null()) && began.elapsed() < FIRST_CONTACT {
        std::thread::sleep(FIRST_CONTACT / 40);
        status = ask(address, "GET", "/v1/link", None).unwrap_or(status);
    }
    match status["last_error"].as_str() {
        Some(error) if status["stopped"][0]["topic"] == SOURCE => {
            return Err(format!("the link is created, but stopped: {error}"));
        }
        Some(error) => warn(&format!("the link keeps trying after an error: {error}")),
        None => {}
    }
    if status["acls"] != true {
        warn("users and ACLs are not copied; create them here before the clients move, or give --acls");
    }
    Ok(status)
}

/// Returns the report, and whether the link would be promoted.
fn dry_run(address: &str, timeout: Option<u32>, force: bool) -> Result<(Output, bool), String> {
    let deadline = timeout.map(|seconds| Instant::now() + Duration::from_secs(seconds.into()));
    loop {
        let wait = deadline.map(|at| at.saturating_duration_since(Instant::now()).min(PROMOTE_STEP).as_millis() as u64);
        let request = json!({ "dry_run": true, "force": force, "timeout_ms": wait });
        let status = ask(address, "POST", "/v1/link/promote", Some(&request))?;
        let would_pass = force || status["blockers"] == json!([]);
        if would_pass || status["state"] != "copying" || deadline.is_none_or(|at| Instant::now() >= at) {
            return Ok((Output::Document(status::dry_run(&status), status), would_pass));
        }
    }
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
