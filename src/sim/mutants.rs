//! Faults that break the nodes' promises on purpose, to show that the invariants notice.
//!
//! These are injected around the node. Mutants of the node's own code are a patch: `scripts/sim.sh --mutants`.

use serde::{Deserialize, Serialize};

/// One deliberate fault, or none.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Mutant {
    /// No fault.
    None,
    /// Disks report syncs that they did not do.
    AcksBeforeSync,
    /// Every request seems to come on a new connection, so late requests look like new ones.
    ConnectionsUnordered,
    /// A commit that failed is reported as done.
    FailedCommitIsSuccess,
    /// Produce is acknowledged as soon as it arrives.
    AcksOnArrival,
}

/// Every mutant.
pub const ALL: [Mutant; 4] =
    [Mutant::AcksBeforeSync, Mutant::ConnectionsUnordered, Mutant::FailedCommitIsSuccess, Mutant::AcksOnArrival];
