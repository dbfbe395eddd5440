//! `katomic link verify`: compares the mirrors with the source, and shows its progress.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use clap::Args;

use super::ask;
use super::status::duration;
use crate::cli::login;
use crate::cli::output::{Output, counted, warn};
use crate::config::security::client::{Credentials, LinkSource};
use crate::config::{escape, file, kafka_file};
use crate::link::source::Source;
use crate::link::verify::{Comparison, Mirror, Verified};
use crate::state::link::{Patterns, Scope};

const TIMEOUT: Duration = Duration::from_secs(60);
const PROGRESS_EVERY: Duration = Duration::from_secs(2);

/// The two clusters.
#[derive(Debug, Args)]
pub(super) struct VerifyArgs {
    /// Kafka addresses of the source.
    #[arg(long, value_name = "HOST:PORT,…")]
    source: String,
    /// A client's properties file with the login and the TLS files for the source.
    #[arg(long, value_name = "FILE")]
    source_config: Option<PathBuf>,
    /// Kafka addresses of this cluster.
    #[arg(long, short, env = "KATOMIC_BOOTSTRAP", default_value = "127.0.0.1:9092", value_name = "HOST:PORT,…")]
    bootstrap: String,
    /// The same file for this cluster's Kafka port [default: the login and TLS flags]
    #[arg(long, value_name = "FILE")]
    bootstrap_config: Option<PathBuf>,
}

fn read_credentials(path: &Path) -> Result<Credentials, String> {
    let in_file = |error: &dyn std::fmt::Display| format!("{}: {error}", path.display());
    let text = file::read_text(path).map_err(|error| in_file(&error))?;
    kafka_file::check_blanks(&text).map_err(|error| in_file(&error))?;
    let (credentials, ignored) = Credentials::of_file(&text).map_err(|error| in_file(&error))?;
    if !ignored.is_empty() {
        warn(&in_file(&format!("these settings are not used: {}", ignored.join(", "))));
    }
    Ok(credentials)
}

fn cluster(addresses: &str, credentials: Credentials, advice: &'static str) -> Source {
    let bootstrap = addresses.split(',').map(str::trim).filter(|it| !it.is_empty()).map(str::to_owned).collect();
    Source::new(&LinkSource { bootstrap, credentials }, TIMEOUT, (advice, advice))
}

/// Returns the result, and whether the clusters agree.
pub(super) fn run(admin_addr: &str, args: &VerifyArgs) -> Result<(Output, bool), String> {
    let theirs = args.source_config.as_deref().map_or_else(|| Ok(Credentials::default()), read_credentials)?;
    let ours = args.bootstrap_config.as_deref().map_or_else(|| login::get().credentials(), read_credentials)?;
    let clusters =
        [cluster(&args.source, theirs, "--source-config"), cluster(&args.bootstrap, ours, "--bootstrap-config")];
    let status = ask(admin_addr, "GET", "/v1/link", None)?;
    let mirrors = serde_json::from_value::<Vec<Mirror>>(ask(admin_addr, "GET", "/v1/link/mirrors", None)?);
    let mirrors = mirrors.map_err(|error| format!("the list of mirrors cannot be read: {error}"))?;
    let [topics, groups] = ["topics", "groups"].map(|name| status[name].as_str().unwrap_or_default().to_owned());
    let scope = Scope::from(Patterns { topics, groups, has_schemas: status["schemas"] == true });
    let (began, mut shown) = (Instant::now(), Instant::now());
    let mut progress = |so_far: &Verified| {
        if shown.elapsed() >= PROGRESS_EVERY {
            shown = Instant::now();
            warn(&describe_progress(so_far, began.elapsed()));
        }
    };
    let link = (&scope, &mirrors[..], status["state"] == "promoted");
    let source = (status["source_cluster_id"].as_str(), status["ignored_groups"].as_str().unwrap_or_default());
    let found = Comparison::run(clusters, link, source, &mut progress)?;
    let verdict = match found.differences.len() {
        0 => "no difference".to_owned(),
        count => counted(count, "difference"),
    };
    let lines = found.notes.iter().map(|note| format!("note: {note}")).chain(found.differences.iter().cloned());
    let lines: Vec<String> = lines.map(|line| escape::line(&line) + "\n").collect();
    let (records, partitions, groups) =
        (counted(found.records, "record"), counted(found.partitions, "partition"), counted(found.groups, "group"));
    let text = format!("{}Compared {records} in {partitions}, and {groups}: {verdict}.\n", lines.concat());
    Ok((Output::Document(text, serde_json::json!(found)), found.differences.is_empty()))
}

fn describe_progress(so_far: &Verified, elapsed: Duration) -> String {
    let share = (so_far.offsets.0 as f64 / so_far.offsets.1.max(1) as f64).clamp(1e-9, 1.0);
    let (rate, left) = (so_far.records as f64 / elapsed.as_secs_f64(), elapsed.as_secs_f64() * (1.0 - share) / share);
    format!("compared {:.0} %, {rate:.0} records/s, about {} left", 100.0 * share, duration(left as u64))
}
