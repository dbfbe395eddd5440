//! Formats responses, proposals and state as script output.

use super::Player;
use crate::leader::request::transactions::TransactionStatus;
use crate::leader::request::*;
use crate::state::command::atomic::{AtomicResult, Written};
use crate::state::command::{
    Appended, Command, Compact, DeletedOffsets, Gap, GroupOffsets, OffsetWrite, Trim, TxnFence, TxnStep,
};
use crate::types::{Offset, ProducerIdAndEpoch, RecordBatch, Refusal, TopicId, TopicPartition, keys};

/// The ids of real records, with the offset delta of each that is not at its place.
fn ids_told(batch: &RecordBatch) -> String {
    let one = |(at, (delta, id)): (i64, (i64, String))| if at == delta { id } else { format!("{delta}={id}") };
    (0..).zip(keys::sample::ids(batch)).map(one).collect::<Vec<_>>().join(",")
}

fn written_told(written: &Written) -> String {
    let batch = |(base, dropped): &(Offset, Vec<u32>)| match dropped[..] {
        [] => format!(", offset {}", base.0),
        _ => format!(", offset {} without {dropped:?}", base.0),
    };
    format!("at @{}{}", written.index.0, written.batches.iter().map(batch).collect::<String>())
}

fn described_told(group: &Option<DescribedGroup>) -> String {
    let Some(DescribedGroup { state, protocol_type, protocol_name, members }) = group else { return "none".to_owned() };
    let member = |member: &DescribedMember| {
        let instance = member.instance_id.as_ref().map(|id| format!("/{id}")).unwrap_or_default();
        let (metadata, assignment) = (member.metadata.len(), member.assignment.len());
        format!(" {}{instance} of {} ({metadata}, {assignment} bytes)", member.id, member.client_id)
    };
    format!("{state} {protocol_type}/{protocol_name}{}", members.iter().map(member).collect::<String>())
}

/// What is shown.
impl Player {
    pub(super) fn name(&self, of: TopicPartition) -> String {
        let name = self.topics.iter().find(|(_, id)| **id == of.topic).map_or("?", |(name, _)| name);
        format!("{name}-{}", of.partition)
    }

    pub(super) fn told(&self, response: &Response) -> String {
        let part =
            |result: &Result<(), Refusal>| result.as_ref().map_or_else(|why| format!("{why:?}"), |()| "ok".into());
        match response {
            Response::Refused(refusal) => format!("{refusal:?}"),
            Response::Close => "close".to_owned(),
            Response::Produced(parts) => {
                let part = |result: &Result<Acked, Refusal>| match result {
                    Ok(Acked::Written(outcome)) => format!("offset {}", outcome.base_offset.0),
                    Ok(Acked::Staged { record_count, .. }) => format!("staged {record_count}"),
                    Err(refusal) => format!("{refusal:?}"),
                };
                parts.iter().map(part).collect::<Vec<_>>().join(", ")
            }
            Response::ProducerId(pair) => format!("producer {}/{}", pair.producer_id, pair.epoch),
            Response::Ended(pair) => format!("ended, go on as {}/{}", pair.producer_id, pair.epoch),
            Response::Parts(parts) => parts.iter().map(part).collect::<Vec<_>>().join(", "),
            Response::Done => "ok".to_owned(),
            Response::Joined(joined) => format!("joined generation {} as {}", joined.generation, joined.member_id),
            Response::Standing(standing) => {
                let reads = standing.assignment.as_ref().map(|assignment| {
                    let names: Vec<String> = assignment.iter().map(|of| self.name(*of)).collect();
                    format!(" reads [{}]", names.join(","))
                });
                format!("{} epoch {}{}", standing.member_id, standing.member_epoch, reads.unwrap_or_default())
            }
            Response::Synced(synced) => format!("synced, {} bytes", synced.assignment.len()),
            Response::Left(parts) => parts.iter().map(part).collect::<Vec<_>>().join(", "),
            Response::Offsets(offsets) if offsets.is_empty() => "no offsets".to_owned(),
            Response::Offsets(offsets) => {
                let one = |(of, result): &(TopicPartition, Result<Option<FetchedOffset>, Refusal>)| {
                    let told = match result {
                        Ok(Some(offset)) => offset.offset.0.to_string(),
                        Ok(None) => "none".to_owned(),
                        Err(refusal) => format!("{refusal:?}"),
                    };
                    format!("{} {told}", self.name(*of))
                };
                offsets.iter().map(one).collect::<Vec<_>>().join(", ")
            }
            Response::Trimmed(starts) => {
                let one = |result: &Result<Offset, Refusal>| match result {
                    Ok(start) => format!("starts at {}", start.0),
                    Err(refusal) => format!("{refusal:?}"),
                };
                starts.iter().map(one).collect::<Vec<_>>().join(", ")
            }
            Response::Described(groups) => groups.iter().map(described_told).collect::<Vec<_>>().join("; "),
            Response::Topics(topics) => {
                let one =
                    |result: &Result<TopicId, Refusal>| result.map_or_else(|why| format!("{why:?}"), |_| "ok".into());
                topics.iter().map(one).collect::<Vec<_>>().join(", ")
            }
            Response::Transactions(listed) => listed
                .iter()
                .map(|(id, standing)| format!("{id} {}", self.standing(standing)))
                .collect::<Vec<_>>()
                .join(", "),
            Response::DescribedTransactions(ids) => {
                let one = |described: &Option<DescribedTransaction>| {
                    let Some(described) = described else { return "unknown".to_owned() };
                    let partitions = described.partitions.iter().map(|of| format!(" {}", self.name(*of)));
                    let (standing, timeout_ms) = (self.standing(described.standing), described.timeout_ms);
                    format!("{standing} timeout {timeout_ms}{}", partitions.collect::<String>())
                };
                ids.iter().map(one).collect::<Vec<_>>().join(", ")
            }
            Response::Atomic(AtomicResult::Written(written)) => format!("written {}", written_told(written)),
            Response::Atomic(AtomicResult::Replayed(written)) => format!("replayed {}", written_told(written)),
            Response::Atomic(other) => format!("{other:?}"),
            other => format!("{other:?}"),
        }
    }

    /// Times as milliseconds before now.
    fn standing(&self, standing: TransactionStatus) -> String {
        let since = standing.since_ms.map(|since| format!(" since {} ms", self.now.wall_ms - since));
        let (pair, phase) = (standing.producer, standing.phase);
        format!("{phase:?} as {}/{}{}", pair.producer_id, pair.epoch, since.unwrap_or_default())
    }

    pub(super) fn batches(&self, batches: &[crate::state::command::Batch]) -> String {
        let one = |batch: &crate::state::command::Batch| {
            let view = batch.view();
            let range = format!("{}:{}+{}", self.name(batch.to), view.base_sequence(), view.record_count());
            match &batch.keys {
                Some(keys) if keys.cut.is_some() => {
                    format!(" {range} [{}] of {}", ids_told(&view), view.offset_count())
                }
                Some(_) => format!(" {range} [{}]", ids_told(&view)),
                None => format!(" {range}"),
            }
        };
        batches.iter().map(one).collect()
    }

    fn gaps(&self, gaps: &[Gap]) -> String {
        gaps.iter().map(|gap| format!(" gap {}:{}-{}", self.name(gap.at), gap.first, gap.last)).collect()
    }

    pub(super) fn writes_told(&self, group: &str, offsets: &[OffsetWrite]) -> String {
        let one = |write: &OffsetWrite| format!(" {group}[{}={}]", self.name(write.of), write.offset.0);
        offsets.iter().map(one).collect()
    }

    pub(super) fn command(&self, command: &Command) -> String {
        let told = |pair: ProducerIdAndEpoch| format!("{}/{}", pair.producer_id, pair.epoch);
        match command {
            Command::Produce(batches) => format!("Produce{}", self.batches(batches)),
            Command::OffsetCommit(commit) | Command::StampedOffsetCommit(_, commit) => {
                format!("OffsetCommit{}", self.writes_told(&commit.group, &commit.offsets))
            }
            Command::InitProducerId(init) => {
                let given = init.given.map(|given| format!(" given {}", told(given))).unwrap_or_default();
                format!("InitProducerId {}{given}", init.transactional_id.as_deref().unwrap_or("-"))
            }
            Command::TxnBegin(begin) => format!("TxnBegin {} {}", begin.transactional_id, told(begin.producer)),
            Command::TxnChunk(chunk) => format!(
                "TxnChunk {} {} stage {} number {}{}",
                chunk.transactional_id,
                told(chunk.producer),
                chunk.stage_id.map(|id| id.0).map_or("new".to_owned(), |id| id.to_string()),
                chunk.number,
                self.batches(&chunk.batches)
            ),
            Command::TxnCommit(commit) => {
                let fence = match commit.fence {
                    TxnFence::Begin(index) => format!("begin {}", index.0),
                    TxnFence::Epoch => "epoch".to_owned(),
                };
                let offsets = commit.offsets.iter().map(|staged| self.writes_told(&staged.group, &staged.offsets));
                format!(
                    "TxnCommit {} {} {}{}{}{}{}",
                    commit.transactional_id,
                    told(commit.producer),
                    fence,
                    if commit.bump { " bump" } else { "" },
                    commit
                        .chunks
                        .map(|chunks| format!(" after {} chunks of {}", chunks.count, chunks.stage_id.0))
                        .unwrap_or_default(),
                    self.batches(&commit.batches),
                    offsets.collect::<String>()
                )
            }
            Command::TxnAbort(abort) => {
                let skipped =
                    abort.skipped.iter().map(|(at, first, last)| format!(" skip {}:{first}-{last}", self.name(*at)));
                format!(
                    "TxnAbort {} {}{}{}{}{}",
                    abort.transactional_id,
                    told(abort.producer),
                    abort.begin.map(|begin| format!(" begin {}", begin.0)).unwrap_or_default(),
                    if abort.bump { " bump" } else { "" },
                    skipped.collect::<String>(),
                    if abort.skips_unknown { " skip unknown" } else { "" }
                )
            }
            Command::CreateTopics(topics) => format!("CreateTopics {}", topics[0].name),
            Command::DeleteTopics(topics) => format!("DeleteTopics {}", topics.len()),
            Command::CreatePartitions(more) => format!("CreatePartitions {}", more.len()),
            Command::TrimPartitions(trims) | Command::DeleteRecords(trims) => {
                let one = |trim: &Trim| format!(" {} to {}", self.name(trim.of), trim.to.0);
                let name =
                    if matches!(command, Command::DeleteRecords(_)) { "DeleteRecords" } else { "TrimPartitions" };
                format!("{name}{}", trims.iter().map(one).collect::<String>())
            }
            Command::Compact(list) => {
                let one = |compact: &Compact| format!(" {} to {}", self.name(compact.of), compact.upto.0);
                format!("Compact{}", list.iter().map(one).collect::<String>())
            }
            Command::DeleteOffsets(deleted) => {
                let one = |gone: &DeletedOffsets| match &gone.partitions {
                    None => format!(" {}", gone.group),
                    Some(partitions) => {
                        let named = partitions.iter().map(|of| self.name(*of)).collect::<Vec<_>>().join(" ");
                        format!(" {}[{named}]", gone.group)
                    }
                };
                format!("DeleteOffsets{}", deleted.iter().map(one).collect::<String>())
            }
            Command::Expire(expire) => {
                let (producers, ids) = (expire.producers.len(), &expire.transactional_ids);
                format!("Expire {producers} producers, ids {ids:?}, {} offsets", expire.offsets.len())
            }
            Command::DropStages(stages) => format!("DropStages {:?}", stages.iter().map(|id| id.0).collect::<Vec<_>>()),
            Command::HandOver(list) => {
                let open = list.open.iter().map(|(id, producer)| format!(" {id} {}", told(*producer)));
                format!("HandOver{}", open.collect::<String>())
            }
            Command::ProduceBehind(behind) => {
                format!("ProduceBehind{}{}", self.gaps(&behind.gaps), self.batches(&behind.batches))
            }
            Command::FusedArm(arm) => {
                format!("FusedArm {} as {} of {} at {}", arm.worker.client_id, arm.member, arm.group, arm.host)
            }
            Command::Fused(fused) | Command::StampedFused(_, fused) => {
                let offsets = fused.offsets.as_ref();
                let offsets = offsets.map(|group| self.writes_told(&group.group, &group.offsets)).unwrap_or_default();
                let (gaps, batches) = (self.gaps(&fused.gaps), self.batches(&fused.batches));
                format!("Fused {} {}.{}{gaps}{batches}{offsets}", fused.worker.client_id, fused.armed.0, fused.number)
            }
            Command::FusedForget(forget) => format!("FusedForget {}", forget.workers.len()),
            Command::AlterConfigs(changes) => format!("AlterConfigs {}", changes.len()),
            Command::TxnStep(step) => self.step_told(step),
            Command::StampedStep(stamped) => {
                let staged = stamped.offsets.iter().map(|of| &of.staged);
                let offsets = staged.map(|of| GroupOffsets { group: of.group.clone(), offsets: of.offsets.clone() });
                let step = TxnStep { offsets: offsets.collect(), ..stamped.step.clone() };
                format!("{}{}", self.step_told(&step), if stamped.partial { " partial" } else { "" })
            }
            Command::AppendStep(append) => {
                let ((staged, appended), mut stamped) = (append.split(), append.step.clone());
                stamped.step.batches = staged.to_vec();
                format!("{} append{}", self.command(&Command::StampedStep(stamped)), self.batches(appended))
            }
            Command::TxnCommitAndGrant(commit) => {
                format!("{} and grant", self.command(&Command::TxnCommit(commit.clone())))
            }
            Command::RevokeGrants(ids) => format!("RevokeGrants {}", ids.join(" ")),
            Command::RaiseFeatureLevel(level) => format!("RaiseFeatureLevel {level}"),
            Command::Security(change) => format!("{change:?}"),
            Command::Archive(change) => format!("{change:?}"),
            Command::RaiseTieredOffsets(offsets) => format!("RaiseTieredOffsets {offsets:?}"),
            Command::Atomic(atomic) => {
                let offsets = atomic.writes.offsets.iter();
                let offsets = offsets.map(|it| self.writes_told(&it.group, std::slice::from_ref(&it.write)));
                format!("Atomic{}{}", self.batches(&atomic.writes.batches), offsets.collect::<String>())
            }
            Command::Link(_) | Command::LinkUpdate(..) => "Link".to_owned(),
            Command::TxnRecovered => "TxnRecovered".to_owned(),
            Command::Queue(_) | Command::AwaitTopics(..) => "Queue".to_owned(),
            Command::ExpireReceipts(_) => "ExpireReceipts".to_owned(),
            Command::Group(change) => super::groups::shown(change),
            Command::TxnStaging { replicated } => {
                format!("TxnStaging {}", if *replicated { "replicated" } else { "memory" })
            }
        }
    }

    fn step_told(&self, step: &TxnStep) -> String {
        let (pair, number) = (step.producer, step.number);
        let stage = step.stage_id.map_or("new".to_owned(), |id| id.0.to_string());
        let added: String = step.partitions.iter().map(|at| format!(" add {}", self.name(*at))).collect();
        let groups: String = step.groups.iter().map(|group| format!(" add {group}")).collect();
        let offsets: String =
            step.offsets.iter().map(|written| self.writes_told(&written.group, &written.offsets)).collect();
        format!(
            "TxnStep {} {}/{} stage {stage} number {number}{}{added}{groups}{offsets}{}",
            step.transactional_id,
            pair.producer_id,
            pair.epoch,
            if step.doomed { " doomed" } else { "" },
            self.batches(&step.batches)
        )
    }

    pub(super) fn show_log(&self, word: &str) -> String {
        let of = self.partition(word);
        let one = |appended: &Appended| {
            let batch = &appended.records;
            if batch.is_control() {
                let result = if batch.is_abort_marker() { "ABORT" } else { "COMMIT" };
                return format!(
                    "{} {}/{} {result}\n",
                    appended.base_offset.0,
                    batch.producer_id(),
                    batch.producer_epoch()
                );
            }
            let deduplicated = |of: TopicPartition| {
                let topic = self.machine.topics().get(of.topic)?;
                topic.settings.dedupe_header.as_ref().map(|_| ids_told(batch))
            };
            let body = String::from_utf8_lossy(&batch.bytes()[61..]).chars().take(12).collect::<String>();
            let sequence = (batch.producer_id() >= 0).then(|| {
                format!(" {}/{} sequence {}", batch.producer_id(), batch.producer_epoch(), batch.base_sequence())
            });
            let (first, next) = (appended.base_offset.0, appended.next_offset.0);
            let body = deduplicated(appended.to).unwrap_or(body);
            format!("{first}..{next}{} \"{body}\"\n", sequence.unwrap_or_default())
        };
        let shown: String = self.appended.iter().filter(|appended| appended.to == of).map(one).collect();
        if shown.is_empty() { format!("{word} is empty") } else { shown }
    }

    pub(super) fn show_stable(&self, word: &str) -> String {
        let (of, machine) = (self.partition(word), &self.machine);
        let [stable, records, end] = [
            machine.last_stable_offset(of),
            machine.end_of_records(of),
            machine.topics().partition(of).map(|it| it.next_offset),
        ]
        .map(|offset| offset.expect("the partition exists").0);
        format!("last stable offset {stable}, records end at {records}, log end {end}")
    }

    pub(super) fn show_id(&self, id: &str) -> String {
        let Some(state) = self.machine.transactions().get(id) else { return format!("{id} is unknown") };
        let pair = |pair: ProducerIdAndEpoch| format!("{}/{}", pair.producer_id, pair.epoch);
        format!(
            "current {}, previous {}, last end {}, {}, clean in term {}, chunks of {} stages{}",
            pair(state.producer),
            state.previous.map_or("none".to_owned(), pair),
            state.last_end.map_or("none".to_owned(), |end| format!("{:?} at epoch {}", end.result, end.epoch)),
            state.open_begin.map_or("no begin open".to_owned(), |begin| format!("begin {} open", begin.index.0)),
            state.clean_term.0,
            self.machine.transactions().open_chunks().count(),
            self.machine.transactions().replicated_stage(id).map_or(String::new(), |stage| {
                let doomed = if stage.doomed { ", doomed" } else { "" };
                format!(", {} steps of {}{doomed}", stage.count, stage.stage_id.0)
            })
        )
    }

    pub(super) fn show_offsets(&self, group: &str) -> String {
        let Some(state) = self.machine.group_offsets().group(group) else { return format!("{group} has no offsets") };
        let one = |(of, committed): (&TopicPartition, &crate::state::group_offsets::CommittedOffset)| {
            format!("{} {}\n", self.name(*of), committed.offset.0)
        };
        state.offsets.iter().map(one).collect()
    }
}
