//! `katomic topic consume --share`: prints records as a member of a share group, and then accepts them.
//!
//! It acquires no more records than it will print, because each one that it gave back would count as a failure. A
//! record is printed again if its acknowledgement is lost, as in a leader change.

mod member;

use std::time::{Duration, Instant};

use kafka_protocol::messages::ApiKey;
use kafka_protocol::messages::share_fetch_response::PartitionData;

use super::format::print;
use super::printer::Printer;
use crate::cli::client::{Client, LEADER_WITHIN, RETRY_AFTER};
use crate::cli::group::share::queues;
use crate::cli::output::{counted, distinct, warn};
use crate::cli::signals;
use crate::types::offset_map::Offsets;
use crate::types::records::aborted::AbortedFilter;
use crate::types::records::reader::{RECORD_BYTES_MAX, read_from};
pub(super) use member::Wanted;
use member::{Failure, Member, checked};

/// Kafka's default of `max.poll.records`.
const RECORDS_MAX: u64 = 500;
/// How long the command waits for open, unlocked records. The leader delivers none just before a leader change.
const WITHHELD_FOR: Duration = Duration::from_secs(5);
/// How long the command may take to leave the group after a signal.
const LEAVE_WITHIN: Duration = Duration::from_secs(2);

pub(super) fn consume(wanted: &Wanted<'_>, printer: &mut Printer<'_, '_>) -> Result<(), String> {
    let mut client = Client::leader(wanted.at)?;
    check_group(&mut client, wanted)?;
    // A member that did not leave would block resets of its group until its session timeout.
    let _signals = signals::watch(LEAVE_WITHIN)?;
    let mut member = Member::new(client, wanted);
    let result = work(&mut member, printer);
    member.leave();
    result
}

fn check_group(client: &mut Client, Wanted { group, topics, partitions, .. }: &Wanted<'_>) -> Result<(), String> {
    if !client.serves(ApiKey::ShareFetch) {
        return Err(format!("the broker at {} has no share groups; upgrade every node", client.address()));
    }
    distinct(topics).try_for_each(|topic| client.partitions(topic, partitions).map(drop))?;
    let found = queues(client, group)?;
    if found.details.is_atomic {
        return Err(format!(
            "group {group} has katomic.share.acks=atomic, so only POST /v1/atomic accepts its records"
        ));
    }
    for topic in distinct(topics).filter(|topic| found.starts.keys().all(|place| place.0 != **topic)) {
        warn(&format!("group {group} is new to {topic}: it begins at its share.auto.offset.reset, by default the end"));
    }
    Ok(())
}

fn work(member: &mut Member<'_>, printer: &mut Printer<'_, '_>) -> Result<(), String> {
    let (mut failing_since, mut idle_since) = (None::<Instant>, Instant::now());
    while printer.wants_more() && !signals::is_interrupted() {
        let before = printer.count;
        let is_over = round(member, printer).and_then(|()| {
            Ok(printer.count == before
                && printer.wants_more()
                && !member.wanted.follows
                && is_at_end(member, idle_since)?)
        });
        if printer.count > before || is_over.is_err() {
            idle_since = Instant::now();
        }
        match is_over {
            Ok(true) => break,
            Ok(false) => failing_since = None,
            Err(Failure::Transient(error))
                if printer.wants_more() && failing_since.is_none_or(|since| since.elapsed() < LEADER_WITHIN) =>
            {
                if failing_since.is_none() {
                    warn(&format!("{error}; joining again"));
                    failing_since = Some(Instant::now());
                }
                std::thread::sleep(RETRY_AFTER);
                member.reconnect()?;
            }
            Err(Failure::Transient(error) | Failure::Final(error)) => return Err(error),
        }
    }
    Ok(())
}

/// Fetches once, prints, and accepts what was printed, even if another partition has failed.
fn round(member: &mut Member<'_>, printer: &mut Printer<'_, '_>) -> Result<(), Failure> {
    let (mut printed, mut result) = (Vec::new(), Ok(()));
    for topic in member.fetch(printer.room().min(RECORDS_MAX) as i32)? {
        for data in &topic.partitions {
            let (name, mut offsets) = (member.topic_name(topic.topic_id), Vec::new());
            let place = format!("{name}-{}", data.partition_index);
            let read = print_acquired(printer, name, data, &mut offsets);
            let read = read.map_err(|error| Failure::Final(format!("{place}: {error}")));
            result = result.and(checked(data.error_code, Some(&place))).and(read);
            printed.extend((!offsets.is_empty()).then_some((topic.topic_id, data.partition_index, offsets)));
        }
    }
    let accepted = member.accept(&printed);
    if accepted.is_err() {
        warn("the last records were printed, but may be delivered again");
    }
    result.and(accepted)
}

/// Prints a partition's acquired records, and adds their offsets to `printed`. Their batches may have others too.
fn print_acquired(
    printer: &mut Printer<'_, '_>,
    topic: &str,
    data: &PartitionData,
    printed: &mut Vec<Offsets>,
) -> Result<(), String> {
    let acquired = data.acquired_records.iter().map(|it| it.first_offset..it.last_offset.saturating_add(1));
    let Some(all) = acquired.clone().reduce(|first, last| first.start..last.end) else { return Ok(()) };
    let (mut next, mut out, batches) = (all.start, Vec::new(), data.records.clone().unwrap_or_default());
    // The broker has applied the group's isolation level.
    let (place, aborted) = ((topic, data.partition_index), &mut AbortedFilter::default());
    let read = read_from(place, batches, aborted, &mut next, RECORD_BYTES_MAX, |record| {
        let is_acquired = acquired.clone().any(|offsets| offsets.contains(&record.offset));
        printer.wants_more() && record.offset < all.end && (!is_acquired || printer.add(record, &mut out))
    });
    printer.is_open &= print(&out)?;
    if printer.is_open {
        printed.extend(acquired.map(|it| it.start..it.end.min(next)).filter(|it| !it.is_empty()));
    }
    read
}

/// Returns whether an empty fetch ends the command.
fn is_at_end(member: &mut Member<'_>, idle_since: Instant) -> Result<bool, Failure> {
    let wanted = member.wanted;
    let counts = queues(&mut member.client, wanted.group).map_err(Failure::Transient)?.counts;
    let own = counts.iter().filter(|((topic, partition), _)| wanted.topics.contains(topic) && wanted.has(*partition));
    let withheld: u64 = own.map(|(_, it)| it.lag.saturating_sub(it.locked + it.backing_off)).sum();
    let is_late = idle_since.elapsed() > WITHHELD_FOR;
    if withheld > 0 && is_late {
        warn(&format!("{} cannot be handed out now; see `katomic group describe`", counted(withheld, "open record")));
    }
    Ok(withheld == 0 && member.is_assigned() || is_late)
}
