//! Parses booleans from flags, environment variables and settings.

pub(crate) use crate::types::settings::boolean as parse;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn boolean_settings_accept_common_spellings_and_reject_other_text() {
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
