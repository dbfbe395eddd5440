//! `rpk cluster txn`. Times are milliseconds since 1970.

use clap::Subcommand;
use kafka_protocol::messages::describe_producers_request::TopicRequest;
use kafka_protocol::messages::list_transactions_response::TransactionState;
use kafka_protocol::messages::{DescribeProducersRequest, DescribeTransactionsRequest};
use serde_json::{Value, json};

use super::group::coordinator;
use super::print::{Format, check};
use super::topic_views::select;
use crate::cli::client::{Client, text, topic_name};
use crate::cli::lists::unquoted;
use crate::cli::output::warn;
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
        /// Print a row for each partition.
        #[arg(long, short)]
        print_partitions: bool,
    },
    /// Shows the idempotent producers of partitions.
    DescribeProducers {
        /// The topics.
        #[arg(long, short, value_delimiter = ',', value_parser = unquoted(), required_unless_present = "all")]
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
        Command::Describe { ids, print_partitions } => {
            let head = "COORDINATOR TRANSACTIONAL-ID PRODUCER-ID PRODUCER-EPOCH STATE START-TIMESTAMP TIMEOUT TOPIC";
            let head = format!("{head}{}", if print_partitions { " PARTITION" } else { "S" });
            let fields = "coordinator_id transaction_id producer_id producer_epoch state start_timestamp \
                          timeout topic partition";
            Ok(format.table(&head, fields, describe(client, node, &ids, print_partitions)?))
        }
        Command::DescribeProducers { topics, partitions, all } => {
            let mut rows = Vec::new();
            for name in if all { select(client, &["*".to_owned()], true)? } else { topics } {
                rows.extend(producers(client, node, &name, &partitions)?);
            }
            let head = "LEADER TOPIC PARTITION PRODUCER-ID PRODUCER-EPOCH LAST-SEQUENCE LAST-TIMESTAMP \
                        COORDINATOR-EPOCH TXN-START-OFFSET";
            let fields = "leader topic partition producer_id producer_epoch last_sequence \
                          last_timestamp coordinator_epoch transaction_start_offset";
            Ok(format.table(head, fields, rows))
        }
    }
}

fn describe(client: &mut Client, node: i32, ids: &[String], by_partition: bool) -> Result<Vec<Value>, String> {
    let ids = match ids {
        [] => list(client)?.into_iter().map(|of| of.transactional_id).collect(),
        _ => ids.iter().map(|id| text(id).into()).collect(),
    };
    let mut rows = Vec::new();
    for of in client.request(&DescribeTransactionsRequest::default().with_transactional_ids(ids), 0)?.transaction_states
    {
        check(of.error_code, Some(&of.transactional_id))?;
        let (id, state, timeout) = (&**of.transactional_id, &*of.transaction_state, of.transaction_timeout_ms);
        let began = Some(of.transaction_start_time_ms).filter(|ms| *ms >= 0);
        let row = |topics: &str, partition: Option<i32>| {
            let mut row =
                json!([node, id, of.producer_id.0, of.producer_epoch, state, began, format!("{timeout}ms"), topics]);
            row.as_array_mut().into_iter().filter(|_| by_partition).for_each(|cells| cells.push(json!(partition)));
            row
        };
        if by_partition && !of.topics.is_empty() {
            rows.extend(of.topics.iter().flat_map(|it| it.partitions.iter().map(|at| row(&it.topic, Some(*at)))));
        } else {
            rows.push(row(&of.topics.iter().map(|it| it.topic.as_str()).collect::<Vec<_>>().join(","), None));
        }
    }
    Ok(rows)
}

fn producers(client: &mut Client, node: i32, name: &str, only: &[i32]) -> Result<Vec<Value>, String> {
    let topic =
        TopicRequest::default().with_name(topic_name(name)).with_partition_indexes(client.partitions(name, only)?);
    let (response, mut rows) =
        (client.request(&DescribeProducersRequest::default().with_topics(vec![topic]), 0)?, Vec::new());
    for partition in response.topics.iter().flat_map(|topic| &topic.partitions) {
        check(partition.error_code, Some(name))?;
        rows.extend(partition.active_producers.iter().map(|of| {
            let (at, id, epoch, start) =
                (partition.partition_index, of.producer_id.0, of.producer_epoch, of.current_txn_start_offset);
            json!([node, name, at, id, epoch, of.last_sequence, of.last_timestamp, of.coordinator_epoch, start])
        }));
    }
    Ok(rows)
}
