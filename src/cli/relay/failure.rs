//! Why an attempt ends: either the relay starts again, or it stops because records could be missing or wrong.

use chrono::DateTime;

use super::position::{Anchor, Lsn};
use crate::cli::client::session;
use crate::types::relay::Cause;

/// What a stop says if the table may have rows that no topic gets.
const SEND_MISSING: &str = "If the table still has the missing rows, add `--existing send --order-by COLUMN --from \
                            VALUE` and the flags of `relay run`. That sends each row whose COLUMN is at least VALUE, \
                            also one that was sent before.";

/// See the module.
#[derive(Debug, PartialEq)]
pub(super) enum Failure {
    /// Closing everything and starting again may help.
    Passing(Cause, String),
    /// Another relay or `init` is at work, and must not be disturbed.
    Yielding(String),
    Stop(Stop),
}

/// A reason to exit, for the operator.
#[derive(Debug, PartialEq)]
pub(super) struct Stop {
    pub kind: Cause,
    pub cause: String,
    pub remedy: String,
    pub way_on: WayOn,
}

/// How `init` gets past a stop. Each way has its own cost, which the message states.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WayOn {
    /// It does not, or need not.
    None,
    /// The slot lacks the transactions that follow the position.
    Gap,
    /// Only the slot tells how far the relay has come.
    NoPosition,
    /// The position is intact, but the publication may have omitted rows.
    Unpublished,
    /// The log lacks the position, and no timeline tells where the histories part.
    Restored,
    /// The histories part here, and the lost one had relayed rows.
    Fork(Lsn),
    /// The bad rows of the transaction that commits here become dead letters.
    SetAside(Lsn),
    /// The same, but a row is too large for its dead letter.
    Discard(Lsn),
    /// It leaves out the transaction that commits here.
    Past(Lsn),
}

impl Failure {
    pub fn stop(kind: Cause, cause: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self::Stop(Stop { kind, cause: cause.into(), remedy: remedy.into(), way_on: WayOn::None })
    }

    /// Returns the message of a command that does not try again.
    pub fn message(self, name: &str) -> String {
        match self {
            Self::Passing(_, why) | Self::Yielding(why) => why,
            Self::Stop(stop) => stop.message(name, None),
        }
    }
}

impl From<Stop> for Failure {
    fn from(stop: Stop) -> Self {
        Self::Stop(stop)
    }
}

impl Stop {
    pub fn gap(cause: impl Into<String>, way_on: WayOn) -> Self {
        let remedy = match way_on {
            WayOn::Fork(_) => "If this is not the server that the application uses, correct --postgres.",
            WayOn::Unpublished => {
                "Rows may be missing. Make sure that the publication has the outbox, and no other table."
            }
            _ => "Rows may be missing.",
        };
        Self { kind: Cause::Gap, cause: cause.into(), remedy: remedy.to_owned(), way_on }
    }

    /// Returns the message for the relay `name`, whose position has `anchor`.
    pub fn message(&self, name: &str, anchor: Option<Anchor>) -> String {
        let mut lines = vec![format!("stopped: {}", self.cause)];
        let time = anchor.and_then(Anchor::unix_ms).and_then(DateTime::from_timestamp_millis);
        lines.extend(time.map(|time| format!("The last relayed transaction committed at {time}.")));
        lines.push(self.advice(name));
        lines.join("\n")
    }

    /// Returns the remedy, and the way on with its cost.
    pub fn advice(&self, name: &str) -> String {
        let (init, dead_letters) = (format!("katomic relay init {name}"), super::dead_letters_of(name));
        let way_on = match self.way_on {
            WayOn::None => return self.remedy.clone(),
            WayOn::Gap => format!(
                "To go on, run `{init} --at slot`. That loses the rows that committed after the last relayed \
                 transaction and before the slot begins, and repeats none. {SEND_MISSING}"
            ),
            WayOn::NoPosition => format!(
                "To go on, run `{init} --at slot`. That sends what the slot has, and so repeats the rows of the \
                 relay's last seconds, usually 10."
            ),
            WayOn::Unpublished => format!(
                "To go on, run `{init} --at slot`. That loses only the rows that were inserted while their table was \
                 not published, and repeats none. {SEND_MISSING}"
            ),
            WayOn::Restored => format!(
                "To go on, run `{init} --at slot`. That loses no row that the slot has. It repeats the relayed rows \
                 that the slot still has, usually of the last 10 s that the database has kept."
            ),
            WayOn::Fork(fork) => format!(
                "To go on where the timelines part, run `{init} --at {fork}`. That loses and repeats no row. The \
                 topics keep the rows that the database has lost."
            ),
            WayOn::SetAside(commit) => format!(
                "To go on as it is, run `{init} --set-aside {commit}`, and start the relay again. It then delivers \
                 that transaction, with its bad rows in the topic {dead_letters}. That loses and repeats no row. With \
                 `now` for the LSN, it does so for all transactions up to now."
            ),
            WayOn::Discard(commit) => format!(
                "Run `{init} --set-aside {commit}`, and start the relay again. That loses the rows of this size in \
                 that transaction, and leaves a note for each in the topic {dead_letters}. It delivers the other \
                 rows, and repeats none."
            ),
            WayOn::Past(Lsn(commit)) => format!(
                "To leave that transaction out, run `{init} --at {}`. That loses all of its rows, and repeats none.",
                Lsn(commit.saturating_add(1))
            ),
        };
        format!("{}\n{way_on}", self.remedy)
    }
}

/// What the best way past a bad row loses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cost {
    Nothing,
    /// No dead letter can hold the row.
    Row,
    /// PostgreSQL cannot send the rest of the transaction.
    Transaction,
}

/// Why a row cannot become a record.
#[derive(Debug, PartialEq)]
pub(super) struct Fault {
    pub cause: String,
    pub remedy: String,
    pub cost: Cost,
}

impl Fault {
    pub fn unreadable(cause: String, cost: Cost) -> Self {
        let remedy = "PostgreSQL's log keeps the row as it is, so changing the table does not help.".to_owned();
        Self { cause, remedy, cost }
    }

    /// Returns the stop at a row of the transaction that commits at `commit`.
    pub fn stop(self, commit: Option<Lsn>) -> Stop {
        let way_on = match self.cost {
            Cost::Nothing => WayOn::SetAside,
            Cost::Row => WayOn::Discard,
            Cost::Transaction => WayOn::Past,
        };
        Stop { kind: Cause::BadRow, cause: self.cause, remedy: self.remedy, way_on: commit.map_or(WayOn::None, way_on) }
    }

    /// Returns the stop if the catalog has shown the fault, before any row.
    pub fn of_table(self) -> Failure {
        Failure::stop(Cause::Table, self.cause, self.remedy)
    }
}

impl From<session::Failure> for Failure {
    fn from(failure: session::Failure) -> Self {
        match failure {
            session::Failure::Refused(why) => {
                Self::stop(Cause::Katomic, why, "Check --bootstrap, and the flags for TLS and the login.")
            }
            other => Self::Passing(Cause::Katomic, other.into()),
        }
    }
}
