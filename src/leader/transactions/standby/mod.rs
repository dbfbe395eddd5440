//! Copies the in-memory stages to the *standby* of every voter, so that the next leader can take them over.
//!
//! The leader numbers the changes of its stages, and the sequencer streams them to the voters (`log/standby`). Only
//! these messages change a standby: each adds to a stage, or drops it. A write is acknowledged once a majority holds
//! its message. That takes one round trip, but no sync and no entry.
//!
//! A stage leaves the standby only when the leader has applied the entry that ends it or finishes its move to the log,
//! because an entry in flight may still be lost. An abort by the broker is such a move, or the next leader could commit
//! the stage.
//!
//! `protection` decides whether memory may be used, and `recovery` takes over what an earlier leader has left.

pub(in crate::leader) mod protection;
pub(in crate::leader) mod recovery;

use std::collections::VecDeque;
use std::sync::Arc;

use super::Transactions;
use super::queue::TransactionHandler;
use super::stage::{Begin, UNSENT};
use super::stages::StageHandler;
use crate::config::limits;
use crate::leader::EventContext;
use crate::state::command::StampedStep;
use crate::types::LogIndex;

/// What a message takes in a standby besides the id and the staged data. It is more than any node counts.
const MESSAGE_OVERHEAD_BYTES: usize = 512;

/// One message of the stream.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum StandbyChange {
    /// Adds to the id's stage, which has this name (`state/recovery.rs`).
    Add(Arc<str>, LogIndex, StampedStep),
    /// Removes the id's stage.
    Drop(Arc<str>),
}

/// The leader's end of the stream.
#[derive(Debug, Default)]
pub(super) struct Stream {
    /// The messages that the sequencer has not taken yet.
    changes: Vec<StandbyChange>,
    /// The number of the last message. The first has number 1.
    sent: u64,
    /// A majority holds the messages up to this one.
    held: u64,
    /// The later messages that add to a stage, with its id.
    awaited: VecDeque<(u64, Arc<str>)>,
    /// The size of the standby.
    bytes: usize,
}

impl Stream {
    fn send(&mut self, change: StandbyChange) -> u64 {
        self.changes.push(change);
        self.sent += 1;
        self.sent
    }
}

impl StageHandler<'_> {
    /// Streams what the waiting responses of an in-memory stage need, and sends those that need nothing more.
    pub(super) fn advance_acks(&mut self, cx: &mut EventContext<'_>, id: &Arc<str>) {
        if !self.transactions.stream_stage(cx, id, self.settings.entry_bytes_max) {
            // The responses then wait for the log. If a begin marker is in flight, its result repeats this call.
            self.move_to_log(cx, id);
            return;
        }
        let held = self.transactions.stream.as_ref().map_or(0, |stream| stream.held);
        let Some(stage) = self.transactions.stage_mut(id) else { return };
        let has_begun = matches!(stage.begin, Begin::Absent | Begin::Applied(_));
        while let Some(ack) = stage.acks.pop_front_if(|ack| has_begun && ack.number <= held) {
            (stage.acknowledged, stage.active_ms) = (true, cx.now.mono_ms);
            cx.reply(ack.token, ack.response);
        }
    }
}

impl TransactionHandler<'_> {
    /// Sends the responses that waited until a majority held the messages up to `number`.
    pub fn standby_held(&mut self, cx: &mut EventContext<'_>, number: u64) {
        while let Some(stream) = &mut self.transactions.stream {
            stream.held = stream.held.max(number);
            let Some((_, id)) = stream.awaited.pop_front_if(|(awaited, _)| *awaited <= number) else { return };
            self.stage_handler().advance_acks(cx, &id);
            self.run_queue(cx, &id);
        }
    }
}

impl Transactions {
    /// Returns the messages that the sequencer has not taken yet, if this term has a standby.
    pub fn standby_changes(&mut self) -> Option<&mut Vec<StandbyChange>> {
        self.stream.as_mut().map(|stream| &mut stream.changes)
    }

    /// Sends what was staged for the newest waiting responses, and gives them the number of their message. Returns
    /// false if that does not fit into the standby, or the stage does not fit into one entry.
    ///
    /// The first message is sent even if it is empty, because the response to EndTxn depends on whether a transaction
    /// is open. A retry stages nothing, and waits for the message of the original.
    fn stream_stage(&mut self, cx: &EventContext<'_>, id: &Arc<str>, entry_bytes_max: usize) -> bool {
        let stage = self.by_id.get_mut(id).and_then(|transaction| transaction.stage.as_deref_mut());
        let Some(stage) = stage.filter(|stage| stage.acks.back().is_some_and(|ack| ack.number == UNSENT)) else {
            return true;
        };
        let mut number = 0;
        if let (Some(stream), Some(streamed)) = (&mut self.stream, &mut stage.streamed) {
            let queued_bytes = streamed.unsent.queued_bytes();
            if queued_bytes > 0 || streamed.number == 0 {
                let bytes = queued_bytes + 3 * id.len() + MESSAGE_OVERHEAD_BYTES;
                if stage.entry_bytes > entry_bytes_max || stream.bytes + bytes > limits::STANDBY_BYTES_MAX {
                    return false;
                }
                let name = cx.machine.transactions().stage_name(id).unwrap_or_default();
                let step =
                    streamed.unsent.take(id, stage.producer, (usize::MAX, usize::MAX)).0.expect("no step was proposed");
                streamed.number = stream.send(StandbyChange::Add(id.clone(), name, step));
                stream.awaited.push_back((streamed.number, id.clone()));
                (stream.bytes, streamed.bytes) = (stream.bytes + bytes, streamed.bytes + bytes);
            }
            number = streamed.number;
        }
        stage.acks.iter_mut().rev().take_while(|ack| ack.number == UNSENT).for_each(|ack| ack.number = number);
        true
    }

    /// Removes the id's stage from the standby, because the log has it or its end.
    pub(super) fn drop_from_standby(&mut self, id: &str) {
        self.note_recovered(id);
        let stage = self.by_id.get_mut(id).and_then(|transaction| transaction.stage.as_deref_mut());
        let streamed = stage.and_then(|stage| stage.streamed.take()).filter(|streamed| streamed.number > 0);
        if let (Some(stream), Some(streamed)) = (&mut self.stream, streamed) {
            stream.bytes -= streamed.bytes;
            stream.send(StandbyChange::Drop(id.into()));
        }
    }
}
