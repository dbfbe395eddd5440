//! Replicated group membership.

use serde::{Deserialize, Serialize};

/// A change to the membership of one group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupChange {}

/// The members of all groups.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct GroupsTable {}

impl GroupsTable {
    pub(super) fn apply(&mut self, _change: &GroupChange) {}
}
