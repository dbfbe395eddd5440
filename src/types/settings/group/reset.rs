//! The values of `share.auto.offset.reset`.

use crate::types::settings::units;

const BY_DURATION: &str = "by_duration:";

/// Where a new queue starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OffsetReset {
    Earliest,
    Latest,
    /// At the first record that is at most this many milliseconds old.
    ByDuration(i64),
}

impl OffsetReset {
    /// Parses a stored value.
    pub(super) fn parse(value: &str) -> Option<Self> {
        match value {
            "earliest" => Some(Self::Earliest),
            "latest" => Some(Self::Latest),
            _ => duration_ms(value.strip_prefix(BY_DURATION)?).map(Self::ByDuration),
        }
    }

    /// Returns the value to store, which is in Kafka's form. Letter case and units such as `7d` are forgiven.
    pub(super) fn read(value: &str) -> Option<String> {
        let stored = match value.split_once(':') {
            None => value.to_ascii_lowercase(),
            Some((word, time)) => {
                let with_unit = units::number("ms", time).filter(|_| time.ends_with(char::is_alphabetic));
                let in_seconds = |ms: i64| format!("PT{}S", ms as f64 / 1_000.0);
                let time = with_unit.map_or_else(|| time.trim().to_ascii_uppercase(), in_seconds);
                format!("{}:{time}", word.to_ascii_lowercase())
            }
        };
        Self::parse(&stored).map(|_| stored)
    }
}

/// Parses `PnDTnHnMn.nS`, the part of ISO 8601 that Java's `Duration` takes. No number may be negative.
fn duration_ms(text: &str) -> Option<i64> {
    let text = text.strip_prefix('P').filter(|rest| !rest.is_empty() && !rest.ends_with('T'))?;
    let (mut date, mut time) = text.split_once('T').unwrap_or((text, ""));
    let parts = [
        take_ms(&mut date, 'D', 86_400_000)?,
        take_ms(&mut time, 'H', 3_600_000)?,
        take_ms(&mut time, 'M', 60_000)?,
        take_ms(&mut time, 'S', 1_000)?,
    ];
    parts.into_iter().try_fold(0, i64::checked_add).filter(|_| date.is_empty() && time.is_empty())
}

/// Removes a leading number with this unit, if there is one. Only seconds may have a fraction.
fn take_ms(text: &mut &str, unit: char, unit_ms: i64) -> Option<i64> {
    let Some((number, rest)) = text.split_once(unit) else { return Some(0) };
    *text = rest;
    let (whole, fraction) = number.split_once(['.', ',']).filter(|_| unit == 'S').unwrap_or((number, ""));
    if !whole.bytes().chain(fraction.bytes()).all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let fraction_ms: i64 = fraction.bytes().zip([100, 10, 1]).map(|(digit, ms)| i64::from(digit - b'0') * ms).sum();
    whole.parse::<i64>().ok()?.checked_mul(unit_ms)?.checked_add(fraction_ms)
}
