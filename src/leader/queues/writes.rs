//! Proposes the entries of share groups, and follows their results.

use std::sync::Arc;

use super::Queues;
use super::claims::Fetching;
use super::group::ShareHandler;
use super::holds::Hold;
use crate::leader::proposals::{Proposals, Purpose};
use crate::leader::request::{Response, Token};
use crate::leader::{EventContext, Ticket};
use crate::state::command::queue::{Marks, QueueChange, ShareChange};
use crate::state::command::{Command, Outcome};
use crate::types::{Refusal, TopicPartition};

/// With the largest limit on locks, the marks of this many queues fit into an entry.
const QUEUES_PER_ENTRY_MAX: usize = 64;

/// An entry in flight.
#[derive(Debug)]
pub(super) struct Pending {
    changed: Changed,
    pub then: Then,
}

/// What the leader's memory must follow.
#[derive(Debug)]
enum Changed {
    Group(Arc<str>, ShareChange),
    /// These groups have other settings or fewer debts, so more of their records may be available.
    Limits(Vec<Arc<str>>),
}

/// The request that waits for an entry.
#[derive(Debug, Default)]
pub(super) enum Then {
    #[default]
    Nothing,
    Reply(Token, Response),
    Fetch(Box<Fetching>),
}

impl Then {
    pub fn token(&self) -> Option<Token> {
        match self {
            Self::Nothing => None,
            Self::Reply(token, _) => Some(*token),
            Self::Fetch(fetching) => fetching.token,
        }
    }

    fn refuse(self, cx: &mut EventContext<'_>, refusal: Refusal) {
        self.token().into_iter().for_each(|token| cx.reply(token, Response::Refused(refusal)));
    }
}

impl Queues {
    /// Proposes settings or dead letters.
    pub(super) fn propose(
        &mut self,
        cx: &mut EventContext<'_>,
        proposals: &mut Proposals,
        token: Token,
        change: QueueChange,
    ) {
        let mut ids: Vec<_> = match &change {
            QueueChange::Configure(changes) => changes.iter().map(|it| it.group.clone()).collect(),
            QueueChange::Letters(letters) => vec![letters.group.clone()],
            QueueChange::Group(..) | QueueChange::Jobs(..) => unreachable!("their handlers propose these"),
        };
        ids.dedup();
        let pending = Pending { changed: Changed::Limits(ids), then: Then::Reply(token, Response::Done) };
        self.shared.pending.insert(proposals.propose(cx, Command::Queue(change), Purpose::Queue), pending);
    }

    /// Handles an entry that was applied, or discarded if there is no outcome.
    pub(in crate::leader) fn ended(
        &mut self,
        cx: &mut EventContext<'_>,
        proposals: &mut Proposals,
        ticket: Ticket,
        outcome: Option<Outcome>,
    ) {
        let Some(Pending { changed, then }) = self.shared.pending.remove(&ticket) else { return };
        let mut fetch = None;
        match (then, outcome) {
            (then, None) => then.refuse(cx, Refusal::NotLeader),
            (then, Some(Outcome::Queue(Err(refusal)))) => then.refuse(cx, refusal),
            (Then::Reply(token, response), _) => cx.reply_applied(token, response),
            (Then::Fetch(fetching), _) => fetch = Some(*fetching),
            (Then::Nothing, _) => {}
        }
        match changed {
            Changed::Limits(ids) => ids.iter().for_each(|id| self.with(cx, proposals, id, |it| it.offer_all())),
            Changed::Group(id, change) => self.with(cx, proposals, &id, |it| {
                it.follow(change);
                fetch.into_iter().for_each(|fetching| it.begin_fetch(fetching));
            }),
        }
    }

    /// Refuses the request of an entry that timed out. Its records stay unavailable until its result is known.
    pub(in crate::leader) fn timed_out(&mut self, cx: &mut EventContext<'_>, ticket: Ticket) {
        if let Some(pending) = self.shared.pending.get_mut(&ticket) {
            std::mem::take(&mut pending.then).refuse(cx, Refusal::FateUnknown);
        }
    }
}

impl ShareHandler<'_, '_> {
    pub fn write(&mut self, change: ShareChange, then: Then) {
        let command = Command::Queue(QueueChange::Group(self.id.clone(), change.clone()));
        self.propose(command, change, then);
    }

    /// Creates the group if it is missing, and lets it await these topics.
    pub fn create(&mut self, awaited: Vec<String>, then: Then) {
        self.group.creations += 1;
        match awaited.is_empty() {
            true => self.write(ShareChange::Create, then),
            false => self.propose(Command::AwaitTopics(self.id.to_string(), awaited), ShareChange::Create, then),
        }
    }

    fn propose(&mut self, command: Command, change: ShareChange, then: Then) {
        let pending = Pending { changed: Changed::Group(self.id.clone(), change), then };
        self.shared.pending.insert(self.proposals.propose(self.cx, command, Purpose::Queue), pending);
    }

    /// Writes marks that no request waits for.
    pub fn write_marks(&mut self, marks: Vec<(TopicPartition, Marks)>) {
        for some in marks.chunks(QUEUES_PER_ENTRY_MAX) {
            self.write(ShareChange::Update { opened: Vec::new(), marks: some.to_vec() }, Then::Nothing);
        }
    }

    /// Ends what was held for an entry. The state shows whether it was applied.
    fn follow(&mut self, change: ShareChange) {
        match change {
            ShareChange::Create => self.group.creations -= 1,
            ShareChange::Update { opened, marks } => {
                for (of, marks) in &marks {
                    for (offsets, _) in marks {
                        for proposed in self.holds(*of).find(offsets.clone(), |hold| *hold == Hold::Proposed) {
                            self.holds(*of).held.remove(proposed.clone());
                            self.back_off(*of, proposed);
                        }
                    }
                }
                opened.iter().map(|(of, _)| of).chain(marks.iter().map(|(of, _)| of)).for_each(|of| self.offer(*of));
            }
            ShareChange::Reset(_) | ShareChange::Delete => {
                self.group.resets -= 1;
                // The next fetches open the queues that were removed.
                self.end_fetches();
            }
        }
    }
}
