//! Cuts a Produce for many partitions into requests that take their turns separately, and joins their responses.
//!
//! A client sends up to a full batch for each partition in one request. As one entry, that would hold small writers for
//! several windows. Kafka's partitions succeed or fail separately too, so the client cannot tell the difference.

use std::ops::Range;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::leader::request::{Acked, Produce, Response};
use crate::types::Refusal;

/// Where a response goes. If it is dropped unanswered, so is the client's sender.
pub(super) enum Recipient {
    Whole(oneshot::Sender<Response>),
    /// These batches of a request.
    Piece(Arc<Mutex<Joined>>, Range<usize>),
}

pub(super) struct Joined {
    sender: Option<oneshot::Sender<Response>>,
    results: Vec<Result<Acked, Refusal>>,
    missing: usize,
}

impl Recipient {
    pub fn is_closed(&self) -> bool {
        match self {
            Self::Whole(sender) => sender.is_closed(),
            Self::Piece(joined, _) => joined.lock().sender.as_ref().is_none_or(oneshot::Sender::is_closed),
        }
    }

    /// Sends the response, unless the client has disconnected.
    pub fn send(self, response: Response) {
        match self {
            Self::Whole(sender) => drop(sender.send(response)),
            Self::Piece(joined, batches) => joined.lock().add(batches, response),
        }
    }
}

impl Joined {
    fn add(&mut self, batches: Range<usize>, response: Response) {
        self.missing -= batches.len();
        let slots = &mut self.results[batches];
        match response {
            Response::Produced(results) => slots.iter_mut().zip(results).for_each(|(slot, result)| *slot = result),
            Response::Refused(refusal) => slots.fill(Err(refusal)),
            _ => self.sender = None,
        }
        if let Some(sender) = self.sender.take_if(|_| self.missing == 0) {
            let _ = sender.send(Response::Produced(std::mem::take(&mut self.results)));
        }
    }
}

/// Cuts a request between its batches. A piece exceeds `bytes_max` only if it is a single batch.
pub(super) fn cut(
    mut whole: Produce,
    sender: oneshot::Sender<Response>,
    bytes_max: usize,
) -> Vec<(Produce, Recipient)> {
    let (batches, mut keys) = (std::mem::take(&mut whole.batches), std::mem::take(&mut whole.keys));
    let (results, missing) = (vec![Err(Refusal::FateUnknown); batches.len()], batches.len());
    let joined = Arc::new(Mutex::new(Joined { sender: Some(sender), results, missing }));
    let (mut pieces, mut batches) = (Vec::new(), batches.into_iter().enumerate().peekable());
    while let Some(&(first, _)) = batches.peek() {
        let (mut piece, mut bytes) = (whole.clone(), 0);
        while let Some((at, batch)) = batches.next_if(|(_, it)| bytes == 0 || bytes + it.1.size_bytes() <= bytes_max) {
            bytes += batch.1.size_bytes();
            piece.keys.extend(keys.remove(&at).map(|keys| (at - first, keys)));
            piece.batches.push(batch);
        }
        let recipient = Recipient::Piece(Arc::clone(&joined), first..first + piece.batches.len());
        pieces.push((piece, recipient));
    }
    pieces
}
