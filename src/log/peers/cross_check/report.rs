//! The report that two nodes exchange, and the check whether two reports can describe the same log.

use serde::{Deserialize, Serialize};

use crate::log::peers::payloads::Id;
use crate::log::raft::log_hash::Mark;

/// The state of one node at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    pub(super) node_id: u64,
    pub(super) directory: [u8; 16],
    pub(super) applied: Option<Mark>,
    /// Its term, read after `applied`: everything applied was committed in this term or before.
    pub(super) term: u64,
    /// The term that it serves as the leader.
    pub(super) leads: Option<u64>,
    /// Its last entry, read after `leads`.
    pub(super) last: Option<Id>,
    /// An entry that is committed and synced on it, and so survives any crash.
    pub(super) durable: Option<Id>,
    /// The peers that had its hash in its last round.
    pub(super) same_as: Vec<u64>,
    /// It has found that its log differs from the recipient's.
    pub(super) differs: bool,
    /// It has lost entries and has not recovered them yet.
    pub(super) is_recovering: bool,
    /// Its system clock.
    pub(super) wall_ms: i64,
    /// The recipient's directory, and the newest committed entry that the sender knows was synced there.
    pub(super) recipient_had: Option<([u8; 16], Id)>,
}

/// The result of comparing two logs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// Their hashes are equal at one index.
    Same,
    /// The logs differ, for this reason.
    Different(String),
    /// They have no comparable hash at the moment.
    Unknown,
}

/// Compares this node's log with a peer's.
///
/// `before` and `after` are this node's reports from before and after the exchange. `hashes` holds each side's
/// comparison of the other's mark with its own history.
pub(super) fn compare(before: &Report, peer: &Report, after: &Report, hashes: [Option<bool>; 2]) -> Verdict {
    let (Some(mine), Some(theirs)) = (before.applied, peer.applied) else { return Verdict::Unknown };
    let ((my_term, my_index), (their_term, their_index)) = (mine.id, theirs.id);
    if hashes.contains(&Some(false)) {
        return Verdict::Different(format!("the hashes differ at or before index {}", my_index.min(their_index)));
    }
    if (my_index >= their_index && my_term < their_term) || (their_index >= my_index && their_term < my_term) {
        return Verdict::Different(format!(
            "index {my_index} of term {my_term} is committed here, and index {their_index} of term {their_term} there"
        ));
    }
    if let Some(index) = leader_lacks(before, peer).or(leader_lacks(peer, after)) {
        return Verdict::Different(format!("the leader's log ends before the committed index {index}"));
    }
    if hashes.contains(&Some(true)) { Verdict::Same } else { Verdict::Unknown }
}

/// Returns an index that `earlier` had applied and that `later`, a leader of that term or a newer one, does not have.
fn leader_lacks(earlier: &Report, later: &Report) -> Option<u64> {
    let (applied, (_, last)) = (earlier.applied?.id.1, later.last?);
    (later.leads? >= earlier.term && last < applied).then_some(applied)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(term: u64, index: u64) -> Report {
        let applied = Some(Mark { since: 0, id: (term, index), hash: 0 });
        Report { applied, term, last: Some((term, index)), ..Report::default() }
    }

    fn differs(mine: &Report, peer: &Report) -> bool {
        let verdicts = [compare(mine, peer, mine, [None; 2]), compare(peer, mine, peer, [None; 2])];
        let differs = verdicts.map(|verdict| matches!(verdict, Verdict::Different(_)));
        assert_eq!(differs[0], differs[1], "both sides find the same");
        differs[0]
    }

    #[test]
    fn the_replica_cross_check_compares_log_hashes_where_available() {
        let (mine, peer) = (at(1, 5), at(1, 7));
        assert_eq!(compare(&mine, &peer, &mine, [Some(true), None]), Verdict::Same);
        assert_eq!(compare(&mine, &peer, &mine, [None, None]), Verdict::Unknown);
        assert!(matches!(compare(&mine, &peer, &mine, [None, Some(false)]), Verdict::Different(_)));
    }

    #[test]
    fn the_replica_cross_check_reports_divergence_if_terms_decrease_with_the_index() {
        assert!(differs(&at(1, 700), &at(2, 610)));
        assert!(differs(&at(1, 610), &at(2, 610)));
        assert!(!differs(&at(1, 609), &at(2, 610)));
    }

    #[test]
    fn the_replica_cross_check_reports_a_current_leader_that_lacks_committed_entries() {
        let leader = Report { leads: Some(2), ..at(2, 610) };
        assert!(differs(&at(2, 700), &leader));
        assert!(!differs(&Report { term: 3, ..at(2, 700) }, &leader), "a deposed leader may lack entries");
        assert!(!differs(&at(2, 700), &at(2, 610)), "and so may a follower");
    }
}
