//! Reads a pattern in the syntax of RE2J 1.8 and writes it in that of the `regex` crate, in one pass without recursion.

use std::collections::BTreeSet;

use super::PatternError::{Syntax, TooLarge};
use super::characters::{CODE_POINT_MAX, Characters};
use super::{Alphabet, PatternError};

/// RE2J's limit for the counts in `{n,m}`.
const REPEAT_MAX: u32 = 1000;

/// The character ranges that one pattern may expand to. This bounds time and memory before the compiler's own limit
/// applies: the three bytes of `\pL` stand for hundreds of ranges.
const RANGES_MAX: usize = 100_000;

const BAD_ESCAPE: PatternError = Syntax("invalid escape sequence");
const BAD_CLASS_NAME: PatternError = Syntax("unknown character class");

/// Returns the pattern in the `regex` crate's syntax.
pub(super) fn translate(pattern: &str, alphabet: Alphabet) -> Result<String, PatternError> {
    let mut parser = Parser {
        rest: pattern,
        after_last_posix_name: pattern.rsplit_once(":]").map_or(pattern.len(), |(_, after)| after.len()),
        alphabet,
        out: String::new(),
        flags: Flags::default(),
        outer_flags: Vec::new(),
        group_names: BTreeSet::new(),
        has_operand: false,
        follows_repetition: false,
        ranges: 0,
    };
    while let Some(next) = parser.next() {
        parser.token(next)?;
    }
    if parser.outer_flags.is_empty() { Ok(parser.out) } else { Err(Syntax("missing closing )")) }
}

/// The flags `i`, `m` and `s`.
#[derive(Clone, Copy, Default)]
struct Flags {
    ignores_case: bool,
    multi_line: bool,
    dot_matches_newline: bool,
}

struct Parser<'a> {
    /// The part of the pattern that has not been read.
    rest: &'a str,
    /// The bytes after the last `:]`. No search for the end of a POSIX name starts there, which keeps the time linear.
    after_last_posix_name: usize,
    alphabet: Alphabet,
    out: String,
    flags: Flags,
    /// For each open group, the flags that its end restores.
    outer_flags: Vec<Flags>,
    group_names: BTreeSet<&'a str>,
    /// Whether `out` ends with something that can be repeated.
    has_operand: bool,
    /// Whether the previous token was a repetition operator. Another one may not follow it.
    follows_repetition: bool,
    /// The ranges counted against [`RANGES_MAX`].
    ranges: usize,
}

impl<'a> Parser<'a> {
    fn next(&mut self) -> Option<char> {
        let mut chars = self.rest.chars();
        let next = chars.next();
        self.rest = chars.as_str();
        next
    }

    /// Skips `prefix` if it comes next, and returns whether it did.
    fn skip(&mut self, prefix: &str) -> bool {
        self.rest.strip_prefix(prefix).map(|rest| self.rest = rest).is_some()
    }

    /// Reads past the next `end`, and returns what comes before it.
    fn until(&mut self, end: &str) -> Option<&'a str> {
        let (before, after) = self.rest.split_once(end)?;
        self.rest = after;
        Some(before)
    }

    /// Translates the token that begins with `first`.
    fn token(&mut self, first: char) -> Result<(), PatternError> {
        let repetition = match first {
            '*' => Some((0, None)),
            '+' => Some((1, None)),
            '?' => Some((0, Some(1))),
            '{' => self.counts(),
            _ => None,
        };
        if let Some((min, max)) = repetition {
            return self.repeat(min, max);
        }
        // RE2J refuses an operator after a literal `{` as well.
        self.follows_repetition = first == '{';
        match first {
            '(' => self.open_group()?,
            ')' => {
                self.flags = self.outer_flags.pop().ok_or(Syntax("unexpected )"))?;
                self.operand(")");
            }
            '|' => {
                self.out.push('|');
                self.has_operand = false;
            }
            '^' => self.operand(if self.flags.multi_line { "(?m:^)" } else { r"\A" }),
            '$' => self.operand(if self.flags.multi_line { "(?m:$)" } else { r"\z" }),
            '.' if self.flags.dot_matches_newline => self.one_of(&Characters::range(0, CODE_POINT_MAX)),
            '.' => self.one_of(&Characters::range('\n'.into(), '\n'.into()).complement()),
            '[' => self.bracketed_class()?,
            '\\' => self.escape()?,
            _ => self.literal(first.into())?,
        }
        Ok(())
    }

    fn operand(&mut self, translated: &str) {
        self.out.push_str(translated);
        self.has_operand = true;
    }

    fn one_of(&mut self, characters: &Characters) {
        characters.write(self.alphabet, &mut self.out);
        self.has_operand = true;
    }

    fn literal(&mut self, code_point: u32) -> Result<(), PatternError> {
        let characters = self.with_cases(Characters::range(code_point, code_point))?;
        self.one_of(&characters);
        Ok(())
    }

    /// Adds the other cases of the characters if the flag `i` is set, and counts the ranges.
    fn with_cases(&mut self, characters: Characters) -> Result<Characters, PatternError> {
        let mut ranges = characters.ranges().to_vec();
        if self.flags.ignores_case {
            ranges.extend(characters.other_cases());
        }
        self.ranges += ranges.len();
        if self.ranges > RANGES_MAX { Err(TooLarge) } else { Ok(ranges.into_iter().collect()) }
    }

    /// Reads `n}`, `n,}` or `n,m}` after a `{`. If anything else follows, it reads nothing: the `{` is a literal.
    fn counts(&mut self) -> Option<(u32, Option<u32>)> {
        let count = |digits: &str| {
            let is_count = digits == "0" || (digits.starts_with(|first| first != '0') && !digits.contains(','));
            is_count.then(|| digits.parse().unwrap_or(u32::MAX))
        };
        let (inside, after) = self.rest.split_at(self.rest.find(|c: char| !c.is_ascii_digit() && c != ',')?);
        let after = after.strip_prefix('}')?;
        let (min, max) = inside.split_once(',').unwrap_or((inside, inside));
        let counts = (count(min)?, if max.is_empty() { None } else { Some(count(max)?) });
        self.rest = after;
        Some(counts)
    }

    fn repeat(&mut self, min: u32, max: Option<u32>) -> Result<(), PatternError> {
        if !(min..=REPEAT_MAX).contains(&max.unwrap_or(min)) {
            return Err(Syntax("invalid repeat count"));
        }
        if self.follows_repetition {
            return Err(Syntax("a repetition operator follows another"));
        }
        if !self.has_operand {
            return Err(Syntax("a repetition operator has nothing to repeat"));
        }
        // A lazy repetition matches the same whole texts.
        self.skip("?");
        self.follows_repetition = true;
        self.out.push_str(&max.map_or_else(|| format!("{{{min},}}"), |max| format!("{{{min},{max}}}")));
        Ok(())
    }

    /// Reads what follows a `(`: the start of a group, or flags for the rest of the current one.
    fn open_group(&mut self) -> Result<(), PatternError> {
        let outer = self.flags;
        if self.skip("?P<") || self.skip("?<") {
            let is_word = |name: &&str| name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
            let name = self.until(">").filter(|name| !name.is_empty()).filter(is_word);
            if !self.group_names.insert(name.ok_or(Syntax("invalid group name, or a lookbehind"))?) {
                return Err(Syntax("two groups have the same name"));
            }
        } else if self.skip("?") && self.set_flags()? == ')' {
            return Ok(());
        }
        self.outer_flags.push(outer);
        self.out.push_str("(?:");
        self.has_operand = false;
        Ok(())
    }

    /// Reads the flags after `(?`, and returns the `:` or `)` that ends them.
    fn set_flags(&mut self) -> Result<char, PatternError> {
        let (mut value, mut previous) = (true, None);
        loop {
            let next = self.next();
            match next {
                Some('i') => self.flags.ignores_case = value,
                Some('m') => self.flags.multi_line = value,
                Some('s') => self.flags.dot_matches_newline = value,
                // It only makes repetitions lazy.
                Some('U') => {}
                Some('-') if value => value = false,
                Some(end @ (':' | ')')) if previous != Some('-') => return Ok(end),
                _ => return Err(Syntax("invalid or unsupported syntax after (?")),
            }
            previous = next;
        }
    }

    /// Translates what follows a backslash outside brackets.
    fn escape(&mut self) -> Result<(), PatternError> {
        for (letter, anchor) in [("A", r"\A"), ("z", r"\z"), ("b", r"(?-u:\b)"), ("B", r"(?-u:\B)")] {
            if self.skip(letter) {
                self.operand(anchor);
                return Ok(());
            }
        }
        if self.skip("Q") {
            let quoted = self.until(r"\E").unwrap_or_else(|| std::mem::take(&mut self.rest));
            return quoted.chars().try_for_each(|quoted| self.literal(quoted.into()));
        }
        if let Some(class) = self.escaped_class()? {
            self.one_of(&class);
            return Ok(());
        }
        let code_point = self.escaped_character().ok_or(BAD_ESCAPE)?;
        self.literal(code_point)
    }

    /// Reads a class such as `d` or `p{Greek}` after a backslash, if one comes next.
    fn escaped_class(&mut self) -> Result<Option<Characters>, PatternError> {
        let Some(letter) = self.rest.chars().next().filter(|letter| "dDsSwWpP".contains(*letter)) else {
            return Ok(None);
        };
        self.next();
        let is_negated = letter.is_ascii_uppercase();
        if let Some(class) = Characters::perl(letter.to_ascii_lowercase()) {
            let class = self.with_cases(class)?;
            return Ok(Some(if is_negated { class.complement() } else { class }));
        }
        let name = if self.skip("{") { self.until("}").map(str::to_owned) } else { self.next().map(String::from) };
        self.named_class(&name.ok_or(BAD_CLASS_NAME)?, Characters::unicode, is_negated).map(Some)
    }

    /// Looks up a class, whose name a `^` may negate. Cases are added first, so `(?i)\P{Lu}` matches no `a`.
    fn named_class(
        &mut self,
        name: &str,
        look_up: fn(&str) -> Option<Characters>,
        is_negated: bool,
    ) -> Result<Characters, PatternError> {
        let (name, is_negated) = name.strip_prefix('^').map_or((name, is_negated), |name| (name, !is_negated));
        let class = self.with_cases(look_up(name).ok_or(BAD_CLASS_NAME)?)?;
        Ok(if is_negated { class.complement() } else { class })
    }

    /// Reads the escape of one character after a backslash.
    fn escaped_character(&mut self) -> Option<u32> {
        let octal_digits = self.rest.bytes().take(3).take_while(|byte| (b'0'..=b'7').contains(byte)).count();
        // A single digit other than 0 would be a backreference.
        if octal_digits > 1 || self.rest.starts_with('0') {
            return self.number(octal_digits, 8);
        }
        match self.next()? {
            'x' if self.skip("{") => self.number(self.rest.find('}')?, 16).filter(|_| self.skip("}")),
            'x' => self.number(2, 16),
            'a' => Some(0x07),
            't' => Some(0x09),
            'n' => Some(0x0a),
            'v' => Some(0x0b),
            'f' => Some(0x0c),
            'r' => Some(0x0d),
            other => (!other.is_ascii_alphanumeric()).then_some(other.into()),
        }
    }

    /// Reads a code point of exactly `digits` digits.
    fn number(&mut self, digits: usize, radix: u32) -> Option<u32> {
        let (number, rest) = self.rest.split_at_checked(digits).filter(|(number, _)| !number.starts_with('+'))?;
        self.rest = rest;
        u32::from_str_radix(number, radix).ok().filter(|code_point| *code_point <= CODE_POINT_MAX)
    }

    /// Translates what follows a `[`. Classes do not nest, and have no operators such as `&&`.
    fn bracketed_class(&mut self) -> Result<(), PatternError> {
        let is_negated = self.skip("^");
        // The first member may be a `]`.
        let mut ranges = self.class_member()?.ranges().to_vec();
        while !self.skip("]") {
            ranges.extend(self.class_member()?.ranges());
        }
        let class: Characters = ranges.into_iter().collect();
        self.one_of(&if is_negated { class.complement() } else { class });
        Ok(())
    }

    /// Reads a named class, a range or a character inside brackets.
    fn class_member(&mut self) -> Result<Characters, PatternError> {
        if self.rest.starts_with("[:") && self.rest.len() > self.after_last_posix_name {
            let name = self.until(":]").and_then(|name| name.strip_prefix("[:"));
            return self.named_class(name.ok_or(BAD_CLASS_NAME)?, Characters::posix, false);
        }
        let start = self.rest;
        if self.skip(r"\")
            && let Some(class) = self.escaped_class()?
        {
            return Ok(class);
        }
        self.rest = start;
        let first = self.class_character()?;
        let last = if !self.rest.starts_with("-]") && self.skip("-") { self.class_character()? } else { first };
        if last < first {
            return Err(Syntax("a character range ends before it begins"));
        }
        self.with_cases(Characters::range(first, last))
    }

    fn class_character(&mut self) -> Result<u32, PatternError> {
        match self.next().ok_or(Syntax("missing closing ]"))? {
            '\\' => self.escaped_character().ok_or(BAD_ESCAPE),
            other => Ok(other.into()),
        }
    }
}
