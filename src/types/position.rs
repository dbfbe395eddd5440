//! Positions in a partition as people write them: ends, offsets, dates and durations, and ranges of these.

use std::sync::LazyLock;
use std::time::Duration;

// It checks and converts dates from 1970 to 9999, which covers Kafka's timestamps.
use x509_cert::der::DateTime;

const EXPECTED: &str = "expected start, end, an offset, +N after the start, -N before the end, a date such as \
    2030-01-31 or 2030-01-31T08:00:00+01:00, @MILLISECONDS since 1970, or a time ago such as @-90m";

/// A position in a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Position {
    /// This many offsets after the log start.
    AfterStart(i64),
    /// This many offsets before the log end.
    BeforeEnd(i64),
    Offset(i64),
    /// The first record at or after this time, or else the log end.
    Time(i64),
}

/// Where reading begins, and before which position it ends.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Range {
    pub from: Option<Position>,
    pub until: Option<Position>,
}

impl Position {
    /// Parses a position. Durations count from `now_ms`. The error lists the accepted forms.
    pub(crate) fn parse_at(typed: &str, now_ms: i64) -> Result<Self, String> {
        position(typed.trim(), now_ms).ok_or_else(|| EXPECTED.to_owned())
    }
}

impl Range {
    /// Parses a position or a range. Durations count from `now_ms`. The error lists the accepted forms.
    pub(crate) fn parse_at(typed: &str, now_ms: i64) -> Result<Self, String> {
        range(typed.trim(), now_ms).ok_or_else(|| format!("{EXPECTED}; or FROM:UNTIL with two of these"))
    }
}

fn range(typed: &str, now: i64) -> Option<Range> {
    if let Some(until) = typed.strip_prefix("e@") {
        return Some(Range { from: None, until: Some(Position::Time(time(until, now)?)) });
    }
    let typed = if typed.starts_with("s@") { &typed[1..] } else { typed };
    if let Some(from) = position(typed, now) {
        return Some(Range { from: Some(from), until: None });
    }
    // Dates contain colons too, so each colon is tried.
    typed.match_indices(':').find_map(|(at, _)| {
        let (first, second) = (&typed[..at], &typed[at + 1..]);
        let from = if matches!(first, "" | "@") { None } else { Some(position(first, now)?) };
        // As in rpk, one @ covers both times, and a duration after a date counts from that date.
        let base = match from {
            Some(Position::Time(from)) if duration(first.trim_start_matches('@')).is_none() => from,
            _ => now,
        };
        let timed = time(second, base).filter(|_| first.starts_with('@')).map(Position::Time);
        let until = if second.is_empty() { None } else { Some(timed.or_else(|| position(second, base))?) };
        from.or(until).map(|_| Range { from, until })
    })
}

fn position(typed: &str, now: i64) -> Option<Position> {
    match (typed.to_ascii_lowercase().as_str(), typed.split_at_checked(1)) {
        ("earliest" | "start" | "beginning" | "oldest", _) => Some(Position::AfterStart(0)),
        ("latest" | "end" | "newest", _) => Some(Position::BeforeEnd(0)),
        (_, Some(("@", rest))) => time(rest, now).map(Position::Time),
        (_, Some(("+", rest))) => number(rest).map(Position::AfterStart),
        (_, Some(("-", rest))) => number(rest).map(Position::BeforeEnd),
        _ => number(typed).map(Position::Offset).or_else(|| parse_date(typed).map(Position::Time)),
    }
}

fn number(digits: &str) -> Option<i64> {
    digits.parse().ok().filter(|_| digits.bytes().all(|digit| digit.is_ascii_digit()))
}

/// Parses milliseconds since 1970, a date, or a duration from `base`.
pub(crate) fn time(typed: &str, base: i64) -> Option<i64> {
    number(typed).or_else(|| parse_date(typed)).or_else(|| Some(base.checked_add(duration(typed)?)?.max(0)))
}

/// Parses a duration such as `-1h30m` into milliseconds.
pub(crate) fn duration(typed: &str) -> Option<i64> {
    const UNITS: [(&str, i64); 5] = [("ms", 1), ("s", 1_000), ("m", 60_000), ("h", 3_600_000), ("d", 86_400_000)];
    let (sign, mut rest) = typed.strip_prefix('-').map_or((1, typed.trim_start_matches('+')), |rest| (-1, rest));
    let mut total = 0_i64;
    loop {
        let (digits, after) = rest.split_at(rest.find(|letter: char| !letter.is_ascii_digit())?);
        let (unit, ms) = UNITS.iter().find(|(unit, _)| after.starts_with(unit))?;
        total = total.checked_add(number(digits)?.checked_mul(*ms)?)?;
        rest = &after[unit.len()..];
        if rest.is_empty() {
            return Some(sign * total);
        }
    }
}

/// Parses RFC 3339 into milliseconds since 1970. The seconds, the time of day and the zone (UTC) may be left out.
fn parse_date(typed: &str) -> Option<i64> {
    const PATTERN: &str = concat!(
        r"^(\d{4})-(\d\d)-(\d\d)(?:[Tt ](\d\d):(\d\d)(?::(\d\d)(?:[.,](\d+))?)?",
        r" ?(?:[Zz]|UTC|([+-])([01]\d|2[0-3])(?::?([0-5]\d))?)?)?$"
    );
    static DATE: LazyLock<regex::Regex> = LazyLock::new(|| regex::Regex::new(PATTERN).expect("the pattern is valid"));
    let parts = DATE.captures(typed)?;
    let part = |at: usize| parts.get(at).map_or(Some(0), |part| part.as_str().parse::<u8>().ok());
    let date = DateTime::new(parts[1].parse().ok()?, part(2)?, part(3)?, part(4)?, part(5)?, part(6)?).ok()?;
    let ms = parts.get(7).map_or(Some(0), |fraction| number(&format!("{:0<3.3}", fraction.as_str())))?;
    let zone_ms = (i64::from(part(9)?) * 60 + i64::from(part(10)?)) * 60_000;
    let zone_ms = if parts.get(8).is_some_and(|sign| sign.as_str() == "-") { -zone_ms } else { zone_ms };
    Some((i64::try_from(date.unix_duration().as_millis()).ok()? + ms - zone_ms).max(0))
}

/// Formats milliseconds since 1970 as RFC 3339 in UTC. A time outside the years 1970 to 9999 stays a number.
pub(crate) fn date(ms: i64) -> String {
    let seconds = u64::try_from(ms).ok().map(|ms| Duration::from_secs(ms / 1_000));
    match seconds.and_then(|seconds| DateTime::from_unix_duration(seconds).ok()) {
        Some(date) => format!("{}.{:03}Z", date.to_string().trim_end_matches('Z'), ms % 1_000),
        None => ms.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::Position::{AfterStart, BeforeEnd, Offset, Time};
    use super::*;

    /// 2023-11-14T22:13:20Z.
    const THEN: i64 = 1_700_000_000_000;
    const NOW: i64 = 1_800_000_000_000;

    #[test]
    fn cli_offsets_and_ranges_accept_rpk_and_kcat_syntax() {
        for (typed, from, until) in [
            ("earliest", Some(AfterStart(0)), None),
            ("latest", Some(BeforeEnd(0)), None),
            ("7", Some(Offset(7)), None),
            ("-7", Some(BeforeEnd(7)), None),
            ("+7:", Some(AfterStart(7)), None),
            ("2:5", Some(Offset(2)), Some(Offset(5))),
            (":end", None, Some(BeforeEnd(0))),
            ("s@1700000000000", Some(Time(THEN)), None),
            ("e@12", None, Some(Time(12))),
            ("@:12", None, Some(Time(12))),
            ("2023-11-14 23:13:20.5+01:00", Some(Time(THEN + 500)), None),
            ("@2023-11-14T17:13-0500:end", Some(Time(THEN - 20_000)), Some(BeforeEnd(0))),
            ("@2023-11-14T22:13:20Z:1m30s", Some(Time(THEN)), Some(Time(THEN + 90_000))),
            ("2023-11-14:2023-11-15", Some(Time(THEN - 80_000_000)), Some(Time(THEN + 6_400_000))),
            ("@-2h:-1h", Some(Time(NOW - 7_200_000)), Some(Time(NOW - 3_600_000))),
        ] {
            assert_eq!(range(typed, NOW), Some(Range { from, until }), "{typed}");
        }
        for typed in
            ["", ":", "@", "now", "@x", "--1", "1:2:3", "2023-02-29", "01/02/2024", "@-1y", "é", "@9999999999999d"]
        {
            assert_eq!(range(typed, NOW), None, "{typed}");
        }
    }

    #[test]
    fn the_cli_prints_a_timestamp_as_a_date_unless_it_is_unset() {
        assert_eq!([date(THEN + 7), date(-1)], ["2023-11-14T22:13:20.007Z", "-1"]);
    }
}
