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

/// The age from which a report no longer describes the present. A relay that lives commits at least every 10 s.
const STALE_AFTER_MS: i64 = 60_000;

/// Returns whether an offset with this metadata is kept.
pub(crate) fn is_kept(metadata: &str) -> bool {
    metadata.starts_with(KEPT)
}

/// Returns the name of the relay that would have this group.
pub(crate) fn name_in(group: &str) -> Option<&str> {
    group.strip_prefix(super::RELAY_TOPIC)?.strip_prefix('-')
}

/// What a position tells about its relay now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Condition {
    /// The name of a [`State`], or `unknown` without a report, or `silent` if the relay should have committed since.
    pub state: &'static str,
    pub cause: Option<&'static str>,
    /// `None` if the report is stale.
    pub retained_bytes: Option<u64>,
}

impl Condition {
    /// Reads a position. Without `committed_ms`, the relay's own clock gives the age of the report.
    pub fn of(metadata: &str, committed_ms: Option<i64>, now_ms: i64) -> Self {
        let only = |state| Self { state, cause: None, retained_bytes: None };
        let Some(report) = report_in(metadata) else { return only("unknown") };
        let is_stale = now_ms.saturating_sub(committed_ms.unwrap_or(report.at.saturating_mul(1_000))) > STALE_AFTER_MS;
        if is_stale && matches!(report.state, State::Running | State::Waiting) {
            return only("silent");
        }
        let retained_bytes = report.retained_bytes.filter(|_| !is_stale);
        Self { state: report.state.name(), cause: report.cause.map(Cause::name), retained_bytes }
    }
}

/// Returns how many dead letters the relay with this position has written.
pub(crate) fn dead_letters_in(metadata: &str) -> u64 {
    let position: serde_json::Value = serde_json::from_str(metadata).unwrap_or_default();
    position["dead_letters"].as_u64().unwrap_or(0)
}

fn report_in(metadata: &str) -> Option<Report> {
    let mut position: serde_json::Value = serde_json::from_str(metadata).ok()?;
    let report = position.get_mut("report")?;
    // A cause that only a newer relay knows must not hide the state.
    report.as_object_mut()?.retain(|name, value| name != "cause" || Cause::deserialize(&*value).is_ok());
    Report::deserialize(&*report).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_or_stale_report_is_not_shown_as_current() {
        let seen = |report: &str, age_ms: i64| {
            let metadata = format!(r#"{KEPT}"report":{{{report},"retained_bytes":7,"at":0}}}}"#);
            let found = Condition::of(&metadata, None, age_ms);
            // The node's time of the commit counts, whatever the relay's clock says.
            assert_eq!(Condition::of(&metadata, Some(500_000), 500_000 + age_ms), found);
            (found.state, found.cause, found.retained_bytes)
        };
        let (waiting, stopped) = (r#""state":"waiting","cause":"standby""#, r#""state":"stopped","cause":"bad_row""#);
        assert_eq!(seen(r#""state":"running""#, 60_000), ("running", None, Some(7)));
        assert_eq!(seen(r#""state":"running""#, 60_001), ("silent", None, None));
        assert_eq!(seen(waiting, -5_000), ("waiting", Some("standby"), Some(7)));
        assert_eq!(seen(waiting, 60_001), ("silent", None, None));
        assert_eq!(seen(stopped, 60_001), ("stopped", Some("bad_row"), None));
        assert_eq!(seen(r#""state":"begun""#, 60_001), ("begun", None, None));
        assert_eq!(seen(r#""state":"stopped","cause":"newer""#, 0), ("stopped", None, Some(7)));
        assert_eq!(seen(r#""state":"newer""#, 0), ("unknown", None, None));
        for metadata in ["", "7", KEPT, r#"{"version":1}"#, r#"{"report":[]}"#] {
            assert_eq!(Condition::of(metadata, Some(0), 0).state, "unknown", "{metadata}");
        }
    }
}
