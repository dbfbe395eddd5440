//! Finds the last moment at which a backup has a topic.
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
    pub id: TopicId,
    pub index: u64,
    /// The time of the next entry, if that deleted the topic. Otherwise the backup has a gap there, or ends.
    pub deleted_ms: Option<i64>,
    has_records: bool,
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
    /// Returns the last topic of that name that is gone and had records, or else the last one of any kind. `live` is
    /// the one that the running cluster has. Clients often create an empty topic in the place of a deleted one.
    pub fn run(&mut self, history: Option<Tenure>, live: Option<TopicId>) -> Result<Option<LastSeen>, RestoreError> {
        let outline = block_on(self.runtime, plan::outline(self.store, history, Until::Latest))?;
        let (mut last, mut later, mut bound) = (None, None, u64::MAX);
        for base in outline.bases.iter().rev() {
            let machine = self.state(base)?;
            let id = machine.topics().named(self.name).map(|topic| topic.id);
            if id.is_none() || id != later {
                for seen in
                    self.scan(&outline, (base, machine), bound)?.into_iter().rev().filter(|it| Some(it.id) != later)
                {
                    if seen.has_records && Some(seen.id) != live {
                        return Ok(Some(seen));
                    }
                    last.get_or_insert(seen);
                }
            }
            (later, bound) = (id, base.id.index);
        }
        Ok(last)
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
            let deleted = before.filter(|seen| effects.deleted.contains(&seen.id));
            found.extend(deleted.map(|seen| LastSeen { deleted_ms: Some(effects.now_ms), ..seen }));
        }
        found.extend(self.look(&machine));
        Ok(found)
    }

    fn look(&self, machine: &Machine) -> Option<LastSeen> {
        let topic = machine.topics().named(self.name).filter(|topic| !topic.is_being_restored())?;
        let has_records = topic.partitions.iter().any(|partition| partition.next_offset.0 > 0);
        Some(LastSeen { id: topic.id, index: machine.applied()?.0.0, deleted_ms: None, has_records })
    }
}
