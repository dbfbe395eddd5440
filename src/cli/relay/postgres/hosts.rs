//! Asks all listed hosts what they are: which is the primary, and which standbys have a copy of the slot.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use postgres_protocol::escape::escape_literal;

use super::connection::{Connection, Error, field, is_true};
use super::login::{self, Target};
use super::settings::Settings;
use crate::cli::output::counted;
use crate::cli::relay::failure::Failure;
use crate::types::relay::Cause;

const VERSION_MIN: u32 = 15_00_00;
/// Two addresses of one server give the same.
pub(super) const IDENTITY: &str = "extract(epoch FROM pg_catalog.pg_postmaster_start_time())";
const RISK: &str = "a failover would lose rows. docs/reference/relay-failover.md has the settings";

/// What a server says of itself.
pub(in crate::cli::relay) struct Facts {
    pub identity: String,
    pub(super) version: u32,
    pub(super) wal_level: String,
    /// The database's OID.
    pub(super) database: u32,
    is_standby: bool,
    is_read_only: bool,
    /// A primary's timeline, if there are several hosts to choose from.
    timeline: String,
    has_slot: bool,
    /// How many physical standbys follow it.
    standbys: usize,
}

/// A server with a connection to it.
pub(in crate::cli::relay) struct Primary {
    pub(super) queries: Connection,
    pub(super) target: Target,
    pub facts: Facts,
}

/// What the hosts have said.
pub(in crate::cli::relay) struct Survey {
    pub primary: Primary,
    /// A warning for each listed standby that lacks the slot.
    pub uncopied: Vec<String>,
    /// A warning if the primary has standbys that could not be asked.
    unlisted: Option<String>,
}

impl Survey {
    pub fn warnings(self) -> Vec<String> {
        self.uncopied.into_iter().chain(self.unlisted).collect()
    }
}

fn ask(settings: &Settings, target: &Target, name: &str, has_rivals: bool) -> Result<(Connection, Facts), Error> {
    let mut queries = login::open(settings, target, false)?;
    let timeline = if has_rivals { "left(pg_walfile_name(pg_current_wal_lsn()), 8)" } else { "''" };
    // Older versions lack some columns of a slot.
    let rows = queries.query(&format!(
        "SET search_path = pg_catalog; SET statement_timeout = 0;
        SELECT {IDENTITY}, current_setting('server_version_num'), current_setting('wal_level'), oid,
            pg_is_in_recovery(), current_setting('transaction_read_only')::bool,
            CASE WHEN NOT pg_is_in_recovery() THEN {timeline} END,
            EXISTS (SELECT FROM pg_replication_slots s, to_jsonb(s) j WHERE slot_name = {} AND NOT temporary
                AND j ->> 'wal_status' IS DISTINCT FROM 'lost' AND j ->> 'invalidation_reason' IS NULL),
            (SELECT count(*) FROM pg_stat_replication JOIN pg_stat_activity a USING (pid) WHERE a.datid IS NULL)
        FROM pg_database WHERE datname = current_database()",
        escape_literal(name)
    ))?;
    let facts = Facts {
        identity: field(&rows, 0)?,
        version: field(&rows, 1)?,
        wal_level: field(&rows, 2)?,
        database: field(&rows, 3)?,
        is_standby: is_true(&rows, 4)?,
        is_read_only: is_true(&rows, 5)?,
        timeline: field(&rows, 6)?,
        has_slot: is_true(&rows, 7)?,
        standbys: field(&rows, 8)?,
    };
    Ok((queries, facts))
}

/// Chooses among the primaries: a writable one, then the one that was promoted last, then the first in the list.
pub(in crate::cli::relay) fn survey(settings: &Settings, name: &str) -> Result<Survey, Failure> {
    let (targets, has_rivals) = (login::targets(settings), settings.host_count() > 1);
    let answers = std::thread::scope(|scope| {
        let asking = |target: Target| scope.spawn(move || (ask(settings, &target, name, has_rivals), target));
        let threads = Vec::from_iter(targets.into_iter().map(|target| target.map(asking)));
        Vec::from_iter(threads.into_iter().map(|it| it.map(|thread| thread.join().expect("asking does not panic"))))
    });
    let (mut primaries, mut standbys, mut uncopied, mut reasons) =
        (Vec::new(), BTreeSet::new(), Vec::new(), Vec::new());
    for answer in answers {
        match answer {
            Err(why) => reasons.push(why),
            Ok((Err(error), target)) => match Failure::from(error) {
                Failure::Passing(_, why) => reasons.push(format!("{why}, at {target}")),
                // Like libpq, the relay tries no further host after a refused login.
                refused if primaries.is_empty() => return Err(refused),
                _ => {}
            },
            Ok((Ok((_, facts)), target)) if facts.is_standby => {
                reasons.push(format!("PostgreSQL is a standby, at {target}"));
                if standbys.insert(facts.identity) && !facts.has_slot {
                    uncopied.push(format!("the standby {target} has no copy of the slot {name} now, so {RISK}"));
                }
            }
            Ok((Ok((queries, facts)), target)) => match login::unwanted(settings, false, facts.is_read_only) {
                Some(why) => reasons.push(format!("{why}, at {target}")),
                None => primaries.push(Primary { queries, target, facts }),
            },
        }
    }
    let primary = primaries.into_iter().min_by_key(|it| (it.facts.is_read_only, Reverse(it.facts.timeline.clone())));
    let primary = primary.ok_or_else(|| Failure::Passing(Cause::Postgres, reasons.join("; ")))?;
    if primary.facts.version < VERSION_MIN {
        let cause = format!("PostgreSQL has the version {}", primary.facts.version / 1_00_00);
        let remedy = "Upgrade it to 15 or later, or use the polling script table_relay.py.";
        return Err(Failure::stop(Cause::Postgres, cause, remedy));
    }
    let unlisted = primary.facts.standbys.checked_sub(standbys.len()).filter(|count| *count > 0).map(|count| {
        let others = counted(count, "replica");
        format!(
            "{others} of the primary may have no copy of the slot {name}; list all hosts to check. Without one, {RISK}"
        )
    });
    Ok(Survey { primary, uncopied, unlisted })
}
