//! `katomic relay run`: takes the steps that [`decisions`](super::decisions) returns, and starts again after a failure.
//!
//! After any failure that is no stop, the relay closes everything and starts again. It repeats no request, because only
//! the position tells what has committed.
//!
//! 1. It waits while the server is a standby, or while `synchronous_standby_names` contains `*`. Commits would then
//!    wait for the relay.
//! 2. It reads the position, and waits while another relay has the slot. PostgreSQL releases the slot of a silent relay
//!    after 60 s.
//! 3. It starts the stream at the anchor, fences earlier relays, and reads the position again.
//! 4. The first transaction must be the anchor, by LSN and time. PostgreSQL skips ahead without an error, and a
//!    restored server uses LSNs again.
//!
//! Silence on the stream is no fault: PostgreSQL sends nothing while it decodes other tables. Requests, and bytes that
//! the other host does not acknowledge, have a deadline of 60 s.

use std::convert::Infallible;
use std::time::{Duration, Instant};

use serde_json::json;

use super::Relay;
use super::decisions::{Caution, Event, Piece, Progress, Step};
use super::failure::Failure;
use super::kafka::{Kafka, id_of};
use super::position::{Anchor, Lsn, Position};
use super::postgres::catalog::Postgres;
use super::postgres::connection::Error;
use super::postgres::pgoutput::{self, Message, Parser};
use super::records::Mapping;
use crate::cli::output::{counted, warn, write_stdout};
use crate::cli::records::now_ms;

/// The pause before the next attempt doubles between these.
const PAUSES: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(2));
/// How long a read waits, so that statuses and markers are on time.
const READ_WITHIN: Duration = Duration::from_millis(250);
/// How often the relay prints its figures, repeats a reason, and looks for new partitions.
const REPORT_EVERY: Duration = Duration::from_secs(60);

/// What outlasts an attempt.
struct Runner<'a> {
    relay: &'a Relay<'a>,
    mapping: &'a Mapping,
    caution: Caution,
    began: Instant,
    /// The anchor of the last position that was read or committed.
    anchor: Option<Anchor>,
    pause: Duration,
    /// The rows since the last report, and its time.
    unreported: (usize, Instant),
}

/// The connections of one attempt, and what it has committed.
struct Attempt {
    postgres: Postgres,
    kafka: Kafka,
    position: Position,
    progress: Progress,
    /// When the open Kafka transaction began, and its rows.
    open: Option<(Instant, usize)>,
}

/// Returns only at a stop, with its message.
pub(super) fn run(relay: &Relay<'_>, mapping: &Mapping) -> String {
    let (began, caution) = (Instant::now(), Caution::default());
    let mut runner = Runner { relay, mapping, caution, began, anchor: None, pause: PAUSES.0, unreported: (0, began) };
    let (mut turn, mut printed) = (0, (String::new(), began));
    loop {
        let Err(failure) = runner.start(turn).and_then(|attempt| {
            printed.0.clear();
            runner.follow(attempt)
        });
        match failure {
            Failure::Stop(stop) => return stop.message(relay.name, runner.anchor),
            Failure::Passing(why) if why == printed.0 && printed.1.elapsed() < REPORT_EVERY => {}
            Failure::Passing(why) => {
                warn(&format!("starting again: {why}"));
                printed = (why, Instant::now());
            }
        }
        runner.report();
        std::thread::sleep(runner.pause);
        (turn, runner.pause) = (turn + 1, PAUSES.1.min(2 * runner.pause));
    }
}

/// Returns the LSN of a slot that can serve the position, and whether it is in use.
fn usable_slot(postgres: &mut Postgres, name: &str) -> Result<(Lsn, bool), Failure> {
    let slot = postgres.slot()?.ok_or_else(|| {
        Failure::gap(format!("PostgreSQL has no slot {name}: it was dropped, or a failover or restore has not kept it"))
    })?;
    if !slot.fits {
        return Err(super::foreign_slot(name));
    }
    let invalid = || Failure::gap(format!("PostgreSQL has invalidated the slot {name}, as at max_slot_wal_keep_size"));
    Ok((slot.confirmed.ok_or_else(invalid)?, slot.is_in_use))
}

impl Runner<'_> {
    fn now_ms(&self) -> u64 {
        self.began.elapsed().as_millis() as u64
    }

    fn start(&mut self, turn: usize) -> Result<Attempt, Failure> {
        let name = self.relay.name;
        let mut postgres = Postgres::connect(&self.relay.settings, name)?;
        if postgres.awaits_any_standby {
            let why = "synchronous_standby_names contains *, so commits would wait for the relay; name the standbys";
            return Err(Failure::Passing(why.to_owned()));
        }
        let mut kafka = self.relay.kafka(turn)?;
        let Some(position) = kafka.position(false)? else {
            let cause = format!("the group {} has no position", id_of(name));
            return Err(match postgres.slot()? {
                None => Failure::stop(cause, format!("Run `katomic relay init {name}` first.")),
                Some(_) => Failure::gap(format!("{cause}: it has expired or was deleted, or this is another cluster")),
            });
        };
        if position.database != postgres.database {
            return Err(super::foreign_position(name));
        }
        self.anchor = Some(position.anchor);
        if usable_slot(&mut postgres, name)?.1 {
            return Err(Failure::Passing(format!("the slot {name} is in use; this relay stays in reserve")));
        }
        postgres.start_stream(position.anchor.lsn)?;
        kafka.fence(self.caution.transaction_timeout_ms())?;
        if kafka.position(true)?.as_ref() != Some(&position) {
            return Err(Failure::Passing("another relay has moved the position".to_owned()));
        }
        // Only now can no other relay move the slot or the position.
        let ends = (usable_slot(&mut postgres, name)?.0, postgres.log_end()?);
        let progress = Progress::start(position.anchor, ends, &self.caution, self.now_ms()).map_err(Failure::Stop)?;
        warn(&format!("relaying {name} from {}", position.anchor.lsn));
        Ok(Attempt { postgres, kafka, position, progress, open: None })
    }

    fn follow(&mut self, mut attempt: Attempt) -> Result<Infallible, Failure> {
        let (mut parser, mut within) = (Parser::default(), Duration::ZERO);
        let failure = loop {
            let event = self.next_event(&mut attempt, &mut parser, within);
            within = if matches!(event, Ok(Some(Event::Pause))) { READ_WITHIN } else { Duration::ZERO };
            if let Err(failure) = event.and_then(|event| event.map_or(Ok(()), |event| self.on(&mut attempt, event))) {
                break failure;
            }
        };
        attempt.open.inspect(|(since, _)| self.caution.note_failure(since.elapsed().as_millis() as u64));
        Err(failure)
    }

    fn next_event(
        &self,
        attempt: &mut Attempt,
        parser: &mut Parser,
        within: Duration,
    ) -> Result<Option<Event>, Failure> {
        let bytes = match attempt.postgres.stream.next_in_stream(within) {
            Ok(Some(bytes)) => bytes,
            Ok(None) => return Ok(Some(Event::Pause)),
            // Class 22 has the texts that are not valid in UTF-8.
            Err(error) if matches!(error, Error::RowTooLarge(_)) || error.state().starts_with("22") => {
                let remedy = "PostgreSQL's log keeps the row as it is, so changing the table does not help.";
                return Ok(Some(Event::BadRow(format!("a row cannot be read: {error}"), remedy.to_owned())));
            }
            Err(error) => return Err(error.into()),
        };
        Ok(Some(match parser.parse(&bytes).map_err(broken_stream)? {
            Message::Begin(anchor) => Event::Begin(anchor),
            Message::Insert(columns, texts) => {
                let checked = self.mapping.check_columns(columns.iter().map(|column| column.name.as_str()));
                let record = checked.and_then(|()| self.mapping.record(columns, &texts));
                record.map_or_else(|(cause, remedy)| Event::BadRow(cause, remedy), Event::Row)
            }
            Message::Commit => Event::End,
            Message::Keepalive { sent, wants_reply } => {
                if wants_reply {
                    // The query fails during a shutdown, which would otherwise wait until all is confirmed.
                    attempt.postgres.log_end()?;
                    attempt.postgres.stream.send_in_stream(&pgoutput::status(attempt.progress.confirmed()))?;
                }
                Event::Keepalive(sent)
            }
            Message::Other => return Ok(None),
        }))
    }

    fn on(&mut self, attempt: &mut Attempt, event: Event) -> Result<(), Failure> {
        for step in attempt.progress.on(event, self.now_ms()).map_err(broken_stream)? {
            match step {
                Step::Produce(piece) => self.send(attempt, &piece, None)?,
                Step::Commit(piece) => self.commit(attempt, &piece)?,
                Step::Marker => {
                    // An idle table would show a wrong flag only with its first row.
                    let columns = attempt.postgres.columns(attempt.position.publication.table, false)?;
                    let checked = self.mapping.check_columns(columns.iter().map(String::as_str));
                    // A table without columns was dropped, which the next commit reports.
                    checked.or_else(
                        |(cause, remedy)| if columns.is_empty() { Ok(()) } else { Err(Failure::stop(cause, remedy)) },
                    )?;
                    attempt.postgres.write_marker()?;
                }
                Step::Status(confirmed) => {
                    attempt.postgres.stream.send_in_stream(&pgoutput::status(confirmed))?;
                    if self.report() {
                        attempt.kafka.forget_partitions();
                    }
                }
                Step::Stop(stop) => return Err(Failure::Stop(stop)),
            }
        }
        Ok(())
    }

    fn send(&mut self, attempt: &mut Attempt, piece: &Piece, position: Option<&Position>) -> Result<(), Failure> {
        attempt.open.get_or_insert((Instant::now(), 0)).1 += piece.records.len();
        let Some(refusal) = attempt.kafka.send(piece, position, &self.caution)? else { return Ok(()) };
        self.pause = PAUSES.0;
        let passing =
            || Failure::Passing(format!("{} refuses a batch: {}; sending less", refusal.topic, refusal.error));
        Err(self.caution.note_refusal(piece, &refusal).map_or_else(passing, Failure::Stop))
    }

    /// PostgreSQL checks the publication while Katomic takes the records.
    fn commit(&mut self, attempt: &mut Attempt, piece: &Piece) -> Result<(), Failure> {
        let mut position = Position::new(attempt.position.database, attempt.position.publication.clone(), piece.anchor);
        attempt.postgres.ask_for_publication(Some(&position.publication))?;
        self.send(attempt, piece, Some(&position))?;
        let publication = attempt.postgres.publication(Some(&position.publication))?;
        if publication != position.publication {
            position.publication = publication;
            self.send(attempt, &Piece::of(piece.anchor), Some(&position))?;
        }
        attempt.kafka.commit()?;
        self.unreported.0 += attempt.open.take().map_or(0, |(_, rows)| rows);
        (attempt.position, self.anchor, self.pause) = (position, Some(piece.anchor), PAUSES.0);
        self.on(attempt, Event::Committed)
    }

    /// Prints the figures if they are due, and returns whether they were.
    fn report(&mut self) -> bool {
        let (rows, since) = self.unreported;
        if since.elapsed() < REPORT_EVERY {
            return false;
        }
        self.unreported = (0, Instant::now());
        let seconds = since.elapsed().as_secs();
        let delay = self.anchor.and_then(Anchor::unix_ms).map(|at_ms| now_ms().saturating_sub(at_ms).max(0) / 1_000);
        let shown = delay.map_or("unknown".to_owned(), |delay| format!("{delay} s"));
        let line = match self.relay.broker.json {
            true => json!({ "rows": rows, "seconds": seconds, "delay_seconds": delay }).to_string(),
            false => format!("relayed {} in {seconds} s; the delay is {shown}", counted(rows, "row")),
        };
        // A closed output must not stop the relay.
        let _ = write_stdout(line + "\n");
        true
    }
}

fn broken_stream(why: &str) -> Failure {
    Failure::Passing(format!("PostgreSQL's stream cannot be followed: {why}"))
}
