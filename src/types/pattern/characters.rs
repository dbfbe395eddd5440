//! Sets of characters, and the sets that RE2J has names for.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use super::Alphabet;
use crate::types::trees::CollectTree;

pub(super) const CODE_POINT_MAX: u32 = char::MAX as u32;

/// RE2J folds the case of no character above this one.
const FOLDED_MAX: char = '\u{1044f}';

/// The classes of `\p`, by name. RE2J's are those of Unicode 6.0, whereas the `regex` crate follows the latest version.
static UNICODE_CLASSES: LazyLock<BTreeMap<&str, Characters>> = LazyLock::new(|| {
    let code_point = |hex| u32::from_str_radix(hex, 16).expect("the table is generated");
    let range = |text: &'static str| {
        let (first, last) = text.split_once('-').unwrap_or((text, text));
        (code_point(first), code_point(last))
    };
    let lines = include_str!("unicode_classes.txt").lines().filter(|line| !line.starts_with('#'));
    let classes = lines.filter_map(|line| line.split_once(' '));
    classes.map(|(name, ranges)| (name, ranges.split(' ').map(range).collect())).collect_tree()
});

/// Every pair of characters that differ only in case, in both orders, sorted.
static CASE_PAIRS: LazyLock<Vec<(u32, u32)>> = LazyLock::new(|| {
    fn single(mut mapped: impl ExactSizeIterator<Item = char>) -> Option<char> {
        if mapped.len() == 1 { mapped.next() } else { None }
    }
    let mut by_lower_case: BTreeMap<char, Vec<u32>> = BTreeMap::new();
    // The upper case of the dotless i is `I`, but Unicode's case folding keeps them apart.
    for letter in ('A'..=FOLDED_MAX).filter(|letter| *letter != 'ı') {
        let upper = single(letter.to_uppercase()).unwrap_or(letter);
        if let Some(lower) = single(upper.to_lowercase()).filter(|lower| *lower != letter) {
            by_lower_case.entry(lower).or_insert_with(|| vec![lower.into()]).push(letter.into());
        }
    }
    let mut pairs = Vec::new();
    for cases in by_lower_case.values() {
        for one in cases {
            pairs.extend(cases.iter().filter(|other| *other != one).map(|other| (*one, *other)));
        }
    }
    pairs.sort_unstable();
    pairs
});

/// A set of code points, as inclusive ranges that are sorted and do not touch.
#[derive(Clone, Debug)]
pub(super) struct Characters(Vec<(u32, u32)>);

impl FromIterator<(u32, u32)> for Characters {
    fn from_iter<I: IntoIterator<Item = (u32, u32)>>(ranges: I) -> Self {
        let mut ranges: Vec<_> = ranges.into_iter().collect();
        ranges.sort_unstable();
        ranges.dedup_by(|next, kept| {
            let touches = next.0 <= kept.1 + 1;
            if touches {
                kept.1 = kept.1.max(next.1);
            }
            touches
        });
        Self(ranges)
    }
}

impl Characters {
    pub(super) fn range(first: u32, last: u32) -> Self {
        Self(vec![(first, last)])
    }

    /// Returns the set of `\d`, `\s` or `\w`, by its letter.
    pub(super) fn perl(letter: char) -> Option<Self> {
        match letter {
            'd' => Self::posix("digit"),
            'w' => Self::posix("word"),
            // Unlike `[:space:]`, it has no vertical tab.
            's' => Some(Self::ascii(u8::is_ascii_whitespace)),
            _ => None,
        }
    }

    /// Returns the set of `[:name:]`.
    pub(super) fn posix(name: &str) -> Option<Self> {
        Some(Self::ascii(match name {
            "alnum" => u8::is_ascii_alphanumeric,
            "alpha" => u8::is_ascii_alphabetic,
            "ascii" => u8::is_ascii,
            "blank" => |byte| b" \t".contains(byte),
            "cntrl" => u8::is_ascii_control,
            "digit" => u8::is_ascii_digit,
            "graph" => u8::is_ascii_graphic,
            "lower" => u8::is_ascii_lowercase,
            "print" => |byte| !byte.is_ascii_control(),
            "punct" => u8::is_ascii_punctuation,
            "space" => |byte| byte.is_ascii_whitespace() || *byte == 0x0b,
            "upper" => u8::is_ascii_uppercase,
            "word" => |byte| byte.is_ascii_alphanumeric() || *byte == b'_',
            "xdigit" => u8::is_ascii_hexdigit,
            _ => return None,
        }))
    }

    /// Returns the set of `\p{name}`.
    pub(super) fn unicode(name: &str) -> Option<Self> {
        if name == "Any" { Some(Self::range(0, CODE_POINT_MAX)) } else { UNICODE_CLASSES.get(name).cloned() }
    }

    fn ascii(is_member: fn(&u8) -> bool) -> Self {
        (0..0x80).filter(is_member).map(|byte| (byte.into(), byte.into())).collect()
    }

    pub(super) fn ranges(&self) -> &[(u32, u32)] {
        &self.0
    }

    /// Returns the other cases of the set's characters.
    pub(super) fn other_cases(&self) -> impl Iterator<Item = (u32, u32)> {
        let pairs = self.0.iter().flat_map(|&(first, last)| {
            let from = CASE_PAIRS.partition_point(|pair| pair.0 < first);
            CASE_PAIRS[from..].iter().take_while(move |pair| pair.0 <= last)
        });
        pairs.map(|pair| (pair.1, pair.1))
    }

    pub(super) fn complement(&self) -> Self {
        let starts = std::iter::once(0).chain(self.0.iter().map(|range| range.1 + 1));
        let ends = self.0.iter().map(|range| range.0).chain([CODE_POINT_MAX + 1]);
        Self(starts.zip(ends).filter(|(start, end)| start < end).map(|(start, end)| (start, end - 1)).collect())
    }

    /// Writes the set in the `regex` crate's syntax, without the code points that no text of `alphabet` has.
    pub(super) fn write(&self, alphabet: Alphabet, out: &mut String) {
        let possible: &[(u32, u32)] = match alphabet {
            Alphabet::Ascii => &[(0, 0x7f)],
            Alphabet::Unicode => &[(0, 0xd7ff), (0xe000, CODE_POINT_MAX)],
        };
        let clipped = self.0.iter().flat_map(|own| possible.iter().map(|it| (own.0.max(it.0), own.1.min(it.1))));
        let ranges: Vec<_> = clipped.filter(|(first, last)| first <= last).collect();
        match ranges[..] {
            // An intersection is the only way to write the empty class.
            [] => out.push_str("[a&&b]"),
            [(first, last)] if first == last => out.push_str(&format!(r"\x{{{first:x}}}")),
            _ => {
                out.push('[');
                out.extend(ranges.iter().map(|(first, last)| format!(r"\x{{{first:x}}}-\x{{{last:x}}}")));
                out.push(']');
            }
        }
    }
}
