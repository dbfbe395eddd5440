//! A reader of `__consumer_offsets` for the unit tests and the simulator, which checks what it reads against the state.

use std::collections::BTreeMap;

use super::view::Change;
use crate::state::Machine;
use crate::state::groups::StoredGroup;

/// What a monitor knows from the records alone.
#[derive(Clone, Debug, Default)]
pub struct OffsetsFollower {
    pub(super) position: i64,
    /// By group, topic and partition.
    pub(super) offsets: BTreeMap<(String, String, i32), i64>,
    groups: BTreeMap<String, StoredGroup>,
}

impl OffsetsFollower {
    /// Reads at most `count` further records.
    ///
    /// # Panics
    /// If record offsets do not rise, or if it reaches the end and knows other offsets or members than the state has.
    pub fn read(&mut self, machine: &Machine, count: usize) {
        let Some(view) = machine.offsets_view() else { return };
        assert!(self.position <= view.position_max(), "wrong offsets topic: its end has moved back");
        let page = view.page(self.position, count);
        for record in &page {
            assert!((self.position..view.end()).contains(&record.number), "wrong offsets topic: {record:?}");
            self.position = record.number + 1;
            let group = record.group.to_owned();
            match record.change {
                Change::Offset(topic, at, Some(it)) => _ = self.offsets.insert((group, topic.into(), at), it.offset.0),
                Change::Offset(topic, at, None) => _ = self.offsets.remove(&(group, topic.into(), at)),
                Change::Members(Some(stored)) => _ = self.groups.insert(group, stored.clone()),
                Change::Members(None) | Change::GroupDeleted => _ = self.groups.remove(&group),
            }
        }
        if page.len() < count {
            self.compare(machine);
        }
    }

    fn compare(&self, machine: &Machine) {
        let mut known = self.offsets.clone();
        for (group, state) in machine.group_offsets.iter() {
            for (of, committed) in &state.offsets {
                let Some(topic) = machine.topics.readable(of.topic) else { continue };
                let key = (group.to_owned(), topic.name.clone(), of.partition);
                assert_eq!(known.remove(&key), Some(committed.offset.0), "wrong offsets topic: {key:?}");
            }
        }
        let awaiting_expiry = &machine.group_offsets.numbering.deleted_topics;
        known.retain(|(_, topic, _), _| awaiting_expiry.values().all(|name| name != topic));
        assert!(known.is_empty(), "wrong offsets topic: no tombstones for {known:?}");
        let stored = machine.groups.iter().map(|(id, group)| (&**id, group));
        assert!(stored.eq(self.groups.iter().map(|(id, group)| (&**id, group))), "wrong offsets topic: the members");
    }
}
