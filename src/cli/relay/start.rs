//! The checks of a position and its slot, with which `run` begins and `status` finds a gap. They are pure.

use super::failure::{Failure, Stop, WayOn};
use super::id_of;
use super::position::{Lsn, Position};
use super::postgres::Postgres;
use super::postgres::log::{Slot, Standbys};
use crate::types::relay::Cause;

pub(super) fn foreign_position(name: &str) -> Failure {
    let remedy = format!(
        "Check --postgres, or choose another name. After a major upgrade or a move of the database, run `katomic relay \
         init {name} --at slot`, which loses the rows that were not relayed before."
    );
    Failure::stop(Cause::Gap, format!("the position of the relay {name} belongs to another database"), remedy)
}

pub(super) fn foreign_slot(name: &str) -> Failure {
    let cause = format!("the slot {name} belongs to another database or program");
    Failure::stop(Cause::Postgres, cause, "Choose another name.")
}

/// Fails if commits would wait for the relay, or succeed with only the relay as their standby.
pub(super) fn check_standbys(standbys: Standbys) -> Result<(), Failure> {
    const WHY: &str = "synchronous_standby_names contains * or the relay's application_name, so commits would take the \
                       relay for a standby; name only the standbys";
    if standbys == Standbys::Relay { Err(Failure::Passing(Cause::Standby, WHY.to_owned())) } else { Ok(()) }
}

/// Returns the position, if `init` has finished it for this database.
pub(super) fn finished(
    position: Option<Position>,
    postgres: &Postgres,
    slot: Option<Slot>,
    name: &str,
) -> Result<Position, Failure> {
    let none = || format!("the group {} has no position", id_of(name));
    match (position, slot) {
        (None, None) => Err(Failure::stop(Cause::Katomic, none(), format!("Run `katomic relay init {name}` first."))),
        (None, Some(_)) => {
            Err(Stop::gap(format!("{}: it was deleted, or this is another cluster", none()), WayOn::NoPosition).into())
        }
        (Some(position), _) if position.database != postgres.database => Err(foreign_position(name)),
        (Some(position), _) if position.is_begun() => {
            Err(Failure::Yielding(format!("`katomic relay init {name}` has not finished; repeat it if it has ended")))
        }
        (Some(position), _) => Ok(position),
    }
}

/// Returns a slot that can serve a position, with its confirmed LSN.
pub(super) fn usable(slot: Option<Slot>, name: &str) -> Result<(Lsn, Slot), Failure> {
    let gone = format!("PostgreSQL has no slot {name}: it was dropped, or a failover or restore has not kept it");
    let slot = slot.ok_or_else(|| Stop::gap(gone, WayOn::Gap))?;
    if !slot.fits {
        return Err(foreign_slot(name));
    }
    let invalid = format!("PostgreSQL has invalidated the slot {name}, as at max_slot_wal_keep_size");
    Ok((slot.confirmed.ok_or_else(|| Stop::gap(invalid, WayOn::Gap))?, slot))
}
