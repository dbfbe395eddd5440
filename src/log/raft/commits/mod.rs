//! The commit ring: which records the latest commits have consumed and written, for the status page.
//!
//! Entries have neither the offsets of their records nor the previous offsets of their groups, and are soon purged. So
//! each node derives both when it applies an entry, and keeps them in memory.
//!
//! Every method that changes the ring takes the locked state, so it cannot run between the two calls around an entry.
//! A reader locks the ring only to get its next chunk.

mod chunks;
pub(crate) mod codec;
pub(crate) mod history;
mod recorder;
mod sends;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use parking_lot::Mutex;

use crate::log::clock;
use crate::state::Machine;
use crate::state::command::{Command, Effects, Outcome};
use chunks::Chunks;
pub(crate) use chunks::Reach;
use codec::{Commit, Encoder};
use recorder::Recorder;

const CHUNK_BYTES_MAX: usize = 64 << 10;
/// A small ring has smaller chunks, so that dropping one loses little.
const CHUNKS_MIN: usize = 8;
/// Open transactions in send order may take one of so many parts of the ring.
const SENDS_SHARE: usize = 4;

/// The ring of one node, which is off at first.
#[derive(Default)]
pub(crate) struct CommitRing(Mutex<Option<Ring>>);

struct Ring {
    bytes_max: usize,
    chunks: Chunks,
    recorder: Recorder,
    /// The buffer in which a commit is encoded.
    encoded: Vec<u8>,
}

impl Ring {
    fn new(machine: &Machine, bytes_max: usize) -> Self {
        let first_index = machine.applied().map_or(0, |(index, _)| index.0 + 1);
        let chunks = Chunks::new(Reach { first_index, since_ms: clock::now().wall_ms });
        Self { bytes_max, chunks, recorder: Recorder::default(), encoded: Vec::new() }
    }

    fn shrink(&mut self) {
        if self.recorder.sends.bytes() > self.bytes_max / SENDS_SHARE {
            self.recorder = Recorder::default();
        }
        self.chunks.shrink_to(self.bytes_max - self.recorder.sends.bytes());
    }
}

impl CommitRing {
    /// Sets the most memory. 0 turns the ring off, and empties it.
    pub fn resize(&self, machine: &Machine, bytes_max: usize) {
        let mut ring = self.0.lock();
        if bytes_max == 0 {
            *ring = None;
        } else {
            let ring = ring.get_or_insert_with(|| Ring::new(machine, bytes_max));
            ring.bytes_max = bytes_max;
            ring.shrink();
        }
    }

    /// Starts again after a checkpoint, whose entries this node has not applied.
    pub fn restart(&self, machine: &Machine) {
        if let Some(ring) = &mut *self.0.lock() {
            *ring = Ring::new(machine, ring.bytes_max);
        }
    }

    /// Precedes the apply of a command. `scripts/bench/instructions/test_instructions.py` finds this method and the
    /// next by name, and takes them for all the work of the ring.
    #[inline(never)]
    pub fn before_apply(&self, machine: &Machine, command: &Command) {
        if let Some(ring) = &mut *self.0.lock() {
            ring.recorder.prepare(machine, command);
        }
    }

    /// Follows the apply of that command.
    #[inline(never)]
    pub fn after_apply(&self, machine: &Machine, command: &Command, effects: &Effects, outcome: &Outcome) {
        let Some(ring) = &mut *self.0.lock() else { return };
        ring.recorder.follow_sends(command, effects, outcome, ring.bytes_max / SENDS_SHARE);
        if let Some(((kind, writer), (index, term))) = recorder::classify(command, outcome).zip(machine.applied()) {
            let mut out = Encoder::new(&mut ring.encoded, (index, term), effects.now_ms, kind, writer);
            ring.recorder.inputs(machine, command, &mut out);
            ring.recorder.outputs(effects, &mut out);
            out.finish();
            let chunk_bytes = CHUNK_BYTES_MAX.min(ring.bytes_max / CHUNKS_MIN);
            ring.chunks.push(index.0, effects.now_ms, &ring.encoded, chunk_bytes);
            if ring.encoded.len() > chunk_bytes {
                ring.encoded = Vec::new();
            }
        }
        ring.shrink();
    }

    /// Returns `None` if the ring is off. Ask after a scan, because chunks may be dropped during it.
    pub fn reach(&self) -> Option<Reach> {
        self.0.lock().as_ref().map(|ring| ring.chunks.reach)
    }

    /// Returns the commits below an index, newest first.
    pub fn below(&self, mut before: u64) -> impl Iterator<Item = Commit> {
        let (mut chunk, mut unread) = (Arc::default(), 0);
        std::iter::from_fn(move || {
            if unread == 0 {
                chunk = self.0.lock().as_ref()?.chunks.below(before)?;
                unread = chunk.len();
            }
            let mut rest = &chunk[..unread];
            let commit = codec::take_last(&mut rest, before)?;
            (unread, before) = (rest.len(), commit.index.0);
            Some(commit)
        })
    }
}
