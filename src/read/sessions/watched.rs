//! Connects one fetch with the idle partitions of its session.

use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use super::{FetchContext, Named, Session, Wanted};
use crate::read::waiters::{Waiters, Watch};
use crate::read::{FetchPartition, Isolation};
use crate::segments::{Pin, Segments};
use crate::state::security::Security;
use crate::state::security::rules::Rules;
use crate::types::{TopicId, TopicPartition};

/// Everything that decides whether a partition may be read. Idle partitions are checked again only when it changes.
#[derive(Debug)]
pub(crate) struct Checked {
    /// Any change gives these another address, and a weak pointer keeps the old one from being reused.
    pub rights: (Weak<Security>, Weak<Rules>),
    pub host: Arc<str>,
    /// A hash of the node's role, of the count of topic changes, and of the request's fields.
    pub conditions: u64,
    pub isolation: Isolation,
}

impl PartialEq for Checked {
    fn eq(&self, other: &Self) -> bool {
        (self.conditions, self.isolation, &self.host) == (other.conditions, other.isolation, &other.host)
            && self.rights.0.ptr_eq(&other.rights.0)
            && self.rights.1.ptr_eq(&other.rights.1)
    }
}

/// What a fetch watches, and hands back to its session. The default is for a fetch without one.
#[derive(Debug, Default)]
pub(crate) struct Watched {
    /// The session with this fetch's epoch.
    session: Option<(Arc<Mutex<Session>>, i32)>,
    pub(super) watch: Option<Arc<Watch>>,
    pub(super) checked: Option<Checked>,
    /// The idle partitions that have changed during the fetch, in the order of their results.
    pub resumed: Vec<(Named, Wanted, TopicPartition)>,
    /// For each partition of the response, its topic if it was read to its end.
    pub at_end: Vec<Option<TopicId>>,
}

impl Watched {
    /// Begins a fetch under these conditions. If they are new, `resolve` says which idle partitions may still be
    /// read, and the others join `partitions`.
    pub fn new(
        context: &FetchContext,
        checked: impl FnOnce() -> Checked,
        partitions: &mut Vec<(Named, Wanted)>,
        resolve: impl FnOnce(Vec<(Named, Wanted)>) -> Vec<(Named, Wanted, Option<TopicPartition>)>,
    ) -> Self {
        let (session, epoch, checked) = match context {
            FetchContext::Sessionless => return Self::default(),
            FetchContext::Full { .. } => return Self { checked: Some(checked()), ..Self::default() },
            FetchContext::Incremental { session, epoch, .. } => (session, *epoch, checked()),
        };
        let mut held = session.lock();
        if held.epoch == epoch && held.has_idle() && held.checked.as_ref() != Some(&checked) {
            // The end of a partition depends on the isolation level, and a name may stand for a new topic by now.
            let has_same_ends = held.checked.as_ref().is_some_and(|old| old.isolation == checked.isolation);
            let watch = held.watch.clone().filter(|_| has_same_ends);
            for (named, wanted, of) in resolve(held.idle()) {
                if !watch.as_ref().zip(of).is_some_and(|(watch, of)| watch.contains(of)) {
                    held.update(&[(named, wanted)], &[]);
                }
            }
            *partitions = held.begin_fetch();
        }
        let session = Some((session.clone(), epoch));
        Self { session, watch: held.watch.clone(), checked: Some(checked), ..Self::default() }
    }

    pub fn has_idle(&self) -> bool {
        self.session.as_ref().is_some_and(|(session, _)| session.lock().has_idle())
    }

    /// Returns whether the watch is to outlive the fetch.
    pub(in crate::read) fn is_kept(&self) -> bool {
        self.checked.is_some()
    }

    pub(in crate::read) fn watch(&mut self, waiters: &Arc<Waiters>) -> Arc<Watch> {
        self.watch.get_or_insert_with(|| Arc::new(waiters.watch())).clone()
    }

    /// Does what [`Watch::pin`] does, and appends the idle partitions that have changed to `partitions`. Returns None
    /// if a later fetch of the session has begun, to which the marks belong.
    pub(in crate::read) fn pin(
        &mut self,
        watch: &Watch,
        segments: &Segments,
        partitions: &mut Vec<FetchPartition>,
    ) -> Option<(Pin, Vec<TopicPartition>)> {
        let Some((session, epoch)) = &self.session else { return Some(watch.pin(segments)) };
        let mut session = Some(session.lock()).filter(|session| session.epoch == *epoch)?;
        let (pin, changed) = watch.pin(segments);
        for &partition in &changed {
            if let Some((named, wanted)) = session.resume(partition) {
                partitions.push(FetchPartition { partition, from: wanted.from, bytes_max: wanted.bytes_max as usize });
                self.resumed.push((named, wanted, partition));
            }
        }
        Some((pin, changed))
    }
}
