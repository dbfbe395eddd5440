//! The index of a view's versions by GUID. The first search builds it, so a registry without one hashes nothing for it.

use std::sync::{Arc, OnceLock};

use imbl::OrdMap;
use uuid::Uuid;

use super::values::{SchemaId, Version};

type Key = (Uuid, SchemaId, i64);
type Index = OrdMap<Key, Arc<Version>>;

/// Clones share it until their versions differ, so the view that follows the topic keeps up what a request has built.
#[derive(Clone, Debug, Default)]
pub(super) struct ByGuid(Arc<OnceLock<Index>>);

/// It only repeats what its view has.
impl PartialEq for ByGuid {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

fn key(version: &Version) -> Key {
    (version.content.guid(), version.schema_id(), version.offset)
}

impl ByGuid {
    pub fn is_built(&self) -> bool {
        self.0.get().is_some()
    }

    /// Returns the versions with a GUID, by context and id. `all` are those of the view.
    pub fn find<'a>(&'a self, guid: Uuid, all: impl Iterator<Item = &'a Arc<Version>>) -> Vec<&'a Arc<Version>> {
        let index = self.0.get_or_init(|| all.map(|version| (key(version), version.clone())).collect());
        let first: Key = (guid, (None, i32::MIN), i64::MIN);
        index.range(first..).take_while(|(key, _)| key.0 == guid).map(|(_, version)| version).collect()
    }

    pub fn insert(&mut self, version: &Arc<Version>) {
        if let Some(index) = Arc::make_mut(&mut self.0).get_mut() {
            index.insert(key(version), version.clone());
        }
    }

    pub fn remove(&mut self, version: &Version) {
        if let Some(index) = Arc::make_mut(&mut self.0).get_mut() {
            index.remove(&key(version));
        }
    }
}
