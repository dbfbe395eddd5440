//! Tests the creation, eviction and continuation of fetch sessions. The time is passed as an argument.

use super::*;

const LONG: Duration = Duration::from_millis(FETCH_SESSION_EVICTION_MS_MIN + 1);

fn named(partition: i32) -> Named {
    (TopicKey::Name("topic".into()), partition)
}

fn wanted(from: i64) -> Wanted {
    Wanted { from: Offset(from), bytes_max: 1, leader_epoch: -1 }
}

fn all(count: usize) -> Vec<(Named, Wanted)> {
    (0..count).map(|partition| (named(partition as i32), wanted(0))).collect()
}

fn fetch(id: i32, epoch: i32, partitions: Vec<(Named, Wanted)>) -> SessionRequest {
    SessionRequest { id, epoch, by_id: false, partitions, forgotten: Vec::new() }
}

/// Answers with this high watermark in every partition; the id, and the partitions that are told of.
fn answer(
    sessions: &Sessions,
    (context, asked): (FetchContext, Vec<(Named, Wanted)>),
    high_watermark: i64,
    now: Instant,
) -> Result<(i32, Vec<i32>), SessionError> {
    let mut answers: Vec<i32> = asked.iter().map(|((_, partition), _)| *partition).collect();
    let told = |_: &i32| PartitionSummary { high_watermark, log_start_offset: 0, records: false, insists: false };
    let id = sessions.answer(("", context, Watched::default()), asked.into_iter(), &mut answers, told, now)?;
    Ok((id, answers))
}

/// A session of so many partitions; None if there was no room.
fn begin(sessions: &Sessions, partitions: usize, now: Instant) -> Option<i32> {
    let begun = sessions.begin("", fetch(NO_SESSION, 0, all(partitions)), now).unwrap();
    let (id, answers) = answer(sessions, begun, 0, now).unwrap();
    assert_eq!(answers.len(), partitions);
    (id != NO_SESSION).then_some(id)
}

fn exists(sessions: &Sessions, id: i32) -> bool {
    sessions.cache.lock().find(id).is_some()
}

#[test]
fn a_new_fetch_session_evicts_an_idle_one_or_an_old_and_smaller_one() {
    let (sessions, start) = (Sessions::new(2), Instant::now());
    let small = begin(&sessions, 1, start).unwrap();
    let large = begin(&sessions, 3, start).unwrap();
    assert_eq!(begin(&sessions, 9, start), None, "both are new");
    let later = start + LONG;
    for id in [small, large] {
        sessions.begin("", fetch(id, 1, Vec::new()), later).unwrap();
    }
    assert_eq!(begin(&sessions, 1, later), None, "both are in use and none is smaller");
    let second = begin(&sessions, 2, later).unwrap();
    assert_eq!([small, large, second].map(|id| exists(&sessions, id)), [false, true, true]);
    sessions.begin("", fetch(second, 1, Vec::new()), later + LONG).unwrap();
    let third = begin(&sessions, 1, later + LONG).unwrap();
    assert_eq!([large, second, third].map(|id| exists(&sessions, id)), [false, true, true], "whatever its size");
    assert_eq!(sessions.sizes(), (2, 3));
    assert_eq!(begin(&Sessions::new(0), 1, start), None);
}

#[test]
fn a_fetch_session_that_exceeds_the_total_partition_limit_is_closed() {
    let (sessions, now) = (Sessions::new(100), Instant::now());
    assert_eq!(begin(&sessions, FETCH_SESSION_PARTITIONS_MAX + 1, now), None);
    let first = begin(&sessions, FETCH_SESSION_PARTITIONS_MAX - 2, now).unwrap();
    assert_eq!(begin(&sessions, 3, now), None);
    let second = begin(&sessions, 1, now).unwrap();
    sessions.begin("", fetch(second, 1, all(2)), now).unwrap();
    assert_eq!(sessions.sizes(), (2, FETCH_SESSION_PARTITIONS_MAX));
    let error = sessions.begin("", fetch(second, 2, all(3)), now).unwrap_err();
    assert_eq!((error, sessions.sizes()), (SessionError::NotFound, (1, FETCH_SESSION_PARTITIONS_MAX - 2)));
    assert!(exists(&sessions, first));
}

#[test]
fn a_fetch_session_never_caches_an_overlong_topic_name() {
    let (sessions, now) = (Sessions::new(9), Instant::now());
    let long = |bytes: usize| vec![((TopicKey::Name("x".repeat(bytes).into()), 0), wanted(0))];
    let begun = sessions.begin("", fetch(NO_SESSION, 0, long(TOPIC_NAME_BYTES_MAX + 1)), now).unwrap();
    assert_eq!(answer(&sessions, begun, 0, now), Ok((NO_SESSION, vec![0])));
    let begun = sessions.begin("", fetch(NO_SESSION, 0, long(TOPIC_NAME_BYTES_MAX)), now).unwrap();
    let (id, _) = answer(&sessions, begun, 0, now).unwrap();
    let grown = sessions.begin("", fetch(id, 1, long(TOPIC_NAME_BYTES_MAX + 1)), now);
    assert_eq!(grown.unwrap_err(), SessionError::NotFound);
    assert_eq!(sessions.sizes(), (0, 0));
}

#[test]
fn a_waiting_fetch_overtaken_in_its_session_gets_invalid_fetch_session_epoch() {
    let (sessions, now) = (Sessions::new(9), Instant::now());
    let id = begin(&sessions, 2, now).unwrap();
    let waits = sessions.begin("", fetch(id, 1, Vec::new()), now).unwrap();
    let next = sessions.begin("", fetch(id, 2, all(3)), now).unwrap();
    assert_eq!(answer(&sessions, waits, 7, now), Err(SessionError::Epoch));
    assert_eq!(answer(&sessions, next, 7, now), Ok((id, vec![0, 1, 2])), "the bounds were told to nobody");
    let next = sessions.begin("", fetch(id, 3, Vec::new()), now).unwrap();
    assert_eq!(answer(&sessions, next, 7, now), Ok((id, vec![])));
}

#[test]
fn a_fetch_that_waits_while_its_session_loses_all_partitions_is_refused() {
    let (sessions, now) = (Sessions::new(9), Instant::now());
    let id = begin(&sessions, 2, now).unwrap();
    let waits = sessions.begin("", fetch(id, 1, Vec::new()), now).unwrap();
    let nothing = SessionRequest { forgotten: vec![named(0), named(1)], ..fetch(id, 2, Vec::new()) };
    let (context, asked) = sessions.begin("", nothing, now).unwrap();
    assert!(matches!(context, FetchContext::Sessionless) && asked.is_empty());
    assert_eq!(answer(&sessions, waits, 7, now), Err(SessionError::Epoch));
}

#[test]
fn a_waiting_fetch_is_still_answered_after_its_session_is_closed() {
    let (sessions, now) = (Sessions::new(9), Instant::now());
    let id = begin(&sessions, 1, now).unwrap();
    let waits = sessions.begin("", fetch(id, 1, Vec::new()), now).unwrap();
    sessions.begin("", fetch(id, FINAL_EPOCH, Vec::new()), now).unwrap();
    assert_eq!(answer(&sessions, waits, 7, now), Ok((id, vec![0])));
    assert_eq!(sessions.begin("", fetch(id, 2, Vec::new()), now).unwrap_err(), SessionError::NotFound);
    assert_eq!(sessions.sizes(), (0, 0));
}

#[test]
fn a_fetch_session_epoch_wraps_to_1() {
    let (sessions, now) = (Sessions::new(1), Instant::now());
    let id = begin(&sessions, 1, now).unwrap();
    sessions.cache.lock().find(id).unwrap().lock().epoch = i32::MAX;
    sessions.begin("", fetch(id, i32::MAX, Vec::new()), now).unwrap();
    sessions.begin("", fetch(id, 1, Vec::new()), now).unwrap();
}

#[test]
fn an_incremental_fetch_gets_only_the_partitions_that_changed_or_that_it_names() {
    let (sessions, now, waiters) = (Sessions::new(1), Instant::now(), Arc::default());
    let of = |partition| crate::types::TopicPartition { topic: TopicId([1; 16]), partition };
    let mut watched = Watched::default();
    watched.watch(&waiters).add((0..9).map(of));
    watched.at_end = vec![Some(of(0).topic); 9];
    let told = |(): &()| PartitionSummary { high_watermark: 0, log_start_offset: 0, records: false, insists: false };
    let full = ("", FetchContext::Full { by_id: false }, watched);
    let id = sessions.answer(full, all(9).into_iter(), &mut vec![(); 9], told, now).unwrap();
    assert_eq!(sessions.begin("", fetch(id, 1, Vec::new()), now).unwrap().1, []);
    waiters.wake(&[of(3), of(8)]);
    let next = SessionRequest { forgotten: vec![named(8)], ..fetch(id, 2, vec![(named(5), wanted(7))]) };
    assert_eq!(sessions.begin("", next, now).unwrap().1, [(named(3), wanted(0)), (named(5), wanted(7))]);
    assert_eq!(waiters.count(), 8);
    sessions.end(id);
    assert_eq!(waiters.count(), 0);
}
