//! Debts, and the entries that write their dead letters.

use super::*;

/// Returns a group that has rejected two of six locked records.
fn owing() -> Rig {
    let mut rig = Rig::new(&[WITH_LETTERS], 6);
    rig.fetch(A, 6);
    rig.ack(A, 1..3, Ack::Reject).unwrap();
    rig
}

#[test]
fn deleted_records_can_still_be_acknowledged_and_their_owed_letters_arrive() {
    let mut rig = owing();
    rig.delete_records(JOBS, 5);
    assert_eq!((rig.queue().start, rig.stored().totals.lost, rig.locked()), (5, 3, 1));
    assert_eq!([rig.ack(A, 0..1, Ack::Release), rig.ack(A, 3..6, Ack::Accept)], [Ok(()); 2]);
    rig.send_letters();
    rig.apply(1);
    assert_eq!((rig.end(LETTERS), rig.stored().owed(), rig.lag()), (2, 0, 0));
}

#[test]
fn each_letter_arrives_once_if_its_topic_is_created_again_and_the_leader_dies_at_any_steps() {
    let steps: [fn(&mut Rig); 5] = [
        |rig| {
            rig.send_letters();
            rig.write(Command::DeleteTopics(vec![LETTERS.topic]));
            assert_eq!(rig.described().letters_wait, Some("the dead-letter topic does not exist"));
        },
        |rig| rig.create("dlq.jobs", first_of(9)),
        Rig::send_letters,
        Rig::send_letters,
        Rig::apply_all,
    ];
    // After each step the leader lives, dies with its proposals, or dies when they are committed.
    for fates in 0..3usize.pow(5) {
        let mut rig = owing();
        for (number, step) in (0..).zip(steps) {
            step(&mut rig);
            if let Some(committed) = [None, Some(0), Some(usize::MAX)][fates / 3usize.pow(number) % 3] {
                rig.elect(committed);
            }
        }
        rig.send_letters();
        rig.apply_all();
        assert_eq!((rig.end(first_of(9)), rig.stored().totals.letters, rig.stored().owed()), (2, 2, 0), "{fates}");
    }
}

#[test]
fn a_rejected_record_of_the_groups_own_dead_letter_topic_is_owed_no_letter() {
    let mut rig = Rig::new(&[WITH_LETTERS, "share.auto.offset.reset=earliest"], 0);
    rig.partitions = vec![LETTERS];
    rig.produce(LETTERS, 1);
    rig.fetch(A, 1);
    rig.ack(A, 0..1, Ack::Reject).unwrap();
    assert_eq!((rig.stored().totals.rejected, rig.stored().owed()), (1, 0));
}

#[test]
fn debts_outlast_a_reset_and_end_with_their_setting_or_their_queue() {
    let events: [fn(&mut Rig); 5] = [
        |rig| drop(rig.call(ShareRequest::Reset(vec![(JOBS, Some(6))]))),
        |rig| drop(rig.configure(&["errors.deadletterqueue.topic.name"])),
        |rig| drop(rig.call(ShareRequest::Reset(vec![(JOBS, None)]))),
        |rig| drop(rig.call(ShareRequest::Delete)),
        |rig| rig.write(Command::DeleteTopics(vec![JOBS.topic])),
    ];
    let owed = events.map(|event| {
        let mut rig = owing();
        event(&mut rig);
        (rig.stored().owed(), rig.machine.share_groups().owing().count())
    });
    assert_eq!(owed, [(2, 1), (0, 0), (0, 0), (0, 0), (0, 0)]);
}
