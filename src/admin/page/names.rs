//! Shortens and searches the names that clients choose. A group id or a client id can have 32 KiB.

use std::borrow::Cow;

use serde::Deserialize;

/// The longest name that is returned in full. Every topic name fits.
const NAME_BYTES_MAX: usize = 255;

/// Returns a name, or if it is long, its beginning and a hash. The hash keeps long names distinct, so the short form
/// can select a group in a URL.
pub(super) fn short(name: &str) -> Cow<'_, str> {
    if name.len() <= NAME_BYTES_MAX {
        return name.into();
    }
    let beginning = &name[..name.floor_char_boundary(NAME_BYTES_MAX / 2)];
    format!("{beginning}…{}", &blake3::hash(name.as_bytes()).to_hex()[..16]).into()
}

/// Text to look for in names. Letter case and surrounding spaces are ignored, and empty text matches every name.
#[derive(Default, Deserialize)]
#[serde(from = "String")]
pub(super) struct Search(String);

impl From<String> for Search {
    fn from(text: String) -> Self {
        Self(text.trim().to_lowercase())
    }
}

impl Search {
    /// Returns whether the name contains the text.
    pub fn matches(&self, name: &str) -> bool {
        self.0.is_empty() || name.to_lowercase().contains(&self.0)
    }
}
