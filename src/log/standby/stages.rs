//! One standby: the in-memory stages of one term, as the messages that built them.
//!
//! ```text
//! frame  term u64 | number u64 | messages
//! add    1 | name u64 | length u32 | an entry with a StampedStep
//! drop   0 | length u32 | a transactional id
//! ```
//!
//! Integers are little endian. In a copy, `number` is that of the last message that the copy reflects. In a frame of
//! changes, it is that of the message before the first. A standby keeps its messages encoded, so that making a copy
//! encodes nothing.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::config::limits::STANDBY_BYTES_MAX;
use crate::leader::{KeptStage, StandbyChange};
use crate::log::entry::{self, EntryError};
use crate::state::command::{Command, Entry};
use crate::types::{LogIndex, Term};

const DROP: u8 = 0;
const ADD: u8 = 1;
/// The memory of a message's bookkeeping, besides its id.
const MESSAGE_OVERHEAD_BYTES: usize = 192;

/// Why a frame of the stream is refused.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StandbyError {
    #[error("a message of the standby cannot be decoded: {0}")]
    Damaged(#[from] EntryError),
    #[error("the standby would exceed {STANDBY_BYTES_MAX} bytes")]
    TooLarge,
    #[error("messages of the standby are missing")]
    Gap,
    #[error("the standby's term has ended")]
    Stale,
}

/// An encoded change.
#[derive(Debug)]
pub(super) struct Message {
    id: Arc<str>,
    /// The name of the stage that it adds to. None if it drops the stage.
    name: Option<LogIndex>,
    pub pieces: Vec<Bytes>,
}

impl Message {
    /// Encodes a change. Record bytes are not copied.
    pub fn encode(change: StandbyChange) -> Self {
        let mut head = BytesMut::with_capacity(16);
        match change {
            StandbyChange::Add(id, name, step) => {
                let mut pieces = entry::encode(&Entry { now_ms: 0, command: Command::StampedStep(step) });
                head.put_u8(ADD);
                head.put_u64_le(name.0);
                head.put_u32_le(pieces.iter().map(Bytes::len).sum::<usize>() as u32);
                pieces.insert(0, head.freeze());
                Self { id, name: Some(name), pieces }
            }
            StandbyChange::Drop(id) => {
                head.put_u8(DROP);
                head.put_u32_le(id.len() as u32);
                head.put_slice(id.as_bytes());
                Self { id, name: None, pieces: vec![head.freeze()] }
            }
        }
    }

    /// Takes the next message from a frame, and checks that it can be decoded.
    pub fn take(body: &mut Bytes) -> Result<Self, StandbyError> {
        let whole = body.clone();
        let (id, name) = match decode(body)? {
            StandbyChange::Add(id, name, _) => (id, Some(name)),
            StandbyChange::Drop(id) => return Ok(Self { id, name: None, pieces: Vec::new() }),
        };
        // A slice would keep the whole read buffer in memory.
        Ok(Self { id, name, pieces: vec![Bytes::copy_from_slice(&whole[..whole.len() - body.len()])] })
    }

    /// Returns the memory that it takes in a standby or a queue.
    pub fn bytes(&self) -> usize {
        self.pieces.iter().map(Bytes::len).sum::<usize>() + self.id.len() + MESSAGE_OVERHEAD_BYTES
    }
}

fn decode(body: &mut Bytes) -> Result<StandbyChange, StandbyError> {
    let name = match body.try_get_u8().map_err(|_| EntryError::Truncated)? {
        DROP => None,
        ADD => Some(LogIndex(body.try_get_u64_le().map_err(|_| EntryError::Truncated)?)),
        other => return Err(EntryError::Kind(other).into()),
    };
    let len = body.try_get_u32_le().map_err(|_| EntryError::Truncated)? as usize;
    if len > STANDBY_BYTES_MAX {
        return Err(StandbyError::TooLarge);
    } else if len > body.len() {
        return Err(EntryError::Truncated.into());
    }
    let content = body.split_to(len);
    let Some(name) = name else {
        return Ok(StandbyChange::Drop(str::from_utf8(&content).map_err(|_| EntryError::Lengths)?.into()));
    };
    match entry::decode(content)?.command {
        Command::StampedStep(step) => Ok(StandbyChange::Add(step.step.transactional_id.as_str().into(), name, step)),
        _ => Err(EntryError::Lengths.into()),
    }
}

/// Returns the start of a frame.
pub(crate) fn head(term: Term, number: u64) -> Bytes {
    Bytes::from([term.0.to_le_bytes(), number.to_le_bytes()].concat())
}

/// Takes the term and the number from the start of a frame.
pub(crate) fn take_head(body: &mut Bytes) -> Result<(Term, u64), StandbyError> {
    let mut next = || body.try_get_u64_le().map_err(|_| EntryError::Truncated);
    Ok((Term(next()?), next()?))
}

#[derive(Debug, Default)]
struct Stage {
    name: LogIndex,
    pieces: Vec<Bytes>,
    bytes: usize,
}

/// The stages of one term, after a prefix of its messages.
#[derive(Debug, Default)]
pub(crate) struct Standby {
    pub term: Term,
    /// The number of the last message that it reflects.
    pub number: u64,
    stages: BTreeMap<Arc<str>, Stage>,
    bytes: usize,
}

impl Standby {
    pub(super) fn new(term: Term) -> Self {
        Self { term, ..Self::default() }
    }

    /// Decodes what [`Standby::copy`] returned.
    pub fn decode(mut body: Bytes) -> Result<Self, StandbyError> {
        let (term, number) = take_head(&mut body)?;
        let mut standby = Self::new(term);
        while !body.is_empty() {
            standby.receive(Message::take(&mut body)?)?;
        }
        Ok(Self { number, ..standby })
    }

    /// Returns the body of a frame with all stages.
    pub fn copy(&self) -> Vec<Bytes> {
        let pieces = self.stages.values().flat_map(|stage| stage.pieces.iter().cloned());
        std::iter::once(head(self.term, self.number)).chain(pieces).collect()
    }

    /// Returns its size.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Applies the next message from a peer, unless the standby would then be too large.
    pub(super) fn receive(&mut self, message: Message) -> Result<(), StandbyError> {
        if message.name.is_some() && self.bytes + message.bytes() > STANDBY_BYTES_MAX {
            return Err(StandbyError::TooLarge);
        }
        self.apply(message);
        Ok(())
    }

    /// Applies the next message.
    pub(super) fn apply(&mut self, message: Message) {
        self.number = self.number.saturating_add(1);
        if self.stages.get(&message.id).is_some_and(|stage| Some(stage.name) != message.name) {
            self.bytes -= self.stages.remove(&message.id).map_or(0, |stage| stage.bytes);
        }
        if let Some(name) = message.name {
            let bytes = message.bytes();
            let stage = self.stages.entry(message.id).or_insert_with(|| Stage { name, ..Stage::default() });
            stage.pieces.extend(message.pieces);
            (stage.bytes, self.bytes) = (stage.bytes + bytes, self.bytes + bytes);
        }
    }

    /// Decodes its stages.
    pub fn into_stages(self) -> Result<BTreeMap<Arc<str>, KeptStage>, StandbyError> {
        let mut stages = BTreeMap::new();
        for (id, Stage { name, pieces, .. }) in self.stages {
            let (mut body, mut steps) = (Bytes::from(pieces.concat()), Vec::new());
            while !body.is_empty() {
                if let StandbyChange::Add(_, _, step) = decode(&mut body)? {
                    steps.push(step);
                }
            }
            stages.insert(id, KeptStage { name, steps });
        }
        Ok(stages)
    }
}
