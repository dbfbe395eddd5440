//! Keeps this cluster's term at or above the source's leader epochs.
//!
//! A copied batch gets the term as its epoch. librdkafka and franz-go order positions by epoch first, so after a move
//! they would not commit a position whose epoch is below the one that they had on the source.

use super::session::Session;
use super::source::Layout;
use crate::state::arrivals::FOREIGN_EPOCH_MAX;
use crate::state::link::Link;
use crate::types::Term;

/// The term goes to the next multiple of this. So few of the source's elections cause one here, and two clusters that
/// copy from each other come to rest at the same term.
const TERM_GRID: u64 = 100;

/// Raises the term if a linked topic has a higher epoch. That ends the session, which the error then says.
pub(super) fn follow(session: &Session, link: &Link, layout: &Layout) -> Result<(), String> {
    let linked = layout.topics.iter().filter(|(name, _)| link.scope.has_topic(name));
    let epochs = linked.flat_map(|(_, topic)| &topic.epochs).filter(|epoch| (0..=FOREIGN_EPOCH_MAX).contains(*epoch));
    let highest = epochs.max().map_or(0, |epoch| u64::from(epoch.unsigned_abs()));
    if highest <= session.term.0 {
        return Ok(());
    }
    let raised = session.runtime.block_on(session.api.log.raise_term(Term(highest.next_multiple_of(TERM_GRID))));
    raised.map_err(|error| format!("the term cannot be raised to the source's leader epoch {highest}: {error}"))?;
    Err("the term was raised".to_owned())
}
