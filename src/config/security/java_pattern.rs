//! Rewrites a pattern of `java.util.regex` in the syntax of `fancy_regex`.

const POSIX_CLASSES: &str = "Lower Upper ASCII Alpha Digit Alnum Punct Graph Print Blank Cntrl XDigit Space";

/// Returns the pattern with Java's quotations, ASCII classes and literal dashes spelled out.
pub(super) fn translate(mut rest: &str) -> Option<String> {
    let literal = |letter: char| format!(r"\x{{{:x}}}", u32::from(letter));
    let (mut out, mut depth, mut is_unicode, mut follows_class) = (String::new(), 0_u32, false, false);
    while let Some(letter) = take(&mut rest) {
        let was_class = std::mem::take(&mut follows_class);
        match letter {
            '\\' => match take(&mut rest)? {
                'Q' => {
                    let quoted;
                    (quoted, rest) = rest.split_once(r"\E").unwrap_or((rest, ""));
                    out.extend(quoted.chars().map(literal));
                }
                kind if "wdshp".contains(kind.to_ascii_lowercase()) => {
                    out += &class(kind, &mut rest, is_unicode)?;
                    follows_class = true;
                }
                other if other.is_ascii_alphanumeric() => out.extend(['\\', other]),
                other => out += &literal(other),
            },
            '(' if depth == 0 && rest.starts_with("?U)") => (rest, is_unicode) = (&rest[3..], true),
            '-' if depth > 0 && (was_class || out.ends_with('-')) => out += &literal(letter),
            '~' | ':' if depth > 0 => out += &literal(letter),
            ']' if depth == 0 || out.ends_with('[') || out.ends_with("[^") => out += &literal(letter),
            _ => {
                depth = depth + u32::from(letter == '[') - u32::from(letter == ']');
                out.push(letter);
            }
        }
    }
    Some(out)
}

fn take(rest: &mut &str) -> Option<char> {
    let first = rest.chars().next()?;
    *rest = &rest[first.len_utf8()..];
    Some(first)
}

/// Translates the class that `kind` begins after a backslash.
fn class(kind: char, rest: &mut &str, is_unicode: bool) -> Option<String> {
    let members = match kind.to_ascii_lowercase() {
        'h' => r"\t\p{Zs}".to_owned(),
        'p' if rest.starts_with('{') => {
            let name;
            (name, *rest) = rest[1..].split_once('}')?;
            match POSIX_CLASSES.split(' ').any(|known| known == name) && !is_unicode {
                true => format!("[:{}:]", name.to_ascii_lowercase()),
                false => format!(r"\p{{{}}}", name.strip_prefix("Is").unwrap_or(name)),
            }
        }
        'p' => format!(r"\p{{{}}}", take(rest)?),
        short if is_unicode => format!(r"\{short}"),
        'w' => "a-zA-Z0-9_".to_owned(),
        'd' => "0-9".to_owned(),
        _ => r" \t-\r".to_owned(),
    };
    Some(format!("[{}{members}]", if kind.is_ascii_uppercase() { "^" } else { "" }))
}
