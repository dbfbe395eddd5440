//! Plays seeded random events of workers, the log and the clock, and keeps its own list of the locks.

use std::collections::BTreeMap;

use super::*;
use crate::state::command::queue::JobAck;
use crate::testing::fuzz::cases;

const SEEDS: u32 = 64;
const STEPS: usize = 500;
/// The worker that looks for records that the others have left.
const PROBE: Worker = 9;

struct Walk {
    rig: Rig,
    dice: u64,
    deliveries_max: u16,
    /// The latest step of each fetch that is not over.
    fetches: Vec<(Worker, Token)>,
    /// Each lock's owner and end.
    locks: BTreeMap<(TopicPartition, i64), (Worker, u64)>,
    /// The requests with acknowledgements, all of which name records that their worker has locked.
    acks: Vec<Token>,
}

fn has_record(offset: i64) -> bool {
    offset % 11 != 7
}

impl Walk {
    fn roll(&mut self, sides: usize) -> usize {
        self.dice = self.dice.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (self.dice >> 33) as usize % sides
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.roll(choices.len())]
    }

    fn step(&mut self) {
        let (worker, of, few) = (self.pick(&[A, B, C, 4]), self.pick(&[JOBS, MORE_JOBS]), self.roll(4));
        let (start, is_in_flight) = (self.rig.stored().queue(of).unwrap().start, !self.rig.proposed.is_empty());
        self.locks.retain(|_, (_, until_ms)| *until_ms > self.rig.now.mono_ms);
        match self.roll(100) {
            0..22 => self.request(worker, of),
            22..50 => self.read(),
            50..55 => self.rig.produce(of, [1, 2, 5, 60][few]),
            55..61 => self.rig.pass([10, 200, 1_000, LOCK_MS / 2][few]),
            61..66 => self.post(of, start + few as i64),
            66..69 => self.rig.send_letters(),
            69..74 => self.check_wake_ups(),
            74..76 if is_in_flight => self.rig.discard(),
            76..78 if is_in_flight => self.rig.time_out(),
            78..80 => {
                self.rig.disconnect(worker);
                self.locks.retain(|_, (owner, _)| *owner != worker);
            }
            80 => {
                self.rig.elect(few);
                self.locks.clear();
            }
            81 => self.rig.delete_records(of, self.rig.end(of).min(start + few as i64)),
            82 => {
                self.rig.leader.begin_drain();
                self.rig.pass(0);
            }
            83..88 => self.rig.event(|leader, _, _| leader.end_drain()),
            88 => _ = self.rig.send(worker, heartbeat(worker, few as i32 - 1)),
            _ => self.rig.apply(few),
        }
    }

    /// In a group that is not atomic, a post ends all locks of the record's owner.
    fn post(&mut self, of: TopicPartition, offset: i64) {
        self.rig.send_post(vec![JobAck { of, ..self.rig.job(offset) }]);
        if let Some((owner, _)) = self.locks.get(&(of, offset)).copied().filter(|_| !self.rig.stored().is_atomic()) {
            self.locks.retain(|_, (other, _)| *other != owner);
        }
    }

    /// Acknowledges some of a worker's records, mostly as part of a fetch.
    fn request(&mut self, worker: Worker, of: TopicPartition) {
        let mut acks = Acks::new();
        for ((_, offset), _) in self.locks.clone().into_iter().filter(|(at, lock)| (at.0, lock.0) == (of, worker)) {
            let ack = self.pick(&[Ack::Accept, Ack::Accept, Ack::Release, Ack::Reject, Ack::Renew]);
            match ack {
                _ if self.roll(4) == 0 => continue,
                Ack::Renew => self.locks.insert((of, offset), (worker, self.rig.now.mono_ms + LOCK_MS)),
                _ => self.locks.remove(&(of, offset)),
            };
            acks.push((offset..offset + 1, ack));
        }
        let (records_max, wait_ms) = (self.pick(&[0, 1, 5, 80]), self.pick(&[0, 500, 2 * LOCK_MS]));
        let fetch = ShareFetch { is_limit_strict: self.roll(2) == 0, ..self.rig.wanted(records_max, wait_ms) };
        let token = self.rig.session(worker, vec![(of, acks)], (records_max > 0).then_some(fetch));
        self.acks.push(token);
        self.fetches.push((worker, token));
    }

    /// Completes one of the reads that the leader has asked for.
    fn read(&mut self) {
        let is_reading =
            |reply| matches!(reply, Response::Queue(QueueResponse::Session(SessionStatus { step: Step::Read(_), .. })));
        self.fetches.retain(|(_, token)| self.rig.waits(*token) || is_reading(self.rig.reply(*token)));
        let reading: Vec<_> = (0..self.fetches.len()).filter(|at| !self.rig.waits(self.fetches[*at].1)).collect();
        if reading.is_empty() {
            return;
        }
        let at = self.pick(&reading);
        let mut read = found(&self.rig.claims(self.fetches[at].1));
        (read.is_short, read.has_failed) = (self.roll(10) == 0, self.roll(10) == 0);
        for (_, runs) in &mut read.read {
            let offsets = runs.drain(..).flat_map(|run| run.offsets).take(self.pick(&[0, 3, 200, 200, 200]));
            *runs =
                offsets.map(|offset| Run { offsets: offset..offset + 1, has_records: has_record(offset) }).collect();
        }
        self.fetches[at].1 = self.rig.acquire(read);
        let (worker, token) = self.fetches[at];
        if let Some(Step::Done(all)) = (!self.rig.waits(token)).then(|| self.rig.status(token).step) {
            all.into_iter().for_each(|(of, acquired)| self.lock(worker, of, acquired));
        }
    }

    fn lock(&mut self, worker: Worker, of: TopicPartition, acquired: Acquired) {
        let queue = self.rig.stored().queue(of).unwrap();
        for (offset, delivery) in acquired.into_iter().flat_map(|(offsets, number)| offsets.map(move |at| (at, number)))
        {
            assert!(queue.is_open(offset) && has_record(offset));
            assert_eq!(delivery, self.deliveries_max.min(queue.failures.get(offset).unwrap_or(&0) + 1));
            assert_eq!(self.locks.insert((of, offset), (worker, self.rig.now.mono_ms + LOCK_MS)), None, "locked twice");
        }
        assert!(self.rig.described().holds[&of].locked + queue.owed.count() <= 100);
    }

    /// While a fetch waits for longer than its short pauses, a new one finds nothing to read.
    fn check_wake_ups(&mut self) {
        self.rig.apply_all();
        self.rig.pass(50);
        if !self.rig.unanswered.is_empty() {
            let probe = self.rig.poll(PROBE, 1);
            assert!(self.rig.waits(probe), "a waiting fetch was not woken");
            self.rig.disconnect(PROBE);
        }
    }

    /// Lets all workers go silent, and a new one settle the rest.
    fn finish(&mut self) {
        let rig = &mut self.rig;
        rig.event(|leader, _, _| leader.end_drain());
        for _ in 0..2 {
            rig.apply_all();
            rig.pass(HOUR_MS);
        }
        assert_eq!((rig.unanswered.len(), rig.locked()), (0, 0));
        for token in &self.acks {
            if let Response::Queue(QueueResponse::Session(status)) = rig.reply(*token) {
                assert_eq!(status.acks, [Ok(())]);
            }
        }
        for of in [JOBS, MORE_JOBS] {
            rig.partitions = vec![of];
            rig.send_letters();
            while let acquired @ [_, ..] = &rig.fetch(PROBE, 100)[..] {
                acquired.iter().for_each(|(offsets, _)| rig.ack(PROBE, offsets.clone(), Ack::Reject).unwrap());
                rig.send_letters();
            }
            assert_eq!(*rig.queue(), crate::state::queues::Queue { start: rig.end(of), ..Default::default() });
        }
    }
}

/// Returns how many records were settled, by cause. The low bits of the seed choose the group's settings.
fn play(seed: u64) -> [u64; 5] {
    let optional = [ATOMIC, BACKOFF, TWO_ATTEMPTS, WITH_LETTERS].into_iter().enumerate();
    let settings: Vec<_> =
        optional.filter(|(bit, _)| (seed >> bit) & 1 == 1).map(|(_, it)| it).chain([HUNDRED_LOCKS]).collect();
    let deliveries_max = match [ATOMIC, WITH_LETTERS, TWO_ATTEMPTS].map(|it| settings.contains(&it)) {
        [true, false, _] => u16::MAX,
        [.., true] => 2,
        [.., false] => 5,
    };
    let mut walk = Walk {
        rig: Rig::new(&settings, 5),
        dice: seed,
        deliveries_max,
        fetches: Vec::new(),
        locks: BTreeMap::new(),
        acks: Vec::new(),
    };
    walk.rig.partitions.push(MORE_JOBS);
    (0..STEPS).for_each(|_| walk.step());
    walk.finish();

    let (totals, rig) = (walk.rig.stored().totals, &mut walk.rig);
    let causes = [totals.accepted, totals.rejected, totals.exhausted, totals.skipped, totals.lost];
    let outputs = if settings.contains(&ATOMIC) { totals.accepted } else { 0 };
    let letters = if settings.contains(&WITH_LETTERS) { totals.rejected + totals.exhausted } else { 0 };
    let ends = [rig.end(JOBS) + rig.end(MORE_JOBS), rig.end(OUTPUTS), rig.end(LETTERS)];
    assert_eq!(ends.map(|end| end as u64), [causes.iter().sum::<u64>(), outputs, letters]);

    rig.disconnect(PROBE);
    assert_eq!(rig.leader.queues.bytes(), 0);
    rig.call(ShareRequest::Delete);
    rig.configure(&settings.iter().filter_map(|it| it.split('=').next()).collect::<Vec<_>>());
    assert_eq!((rig.machine.share_groups(), rig.leader.queues.bytes()), (&Default::default(), 0));
    causes
}

#[test]
fn under_random_events_each_record_has_one_lock_at_a_time_and_is_settled_once() {
    let mut seen = [0; 5];
    for seed in 0..u64::from(cases(SEEDS).cases) {
        let causes = std::panic::catch_unwind(|| play(seed)).unwrap_or_else(|_| panic!("seed {seed} fails"));
        seen.iter_mut().zip(causes).for_each(|(sum, count)| *sum += count);
    }
    assert!(seen.iter().all(|count| *count > u64::from(SEEDS)), "a cause is too rare: {seen:?}");
}
