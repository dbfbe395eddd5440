//! Where the spelling of a map decides which message a record names.
//!
//! A record names a nested message by its position. A descriptor counts the entry message of each map, and Confluent's
//! Java client counts only the messages that a text spells out. They differ where a map precedes a nested message.

use std::collections::BTreeSet;

use prost_reflect::{FileDescriptor, MessageDescriptor};

/// Returns the full names of the map entries that precede a nested message, or `None` if none has one as a sibling.
pub(super) fn leading_entries(file: &FileDescriptor) -> Option<BTreeSet<String>> {
    let mut leading: Option<BTreeSet<String>> = None;
    for message in file.parent_pool().all_messages().filter(|one| one.parent_file() == *file) {
        let children: Vec<_> = message.child_messages().collect();
        if let Some(last) = children.iter().rposition(|child| !child.is_map_entry())
            && children.iter().any(MessageDescriptor::is_map_entry)
        {
            let entries = children[..last].iter().filter(|child| child.is_map_entry());
            leading.get_or_insert_default().extend(entries.map(|entry| entry.full_name().to_owned()));
        }
    }
    leading
}
