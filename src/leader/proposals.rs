//! Tracks the proposals in flight and their purposes, so that each result reaches the requests waiting for it.
//!
//! Tickets are never reused, even across terms, so the result of an earlier term's proposal matches nothing.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::produce::cuts;
use super::request::{ClientKey, Response, Token};
use super::{Action, EventContext, Ticket};
use crate::state::Machine;
use crate::state::command::{Command, Entry, FeatureLevel};
use crate::state::link::{LinkAction, LinkChange};
use crate::types::{LogIndex, Refusal};

/// What a proposal was made for.
#[derive(Debug)]
pub(super) enum Purpose {
    /// A plain Produce. Lists the waiting (request, part) for each batch of the entry; a retry waits with the original.
    Produce(Vec<Vec<(Token, usize)>>),
    /// InitProducerId without a transactional id.
    ProducerId(Token),
    /// EndTxn or InitProducerId of that transactional id. The waiting requests are in its `PendingEndTxn`.
    PendingEndTxn(Arc<str>),
    /// The begin marker of that id's stage.
    Begin(Arc<str>),
    /// A step of that id's logged transaction.
    Step(Arc<str>),
    /// OffsetCommit of that group, with the parts that were refused before the proposal.
    OffsetCommit(Token, Arc<str>, Vec<Option<Refusal>>),
    /// OffsetCommit of that group that timed out. OffsetFetch still depends on its result.
    LateOffsetCommit(Arc<str>),
    /// CreateTopics, DeleteTopics or CreatePartitions.
    Topics(Token),
    /// A topic change that timed out. If it is applied, consumer groups must still learn of it.
    LateTopics,
    /// DeleteRecords.
    Records(Token),
    /// AlterConfigs.
    Configs(Token),
    /// DeleteGroups or OffsetDelete, with the result of each part.
    Deletion(Token, Vec<Result<(), Refusal>>),
    /// Removes expired ids or offsets.
    Expire,
    /// Arms that outbox worker.
    Arm(ClientKey),
    /// A flush or a commit of that outbox worker.
    Fused(ClientKey),
    /// An atomic write. `Atomics` has the waiting requests.
    Atomic,
    /// Changes the membership of that group.
    Group(Arc<str>),
    /// Changes the link. No request waits once it has timed out.
    Link(Option<Token>),
    /// Changes share groups. `Queues` has the waiting requests.
    Queue,
    /// Raises the feature level.
    FeatureLevel,
    /// Allows this term's standby.
    Standby,
    /// No request waits for the result.
    Nothing,
}

/// The proposals that are neither applied nor discarded yet, by ticket.
#[derive(Debug, Default)]
pub(super) struct Proposals {
    last_ticket: u64,
    last_stamp: u64,
    in_flight: BTreeMap<Ticket, Purpose>,
    /// The caller [cuts] the batches of each proposal. Otherwise that happens here.
    pub leaves_cuts: bool,
}

/// The lowest stamp. At feature level 0 offsets use their log index as a stamp, so this is above every log index.
const STAMPS_FROM: u64 = 1 << 48;

impl Proposals {
    /// Continues after the highest stamp in the replicated state. Other stamps were lost with their offsets.
    pub fn start_term(&mut self, machine: &Machine) {
        let committed = machine.group_offsets().iter().flat_map(|(_, group)| group.offsets.values());
        let logged = machine.transactions().replicated_stages().flat_map(|(_, stage)| &stage.offsets);
        let stamps = committed.map(|offset| offset.index).chain(logged.map(|offsets| offsets.staged_at));
        self.last_stamp = stamps.map(|stamp| stamp.0).fold(STAMPS_FROM, u64::max);
    }

    /// Continues after the stamp of a recovered offset.
    pub fn note_stamp(&mut self, stamp: LogIndex) {
        self.last_stamp = self.last_stamp.max(stamp.0);
    }

    /// Returns the stamp for offsets that are staged or committed now. Of two offsets of a partition, the later stamp
    /// wins.
    pub fn next_stamp(&mut self) -> LogIndex {
        self.last_stamp += 1;
        LogIndex(self.last_stamp)
    }

    /// Proposes an entry. Offsets that it commits outside a transaction are stamped here.
    pub fn propose(&mut self, cx: &mut EventContext<'_>, command: Command, purpose: Purpose) -> Ticket {
        let stamps = cx.machine.feature_level() >= FeatureLevel::RESTARTS;
        let mut command = match command {
            Command::OffsetCommit(commit) if stamps => Command::StampedOffsetCommit(self.next_stamp(), commit),
            Command::Fused(fused) if stamps && fused.offsets.is_some() => {
                Command::StampedFused(self.next_stamp(), fused)
            }
            Command::Link(LinkChange::Of(link, LinkAction::Offsets(_, groups))) => {
                Command::Link(LinkChange::Of(link, LinkAction::Offsets(self.next_stamp(), groups)))
            }
            other => other,
        };
        if !self.leaves_cuts {
            command.batches_mut().iter_mut().for_each(cuts::cut);
        }
        assert!(command.feature_level() <= cx.machine.feature_level(), "every member can read what is proposed");
        self.last_ticket += 1;
        let ticket = Ticket(self.last_ticket);
        self.in_flight.insert(ticket, purpose);
        cx.out.push(Action::Propose(ticket, Entry { now_ms: cx.now.wall_ms, command }));
        ticket
    }

    /// Proposes a change of settings or of the link, if the feature level allows it.
    pub fn propose_change(&mut self, cx: &mut EventContext<'_>, token: Token, command: Command) {
        if cx.machine.feature_level() < command.feature_level() {
            return cx.reply(token, Response::Refused(Refusal::PolicyViolation));
        }
        let is_link = matches!(command, Command::Link(_) | Command::LinkUpdate(..));
        self.propose(cx, command, if is_link { Purpose::Link(Some(token)) } else { Purpose::Configs(token) });
    }

    /// Returns a ticket that no proposal will have.
    pub fn reserve(&mut self) -> Ticket {
        self.last_ticket += 1;
        Ticket(self.last_ticket)
    }

    /// Returns the last ticket issued. Later proposals have greater ones.
    pub fn last_ticket(&self) -> Ticket {
        Ticket(self.last_ticket)
    }

    /// Returns whether a raise of the feature level is in flight.
    pub fn raises_feature_level(&self) -> bool {
        self.in_flight.values().any(|purpose| matches!(purpose, Purpose::FeatureLevel))
    }

    /// Returns whether the entry that allows a standby is in flight.
    pub fn allows_standby(&self) -> bool {
        self.in_flight.values().any(|purpose| matches!(purpose, Purpose::Standby))
    }

    /// Returns the number of proposals in flight.
    pub fn len(&self) -> usize {
        self.in_flight.len()
    }

    /// Removes a proposal and returns its purpose.
    pub fn take(&mut self, ticket: Ticket) -> Option<Purpose> {
        self.in_flight.remove(&ticket)
    }

    /// Tracks a proposal again after it timed out, because its result will still arrive.
    pub fn put_back(&mut self, ticket: Ticket, purpose: Purpose) {
        self.in_flight.insert(ticket, purpose);
    }

    /// Adds a waiter to a batch of a Produce in flight. Returns false if there is no such batch.
    pub fn join(&mut self, ticket: Ticket, slot: usize, waiter: (Token, usize)) -> bool {
        match self.in_flight.get_mut(&ticket) {
            Some(Purpose::Produce(slots)) => slots.get_mut(slot).map(|waiters| waiters.push(waiter)).is_some(),
            _ => false,
        }
    }

    /// Removes all proposals at the end of a term.
    pub fn drain(&mut self) -> impl Iterator<Item = Purpose> {
        std::mem::take(&mut self.in_flight).into_values()
    }
}
