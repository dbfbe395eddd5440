//! Says whether a crash of the leader would abort transactions, and what this node has recovered as a new leader.

use serde_json::{Value, json};

use crate::leader::Exposure;
use crate::log::Log;
use crate::state::command::FeatureLevel;

/// What decides whether a leader can have a complete standby.
struct Conditions {
    /// `katomic.txn.staging`
    staging: &'static str,
    level: FeatureLevel,
    voters: usize,
    holders: usize,
    /// Joint consensus is in effect.
    is_changing: bool,
}

impl Conditions {
    /// Returns why the leader has no complete standby.
    fn reason(&self) -> &'static str {
        match self.voters {
            _ if self.staging != "auto" => "staging",
            _ if self.level < FeatureLevel::STANDBY => "feature_level",
            _ if self.is_changing => "voters_change",
            1 => "single_node",
            2 => "two_voters",
            // The leader stops using memory shortly before the voters change.
            voters if self.holders > voters / 2 + 1 => "voters_change",
            _ => "missing_voters",
        }
    }
}

/// Returns the field `standby`. `cluster` is the field of that name.
pub(super) fn status(log: &Log, staging: &'static str, cluster: &Value) -> Value {
    let status = log.standby_status();
    let members = cluster["members"].as_array().into_iter().flatten();
    let conditions = Conditions {
        staging,
        level: log.feature_levels().current,
        voters: members.filter(|member| member["voter"] == true).count(),
        holders: status.holders.len(),
        is_changing: cluster["changing"] == true,
    };
    let protection = status.exposure.map(|exposure| match exposure {
        Exposure::Standby => "standby",
        Exposure::Logged => "log",
        Exposure::Draining => "draining",
        Exposure::Memory => "none",
    });
    let reason = status.exposure.filter(|exposure| *exposure != Exposure::Standby).map(|_| conditions.reason());
    json!({
        "protection": protection, "reason": reason, "holders": status.holders, "bytes": status.bytes,
        "recovered": status.recovered, "lost": status.lost,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reason_for_a_missing_standby_is_the_most_lasting_one() {
        let of = |voters, holders| Conditions {
            staging: "auto",
            level: FeatureLevel::STANDBY,
            voters,
            holders,
            is_changing: false,
        };
        let cases = [
            (Conditions { staging: "replicated", level: FeatureLevel(4), ..of(3, 0) }, "staging"),
            (Conditions { level: FeatureLevel(4), ..of(1, 0) }, "feature_level"),
            (Conditions { is_changing: true, ..of(2, 0) }, "voters_change"),
            (of(1, 0), "single_node"),
            (of(2, 2), "two_voters"),
            (of(3, 2), "missing_voters"),
            (of(5, 3), "missing_voters"),
            (of(5, 4), "voters_change"),
        ];
        for (conditions, reason) in cases {
            assert_eq!(conditions.reason(), reason);
        }
    }
}
