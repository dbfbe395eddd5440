//! Refuses topics and partitions whose folders, `<topic>-<partition>`, the file system cannot hold.
//!
//! A replica that cannot create a partition's folder exits, and does so again at each restart. The check runs before
//! the proposal and uses the leader's file system, so applying an entry stays the same on every node.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use kafka_protocol::error::ResponseError as E;
use parking_lot::Mutex;

use crate::state::Machine;
use crate::types::trees::CollectTree;

/// The longest file name on common file systems. It also applies where more would fit, since other nodes store the same
/// folders and may have other file systems.
pub(crate) const NAME_BYTES_MAX: usize = 255;

/// An error and its message.
pub(in crate::api) type Unstorable = (E, String);

/// What the file system of this node can hold.
#[derive(Clone, Debug)]
pub(crate) struct Folders {
    name_bytes_max: usize,
    ignores_case: bool,
    /// Topics that are proposed and not applied yet, by lowercase name. Used only if case is ignored.
    proposed: Arc<Mutex<BTreeMap<String, Weak<str>>>>,
}

impl Default for Folders {
    fn default() -> Self {
        Self::new(NAME_BYTES_MAX, false)
    }
}

impl Folders {
    pub(crate) fn new(name_bytes_max: usize, ignores_case: bool) -> Self {
        Self { name_bytes_max, ignores_case, proposed: Arc::default() }
    }

    /// Returns how many partitions a topic of this name can have.
    pub(in crate::api) fn partitions_max(&self, topic: &str) -> usize {
        match self.name_bytes_max.saturating_sub(topic.len() + "-".len()) {
            0 => 0,
            digits => 10usize.saturating_pow(digits as u32),
        }
    }

    /// Checks that the folder name of the last of `partitions` is short enough.
    ///
    /// # Errors
    /// INVALID_PARTITIONS, or INVALID_TOPIC_EXCEPTION if the name leaves room for no partition.
    pub(in crate::api) fn check_length(&self, topic: &str, partitions: i32) -> Result<(), Unstorable> {
        let most = self.partitions_max(topic);
        if usize::try_from(partitions).unwrap_or(0) <= most {
            return Ok(());
        }
        let message = format!(
            "A topic with a name of {} bytes can have at most {most} partitions: the folder name <topic>-<partition> is \
             limited to {} bytes.",
            topic.len(),
            self.name_bytes_max
        );
        Err((if most == 0 { E::InvalidTopicException } else { E::InvalidPartitions }, message))
    }

    /// Begins checking the new topics of one request. Call it and [`NewFolders::claim`] under one read of the state.
    pub(in crate::api) fn for_request(&self) -> NewFolders {
        NewFolders { folders: self.clone(), existing: None, claimed: Vec::new() }
    }
}

/// The new topics of one request. Their names stay reserved until this is dropped, when the proposal has its result.
pub(in crate::api) struct NewFolders {
    folders: Folders,
    /// Existing topics by lowercase name, built on first use.
    existing: Option<BTreeMap<String, String>>,
    claimed: Vec<Arc<str>>,
}

impl NewFolders {
    /// Checks that a new topic can be stored, and reserves its name.
    ///
    /// # Errors
    /// If a folder name would be too long, or the same as another topic's on a file system that ignores case.
    pub(in crate::api) fn claim(&mut self, machine: &Machine, topic: &str, partitions: i32) -> Result<(), Unstorable> {
        self.folders.check_length(topic, partitions)?;
        if !self.folders.ignores_case {
            return Ok(());
        }
        let existing = self.existing.get_or_insert_with(|| {
            self.folders.proposed.lock().retain(|_, name| name.strong_count() > 0);
            machine.topics().iter().map(|topic| (topic.name.to_ascii_lowercase(), topic.name.clone())).collect_tree()
        });
        let key = topic.to_ascii_lowercase();
        let mut proposed = self.folders.proposed.lock();
        let holder = existing.get(&key).map(|name| Arc::from(name.as_str()));
        let holder = holder.or_else(|| proposed.get(&key)?.upgrade()).unwrap_or_else(|| topic.into());
        if *holder != *topic {
            let message = format!(
                "Topic '{topic}' collides with topic '{holder}': the file system of the data directory ignores case."
            );
            return Err((E::InvalidTopicException, message));
        }
        proposed.insert(key, Arc::downgrade(&holder));
        self.claimed.push(holder);
        Ok(())
    }
}

#[cfg(test)]
mod tests;
