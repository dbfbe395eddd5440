//! Parses booleans from flags, environment variables and settings.

/// Parses a boolean, ignoring case and surrounding white space. Returns `None` for any other text, which the caller
/// must refuse.
pub(crate) fn parse(text: &str) -> Option<bool> {
    match text.trim().to_ascii_lowercase().as_str() {
        "true" | "t" | "yes" | "y" | "on" | "1" => Some(true),
        "false" | "f" | "no" | "n" | "off" | "0" => Some(false),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn booleans_are_trimmed_and_unclear_text_is_neither() {
        for text in ["true", "True", " 1", "yes\n", "ON"] {
            assert_eq!(parse(text), Some(true), "{text:?}");
        }
        for text in ["false ", "false\r", "FALSE", "0", "\tno", "off"] {
            assert_eq!(parse(text), Some(false), "{text:?}");
        }
        for text in ["", "\"false\"", "disabled", "fasle", "2", "-1", "true false"] {
            assert_eq!(parse(text), None, "{text:?}");
        }
    }
}
