//! Which other spellings of a file had its id in the registry that stored it.

use crate::schemas::Identity;

/// The looser identities of a file.
#[derive(Clone, Debug)]
pub(crate) struct Likeness {
    /// With every map as `map<,>`: as written, and in normal form.
    pub(crate) any_spelling: [Identity; 2],
    pub(super) any_order: Identity,
    /// Sorted, and without its unresolved options, if it has some.
    pub(super) resolved: Option<Identity>,
    /// Sorted, and with the maps after the nested messages.
    pub(super) any_position: Identity,
    /// Sorted, and with only the options that Confluent keeps of a descriptor.
    pub(super) bare: Identity,
    pub(super) entries: Entries,
    pub(super) is_descriptor: bool,
    /// It is a text that spells out no entry.
    pub(super) is_short: bool,
}

/// Where the entry messages of maps stand among nested messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Entries {
    /// No message has both.
    Apart,
    /// As Redpanda stores every file.
    Last,
    /// Some precede a nested message as `map<,>`, as Confluent stores every text.
    Implied,
    /// Some precede a nested message, and are spelled out.
    SpelledOut,
}

impl Likeness {
    /// Returns whether the files may differ in the indexes of nested messages, and otherwise only in their order.
    pub(crate) fn has_other_maps(&self, stored: &Self) -> bool {
        self.entries != Entries::Apart && self.any_position == stored.any_position
    }

    /// Returns whether the writers of this file count entries that `stored` has moved behind the nested messages.
    pub(crate) fn is_misread_as(&self, stored: &Self) -> bool {
        (self.entries, stored.entries) == (Entries::SpelledOut, Entries::Last)
    }

    /// Returns whether this is the descriptor of a stored file, whose unresolved options it has lost in printing.
    pub(crate) fn is_descriptor_of(&self, stored: &Self) -> bool {
        self.is_descriptor && stored.resolved == Some(self.any_order)
    }

    /// Returns whether Redpanda or Confluent stores this file as `stored`.
    pub(crate) fn is_stored_as(&self, stored: &Self, normalize: bool, may_add: bool) -> bool {
        let is_moved = match (self.entries, stored.entries) {
            (_, Entries::Apart) => normalize,
            (_, Entries::Last) | (Entries::Last | Entries::Implied, Entries::Implied) => true,
            // The indexes differ, so a client that can get a new version does.
            _ => normalize && !may_add,
        };
        is_moved && self.any_position == stored.any_position || self.is_printed_by_confluent_as(stored)
    }

    /// Confluent drops the custom options of a descriptor, and moves the maps of a text before the nested messages.
    pub(crate) fn is_printed_by_confluent_as(&self, stored: &Self) -> bool {
        self.is_descriptor && self.bare != self.any_order && self.bare == stored.any_order
            || self.is_short && stored.entries == Entries::Implied && self.any_position == stored.any_position
    }
}
