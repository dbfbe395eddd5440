//! The link: copies topics and group offsets from another cluster, the *source* (`docs/reference/link.md`).
//!
//! It runs on the leader, on threads of its own, and reads the source as a `read_committed` consumer does. One thread
//! runs the rounds, and one for each of the source's brokers copies records. A new leader goes on from the replicated
//! state alone (`state/link/mod.rs`).
//!
//! Begin reading at `start`, and then `run` in `rounds.rs`. The manual calls a round a *cycle*.

mod checks;
pub(crate) mod cursor;
mod epochs;
mod fetcher;
mod groups;
mod keys;
mod offsets;
mod progress;
mod queues;
mod reader;
mod review;
mod rounds;
mod session;
mod settings;
pub(crate) mod source;
mod topics;
pub(crate) mod verify;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::watch;

use crate::api::Api;
use crate::config::security::client::{BOOTSTRAP, LinkSource};
use crate::state::link::{LinkAction, Report};
use session::Session;

/// The name of the link's threads. A panic in one does not end the process, because the source may have caused it.
pub(crate) const THREAD: &str = "link";
/// How soon a new link, or this node's leadership, is noticed.
const POLL: Duration = Duration::from_millis(200);
/// The pause after a failure that no retry is likely to cure.
const FAILED_PAUSE: Duration = Duration::from_secs(5);

/// Starts the thread that runs the link whenever this node leads, until `stop` turns true. Call it in a runtime.
pub(crate) fn start(api: Api, source: Option<LinkSource>, stop: watch::Receiver<bool>) -> std::io::Result<()> {
    let runtime = Handle::current();
    let supervise = move || {
        while !*stop.borrow() {
            std::thread::sleep(POLL);
            let Some(session) = Session::begin(&api, &runtime, &stop) else { continue };
            let error = match &source {
                None => format!("the leader, node {}, has no {BOOTSTRAP}", api.log.status().node_id),
                Some(source) => match catch_unwind(AssertUnwindSafe(|| rounds::run(&session, source))) {
                    Ok(()) => continue,
                    Err(_) => "the link has failed with a panic, which the leader has logged".to_owned(),
                },
            };
            let last = session.read().map(|(_, link)| link.report).unwrap_or_default();
            let report = Report { error: Some(error), lag_records: last.lag_records, ..Report::default() };
            // The next session reports it again.
            let _ = session.propose(LinkAction::Report(Box::new(report)));
            session.sleep(FAILED_PAUSE);
            session.end();
        }
    };
    std::thread::Builder::new().name(THREAD.to_owned()).spawn(supervise).map(drop)
}
