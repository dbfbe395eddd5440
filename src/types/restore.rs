//! What `katomic topic restore` tells the cluster: a setting of the topic, and a tagged field of Produce.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::{Offset, TopicId};

/// The setting that a topic has while it is copied from a backup. Other clients wait meanwhile.
pub(crate) const RESTORE_STATE: &str = "katomic.restore.state";

/// The field of a request, which holds a [`Step`] in postcard, and of its response, which holds an [`Answer`].
pub(crate) const TAG: i32 = 0x4b45;

/// The value of [`RESTORE_STATE`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RestoreState {
    /// The last entry that is restored.
    pub index: u64,
    /// The id that clients saw of the topic in the backup.
    pub original: TopicId,
    /// Whether the copy has the original's name and all that it ever had. Clients may then take it for the original.
    pub is_whole: bool,
}

impl RestoreState {
    pub fn parse(text: &str) -> Option<Self> {
        let [index, original, kind] = text.splitn(3, ' ').collect::<Vec<_>>().try_into().ok()?;
        let original = TopicId(u128::from_str_radix(original, 16).ok()?.to_be_bytes());
        matches!(kind, "whole" | "copy").then_some(Self {
            index: index.parse().ok()?,
            original,
            is_whole: kind == "whole",
        })
    }
}

impl fmt::Display for RestoreState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {}", self.index, self.original, if self.is_whole { "whole" } else { "copy" })
    }
}

/// A step of a restore. Those with a state are about the request's only partition, whose topic must have that state.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) enum Step {
    /// Asks whether the cluster can take the others.
    Probe,
    /// Begins a new leader epoch, at least this one, so that consumers validate their positions.
    RaiseEpoch(RestoreState, i32),
    /// Stores the request's batches at their own offsets, if the partition ends at `end`. `start` is its log start.
    Copy { state: RestoreState, end: Offset, start: Option<Offset> },
}

/// Success, or Kafka's error code with a message.
pub(crate) type Answer = Result<(), (i16, String)>;
