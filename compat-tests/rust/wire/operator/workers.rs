//! A queue that lives through every step of a walk, from the rise of the feature level on.
//!
//! Every job must be delivered, none after it is settled, and each rejected one must give one dead letter. The first
//! job of a turn stays open until the next, so each step meets settled records beyond the start offset.

use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};

use kafka_protocol::records::RecordBatchDecoder;

use super::careless::{self, Careless};
use super::site::{Site, ask};
use crate::client::{Client, NO_PID, batch};
use crate::fetching;
use crate::harness::{found, until};
use crate::queues::letters::origins;
use crate::queues::worker::{ACCEPT, Job, REJECT, RELEASE, Worker, joining};
use crate::queues::{LETTERS_TO, TAKES_LETTERS};
use crate::requests::name;

const GROUP: &str = "workers";
const JOBS: &str = "jobs";
const LETTERS: &str = "dlq.jobs";
/// The batch of each turn. A job is known by its offset, so a repeated Produce only adds jobs.
const BATCH: [&str; 4] = ["slow", "good", "flaky", "poison"];

#[derive(Default)]
pub struct Workers {
    turns: usize,
    careless: Careless,
    /// The present worker and the jobs that it has locked. Another one joins after any error.
    session: Option<(Worker, Vec<Job>)>,
    /// The job that stays open.
    open: Option<i64>,
    log_end: i64,
    /// The jobs that a worker has accepted or rejected.
    finished: BTreeSet<i64>,
    /// Those for which the leader has confirmed that.
    settled: BTreeSet<i64>,
}

fn value_at(offset: i64) -> &'static str {
    BATCH[offset as usize % BATCH.len()]
}

/// A client panics if its node stops leading, which can happen at any time on a busy machine.
pub fn attempt<T>(request: impl FnOnce() -> T) -> Option<T> {
    catch_unwind(AssertUnwindSafe(request)).ok()
}

pub fn join(site: &Site, group: &str, topic: &str) -> Option<Worker> {
    let (mut client, request) = (site.client(), joining(group, topic));
    let response = attempt(|| client.ask(&request, 1))??;
    Some(Worker::joined(client, request, response.member_epoch, response.assignment?.topic_partitions.pop()?))
}

/// Waits for so many letters at a restored node, or else at the leader. Returns the offsets that they are about.
pub fn read_letters(site: &Site, restored: Option<usize>, topic: &str, count: usize) -> Vec<i64> {
    let mut letters = Vec::new();
    found("the dead letters arrive", || {
        let address = &site.machines[restored.unwrap_or_else(|| site.leader())].kafka;
        let request = fetching::request(&name(topic), &[(0, letters.len() as i64)]);
        let part = ask(address, &request, 11)?.responses.pop()?.partitions.pop().filter(|it| it.error_code == 0)?;
        let batches = RecordBatchDecoder::decode_all(&mut part.records?).unwrap();
        letters.extend(batches.iter().flat_map(|batch| origins(&batch.records)));
        (letters.len() >= count.max(part.high_watermark as usize)).then_some(())
    });
    letters.sort_unstable();
    letters
}

impl Workers {
    /// Fetches once, and acknowledges all but the open job. Returns the queue's lag.
    fn work(&mut self, site: &Site) -> Option<i64> {
        let (mut worker, mut jobs) = self.session.take().or_else(|| Some((join(site, GROUP, JOBS)?, Vec::new())))?;
        attempt(|| worker.heartbeat()).filter(|it| it.error_code == 0)?;
        for job in attempt(|| worker.poll(100, 100))? {
            assert!(!self.settled.contains(&job.offset), "a settled job is delivered again: {job:?}");
            assert_eq!(job.value, value_at(job.offset));
            jobs.retain(|expired| expired.offset != job.offset);
            jobs.push(job);
        }
        for job in jobs.extract_if(.., |job| Some(job.offset) != self.open) {
            let kind = match (&*job.value, job.deliveries) {
                ("flaky", 1) => RELEASE,
                ("poison", _) => REJECT,
                _ => ACCEPT,
            };
            let settling = (kind != RELEASE).then_some(job.offset);
            self.finished.extend(settling);
            attempt(|| worker.acknowledge(&[(job.offset..=job.offset, &[kind])])).filter(|code| *code == 0)?;
            self.settled.extend(settling);
        }
        let (_, lag) = attempt(|| worker.client.queue_offsets(GROUP, JOBS, 0))?.ok()?;
        self.session = Some((worker, jobs));
        Some(lag)
    }

    fn take_turn(&mut self, site: &Site, is_last: bool) {
        let (code, first) = site.send(JOBS, None, batch(NO_PID, 0, &BATCH));
        assert_eq!(code, 0);
        (self.open, self.log_end) = ((!is_last).then_some(first), first + BATCH.len() as i64);
        until("the jobs are settled", || self.work(site) == Some(self.open.is_some().into()));
        let unfinished = Vec::from_iter((0..self.log_end).filter(|offset| !self.finished.contains(offset)));
        assert_eq!(unfinished, self.open.as_slice(), "jobs are lost");
        self.turns += 1;
        self.careless.take_turn(site, !is_last && self.turns.is_multiple_of(3));
        // A planned stop waits for a lock, so most workers die before the step.
        self.session.take_if(|_| !self.turns.is_multiple_of(3));
    }
}

impl Site {
    /// Adds jobs and works on them, if the feature level has queues. The last turn waits for that, and settles all.
    pub fn give_workers_a_turn(&mut self, is_last: bool) {
        let has_level = || self.metric("katomic_feature_level") >= Some(3.0);
        if self.workers.is_none() && (is_last || has_level()) {
            until("the feature level rises", has_level);
            let kept =
                "-c retention.ms=-1 -c retention.bytes=-1 -c cleanup.policy=delete -c remote.storage.enable=false";
            self.must(&format!(
                "topic create {JOBS} {LETTERS} {} {} -p 1 --if-not-exists {kept} -c {}=true",
                careless::JOBS,
                careless::LETTERS,
                TAKES_LETTERS.0
            ));
            let settings = "share.auto.offset.reset=earliest share.delivery.count.limit=10";
            self.must(&format!("group config {GROUP} {settings} {LETTERS_TO}={LETTERS}"));
            Careless::configure(self);
            self.workers = Some(Workers::default());
        }
        let Some(mut workers) = self.workers.take() else { return };
        workers.take_turn(self, is_last);
        self.workers = Some(workers);
    }

    /// Checks the queue and its letters at a restored node, or else at the leader.
    pub fn check_workers(&self, restored: Option<usize>) {
        let Some(Workers { open, log_end, .. }) = self.workers else { return };
        let address = || &self.machines[restored.unwrap_or_else(|| self.leader())].kafka;
        let rejected = Vec::from_iter((0..log_end).filter(|offset| value_at(*offset) == "poison"));
        assert_eq!(read_letters(self, restored, LETTERS, rejected.len()), rejected, "the jobs of the dead letters");
        let describe = || Client::connect(address())?.queue_offsets(GROUP, JOBS, 0).ok();
        let described = found("the queue is described", || attempt(describe)?);
        assert_eq!(described, open.map_or((log_end, 0), |open| (open, 1)), "the queue's start offset and lag");
    }
}
