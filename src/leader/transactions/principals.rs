//! Counts the staged bytes of each principal, for `katomic.txn.principal.bytes.max`.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::stage::Stage;

/// The bytes of the live stages by principal. Stages have a principal only while the limit is set.
#[derive(Debug, Default)]
pub(super) struct PrincipalBytes(BTreeMap<Arc<str>, usize>);

impl PrincipalBytes {
    pub fn add(&mut self, stage: &Stage) {
        if let Some(principal) = stage.principal.as_ref().filter(|_| stage.is_live() && stage.bytes > 0) {
            *self.0.entry(principal.clone()).or_default() += stage.bytes;
        }
    }

    pub fn remove(&mut self, stage: &Stage) {
        if let Some(principal) = stage.principal.as_ref().filter(|_| stage.is_live())
            && let Some(bytes) = self.0.remove(principal).filter(|bytes| *bytes > stage.bytes)
        {
            self.0.insert(principal.clone(), bytes - stage.bytes);
        }
    }

    /// Returns the bytes of all stages of this stage's principal.
    pub fn of(&self, stage: &Stage) -> usize {
        stage.principal.as_ref().and_then(|principal| self.0.get(principal)).copied().unwrap_or(0)
    }
}
