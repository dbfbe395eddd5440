//! Looks up the positions that people type in a topic's partitions.

use crate::cli::client::{Client, EARLIEST, End, LATEST, offsets_until, refusal};
use crate::cli::output::warn;
pub use crate::types::position::{Position, Range};
pub(in crate::cli) use crate::types::position::{date, duration, time};

/// What a [`Position`] means in one partition.
#[derive(Clone, Copy, Debug)]
pub struct Found {
    /// It may lie outside the log, if the position was an offset.
    pub offset: i64,
    pub log_start: i64,
    pub log_end: i64,
}

impl Position {
    /// Parses a position.
    ///
    /// # Errors
    /// Lists the accepted forms.
    pub fn parse(typed: &str) -> Result<Self, String> {
        Self::parse_at(typed, super::now_ms())
    }

    /// Looks the position up in each of the partitions.
    ///
    /// # Errors
    /// If the broker refuses that for any of them.
    pub fn find(self, client: &mut Client, topic: &str, partitions: &[i32]) -> Result<Vec<Found>, String> {
        self.find_until(client, topic, partitions, End::HighWatermark)
    }

    /// Looks the position up in each of the partitions, for a reader that sees the log up to `end`.
    ///
    /// # Errors
    /// If the broker refuses that for any of the partitions.
    pub fn find_until(
        self,
        client: &mut Client,
        topic: &str,
        partitions: &[i32],
        end: End,
    ) -> Result<Vec<Found>, String> {
        let mut list = |of: i64| -> Result<Vec<i64>, String> {
            let named = |(offset, partition): (Result<i64, i16>, &i32)| {
                offset.map_err(|code| refusal(code, Some(&format!("{topic}-{partition}"))).unwrap_or_default())
            };
            offsets_until(client, topic, partitions, (of, end))?.into_iter().zip(partitions).map(named).collect()
        };
        let timed = if let Self::Time(time) = self { list(time)? } else { Vec::new() };
        // The log end is read last, because it keeps advancing.
        let (starts, ends) = (list(EARLIEST)?, list(LATEST)?);
        let found = starts.into_iter().zip(ends).enumerate().map(|(at, (log_start, log_end))| {
            let offset = match self {
                Self::AfterStart(count) => log_start.saturating_add(count).min(log_end),
                Self::BeforeEnd(count) => log_end.saturating_sub(count).max(log_start),
                Self::Offset(offset) => offset,
                Self::Time(_) if timed[at] < 0 => log_end,
                Self::Time(_) => timed[at].max(log_start),
            };
            Found { offset, log_start, log_end }
        });
        Ok(found.collect())
    }

    /// Warns of a time that looks like the output of `date +%s`.
    pub fn warn_of_seconds(self) {
        if let Self::Time(time @ 1_000_000_000..10_000_000_000) = self {
            warn(&format!("@{time} counts milliseconds, so it is {}; for seconds, write @{time}000", date(time)));
        }
    }
}

impl Range {
    /// Parses a position, rpk's `FROM:UNTIL` in which either may be left out, or kcat's `s@TIME` and `e@TIME`.
    ///
    /// # Errors
    /// Lists the accepted forms.
    pub fn parse(typed: &str) -> Result<Self, String> {
        Self::parse_at(typed, super::now_ms())
    }
}
