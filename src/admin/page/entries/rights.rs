//! Checks the names in entries against a viewer's ACLs, each name once in a request.

use std::collections::BTreeMap;

use crate::state::Machine;
use crate::state::security::Viewer;
use crate::types::TopicId;

/// What a name stands for.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Subject {
    Topic,
    Group,
    TransactionalId,
    /// A setting, a node or a client id.
    Other,
}

pub(super) struct Rights<'a> {
    machine: &'a Machine,
    viewer: &'a Viewer,
    known: BTreeMap<Subject, BTreeMap<String, bool>>,
}

impl<'a> Rights<'a> {
    /// Returns `None` if nothing is hidden from the viewer.
    pub fn of(viewer: &'a Viewer, machine: &'a Machine) -> Option<Self> {
        viewer.is_limited().then(|| Self { machine, viewer, known: BTreeMap::new() })
    }

    pub fn shows(&mut self, subject: Subject, name: &str) -> bool {
        let known = self.known.entry(subject).or_default();
        known.get(name).copied().unwrap_or_else(|| {
            *known.entry(name.to_owned()).or_insert(match subject {
                Subject::Topic => self.viewer.reads_topic(self.machine, name),
                Subject::Group => self.viewer.reads_group(self.machine, name),
                Subject::TransactionalId => self.viewer.describes_transactional_id(self.machine, name),
                Subject::Other => true,
            })
        })
    }

    /// A deleted topic has no name to check, so it is hidden.
    pub fn shows_topic(&mut self, id: TopicId) -> bool {
        self.machine.topics().get(id).is_some_and(|topic| self.shows(Subject::Topic, &topic.name))
    }
}
