//! Turns the standby of an earlier term into entries, before the new leader serves (`state/recovery.rs`).
//!
//! A recovered transaction becomes a logged one, so the rest of the leader does not know that it was in memory.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::config::limits;
use crate::leader::EventContext;
use crate::leader::produce::dedupe::deduplicate_step;
use crate::leader::request::MemberRef;
use crate::leader::transactions::stage::StagedOffset;
use crate::leader::transactions::stage::steps::{Arrival, Steps};
use crate::leader::transactions::stages::StageHandler;
use crate::state::Machine;
use crate::state::command::{Command, MemberOffsets, StampedStep};
use crate::types::{LogIndex, Now, Term};

/// A stage, as a standby holds it.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct KeptStage {
    pub name: LogIndex,
    pub steps: Vec<StampedStep>,
}

/// The entries that settle the grants and begin markers of an earlier term.
#[derive(Debug, Default)]
pub(crate) struct Recovery {
    pub commands: Vec<Command>,
    /// The open transactions among them.
    pub transactions: u64,
}

impl StageHandler<'_> {
    /// Settles the grants and markers of `ids`. `kept` must be the furthest standby among those of a majority, so
    /// that it has every write that was acknowledged.
    ///
    /// A stage with another name belongs to a transaction that has ended. Without a stage, no write was acknowledged: a
    /// grant is revoked, and a marker becomes an empty logged transaction.
    pub fn settle_collected(
        &mut self,
        (machine, now, term): (&Machine, Now, Term),
        ids: &[String],
        mut kept: BTreeMap<Arc<str>, KeptStage>,
    ) -> Recovery {
        let (cx, transactions) = (EventContext { machine, now, term, out: Vec::new() }, machine.transactions());
        let (mut recovery, mut revoked, mut revoked_bytes) = (Recovery::default(), Vec::new(), 0);
        for (id, state) in ids.iter().filter_map(|id| Some((id, transactions.get(id)?))) {
            let stage = kept.remove(id.as_str()).filter(|stage| Some(stage.name) == transactions.stage_name(id));
            if stage.is_none() && state.open_begin.is_none() {
                revoked.push(id.clone());
                revoked_bytes += id.len() + size_of::<u32>();
                if revoked_bytes >= limits::EXPIRED_NAME_BYTES_MAX {
                    recovery.commands.push(Command::RevokeGrants(std::mem::take(&mut revoked)));
                    revoked_bytes = 0;
                }
                continue;
            }
            let mut steps = Steps::moving(stage.unwrap_or_default().steps.into_iter().flat_map(arrivals));
            let mut keys = BTreeMap::new();
            while let (Some(mut stamped), _) = steps.take(id, state.producer, self.settings.entry_bytes_max) {
                self.stats.duplicates += deduplicate_step(&cx, &mut stamped.step.batches, &mut keys);
                steps.note_proposed(&stamped.step.batches);
                recovery.commands.push(Command::StampedStep(stamped));
            }
            recovery.transactions += 1;
        }
        recovery.commands.extend((!revoked.is_empty()).then_some(Command::RevokeGrants(revoked)));
        recovery
    }
}

/// Returns the content of a step, so that it can be split by this leader's limit for entries.
fn arrivals(StampedStep { step, offsets, .. }: StampedStep) -> impl Iterator<Item = Arrival> {
    let offsets = offsets.into_iter().flat_map(|MemberOffsets { staged, member }| {
        let (group, member_id) = (staged.group.into(), member.member_id.into());
        let member = MemberRef { group, generation: member.generation, member_id, instance_id: None };
        let stamp = staged.staged_at;
        staged.offsets.into_iter().map(move |write| StagedOffset { write, member: member.clone(), stamp })
    });
    let partitions = step.partitions.into_iter().map(Arrival::Partition);
    let groups = step.groups.into_iter().map(|group| Arrival::Group(group.into()));
    partitions.chain(groups).chain(offsets.map(Arrival::Offset)).chain(step.batches.into_iter().map(Arrival::Batch))
}
