//! A filter of the stored schemas' identities, so that a new schema need not be compared with each of them.

use std::collections::BTreeSet;

use imbl::ordmap::DiffItem;

use super::values::Content;
use super::view::{ById, View};
use crate::schemas::Identity;

/// Computes the identity of a stored schema, as written or in normal form.
type Identify = fn(&View, &Content, bool) -> Option<Identity>;

#[derive(Default)]
pub(super) struct Seen {
    covered: ById,
    /// Both identities of each schema without references. Those of deleted schemas stay for a while.
    identities: BTreeSet<Identity>,
}

impl Seen {
    /// Returns false if the view has no schema that equals `content`, whose identity is given.
    pub fn may_have(&mut self, view: &View, content: &Content, identity: &Identity, identify: Identify) -> bool {
        // The identity of a schema with references depends on records that may arrive later.
        if !content.references.is_empty() {
            return true;
        }
        if self.identities.len() > 4 * view.by_id.len() {
            *self = Self::default();
        }
        for change in self.covered.diff(&view.by_id) {
            if let DiffItem::Add(_, new) | DiffItem::Update { new: (_, new), .. } = change
                && new.content.references.is_empty()
            {
                let both = [false, true].map(|normalize| identify(view, &new.content, normalize));
                self.identities.extend(both.into_iter().flatten());
            }
        }
        self.covered = view.by_id.clone();
        self.identities.contains(identity)
    }
}
