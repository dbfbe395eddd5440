//! `katomic txn`: lists and describes transactional ids, and aborts open transactions.

use std::process::ExitCode;

use clap::{Args, Subcommand};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::list_transactions_response::TransactionState;
use kafka_protocol::messages::{
    DescribeTransactionsRequest, EndTxnRequest, InitProducerIdRequest, ListTransactionsRequest, TransactionalId,
};
use serde_json::{Value, json};

use super::Broker;
use super::client::{Client, check, text};
use super::output::{Output, end};
use crate::types::records::aborted::{ABORT_NEXT_COMMIT_TAG, LOGGED_REASON_TAG, STUCK_PRODUCER_TAG};

/// Where to ask, and what.
#[derive(Debug, Args)]
pub struct TxnArgs {
    #[command(flatten)]
    broker: Broker,
    /// What to do.
    #[command(subcommand)]
    command: TxnCommand,
}

#[derive(Debug, Subcommand)]
enum TxnCommand {
    /// Lists the transactional ids, and names the producers that are stuck after a failed commit.
    List {
        /// Only transactions that have been open for this many seconds.
        #[arg(long)]
        open_for: Option<i64>,
    },
    /// Shows one transactional id, what its open transaction writes to, and why its last commit was logged.
    Describe {
        /// The transactional id.
        transactional_id: String,
    },
    /// Aborts an open transaction. Its producer is fenced: the application has to begin a new one.
    Abort {
        /// The transactional id.
        transactional_id: String,
        /// Instead, give the id's next commit the abortable error, as a power cut can, and fence nothing. An
        /// application that does not repeat the transaction loses its records.
        #[arg(long)]
        next_commit: bool,
    },
}

/// Runs the command, and prints any error to standard error.
pub fn run(args: &TxnArgs) -> ExitCode {
    let at = args.broker.bootstrap.as_str();
    let result = match &args.command {
        TxnCommand::List { open_for } => list(at, *open_for),
        TxnCommand::Describe { transactional_id } => described(at, transactional_id).map(|row| {
            Output::Rows(
                &["transactional_id", "state", "producer", "epoch", "timeout_ms", "began_ms", "topics", "logged"],
                vec![row],
            )
        }),
        TxnCommand::Abort { transactional_id, next_commit: true } => abort_next_commit(at, transactional_id),
        TxnCommand::Abort { transactional_id, next_commit: false } => abort(at, transactional_id),
    };
    end(result, args.broker.json)
}

/// Returns a request for all ids that also asks which producers are stuck.
pub(super) fn list_request() -> ListTransactionsRequest {
    ListTransactionsRequest::default().with_unknown_tagged_field(STUCK_PRODUCER_TAG, Default::default())
}

/// Returns the leader's description of a stuck producer, and the same in words.
pub(super) fn stuck(state: &TransactionState) -> Option<(Value, String)> {
    let stuck: Value = serde_json::from_slice(state.unknown_tagged_fields.get(&STUCK_PRODUCER_TAG)?).ok()?;
    let (host, remedy) = (stuck["host"].as_str()?.trim_start_matches('/'), stuck["remedy"].as_str()?);
    let problem = format!("its producer on {host} is stuck after a failed commit: {remedy}");
    Some((stuck, problem))
}

fn row(state: &TransactionState) -> Value {
    let mut row = json!({
        "transactional_id": state.transactional_id.to_string(), "state": state.transaction_state.to_string(),
        "producer": state.producer_id.0,
    });
    if let Some((stuck, problem)) = stuck(state) {
        row["stuck"] = stuck;
        row["problem"] = problem.into();
    }
    row
}

fn list(at: &str, open_for: Option<i64>) -> Result<Output, String> {
    let at_least_ms = open_for.map_or(-1, |seconds| seconds.saturating_mul(1000));
    let mut request = list_request().with_duration_filter(at_least_ms);
    if open_for.is_some() {
        // Kafka's duration filter also matches ids without an open transaction.
        request.state_filters = vec![text("Ongoing")];
    }
    let response = Client::leader(at)?.request(&request, 1)?;
    check(response.error_code, None)?;
    let mut rows: Vec<Value> = response.transaction_states.iter().map(row).collect();
    rows.sort_by(|one, other| one["transactional_id"].as_str().cmp(&other["transactional_id"].as_str()));
    if rows.iter().any(|row| row.get("problem").is_some()) {
        return Ok(Output::Rows(&["transactional_id", "state", "producer", "problem"], rows));
    }
    Ok(Output::Rows(&["transactional_id", "state", "producer"], rows))
}

fn described(at: &str, id: &str) -> Result<Value, String> {
    let request = DescribeTransactionsRequest::default().with_transactional_ids(vec![TransactionalId(text(id))]);
    let request = request.with_unknown_tagged_field(LOGGED_REASON_TAG, Default::default());
    let response = Client::leader(at)?.request(&request, 0)?;
    let found = response.transaction_states.first().ok_or("the answer names no transaction")?;
    check(found.error_code, Some(id))?;
    let topics: Vec<String> =
        found.topics.iter().map(|of| format!("{}{:?}", of.topic.as_str(), of.partitions)).collect();
    Ok(json!({
        "transactional_id": id, "state": found.transaction_state.to_string(), "producer": found.producer_id.0,
        "epoch": found.producer_epoch, "timeout_ms": found.transaction_timeout_ms, "topics": topics,
        "began_ms": (found.transaction_start_time_ms >= 0).then_some(found.transaction_start_time_ms),
        "logged": found.unknown_tagged_fields.get(&LOGGED_REASON_TAG).map(|reason| String::from_utf8_lossy(reason)),
    }))
}

/// Sends InitProducerId as a new producer would, which aborts the open transaction and fences its producer.
fn abort(at: &str, id: &str) -> Result<Output, String> {
    let found = described(at, id)?;
    if found["state"] != "Ongoing" {
        return Err(format!("{id} has no open transaction: it is {}", found["state"]));
    }
    let request = InitProducerIdRequest::default()
        .with_transactional_id(Some(TransactionalId(text(id))))
        // 1 ms is always a valid timeout. The next producer sets its own.
        .with_transaction_timeout_ms(1)
        .with_producer_id((-1).into())
        .with_producer_epoch(-1);
    check(Client::leader(at)?.request(&request, 4)?.error_code, Some(id))?;
    Ok(Output::Done(format!("the open transaction of {id} is aborted, and its producer fenced")))
}

/// Sends an EndTxn without a producer, which changes nothing on a broker that does not know its tagged field.
fn abort_next_commit(at: &str, id: &str) -> Result<Output, String> {
    let request = EndTxnRequest::default()
        .with_transactional_id(TransactionalId(text(id)))
        .with_producer_id((-1).into())
        .with_producer_epoch(-1)
        .with_unknown_tagged_field(ABORT_NEXT_COMMIT_TAG, Default::default());
    let code = Client::leader(at)?.request(&request, 3)?.error_code;
    if code == ResponseError::InvalidProducerIdMapping.code() {
        return Err("--next-commit needs a leader that runs Katomic 0.4.0 or later; nothing was changed".to_owned());
    }
    check(code, Some(id))?;
    Ok(Output::Done(format!("the next commit of {id} gets the abortable error, unless the leader changes first")))
}
