//! Reads the topics back, and compares them with what the producers were told.

use std::time::{Duration, Instant};

use kafka_protocol::messages::FetchRequest;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::PartitionData;

use super::producer::{Key, Outcome};
use super::target::Target;
use super::{TOPICS, Workload};
use crate::cli::client::session::{Action, Failure, INTERRUPTED, RETRY_FOR, Session, first};
use crate::cli::client::topic_name;
use crate::cli::output::{counted, warn};
use crate::cli::signals::is_interrupted;
use crate::types::records::aborted::AbortedTransaction;
use crate::types::records::reader::{RECORD_BYTES_MAX, read_from};

const FETCH_BYTES: i32 = 8 << 20;
const FETCH_WAIT_MS: i32 = 100;
const READ_COMMITTED: i8 = 1;
const PROGRESS_EVERY: Duration = Duration::from_secs(2);

/// How often each transaction of each producer was found in each topic.
struct Tally<'a> {
    outcomes: &'a [&'a [Outcome]],
    found: Vec<Vec<[u8; TOPICS]>>,
    /// The records of all topics, and those with a key that no producer has sent.
    records: u64,
    strangers: u64,
}

impl<'a> Tally<'a> {
    fn new(outcomes: &'a [&'a [Outcome]]) -> Self {
        let found = outcomes.iter().map(|of_one| vec![[0; TOPICS]; of_one.len()]).collect();
        Self { outcomes, found, records: 0, strangers: 0 }
    }

    fn add(&mut self, topic: usize, key: Option<&[u8]>) {
        self.records += 1;
        let Some(key) = key else { return };
        let counts = Key::decode(key)
            .and_then(|key| self.found.get_mut(key.producer as usize)?.get_mut(key.transaction as usize));
        match counts {
            Some(counts) => counts[topic] = counts[topic].saturating_add(1),
            None => self.strangers += 1,
        }
    }

    /// Returns every kind of difference. A transaction has `records` in each topic.
    fn faults(&self, records: u32) -> Vec<String> {
        let all = || self.outcomes.iter().copied().flatten().zip(self.found.iter().flatten());
        let count = |is_wrong: fn(Outcome, [u8; TOPICS]) -> bool| all().filter(|it| is_wrong(*it.0, *it.1)).count();
        let kinds = [
            (count(|outcome, found| outcome == Outcome::Committed && found == [0; TOPICS]), "committed, but missing"),
            (count(|_, found| found.contains(&0) && found != [0; TOPICS]), "stored in only some topics"),
            (count(|_, found| found.iter().any(|times| *times > 1)), "stored more than once"),
            (count(|outcome, found| outcome == Outcome::Aborted && found != [0; TOPICS]), "aborted, but visible"),
        ];
        let mut faults = Vec::from_iter(
            kinds.iter().filter(|it| it.0 > 0).map(|(count, how)| format!("{} {how}", counted(count, "transaction"))),
        );
        if self.strangers > 0 {
            faults.push(format!("{} that no producer has sent", counted(self.strangers, "record")));
        }
        let batches: u64 = all().flat_map(|(_, found)| found).map(|times| u64::from(*times)).sum();
        let expected = batches * u64::from(records);
        if faults.is_empty() && self.records != expected {
            faults.push(format!("{} instead of {expected}", counted(self.records, "record")));
        }
        faults
    }
}

/// Fails unless each committed transaction is once in every topic, and each aborted one in none.
pub(super) fn verify(target: &Target, workload: &Workload, outcomes: &[&[Outcome]]) -> Result<(), String> {
    let mut session = Session::new(target.seeds.clone());
    let mut tally = Tally::new(outcomes);
    let mut reported_at = Instant::now();
    for (number, topic) in workload.topics.iter().enumerate() {
        for partition in 0..workload.partitions {
            read_partition(&mut session, (topic, partition), |key| {
                tally.add(number, key);
                if tally.records.is_multiple_of(1_024) && reported_at.elapsed() >= PROGRESS_EVERY {
                    reported_at = Instant::now();
                    warn(&format!("{}: checked {} records", target.name, tally.records));
                }
            })?;
        }
    }
    let faults = tally.faults(workload.records);
    if faults.is_empty() { Ok(()) } else { Err(format!("the check has failed: {}", faults.join(", "))) }
}

/// Passes the key of each committed record to `visit`.
fn read_partition(
    session: &mut Session,
    place: (&str, i32),
    mut visit: impl FnMut(Option<&[u8]>),
) -> Result<(), String> {
    let mut next = 0;
    let mut moved_at = Instant::now();
    while !is_interrupted() {
        let data = session.persist(|session| fetch(session, place, next))?;
        let before = next;
        let aborted = data.aborted_transactions.iter().flatten();
        let aborted =
            aborted.map(|it| AbortedTransaction { producer_id: it.producer_id.0, first_offset: it.first_offset });
        let batches = data.records.unwrap_or_default();
        read_from(place, batches, &mut aborted.collect(), &mut next, RECORD_BYTES_MAX, |record| {
            visit(record.content.key);
            true
        })?;
        // Kafka writes the markers of a commit after it has answered, so the last stable offset may still rise.
        if next >= data.high_watermark {
            return Ok(());
        } else if next > before {
            moved_at = Instant::now();
        } else if moved_at.elapsed() > RETRY_FOR {
            return Err(format!("the check has failed: {}-{} cannot be read from offset {next}", place.0, place.1));
        }
    }
    Err(INTERRUPTED.to_owned())
}

fn fetch(session: &mut Session, (topic, partition): (&str, i32), offset: i64) -> Result<PartitionData, Failure> {
    let wanted = FetchPartition::default().with_partition(partition).with_fetch_offset(offset);
    let wanted = vec![wanted.with_partition_max_bytes(FETCH_BYTES)];
    let request = FetchRequest::default()
        .with_max_wait_ms(FETCH_WAIT_MS)
        .with_min_bytes(1)
        .with_max_bytes(FETCH_BYTES)
        .with_isolation_level(READ_COMMITTED)
        .with_session_epoch(-1)
        .with_topics(vec![FetchTopic::default().with_topic(topic_name(topic)).with_partitions(wanted)]);
    let leader = session.leader(topic, partition)?;
    // From version 11 on, a broker may redirect the reader to a follower.
    let response = session.request(leader, &request, 10)?;
    let action = Action::on_topic("Fetch", "Read", topic);
    action.check(response.error_code, None)?;
    let data = first(&first(&response.responses)?.partitions)?;
    action.check(data.error_code, None).map(|()| data.clone())
}

/// Fails if the user may not read a topic, so that this does not show only after the measurement.
pub(super) fn check_read_right(target: &Target, topic: &str) -> Result<(), Failure> {
    Session::new(target.seeds.clone()).persist(|session| fetch(session, (topic, 0), 0)).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;
    use Outcome::{Aborted, Committed, Unknown};

    /// Returns the faults of one transaction of one record, which each topic has so many times.
    fn faults(outcome: Outcome, times: [u8; TOPICS]) -> String {
        let outcomes: [&[Outcome]; 1] = [&[outcome]];
        let mut tally = Tally::new(&outcomes);
        for (topic, times) in times.into_iter().enumerate() {
            (0..times).for_each(|_| tally.add(topic, Some(&[0; 8])));
        }
        tally.faults(1).join(", ")
    }

    #[test]
    fn the_check_accepts_only_whole_transactions_that_match_their_outcome() {
        for (outcome, times) in [(Committed, 1), (Aborted, 0), (Unknown, 0), (Unknown, 1)] {
            assert_eq!(faults(outcome, [times; TOPICS]), "");
        }
        assert_eq!(faults(Committed, [0, 0, 0]), "1 transaction committed, but missing");
        assert_eq!(faults(Committed, [1, 2, 1]), "1 transaction stored more than once");
        assert_eq!(faults(Aborted, [1, 1, 1]), "1 transaction aborted, but visible");
        for outcome in [Committed, Unknown] {
            assert_eq!(faults(outcome, [1, 0, 1]), "1 transaction stored in only some topics");
        }
    }

    #[test]
    fn the_check_finds_a_missing_record_of_a_batch_and_a_record_of_another_producer() {
        let outcomes: [&[Outcome]; 1] = [&[Committed]];
        let mut tally = Tally::new(&outcomes);
        (0..TOPICS).for_each(|topic| tally.add(topic, Some(&[0; 8])));
        (1..TOPICS).for_each(|topic| tally.add(topic, None));
        assert_eq!(tally.faults(2), ["5 records instead of 6"]);
        tally.add(0, Some(b"other"));
        assert_eq!(tally.faults(2), ["1 record that no producer has sent"]);
    }
}
