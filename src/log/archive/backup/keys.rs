//! The keys of a backup's objects. They say enough to list what can be restored without reading an object.
//!
//! ```text
//! log/<first index of the folder>-<tenure>/<first>-<last>-<term>-<earliest ms>-<latest ms>-<confirmed>-<attempt>
//! bases/<index>-<attempt>-<term>-<entry ms>-<taken ms>-<bytes>-<tenure>
//! base-data/<index>-<attempt>-<tenure>/<block>
//! ```
//!
//! Indexes have 20 digits, so keys sort by index. The tenure and the attempt make every key unique, so no object is
//! ever overwritten, not even by a retry.

use crate::state::archive::Tenure;

pub(super) const LOG: &str = "log";
pub(super) const BASES: &str = "bases";
pub(super) const BASE_DATA: &str = "base-data";

/// A folder of consecutive log objects. Folders keep each listing short.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LogFolder {
    /// The first index of its first object.
    pub first: u64,
    pub tenure: Tenure,
}

impl LogFolder {
    /// Parses a name below `log/`.
    pub fn parse(name: &str) -> Option<Self> {
        let ([first], tenure) = numbers(name)?;
        Some(Self { first, tenure: Tenure::parse(tenure)? })
    }

    pub fn key(&self) -> String {
        format!("{LOG}/{:020}-{}", self.first, self.tenure)
    }
}

/// An object that holds consecutive entries. The order is that of the first index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LogKey {
    pub first: u64,
    pub last: u64,
    /// The term of the last entry.
    pub term: u64,
    /// The least and greatest time of its commands, or 0 if it has no command.
    pub earliest_ms: i64,
    pub latest_ms: i64,
    /// The store had acknowledged the entries before this index when the object was sent. If one of them is missing, it
    /// was lost later.
    pub confirmed: u64,
    pub attempt: u64,
    pub folder: LogFolder,
}

impl LogKey {
    /// Parses a whole key.
    pub fn parse(key: &str) -> Option<Self> {
        let (folder, name) = key.strip_prefix(LOG)?.strip_prefix('/')?.split_once('/')?;
        let ([first, last, term, earliest_ms, latest_ms, confirmed], attempt) = numbers(name)?;
        let (earliest_ms, latest_ms) = (earliest_ms.try_into().ok()?, latest_ms.try_into().ok()?);
        let (attempt, folder) = (attempt.parse().ok()?, LogFolder::parse(folder)?);
        (first <= last).then_some(Self { first, last, term, earliest_ms, latest_ms, confirmed, attempt, folder })
    }

    /// Parses the key of an object, or of a block of its bundle.
    pub fn owning(key: &str) -> Option<Self> {
        Self::parse(key.split_once(".data/").map_or(key, |(object, _)| object))
    }

    pub fn key(&self) -> String {
        let Self { first, last, term, earliest_ms, latest_ms, confirmed, attempt, folder } = self;
        format!("{}/{first:020}-{last:020}-{term}-{earliest_ms}-{latest_ms}-{confirmed}-{attempt}", folder.key())
    }

    /// Returns the key of the bundle that holds the entries if they are too large for one object.
    pub fn bundle_key(&self) -> String {
        format!("{}.data", self.key())
    }

    pub fn tenure(&self) -> Tenure {
        self.folder.tenure
    }
}

/// The bundle of a base.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct BaseId {
    /// The last entry of its checkpoint.
    pub index: u64,
    pub attempt: u64,
    pub tenure: Tenure,
}

impl BaseId {
    /// Parses a name below `base-data/`.
    pub fn parse(name: &str) -> Option<Self> {
        let ([index, attempt], tenure) = numbers(name)?;
        Some(Self { index, attempt, tenure: Tenure::parse(tenure)? })
    }

    pub fn key(&self) -> String {
        format!("{BASE_DATA}/{:020}-{}-{}", self.index, self.attempt, self.tenure)
    }
}

/// The descriptor of a complete base. The order is that of the index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct BaseKey {
    pub id: BaseId,
    /// The term of its last entry.
    pub term: u64,
    /// The time of its last command.
    pub entry_ms: i64,
    /// When its checkpoint was taken.
    pub taken_ms: i64,
    /// The length of its bundle.
    pub bytes: u64,
}

impl BaseKey {
    /// Parses a whole key.
    pub fn parse(key: &str) -> Option<Self> {
        let ([index, attempt, term, entry_ms, taken_ms, bytes], tenure) =
            numbers(key.strip_prefix(BASES)?.strip_prefix('/')?)?;
        let id = BaseId { index, attempt, tenure: Tenure::parse(tenure)? };
        Some(Self { id, term, entry_ms: entry_ms.try_into().ok()?, taken_ms: taken_ms.try_into().ok()?, bytes })
    }

    pub fn key(&self) -> String {
        let Self { id: BaseId { index, attempt, tenure }, term, entry_ms, taken_ms, bytes } = self;
        format!("{BASES}/{index:020}-{attempt}-{term}-{entry_ms}-{taken_ms}-{bytes}-{tenure}")
    }
}

/// Parses `N` numbers that are each followed by a hyphen, and returns them with the rest.
fn numbers<const N: usize>(mut text: &str) -> Option<([u64; N], &str)> {
    let mut numbers = [0; N];
    for number in &mut numbers {
        let (digits, rest) = text.split_once('-')?;
        // The bound leaves room for arithmetic on indexes and terms.
        (*number, text) = (digits.parse().ok().filter(|number| *number < 1 << 62)?, rest);
    }
    Some((numbers, text))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::LogIndex;

    #[test]
    fn backup_object_keys_round_trip_and_foreign_keys_are_rejected() {
        let tenure = Tenure { index: LogIndex(3), nonce: 0xab };
        let folder = LogFolder { first: 4, tenure };
        let log =
            LogKey { first: 7, last: 9, term: 2, earliest_ms: 10, latest_ms: 11, confirmed: 5, attempt: 1, folder };
        let base =
            BaseKey { id: BaseId { index: 6, attempt: 2, tenure }, term: 1, entry_ms: 8, taken_ms: 9, bytes: 70 };
        assert_eq!((LogKey::parse(&log.key()), BaseKey::parse(&base.key())), (Some(log), Some(base)));
        assert_eq!(BaseId::parse(base.id.key().strip_prefix("base-data/").unwrap()), Some(base.id));
        let block = format!("{}/0", log.bundle_key());
        assert_eq!((LogKey::parse(&block), LogKey::owning(&block)), (None, Some(log)));
        for other in ["log/.DS_Store", &format!("{}#1", log.key()), &LogKey { first: 10, ..log }.key()] {
            assert_eq!(LogKey::owning(other), None, "{other}");
        }
    }
}
