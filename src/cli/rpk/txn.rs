//! `rpk cluster txn`. Tables have dates in UTC, and JSON has milliseconds since 1970.

use clap::Subcommand;
use kafka_protocol::messages::describe_producers_request::TopicRequest;
use kafka_protocol::messages::list_transactions_response::TransactionState;
use kafka_protocol::messages::{DescribeProducersRequest, DescribeTransactionsRequest};
use serde_json::{Value, json};

use super::group::coordinator;
use super::print::{Format, check};
use super::topic_views::select;
use crate::cli::client::{Client, text, topic_name};
use crate::cli::output::warn;
use crate::cli::records::position::date;
use crate::cli::txn::{list_request, stuck};

#[derive(Subcommand)]
pub(super) enum Command {
    /// Lists the transactional ids.
    #[command(alias = "ls")]
    List,
    /// Shows transactional ids, and what their open transactions write to.
    Describe {
        /// The transactional ids [default: all]
        ids: Vec<String>,
        /// Print the partitions too.
        #[arg(long, short)]
        print_partitions: bool,
    },
    /// Shows the idempotent producers of partitions.
    DescribeProducers {
        /// The topics.
        #[arg(long, short, value_delimiter = ',', required_unless_present = "all")]
        topics: Vec<String>,
        /// Only these partitions.
        #[arg(long, short, value_delimiter = ',', requires = "topics")]
        partitions: Vec<i32>,
        /// All topics.
        #[arg(long, short, conflicts_with = "topics")]
        all: bool,
    },
}

fn list(client: &mut Client) -> Result<Vec<TransactionState>, String> {
    let mut response = client.request(&list_request(), 0)?;
    response.transaction_states.sort_by(|one, other| one.transactional_id.cmp(&other.transactional_id));
    // Scripts read rpk's columns, so these go to standard error.
    for state in &response.transaction_states {
        if let Some((_, problem)) = stuck(state) {
            warn(&format!("{:?}: {problem}", state.transactional_id.as_str()));
        }
    }
    check(response.error_code, None).map(|()| response.transaction_states)
}

pub(super) fn run(client: &mut Client, format: Format, command: Command) -> Result<String, String> {
    let node = coordinator(client)?;
    match command {
        Command::List => {
            let row =
                |of: &TransactionState| json!([node, &**of.transactional_id, of.producer_id.0, &*of.transaction_state]);
            let rows = list(client)?.iter().map(row).collect();
            Ok(format.table(
                "COORDINATOR TRANSACTIONAL-ID PRODUCER-ID STATE",
                "broker transaction_id producer_id state",
                rows,
            ))
        }
        Command::Describe { ids, print_partitions } => describe(client, (format, node), &ids, print_partitions),
        Command::DescribeProducers { topics, partitions, all } => {
            let mut rows = Vec::new();
            for name in if all { select(client, &["*".to_owned()], true)? } else { topics } {
                rows.extend(producers(client, (format, node), &name, &partitions)?);
            }
            let head = "LEADER TOPIC PARTITION PRODUCER-ID PRODUCER-EPOCH LAST-SEQUENCE LAST-TIMESTAMP \
                        COORDINATOR-EPOCH TXN-START-OFFSET ERROR";
            let fields = "leader topic partition producer_id producer_epoch last_sequence \
                          last_timestamp coordinator_epoch transaction_start_offset";
            Ok(format.table(head, fields, rows))
        }
    }
}

/// Formats a time as Go does, without zeros at the end of the fraction.
fn short_date(ms: i64) -> Option<String> {
    date(ms).strip_suffix('Z').map(|date| format!("{}Z", date.trim_end_matches('0').trim_end_matches('.')))
}

/// Formats a duration as Go does.
fn span(ms: i32) -> String {
    let seconds = f64::from(ms % 60_000) / 1_000.0;
    match (ms / 3_600_000, ms / 60_000 % 60) {
        _ if ms < 1_000 => format!("{ms}ms"),
        (0, 0) => format!("{seconds}s"),
        (0, minutes) => format!("{minutes}m{seconds}s"),
        (hours, minutes) => format!("{hours}h{minutes}m{seconds}s"),
    }
}

fn describe(
    client: &mut Client,
    (format, node): (Format, i32),
    ids: &[String],
    by_partition: bool,
) -> Result<String, String> {
    const HEAD: &str = "COORDINATOR TRANSACTIONAL-ID PRODUCER-ID PRODUCER-EPOCH STATE START-TIMESTAMP TIMEOUT";
    const FIELDS: &str =
        "coordinator_id transaction_id producer_id producer_epoch state start_timestamp timeout topic partition";
    let ids = match ids {
        [] => list(client)?.into_iter().map(|of| of.transactional_id).collect(),
        _ => super::sorted(ids.to_vec()).iter().map(|id| text(id).into()).collect(),
    };
    let (request, mut rows) = (DescribeTransactionsRequest::default().with_transactional_ids(ids), Vec::new());
    let is_split = format.is_wide() || by_partition && !format.is_text();
    for mut of in client.request(&request, 0)?.transaction_states {
        check(of.error_code, Some(&of.transactional_id))?;
        of.topics.sort_by(|one, other| one.topic.cmp(&other.topic));
        let (id, state, timeout) = (&**of.transactional_id, &*of.transaction_state, of.transaction_timeout_ms);
        let began = Some(of.transaction_start_time_ms).filter(|ms| *ms >= 0);
        let (began, timeout) = match format.is_text() {
            true => (json!(began.and_then(short_date)), span(timeout)),
            false => (json!(began), format!("{timeout}ms")),
        };
        let row = |topics: &str, partition: Option<i32>| {
            let mut row = json!([node, id, of.producer_id.0, of.producer_epoch, state, began, timeout, topics]);
            if let Some(cells) = row.as_array_mut().filter(|_| by_partition && is_split) {
                cells.push(json!(partition));
            }
            row
        };
        if !is_split || of.topics.is_empty() {
            let topics = of.topics.iter().map(|it| {
                let (name, all) = (it.topic.to_string(), Vec::from_iter(it.partitions.iter().map(i32::to_string)));
                if by_partition { format!("{name}[{}]", all.join(";")) } else { name }
            });
            rows.push(row(&topics.collect::<Vec<_>>().join(","), None));
        } else if by_partition {
            rows.extend(of.topics.iter().flat_map(|it| it.partitions.iter().map(|at| row(&it.topic, Some(*at)))));
        } else {
            rows.extend(of.topics.iter().map(|it| row(&it.topic, None)));
        }
    }
    let last = match (is_split, by_partition) {
        (false, _) => "TOPICS",
        (true, false) => "TOPIC",
        (true, true) => "TOPIC PARTITION",
    };
    Ok(format.table(&format!("{HEAD} {last}"), FIELDS, rows))
}

fn producers(
    client: &mut Client,
    (format, node): (Format, i32),
    name: &str,
    only: &[i32],
) -> Result<Vec<Value>, String> {
    let topic =
        TopicRequest::default().with_name(topic_name(name)).with_partition_indexes(client.partitions(name, only)?);
    let (response, mut rows) =
        (client.request(&DescribeProducersRequest::default().with_topics(vec![topic]), 0)?, Vec::new());
    for partition in response.topics.iter().flat_map(|topic| &topic.partitions) {
        check(partition.error_code, Some(name))?;
        rows.extend(partition.active_producers.iter().map(|of| {
            let (at, id, epoch, start) =
                (partition.partition_index, of.producer_id.0, of.producer_epoch, of.current_txn_start_offset);
            let time = if format.is_text() { json!(short_date(of.last_timestamp)) } else { json!(of.last_timestamp) };
            json!([node, name, at, id, epoch, of.last_sequence, time, of.coordinator_epoch, start, ""])
        }));
    }
    Ok(rows)
}
