//! A producer gets a fatal error only after another producer has taken its transactional id (KIP-98).

use katomic::types::ProducerIdAndEpoch;

use super::super::oracle::Oracle;

/// A producer got an answer after which it is of no use.
pub fn fatal(oracle: &Oracle, id: &str, born: Option<ProducerIdAndEpoch>, told: &str) {
    let last = oracle.last_init.get(id).copied();
    assert!(last != born, "needless fatal: {id}, which nobody has taken over from {born:?}, was told {told}");
}
