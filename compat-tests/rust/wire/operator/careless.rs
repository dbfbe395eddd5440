//! A queue with careless workers, which lives through the steps of a walk. They crash on one job of each batch, are
//! restarted after every second job, and sometimes hold a whole batch past its locks.
//!
//! Every job must have run, and must be accepted or have exactly one dead letter.

use std::collections::BTreeSet;

use super::site::Site;
use super::workers::{attempt, join, read_letters};
use crate::client::{NO_PID, batch};
use crate::harness::until;
use crate::queues::LETTERS_TO;
use crate::queues::worker::{ACCEPT, Worker};
use crate::requests::BROKER;

const GROUP: &str = "careless";
pub const JOBS: &str = "chores";
pub const LETTERS: &str = "dlq.chores";
const BATCH: [&str; 6] = ["good", "fatal", "good", "good", "good", "good"];

#[derive(Default)]
pub struct Careless {
    worker: Option<Worker>,
    /// It has fetched a batch, and will never acknowledge it.
    slow: Option<Worker>,
    log_end: i64,
    /// The jobs that have run to their end, and those that have ended their worker.
    finished: BTreeSet<i64>,
    crashed: BTreeSet<i64>,
    /// The jobs whose acceptance the leader has confirmed.
    accepted: BTreeSet<i64>,
}

impl Careless {
    pub fn configure(site: &Site) {
        let short_locks = [("group.share.min.record.lock.duration.ms", "1000")];
        until("short locks are allowed", || {
            attempt(|| site.client().try_configure(BROKER, "", &short_locks).0) == Some(0)
        });
        let settings = "share.auto.offset.reset=earliest share.record.lock.duration.ms=2000";
        site.must(&format!("group config {GROUP} {settings} {LETTERS_TO}={LETTERS}"));
    }

    /// Fetches once. Returns the queue's lag, unless the worker has ended.
    fn work(&mut self, site: &Site) -> Option<i64> {
        let mut worker = self.worker.take().or_else(|| join(site, GROUP, JOBS))?;
        for job in attempt(|| worker.poll(100, 20))? {
            assert!(!self.accepted.contains(&job.offset), "an accepted job is delivered again: {job:?}");
            if job.value == "fatal" {
                self.crashed.insert(job.offset);
                return None;
            }
            self.finished.insert(job.offset);
            attempt(|| worker.acknowledge(&[(job.offset..=job.offset, &[ACCEPT])])).filter(|code| *code == 0)?;
            self.accepted.insert(job.offset);
            if self.accepted.len().is_multiple_of(2) {
                return attempt(|| worker.leave()).and(None);
            }
        }
        let (_, lag) = attempt(|| worker.client.queue_offsets(GROUP, JOBS, 0))?.ok()?;
        self.worker = Some(worker);
        Some(lag)
    }

    /// Adds a batch. Either the slow worker takes it into the next step, or all jobs are settled and accounted for.
    pub fn take_turn(&mut self, site: &Site, is_slow: bool) {
        let (code, first) = site.send(JOBS, None, batch(NO_PID, 0, &BATCH));
        assert_eq!(code, 0);
        self.log_end = first + BATCH.len() as i64;
        if is_slow {
            self.slow = join(site, GROUP, JOBS);
            self.slow.iter_mut().for_each(|worker| drop(attempt(|| worker.poll(100, 100))));
            return;
        }
        until("the careless workers settle their jobs", || self.work(site) == Some(0));
        assert!(self.finished.union(&self.crashed).copied().eq(0..self.log_end), "a job was settled that never ran");
        let letters = read_letters(site, None, LETTERS, self.crashed.len());
        assert_eq!(letters, Vec::from_iter(self.crashed.clone()), "the jobs of the dead letters");
    }
}
