//! Finds the last moment at which a backup has each topic of a name.
//!
//! It goes back from base to base, and reads the log between two only if the topic is not the same in both.

use openraft::EntryPayload;
use tokio::runtime::Handle;

use super::entries::Entries;
use super::{RestoreError, Until, plan};
use crate::log::archive::backup::format;
use crate::log::archive::backup::keys::BaseKey;
use crate::log::archive::backup::outline::Outline;
use crate::log::checkpoint::recovery;
use crate::log::raft::types::index_and_term;
use crate::os::block_on;
use crate::segments::base::Base;
use crate::state::Machine;
use crate::state::archive::Tenure;
use crate::store::Store;
use crate::types::TopicId;

/// The last entry after which a topic existed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LastSeen {
    /// The id that clients saw. A topic that was restored whole has that of its original.
    pub id: TopicId,
    pub index: u64,
    /// The time of the next entry, if that deleted the topic. Otherwise the backup has a gap there, or ends.
    pub deleted_ms: Option<i64>,
    /// The offsets from the log start to the log end, over all partitions.
    pub offsets: i64,
    pub was_written: bool,
}

/// The result of a search.
#[derive(Debug, Default)]
pub(crate) struct Found {
    /// The topics of that name, newest first. An id can appear several times.
    pub topics: Vec<LastSeen>,
    /// Why an older part of the backup could not be searched.
    pub error: Option<RestoreError>,
}

/// A search for the topic `name` in the backup `store`. It blocks.
pub(crate) struct Search<'a> {
    pub store: &'a Store,
    pub runtime: &'a Handle,
    pub name: &'a str,
    /// Receives the index of each entry that is read.
    pub progress: &'a mut dyn FnMut(u64),
}

impl Search<'_> {
    /// Searches the whole backup, because clients often create a new topic in the place of a deleted one.
    pub fn run(&mut self, history: Option<Tenure>) -> Result<Found, RestoreError> {
        let outline = block_on(self.runtime, plan::outline(self.store, history, Until::Latest))?;
        let (mut found, mut later, mut bound) = (Found::default(), None, u64::MAX);
        for base in outline.bases.iter().rev() {
            let searched = self.state(base).and_then(|machine| {
                // Unlike the id that clients see, a topic's own id changes when it is deleted and restored.
                let id = machine.topics().named(self.name).filter(|it| !it.is_being_restored()).map(|it| it.id);
                let is_same = id.is_some() && id == later;
                Ok((id, if is_same { Vec::new() } else { self.scan(&outline, (base, machine), bound)? }))
            });
            match searched {
                Ok((id, topics)) => {
                    found.topics.extend(topics.into_iter().rev());
                    (later, bound) = (id, base.id.index);
                }
                // The scan from the next older base covers this part too.
                Err(error) => _ = found.error.get_or_insert(error),
            }
        }
        match found.error {
            Some(error) if found.topics.is_empty() => Err(error),
            _ => Ok(found),
        }
    }

    fn state(&self, base: &BaseKey) -> Result<Machine, RestoreError> {
        let manifest = block_on(self.runtime, format::get_manifest(self.store, base))?;
        Ok(recovery::load(Some(Base::decode(&base.key(), manifest)?.checkpoint))?.unwrap_or_default().0)
    }

    /// Applies the log up to `bound`. Returns each topic of that name, oldest first.
    fn scan(
        &mut self,
        outline: &Outline,
        (base, mut machine): (&BaseKey, Machine),
        bound: u64,
    ) -> Result<Vec<LastSeen>, RestoreError> {
        let catalog = block_on(self.runtime, outline.after(self.store, base, bound))?;
        let (mut entries, mut found) = (Entries::new(self.store, self.runtime, &catalog, base), Vec::new());
        while let Some(entry) = entries.next()?.filter(|entry| entry.log_id.index() <= bound) {
            let ((index, term), before) = (index_and_term(&entry.log_id), self.look(&machine));
            (self.progress)(index.0);
            let EntryPayload::Normal(proposal) = &entry.payload else {
                machine.apply_blank(index, term);
                continue;
            };
            let (effects, _) = machine.apply(index, term, proposal.entry());
            let deleted = before.filter(|_| machine.topics().named(self.name).is_none());
            found.extend(deleted.map(|seen| LastSeen { deleted_ms: Some(effects.now_ms), ..seen }));
        }
        found.extend(self.look(&machine));
        Ok(found)
    }

    fn look(&self, machine: &Machine) -> Option<LastSeen> {
        let topic = machine.topics().named(self.name).filter(|topic| !topic.is_being_restored())?;
        Some(LastSeen {
            id: machine.topics().public_id(topic.id),
            index: machine.applied()?.0.0,
            deleted_ms: None,
            offsets: topic.partitions.iter().map(|it| it.next_offset.0 - it.log_start_offset.0).sum(),
            was_written: topic.partitions.iter().any(|it| it.next_offset.0 > 0),
        })
    }
}
