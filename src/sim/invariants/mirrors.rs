//! A mirror has exactly the source's batches at their offsets, and never ends with a filler. Only a link that is
//! copying changes it, however late or often an entry arrives.

use katomic::log::simulation::Applied;
use katomic::state::command::Outcome;
use katomic::state::command::link::{LinkAction, LinkChange, LinkUpdate};
use katomic::types::{LogIndex, TopicPartition};

use super::super::clients::copier::source_number;
use super::super::oracle::Oracle;
use super::super::records::{BatchNumber, Record};

/// The state of a link, by the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    Copying,
    Paused,
    Promoted,
}

/// Checks that an update is applied only to its own link, and to a paused one only if it is the operator's.
pub fn updated(oracle: &Oracle, applied: &Applied, id: LogIndex, update: &LinkUpdate) {
    let is_due = oracle.link == Some((id, Phase::Copying))
        || (oracle.link == Some((id, Phase::Paused)) && matches!(update, LinkUpdate::Options(_)));
    let is_done = matches!(applied.outcome, Outcome::Link(Ok(()), _));
    assert_eq!(is_done, is_due, "late copy: the update in entry {}", applied.index.0);
}

/// Follows an entry of the link.
pub fn applied(oracle: &mut Oracle, applied: &Applied, change: &LinkChange, records: &[(TopicPartition, Record)]) {
    let (index, is_done) = (applied.index.0, matches!(applied.outcome, Outcome::Link(Ok(()), _)));
    let LinkChange::Of(id, action) = change else {
        assert!(!is_done || oracle.link.replace((LogIndex(index), Phase::Copying)).is_none(), "two links at {index}");
        return;
    };
    let phase = oracle.link.filter(|(current, _)| current == id).map(|(_, phase)| phase);
    assert!(phase.is_some() || !is_done, "late copy: entry {index} has changed another link");
    assert!(is_done || records.is_empty(), "wrong mirror: entry {index} is refused, but appends");
    match action {
        LinkAction::Copy(_) | LinkAction::Offsets(..) => {
            assert_eq!(is_done, phase == Some(Phase::Copying), "late copy: entry {index} in the phase {phase:?}");
        }
        LinkAction::Pause(is_paused) if is_done => {
            assert_ne!(phase, Some(Phase::Promoted), "entry {index} has undone a promotion");
            oracle.link = Some((*id, if *is_paused { Phase::Paused } else { Phase::Copying }));
        }
        LinkAction::Promote { .. } if is_done => oracle.link = Some((*id, Phase::Promoted)),
        LinkAction::Delete { .. } if is_done => oracle.link = None,
        _ => {}
    }
    let (pairs, rest) = records.as_chunks();
    assert!(rest.is_empty(), "wrong mirror: entry {index} appends {records:?}");
    for [(at, filler), (_, record)] in pairs {
        let log = oracle.logs.entry(*at).or_default();
        let end = log.last().map_or(0, |last| last.next);
        let found = [filler, record].map(|it| (it.base..it.next, Some(it.number)));
        let expected = [(end..end + 1, Some(BatchNumber::FILLER)), (end + 1..end + 2, source_number(end + 1))];
        assert_eq!(found, expected, "wrong mirror: entry {index}");
        // The history has no fillers, so no read may return one.
        log.push(*record);
    }
    if matches!(action, LinkAction::Copy(_)) {
        *if records.is_empty() { &mut oracle.counts.idle_copies } else { &mut oracle.counts.copies } += 1;
    }
}
