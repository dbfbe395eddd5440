//! The queue of what a logged stage has not proposed yet, and the count and checksum of the steps that it has proposed.

use std::collections::VecDeque;
use std::sync::Arc;

use crate::config::limits;
use crate::leader::Ticket;
use crate::leader::request::{Acked, Response, Token};
use crate::leader::transactions::stage::StagedOffset;
use crate::state::command::{
    Batch, Chunks, Command, MemberOffsets, ProduceOutcome, StagedOffsets, StagingMember, StampedStep, TxnStep,
};
use crate::state::transactions::chunks_crc;
use crate::types::{LogIndex, ProducerIdAndEpoch, Refusal, TopicPartition};

/// An item in the queue: data to write, or a response to send.
#[derive(Debug)]
pub(in crate::leader) enum Arrival {
    Partition(TopicPartition),
    Group(Arc<str>),
    Offset(StagedOffset),
    Batch(Batch),
    /// A batch in send order, and the part of a response that gets its result.
    Appended(Batch, Part),
    Abort,
    /// Causes a first step, even an empty one.
    Opening,
    /// Marks the end of the data that was staged in memory before a move.
    Moved,
    /// Sent once everything queued before it is applied.
    Ack(Token, Response),
}

impl Arrival {
    /// Counts its deduplication keys.
    fn keys(&self) -> usize {
        let Arrival::Batch(batch) = self else { return 0 };
        batch.keys.as_ref().map_or(0, |keys| keys.keys.len())
    }

    /// Returns its size in an entry.
    fn size_bytes(&self) -> usize {
        let bytes = match self {
            Arrival::Group(group) => group.len(),
            Arrival::Offset(StagedOffset { write, member, .. }) => {
                member.group.len() + member.member_id.len() + write.metadata.len()
            }
            Arrival::Batch(batch) | Arrival::Appended(batch, _) => batch.size_bytes(),
            Arrival::Partition(_) | Arrival::Abort => 0,
            Arrival::Ack(..) | Arrival::Opening | Arrival::Moved => return 0,
        };
        bytes + limits::ENTRY_OVERHEAD_BYTES
    }
}

/// The most steps of one stage in flight. librdkafka sends a Produce for each partition, and they must not take a round
/// each. Further requests share the next step.
const IN_FLIGHT_MAX: usize = 8;

/// The most deduplication keys in a step of several batches. The leader looks each up under the sequencer's lock.
pub(in crate::leader) const STEP_KEYS_MAX: usize = 65_536;

/// Responses that wait for a step.
type Acks = Vec<(Token, Response)>;

/// A request, and the index of one of its batches.
type Part = (Token, usize);

/// What waits for one step.
#[derive(Debug, Default)]
pub(in crate::leader) struct Waiters {
    pub acks: Acks,
    /// One for each of its batches in send order, which are its last ones.
    pub parts: Vec<Part>,
}

/// The steps of one stage. The queue is bounded by the requests that wait for it
/// ([`limits::QUEUED_PER_TRANSACTIONAL_ID_MAX`]), and none is accepted after a step has timed out.
#[derive(Debug, Default)]
pub(in crate::leader) struct Steps {
    waiting: VecDeque<Arrival>,
    /// The responses in `waiting`.
    acks: usize,
    /// The index of the first step, once it is applied.
    stage_id: Option<LogIndex>,
    /// Steps proposed.
    count: u32,
    /// CRC-32C over their batches, in order.
    crc: u32,
    /// [`Arrival::Moved`] is still in the queue.
    partial: bool,
    /// The steps in flight, in log order.
    in_flight: VecDeque<(Ticket, Waiters)>,
    /// A copy of the step in flight, while a stage moves from the standby to the log.
    pub repeatable: Option<Box<Command>>,
    /// Raft has refused that step. It still counts as in flight, and is proposed again.
    pub is_refused: bool,
    /// The last step in flight has batches that await their cut. Later steps would overtake it, so they wait.
    is_cutting: bool,
    /// The log has other bytes of a batch than the leader had, so only the log knows their checksum.
    has_cuts: bool,
    /// A step in flight timed out.
    pub unknown: bool,
    /// Why a step was lost. The stage is reset to the log's state once no other step is in flight.
    pub lost: Option<Refusal>,
    /// Groups whose staged offsets were dropped by an abort that is not logged yet.
    pub aborted_groups: Vec<Arc<str>>,
}

impl Steps {
    /// Returns the steps of a stage that moves to the log with this content.
    pub fn moving(content: impl Iterator<Item = Arrival>) -> Self {
        Self { waiting: content.chain([Arrival::Moved]).collect(), partial: true, ..Self::default() }
    }

    /// Returns the state for continuing after the steps that are already logged.
    pub fn continuing(logged: Chunks) -> Self {
        Self { stage_id: Some(logged.stage_id), count: logged.count, crc: logged.crc, ..Self::default() }
    }

    /// Returns the stage id, step count and checksum, once the first step is applied.
    pub fn named(&self) -> Option<Chunks> {
        self.stage_id.map(|stage_id| Chunks { stage_id, count: self.count, crc: self.crc })
    }

    /// Returns the same for a commit. `logged` is what the log has of the stage.
    pub fn named_in_commit(&self, logged: Option<Chunks>) -> Option<Chunks> {
        let crc = logged.filter(|_| self.has_cuts).map_or(self.crc, |logged| logged.crc);
        self.named().map(|named| Chunks { crc, ..named })
    }

    /// Queues data to write, or a response.
    pub fn arrive(&mut self, arrival: Arrival) {
        self.acks += usize::from(matches!(arrival, Arrival::Ack(..)));
        self.waiting.push_back(arrival);
    }

    /// Replaces all queued data with an abort.
    pub fn abort(&mut self) {
        self.waiting.retain(|arrival| matches!(arrival, Arrival::Ack(..)));
        self.waiting.push_front(Arrival::Abort);
        self.partial = false;
    }

    /// Falls back to the steps that the log has after a step of a move was lost. Only the abort can follow them.
    pub fn rewind(&mut self, logged: Option<Chunks>) {
        let aborted_groups = std::mem::take(&mut self.aborted_groups);
        *self = Self { aborted_groups, ..logged.map(Self::continuing).unwrap_or_default() };
        self.abort();
    }

    /// Counts the responses that wait for steps.
    pub fn acks(&self) -> usize {
        self.acks + self.in_flight.iter().map(|(_, waiters)| waiters.acks.len()).sum::<usize>()
    }

    /// Returns whether a step is in flight.
    pub fn is_writing(&self) -> bool {
        !self.in_flight.is_empty()
    }

    /// Returns whether the leader does not know which of the proposed steps the log will have.
    pub fn is_in_doubt(&self) -> bool {
        self.unknown || self.lost.is_some()
    }

    /// Returns whether the queue should be taken now. Added partitions and groups alone wait for the next write.
    pub fn is_due(&self, may_overlap: bool) -> bool {
        let overlaps = may_overlap && !self.is_cutting && !self.is_in_doubt() && self.in_flight.len() < IN_FLIGHT_MAX;
        (overlaps || !self.is_writing())
            && self.waiting.iter().any(|arrival| !matches!(arrival, Arrival::Partition(_) | Arrival::Group(_)))
    }

    /// Returns whether no step was proposed yet.
    pub fn is_unopened(&self) -> bool {
        self.count == 0
    }

    /// Makes responses that need no new step wait for the last one in flight. Returns them if there is none.
    pub fn after_last(&mut self, mut acks: Acks) -> Acks {
        if let Some((_, waiting)) = self.in_flight.back_mut() {
            waiting.acks.append(&mut acks);
        }
        acks
    }

    /// Returns whether an abort waits for its step.
    pub fn owes_abort(&self) -> bool {
        matches!(self.waiting.front(), Some(Arrival::Abort))
    }

    /// Takes all responses that wait for steps.
    pub fn take_acks(&mut self) -> Acks {
        self.acks = 0;
        let mut acks: Acks = self.in_flight.iter_mut().flat_map(|(_, it)| std::mem::take(&mut it.acks)).collect();
        for arrival in std::mem::take(&mut self.waiting) {
            match arrival {
                Arrival::Ack(token, response) => acks.push((token, response)),
                other => self.waiting.push_back(other),
            }
        }
        acks
    }

    /// Takes the next step, up to `capacity` bytes and `keys_max` keys, and the responses to send when it is applied.
    ///
    /// Returns no step if there is nothing to write. The first one is written even if it is empty, because the response
    /// to EndTxn depends on whether a transaction is open.
    pub fn take(
        &mut self,
        id: &str,
        producer: ProducerIdAndEpoch,
        (mut capacity, mut keys_max): (usize, usize),
    ) -> (Option<StampedStep>, Waiters) {
        let mut step = TxnStep {
            transactional_id: id.to_owned(),
            producer,
            stage_id: self.stage_id,
            number: self.count,
            doomed: false,
            partitions: Vec::new(),
            groups: Vec::new(),
            offsets: Vec::new(),
            batches: Vec::new(),
        };
        let (mut offsets, mut acks, mut is_empty) = (Vec::new(), Vec::new(), true);
        let (mut appended, mut parts) = (Vec::new(), Vec::new());
        while let Some(next) = self.waiting.pop_front() {
            let (cost, keys) = (next.size_bytes(), next.keys());
            // An item larger than the entry size limit gets a step of its own.
            if (cost > capacity || keys > keys_max) && !is_empty {
                self.waiting.push_front(next);
                break;
            }
            (capacity, keys_max) = (capacity.saturating_sub(cost), keys_max.saturating_sub(keys));
            is_empty &= cost == 0;
            match next {
                Arrival::Partition(at) => step.partitions.push(at),
                Arrival::Group(group) => step.groups.push(group.to_string()),
                Arrival::Offset(offset) => push_offset(&mut offsets, offset),
                Arrival::Batch(batch) => step.batches.push(batch),
                Arrival::Appended(batch, part) => {
                    appended.push(batch);
                    parts.push(part);
                }
                Arrival::Abort => step.doomed = true,
                Arrival::Opening => {}
                Arrival::Moved => self.partial = false,
                Arrival::Ack(token, response) => acks.push((token, response)),
            }
        }
        self.acks -= acks.len();
        step.batches.append(&mut appended);
        let is_needed = !is_empty || self.is_unopened();
        (is_needed.then_some(StampedStep { step, offsets, partial: self.partial }), Waiters { acks, parts })
    }

    /// Returns the size of the queued data in an entry.
    pub fn queued_bytes(&self) -> usize {
        self.waiting.iter().map(Arrival::size_bytes).sum()
    }

    /// Counts a step with these batches.
    pub fn note_proposed(&mut self, batches: &[Batch]) {
        self.count += 1;
        self.crc = chunks_crc(self.crc, batches);
    }

    /// Notes the ticket of the step that was counted last, and the responses that wait for it.
    pub fn note_in_flight(&mut self, ticket: Ticket, waiters: Waiters, needs_cuts: bool) {
        (self.is_cutting, self.has_cuts) = (needs_cuts, self.has_cuts || needs_cuts);
        self.in_flight.push_back((ticket, waiters));
    }

    /// Puts the results of a step's batches in send order into their responses. A large request spans several steps,
    /// so its response may wait for a later one.
    pub fn note_appended(&mut self, ticket: Ticket, results: &[Result<ProduceOutcome, Refusal>]) {
        let step = self.in_flight.iter_mut().find(|(other, _)| *other == ticket);
        let parts = step.map(|(_, waiters)| std::mem::take(&mut waiters.parts)).unwrap_or_default();
        let mut results = results.iter();
        for of_request in parts.chunk_by(|one, next| one.0 == next.0) {
            let mut response = self.response_mut(of_request[0].0);
            for ((_, number), result) in of_request.iter().zip(&mut results) {
                if let Some(Response::Produced(response)) = &mut response {
                    response[*number] = result.map(Acked::Written);
                }
            }
        }
    }

    /// Returns the response that waits for a request, unless the request has been refused meanwhile.
    fn response_mut(&mut self, wanted: Token) -> Option<&mut Response> {
        let in_flight = self.in_flight.iter_mut().flat_map(|(_, waiters)| &mut waiters.acks);
        let queued = self.waiting.iter_mut().filter_map(|arrival| match arrival {
            Arrival::Ack(token, response) => Some((*token, response)),
            _ => None,
        });
        let mut all = in_flight.map(|(token, response)| (*token, response)).chain(queued);
        all.find(|(token, _)| *token == wanted).map(|(_, response)| response)
    }

    /// Returns the refused step, and the place for the ticket of its next proposal.
    pub fn take_refused(&mut self) -> Option<(Command, &mut Ticket)> {
        let step = self.repeatable.as_deref().filter(|_| std::mem::take(&mut self.is_refused))?;
        self.unknown = false;
        self.in_flight.front_mut().map(|(ticket, _)| (step.clone(), ticket))
    }

    /// Returns whether this step is in flight.
    pub fn has(&self, ticket: Ticket) -> bool {
        self.in_flight.iter().any(|(other, _)| *other == ticket)
    }

    /// Notes that a step is no longer in flight, and returns the responses that waited for it.
    pub fn note_ended(&mut self, ticket: Ticket) -> Acks {
        let at = self.in_flight.iter().position(|(other, _)| *other == ticket);
        let ended = at.and_then(|at| self.in_flight.remove(at));
        self.unknown &= self.is_writing();
        self.repeatable = None;
        self.is_cutting &= self.is_writing();
        ended.map(|(_, waiters)| waiters.acks).unwrap_or_default()
    }

    /// Notes that a step was applied at `index`.
    pub fn note_applied(&mut self, index: LogIndex) {
        self.stage_id.get_or_insert(index);
    }

    /// Returns whether a part of what the stage had in memory, or its abort, still waits for a step.
    pub fn owes_move(&self) -> bool {
        self.partial || self.owes_abort()
    }
}

/// Adds an offset to the list of its stamp.
fn push_offset(lists: &mut Vec<MemberOffsets>, StagedOffset { write, member, stamp }: StagedOffset) {
    match lists.last_mut().filter(|last| last.staged.staged_at == stamp) {
        Some(last) => last.staged.offsets.push(write),
        None => lists.push(MemberOffsets {
            staged: StagedOffsets { group: member.group.to_string(), staged_at: stamp, offsets: vec![write] },
            member: StagingMember { member_id: member.member_id.to_string(), generation: member.generation },
        }),
    }
}
