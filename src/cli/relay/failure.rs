//! Why an attempt ends: either the relay starts again, or it stops because records could be missing.

use chrono::DateTime;

use super::position::{Anchor, Lsn};
use crate::cli::client::session;

/// See the module.
#[derive(Debug, PartialEq)]
pub(super) enum Failure {
    /// Closing everything and starting again may help.
    Passing(String),
    Stop(Stop),
}

/// A reason to exit, for the operator.
#[derive(Debug, PartialEq)]
pub(super) struct Stop {
    pub cause: String,
    pub remedy: String,
    pub way_on: WayOn,
}

/// How `init --at` gets past a stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WayOn {
    /// It does not, or need not.
    None,
    /// It accepts that rows may be missing.
    Gap,
    /// It leaves out the transaction that commits here.
    Past(Lsn),
}

impl Failure {
    pub fn stop(cause: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self::Stop(Stop { cause: cause.into(), remedy: remedy.into(), way_on: WayOn::None })
    }

    pub fn gap(cause: impl Into<String>) -> Self {
        Self::Stop(Stop::gap(cause))
    }
}

impl Stop {
    pub fn gap(cause: impl Into<String>) -> Self {
        let remedy =
            "Rows may be missing. If the table still has them, delete and insert them again once the relay runs.";
        Self { cause: cause.into(), remedy: remedy.to_owned(), way_on: WayOn::Gap }
    }

    /// Returns the message for the relay `name`, whose position has `anchor`.
    pub fn message(&self, name: &str, anchor: Option<Anchor>) -> String {
        let mut lines = vec![format!("stopped: {}", self.cause)];
        let time = anchor.and_then(Anchor::unix_ms).and_then(DateTime::from_timestamp_millis);
        lines.extend(time.map(|time| format!("The last relayed transaction committed at {time}.")));
        lines.push(self.remedy.clone());
        lines.extend(match self.way_on {
            WayOn::None => None,
            WayOn::Gap => Some(format!(
                "To go on, run `katomic relay init {name} --at slot`. That loses the rows that the slot lacks, and \
                 repeats relayed rows that it still has, usually of the last 10 s."
            )),
            WayOn::Past(Lsn(commit)) => Some(format!(
                "To leave that transaction out, run `katomic relay init {name} --at {}`. That loses all of its rows, \
                 and repeats none.",
                Lsn(commit.saturating_add(1))
            )),
        });
        lines.join("\n")
    }
}

impl From<session::Failure> for Failure {
    fn from(failure: session::Failure) -> Self {
        match failure {
            session::Failure::Refused(why) => {
                Self::stop(why, "Check --bootstrap, and the flags for TLS and the login.")
            }
            other => Self::Passing(other.into()),
        }
    }
}
