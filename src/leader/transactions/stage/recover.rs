//! Rebuilds a stage from the log or from a standby, so that a new leader recognises retries and gaps and can commit it.

use super::{Place, Stage, StagedOffset, StagedPartition};
use crate::leader::request::MemberRef;
use crate::leader::transactions::aborts::AbortCause;
use crate::leader::transactions::stage::steps::Steps;
use crate::state::Machine;
use crate::state::command::{MemberOffsets, StampedStep};
use crate::state::stages::ReplicatedStage;

impl Stage {
    /// Fills a new stage with the messages that a standby has of the transaction, and queues its move to the log.
    pub fn recover_from_standby(&mut self, machine: &Machine, messages: Vec<StampedStep>) {
        for StampedStep { step, offsets, .. } in messages {
            self.add_partitions(step.partitions.into_iter());
            step.groups.into_iter().for_each(|group| self.add_group(&group.into()));
            for MemberOffsets { staged, member } in offsets {
                let (group, member_id) = (staged.group.into(), member.member_id.into());
                let member = MemberRef { group, generation: member.generation, member_id, instance_id: None };
                for write in staged.offsets {
                    self.insert_offset(StagedOffset { write, member: member.clone(), stamp: staged.staged_at });
                }
            }
            for batch in step.batches {
                self.count_batch(&batch);
                let fresh = || StagedPartition::new(machine, self.producer, batch.to);
                self.partitions.entry(batch.to).or_insert_with(fresh).insert(&batch.view(), Some(batch));
            }
        }
        // The client may have sent sequences that the standby lacks.
        (self.skips_unknown, self.acknowledged, self.streamed) = (true, true, Some(Box::default()));
        self.move_to_log();
    }

    /// Fills a new stage with what the log has of the transaction.
    pub fn recover(&mut self, machine: &Machine, id: &str, kept: &ReplicatedStage) {
        self.opened_wall_ms = kept.started_ms;
        // The sequences that the client sent to the earlier leader are not all known.
        self.skips_unknown = true;
        if kept.doomed {
            self.abort(AbortCause::Inherited);
        }
        for batch in kept.batches.iter() {
            let fresh = || StagedPartition::new(machine, kept.producer, batch.to);
            self.partitions.entry(batch.to).or_insert_with(fresh).insert(&batch.as_sent(), None);
            self.count_batch(batch);
            if let Some(keys) = &batch.keys {
                self.logged_keys.entry(batch.to).or_default().extend(keys.kept().map(|(_, key)| key));
            }
        }
        for (to, open) in machine.open().get(id).iter().flat_map(|open| &open.partitions) {
            let partition = self.partitions.entry(*to).or_insert(StagedPartition::new(machine, kept.producer, *to));
            partition.note_appended(open.first_sequence, open.sequences.last_sequence().unwrap_or(open.first_sequence));
        }
        self.add_partitions(kept.partitions.iter().copied());
        kept.groups.iter().for_each(|group| self.add_group(&group.as_str().into()));
        for staged in &kept.offsets {
            let logged = machine.transactions().staging_member(id, staged.staged_at);
            let (member_id, generation) = logged.map_or(("", -1), |member| (&member.member_id, member.generation));
            let group = staged.group.as_str().into();
            let member = MemberRef { group, generation, member_id: member_id.into(), instance_id: None };
            for write in &staged.offsets {
                self.insert_offset(StagedOffset {
                    write: write.clone(),
                    member: member.clone(),
                    stamp: staged.staged_at,
                });
            }
        }
        // Set last, so that the data above is not logged again.
        self.place = Place::Logged(Steps::continuing(kept.named()));
    }
}
