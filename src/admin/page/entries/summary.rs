//! Reduces a log entry to what the status page may show: its kind, names, record counts and group offsets.
//!
//! A summary holds no records, no offset metadata, no values of settings, and nothing about users or ACLs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::rights::{Rights, Subject};
use crate::admin::page::names::Search;
use crate::log::entry::Stored;
use crate::log::raft::commits::codec::{Commit, Kind};
use crate::log::raft::recent::AppliedEntry;
use crate::state::Machine;
use crate::state::archive::ArchiveChange;
use crate::state::command::atomic::Atomic;
use crate::state::command::queue::{JobAck, QueueChange, ShareChange};
use crate::state::command::{Batch, Command, ConfigResource, Fused, FusedArm, OffsetWrite, StampedStep, TxnCommit};
use crate::state::link::{LinkAction, LinkChange};
use crate::state::producers::{SEQUENCE_WINDOW, sequences_between};
use crate::state::security::SecurityChange;
use crate::types::{LogIndex, Offset, RecordBatch, Term, TopicId, TopicPartition};

/// The batches of an entry for one partition.
#[derive(Default)]
pub(super) struct Sent {
    pub records: i64,
    /// The offsets that they take. Records that deduplication dropped from a batch leave gaps.
    pub offsets: i64,
    /// The first sequence number of the oldest batch.
    pub first_sequence: i32,
    /// The header of the last batch in sequence, as the producer sent it.
    pub newest: Option<RecordBatch>,
}

/// One row of the latest entries.
#[derive(Default)]
pub(super) struct Summary {
    pub index: LogIndex,
    pub term: Term,
    /// The leader's time. Only commands have one.
    pub time_ms: Option<i64>,
    pub kind: &'static str,
    /// The size of the entry and its steps, unless it was not read, or could tell of hidden topics.
    pub bytes: Option<usize>,
    pub transactional_id: Option<String>,
    /// The number of earlier entries that hold this commit's batches, and how many of them were not read.
    pub steps: u32,
    pub steps_missing: u32,
    /// The groups, settings, nodes, outbox workers or new topics that the entry is about.
    names: BTreeSet<(String, Subject)>,
    pub batches: BTreeMap<TopicPartition, Sent>,
    pub group_offsets: BTreeMap<String, BTreeMap<TopicPartition, Offset>>,
    pub commit: Option<Commit>,
    /// The topics that no group's offsets or queues account for.
    topics: BTreeSet<TopicId>,
    /// The topics of share groups.
    queues: BTreeSet<(Arc<str>, TopicId)>,
    /// Whether the viewer's rights have removed anything.
    is_restricted: bool,
}

/// Returns the transactional id and the batches of a step, or of an earlier release's chunk.
pub(super) fn staged(command: &Command) -> Option<(&str, &[Batch])> {
    match command {
        Command::TxnStep(step) | Command::StampedStep(StampedStep { step, .. }) => {
            Some((&step.transactional_id, &step.batches))
        }
        Command::AppendStep(append) => Some((&append.step.step.transactional_id, append.split().0)),
        Command::TxnChunk(chunk) => Some((&chunk.transactional_id, &chunk.batches)),
        _ => None,
    }
}

impl Summary {
    /// Summarizes an entry. Returns `None` for a part of a transaction that comes before its end.
    pub fn of(entry: &AppliedEntry, commit: Option<Commit>) -> Option<Self> {
        let (index, term, bytes) = (entry.index, entry.term, Some(entry.bytes));
        let mut summary = Self { index, term, bytes, commit, ..Self::default() };
        summary.kind = match &entry.content {
            Stored::Blank => "new_leader",
            Stored::Members(members) => summary.named("nodes", members.nodes.keys().map(|id| format!("node {id}"))),
            Stored::Command(stored) => {
                let kind = summary.add_command(&stored.command)?;
                summary.time_ms = Some(stored.now_ms);
                summary.add_batches(match &stored.command {
                    Command::AppendStep(append) => append.split().1,
                    other => other.batches(),
                });
                kind
            }
        };
        Some(summary)
    }

    /// Summarizes a commit without its entry.
    pub fn of_commit(mut commit: Commit) -> Self {
        let (index, term, time_ms) = (commit.index, commit.term, Some(commit.time_ms));
        let (mut summary, writer) =
            (Self { index, term, time_ms, ..Self::default() }, std::mem::take(&mut commit.writer));
        let kind = match commit.kind {
            Kind::Transaction => {
                summary.transactional_id = Some(writer);
                "transaction"
            }
            Kind::OutboxCommit => summary.named("outbox_commit", [writer]),
            Kind::OutboxFlush => summary.named("outbox_flush", [writer]),
            Kind::AtomicWrite => "atomic_write",
            Kind::DeadLetters => "dead_letters",
        };
        let jobs = commit.inputs.iter().filter(|input| input.moved.is_none());
        summary.kind = summary.named_as(kind, Subject::Group, jobs.map(|input| &input.group));
        Self { commit: Some(commit), ..summary }
    }

    /// Removes the topics, groups and transactional ids that a viewer may not see.
    pub fn restrict(&mut self, rights: Option<&mut Rights<'_>>) {
        let Some(rights) = rights else { return };
        let before = self.subjects();
        self.bytes = None;
        self.transactional_id.take_if(|id| !rights.shows(Subject::TransactionalId, id));
        self.names.retain(|(name, subject)| rights.shows(*subject, name));
        self.topics.retain(|id| rights.shows_topic(*id));
        self.batches.retain(|of, _| rights.shows_topic(of.topic));
        self.queues.retain(|(group, id)| rights.shows(Subject::Group, group) && rights.shows_topic(*id));
        self.group_offsets.retain(|group, offsets| {
            offsets.retain(|of, _| rights.shows_topic(of.topic));
            !offsets.is_empty() && rights.shows(Subject::Group, group)
        });
        if let Some(commit) = &mut self.commit {
            commit.inputs.retain(|it| rights.shows(Subject::Group, &it.group) && rights.shows_topic(it.span.0.topic));
            commit.outputs.retain(|(of, _)| rights.shows_topic(of.topic));
        }
        self.is_restricted |= self.subjects() < before;
    }

    /// Returns whether the viewer may see nothing that the entry is about.
    pub fn is_hidden(&self) -> bool {
        self.is_restricted && self.subjects() == 0
    }

    /// Counts the parts that need a right.
    fn subjects(&self) -> usize {
        let names = self.names.iter().filter(|(_, subject)| *subject != Subject::Other).count();
        let ranges = self.commit.as_ref().map_or(0, |commit| commit.inputs.len() + commit.outputs.len());
        usize::from(self.transactional_id.is_some()) + names + self.topics.len() + self.group_offsets.len() + ranges
    }

    /// Returns the distinct names in order.
    pub fn names(&self) -> Vec<&str> {
        let mut names = Vec::from_iter(self.names.iter().map(|(name, _)| name.as_str()));
        names.dedup();
        names
    }

    /// Adds a step to the summary of its commit.
    pub fn add_step(&mut self, step: &AppliedEntry, batches: &[Batch]) {
        self.add_batches(batches);
        self.bytes = self.bytes.map(|bytes| bytes + step.bytes);
        self.steps_missing -= 1;
    }

    /// Returns the names of the entry's topics that still exist.
    pub fn topic_names<'a>(&self, machine: &'a Machine) -> Vec<&'a str> {
        let mut ids = self.topics.clone();
        ids.extend(self.queues.iter().map(|(_, id)| *id));
        ids.extend(self.group_offsets.values().flat_map(BTreeMap::keys).map(|of| of.topic));
        if let Some(commit) = &self.commit {
            ids.extend(commit.inputs.iter().map(|input| &input.span).chain(&commit.outputs).map(|(of, _)| of.topic));
        }
        let mut names: Vec<_> = ids.iter().filter_map(|id| Some(&*machine.topics().get(*id)?.name)).collect();
        names.sort_unstable();
        names
    }

    /// Returns whether the search finds the entry's kind or one of its names.
    pub fn matches(&self, machine: &Machine, search: &Search) -> bool {
        let names = self.names.iter().map(|(name, _)| name);
        let mut names = self.transactional_id.iter().chain(names).chain(self.group_offsets.keys());
        let mut by_group = self.commit.iter().flat_map(|it| it.inputs.chunk_by(|one, next| one.group == next.group));
        search.matches(self.kind)
            || search.matches(&self.kind.replace('_', " "))
            || names.any(|name| search.matches(name))
            || by_group.any(|inputs| search.matches(&inputs[0].group))
            || self.topic_names(machine).into_iter().any(|name| search.matches(name))
    }

    /// Adds all but the command's batches, and returns its kind.
    fn add_command(&mut self, command: &Command) -> Option<&'static str> {
        Some(match command {
            Command::TxnBegin(_) | Command::TxnChunk(_) | Command::TxnStep(_) | Command::StampedStep(_) => return None,
            Command::Produce(batches) if batches.is_empty() => "latency_probe",
            Command::Produce(_) | Command::ProduceBehind(_) => "produce",
            Command::TxnCommit(commit) | Command::TxnCommitAndGrant(commit) => self.add_commit(commit),
            Command::AppendStep(append) => {
                self.transactional_id = Some(append.step.step.transactional_id.clone());
                "transaction_send"
            }
            Command::TxnAbort(abort) => {
                self.transactional_id = Some(abort.transactional_id.clone());
                "transaction_abort"
            }
            Command::InitProducerId(init) => {
                self.transactional_id.clone_from(&init.transactional_id);
                "init_producer_id"
            }
            Command::OffsetCommit(commit) | Command::StampedOffsetCommit(_, commit) => {
                self.add_offsets(&commit.group, &commit.offsets);
                "offset_commit"
            }
            Command::Fused(fused) | Command::StampedFused(_, fused) => self.add_fused(fused),
            Command::FusedArm(arm) => self.add_arm(arm),
            Command::FusedForget(idle) => self.named("outbox_forget", idle.workers.iter().map(|it| &it.client_id)),
            Command::CreateTopics(all) => self.named_as("create_topics", Subject::Topic, all.iter().map(|it| &it.name)),
            Command::DeleteTopics(_) => "delete_topics",
            Command::CreatePartitions(more) => self.about("create_partitions", more.iter().map(|more| more.topic)),
            Command::TrimPartitions(trims) => self.about("retention", trims.iter().map(|trim| trim.of.topic)),
            Command::DeleteRecords(trims) => self.about("delete_records", trims.iter().map(|trim| trim.of.topic)),
            Command::Compact(all) => self.about("compact", all.iter().map(|compact| compact.of.topic)),
            Command::AlterConfigs(changes) => {
                self.topics.extend(changes.iter().filter_map(|change| match change.resource {
                    ConfigResource::Topic(id) => Some(id),
                    ConfigResource::Broker => None,
                }));
                self.named("alter_configs", changes.iter().map(|change| &change.name))
            }
            Command::DeleteOffsets(all) => {
                self.named_as("delete_offsets", Subject::Group, all.iter().map(|it| &it.group))
            }
            Command::Group(change) => self.named_as("group_members", Subject::Group, [&change.group]),
            Command::Atomic(atomic) => self.add_atomic(atomic, &[]),
            Command::Queue(change) => self.add_queue(change),
            Command::AwaitTopics(group, _) => self.named_as("share_subscribe", Subject::Group, [group]),
            Command::Expire(_) | Command::ExpireReceipts(_) => "expire",
            Command::DropStages(_) => "drop_stages",
            Command::HandOver(_) => "handover",
            Command::TxnRecovered => "transactions_recovered",
            Command::TxnStaging { .. } => "staging_mode",
            Command::RevokeGrants(ids) => self.named_as("revoke_grants", Subject::TransactionalId, ids),
            Command::RaiseFeatureLevel(level) => self.named("feature_level", [level]),
            Command::Security(SecurityChange::Users(_) | SecurityChange::FirstUser(_)) => "users",
            Command::Security(SecurityChange::CreateAcls(_) | SecurityChange::DeleteAcls(_)) => "acls",
            Command::Security(SecurityChange::Quotas(_)) => "quotas",
            Command::RaiseTieredOffsets(_) => "tiered_offsets",
            Command::Archive(ArchiveChange::Begin { .. }) => "archive_begin",
            Command::Archive(ArchiveChange::Seal { .. }) => "close_segments",
            Command::Archive(ArchiveChange::Archived { .. }) => "archive_segments",
            Command::Archive(ArchiveChange::Purged { .. }) => "archive_purge",
            Command::Archive(ArchiveChange::BackedUp { .. }) => "backup_progress",
            Command::Archive(ArchiveChange::StoreChanged { .. }) => "store_changed",
            Command::Archive(ArchiveChange::Tiered(_)) => "tier_topics",
            Command::Archive(ArchiveChange::Restored { .. }) => "restore",
            Command::Link(change) => return self.add_link(change),
            Command::LinkUpdate(..) => "link_update",
        })
    }

    /// Leaves out the reports, of which there is one every second.
    fn add_link(&mut self, change: &LinkChange) -> Option<&'static str> {
        let LinkChange::Of(id, action) = change else { return Some("link_create") };
        Some(match action {
            LinkAction::Pause(true) => "link_pause",
            LinkAction::Pause(false) => "link_resume",
            LinkAction::Delete { .. } => "link_delete",
            LinkAction::Topics { mirrors, .. } => {
                self.named_as("link_topics", Subject::Topic, mirrors.iter().map(|it| &it.0.name))
            }
            LinkAction::Copy(_) if *id == LinkChange::RESTORE => "restore_copy",
            LinkAction::Copy(_) => "link_copy",
            LinkAction::Stop(partitions) => self.about("link_stop", partitions.iter().map(|(of, _)| of.topic)),
            LinkAction::Offsets(_, groups) => {
                groups.iter().for_each(|commit| self.add_offsets(&commit.group, &commit.offsets));
                "link_offsets"
            }
            LinkAction::Trim(trims) => self.about("link_trim", trims.iter().map(|trim| trim.of.topic)),
            LinkAction::Promote { .. } => "link_promote",
            LinkAction::CaughtUp(_) | LinkAction::Report(_) | LinkAction::AwaitRound => return None,
        })
    }

    fn add_queue(&mut self, change: &QueueChange) -> &'static str {
        let (kind, group) = match change {
            QueueChange::Configure(all) => {
                self.names.extend(all.iter().map(|it| (it.group.to_string(), Subject::Group)));
                return self.named("group_configs", all.iter().map(|it| &it.name));
            }
            QueueChange::Jobs(atomic, acks) => return self.add_atomic(atomic, acks),
            QueueChange::Letters(it) => (self.about("dead_letters", std::iter::once(it.of.topic)), &it.group),
            QueueChange::Group(id, ShareChange::Create) => ("share_create", id),
            QueueChange::Group(id, ShareChange::Delete) => ("share_delete", id),
            QueueChange::Group(id, ShareChange::Reset(starts)) => {
                (self.about("share_reset", starts.iter().map(|(of, _)| of.topic)), id)
            }
            QueueChange::Group(id, ShareChange::Update { opened, marks }) => {
                let topics = opened.iter().map(|(of, _)| of.topic).chain(marks.iter().map(|(of, _)| of.topic));
                (self.about(if marks.is_empty() { "share_start" } else { "share_acknowledge" }, topics), id)
            }
        };
        self.queues.extend(std::mem::take(&mut self.topics).into_iter().map(|id| (group.clone(), id)));
        self.named_as(kind, Subject::Group, [group])
    }

    fn add_atomic(&mut self, atomic: &Atomic, acks: &[JobAck]) -> &'static str {
        atomic.writes.offsets.iter().for_each(|it| self.add_offsets(&it.group, std::slice::from_ref(&it.write)));
        self.queues.extend(acks.iter().map(|ack| (ack.group.clone(), ack.of.topic)));
        self.named_as("atomic_write", Subject::Group, acks.iter().map(|ack| &ack.group))
    }

    fn named(&mut self, kind: &'static str, names: impl IntoIterator<Item: ToString>) -> &'static str {
        self.named_as(kind, Subject::Other, names)
    }

    fn named_as(&mut self, kind: &'static str, of: Subject, names: impl IntoIterator<Item: ToString>) -> &'static str {
        self.names.extend(names.into_iter().map(|name| (name.to_string(), of)));
        kind
    }

    fn about(&mut self, kind: &'static str, topics: impl Iterator<Item = TopicId>) -> &'static str {
        self.topics.extend(topics);
        kind
    }

    fn add_commit(&mut self, commit: &TxnCommit) -> &'static str {
        self.transactional_id = Some(commit.transactional_id.clone());
        self.steps = commit.chunks.map_or(0, |chunks| chunks.count);
        self.steps_missing = self.steps;
        commit.offsets.iter().for_each(|staged| self.add_offsets(&staged.group, &staged.offsets));
        "transaction"
    }

    fn add_arm(&mut self, arm: &FusedArm) -> &'static str {
        self.names.insert((arm.group.clone(), Subject::Group));
        self.named("outbox_arm", [&arm.worker.client_id])
    }

    fn add_fused(&mut self, fused: &Fused) -> &'static str {
        fused.offsets.iter().for_each(|commit| self.add_offsets(&commit.group, &commit.offsets));
        self.named(if fused.offsets.is_some() { "outbox_commit" } else { "outbox_flush" }, [&fused.worker.client_id])
    }

    fn add_offsets(&mut self, group: &str, offsets: &[OffsetWrite]) {
        let of_group = self.group_offsets.entry(group.to_owned()).or_default();
        of_group.extend(offsets.iter().map(|write| (write.of, write.offset)));
    }

    /// Adds batches that are older than those added so far.
    fn add_batches(&mut self, batches: &[Batch]) {
        for batch in batches.iter().rev() {
            self.topics.insert(batch.to.topic);
            let (sent, header) = (self.batches.entry(batch.to).or_default(), batch.view());
            if !header.is_header_only() {
                sent.records += i64::from(header.record_count());
                sent.offsets += i64::from(header.offset_count());
                sent.first_sequence = header.base_sequence();
                // A retried batch can be logged after its successors, and a commit appends them in sequence.
                let follows = |other: &RecordBatch| {
                    sequences_between(other.base_sequence(), header.base_sequence()) < SEQUENCE_WINDOW
                };
                if sent.newest.as_ref().is_none_or(follows) {
                    let original = batch.as_sent();
                    sent.newest = Some(original.header_as_sent(original.crc(), original.max_timestamp()));
                }
            }
        }
    }
}
