//! The modifiers of a format string that have a layout of their own: `go[…]`, `strftime[…]` and `unpack[…]`.

use std::fmt::Write;

use chrono::DateTime;

/// The parts of Go's reference time, each with its escape in strftime. A part precedes those that it begins with.
const GO_PARTS: &str = "January=%B Jan=%b Monday=%A Mon=%a MST=UTC 2006=%Y 002=%j 01=%m 02=%d _2=%e 03=%I 04=%M 05=%S \
    06=%y 15=%H PM=%p pm=%P Z07:00=Z Z0700=Z Z07=Z -07:00=+00:00 -0700=+0000 -07=+00 .000000000=%.9f .000000=%.6f \
    .000=%.3f .999999999=%.f .999999=%.f .999=%.f 1=%-m 2=%-d 3=%-I 4=%-M 5=%-S %=%%";

/// Returns what follows `name` between any number of brackets, braces or number signs.
fn enclosed<'a>(modifier: &'a str, name: &str) -> Option<&'a str> {
    let rest = modifier.strip_prefix(name)?;
    let pairs = [("[", "]"), ("{", "}"), ("(", ")"), ("#", "#")];
    let (open, close) = pairs.into_iter().find(|pair| rest.starts_with(pair.0))?;
    let inside = rest.trim_start_matches(open);
    inside.strip_suffix(close.repeat(rest.len() - inside.len()).as_str())
}

/// A layout of strftime for times in UTC.
#[derive(Clone, Debug)]
pub struct Calendar(String);

impl Calendar {
    pub fn parse(modifier: &str) -> Option<Self> {
        let layout = enclosed(modifier, "strftime").map(str::to_owned).or(enclosed(modifier, "go").map(from_go))?;
        Some(Self(layout)).filter(|calendar| calendar.format(0).is_some())
    }

    fn format(&self, ms: i64) -> Option<String> {
        // Go prints this fraction without the zeros at its end.
        let fraction = format!(".{:03}", ms.rem_euclid(1_000));
        let layout = self.0.replace("%.f", fraction.trim_end_matches(['0', '.']));
        let mut text = String::new();
        write!(text, "{}", DateTime::from_timestamp_millis(ms)?.format(&layout)).ok()?;
        Some(text)
    }

    pub fn write(&self, ms: i64, out: &mut Vec<u8>) {
        out.extend(self.format(ms).unwrap_or_else(|| ms.to_string()).bytes());
    }
}

fn from_go(mut rest: &str) -> String {
    let mut layout = String::new();
    while let Some(first) = rest.chars().next() {
        let known = GO_PARTS.split(' ').filter_map(|pair| pair.split_once('=')).find(|pair| rest.starts_with(pair.0));
        let letter = &rest[..first.len_utf8()];
        let (part, escape) = known.unwrap_or((letter, letter));
        layout.push_str(escape);
        rest = &rest[part.len()..];
    }
    layout
}

/// The numbers and characters in a key or value, in the letters of Python's `struct`.
#[derive(Clone, Debug)]
pub struct Unpacking(String);

impl Unpacking {
    pub fn parse(modifier: &str) -> Option<Self> {
        let layout = enclosed(modifier, "unpack")?;
        layout.chars().all(|letter| "x<>bBhHiIqQc.s$".contains(letter)).then(|| Self(layout.to_owned()))
    }

    pub fn write(&self, mut rest: &[u8], out: &mut Vec<u8>) {
        let mut is_big_endian = false;
        for letter in self.0.chars() {
            let size = match letter.to_ascii_lowercase() {
                '<' | '>' | '$' | 'x' => 0,
                'h' => 2,
                'i' => 4,
                'q' => 8,
                's' => rest.len(),
                _ => 1,
            };
            let Some((bytes, after)) = rest.split_at_checked(size) else {
                return out.extend(format!("%!{letter}(too few bytes)").bytes());
            };
            rest = after;
            match letter {
                '<' | '>' => is_big_endian = letter == '>',
                '$' if !rest.is_empty() => out.extend(b"%!$(too many bytes)"),
                '$' | 'x' | 'c' | '.' | 's' => out.extend_from_slice(bytes),
                'B' | 'H' | 'I' | 'Q' => out.extend(unsigned(bytes, is_big_endian).to_string().bytes()),
                _ => {
                    let unused = 64 - 8 * size;
                    let signed = (unsigned(bytes, is_big_endian) << unused).cast_signed() >> unused;
                    out.extend(signed.to_string().bytes());
                }
            }
        }
    }
}

/// Reads at most eight bytes as a number.
pub(super) fn unsigned(bytes: &[u8], is_big_endian: bool) -> u64 {
    let append = |number: u64, byte: &u8| (number << 8) | u64::from(*byte);
    if is_big_endian { bytes.iter().fold(0, append) } else { bytes.iter().rev().fold(0, append) }
}
