//! How far a relay has come. It is the metadata of a group offset, so it commits together with the records.
//!
//! The position is JSON with a version. It has the system identifier, the database's OID, the publication's state, and
//! the *anchor*: the commit LSN and time of the last relayed transaction. The offset's number is the anchor's time in
//! Unix seconds.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::publication::Publication;

/// The version of the stored form.
const VERSION: u32 = 1;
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
    /// In PostgreSQL's microseconds. None if `init` has chosen the LSN, so that no transaction need commit there.
    pub time: Option<i64>,
}

impl Anchor {
    pub fn unix_ms(self) -> Option<i64> {
        Some(self.time?.saturating_add(EPOCH_MICROS) / 1_000)
    }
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
    version: u32,
    pub database: Database,
    pub publication: Publication,
    pub anchor: Anchor,
}

impl Position {
    pub fn new(database: Database, publication: Publication, anchor: Anchor) -> Self {
        Self { version: VERSION, database, publication, anchor }
    }

    pub fn encode(&self) -> String {
        serde_json::to_string(self).expect("all keys are strings")
    }

    /// Returns None for another program's metadata, and for a later version's.
    pub fn decode(metadata: &str) -> Option<Self> {
        serde_json::from_str::<Self>(metadata).ok().filter(|position| position.version == VERSION)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STORED: &str = r#"{"version":1,"database":{"system":7456789012345678901,"oid":5},"publication":{"entry":16390,"table":16384,"schema":"public","name":"outbox","xmin":731,"owner":10},"anchor":{"lsn":4318771016,"time":852076800000000}}"#;

    #[test]
    fn a_stored_position_is_read_and_written_unchanged() {
        let position = Position::decode(STORED).unwrap();
        assert_eq!(position.anchor.lsn.to_string(), "1/16B3748");
        assert_eq!(position.anchor.unix_ms(), Some(1_798_761_600_000));
        assert_eq!(position.encode(), STORED);
    }

    #[test]
    fn the_positions_of_a_released_relay_are_read_and_written_unchanged() {
        let released = include_str!("../../log/tests/samples/dec80cab/positions-killed.txt");
        let positions = Vec::from_iter(released.lines().map(|line| Position::decode(line).unwrap()));
        assert!(positions.iter().map(Position::encode).eq(released.lines()));
        let [relayed, unused] = &positions[..] else { panic!("{positions:?}") };
        assert!(relayed.anchor.time.is_some() && unused.anchor.time.is_none());
        assert!(relayed.anchor.lsn > unused.anchor.lsn && relayed.database == unused.database);
        assert_eq!((&*relayed.publication.schema, &*relayed.publication.name), ("public", "outbox"));
    }

    #[test]
    fn other_metadata_is_no_position() {
        for metadata in ["", "7", &STORED.replace(r#""version":1"#, r#""version":2"#)] {
            assert_eq!(Position::decode(metadata), None);
        }
    }

    #[test]
    fn an_lsn_is_parsed_as_postgresql_prints_it() {
        assert_eq!(" 1/16b3748".parse(), Ok(Lsn(0x1_016B_3748)));
        for wrong in ["", "16B3748", "1/", "1/100000000", "x/1"] {
            assert!(wrong.parse::<Lsn>().is_err(), "{wrong}");
        }
    }
}
