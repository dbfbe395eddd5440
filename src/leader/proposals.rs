//! Proposals in flight: what each ticket was for, so that its fate reaches whom it concerns.
//!
//! A ticket is never used twice, across terms included: news of an earlier term's proposal finds nothing here.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::groups::ClientKey;
use super::request::Token;
use super::{Action, Ticket, Turn};
use crate::state::Machine;
use crate::state::command::{Command, Entry, FeatureLevel};
use crate::types::{LogIndex, Refusal};

/// What a proposal was made for.
#[derive(Debug)]
pub(super) enum Purpose {
    /// A plain Produce: for each batch of the entry, who waits for it (a retry waits for the original's).
    Produce(Vec<Vec<(Token, usize)>>),
    /// InitProducerId without a transactional id.
    ProducerId(Token),
    /// EndTxn or InitProducerId of that transactional id; who waits stands in its `Ending`.
    Ending(Arc<str>),
    /// The begin marker of that id's stage.
    Begin(Arc<str>),
    /// What that id's replicated stage took in.
    Step(Arc<str>),
    /// OffsetCommit of that group: which offsets were refused before.
    OffsetCommit(Token, Arc<str>, Vec<Option<Refusal>>),
    /// OffsetCommit of that group whose deadline passed: OffsetFetch still has to know its result.
    LateOffsetCommit(Arc<str>),
    /// CreateTopics or DeleteTopics.
    Topics(Token),
    /// The same, whose deadline passed: groups still follow what became of the topics.
    LateTopics,
    /// DeleteRecords.
    Records(Token),
    /// AlterConfigs.
    Configs(Token),
    /// DeleteGroups or OffsetDelete: what is said of each part.
    Deletion(Token, Vec<Result<(), Refusal>>),
    /// Expiry: forget what is gone.
    Expire,
    /// Arms that outbox worker.
    Arm(ClientKey),
    /// A flush or a commit of that outbox worker.
    Fused(ClientKey),
    /// Changes the membership of that group.
    Group(Arc<str>),
    /// Raises the feature level.
    FeatureLevel,
    /// Nobody waits.
    Nothing,
}

/// All proposals whose fate is unknown, by ticket.
#[derive(Debug, Default)]
pub(super) struct Proposals {
    last_ticket: u64,
    last_stamp: u64,
    in_flight: BTreeMap<Ticket, Purpose>,
}

/// The least stamp. It is above every log index, which is what offsets of feature level 0 have for a stamp.
const STAMPS_FROM: u64 = 1 << 48;

impl Proposals {
    /// Continues behind the stamps of earlier terms. Those that did not reach the log are gone with their offsets.
    pub fn start_term(&mut self, machine: &Machine) {
        let committed = machine.group_offsets().iter().flat_map(|(_, group)| group.offsets.values());
        let logged = machine.transactions().replicated_stages().flat_map(|(_, stage)| &stage.offsets);
        let stamps = committed.map(|offset| offset.index).chain(logged.map(|offsets| offsets.staged_at));
        self.last_stamp = stamps.map(|stamp| stamp.0).fold(STAMPS_FROM, u64::max);
    }

    /// Returns the stamp for offsets that are staged or committed now. Of two offsets of a partition, the later stamp wins.
    pub fn next_stamp(&mut self) -> LogIndex {
        self.last_stamp += 1;
        LogIndex(self.last_stamp)
    }

    /// Proposes an entry. Offsets that it commits outside a transaction are stamped here.
    pub fn propose(&mut self, turn: &mut Turn<'_>, command: Command, purpose: Purpose) -> Ticket {
        let stamps = turn.machine.feature_level() >= FeatureLevel::RESTARTS;
        let command = match command {
            Command::OffsetCommit(commit) if stamps => Command::StampedOffsetCommit(self.next_stamp(), commit),
            Command::Fused(fused) if stamps && fused.offsets.is_some() => {
                Command::StampedFused(self.next_stamp(), fused)
            }
            other => other,
        };
        assert!(command.feature_level() <= turn.machine.feature_level(), "every member can read what is proposed");
        self.last_ticket += 1;
        let ticket = Ticket(self.last_ticket);
        self.in_flight.insert(ticket, purpose);
        turn.out.push(Action::Propose(ticket, Entry { now_ms: turn.now.wall_ms, command }));
        ticket
    }

    /// A ticket that no proposal will have.
    pub fn reserve(&mut self) -> Ticket {
        self.last_ticket += 1;
        Ticket(self.last_ticket)
    }

    /// The last ticket given out: what is proposed from now on has a greater one.
    pub fn last_ticket(&self) -> Ticket {
        Ticket(self.last_ticket)
    }

    /// Returns whether a raise of the feature level is in flight.
    pub fn raises_feature_level(&self) -> bool {
        self.in_flight.values().any(|purpose| matches!(purpose, Purpose::FeatureLevel))
    }

    /// How many there are.
    pub fn len(&self) -> usize {
        self.in_flight.len()
    }

    /// A proposal's purpose, once its fate is known.
    pub fn take(&mut self, ticket: Ticket) -> Option<Purpose> {
        self.in_flight.remove(&ticket)
    }

    /// Puts it back: the deadline passed, its fate will still be told.
    pub fn put_back(&mut self, ticket: Ticket, purpose: Purpose) {
        self.in_flight.insert(ticket, purpose);
    }

    /// One more who waits for a batch of a Produce in flight; false if nobody will tell.
    pub fn join(&mut self, ticket: Ticket, slot: usize, waiter: (Token, usize)) -> bool {
        match self.in_flight.get_mut(&ticket) {
            Some(Purpose::Produce(slots)) => slots.get_mut(slot).map(|waiters| waiters.push(waiter)).is_some(),
            _ => false,
        }
    }

    /// A term ended: nothing proposed in it is ours any more.
    pub fn drain(&mut self) -> impl Iterator<Item = Purpose> {
        std::mem::take(&mut self.in_flight).into_values()
    }
}
