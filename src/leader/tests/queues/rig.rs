//! A leader with its state machine and a virtual clock. A proposal waits until the test applies or discards it.
//!
//! The rig fails any test in which a request is answered twice, or a timer stays due.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use super::*;
use crate::leader::request::{AtomicWrite, Caller, Request};
use crate::leader::{Action, Leader, LeaderSettings, Ticket};
use crate::state::Machine;
use crate::state::command::atomic::Writes;
use crate::state::command::queue::{GroupConfigChange, JobAck, Letters};
use crate::state::command::{Batch, Entry, FeatureLevel, NewTopic, Trim};
use crate::state::queues::{Queue, ShareGroup};
use crate::types::offset_map::Offsets;
use crate::types::record_batch::sample;
use crate::types::{LogIndex, Now, Offset, Term};

/// The number of a member, and of its connection.
pub type Worker = u64;

/// The two partitions of `jobs`.
pub const JOBS: TopicPartition = first_of(1);
pub const MORE_JOBS: TopicPartition = TopicPartition { partition: 1, ..JOBS };
pub const OUTPUTS: TopicPartition = first_of(2);
pub const LETTERS: TopicPartition = first_of(3);

pub const fn first_of(topic: u8) -> TopicPartition {
    TopicPartition { topic: TopicId([topic; 16]), partition: 0 }
}

pub fn batch(to: TopicPartition, records: i32) -> Batch {
    Batch::new(to, &sample::batch((-1, -1), -1, records, false, b"records"))
}

pub fn heartbeat(worker: Worker, epoch: i32) -> ShareRequest {
    let (member, topics) = (worker.to_string().into(), Some(["jobs".into()].into()));
    ShareRequest::Heartbeat(ShareHeartbeat { member, epoch, rack: None, topics })
}

/// Returns a read that found a record at every claimed offset.
pub fn found(claims: &Claims) -> Acquire {
    let run = |offsets: &Offsets| Run { offsets: offsets.clone(), has_records: true };
    let read = claims.spans.iter().map(|(of, spans)| (*of, spans.iter().map(run).collect())).collect();
    Acquire { fetch: claims.fetch, read, is_short: false, has_failed: false }
}

pub struct Rig {
    pub machine: Machine,
    pub leader: Leader,
    pub now: Now,
    pub term: Term,
    /// The number of applied entries.
    pub entries: u64,
    pub proposed: VecDeque<(Ticket, Entry)>,
    pub unanswered: BTreeSet<Token>,
    /// The group that requests name.
    pub group: Arc<str>,
    /// What fetches ask for. Acknowledgements name the first.
    pub partitions: Vec<TopicPartition>,
    replies: BTreeMap<Token, Response>,
    last_token: u64,
    session_epochs: BTreeMap<Worker, i32>,
}

/// The log, time and leadership.
impl Rig {
    /// Returns a cluster with the three topics, and no group.
    pub fn without_group() -> Self {
        let mut rig = Self {
            machine: Machine::default(),
            leader: Leader::new(LeaderSettings::default()),
            now: Now { wall_ms: 1_700_000_000_000, mono_ms: 1_000 },
            term: Term(0),
            entries: 0,
            proposed: VecDeque::new(),
            unanswered: BTreeSet::new(),
            group: "g".into(),
            partitions: vec![JOBS],
            replies: BTreeMap::new(),
            last_token: 0,
            session_epochs: BTreeMap::new(),
        };
        rig.elect(0);
        rig.write(Command::RaiseFeatureLevel(FeatureLevel::LATEST));
        for (name, of) in [("jobs", JOBS), ("outputs", OUTPUTS), ("dlq.jobs", LETTERS)] {
            rig.create(name, of);
        }
        rig
    }

    /// Adds a group without members, whose queues of `jobs` start at 0, and so many records to the first of them.
    pub fn new(settings: &[&str], records: i32) -> Self {
        let mut rig = Self::without_group();
        rig.configure(settings);
        assert_eq!(rig.call(ShareRequest::Reset(vec![(JOBS, Some(0)), (MORE_JOBS, Some(0))])), Response::Done);
        if records > 0 {
            rig.produce(JOBS, records);
        }
        rig
    }

    pub fn event(&mut self, decide: impl FnOnce(&mut Leader, &Machine, Now) -> Vec<Action>) {
        for action in decide(&mut self.leader, &self.machine, self.now) {
            match action {
                Action::Propose(ticket, entry) => self.proposed.push_back((ticket, entry)),
                Action::Reply(token, response) | Action::ReplyApplied(token, response) => {
                    assert!(self.unanswered.remove(&token), "{token:?} is answered again: {response:?}");
                    self.replies.insert(token, response);
                }
                other => panic!("{other:?}"),
            }
        }
    }

    /// As in the sequencer, the leader hears of the results only when all these entries are applied.
    fn commit(&mut self, entries: Vec<(Option<Ticket>, Entry)>) {
        let (mut results, mut touched) = (Vec::new(), BTreeSet::new());
        for (ticket, entry) in entries {
            self.entries += 1;
            let (effects, outcome) = self.machine.apply(LogIndex(self.entries), self.term, &entry);
            touched.extend(effects.appended.iter().map(|it| it.to).chain(effects.trimmed.iter().map(|it| it.0)));
            results.extend(ticket.map(|ticket| (ticket, LogIndex(self.entries), outcome)));
        }
        for (ticket, index, outcome) in results {
            self.event(|leader, machine, now| leader.applied(machine, now, ticket, index, outcome));
        }
        self.event(|leader, machine, now| leader.touched(machine, now, &Vec::from_iter(touched)));
    }

    /// Applies the oldest proposals, at most so many.
    pub fn apply(&mut self, count: usize) {
        let oldest = self.proposed.drain(..count.min(self.proposed.len()));
        let entries = oldest.map(|(ticket, entry)| (Some(ticket), entry)).collect();
        self.commit(entries);
    }

    pub fn apply_all(&mut self) {
        while !self.proposed.is_empty() {
            self.apply(1);
        }
    }

    pub fn discard(&mut self) {
        let (ticket, _) = self.proposed.pop_front().expect("something is proposed");
        self.event(|leader, machine, now| leader.discarded(machine, now, ticket));
    }

    /// Lets the oldest proposal time out. It can still be applied or discarded.
    pub fn time_out(&mut self) {
        let ticket = self.proposed[0].0;
        self.event(|leader, machine, now| leader.fate_unknown(machine, now, ticket));
    }

    /// Ends the term, of whose proposals so many are committed. The next leader starts from a checkpoint.
    pub fn elect(&mut self, committed: usize) {
        self.event(|leader, _, _| leader.end_term());
        assert_eq!(self.unanswered, BTreeSet::new());
        self.apply(committed);
        self.proposed.clear();
        self.session_epochs.clear();
        let loaded = Machine::from_bytes(&self.machine.to_bytes().into()).unwrap();
        assert_eq!(loaded, self.machine);
        let term = Term(self.term.0 + 1);
        (self.machine, self.term, self.entries) = (loaded, term, self.entries + 1);
        self.machine.apply_blank(LogIndex(self.entries), term);
        self.event(|leader, machine, now| leader.start_term(machine, term, now, ConnectionId(0)));
        self.apply_all();
    }

    /// Lets time pass, and runs the timers only when the leader asks for it.
    pub fn pass(&mut self, ms: u64) {
        let end_ms = self.now.mono_ms + ms;
        loop {
            let due_ms = self.leader.next_deadline_ms().filter(|at_ms| *at_ms <= end_ms);
            let step_ms = due_ms.unwrap_or(end_ms).saturating_sub(self.now.mono_ms);
            self.now = Now { wall_ms: self.now.wall_ms + step_ms as i64, mono_ms: self.now.mono_ms + step_ms };
            if due_ms.is_none() {
                return;
            }
            self.event(Leader::handle_timeout);
            assert!(self.leader.next_deadline_ms().is_none_or(|at_ms| at_ms > self.now.mono_ms), "a timer stays due");
        }
    }

    /// Applies a command ahead of all proposals.
    pub fn write(&mut self, command: Command) {
        self.commit(vec![(None, Entry { now_ms: self.now.wall_ms, command })]);
    }

    /// Creates a topic with two partitions, which may take dead letters.
    pub fn create(&mut self, name: &str, of: TopicPartition) {
        let configs = vec![("errors.deadletterqueue.group.enable".into(), "true".into())];
        self.write(Command::CreateTopics(vec![NewTopic { id: of.topic, name: name.into(), partitions: 2, configs }]));
    }

    pub fn produce(&mut self, to: TopicPartition, records: i32) {
        self.write(Command::Produce(vec![batch(to, records)]));
    }

    pub fn delete_records(&mut self, of: TopicPartition, below: i64) {
        self.write(Command::DeleteRecords(vec![Trim { of, to: Offset(below) }]));
    }

    pub fn end(&self, of: TopicPartition) -> i64 {
        self.machine.topics().partition(of).unwrap().next_offset.0
    }

    pub fn stored(&self) -> &ShareGroup {
        self.machine.share_groups().entry(&self.group).unwrap()
    }

    pub fn queue(&self) -> &Queue {
        self.stored().queue(self.partitions[0]).unwrap()
    }

    pub fn lag(&self) -> u64 {
        self.stored().queues.iter().map(|(of, queue)| self.machine.share_lag(*of, queue)).sum()
    }

    pub fn described(&self) -> DescribedShareGroup {
        self.leader.queues.describe(&self.machine, &self.group).unwrap()
    }

    pub fn locked(&self) -> u64 {
        self.described().holds.values().map(|counts| counts.locked).sum()
    }
}

/// Requests whose entries stay in flight, and their responses.
impl Rig {
    pub fn submit(&mut self, connection: u64, request: impl Into<Request>) -> Token {
        self.last_token += 1;
        let (token, caller) =
            (Token(self.last_token), Caller { connection: ConnectionId(connection), ..Caller::this_node() });
        self.unanswered.insert(token);
        self.event(|leader, machine, now| leader.handle(machine, now, &caller, token, request.into()));
        token
    }

    pub fn send(&mut self, connection: u64, request: ShareRequest) -> Token {
        self.submit(connection, QueueRequest::Group(self.group.clone(), request))
    }

    /// Sends the next request of a worker's share session, or opens one.
    pub fn session(&mut self, worker: Worker, acks: Vec<(TopicPartition, Acks)>, fetch: Option<ShareFetch>) -> Token {
        let epoch = self.session_epochs.remove(&worker).unwrap_or(OPENS);
        let token = self.send(
            worker,
            ShareRequest::Session(SessionRequest { member: worker.to_string().into(), epoch, acks, fetch }),
        );
        if !matches!(self.replies.get(&token), Some(Response::Refused(_))) {
            self.session_epochs.insert(worker, epoch + 1);
        }
        token
    }

    pub fn wanted(&self, records_max: u64, wait_ms: u64) -> ShareFetch {
        ShareFetch {
            partitions: self.partitions.clone(),
            records_max,
            wait_ms,
            is_limit_strict: true,
            ..ShareFetch::default()
        }
    }

    /// Begins a fetch that waits for up to an hour.
    pub fn poll(&mut self, worker: Worker, records_max: u64) -> Token {
        self.session(worker, Vec::new(), Some(self.wanted(records_max, HOUR_MS)))
    }

    pub fn send_ack(&mut self, worker: Worker, offsets: Offsets, ack: Ack) -> Token {
        self.session(worker, vec![(self.partitions[0], vec![(offsets, ack)])], None)
    }

    pub fn acquire(&mut self, read: Acquire) -> Token {
        self.send(0, ShareRequest::Acquire(read))
    }

    pub fn disconnect(&mut self, worker: Worker) {
        self.session_epochs.remove(&worker);
        self.submit(0, QueueRequest::Disconnected(ConnectionId(worker)));
    }

    pub fn job(&self, offset: i64) -> JobAck {
        JobAck { group: self.group.clone(), epoch: self.stored().epoch, of: self.partitions[0], offset }
    }

    /// Posts one output for each job.
    pub fn send_post(&mut self, acks: Vec<JobAck>) -> Token {
        let writes = Writes { batches: vec![batch(OUTPUTS, acks.len() as i32)], ..Writes::default() };
        self.submit(0, QueueRequest::Jobs(AtomicWrite { id: None, writes: Some(writes) }, acks))
    }

    /// Proposes the letters that are owed now, as the leader's task does.
    pub fn send_letters(&mut self) {
        let Ok(topic) = self.machine.letter_target(self.stored(), "dlq.").map(|topic| topic.id) else { return };
        for (of, queue) in self.stored().queues.clone().into_iter().filter(|(_, queue)| queue.owed.count() > 0) {
            let offsets: Vec<_> = queue.owed.iter().flat_map(|(offsets, _)| offsets).collect();
            let batch = batch(TopicPartition { topic, partition: 0 }, offsets.len() as i32);
            self.submit(0, QueueRequest::Letters(Letters { group: self.group.clone(), of, offsets, batch }));
        }
    }

    pub fn waits(&self, token: Token) -> bool {
        self.unanswered.contains(&token)
    }

    #[track_caller]
    pub fn reply(&self, token: Token) -> Response {
        self.replies.get(&token).expect("the request is answered").clone()
    }

    #[track_caller]
    pub fn status(&self, token: Token) -> SessionStatus {
        match self.reply(token) {
            Response::Queue(QueueResponse::Session(status)) => status,
            other => panic!("{other:?}"),
        }
    }

    #[track_caller]
    pub fn claims(&self, token: Token) -> Claims {
        let Step::Read(claims) = self.status(token).step else { panic!("the fetch is over") };
        claims
    }

    /// Reads what an answered fetch has claimed, and returns its records of all partitions.
    #[track_caller]
    pub fn records(&mut self, mut token: Token) -> Acquired {
        loop {
            match self.status(token).step {
                Step::Read(claims) => token = self.acquire(found(&claims)),
                Step::Done(all) => return all.into_iter().flat_map(|(_, acquired)| acquired).collect(),
            }
        }
    }
}

/// Whole requests. Each applies all proposals.
impl Rig {
    pub fn call(&mut self, request: ShareRequest) -> Response {
        let token = self.send(0, request);
        self.apply_all();
        self.reply(token)
    }

    /// Takes `NAME=VALUE`, or `NAME` for the default.
    pub fn configure(&mut self, settings: &[&str]) -> Response {
        let change = |setting: &&str| {
            let mut parts = setting.split('=').map(str::to_owned);
            GroupConfigChange { group: self.group.clone(), name: parts.next().unwrap(), value: parts.next() }
        };
        let token = self.submit(0, QueueRequest::Configure(settings.iter().map(change).collect()));
        self.apply_all();
        self.reply(token)
    }

    /// Fetches without waiting.
    #[track_caller]
    pub fn fetch(&mut self, worker: Worker, records_max: u64) -> Acquired {
        self.apply_all();
        let token = self.session(worker, Vec::new(), Some(self.wanted(records_max, 0)));
        self.apply_all();
        self.records(token)
    }

    #[track_caller]
    pub fn ack(&mut self, worker: Worker, offsets: Offsets, ack: Ack) -> Result<(), Refusal> {
        let token = self.send_ack(worker, offsets, ack);
        self.apply_all();
        self.status(token).acks[0]
    }

    /// Closes a worker's share session.
    pub fn close(&mut self, worker: Worker, acks: Vec<(TopicPartition, Acks)>) {
        self.session_epochs.insert(worker, CLOSES);
        self.session(worker, acks, None);
        self.apply_all();
    }

    pub fn post(&mut self, acks: Vec<JobAck>) -> Result<(), AtomicResult> {
        let token = self.send_post(acks);
        self.apply_all();
        match self.reply(token) {
            Response::Atomic(AtomicResult::Written(_)) => Ok(()),
            Response::Atomic(refused) => Err(refused),
            other => panic!("{other:?}"),
        }
    }
}
