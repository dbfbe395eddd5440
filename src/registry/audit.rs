//! Finds what this registry would not serve of a topic that another registry has written.

use std::collections::BTreeMap;

use super::parser::{Parser, reads_alike};
use super::values::SchemaId;
use super::view::{Remark, View};
use crate::schemas::Checks;

/// The skipped records that are named.
const SKIPPED_MAX: usize = 10_000;
const SHOWN_CHARS_MAX: usize = 300;

/// The records of a topic so far. It needs a stack of [`STACK_BYTES`](super::STACK_BYTES).
#[derive(Default)]
pub(crate) struct Audit {
    view: View,
    /// By the hash of the key, because a later record replaces one with its key.
    skipped: BTreeMap<[u8; 32], (i64, String)>,
    unnamed: usize,
}

/// What any registry's keys have.
#[derive(Default, serde::Deserialize)]
struct AnyKey {
    keytype: String,
    subject: Option<String>,
}

fn shown(text: &str) -> String {
    text.chars().take(SHOWN_CHARS_MAX).collect()
}

impl Audit {
    pub fn apply(&mut self, offset: i64, key: &[u8], value: Option<&[u8]>) {
        let hash: [u8; 32] = blake3::hash(key).into();
        let AnyKey { keytype, subject } = serde_json::from_slice(key).unwrap_or_default();
        let (remark, is_tombstone) = (self.view.apply(offset, key, value).err(), value.is_none_or(<[u8]>::is_empty));
        // A record that lost the race for its offset was never served.
        if matches!(remark, Some(Remark::Skipped(why)) if why.ends_with("ignored it too")) {
            return;
        }
        self.skipped.remove(&hash);
        let why = match remark.filter(|_| !is_tombstone && keytype != "NOOP") {
            None => return,
            Some(Remark::Skipped(why)) => why.to_owned(),
            Some(Remark::TookId(id)) if self.has_only_spellings(&id) => return,
            Some(Remark::TookId((_, id))) => format!("another schema has the id {id} too"),
        };
        let about = shown(&subject.unwrap_or_else(|| String::from_utf8_lossy(key).into_owned()));
        if self.skipped.len() < SKIPPED_MAX {
            let line = format!("the schema registry skips the record for {about:?} at offset {offset}: {why}");
            self.skipped.insert(hash, (offset, line));
        } else {
            self.unnamed += 1;
        }
    }

    /// Returns whether several versions have an id, and all read records alike.
    fn has_only_spellings(&self, id: &SchemaId) -> bool {
        let (holder, mut rivals) = (self.view.with_id(id.clone()).next(), self.view.rivals(id.clone()).peekable());
        let holder = holder.filter(|_| rivals.peek().is_some());
        holder.is_some_and(|holder| rivals.all(|rival| reads_alike(&self.view, &holder.content, &rival.content)))
    }

    /// Returns the number of versions, and a line for each record that is skipped or cannot be parsed.
    pub fn finish(self) -> (usize, Vec<String>) {
        let mut lines: Vec<(i64, String)> = self.skipped.into_values().collect();
        for version in self.view.contexts().flat_map(|context| self.view.schemas(context)) {
            if let Err(error) = Parser::default().parse(&self.view, &version.content, Checks::Lenient) {
                let (number, subject, why) = (version.number, &version.subject, shown(&error.message));
                let line = format!("the schema registry cannot parse version {number} of {subject:?}: {why}");
                lines.push((version.offset, line));
            }
        }
        lines.sort();
        let more = (self.unnamed > 0).then(|| format!("the schema registry skips {} more records", self.unnamed));
        (self.view.all().len(), lines.into_iter().map(|(_, line)| line).chain(more).collect())
    }
}
