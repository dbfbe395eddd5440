//! `katomic relay init`: creates a relay's slot and position. It is the only way past a gap or a bad row.
//!
//! It may be killed at any moment, and repeated. An advisory lock keeps other `init`s and relays away. Before it
//! creates a slot, it commits a position that is only *begun*. A slot beside such a position was never used, so the
//! next `init` drops it. The table's rows and the finished position commit together.

mod existing;
mod point;

use std::time::Duration;

use clap::{Args, ValueEnum};
use serde_json::json;

use super::decisions::Caution;
use super::failure::{Failure, Fault, WayOn};
use super::kafka::Kafka;
use super::mapping::Mapping;
use super::position::{Anchor, Lsn, Position};
use super::postgres::log::Slot;
use super::postgres::snapshot::Table;
use super::postgres::{Postgres, hosts};
use super::{Relay, dead_letters_of, start, status};
use crate::cli::output::{Output, counted, warn};
use crate::types::relay::{Cause, State};

const LOCK_EVERY: Duration = Duration::from_millis(50);

/// An LSN, or None for the word that the flag takes instead.
#[derive(Clone, Copy, Debug)]
struct Place(Option<Lsn>);

fn place(word: &'static str) -> impl Clone + Fn(&str) -> Result<Place, String> {
    move |text| match text.parse() {
        Ok(lsn) => Ok(Place(Some(lsn))),
        Err(_) if text == word => Ok(Place(None)),
        Err(_) => Err(format!("expected `{word}`, or an LSN such as 0/16B3748")),
    }
}

/// What becomes of the rows that the table has already.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Existing {
    Send,
    Skip,
}

// A doc comment here would replace the help text of the command.
#[derive(Args, Debug)]
pub(super) struct InitArgs {
    /// Whether to send the rows that the table has. A first init needs it unless the table is empty. `send` takes the
    /// flags of `run`.
    #[arg(long, value_name = "send|skip", hide_possible_values = true)]
    existing: Option<Existing>,
    /// Sends the existing rows in the order of these columns [default: as they were written]
    #[arg(long, value_name = "COLUMN,…", value_delimiter = ',', requires = "existing")]
    order_by: Vec<String>,
    /// Sends only the existing rows whose first column of --order-by is at least this.
    #[arg(long, value_name = "VALUE", requires = "order_by", allow_hyphen_values = true)]
    from: Option<String>,
    /// Goes on after a gap: `slot` for the latest safe point, or an LSN that the slot has.
    #[arg(long, value_name = "LSN|slot", value_parser = place("slot"))]
    at: Option<Place>,
    /// Makes dead letters of the bad rows that have committed up to this LSN, or up to `now`.
    #[arg(long, value_name = "LSN|now", value_parser = place("now"))]
    set_aside: Option<Place>,
    #[command(flatten)]
    mapping: Mapping,
}

/// One run of the command.
struct Init<'a> {
    relay: &'a Relay<'a>,
    flags: &'a InitArgs,
    postgres: Postgres,
    kafka: Kafka,
}

/// What `init` has committed, and its words for that.
struct Done {
    position: Position,
    sent_rows: u64,
    text: String,
}

fn refusal(cause: impl Into<String>, remedy: impl Into<String>) -> Failure {
    Failure::stop(Cause::Table, cause, remedy)
}

pub(super) fn init(relay: &Relay<'_>, flags: &InitArgs) -> Result<Output, Failure> {
    let name = relay.name;
    if flags.existing == Some(Existing::Skip) && !flags.order_by.is_empty() {
        return Err(refusal("--order-by has no effect with --existing skip", "Leave it out, or send the rows."));
    }
    let mut init = Init { relay, flags, postgres: relay.postgres()?, kafka: relay.kafka(0)? };
    init.kafka.create_topic()?;
    let done = if init.await_lock()? { init.act()? } else { None };
    hosts::survey(&relay.settings, name).into_iter().flat_map(hosts::Survey::warnings).for_each(|it| warn(&it));
    let Some(Done { position, sent_rows, mut text }) = done else {
        return Ok(Output::Done(format!("the relay {name} has its position already")));
    };
    if flags.set_aside.is_some() {
        let (topic, until) = (dead_letters_of(name), position.set_aside);
        text += &format!("The bad rows that have committed up to {until} go to the topic {topic}.\n");
    }
    if flags.at.is_none() {
        // The position has committed, so a failure costs only the advice.
        text.extend(init.advice(&position).ok().flatten());
    }
    Ok(Output::Document(text, json!({ "name": name, "lsn": position.anchor.lsn.to_string(), "sent_rows": sent_rows })))
}

impl Init<'_> {
    fn sends_rows(&self) -> bool {
        self.flags.existing == Some(Existing::Send)
    }

    /// Reads the position of this database. With `--at`, one that is damaged or another database's counts as none.
    fn stored(&mut self, is_stable: bool) -> Result<Option<Position>, Failure> {
        let replaces = self.flags.at.is_some();
        match self.kafka.position(is_stable) {
            Err(Failure::Stop(stop)) if replaces && stop.way_on == WayOn::NoPosition => Ok(None),
            Ok(Some(position)) if position.database != self.postgres.database => {
                if replaces {
                    Ok(None)
                } else {
                    Err(start::foreign_position(self.relay.name))
                }
            }
            read => read,
        }
    }

    /// Returns whether this position leaves nothing to do.
    fn is_content_with(&self, stored: Option<&Position>) -> bool {
        self.flags.at.is_none() && self.flags.set_aside.is_none() && stored.is_some_and(|it| !it.is_begun())
    }

    /// Returns true once it has the lock, or false if nothing is left to do.
    fn await_lock(&mut self) -> Result<bool, Failure> {
        let name = self.relay.name;
        for turn in 0_u64.. {
            let stored = self.stored(false)?;
            if self.is_content_with(stored.as_ref()) {
                break;
            }
            match status::released_slot(&mut self.postgres)? {
                Some(Slot { fits: false, .. }) => return Err(start::foreign_slot(name)),
                Some(Slot { is_in_use: true, .. }) => {
                    // Another `init` may have finished meanwhile, and its relay has started.
                    let stored = self.stored(false)?;
                    let in_use = refusal(format!("the slot {name} is in use"), "Stop the relay first.");
                    return if self.is_content_with(stored.as_ref()) { Ok(false) } else { Err(in_use) };
                }
                _ if self.postgres.lock(true)? => return Ok(true),
                _ if turn == 20 => warn(&format!("waiting for another `katomic relay` of the name {name} to end")),
                _ => std::thread::sleep(LOCK_EVERY),
            }
        }
        Ok(false)
    }

    fn act(&mut self) -> Result<Option<Done>, Failure> {
        let (name, at) = (self.relay.name, self.flags.at);
        // It also settles the last commit of a killed `init`. A missing right shows here, and leaves no slot behind.
        self.kafka.fence(Caution::default().transaction_timeout_ms())?;
        let (stored, slot) = (self.stored(true)?, self.postgres.slot()?);
        if self.is_content_with(stored.as_ref()) {
            return Ok(None);
        }
        if self.flags.set_aside.is_some() {
            self.kafka.create_dead_letters(name)?;
        }
        let (is_begun, usable) =
            (stored.as_ref().is_some_and(Position::is_begun), slot.and_then(|slot| slot.confirmed));
        Ok(Some(match (stored, at, usable) {
            (Some(mut position), None, _) if !is_begun => {
                self.finish(&mut position, None)?;
                Done { position, sent_rows: 0, text: String::new() }
            }
            // A deployment's `init --existing send` must not take over from it, and send every row again.
            (Some(position), None, _) if position.report.cause == Some(Cause::Gap) => {
                return Err(refusal(format!("`katomic relay init {name} --at slot` has not finished"), "Repeat it."));
            }
            (None, None, _) if slot.is_some() => {
                let remedy =
                    "Choose another name. If the slot is this relay's, add `--at slot`, which can repeat rows.";
                return Err(refusal(format!("the slot {name} exists, but the cluster has no position for it"), remedy));
            }
            (stored, Some(at), Some(slot)) if !is_begun => self.move_position(stored, at, slot)?,
            (_, Some(Place(Some(lsn))), _) => {
                return Err(refusal(format!("no slot has {lsn}"), "Give `--at slot`, which creates one."));
            }
            (stored, ..) => self.create(stored.map_or(0, |old| old.dead_letters))?,
        }))
    }

    /// Returns the table, if it suits the flags.
    fn table(&mut self, position: &Position) -> Result<Table, Failure> {
        let mut table = self.postgres.table(&position.publication)?;
        // Without flags, `run` may get others.
        if self.sends_rows() || self.flags.mapping != Mapping::default() {
            self.flags.mapping.check_columns(&table.columns).map_err(Fault::of_table)?;
        }
        if !self.sends_rows() {
            return Ok(table);
        }
        let order_by = &self.flags.order_by;
        if let Some(column) = order_by.iter().find(|name| !table.columns.iter().any(|it| it.name == **name)) {
            return Err(refusal(format!("the table has no column {column} (for --order-by)"), "Name one that it has."));
        }
        if !table.is_readable && self.postgres.has_rows(&table)? {
            let remedy =
                "Grant SELECT on the table and USAGE on its schema. With row security, also give it BYPASSRLS.";
            return Err(refusal(format!("the user cannot read all rows of {}", table.name), remedy));
        }
        table.choose(order_by, self.flags.from.as_deref());
        Ok(table)
    }

    fn demand_choice(&mut self, table: &Table) -> Result<(), Failure> {
        if self.flags.existing.is_some() || self.flags.at.is_some() || !self.postgres.has_rows(table)? {
            return Ok(());
        }
        let (init, has) =
            (format!("katomic relay init {}", self.relay.name), if table.is_readable { "has" } else { "may have" });
        let remedy = format!(
            "To send each of them once, run `{init} --existing send` with the flags of `relay run`. To send only later \
             rows, run `{init} --existing skip`."
        );
        Err(refusal(format!("the table {} {has} rows already", table.name), remedy))
    }

    /// Creates the slot, and begins at its LSN.
    fn create(&mut self, dead_letters: u64) -> Result<Done, Failure> {
        let (name, publication) = (self.relay.name, self.postgres.check(None)?);
        let mut position = Position::new(self.postgres.database, publication, Anchor::at(Lsn(0)));
        position.dead_letters = dead_letters;
        let table = self.table(&position)?;
        self.demand_choice(&table)?;
        position.report = status::report(State::Begun, self.flags.at.map(|_| (Cause::Gap, "")), None);
        self.kafka.commit_position(&position)?;
        self.postgres.drop_slot()?;
        warn(&format!("creating the slot {name}; PostgreSQL first waits until its open transactions have ended"));
        let (temporary, lsn) = self.postgres.begin_snapshot_with_slot()?;
        // Those transactions may have added rows, or changed the table.
        self.demand_choice(&table)?;
        if self.postgres.check(None)? != position.publication || self.table(&position)?.columns != table.columns {
            return Err(refusal("the table or its publication has changed meanwhile", "Repeat the command."));
        }
        // The node may have closed a connection that was idle so long.
        self.kafka = self.relay.kafka(0)?;
        position.anchor = Anchor::at(lsn);
        let sent_rows = self.send_existing(&table, &mut position)?;
        position.last_row = (sent_rows > 0).then_some(position.anchor);
        position.timelines = self.postgres.history.leading_to(lsn);
        self.finish(&mut position, Some(&temporary))?;
        let earlier = match self.flags.at {
            _ if self.sends_rows() => format!("It has sent {} of the table.", counted(sent_rows, "earlier row")),
            Some(_) => "The earlier rows that were not relayed are left out.".to_owned(),
            None if self.flags.existing.is_some() => "Earlier rows are not sent.".to_owned(),
            None => "The table had no rows.".to_owned(),
        };
        Ok(Done { position, sent_rows, text: format!("The relay {name} begins at {lsn}. {earlier}\n") })
    }

    /// Accepts the present publication, and goes on with the slot.
    fn move_position(&mut self, old: Option<Position>, Place(at): Place, slot: Lsn) -> Result<Done, Failure> {
        let mut position = Position::new(self.postgres.database, self.postgres.check(None)?, Anchor::at(slot));
        let (table, log_end) = (self.table(&position)?, self.postgres.log_end()?.max(slot));
        let (anchor, mut cost) = match at {
            Some(lsn) if !(slot..=log_end).contains(&lsn) => {
                let remedy = format!("Give an LSN from the slot's, {slot}, to the end of the log, {log_end}.");
                return Err(refusal(format!("the slot cannot start at {lsn}"), remedy));
            }
            Some(lsn) => (Anchor::at(lsn), point::cost_of(lsn, old.as_ref(), &self.postgres.history)),
            None => point::latest_safe(&mut self.postgres, old.as_ref(), slot)?,
        };
        (position.anchor, position.timelines) = (anchor, self.postgres.history.leading_to(anchor.lsn));
        position.publication.accepted_at = log_end;
        if let Some(old) = old {
            if (old.publication.entry, old.publication.xmin) != (position.publication.entry, position.publication.xmin)
                || old.publication.names().count() > 1
            {
                cost += " The rows that were inserted while their table was not published are left out.";
            }
            position.publication = position.publication.replacing(&old.publication, anchor.lsn, log_end);
            position.last_row = old.last_row.map(|row| if row.lsn > anchor.lsn { anchor } else { row });
            (position.set_aside, position.dead_letters) = (old.set_aside.min(log_end), old.dead_letters);
        }
        self.postgres.begin_snapshot()?;
        let sent_rows = self.send_existing(&table, &mut position)?;
        self.finish(&mut position, None)?;
        if self.sends_rows() {
            let rows = counted(sent_rows, "row");
            cost +=
                &format!(" Beside that, it has sent {rows} of the table. Any that the relay sends too arrive twice.");
        }
        Ok(Done {
            position,
            sent_rows,
            text: format!("The relay {} goes on at {}. {cost}\n", self.relay.name, anchor.lsn),
        })
    }

    /// Commits the position with the rows that were sent, after it has made the slot from a `temporary` one.
    fn finish(&mut self, position: &mut Position, temporary: Option<&str>) -> Result<(), Failure> {
        if let Some(Place(until)) = self.flags.set_aside {
            let log_end = self.postgres.log_end()?;
            if let Some(lsn) = until.filter(|lsn| *lsn > log_end) {
                return Err(refusal(
                    format!("the log ends at {log_end}, before {lsn}"),
                    "Give an earlier LSN, or `now`.",
                ));
            }
            position.set_aside = position.set_aside.max(until.unwrap_or(log_end));
        }
        temporary.map(|temporary| self.postgres.keep_slot(temporary)).transpose()?;
        position.report = status::report(State::Running, None, None);
        self.kafka.commit_position(position)
    }

    fn advice(&mut self, position: &Position) -> Result<Option<String>, Failure> {
        let (table, oid) = (self.postgres.table(&position.publication)?, position.publication.table);
        let advice = self.flags.mapping.topic.constraint(&table.name, &table.columns);
        Ok(if self.postgres.has_topic_constraint(oid)? { None } else { advice })
    }
}
