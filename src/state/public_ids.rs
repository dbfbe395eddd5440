//! The id that clients see of a topic.
//!
//! A mirror or a restored topic shows the id of its original, because franz-go stops using a topic whose id changes.
//! The log, the segments and the backup use the copy's own id: they may still have records under the other.

use serde::{Deserialize, Serialize};

use super::ordered::ordered;
use crate::types::TopicId;

/// The topics that show another id than their own. Each map is the reverse of the other.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct PublicIds {
    #[serde(deserialize_with = "ordered")]
    pub by_own: imbl::OrdMap<TopicId, TopicId>,
    #[serde(deserialize_with = "ordered")]
    pub by_public: imbl::OrdMap<TopicId, TopicId>,
}

impl PublicIds {
    pub fn forget(&mut self, own: TopicId) {
        if let Some(public) = self.by_own.remove(&own) {
            self.by_public.remove(&public);
        }
    }
}
