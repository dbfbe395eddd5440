//! What a node reads of a relay's position, which is the metadata of an offset in [`RELAY_TOPIC`](super::RELAY_TOPIC).

use serde::{Deserialize, Serialize};

/// How the metadata of a *kept* offset begins. It never expires, and only a transaction may replace it.
pub(crate) const KEPT: &str = r#"{"kept":true,"#;

/// What a relay was doing when it last committed its position.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum State {
    /// `init` has not finished.
    Begun,
    #[default]
    Running,
    /// It tries again by itself.
    Waiting,
    /// It has exited, and needs the operator.
    Stopped,
}

/// The kind of reason for which a relay waits or has stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Cause {
    /// A row cannot become a record.
    BadRow,
    /// Rows may be missing.
    Gap,
    /// The table does not suit the flags, or could repeat rows.
    Table,
    /// Commits wait for a synchronous standby.
    Standby,
    Postgres,
    /// The cluster has refused a request, as for a missing topic or right.
    Katomic,
}

/// The member `report` of a position. The positions of 0.6 have none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Report {
    pub state: State,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<Cause>,
    /// The cause in words. It may quote a row.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub note: String,
    /// The log that PostgreSQL keeps for the relay's slot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retained_bytes: Option<u64>,
    /// When it was written, in Unix seconds by the relay's clock.
    pub at: i64,
}

impl State {
    /// Returns the word for metrics and JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::Begun => "begun",
            Self::Running => "running",
            Self::Waiting => "waiting",
            Self::Stopped => "stopped",
        }
    }
}

impl Cause {
    /// Returns the word for metrics and JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::BadRow => "bad_row",
            Self::Gap => "gap",
            Self::Table => "table",
            Self::Standby => "standby",
            Self::Postgres => "postgres",
            Self::Katomic => "katomic",
        }
    }
}
