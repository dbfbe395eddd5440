//! Writes Avro's logical types. A value outside the range of one is written as its underlying type.

use chrono::{DateTime, Datelike, NaiveDateTime};
use num_bigint::{BigInt, Sign};

use super::input::Input;
use super::output::Output;
use crate::schemas::avro::Logical;

/// Over 300 digits. The time to print a number grows with the square of its size.
const MAX_DECIMAL_BYTES: usize = 128;
/// A decimal with more places is written with an exponent.
const MAX_PLACES: usize = 100;
const DAY_SECONDS: i64 = 86_400;

pub(super) fn integer(value: i64, logical: Option<Logical>, out: &mut Output) {
    if logical.and_then(|logical| logical_integer(value, logical, out)).is_none() {
        out.plain(value);
    }
}

pub(super) fn bytes(value: &[u8], logical: Option<Logical>, out: &mut Output) {
    if !out.is_cut && logical.and_then(|logical| logical_bytes(value, logical, out)).is_none() {
        out.latin1(value);
    }
}

/// Returns a time in the years 1 to 9999. Its debug form is ISO 8601, with 0, 3, 6 or 9 decimal places.
pub(super) fn date_time(seconds: i64, nanos: i64) -> Option<NaiveDateTime> {
    let nanos = u32::try_from(nanos).ok().filter(|nanos| *nanos < 1_000_000_000)?;
    Some(DateTime::from_timestamp(seconds, nanos)?.naive_utc()).filter(|time| (1..=9999).contains(&time.year()))
}

fn logical_integer(value: i64, logical: Logical, out: &mut Output) -> Option<()> {
    let unit = |places| 10_i64.pow(places);
    let time = |places| date_time(value.div_euclid(unit(places)), value.rem_euclid(unit(places)) * unit(9 - places));
    match logical {
        Logical::Date => out.quoted(date_time(value.checked_mul(DAY_SECONDS)?, 0)?.date()),
        Logical::Time(places) if (0..DAY_SECONDS * unit(places)).contains(&value) => out.quoted(time(places)?.time()),
        Logical::Timestamp(places) => out.quoted(format_args!("{:?}Z", time(places)?)),
        Logical::LocalTimestamp(places) => out.quoted(format_args!("{:?}", time(places)?)),
        _ => return None,
    }
    Some(())
}

fn logical_bytes(value: &[u8], logical: Logical, out: &mut Output) -> Option<()> {
    match logical {
        Logical::Decimal { scale } => decimal(value, scale.into(), out)?,
        Logical::BigDecimal => {
            let mut input = Input(value);
            let (unscaled, scale) = (input.sized().ok()?, input.signed().ok()?);
            input.end().ok()?;
            decimal(unscaled, scale, out)?;
        }
        Logical::Uuid => out.quoted(uuid::Uuid::from_slice(value).ok()?),
        Logical::Duration => {
            let (&[months, days, millis], []) = value.as_chunks() else { return None };
            let [months, days, millis] = [months, days, millis].map(u32::from_le_bytes);
            out.plain(format_args!(r#"{{"months":{months},"days":{days},"milliseconds":{millis}}}"#));
        }
        _ => return None,
    }
    Some(())
}

fn decimal(unscaled: &[u8], scale: i64, out: &mut Output) -> Option<()> {
    let unscaled = (unscaled.len() <= MAX_DECIMAL_BYTES).then(|| BigInt::from_signed_bytes_be(unscaled))?;
    match usize::try_from(scale) {
        Ok(0) => out.plain(unscaled),
        Ok(places @ ..=MAX_PLACES) => {
            let digits = format!("{:01$}", unscaled.magnitude(), places + 1);
            let (whole, fraction) = digits.split_at(digits.len() - places);
            let sign = if unscaled.sign() == Sign::Minus { "-" } else { "" };
            out.plain(format_args!("{sign}{whole}.{fraction}"));
        }
        _ => out.plain(format_args!("{unscaled}e{}", -i128::from(scale))),
    }
    Some(())
}
