//! `katomic relay init`: creates a relay's slot and position. It is the only way past a gap.

use std::str::FromStr;

use postgres_protocol::escape::escape_identifier;
use serde_json::json;

use super::Relay;
use super::decisions::{Caution, Piece};
use super::failure::Failure;
use super::position::{Anchor, Lsn, Position};
use super::postgres::catalog::Postgres;
use super::publication::Publication;
use crate::cli::output::{Output, warn};

/// Where `--at` puts the position.
#[derive(Clone, Copy, Debug)]
pub(super) enum At {
    Slot,
    Lsn(Lsn),
}

impl FromStr for At {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let lsn = || text.parse().map(Self::Lsn).map_err(|_| "expected `slot`, or an LSN such as 0/16B3748");
        if text == "slot" { Ok(Self::Slot) } else { lsn() }
    }
}

pub(super) fn init(relay: &Relay<'_>, at: Option<At>) -> Result<Output, Failure> {
    let name = relay.name;
    let (mut postgres, mut kafka) = (Postgres::connect(&relay.settings, name)?, relay.kafka(0)?);
    kafka.create_topic()?;
    if at.is_none()
        && let Some(position) = kafka.position(false)?
    {
        let done = Output::Done(format!("the relay {name} has its position already"));
        return if position.database == postgres.database { Ok(done) } else { Err(super::foreign_position(name)) };
    }
    postgres.ask_for_publication(None)?;
    let publication = postgres.publication(None)?;
    let kept = kept_slot(&mut postgres, name, at)?;
    let caution = Caution::default();
    // A missing right shows here, and leaves no slot behind.
    kafka.fence(caution.transaction_timeout_ms())?;
    let slot = match kept {
        Some(lsn) => lsn,
        None => {
            warn(&format!("creating the slot {name}; PostgreSQL first waits until its open transactions have ended"));
            postgres.create_slot()?
        }
    };
    let lsn = match at {
        Some(At::Lsn(lsn)) => lsn,
        Some(At::Slot) | None => slot,
    };
    let end = postgres.log_end()?.max(slot);
    if !(slot..=end).contains(&lsn) {
        let remedy = format!("Give an LSN from the slot's, {slot}, to the end of the log, {end}.");
        return Err(Failure::stop(format!("the slot cannot start at {lsn}"), remedy));
    }
    let anchor = Anchor { lsn, time: None };
    let statement = refill(&mut postgres, &publication)?;
    kafka.send(&Piece::of(anchor), Some(&Position::new(postgres.database, publication, anchor)), &caution)?;
    kafka.commit()?;
    let text = format!(
        "The relay {name} begins at {lsn}. Earlier rows are not sent. To send those that the table has, pause its \
         writers, and run this statement. Add ORDER BY if their order matters.\n{statement}\n"
    );
    Ok(Output::Document(text, json!({ "name": name, "lsn": lsn.to_string(), "refill": statement })))
}

/// Returns the LSN of an existing slot that the relay may go on with. Drops an invalid one.
fn kept_slot(postgres: &mut Postgres, name: &str, at: Option<At>) -> Result<Option<Lsn>, Failure> {
    let Some(slot) = postgres.slot()? else { return Ok(None) };
    if !slot.fits {
        return Err(super::foreign_slot(name));
    }
    if at.is_none() {
        let remedy = "Choose another name. If the slot is this relay's, add `--at slot`, which can repeat rows.";
        return Err(Failure::stop(format!("the slot {name} exists, but the cluster has no position for it"), remedy));
    }
    if slot.is_in_use {
        return Err(Failure::stop(format!("the slot {name} is in use"), "Stop the relay first."));
    }
    if slot.confirmed.is_none() {
        postgres.drop_slot()?;
    }
    Ok(slot.confirmed)
}

/// Returns a statement that deletes all rows and inserts them again.
fn refill(postgres: &mut Postgres, publication: &Publication) -> Result<String, Failure> {
    let table = format!("{}.{}", escape_identifier(&publication.schema), escape_identifier(&publication.name));
    let columns = postgres.columns(publication.table, true)?;
    let columns = Vec::from_iter(columns.iter().map(|column| escape_identifier(column))).join(", ");
    Ok(format!(
        "WITH waiting AS (DELETE FROM {table} RETURNING *) INSERT INTO {table} ({columns}) OVERRIDING SYSTEM VALUE \
         SELECT {columns} FROM waiting;"
    ))
}
