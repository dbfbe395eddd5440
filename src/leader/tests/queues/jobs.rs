//! Atomic writes with `acks`: the outputs of a job are stored once.

use super::*;
use crate::state::arrivals::RECOVERY_TERM_STEP;

#[test]
fn two_posts_of_one_job_that_are_both_in_flight_store_one_output() {
    let mut rig = Rig::new(&[ATOMIC], 2);
    rig.fetch(A, 1);
    rig.pass(LOCK_MS);
    rig.apply_all();
    rig.pass(1_000);
    assert_eq!(rig.fetch(B, 2), [(0..1, 2), (1..2, 1)]);
    rig.send_post(vec![rig.job(0)]);
    assert_eq!(rig.post(vec![rig.job(1), rig.job(0)]), Err(AtomicResult::NotOpen(vec![1])));
    assert_eq!((rig.end(OUTPUTS), rig.lag(), rig.locked()), (1, 1, 1));
}

#[test]
fn a_post_that_races_with_the_last_expiry_gives_an_output_or_a_letter() {
    for (posted_after_ms, outputs_and_letters) in [(LOCK_MS - 1, (1, 0)), (LOCK_MS, (0, 1))] {
        let mut rig = Rig::new(&[ATOMIC, TWO_ATTEMPTS, WITH_LETTERS], 1);
        rig.fetch(A, 1);
        rig.ack(A, 0..1, Ack::Release).unwrap();
        rig.pass(1_000);
        assert_eq!(rig.fetch(A, 1), [(0..1, 2)]);
        rig.pass(posted_after_ms);
        rig.send_post(vec![rig.job(0)]);
        rig.pass(1);
        assert_eq!(rig.proposed.len(), 2);
        rig.apply_all();
        assert_eq!((rig.end(OUTPUTS), rig.stored().owed()), outputs_and_letters);
    }
}

#[test]
fn a_post_that_is_repeated_under_the_next_leader_fails_only_if_the_first_was_applied() {
    for (committed, repeated) in [(1, Err(AtomicResult::NotOpen(vec![0]))), (0, Ok(()))] {
        let mut rig = Rig::new(&[ATOMIC], 1);
        let acks = vec![rig.job(0)];
        let first = rig.send_post(acks.clone());
        rig.elect(committed);
        assert_eq!(rig.reply(first), Response::Refused(Refusal::FateUnknown));
        assert_eq!((rig.post(acks), rig.end(OUTPUTS)), (repeated, 1));
    }
}

#[test]
fn an_hour_of_implicit_accepts_without_a_post_drops_no_job() {
    let (mut rig, mut deliveries) = (Rig::new(&[ATOMIC], 3), 0);
    for _ in 0..360 {
        while let Some((offsets, delivery)) = rig.fetch(A, 10).pop() {
            rig.ack(A, offsets, Ack::Accept).unwrap();
            deliveries = delivery;
        }
        rig.pass(HOUR_MS / 360);
    }
    assert_eq!((deliveries, rig.lag()), (20, 3));
    assert_eq!((rig.post((0..3).map(|offset| rig.job(offset)).collect()), rig.lag()), (Ok(()), 0));
}

#[test]
fn a_post_from_before_an_offset_got_another_meaning_settles_nothing() {
    let events: [fn(&mut Rig); 5] = [
        |rig| {
            rig.write(Command::DeleteTopics(vec![JOBS.topic]));
            rig.partitions = vec![first_of(9)];
            rig.create("jobs", first_of(9));
            rig.produce(first_of(9), 1);
        },
        |rig| {
            rig.term.0 += RECOVERY_TERM_STEP;
            rig.elect(0);
        },
        |rig| drop(rig.call(ShareRequest::Reset(vec![(JOBS, Some(0))]))),
        |rig| drop(rig.call(ShareRequest::Reset(vec![(JOBS, None)]))),
        |rig| drop(rig.call(ShareRequest::Delete)),
    ];
    for (number, event) in events.into_iter().enumerate() {
        let mut rig = Rig::new(&[ATOMIC, "share.auto.offset.reset=earliest"], 1);
        rig.fetch(A, 1);
        let mut old = rig.job(0);
        event(&mut rig);
        rig.call(heartbeat(B, 0));
        assert_eq!(rig.fetch(B, 1), [(0..1, 1)], "event {number}");
        // A post names its topic, not the id.
        old.of = rig.partitions[0];
        assert_eq!(rig.post(vec![old]), Err(AtomicResult::AckRefused(0, Refusal::StaleMemberEpoch)), "event {number}");
        assert_eq!((rig.post(vec![rig.job(0)]), rig.end(OUTPUTS)), (Ok(()), 1));
    }
}

#[test]
fn a_post_needs_an_atomic_group_and_offsets_that_have_records() {
    let mut rig = Rig::new(&[], 1);
    assert_eq!(rig.post(vec![rig.job(0)]), Err(AtomicResult::AckRefused(0, Refusal::InvalidRequest)));
    rig.configure(&[ATOMIC]);
    let acks = [i64::MIN, -1, 0, 1, i64::MAX].map(|offset| rig.job(offset));
    assert_eq!((rig.post(acks.into()), rig.end(OUTPUTS)), (Err(AtomicResult::NotOpen(vec![0, 1, 3, 4])), 0));
}

#[test]
fn at_16384_settled_ranges_only_posts_that_add_one_are_refused() {
    let mut rig = Rig::new(&[ATOMIC], 50_000);
    let every_second: Vec<_> = (0..16_384).map(|number| rig.job(2 * number + 1)).collect();
    every_second.chunks(1_000).for_each(|acks| rig.post(acks.to_vec()).unwrap());
    let cases: [(&[i64], bool); 7] = [
        (&[40_000], false),
        (&[32_768], true),
        (&[32_770, 32_769], true),
        (&[40_000, 2], true),
        (&[0], true),
        (&[41_000, 42_000], false),
        (&[41_000, 41_001], true),
    ];
    for (offsets, fits) in cases {
        let expected = if fits { Ok(()) } else { Err(AtomicResult::AckRefused(0, Refusal::Overloaded)) };
        assert_eq!(rig.post(offsets.iter().map(|offset| rig.job(*offset)).collect()), expected, "{offsets:?}");
    }
    assert_eq!(rig.queue().settled.range_count(), 16_384);
}
