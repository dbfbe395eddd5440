//! `katomic relay status`, and the report in the position from which it and the nodes' metrics know a relay's state.

use std::time::{Duration, Instant};

use serde_json::json;

use super::failure::Failure;
use super::kafka::Kafka;
use super::position::Position;
use super::postgres::log::Slot;
use super::postgres::{Postgres, hosts};
use super::{Relay, start};
use crate::cli::output::{Output, size};
use crate::cli::records::now_ms;
use crate::types::relay::{Cause, Report, State};

/// With it, a position stays below the default of `offset.metadata.max.bytes`.
const NOTE_BYTES_MAX: usize = 1_000;
/// How long PostgreSQL may take to release the slot of a closed connection.
const RELEASE_WITHIN: Duration = Duration::from_secs(2);

pub(super) fn report(state: State, why: Option<(Cause, &str)>, retained_bytes: Option<u64>) -> Report {
    let note = why.map_or("", |(_, text)| &text[..text.floor_char_boundary(NOTE_BYTES_MAX)]).to_owned();
    Report { state, cause: why.map(|it| it.0), note, retained_bytes, at: now_ms() / 1_000 }
}

/// Waits until PostgreSQL has released the slot, for at most [`RELEASE_WITHIN`], and returns it.
pub(super) fn released_slot(postgres: &mut Postgres) -> Result<Option<Slot>, Failure> {
    let began = Instant::now();
    loop {
        let slot = postgres.slot()?;
        if slot.is_none_or(|slot| !slot.is_in_use) || began.elapsed() > RELEASE_WITHIN {
            return Ok(slot);
        }
        std::thread::sleep(Duration::from_millis(10));
    }
}

/// Reports a failure in the position, unless that would disturb another relay or `init`.
pub(super) fn note(relay: &Relay<'_>, turn: usize, state: State, cause: Cause, why: &str) {
    let attempt = || {
        let (mut postgres, mut kafka) = (relay.postgres()?, relay.kafka(turn)?);
        let slot = released_slot(&mut postgres)?;
        let is_free = postgres.lock(false)? && slot.is_none_or(|slot| !slot.is_in_use);
        start::finished(kafka.position(false)?, &postgres, slot, relay.name)?;
        if is_free {
            kafka.report(report(state, Some((cause, why)), slot.and_then(|slot| slot.retained_bytes)))?;
        }
        Ok::<_, Failure>(())
    };
    // The relay prints the failure in any case.
    let _ = attempt();
}

/// What `relay status` has found.
#[derive(Default)]
pub(super) struct Status {
    state: &'static str,
    cause: Option<Cause>,
    note: String,
    remedy: Option<String>,
    position: Option<Position>,
    delay_seconds: Option<i64>,
    retained_bytes: Option<u64>,
    warnings: Vec<String>,
}

pub(super) fn status(relay: &Relay<'_>) -> Result<Status, Failure> {
    let (mut kafka, mut status) = (relay.kafka(0)?, Status::default());
    let is_in_use = relay.postgres().map(|mut postgres| status.examine(relay, &mut postgres, &mut kafka));
    if is_in_use.is_err() {
        status.position = kafka.position(false)?;
    }
    status.delay_seconds = kafka.seconds().map(|seconds| (now_ms() / 1_000 - seconds).max(0));
    let report = status.position.as_ref().map(|it| it.report.clone()).unwrap_or_default();
    let age = format!("as reported {} s ago", (now_ms() / 1_000 - report.at).max(0));
    (status.state, status.cause, status.note) = match is_in_use {
        Err(Failure::Stop(stop)) => ("unknown", Some(stop.kind), stop.cause),
        Err(failure) => ("unknown", Some(Cause::Postgres), failure.message(relay.name)),
        Ok(Err(Failure::Stop(stop))) => {
            status.remedy = Some(stop.advice(relay.name));
            (State::Stopped.name(), Some(stop.kind), stop.cause)
        }
        Ok(Err(Failure::Yielding(why))) => (State::Begun.name(), None, why),
        Ok(Err(Failure::Passing(Cause::Standby, why))) => (State::Waiting.name(), Some(Cause::Standby), why),
        Ok(Err(failure)) => return Err(failure),
        Ok(Ok(_)) if report.state != State::Running => {
            (report.state.name(), report.cause, format!("{}, {age}", report.note))
        }
        Ok(Ok(true)) => (State::Running.name(), None, String::new()),
        Ok(Ok(false)) => ("absent", None, "no relay has the slot".to_owned()),
    };
    Ok(status)
}

impl Status {
    /// Makes the first checks of `run`, and returns whether a relay has the slot.
    fn examine(&mut self, relay: &Relay<'_>, postgres: &mut Postgres, kafka: &mut Kafka) -> Result<bool, Failure> {
        // The slot follows the position, so it is read first.
        let slot = postgres.slot()?;
        (self.position, self.retained_bytes) = (kafka.position(false)?, slot.and_then(|slot| slot.retained_bytes));
        self.warnings = hosts::survey(&relay.settings, relay.name)?.warnings();
        let position = self.position.insert(start::finished(self.position.clone(), postgres, slot, relay.name)?);
        let ((confirmed, slot), log_end) = (start::usable(slot, relay.name)?, postgres.log_end()?);
        postgres.history.resume(position, confirmed, log_end)?;
        position.publication = postgres.check(Some(&position.publication))?;
        start::check_standbys(postgres.standbys()?)?;
        Ok(slot.is_in_use)
    }

    pub fn is_running(&self) -> bool {
        self.state == State::Running.name()
    }

    pub fn output(self, name: &str) -> Output {
        let Self { state, cause, note, remedy, position, delay_seconds, retained_bytes, warnings } = self;
        let latest_name =
            |it: &Position| it.publication.names().last().map(|(schema, name)| format!("{schema}.{name}"));
        let (table, lsn) = (position.as_ref().and_then(latest_name), position.map(|it| it.anchor.lsn.to_string()));
        let known = |text: Option<String>| text.unwrap_or_else(|| "unknown".to_owned());
        let mut lines = vec![format!("state:    {state}")];
        lines.extend((!note.is_empty()).then(|| format!("cause:    {note}")));
        lines.push(format!("delay:    {}", known(delay_seconds.map(|seconds| format!("{seconds} s")))));
        lines.push(format!("table:    {}", known(table.clone())));
        lines.push(format!("position: {}", known(lsn.clone())));
        lines.push(format!("retained: {}", known(retained_bytes.map(size))));
        lines.extend(warnings.iter().map(|warning| format!("warning:  {warning}")).chain(remedy.clone()));
        let document = json!({
            "name": name, "state": state, "cause": cause, "note": note, "remedy": remedy,
            "delay_seconds": delay_seconds, "tables": Vec::from_iter(table), "lsn": lsn,
            "retained_bytes": retained_bytes, "warnings": warnings,
        });
        Output::Document(lines.join("\n") + "\n", document)
    }
}
