//! All statements that the relay sends to PostgreSQL.

use std::str::FromStr;

use postgres_protocol::escape::{escape_identifier, escape_literal};

use super::connection::{Connection, Error, RESPONSE_WITHIN, Row};
use super::login;
use super::settings::Settings;
use crate::cli::relay::failure::{Failure, Stop};
use crate::cli::relay::position::{Database, Lsn};
use crate::cli::relay::publication::{Found, Publication};

const VERSION_MIN: u32 = 15_00_00;
/// From this version on, a standby can keep a copy of a slot.
const VERSION_WITH_FAILOVER: u32 = 17_00_00;

/// They replace whatever the role or the database has set.
const SESSION: &str = "SET search_path = pg_catalog; SET statement_timeout = 0; SET lock_timeout = 0; \
                       SET idle_session_timeout = 0; SET client_min_messages = warning";
/// The timeout makes the server release the slot of a relay that has vanished.
const STREAM: &str = "SET wal_sender_timeout = '60s'; SET bytea_output = hex; SET DateStyle = ISO";
const SERVER: &str = "SELECT current_setting('server_version_num'), pg_is_in_recovery(), current_setting('wal_level'), \
                      current_setting('synchronous_standby_names'), oid FROM pg_database \
                      WHERE datname = current_database()";
/// It takes the publication's name, and the table's schema and name at `init`. It reads `pg_inherits`, because
/// `pg_partition_tree` would wait for locks.
const PREPARE_PUBLICATION: &str = "SET plan_cache_mode = force_generic_plan; SET jit = off;
    PREPARE publication (name, name, name) AS
    SELECT p.pubinsert AND NOT p.puballtables AND NOT EXISTS (SELECT FROM pg_publication_namespace WHERE pnpubid = p.oid),
        r.oid, r.prrelid, n.nspname, c.relname, p.xmin, p.pubowner,
        (SELECT t.oid FROM pg_class t JOIN pg_namespace s ON s.oid = t.relnamespace
            WHERE s.nspname = $2 AND t.relname = $3 AND t.relkind IN ('r', 'p', 'f')),
        (WITH RECURSIVE below AS (SELECT inhrelid FROM pg_inherits WHERE inhparent = r.prrelid
            UNION SELECT i.inhrelid FROM pg_inherits i JOIN below ON i.inhparent = below.inhrelid)
            SELECT min(inhrelid::regclass::text) FROM below WHERE (
                SELECT relpersistence <> 'p' OR relkind = 'f' OR NOT relispartition FROM pg_class WHERE oid = inhrelid))
    FROM pg_publication p LEFT JOIN pg_publication_rel r ON r.prpubid = p.oid
        LEFT JOIN pg_class c ON c.oid = r.prrelid LEFT JOIN pg_namespace n ON n.oid = c.relnamespace
    WHERE p.pubname = $1 LIMIT 2";
/// It need not wait for a standby, because it is no application's commit.
const MARKER: &str = "BEGIN READ WRITE; SET LOCAL synchronous_commit = local; \
                      SELECT pg_logical_emit_message(true, 'katomic-relay', ''); COMMIT";

/// A replication slot with the relay's name.
#[derive(Clone, Copy, Debug)]
pub(in crate::cli::relay) struct Slot {
    /// Whether it is a `pgoutput` slot of this database.
    pub fits: bool,
    pub is_in_use: bool,
    /// None if the slot is invalid, so that it can send nothing.
    pub confirmed: Option<Lsn>,
}

/// The two connections of one relay to a primary.
pub(in crate::cli::relay) struct Postgres {
    queries: Connection,
    pub stream: Connection,
    /// It has only the characters that a slot's name may have.
    name: String,
    version: u32,
    pub database: Database,
    /// Whether commits would wait for any replication connection.
    pub awaits_any_standby: bool,
}

fn field<T: FromStr>(rows: &[Row], at: usize) -> Result<T, Error> {
    rows.first().and_then(|row| row.get(at)?.parse().ok()).ok_or_else(|| Error::unexpected(b'D'))
}

fn is_true(rows: &[Row], at: usize) -> Result<bool, Error> {
    Ok(field::<String>(rows, at)? == "t")
}

impl Postgres {
    /// Connects to the first host that is a primary.
    pub fn connect(settings: &Settings, name: &str) -> Result<Self, Failure> {
        let mut reasons = Vec::new();
        for (host, port) in &settings.hosts {
            match Self::connect_to(settings, (host, *port), name) {
                Err(Failure::Passing(why)) => reasons.push(format!("{why}, at {host}:{port}")),
                result => return result,
            }
        }
        Err(Failure::Passing(reasons.join("; ")))
    }

    fn connect_to(settings: &Settings, address: (&str, u16), name: &str) -> Result<Self, Failure> {
        let mut queries = login::open(settings, address, false)?;
        let server = queries.query(SERVER)?;
        let (version, wal_level) = (field(&server, 0)?, field::<String>(&server, 2)?);
        if version < VERSION_MIN {
            let remedy = "Upgrade it to 15 or later, or use the polling script table_relay.py.";
            return Err(Failure::stop(format!("PostgreSQL has the version {}", version / 1_00_00), remedy));
        }
        if is_true(&server, 1)? {
            return Err(Failure::Passing("PostgreSQL is a standby".to_owned()));
        }
        if wal_level != "logical" {
            let remedy = "Run `ALTER SYSTEM SET wal_level = logical`, and restart PostgreSQL. A managed service has a \
                          setting for logical replication.";
            return Err(Failure::stop(format!("PostgreSQL has wal_level={wal_level}"), remedy));
        }
        let mut stream = login::open(settings, address, true)?;
        let system = field(&stream.query("IDENTIFY_SYSTEM")?, 0)?;
        stream.query(&format!("{SESSION}; {STREAM}"))?;
        queries.query(&format!("{SESSION}; {PREPARE_PUBLICATION}"))?;
        let database = Database { system, oid: field(&server, 4)? };
        let awaits_any_standby = field::<String>(&server, 3)?.contains('*');
        Ok(Self { queries, stream, name: name.to_owned(), version, database, awaits_any_standby })
    }

    pub fn slot(&mut self) -> Result<Option<Slot>, Error> {
        // Older versions lack the last column.
        let rows = self.queries.query(&format!(
            "SELECT database = current_database() AND plugin = 'pgoutput', active, confirmed_flush_lsn,
                wal_status = 'lost' OR to_jsonb(s) ->> 'invalidation_reason' IS NOT NULL
            FROM pg_replication_slots s WHERE slot_name = {}",
            escape_literal(&self.name)
        ))?;
        if rows.is_empty() {
            return Ok(None);
        }
        let confirmed = if is_true(&rows, 3)? { None } else { field(&rows, 2).ok() };
        Ok(Some(Slot { fits: is_true(&rows, 0)?, is_in_use: is_true(&rows, 1)?, confirmed }))
    }

    /// Waits for all open transactions, without a deadline. Returns the slot's LSN.
    pub fn create_slot(&mut self) -> Result<Lsn, Error> {
        let failover = if self.version >= VERSION_WITH_FAILOVER { ", failover => true" } else { "" };
        let name = escape_literal(&self.name);
        self.queries
            .ask(&format!("SELECT lsn FROM pg_create_logical_replication_slot({name}, 'pgoutput'{failover})"))?;
        field(&self.queries.rows(None)?, 0)
    }

    pub fn drop_slot(&mut self) -> Result<(), Error> {
        self.queries.query(&format!("SELECT pg_drop_replication_slot({})", escape_literal(&self.name))).map(drop)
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

    /// Returns the names of a table's columns, without the generated ones if `only_written`.
    pub fn columns(&mut self, table: u32, only_written: bool) -> Result<Vec<String>, Error> {
        let rows = self.queries.query(&format!(
            "SELECT attname FROM pg_attribute WHERE attrelid = {table} AND attnum > 0 AND NOT attisdropped
                AND (attgenerated = '' OR NOT {only_written}) ORDER BY attnum"
        ))?;
        Ok(rows.into_iter().flatten().collect())
    }

    /// Begins to check the publication. [`Self::publication`] must follow.
    pub fn ask_for_publication(&mut self, known: Option<&Publication>) -> Result<(), Error> {
        let (schema, table) = known.map_or(("", ""), |known| (&known.schema, &known.name));
        let arguments = [&self.name, schema, table].map(escape_literal).join(", ");
        self.queries.ask(&format!("EXECUTE publication({arguments})"))
    }

    /// Returns the values for the next position, or a stop if rows may have been omitted since `known`.
    pub fn publication(&mut self, known: Option<&Publication>) -> Result<Publication, Failure> {
        let (rows, name) = (self.queries.rows(Some(RESPONSE_WITHIN))?, &self.name);
        let create = format!("CREATE PUBLICATION {name} FOR TABLE outbox WITH (publish = 'insert')");
        let checked = match rows.len() {
            0 => Err(format!("the database has no publication {name}")),
            1 if is_true(&rows, 0)? && field::<u32>(&rows, 1).is_ok() => found(&rows)?.compared_with(known),
            _ => Err(format!("the publication {name} does not publish the inserts of exactly one table")),
        };
        checked.map_err(|cause| match known {
            Some(_) => {
                let gap = Stop::gap(cause);
                Failure::Stop(Stop { remedy: format!("Make sure that it publishes the table. {}", gap.remedy), ..gap })
            }
            None => Failure::stop(cause, format!("Give the table a publication of its own, as with `{create}`.")),
        })
    }
}

fn found(rows: &[Row]) -> Result<Found, Error> {
    let publication = Publication {
        entry: field(rows, 1)?,
        table: field(rows, 2)?,
        schema: field(rows, 3)?,
        name: field(rows, 4)?,
        xmin: field(rows, 5)?,
        owner: field(rows, 6)?,
    };
    let unpublished_child = Some(field::<String>(rows, 8)?).filter(|name| !name.is_empty());
    Ok(Found { publication, named: field(rows, 7).ok(), unpublished_child })
}
