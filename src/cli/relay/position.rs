//! How far a relay has come. It is the metadata of a group offset, so it commits together with the records.
//!
//! The position is JSON with a version. It has the system identifier, the database's OID, the publication's state, and
//! the *anchor*: the commit LSN and time of the last relayed transaction. The offset's number is the anchor's time in
//! Unix seconds.
//!
//! Version 2 adds every member of [`Position`] that has a default. A relay of version 1 would ignore them, and so run
//! past a position that `init` has only begun.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::publication::Publication;
use crate::types::relay::{Report, State};

/// The version of the stored form.
const VERSION: u32 = 2;
/// PostgreSQL counts time from the year 2000.
const EPOCH_MICROS: i64 = 946_684_800_000_000;

/// A place in PostgreSQL's log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Lsn(pub u64);

impl fmt::Display for Lsn {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:X}/{:X}", self.0 >> 32, self.0 as u32)
    }
}

impl FromStr for Lsn {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let half = |text| u32::from_str_radix(text, 16).ok().map(u64::from);
        let both = text.trim().split_once('/').and_then(|(high, low)| Some(half(high)? << 32 | half(low)?));
        both.map(Self).ok_or("expected an LSN, such as 0/16B3748")
    }
}

/// The commit of the last relayed transaction. PostgreSQL must send that transaction again after every start.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Anchor {
    pub lsn: Lsn,
    /// In PostgreSQL's microseconds. None if no transaction need commit at the LSN.
    pub time: Option<i64>,
}

impl Anchor {
    /// Returns a place at which no transaction need commit.
    pub fn at(lsn: Lsn) -> Self {
        Self { lsn, time: None }
    }

    /// Returns whether a log that ends at `end` lacks it.
    pub fn is_beyond(self, end: Lsn) -> bool {
        end < self.lsn || (end == self.lsn && self.time.is_some())
    }

    pub fn unix_ms(self) -> Option<i64> {
        Some(self.time?.saturating_add(EPOCH_MICROS) / 1_000)
    }
}

/// The log from one promotion to the next. Two standbys can take the same id, so the first LSN belongs to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Timeline {
    pub id: u32,
    pub first: Lsn,
}

/// Tells one database from all others. A standby and a restored copy have the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Database {
    pub system: u64,
    pub oid: u32,
}

/// See the module.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Position {
    /// It comes first, so that the nodes see it.
    #[serde(default)]
    kept: bool,
    version: u32,
    pub database: Database,
    pub publication: Publication,
    pub anchor: Anchor,
    /// The last relayed transaction that had rows. All later ones were markers.
    #[serde(default)]
    pub last_row: Option<Anchor>,
    /// The last timelines that lead to the anchor.
    #[serde(default)]
    pub timelines: Vec<Timeline>,
    /// The bad rows of the transactions that commit up to here become dead letters.
    #[serde(default)]
    pub set_aside: Lsn,
    /// How many dead letters the relay has written. The nodes export it.
    #[serde(default)]
    pub dead_letters: u64,
    #[serde(default)]
    pub report: Report,
}

/// Why metadata is no position.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Unreadable {
    Foreign,
    Newer,
}

impl Position {
    pub fn new(database: Database, publication: Publication, anchor: Anchor) -> Self {
        let (kept, version) = (true, VERSION);
        let (last_row, timelines, set_aside, dead_letters, report) = Default::default();
        Self { kept, version, database, publication, anchor, last_row, timelines, set_aside, dead_letters, report }
    }

    pub fn is_begun(&self) -> bool {
        self.report.state == State::Begun
    }

    pub fn encode(&self) -> String {
        serde_json::to_string(self).expect("all keys are strings")
    }

    pub fn decode(metadata: &str) -> Result<Self, Unreadable> {
        #[derive(Deserialize)]
        struct Versioned {
            version: u32,
        }
        let read = || serde_json::from_str::<Self>(metadata).map_err(|_| Unreadable::Foreign);
        match serde_json::from_str::<Versioned>(metadata).map_or(0, |it| it.version) {
            0 => Err(Unreadable::Foreign),
            // It does not tell whether its anchor was a marker.
            1 => read().map(|old| Self { kept: true, version: VERSION, last_row: Some(old.anchor), ..old }),
            VERSION => read(),
            _ => Err(Unreadable::Newer),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::relay::KEPT;

    const STORED: &str = r#"{"kept":true,"version":2,"database":{"system":7456789012345678901,"oid":5},"publication":{"entry":16390,"table":16384,"schema":"public","name":"outbox","xmin":731,"is_plain":true,"later_names":[["public","events"]],"accepted_at":4318771020,"former":[[16000,true]]},"anchor":{"lsn":4318771016,"time":852076800000000},"last_row":{"lsn":4318770000,"time":852076700000000},"timelines":[{"id":1,"first":0},{"id":2,"first":4000}],"set_aside":4318771018,"dead_letters":3,"report":{"state":"stopped","cause":"bad_row","note":"why","retained_bytes":7,"at":1798761601}}"#;

    #[test]
    fn a_stored_position_is_read_and_written_unchanged() {
        let position = Position::decode(STORED).unwrap();
        assert_eq!(position.anchor.lsn.to_string(), "1/16B3748");
        assert_eq!(position.anchor.unix_ms(), Some(1_798_761_600_000));
        assert_eq!(position.encode(), STORED);
    }

    #[test]
    fn the_positions_of_a_released_relay_keep_their_values_and_gain_the_mark() {
        let released = include_str!("../../log/tests/samples/dec80cab/positions-killed.txt");
        let positions = Vec::from_iter(released.lines().map(|line| Position::decode(line).unwrap()));
        for (position, line) in positions.iter().zip(released.lines()) {
            let [old, new] =
                [line, &position.encode()].map(|it| serde_json::from_str::<serde_json::Value>(it).unwrap());
            let of_publication = ["entry", "table", "schema", "name", "xmin"].map(|it| format!("/publication/{it}"));
            for member in of_publication.iter().map(String::as_str).chain(["/database", "/anchor"]) {
                assert!(old.pointer(member).is_some() && old.pointer(member) == new.pointer(member), "{member}");
            }
            assert!(position.encode().starts_with(KEPT) && !position.is_begun());
            assert_eq!(position.last_row, Some(position.anchor));
        }
        let [relayed, unused] = &positions[..] else { panic!("{positions:?}") };
        assert!(relayed.anchor.time.is_some() && unused.anchor.time.is_none());
    }

    #[test]
    fn other_metadata_is_no_position() {
        for metadata in ["", "7", r#"{"version":1}"#] {
            assert_eq!(Position::decode(metadata), Err(Unreadable::Foreign));
        }
        assert_eq!(Position::decode(&STORED.replace(r#""version":2"#, r#""version":3"#)), Err(Unreadable::Newer));
    }

    #[test]
    fn an_lsn_is_parsed_as_postgresql_prints_it() {
        assert_eq!(" 1/16b3748".parse(), Ok(Lsn(0x1_016B_3748)));
        for wrong in ["", "16B3748", "1/", "1/100000000", "x/1"] {
            assert!(wrong.parse::<Lsn>().is_err(), "{wrong}");
        }
    }
}
