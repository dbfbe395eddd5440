//! The statements about PostgreSQL's log: the slot, the stream, markers and synchronous standbys.

use std::time::Duration;

use postgres_protocol::escape::{escape_identifier, escape_literal};

use super::Postgres;
use super::connection::{Error, RESPONSE_WITHIN, field, is_true};
use crate::cli::relay::position::Lsn;

/// It need not wait for a standby, because the commit that relays it does.
const MARKER: &str = "BEGIN READ WRITE; SET LOCAL synchronous_commit = local; \
                      SELECT pg_logical_emit_message(true, 'katomic-relay', ''); COMMIT";
/// A commit waits only if it has an id and has written to the log. The stream shows no transaction for this message, so
/// one wait causes no further one.
const AWAIT_STANDBYS: &str = "BEGIN READ WRITE; SET LOCAL synchronous_commit = on; \
                              SELECT pg_logical_emit_message(false, 'katomic-relay', ''), pg_current_xact_id(); COMMIT";

/// A replication slot with the relay's name.
#[derive(Clone, Copy, Debug)]
pub(in crate::cli::relay) struct Slot {
    /// Whether it is a `pgoutput` slot of this database.
    pub fits: bool,
    pub is_in_use: bool,
    /// None if the slot is invalid, so that it can send nothing.
    pub confirmed: Option<Lsn>,
    pub retained_bytes: Option<u64>,
}

/// What `synchronous_standby_names` means for the relay.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::cli::relay) enum Standbys {
    None,
    Others,
    /// The relay's stream would count as a standby.
    Relay,
}

impl Standbys {
    pub(super) fn of(names: &str, application: &str) -> Self {
        let mut listed = names.split([',', '(', ')']).map(|name| name.trim().trim_matches('"'));
        match names.trim() {
            "" => Self::None,
            _ if listed.any(|name| name == "*" || name.eq_ignore_ascii_case(application)) => Self::Relay,
            _ => Self::Others,
        }
    }
}

impl Postgres {
    pub fn slot(&mut self) -> Result<Option<Slot>, Error> {
        // Older versions lack `invalidation_reason`.
        let rows = self.queries.query(&format!(
            "SELECT database = current_database() AND plugin = 'pgoutput', active, confirmed_flush_lsn,
                wal_status = 'lost' OR to_jsonb(s) ->> 'invalidation_reason' IS NOT NULL,
                pg_current_wal_lsn() - restart_lsn
            FROM pg_replication_slots s WHERE slot_name = {}",
            escape_literal(&self.name)
        ))?;
        if rows.is_empty() {
            return Ok(None);
        }
        let (fits, is_in_use, retained_bytes) = (is_true(&rows, 0)?, is_true(&rows, 1)?, field(&rows, 4).ok());
        let confirmed = if is_true(&rows, 3)? { None } else { field(&rows, 2).ok() };
        Ok(Some(Slot { fits, is_in_use, confirmed, retained_bytes }))
    }

    /// Drops the slot if it exists.
    pub fn drop_slot(&mut self) -> Result<(), Error> {
        let of_slot = format!("FROM pg_replication_slots WHERE slot_name = {}", escape_literal(&self.name));
        self.queries.query(&format!("SELECT pg_drop_replication_slot(slot_name) {of_slot}")).map(drop)
    }

    /// Tries to take the relay's advisory lock for this session. `init` holds it alone, and all others share it.
    pub fn lock(&mut self, is_alone: bool) -> Result<bool, Error> {
        let (shared, id) = (if is_alone { "" } else { "_shared" }, crate::cli::relay::id_of(&self.name));
        let key = format!("hashtextextended({}, 0)", escape_literal(&id));
        is_true(&self.queries.query(&format!("SELECT pg_try_advisory_lock{shared}({key})"))?, 0)
    }

    pub fn log_end(&mut self) -> Result<Lsn, Error> {
        field(&self.queries.query("SELECT pg_current_wal_flush_lsn()")?, 0)
    }

    pub fn write_marker(&mut self) -> Result<(), Error> {
        self.queries.query(MARKER).map(drop)
    }

    /// Starts the stream with the transactions that commit at `lsn` or later.
    pub fn start_stream(&mut self, lsn: Lsn) -> Result<(), Error> {
        let name = escape_identifier(&self.name);
        let options = format!("proto_version '1', publication_names '{name}', messages 'true'");
        self.stream.query(&format!("START_REPLICATION SLOT {name} LOGICAL {lsn} ({options})")).map(drop)
    }

    pub fn standbys(&mut self) -> Result<Standbys, Error> {
        let names = "SELECT current_setting('synchronous_standby_names'), current_setting('application_name')";
        let rows = self.queries.query(names)?;
        Ok(Standbys::of(&field::<String>(&rows, 0)?, &field::<String>(&rows, 1)?))
    }

    /// Begins a commit that returns once the synchronous standbys have the whole log.
    pub fn ask_standbys(&mut self) -> Result<(), Error> {
        self.queries.ask(AWAIT_STANDBYS)
    }

    /// Returns the LSN before which they have the log, or None if that commit still waits after this time.
    pub fn copied_to_standbys(&mut self, within: Duration) -> Result<Option<Lsn>, Error> {
        if !self.queries.has_answered(within)? {
            return Ok(None);
        }
        let rows = self.queries.rows(Some(RESPONSE_WITHIN))?;
        // A cancelled wait ends in success, with only a warning.
        if self.queries.has_warned {
            return Err(Error::Other("the wait for the synchronous standbys was cancelled".to_owned()));
        }
        field(&rows, 0).map(Some)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_relay_counts_as_a_standby_by_a_star_or_by_its_name() {
        for names in ["*", "ANY 1 (*)", "FIRST 2 (a, \"*\")", "a,\"Katomic-Relay\"", "1 (\"katomic-relay\")"] {
            assert_eq!(Standbys::of(names, "katomic-relay"), Standbys::Relay, "{names}");
        }
        assert_eq!(Standbys::of("ANY 1 (db1, db2)", "db"), Standbys::Others);
        assert_eq!(Standbys::of("", ""), Standbys::None);
    }
}
