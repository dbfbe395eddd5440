//! The link's part of a walk. One of its steps comes before each other step, and its source grows meanwhile.

use super::play::Walk;
use super::{Batch, NO_RECORD};

/// An operation on the link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkStep {
    /// Creates the link, or resumes it.
    Copy,
    Pause,
    Promote,
    /// Deletes the link and its topic.
    Delete,
}

/// What the link must have copied.
#[derive(Debug, Default)]
pub(super) struct Linked {
    /// The last step that took effect, unless there is no link.
    pub state: Option<LinkStep>,
    /// The source's only partition, which has a gap before each record.
    source: Vec<Batch>,
    copied: usize,
}

impl Walk<'_> {
    /// Takes a step if the link's state allows it, and lets the source grow.
    pub fn use_link(&mut self, step: LinkStep) {
        let linked = &mut self.linked;
        let is_possible = match (linked.state, step) {
            (None, step) => step == LinkStep::Copy && self.settings.is_upgraded,
            (Some(LinkStep::Promote), step) => step == LinkStep::Delete,
            (Some(_), _) => true,
        };
        if is_possible {
            self.cluster.change_link(linked.state, step);
            linked.state = Some(step).filter(|step| *step != LinkStep::Delete);
        }
        let end = linked.source.len() as i64;
        linked.source.extend([(end..end + 1, NO_RECORD), (end + 1..end + 2, end as u64 + 1)]);
        let is_copying = linked.state == Some(LinkStep::Copy);
        self.cluster.grow_source(&linked.source[end as usize..], is_copying);
        if is_copying {
            linked.copied = linked.source.len();
        }
        self.check_mirror();
    }

    /// Compares the leader's mirror with what the source had when the link last copied.
    pub fn check_mirror(&mut self) {
        if self.linked.state.is_some() {
            assert_eq!(self.cluster.read_mirror(), self.linked.source[..self.linked.copied], "wrong mirror");
        }
    }
}
