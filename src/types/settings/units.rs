//! Parses whole numbers as people write them: with a unit of time or size, a fraction, or digit separators.

const SECOND: i128 = 1_000;
const MINUTE: i128 = 60 * SECOND;
const HOUR: i128 = 60 * MINUTE;

/// Units of time, in milliseconds.
const TIMES: &[(&str, i128)] = &[
    ("ms millis millisecond milliseconds", 1),
    ("s sec secs second seconds", SECOND),
    ("m min mins minute minutes", MINUTE),
    ("h hr hrs hour hours", HOUR),
    ("d day days", 24 * HOUR),
    ("w week weeks", 7 * 24 * HOUR),
];

/// Units of size, in bytes. A single letter is a power of 1,024, as for the JVM and for Redpanda's `--memory`.
const SIZES: &[(&str, i128)] = &[
    ("b byte bytes", 1),
    ("kb", 1_000),
    ("mb", 1_000_000),
    ("gb", 1_000_000_000),
    ("tb", 1_000_000_000_000),
    ("k ki kib", 1 << 10),
    ("m mi mib", 1 << 20),
    ("g gi gib", 1 << 30),
    ("t ti tib", 1 << 40),
];

/// Returns the units that a setting takes, and the size of its own unit. Both follow from its name.
fn units_of(name: &str) -> (&'static [(&'static str, i128)], i128) {
    match name.rsplit(['.', '_']).next().unwrap_or_default() {
        "ms" => (TIMES, 1),
        "sec" | "seconds" if !name.contains("bytes") => (TIMES, SECOND),
        "minutes" => (TIMES, MINUTE),
        "hours" => (TIMES, HOUR),
        _ if name.contains("bytes") => (SIZES, 1),
        _ => (&[], 1),
    }
}

/// Parses the value of the setting `name`. Returns `None` unless it is a whole number in the setting's own unit.
pub(crate) fn number(name: &str, text: &str) -> Option<i64> {
    // A capital M may mean months.
    if units_of(name).0 == TIMES && text.trim_end().ends_with('M') {
        return None;
    }
    let text = text.trim().replace('_', "").to_ascii_lowercase();
    // YAML's other ways to write a number.
    for (prefix, radix) in [("0x", 16), ("0o", 8)] {
        if let Some(digits) = text.strip_prefix(prefix) {
            return i64::from_str_radix(digits, radix).ok();
        }
    }
    let (digits, unit) = text.split_at(text.find(|letter: char| letter.is_ascii_alphabetic()).unwrap_or(text.len()));
    let (whole, fraction) = digits.trim_end().split_once('.').unwrap_or((digits.trim_end(), ""));
    let (units, own) = units_of(name);
    let factor = match unit {
        // Without a unit, `1.000` may mean a thousand.
        "" if digits.contains('.') => return None,
        "" => own,
        _ => units.iter().find(|(names, _)| names.split(' ').any(|known| known == unit))?.1,
    };
    let scaled = format!("{whole}{fraction}").parse::<i128>().ok()?.checked_mul(factor)?;
    let divisor = 10_i128.checked_pow(u32::try_from(fraction.len()).ok()?)?.checked_mul(own)?;
    i64::try_from(scaled / divisor).ok().filter(|_| scaled % divisor == 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn units_are_converted_to_the_unit_of_the_setting() {
        for (name, text, expected) in [
            ("retention.ms", "1h", 3_600_000),
            ("retention.ms", " 1.5 Days ", 129_600_000),
            ("retention.ms", "-1", -1),
            ("retention.ms", "6m", 360_000),
            ("segment.bytes", "0x100", 256),
            ("retention.ms", "9223372036854775807", i64::MAX),
            ("log.retention.hours", "7d", 168),
            ("offsets.retention.minutes", "90", 90),
            ("retention.bytes", "10GB", 10_000_000_000),
            ("segment.bytes", "16 MiB", 16 << 20),
            ("katomic.recovery.bytes.per.second", "1M", 1 << 20),
            ("num.partitions", "1_000", 1_000),
        ] {
            assert_eq!(number(name, text), Some(expected), "{name}={text}");
        }
    }

    #[test]
    fn setting_values_with_ambiguous_numbers_or_wrong_units_are_refused() {
        for (name, text) in [
            ("retention.ms", "1GB"),
            ("retention.ms", "6M"),
            ("log.retention.minutes", "6 M "),
            ("retention.ms", "1.000"),
            ("retention.ms", "1,000"),
            ("retention.ms", "h"),
            ("retention.ms", ""),
            ("retention.ms", "1 2"),
            ("retention.ms", "999999999999w"),
            ("log.retention.hours", "90m"),
            ("retention.bytes", "1h"),
            ("num.partitions", "3k"),
        ] {
            assert_eq!(number(name, text), None, "{name}={text}");
        }
    }
}
