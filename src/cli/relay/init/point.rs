//! Finds the latest point from which a relay can go on without skipping a row that the slot has.
//!
//! That is the anchor if the log has it, else the fork, else the last relayed row, else the slot's LSN.

use std::time::{Duration, Instant};

use crate::cli::output::warn;
use crate::cli::relay::failure::Failure;
use crate::cli::relay::history::History;
use crate::cli::relay::position::{Anchor, Lsn, Position};
use crate::cli::relay::postgres::Postgres;
use crate::cli::relay::postgres::connection::{Error, UNDEFINED_OBJECT};
use crate::cli::relay::postgres::pgoutput::{self, Message, Parser};
use crate::cli::relay::status::released_slot;

const STATUS_EVERY: Duration = Duration::from_secs(1);
/// How long the search passes transactions without a publication one by one. Each costs about ten streams.
const ONE_BY_ONE_FOR: Duration = Duration::from_secs(30);
const EXACT: &str = "It skips no row that the slot has, and repeats none.";

/// What the stream has from an LSN on.
struct Seen {
    first: Option<Anchor>,
    /// Names a change before its first row that had no publication. PostgreSQL before 18 cannot decode such a change.
    failure: Option<String>,
}

/// Reads the stream from `lsn` to its first row, or to `end`.
fn look(postgres: &mut Postgres, lsn: Lsn, end: Lsn) -> Result<Seen, Failure> {
    postgres.start_stream(lsn)?;
    let (mut parser, mut seen) = (Parser::default(), Seen { first: None, failure: None });
    loop {
        let bytes = match postgres.stream.next_in_stream(STATUS_EVERY) {
            Ok(bytes) => bytes,
            Err(error) if error.is_about_row() => break,
            Err(Error::Server { state, context, .. }) if state == UNDEFINED_OBJECT => {
                break seen.failure = Some(context);
            }
            Err(error) => return Err(error.into()),
        };
        match bytes.as_ref().map(|bytes| parser.parse(bytes)) {
            Some(Ok(Message::Begin(next))) => drop(seen.first.get_or_insert(next)),
            Some(Ok(Message::Keepalive { sent, .. })) if sent >= end => break,
            None | Some(Ok(Message::Keepalive { .. })) => postgres.stream.send_in_stream(&pgoutput::status(None))?,
            Some(Ok(Message::Insert(..)) | Err(_)) => break,
            Some(Ok(_)) => {}
        }
    }
    postgres.end_stream()?;
    released_slot(postgres).map(|_| seen)
}

/// Returns an LSN from which the stream does not fail, and whether it is surely the first after `failing`.
///
/// Good rows can lie between two failures, so the search first finds the commit of each failing transaction. On a busy
/// server that would take hours. After a while it therefore takes all failures for one, and may pass such rows.
fn past_failures(postgres: &mut Postgres, mut failing: u64, end: Lsn) -> Result<(Lsn, bool), Failure> {
    let (began, mut is_first) = (Instant::now(), true);
    while failing < end.0
        && let Some(failure) = look(postgres, Lsn(failing), end)?.failure
    {
        is_first = began.elapsed() < ONE_BY_ONE_FOR;
        // The steps grow, and then halve.
        let (mut past, mut step) = (end.0, 1 << 8);
        while past - failing > 1 {
            let tried = failing + step.min((past - failing) / 2);
            let is_same = look(postgres, Lsn(tried), end)?.failure.is_some_and(|it| it == failure || !is_first);
            *(if is_same { &mut failing } else { &mut past }) = tried;
            step = step.saturating_mul(2);
        }
        failing = past;
    }
    Ok((Lsn(failing), is_first))
}

/// Returns what going on at `lsn` loses or repeats.
pub(super) fn cost_of(lsn: Lsn, old: Option<&Position>, history: &History) -> String {
    let relayed = old.map(|old| history.fork(old).map_or(old.anchor, Anchor::at));
    match relayed {
        None => "It sends the rows from there on, also any that a relay has sent, and no earlier one.".to_owned(),
        Some(relayed) if !relayed.is_beyond(lsn) && lsn.0 - relayed.lsn.0 <= 1 => EXACT.to_owned(),
        Some(Anchor { lsn: last, .. }) if last < lsn => {
            format!("The rows that committed after {last} and before {lsn} are left out, and none is repeated.")
        }
        Some(Anchor { lsn: last, .. }) => format!("It repeats the relayed rows that committed from there to {last}."),
    }
}

/// Returns the point, and what going on there loses or repeats.
pub(super) fn latest_safe(
    postgres: &mut Postgres,
    old: Option<&Position>,
    slot: Lsn,
) -> Result<(Anchor, String), Failure> {
    warn("reading the slot, to find the latest safe point");
    let (end, mut found) = (postgres.log_end()?.max(slot), None);
    let candidates = old.map_or([None; 2], |old| match postgres.history.fork(old) {
        Some(fork) => [Some(Anchor::at(fork)), None],
        None => [Some(old.anchor), old.last_row],
    });
    for candidate in candidates.into_iter().flatten().filter(|it| slot <= it.lsn && !it.is_beyond(end)) {
        if candidate.time.is_none() || look(postgres, candidate.lsn, end)?.first == Some(candidate) {
            found = Some((candidate, EXACT.to_owned()));
            break;
        }
    }
    let (anchor, cost) = found.unwrap_or_else(|| (Anchor::at(slot), cost_of(slot, old, &postgres.history)));
    let next = Lsn(anchor.lsn.0 + u64::from(anchor.time.is_some()));
    let (lsn, is_first) = past_failures(postgres, next.0, end)?;
    if lsn == next {
        return Ok((anchor, cost));
    }
    let why = if is_first { "had no publication, and" } else { "lie among many that had no publication, and all" };
    Ok((Anchor::at(lsn), format!("The rows that committed from {next} to there {why} are left out.")))
}
