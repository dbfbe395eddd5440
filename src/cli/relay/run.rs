//! `katomic relay run`: takes the steps that [`decisions`](super::decisions) returns, and starts again after a failure.
//!
//! After any failure that is no stop, the relay closes everything and starts again. It repeats no request, because only
//! the position tells what has committed.
//!
//! 1. It waits while no host is a primary, or while `synchronous_standby_names` would make commits wait for the relay.
//! 2. It reads the position, and waits while `init` runs or another relay has the slot. PostgreSQL releases the slot of
//!    a silent relay after 60 s.
//! 3. It starts the stream at the anchor, fences earlier relays, and reads the position again.
//! 4. The first transaction must be the anchor, by LSN and time. PostgreSQL skips ahead without an error, and a
//!    restored server uses LSNs again.
//!
//! Before each commit, the synchronous standbys must have its transactions. The stream shows a transaction while its
//! own COMMIT still waits for them, and a failover would then lose it.
//!
//! After a stop, and after two failures in a row, the relay commits its unchanged position with a report of the cause.
//!
//! Silence on the stream is no fault: PostgreSQL sends nothing while it decodes other tables. Requests, and bytes that
//! the other host does not acknowledge, have a deadline of 60 s.

use std::convert::Infallible;
use std::time::{Duration, Instant};

use serde_json::json;

use super::decisions::{Caution, Event, Piece, Progress, Step};
use super::failure::{Cost, Failure, Fault};
use super::kafka::Kafka;
use super::mapping::Mapping;
use super::position::{Anchor, Lsn, Position};
use super::postgres::Postgres;
use super::postgres::connection::Error;
use super::postgres::log::Standbys;
use super::postgres::pgoutput::{self, Message, Parser};
use super::records::{Record, Row};
use super::watch::Watch;
use super::{Relay, dead_letters_of, start, status};
use crate::cli::output::{counted, warn, write_stdout};
use crate::cli::records::now_ms;
use crate::types::relay::{Cause, State};

/// The pause before the next attempt doubles between these.
const PAUSES: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(2));
/// How long a read waits, so that statuses and markers are on time.
const READ_WITHIN: Duration = Duration::from_millis(250);
/// How often the relay prints its figures, repeats a reason, and looks for new partitions.
const REPORT_EVERY: Duration = Duration::from_secs(60);
/// How often a waiting relay renews the report in its position.
const NOTE_EVERY: Duration = Duration::from_secs(10);
/// How long the relay waits for synchronous standbys before it says so.
const STANDBYS_WITHIN: Duration = Duration::from_secs(5);

/// What outlasts an attempt.
struct Runner<'a> {
    relay: &'a Relay<'a>,
    mapping: &'a Mapping,
    caution: Caution,
    watch: Watch,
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
    connected: Instant,
    /// The commit of the transaction that the stream is in.
    commit: Lsn,
    /// The synchronous standbys have the log before this LSN.
    copied: Lsn,
    retained_bytes: Option<u64>,
    open: Option<Open>,
}

/// The open Kafka transaction.
struct Open {
    since: Instant,
    rows: usize,
    dead_letters: usize,
}

/// Returns only at a stop, with its message.
pub(super) fn run(relay: &Relay<'_>, mapping: &Mapping) -> String {
    let (began, caution, watch) = (Instant::now(), Caution::of_relay(relay.name), Watch::start(relay));
    let (pause, unreported) = (PAUSES.0, (0, began));
    let mut runner = Runner { relay, mapping, caution, watch, began, anchor: None, pause, unreported };
    let (mut turn, mut printed, mut noted) = (0, (String::new(), began), None::<Instant>);
    loop {
        let Err(failure) = runner.start(turn).and_then(|attempt| runner.follow(attempt));
        let why = match failure {
            Failure::Stop(stop) => {
                status::note(relay, turn, State::Stopped, stop.kind, &stop.cause);
                return stop.message(relay.name, runner.anchor);
            }
            Failure::Passing(cause, why) if runner.pause > PAUSES.0 => {
                if noted.is_none_or(|noted| noted.elapsed() >= NOTE_EVERY) {
                    status::note(relay, turn, State::Waiting, cause, &why);
                    noted = Some(Instant::now());
                }
                why
            }
            Failure::Passing(_, why) | Failure::Yielding(why) => {
                noted = None;
                why
            }
        };
        if why != printed.0 || runner.pause == PAUSES.0 || printed.1.elapsed() >= REPORT_EVERY {
            warn(&format!("starting again: {why}"));
            printed = (why, Instant::now());
        }
        runner.report();
        std::thread::sleep(runner.pause);
        (turn, runner.pause) = (turn + 1, PAUSES.1.min(2 * runner.pause));
    }
}

impl Runner<'_> {
    fn now_ms(&self) -> u64 {
        self.began.elapsed().as_millis() as u64
    }

    fn start(&mut self, turn: usize) -> Result<Attempt, Failure> {
        let (name, connected) = (self.relay.name, Instant::now());
        let mut postgres = self.relay.postgres()?;
        start::check_standbys(postgres.standbys()?)?;
        let mut kafka = self.relay.kafka(turn)?;
        if !postgres.lock(false)? {
            return Err(Failure::Yielding(format!("`katomic relay init {name}` is running")));
        }
        let slot = postgres.slot()?;
        let mut position = start::finished(kafka.position(false)?, &postgres, slot, name)?;
        self.anchor = Some(position.anchor);
        if start::usable(slot, name)?.1.is_in_use {
            return Err(Failure::Yielding(format!("the slot {name} is in use; this relay stays in reserve")));
        }
        postgres.start_stream(postgres.history.fork(&position).unwrap_or(position.anchor.lsn))?;
        kafka.fence(self.caution.transaction_timeout_ms())?;
        if kafka.position(true)?.as_ref() != Some(&position) {
            return Err(Failure::Yielding("another relay has moved the position".to_owned()));
        }
        // Only now can no other relay move the slot or the position.
        let ((confirmed, slot), log_end) = (start::usable(postgres.slot()?, name)?, postgres.log_end()?);
        let anchor = postgres.history.resume(&position, confirmed, log_end)?;
        position.publication = postgres.check(Some(&position.publication))?;
        self.mapping.check_kinds(&postgres.columns(&position.publication)?).map_err(Fault::of_table)?;
        if position.report.state != State::Running {
            // Its commit clears the report, also if the table is idle.
            postgres.write_marker()?;
        }
        warn(&format!("relaying {name} from {}", anchor.lsn));
        let (progress, retained_bytes) = (Progress::start(anchor, &self.caution, self.now_ms()), slot.retained_bytes);
        let (commit, copied) = Default::default();
        Ok(Attempt { postgres, kafka, position, progress, connected, commit, copied, retained_bytes, open: None })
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
        attempt.open.inspect(|open| self.caution.note_failure(open.since.elapsed().as_millis() as u64));
        Err(match failure {
            // A further node has refused the login. The next attempt reads the password again.
            Failure::Stop(stop) if stop.kind == Cause::Katomic => Failure::Passing(stop.kind, stop.cause),
            failure => failure,
        })
    }

    fn next_event(
        &self,
        attempt: &mut Attempt,
        parser: &mut Parser,
        within: Duration,
    ) -> Result<Option<Event>, Failure> {
        let (commit, set_aside) = (attempt.commit, attempt.position.set_aside);
        let sorted = |row: Row<'_>, record: Result<Record, Fault>| {
            Some(
                self.caution
                    .sort((row, self.mapping), record, commit, set_aside)
                    .map_or_else(Event::BadRow, Event::Row),
            )
        };
        let unreadable = |error: Error, cost| Fault::unreadable(format!("a row cannot be read: {error}"), cost);
        let bytes = match attempt.postgres.stream.next_in_stream(within) {
            Ok(Some(bytes)) => bytes,
            Ok(None) => return Ok(Some(Event::Pause)),
            Err(error @ Error::RowTooLarge(_)) => return Ok(sorted(Row::default(), Err(unreadable(error, Cost::Row)))),
            Err(error) if error.is_about_row() => return Ok(Some(Event::BadRow(unreadable(error, Cost::Transaction)))),
            Err(error) => match error.into() {
                Failure::Stop(stop) => return Ok(Some(Event::Stop(stop))),
                failure => return Err(failure),
            },
        };
        Ok(match parser.parse(&bytes).map_err(broken_stream)? {
            Message::Begin(anchor) => {
                attempt.commit = anchor.lsn;
                Some(Event::Begin(anchor))
            }
            Message::Table(table, schema, name) => {
                attempt.position.publication.note_description(table, (schema, name), commit);
                None
            }
            Message::Insert(table, columns, texts) => {
                let (row, is_ours) = (Row { columns, texts: &texts }, attempt.position.publication.has(table, commit));
                sorted(row, if is_ours { row.record(self.mapping) } else { Err(row.of_other_table(table)) })
            }
            Message::Commit => Some(Event::End),
            Message::Keepalive { sent, wants_reply } => {
                if wants_reply {
                    // Its query fails during a shutdown, which would otherwise wait until all is confirmed.
                    attempt.confirm(attempt.progress.confirmed())?;
                }
                Some(Event::Keepalive(sent))
            }
            Message::Other => None,
        })
    }

    fn on(&mut self, attempt: &mut Attempt, event: Event) -> Result<(), Failure> {
        for step in attempt.progress.on(event, self.now_ms()).map_err(broken_stream)? {
            match step {
                Step::Produce(piece) => self.send(attempt, &piece, None)?,
                Step::Commit(piece) => self.commit(attempt, &piece)?,
                Step::Marker => {
                    // An idle table would show a wrong flag only with its first row.
                    let columns = attempt.postgres.columns(&attempt.position.publication)?;
                    // Without columns, the table has left the publication, which the next commit reports.
                    if !columns.is_empty() {
                        self.mapping.check_columns(&columns).map_err(Fault::of_table)?;
                    }
                    attempt.postgres.write_marker()?;
                }
                Step::Status(confirmed) => {
                    attempt.confirm(confirmed)?;
                    attempt.retained_bytes = attempt.postgres.slot()?.and_then(|slot| slot.retained_bytes);
                    self.watch.check(&attempt.postgres, attempt.connected)?;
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
        let open = attempt.open.get_or_insert_with(|| Open { since: Instant::now(), rows: 0, dead_letters: 0 });
        open.rows += piece.records.len();
        open.dead_letters += self.caution.dead_letters_in(piece);
        let Some(refusal) = attempt.kafka.send(piece, position, &self.caution)? else { return Ok(()) };
        if !refusal.is_for_now() {
            self.pause = PAUSES.0;
        }
        let stop = self.caution.note_refusal(piece, &refusal, attempt.position.set_aside);
        Err(stop.map_or_else(|| Failure::Passing(Cause::Katomic, refusal.why()), Failure::Stop))
    }

    /// PostgreSQL checks the publication while Katomic takes the records.
    fn commit(&mut self, attempt: &mut Attempt, piece: &Piece) -> Result<(), Failure> {
        attempt.postgres.ask_for_publication(Some(&attempt.position.publication))?;
        let mut position = attempt.position.clone();
        (position.anchor, position.last_row) = (piece.anchor, piece.last_row.or(position.last_row));
        position.timelines = attempt.postgres.history.leading_to(piece.anchor.lsn);
        let earlier = attempt.open.as_ref().map_or(0, |open| open.dead_letters);
        position.dead_letters += (earlier + self.caution.dead_letters_in(piece)) as u64;
        position.report = status::report(State::Running, None, attempt.retained_bytes);
        self.send(attempt, piece, Some(&position))?;
        let (publication, standbys) = attempt.postgres.publication(Some(&position.publication))?;
        start::check_standbys(standbys)?;
        if standbys == Standbys::Others && attempt.copied <= piece.anchor.lsn {
            attempt.await_standbys()?;
        }
        if publication != position.publication {
            position.publication = publication;
            self.send(attempt, &Piece::of(piece.anchor), Some(&position))?;
        }
        attempt.kafka.commit()?;
        if let Some(Open { rows, dead_letters, .. }) = attempt.open.take() {
            self.unreported.0 += rows;
            if dead_letters > 0 {
                let (rows, topic) = (counted(dead_letters, "bad row"), dead_letters_of(self.relay.name));
                warn(&format!("set {rows} aside in the topic {topic}, up to {}", piece.anchor.lsn));
            }
        }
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

impl Attempt {
    /// Sends a status, unless PostgreSQL would take it for a synchronous standby's.
    fn confirm(&mut self, confirmed: Option<Lsn>) -> Result<(), Failure> {
        start::check_standbys(self.postgres.standbys()?)?;
        Ok(self.postgres.stream.send_in_stream(&pgoutput::status(confirmed))?)
    }

    /// Waits without a deadline, because each abandoned wait would keep a backend of PostgreSQL.
    fn await_standbys(&mut self) -> Result<(), Failure> {
        const WHY: &str = "a commit waits for PostgreSQL's synchronous standbys";
        self.postgres.ask_standbys()?;
        let (mut due, mut is_aborted) = (Instant::now() + STANDBYS_WITHIN, false);
        self.copied = loop {
            if let Some(copied) = self.postgres.copied_to_standbys(READ_WITHIN)? {
                break copied;
            }
            // Without an LSN, the stream cannot count as a standby, whatever the setting has become.
            self.postgres.stream.send_in_stream(&pgoutput::status(None))?;
            if Instant::now() >= due {
                if !std::mem::replace(&mut is_aborted, true) {
                    warn(WHY);
                }
                (due, self.open) = (Instant::now() + NOTE_EVERY, None);
                // The wait must go on if Katomic fails.
                let _ = self.kafka.report(status::report(State::Waiting, Some((Cause::Standby, WHY)), None));
            }
        };
        if is_aborted { Err(Failure::Yielding("the synchronous standbys have answered".to_owned())) } else { Ok(()) }
    }
}

fn broken_stream(why: &str) -> Failure {
    Failure::Passing(Cause::Postgres, format!("PostgreSQL's stream cannot be followed: {why}"))
}
