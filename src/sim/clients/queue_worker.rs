//! A member of a share group. It accepts, releases, rejects and renews records, stalls beyond its locks, and dies.
//!
//! The Kafka handlers are not simulated, so it also does their part of a fetch, and reads its claims from the history.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use katomic::leader::request::{AtomicWrite, Request, Response};
use katomic::log::simulation::queues::{
    Ack, Acks, Acquire, Acquired, Assignment, CLOSES, Claims, Epoch, JobAck, OPENS, QueueRequest, QueueResponse, Run,
    SessionRequest, SessionStatus, ShareFetch, ShareHeartbeat, ShareRequest, Step, push_merged,
};
use katomic::state::command::Batch;
use katomic::state::command::atomic::{AtomicResult, Writes};
use katomic::types::{Refusal, TopicPartition};

use super::super::invariants::settled_once::{self, Job};
use super::super::oracle::Oracle;
use super::super::records::{BatchNumber, batch};
use super::super::world::World;
use super::queue_admin::{ATOMIC, DELIVERIES_MAX, LOCK_MS, topics};
use super::{Class, Client, Session, Tag};

const HEARTBEAT_US: u64 = 500_000;

/// A poison record fails every attempt, and its last one kills the worker.
fn is_poison((_, offset): Job) -> bool {
    offset % 400 == 20
}

/// The state of the worker.
#[derive(Debug, Default)]
pub struct QueueWorker {
    group: &'static str,
    /// The group's epoch when the process started.
    epoch: Option<Epoch>,
    member: Arc<str>,
    member_epoch: i32,
    session_epoch: i32,
    assignment: Assignment,
    /// The records that it works on, with their delivery counts.
    jobs: BTreeMap<Job, u16>,
    /// What its next fetch carries.
    acks: BTreeMap<TopicPartition, Acks>,
    heartbeat_us: u64,
    busy_until_us: u64,
    /// It then empties its queues without delay, and only poison records fail.
    stopped: bool,
}

impl QueueWorker {
    /// Creates a worker that has not joined yet.
    pub fn new(group: &'static str) -> Self {
        Self { group, ..Self::default() }
    }

    fn misbehaves(&self, world: &mut World, per_mille: u64) -> bool {
        !self.stopped && world.rng.chance(per_mille)
    }

    fn ask(&self, world: &mut World, session: &mut Session, request: ShareRequest) {
        session.ask(world, Class::Group, Tag::Share, QueueRequest::Group(self.group.into(), request).into());
    }

    fn heartbeat(&mut self, world: &mut World, session: &mut Session) {
        let topics = (self.member_epoch == 0).then(|| topics(self.group).iter().copied().map(Arc::from).collect());
        let beat = ShareHeartbeat { member: self.member.clone(), epoch: self.member_epoch, rack: None, topics };
        self.ask(world, session, ShareRequest::Heartbeat(beat));
    }

    /// Sends its acknowledgements, with a fetch unless it still has jobs.
    fn poll(&mut self, world: &mut World, session: &mut Session) {
        let is_assigned =
            |of: &TopicPartition| self.assignment.iter().any(|it| it.0 == of.topic && of.partition < it.1);
        let fetch = self.jobs.is_empty().then(|| ShareFetch {
            partitions: world.oracle.logs.keys().copied().filter(is_assigned).collect(),
            wait_ms: 200,
            records_max: world.rng.between(1, 200),
            is_limit_strict: world.rng.chance(500),
            ..ShareFetch::default()
        });
        let epoch = if self.misbehaves(world, 20) { CLOSES } else { self.session_epoch };
        self.session_epoch = epoch + 1;
        let acks = std::mem::take(&mut self.acks).into_iter().collect();
        self.ask(
            world,
            session,
            ShareRequest::Session(SessionRequest { member: self.member.clone(), epoch, acks, fetch }),
        );
    }

    /// Decides about its jobs. As a real client does, it also accepts those that it posts.
    fn work(&mut self, world: &mut World, session: &mut Session) {
        let is_killed = self.jobs.iter().any(|(job, count)| is_poison(*job) && *count == DELIVERIES_MAX);
        if self.misbehaves(world, if is_killed { 1_000 } else { 30 }) {
            return self.restart(world, session);
        }
        let mut done = Vec::new();
        for (job @ (of, offset), count) in std::mem::take(&mut self.jobs) {
            let ack = match world.rng.below(500) {
                _ if is_poison(job) => Ack::Release,
                _ if self.stopped => Ack::Accept,
                0 => Ack::Renew,
                1..4 => Ack::Reject,
                4..12 => Ack::Release,
                _ => Ack::Accept,
            };
            match ack {
                Ack::Renew => drop(self.jobs.insert(job, count)),
                Ack::Accept if self.group == ATOMIC => done.push(job),
                _ => world.oracle.queues.acknowledges(self.group, job, ack),
            }
            push_merged(self.acks.entry(of).or_default(), offset..offset + 1, ack);
        }
        // A job has run twice, and both posts are in flight.
        if self.misbehaves(world, 100) {
            self.post(world, session, done[done.len() / 2..].to_vec());
        }
        self.post(world, session, done);
        // Its acknowledgements may also race with the post.
        if session.is_quiet() || self.misbehaves(world, 100) {
            self.poll(world, session);
        }
    }

    /// Posts jobs with one batch as their output, and without an idempotency key.
    fn post(&self, world: &mut World, session: &mut Session, jobs: Vec<Job>) {
        let Some(epoch) = self.epoch.filter(|_| !jobs.is_empty()) else { return };
        let (number, group) = (world.batch_number(), Arc::<str>::from(self.group));
        let acks = jobs.iter().map(|&(of, offset)| JobAck { group: group.clone(), epoch, of, offset }).collect();
        world.oracle.sent(number, None, None);
        world.oracle.queues.outputs.insert(number, jobs);
        let batches = vec![Batch::new(world.partition("in", 0), &batch(None, -1, 1, false, number))];
        let write = AtomicWrite { id: None, writes: Some(Writes { batches, ..Writes::default() }) };
        session.ask(world, Class::Produce, Tag::Post(number), QueueRequest::Jobs(write, acks).into());
    }

    fn posted(&mut self, world: &mut World, session: &mut Session, number: BatchNumber, result: AtomicResult) {
        match result {
            AtomicResult::Written(_) => world.oracle.acked(number, world.partition("in", 0), -1),
            AtomicResult::NotOpen(failed) => {
                let mut jobs = world.oracle.queues.outputs[&number].clone();
                failed.iter().rev().for_each(|at| settled_once::told(&world.oracle, self.group, jobs.remove(*at)));
                world.oracle.counts.late_posts += 1;
                self.post(world, session, jobs);
            }
            AtomicResult::AckRefused(_, Refusal::StaleMemberEpoch) => self.restart(world, session),
            other => panic!("a post was answered with {other:?}"),
        }
    }

    fn check_acks(&self, oracle: &mut Oracle, request: QueueRequest, results: Vec<Result<(), Refusal>>) {
        let QueueRequest::Group(_, ShareRequest::Session(sent)) = request else { return };
        assert_eq!(sent.acks.len(), results.len(), "each partition's acknowledgements have a result");
        let settles = |ack: Ack| ack == Ack::Reject || ack == Ack::Accept && self.group != ATOMIC;
        for ((of, acks), result) in sent.acks.into_iter().zip(results) {
            oracle.counts.late_acks += u64::from(result.is_err());
            let settled = acks.into_iter().filter(|(_, ack)| result.is_ok() && settles(*ack));
            settled.flat_map(|(offsets, _)| offsets).for_each(|at| settled_once::told(oracle, self.group, (of, at)));
        }
    }

    fn acquire(&self, world: &mut World, session: &mut Session, Claims { fetch, spans, .. }: Claims) {
        let read = spans.iter().map(|(of, spans)| (*of, self.read(&world.oracle, *of, spans))).collect();
        let acquire = Acquire { fetch, read, is_short: self.misbehaves(world, 50), has_failed: false };
        self.ask(world, session, ShareRequest::Acquire(acquire));
    }

    /// Returns the whole batches that overlap the spans.
    fn read(&self, oracle: &Oracle, of: TopicPartition, spans: &[Range<i64>]) -> Vec<Run> {
        let (Some(log), mut runs) = (oracle.logs.get(&of), Vec::new()) else { return Vec::new() };
        for span in spans {
            assert!(span.end <= settled_once::readable_end(oracle, self.group, of), "wrong claim: {span:?} of {of:?}");
            let rest = &log[log.partition_point(|batch| batch.next <= span.start)..];
            runs.extend(rest.iter().take_while(|batch| batch.base < span.end).map(|batch| Run {
                offsets: batch.base..batch.next,
                has_records: settled_once::is_job(oracle, self.group, (of, batch.base)),
            }));
        }
        runs.dedup();
        runs
    }

    fn begin(&mut self, world: &mut World, acquired: Vec<(TopicPartition, Acquired)>) {
        for (of, ranges) in acquired {
            for (offsets, count) in ranges {
                self.jobs.extend(offsets.map(|offset| ((of, offset), count)));
            }
        }
        let work_ms = match self.misbehaves(world, 40) {
            true => world.rng.between(LOCK_MS - 20, LOCK_MS + 200),
            false => world.rng.below(400).min(20 * self.jobs.len() as u64),
        };
        self.busy_until_us = world.now_us + work_ms * 1_000;
    }
}

impl Client for QueueWorker {
    fn turn(&mut self, world: &mut World, session: &mut Session) {
        if !session.is_quiet() || world.now_us < self.busy_until_us && !self.stopped {
            return;
        }
        if self.epoch.is_none() {
            self.epoch = world.ask_state(|machine| Some(machine.share_group(self.group)?.epoch));
            self.member = format!("{}-{}", session.client, world.now_us).into();
        } else if world.now_us >= self.heartbeat_us {
            self.heartbeat(world, session);
        } else if self.acks.is_empty() && !self.jobs.is_empty() {
            self.work(world, session);
        } else {
            self.poll(world, session);
        }
    }

    fn answer(&mut self, world: &mut World, session: &mut Session, tag: Tag, request: Request, response: Response) {
        match (tag, request, response) {
            (Tag::Post(number), _, Response::Atomic(result)) => self.posted(world, session, number, result),
            (.., Response::Queue(QueueResponse::Member(status))) => {
                (self.member_epoch, self.heartbeat_us) = (status.epoch, world.now_us + HEARTBEAT_US);
                if let Some(assignment) = status.assignment {
                    self.assignment = assignment;
                }
            }
            (
                _,
                Request::Queue(request),
                Response::Queue(QueueResponse::Session(SessionStatus { lock_ms, acks, step })),
            ) => {
                assert_eq!(lock_ms, LOCK_MS, "the group's setting is in effect");
                self.check_acks(&mut world.oracle, *request, acks);
                match step {
                    Step::Read(claims) => self.acquire(world, session, claims),
                    Step::Done(acquired) => self.begin(world, acquired),
                }
            }
            (.., Response::Refused(Refusal::UnknownMemberId | Refusal::FencedMemberEpoch)) => self.member_epoch = 0,
            (.., Response::Refused(Refusal::ShareSessionNotFound | Refusal::InvalidShareSessionEpoch)) => {
                self.session_epoch = OPENS;
            }
            (_, request, response) => panic!("{request:?} was answered with {response:?}"),
        }
    }

    fn stop(&mut self) {
        self.stopped = true;
    }

    /// It never stops polling. `settled_once::finish` waits for its work.
    fn is_idle(&self) -> bool {
        true
    }

    fn restart(&mut self, world: &mut World, session: &mut Session) {
        session.die(world);
        *self = Self { stopped: self.stopped, ..Self::new(self.group) };
    }

    fn describe(&self) -> String {
        format!("{self:?}")
    }
}
