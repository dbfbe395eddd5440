//! Where a stage is kept.
//!
//! ```text
//! Memory ──▶ Moving ──▶ Logged
//! ```
//!
//! A stage begins in memory or logged, and never returns to memory.

use super::steps::Steps;

/// See the module.
#[derive(Debug)]
pub(in crate::leader) enum Place {
    /// The leader has its data, and so has the standby if the term has one. It has no steps.
    Memory,
    /// What it had in memory is being written to the log. Until that is done, a crash can lose it.
    Moving(Steps),
    /// The log has everything that was acknowledged to the client.
    Logged(Steps),
}

impl Place {
    pub fn is_memory(&self) -> bool {
        matches!(self, Self::Memory)
    }

    pub fn is_logged(&self) -> bool {
        matches!(self, Self::Logged(_))
    }

    /// Returns the steps, unless the stage is in memory.
    pub fn steps(&self) -> Option<&Steps> {
        match self {
            Self::Memory => None,
            Self::Moving(steps) | Self::Logged(steps) => Some(steps),
        }
    }

    /// Returns the steps, unless the stage is in memory.
    pub fn steps_mut(&mut self) -> Option<&mut Steps> {
        match self {
            Self::Memory => None,
            Self::Moving(steps) | Self::Logged(steps) => Some(steps),
        }
    }

    /// Ends a move if the step that was just applied was its last.
    pub fn finish_move(&mut self) {
        if let Self::Moving(steps) = self
            && !steps.owes_move()
        {
            *self = Self::Logged(std::mem::take(steps));
        }
    }
}
