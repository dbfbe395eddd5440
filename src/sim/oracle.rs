//! The history that the invariants check: what clients sent and received, and what was committed.
//!
//! The first replica that applies an entry defines it, and all others must agree.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use katomic::log::entry;
use katomic::log::simulation::{Applied, OffsetsFollower};
use katomic::state::Machine;
use katomic::state::command::atomic::AtomicResult;
use katomic::state::command::{Command, Fused, InitProducerId, OffsetWrite, Outcome};
use katomic::types::{LogIndex, ProducerIdAndEpoch, TopicPartition};

use super::invariants;
use super::invariants::commit_ring::Commits;
use super::invariants::markers::SendOrder;
use super::invariants::mirrors::Phase;
use super::invariants::settled_once::Queues;
use super::node::NodeId;
use super::records::{BatchNumber, Record, record};

/// The whole state is compared after every so many entries.
const STATE_EVERY: u64 = 64;

/// What a batch of `out` was made from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Meaning {
    pub group: Arc<str>,
    pub of: TopicPartition,
    pub offset: i64,
}

/// What was read of a partition: from where, and the next offset.
pub type Consumed = (TopicPartition, i64, i64);

/// A partition as a group reads it.
pub type Reading = (Arc<str>, TopicPartition);

/// Offsets that go with a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Offsets {
    pub group: Arc<str>,
    pub consumed: Vec<Consumed>,
}

/// How a transaction ended, as reported to its client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    Open,
    Committed,
    Nothing,
}

/// One transaction of a client.
#[derive(Debug)]
pub struct Txn {
    pub id: Arc<str>,
    pub batches: BTreeSet<BatchNumber>,
    pub offsets: Option<Offsets>,
    /// EndTxn(commit) was sent; EndTxn(abort) was.
    pub commit_sent: bool,
    pub abort_sent: bool,
    pub end: End,
    /// Where it was committed.
    pub index: Option<u64>,
}

/// One batch that some client sent.
#[derive(Debug)]
pub struct Sent {
    pub txn: Option<usize>,
    pub meaning: Option<Meaning>,
    /// Where it was written.
    pub written: Option<(TopicPartition, Record, u64)>,
}

/// An entry as the first replica applied it.
#[derive(Debug)]
pub struct Canon {
    pub term: u64,
    pub crc: u32,
    pub appended: Vec<Record>,
    pub outcome: Outcome,
    pub state: Option<u32>,
}

/// How much happened: a run in which nothing does proves nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Counts {
    pub committed: u64,
    pub nothing: u64,
    pub lost: u64,
    pub fenced: u64,
    pub acked: u64,
    pub terms: u64,
    pub with_offsets: u64,
    pub plain_commits: u64,
    pub fused_commits: u64,
    pub grants: u64,
    pub partial_steps: u64,
    pub recovered: u64,
    /// Aborts that failed, because they may have followed a commit.
    pub refused_aborts: u64,
    pub archive_changes: u64,
    pub cold_reads: u64,
    pub restores: u64,
    pub atomic_writes: u64,
    pub unmet: u64,
    pub restarted: u64,
    pub commit_markers: u64,
    pub abort_markers: u64,
    pub switches_while_open: u64,
    pub held_back_reads: u64,
    pub filtered_reads: u64,
    pub copies: u64,
    pub idle_copies: u64,
    pub accepted_jobs: u64,
    pub posted_jobs: u64,
    pub exhausted_jobs: u64,
    pub late_acks: u64,
    pub late_posts: u64,
    pub letters: u64,
}

/// See the module.
#[derive(Debug, Default)]
pub struct Oracle {
    pub counts: Counts,
    pub canon: Vec<Canon>,
    /// The state after each entry, if a backup is to be compared with it.
    pub states: Option<Vec<Machine>>,
    pub logs: BTreeMap<TopicPartition, Vec<Record>>,
    pub txns: Vec<Txn>,
    pub send_order: SendOrder,
    pub queues: Queues,
    pub commits: Commits,
    pub offsets_reader: OffsetsFollower,
    /// The id and the phase of the link.
    pub link: Option<(LogIndex, Phase)>,
    pub batches: BTreeMap<BatchNumber, Sent>,
    /// What each group has committed, by the log.
    pub committed: BTreeMap<Reading, i64>,
    /// What clients know to be committed: offset and when they knew.
    pub known: BTreeMap<Reading, Vec<(u64, i64)>>,
    pub clock: u64,
    /// Who served a term, and from when on.
    pub terms: BTreeMap<u64, (NodeId, u64)>,
    pub last_init: BTreeMap<String, ProducerIdAndEpoch>,
    /// The term of each id's last InitProducerId.
    pub init_terms: BTreeMap<String, u64>,
    pub pairs: BTreeSet<(i64, i16)>,
    /// Inputs for which an output was written, by group.
    pub outputs: BTreeMap<Reading, BTreeSet<i64>>,
}

impl Oracle {
    // === What clients send and receive ===

    /// A transaction begins.
    pub fn begin(&mut self, id: &Arc<str>) -> usize {
        self.txns.push(Txn {
            id: id.clone(),
            batches: BTreeSet::new(),
            offsets: None,
            commit_sent: false,
            abort_sent: false,
            end: End::Open,
            index: None,
        });
        self.txns.len() - 1
    }

    /// A batch is about to be sent.
    pub fn sent(&mut self, number: BatchNumber, txn: Option<usize>, meaning: Option<Meaning>) {
        if let Some(txn) = txn {
            self.txns[txn].batches.insert(number);
        }
        self.batches.insert(number, Sent { txn, meaning, written: None });
    }

    /// Offsets go with a transaction.
    pub fn stages(&mut self, txn: usize, offsets: Offsets) {
        self.txns[txn].offsets = Some(offsets);
    }

    /// EndTxn is sent.
    pub fn ends(&mut self, txn: usize, commit: bool) {
        self.txns[txn].commit_sent |= commit;
        self.txns[txn].abort_sent |= !commit;
    }

    /// A transaction ended, as reported to its client.
    pub fn ended(&mut self, txn: usize, end: End) {
        match end {
            End::Committed => self.counts.committed += 1,
            End::Nothing | End::Open => self.counts.nothing += 1,
        }
        self.txns[txn].end = end;
        invariants::lost_write::transaction(self, txn);
        invariants::aborted_read::ended(self, txn);
        self.clock += 1;
        if let Some(offsets) = self.txns[txn].offsets.clone().filter(|_| end == End::Committed) {
            self.counts.with_offsets += 1;
            for (at, _, next) in offsets.consumed {
                self.known.entry((offsets.group.clone(), at)).or_default().push((self.clock, next));
            }
        }
    }

    /// A plain batch was acknowledged at an offset, or at -1 if the response had none.
    pub fn acked(&mut self, number: BatchNumber, to: TopicPartition, offset: i64) {
        self.counts.acked += 1;
        invariants::lost_write::batch(self, number, to, offset);
    }

    /// An OffsetFetch is about to be sent: the moment it must not look behind.
    pub fn fetch_asked(&self, _group: &Arc<str>) -> u64 {
        self.clock
    }

    /// An OffsetFetch asked at that moment was answered.
    pub fn fetched(&mut self, group: &Arc<str>, at: TopicPartition, offset: i64, asked: u64) {
        invariants::stale_offset::fetched(self, group, at, offset, asked);
    }

    /// A producer got a fatal error. `born` is the result of its InitProducerId. Returns whether a change of leader has
    /// fenced it, so that the application must make a new producer.
    pub fn fatal(&mut self, producer: (&str, bool), born: Option<ProducerIdAndEpoch>, told: &str) -> bool {
        let must_restart = invariants::needless_fatal::fatal(self, producer, born, told);
        *if must_restart { &mut self.counts.restarted } else { &mut self.counts.fenced } += 1;
        must_restart
    }

    // === What nodes do ===

    /// A node serves a term.
    pub fn serves(&mut self, node: NodeId, term: u64, now_us: u64) {
        self.counts.terms += u64::from(!self.terms.contains_key(&term));
        invariants::one_leader::serves(self, node, term, now_us);
    }

    /// A node answered from its state, in `term`, a request that arrived at `arrived_us`.
    pub fn answered(&self, node: NodeId, term: u64, arrived_us: u64) {
        invariants::stale_leader::answered(self, node, term, arrived_us);
    }

    /// A node applied an entry.
    pub fn applied(&mut self, node: NodeId, applied: &Applied) {
        let index = applied.index.0;
        let records: Vec<(TopicPartition, Record)> =
            applied.effects.appended.iter().map(|appended| (appended.to, record(appended))).collect();
        let canon = Canon {
            term: applied.term.0,
            crc: applied.entry.as_ref().map_or(0, |entry| crc32c::crc32c(&entry::encode(entry).concat())),
            appended: records.iter().map(|(_, record)| *record).collect(),
            outcome: applied.outcome.clone(),
            state: index.is_multiple_of(STATE_EVERY).then(|| crc32c::crc32c(&applied.machine.to_bytes())),
        };
        if let Some(first) = self.canon.get(index as usize) {
            invariants::settled_once::replica(self, applied);
            return invariants::replicas_agree::applied(node, index as usize, first, &canon);
        }
        assert_eq!(index as usize, self.canon.len(), "entries are first applied in order");
        invariants::settled_once::applied(self, applied, &records);
        for topic in &applied.effects.deleted {
            self.logs.retain(|at, _| at.topic != *topic);
        }
        if let Some(Command::LinkUpdate(id, update)) = applied.entry.as_ref().map(|entry| &entry.command) {
            invariants::mirrors::updated(self, applied, *id, update);
        }
        if let Some(Command::Link(change)) = applied.entry.as_ref().map(|entry| &entry.command) {
            invariants::mirrors::applied(self, applied, change, &records);
            self.follow(applied, &[]);
        } else {
            for (at, record) in &records {
                invariants::dense_offsets::appended(self, *at, *record);
                if record.number.is_sent() {
                    invariants::duplicate::appended(self, *at, *record, index);
                }
                self.logs.entry(*at).or_default().push(*record);
            }
            self.follow(applied, &records);
        }
        invariants::commit_ring::applied(&mut self.commits, applied, &records);
        invariants::offsets_topic::applied(&mut self.offsets_reader, applied);
        self.canon.push(canon);
        self.states.iter_mut().for_each(|states| states.push(applied.machine.clone()));
    }

    /// What the entry means for transactions, groups and producer ids.
    fn follow(&mut self, applied: &Applied, records: &[(TopicPartition, Record)]) {
        let numbers = invariants::markers::applied(self, applied, records);
        invariants::whole_transaction::committed(self, applied, &numbers);
        for number in &numbers {
            if let Some(meaning) = self.batches.get(number).and_then(|sent| sent.meaning.clone()) {
                self.outputs.entry((meaning.group, meaning.of)).or_default().insert(meaning.offset);
            }
        }
        match (applied.entry.as_ref().map(|entry| &entry.command), &applied.outcome) {
            (Some(Command::TxnCommit(commit) | Command::TxnCommitAndGrant(commit)), Outcome::Ended(Ok(_))) => {
                invariants::offsets_together::committed(self, commit, &numbers);
            }
            (
                Some(Command::OffsetCommit(commit) | Command::StampedOffsetCommit(_, commit)),
                Outcome::Offsets(results),
            ) => {
                self.counts.plain_commits += 1;
                let written = commit.offsets.iter().zip(results).filter(|(_, result)| result.is_ok());
                written.for_each(|(write, _)| self.offset_committed(&commit.group, write));
            }
            // Its records are those of the same entry, and of earlier ones.
            (
                Some(
                    Command::Fused(Fused { offsets: Some(commit), .. })
                    | Command::StampedFused(_, Fused { offsets: Some(commit), .. }),
                ),
                Outcome::Fused(Ok(())),
            ) => {
                self.counts.fused_commits += 1;
                commit.offsets.iter().for_each(|write| self.offset_committed(&commit.group, write));
            }
            (Some(Command::Atomic(atomic)), Outcome::Atomic(AtomicResult::Written(_))) => {
                self.counts.atomic_writes += 1;
                invariants::conditions_hold::written(self, &atomic.writes, records);
                atomic.writes.offsets.iter().for_each(|change| self.offset_committed(&change.group, &change.write));
            }
            (Some(Command::InitProducerId(init)), Outcome::ProducerId(Ok(pair))) => {
                self.born(init, *pair, applied.term.0);
            }
            _ => {}
        }
        match applied.entry.as_ref().map(|entry| &entry.command) {
            Some(Command::TxnCommitAndGrant(_)) => self.counts.grants += 1,
            Some(Command::Archive(_)) => self.counts.archive_changes += 1,
            Some(Command::StampedStep(step)) => self.counts.partial_steps += u64::from(step.partial),
            _ => {}
        }
    }

    /// A group's offset was written without a transaction.
    fn offset_committed(&mut self, group: &str, write: &OffsetWrite) {
        invariants::produce_then_commit::committed(self, group, write);
        self.committed.insert((Arc::from(group), write.of), write.offset.0);
    }

    fn born(&mut self, init: &InitProducerId, pair: ProducerIdAndEpoch, term: u64) {
        invariants::one_holder::born(self, init, pair);
        if let Some(id) = &init.transactional_id {
            self.last_init.insert(id.clone(), pair);
            self.init_terms.insert(id.clone(), term);
        }
    }
}
