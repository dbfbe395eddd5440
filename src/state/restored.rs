//! Forgets the clients of the cluster that a backup was taken from.
//!
//! A restore goes back in time, and the old clients may have gone on. None of them may continue a transaction or keep
//! its place in a group. Users, ACLs, quotas, settings, offsets, receipts and deduplication keys stay. A link is
//! paused.

use super::command::{Effects, FeatureLevel};
use super::configs::Configs;
use super::{At, Machine};

/// How far producer ids rise. The old cluster may have given out further ids after the restored entry.
const PRODUCER_ID_STEP: i64 = 1 << 32;

impl Machine {
    /// Removes the transactional ids with their open transactions, the group members, the outbox workers and the node
    /// in maintenance. The hidden partitions of spilled stages are released with the entry's other stage effects.
    pub(super) fn forget_old_clients(&mut self, at: At, effects: &mut Effects) {
        let transactions = &mut self.transactions;
        let ids: Vec<String> = transactions.iter().map(|(id, _)| id.to_owned()).collect();
        for id in ids {
            // This frees the id's producer ids, stage, chunks and grant too.
            transactions.forget(&id, &mut self.producers);
        }
        (transactions.handed, transactions.recovered) = Default::default();
        self.producers.next_producer_id += PRODUCER_ID_STEP;
        // Two restores of one backup must not give out the same ids either.
        self.draw_producer_ids(at);
        for (group, _) in std::mem::take(&mut self.groups).iter() {
            self.group_offsets.numbering.note_group_removal(group, at.now_ms);
        }
        if self.feature_level >= FeatureLevel::AGEING {
            self.restart_group_retention(at.now_ms);
        }
        self.outbox = Default::default();
        self.pause_link();
        self.apply_alter_configs(&[Configs::maintenance_change(None)], effects);
        self.apply_alter_configs(&self.configs.skip_schema_ids(effects.now_ms), effects);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::archive::ArchiveChange;
    use crate::state::command::{Command, Entry, InitProducerId};
    use crate::state::groups::{GroupAction, GroupChange, GroupHeader};
    use crate::types::{LogIndex, Term};

    #[test]
    fn a_restore_clears_transactional_ids_groups_and_maintenance_and_skips_producer_ids_ahead() {
        let init = InitProducerId { transactional_id: Some("t".into()), timeout_ms: 1, given: None };
        let action = GroupAction::Update(GroupHeader::Consumer { epoch: 3, assignment_epoch: 3 });
        let mut machine = Machine::default();
        let before = [
            Command::RaiseFeatureLevel(FeatureLevel::RESTARTS),
            Command::InitProducerId(init),
            Command::Group(GroupChange { group: "g".into(), staged: 0, members: Vec::new(), action }),
            Command::AlterConfigs(vec![Configs::maintenance_change(Some(2))]),
        ];
        for (index, command) in (1..).zip(before) {
            machine.apply(LogIndex(index), Term(1), &Entry { now_ms: 1, command });
        }
        machine.transactions.grants.insert("t".into(), Term(1));
        assert_eq!((machine.transactions.len(), machine.groups.iter().count()), (1, 1));
        let command = Command::Archive(ArchiveChange::Restored { base: LogIndex(1), topics: Vec::new() });
        machine.apply(LogIndex(5), Term(1_001), &Entry { now_ms: 2, command });
        assert_eq!((&machine.transactions, &machine.groups), (&Default::default(), &Default::default()));
        assert_eq!((machine.configs.maintenance(), machine.producers.next_producer_id), (None, (1 << 32) + 1));
    }
}
