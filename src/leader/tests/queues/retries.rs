//! Records that have failed together are retried apart.

use super::*;
use crate::types::offset_map::count;

const NO_BACKOFF: &str = "katomic.share.retry.backoff.ms=0";

/// Returns a queue whose first worker has died with all its records.
fn after_a_crash(settings: &[&str], records: i32) -> Rig {
    let mut rig = Rig::new(settings, records);
    rig.fetch(C, 500);
    rig.disconnect(C);
    rig
}

/// Accepts all records at a pace, and returns the size of each fetch.
fn portions(rig: &mut Rig, job_ms: u64) -> Vec<u64> {
    let next = || {
        let (offsets, _) = rig.fetch(A, 500).pop()?;
        rig.pass(job_ms * count(&offsets));
        rig.ack(A, offsets.clone(), Ack::Accept).unwrap();
        Some(count(&offsets))
    };
    std::iter::from_fn(next).collect()
}

#[test]
fn the_portions_of_abandoned_records_grow_to_half_a_second_of_work_without_a_back_off() {
    assert_eq!(portions(&mut after_a_crash(&[BACKOFF], 500), 0), [1, 8, 64, 427]);
    assert_eq!(portions(&mut after_a_crash(&[], 120), 10), [1, 8, 50, 50, 11]);
    assert_eq!(portions(&mut after_a_crash(&[], 3), 400), [1, 1, 1]);
}

#[test]
fn a_portion_spans_partitions_and_has_no_first_attempt() {
    let mut rig = Rig::new(&[], 3);
    rig.partitions.push(MORE_JOBS);
    rig.produce(MORE_JOBS, 20);
    rig.fetch(C, 500);
    rig.disconnect(C);
    rig.produce(JOBS, 5);
    assert_eq!([rig.fetch(A, 500), rig.fetch(A, 500)], [vec![(0..1, 2)], vec![]]);
    rig.ack(A, 0..1, Ack::Accept).unwrap();
    assert_eq!([rig.fetch(A, 500), rig.fetch(B, 500)], [vec![(1..3, 2), (0..6, 2)], vec![(3..8, 1)]]);
}

#[test]
fn a_worker_that_runs_jobs_side_by_side_gets_more_beside_a_long_retry_unless_that_is_a_last_attempt() {
    for (settings, beside) in [(&[][..], vec![(1..2, 2)]), (&[TWO_ATTEMPTS], vec![])] {
        let mut rig = after_a_crash(settings, 2);
        assert_eq!(rig.fetch(A, 10), [(0..1, 2)]);
        rig.pass(3_000);
        assert_eq!(rig.fetch(A, 10), beside);
    }
}

#[test]
fn released_records_return_together() {
    let mut rig = Rig::new(&[], 10);
    for attempt in 1..5 {
        assert_eq!(rig.fetch(A, 10), [(0..10, attempt)]);
        rig.ack(A, 0..10, Ack::Release).unwrap();
    }
}

#[test]
fn a_job_that_ends_its_worker_blocks_no_other_however_long_a_restart_takes() {
    let ends: [fn(&mut Rig); 2] = [|rig| rig.disconnect(A), |rig| rig.close(A, Vec::new())];
    for (end, restart_ms) in ends.into_iter().flat_map(|end| [0, 2_000, 60_000].map(|ms| (end, ms))) {
        for settings in [&[ATOMIC][..], &[ATOMIC, NO_BACKOFF]] {
            let mut rig = Rig::new(settings, 20);
            for _ in 0..100 {
                for offset in rig.fetch(A, 500).into_iter().flat_map(|(offsets, _)| offsets) {
                    if offset == 2 {
                        end(&mut rig);
                        rig.apply_all();
                        rig.pass(restart_ms);
                        break;
                    }
                    rig.post(vec![rig.job(offset)]).unwrap();
                }
                rig.pass(100);
            }
            assert_eq!((rig.end(OUTPUTS), rig.lag()), (19, 1), "{settings:?}, {restart_ms} ms");
        }
    }
}

#[test]
fn a_job_that_fails_the_write_of_its_whole_batch_blocks_no_other() {
    let mut rig = Rig::new(&[ATOMIC], 20);
    for _ in 0..40 {
        for (offsets, _) in rig.fetch(A, 500) {
            if !offsets.contains(&2) {
                rig.post(offsets.clone().map(|offset| rig.job(offset)).collect()).unwrap();
            }
            rig.ack(A, offsets, Ack::Accept).unwrap();
        }
        rig.pass(500);
    }
    assert_eq!((rig.end(OUTPUTS), rig.lag()), (19, 1));
}

#[test]
fn a_worker_that_is_still_at_an_expired_batch_gets_nothing_while_another_can_stand_in() {
    let mut rig = Rig::new(&[], 10);
    rig.fetch(A, 10);
    rig.fetch(B, 10);
    rig.pass(LOCK_MS);
    assert_eq!([rig.fetch(A, 10), rig.fetch(B, 10)], [vec![], vec![(0..1, 2)]]);
    assert_eq!(rig.ack(A, 0..10, Ack::Accept), Err(Refusal::InvalidRecordState));
    assert_eq!(rig.fetch(A, 10), [(1..2, 2)]);
}

#[test]
fn a_last_attempt_that_a_closing_worker_gives_back_is_repeated_a_bounded_number_of_times() {
    for (settings, deliveries, owed_and_dropped) in [(&[][..], 15, (0, 1)), (&[WITH_LETTERS], 7, (1, 0))] {
        for acks in [vec![], vec![(JOBS, vec![(0..1, Ack::Release)])]] {
            let mut rig = Rig::new(settings, 1);
            for delivery in 1..=deliveries {
                assert_eq!(rig.fetch(A, 1), [(0..1, delivery.min(5))]);
                rig.close(A, acks.clone());
                rig.pass(300_000);
            }
            assert_eq!((rig.stored().owed(), rig.stored().dropped()), owed_and_dropped);
        }
    }
}
