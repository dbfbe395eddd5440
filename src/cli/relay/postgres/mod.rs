//! The relay's side of PostgreSQL: one connection for the replication stream, and one for queries.
//!
//! [`hosts`] chooses the server. The statements about its log and slot are in [`log`], those about the table in
//! [`catalog`], and those that read the table's rows in [`snapshot`].

pub(super) mod catalog;
pub(super) mod connection;
pub(super) mod hosts;
pub(super) mod log;
mod login;
pub(super) mod pgoutput;
pub(super) mod settings;
pub(super) mod snapshot;

use std::sync::Arc;

use super::failure::Failure;
use super::history::History;
use super::position::Database;
use crate::types::relay::Cause;
use connection::{Connection, Error, RESPONSE_WITHIN, field};
use hosts::{IDENTITY, Primary};
use login::Target;
use settings::Settings;

/// From this version on, a standby can keep a copy of a slot, and a transaction can have a timeout.
const VERSION_17: u32 = 17_00_00;

/// They replace whatever the role or the database has set. Keepalives end the session of a vanished relay, and so free
/// its lock.
const SESSION: &str = "SET search_path = pg_catalog; SET statement_timeout = 0; SET lock_timeout = 0; \
                       SET idle_session_timeout = 0; SET idle_in_transaction_session_timeout = 0; \
                       SET client_min_messages = warning; SET tcp_keepalives_idle = 30; \
                       SET tcp_keepalives_interval = 10; SET tcp_keepalives_count = 3";
/// The timeout makes the server release the slot of a relay that has vanished. The others decide a value's text.
const STREAM: &str = "SET wal_sender_timeout = '60s'; SET bytea_output = hex; SET DateStyle = ISO; \
                      SET IntervalStyle = postgres; SET extra_float_digits = 1";

/// The two connections of one relay to a primary.
pub(super) struct Postgres {
    queries: Connection,
    pub stream: Connection,
    /// It has only the characters that a slot's name may have.
    name: String,
    settings: Arc<Settings>,
    target: Target,
    version: u32,
    /// Tells this server from the others.
    pub identity: String,
    pub database: Database,
    pub history: History,
}

fn session(version: u32) -> String {
    format!("{SESSION}{}", if version >= VERSION_17 { "; SET transaction_timeout = 0" } else { "" })
}

fn open_stream(settings: &Settings, target: &Target, version: u32, identity: &str) -> Result<Connection, Error> {
    let mut stream = login::open(settings, target, true)?;
    let reached = stream.query(&format!("{}; {STREAM}; SELECT {IDENTITY}", session(version)))?;
    let is_same = field::<String>(&reached, 0)? == identity;
    is_same.then_some(stream).ok_or_else(|| Error::Other("two connections have reached different servers".to_owned()))
}

fn history(stream: &mut Connection, timeline: u32) -> Result<History, Error> {
    let file = match (timeline > 1).then(|| stream.query(&format!("TIMELINE_HISTORY {timeline}"))) {
        None => String::new(),
        Some(Ok(rows)) => field(&rows, 1)?,
        // A restore may have left the file out. The anchor then still shows another history.
        Some(Err(Error::Server { .. })) => stream.rows(Some(RESPONSE_WITHIN)).map(|_| String::new())?,
        Some(Err(error)) => return Err(error),
    };
    Ok(History::parse(timeline, &file))
}

impl Postgres {
    /// Connects to the primary.
    pub fn connect(settings: &Arc<Settings>, name: &str) -> Result<Self, Failure> {
        let Primary { mut queries, target, facts } = hosts::survey(settings, name)?.primary;
        let (version, identity) = (facts.version, facts.identity);
        if facts.wal_level != "logical" {
            let remedy = "Run `ALTER SYSTEM SET wal_level = logical`, and restart PostgreSQL. A managed service has a \
                          setting for logical replication.";
            return Err(Failure::stop(
                Cause::Postgres,
                format!("PostgreSQL has wal_level={}", facts.wal_level),
                remedy,
            ));
        }
        let mut stream = open_stream(settings, &target, version, &identity)?;
        let system = stream.query("IDENTIFY_SYSTEM")?;
        let database = Database { system: field(&system, 0)?, oid: facts.database };
        let history = history(&mut stream, field(&system, 1)?)?;
        queries.query(&format!("{}; {}", session(version), catalog::PREPARE))?;
        let (name, settings) = (name.to_owned(), settings.clone());
        Ok(Self { queries, stream, name, settings, target, version, identity, database, history })
    }

    /// Replaces the connection for the stream, which frees the slot soon.
    pub fn end_stream(&mut self) -> Result<(), Error> {
        open_stream(&self.settings, &self.target, self.version, &self.identity).map(|fresh| self.stream = fresh)
    }
}
