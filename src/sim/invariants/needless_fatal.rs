//! A producer gets a fatal error only after another producer has taken its transactional id (KIP-98). One with a
//! restartable id may also be fenced by a later leader. librdkafka's id is restartable once it commits offsets.

use katomic::types::ProducerIdAndEpoch;

use super::super::oracle::Oracle;
use super::super::world::RESTARTABLE;

/// A producer got an answer after which it is of no use. Returns whether a change of leader explains it.
pub fn fatal(oracle: &Oracle, (id, is_librdkafka): (&str, bool), born: Option<ProducerIdAndEpoch>, told: &str) -> bool {
    if oracle.last_init.get(id).copied() != born {
        return false;
    }
    let is_fence = told.starts_with("ProducerFenced") || told.starts_with("InvalidProducerEpoch");
    let has_new_leader = oracle.terms.keys().next_back() > oracle.init_terms.get(id);
    let has_offsets = || oracle.txns.iter().any(|txn| *txn.id == *id && txn.offsets.is_some());
    assert!(
        (id.starts_with(RESTARTABLE) || is_librdkafka && has_offsets()) && is_fence && has_new_leader,
        "needless fatal: {id}, which no producer has taken over from {born:?}, was told {told}"
    );
    true
}
