//! Decides what a relay commits, what it confirms to PostgreSQL, and when it stops. It is pure.
//!
//! A [`Progress`] lasts for one attempt. The caller gives it each [`Event`] with the time, and takes the returned
//! [`Step`]s in order. If a step fails, the caller drops it and starts again from the stored position. Only a
//! [`Caution`] outlasts an attempt. The scripts in `golden` show each rule.
//!
//! The relay commits whole database transactions when the stream pauses, or when 1 MiB waits. A larger one goes alone,
//! in pieces of one Kafka transaction. Its timeout is 60 s. After a transaction has failed at an age of 30 s or more,
//! the timeout is 15 minutes.
//!
//! After 5 s without a transaction, the relay writes a *marker* with `pg_logical_emit_message`. That becomes the
//! anchor, so an idle table holds no log. The relay confirms an anchor to the slot only after another commit that began
//! at least 5 s later. So the slot can refill the last seconds that Katomic's backup lacks.

use std::collections::VecDeque;

use super::failure::{Fault, Stop, WayOn};
use super::history::other_history;
use super::position::{Anchor, Lsn};
use super::records::Record;
pub(super) use caution::{Caution, LONG_TRANSACTION_TIMEOUT_MS, Refusal, Refused};

mod caution;
#[cfg(test)]
mod schedules;
#[cfg(test)]
mod scripts;

/// Records are sent when this much waits.
const WAITING_BYTES_MAX: usize = 1 << 20;
/// After this long without a transaction, a marker lets the slot advance.
const MARKER_AFTER_MS: u64 = 5_000;
/// The slot keeps what was relayed this recently, because Katomic's backup may lack it.
const CONFIRM_AFTER_MS: u64 = 5_000;
const STATUS_EVERY_MS: u64 = 1_000;

/// What has happened.
#[derive(Debug)]
pub(super) enum Event {
    /// A transaction follows, which has this commit.
    Begin(Anchor),
    Row(Record),
    BadRow(Fault),
    /// The stream has ended in an error that no new start cures.
    Stop(Stop),
    End,
    /// PostgreSQL has sent every transaction that commits before this LSN.
    Keepalive(Lsn),
    /// The stream has nothing more for now.
    Pause,
    /// The last [`Step::Commit`] has succeeded.
    Committed,
}

/// What the caller must do.
#[derive(Debug)]
pub(super) enum Step {
    /// Produce a part of a large transaction.
    Produce(Piece),
    /// Produce the records, and commit them with the position.
    Commit(Piece),
    Marker,
    /// Tell PostgreSQL that the relay is alive, and needs no transaction before this LSN.
    Status(Option<Lsn>),
    Stop(Stop),
}

/// Records of whole transactions, or of a part of one.
#[derive(Debug)]
pub(super) struct Piece {
    pub records: Vec<Record>,
    /// The commit of the last of these transactions.
    pub anchor: Anchor,
    /// The commit of the last of them that had rows.
    pub last_row: Option<Anchor>,
    transactions: usize,
    bytes: usize,
}

impl Piece {
    /// Returns a transaction without records.
    pub fn of(anchor: Anchor) -> Self {
        Self { records: Vec::new(), anchor, last_row: None, transactions: 1, bytes: 0 }
    }

    pub fn push(&mut self, record: Record) {
        self.bytes += record.size_bytes();
        self.records.push(record);
    }

    /// Takes the records if they should be sent now.
    pub fn take_if_full(&mut self) -> Option<Self> {
        (self.bytes >= WAITING_BYTES_MAX).then(|| std::mem::replace(self, Self::of(self.anchor)))
    }
}

/// Where the stream is.
#[derive(Debug)]
enum Place {
    /// This transaction must come first.
    BeforeAnchor(Anchor),
    InAnchor,
    Between,
    /// `is_large` says that a part of the transaction has been produced.
    In {
        open: Piece,
        is_large: bool,
    },
}

/// See the module.
#[derive(Debug)]
pub(super) struct Progress {
    place: Place,
    /// The whole transactions that wait for a commit.
    waiting: Option<Piece>,
    alone_until: Lsn,
    /// The commit that was last asked for, and when.
    committing: (Lsn, u64),
    /// The committed anchors that are not confirmed yet, each with the time of its success.
    unconfirmed: VecDeque<(Lsn, u64)>,
    confirmed: Option<Lsn>,
    /// When the last transaction ended, or the last marker was asked for.
    active_ms: u64,
    status_ms: u64,
}

impl Progress {
    /// Begins at the `anchor` that [`History::resume`](super::history::History::resume) has returned.
    pub fn start(anchor: Anchor, caution: &Caution, now_ms: u64) -> Self {
        let lsn = anchor.lsn;
        Self {
            place: if anchor.time.is_some() { Place::BeforeAnchor(anchor) } else { Place::Between },
            waiting: None,
            alone_until: caution.alone_until,
            committing: (lsn, now_ms),
            unconfirmed: VecDeque::from_iter(anchor.time.map(|_| (lsn, now_ms))),
            confirmed: None,
            active_ms: now_ms,
            status_ms: now_ms,
        }
    }

    /// Returns the LSN for a status that PostgreSQL has asked for.
    pub fn confirmed(&self) -> Option<Lsn> {
        self.confirmed
    }

    /// Returns the steps that follow from an event.
    ///
    /// # Errors
    /// If the event cannot occur at this place in the stream.
    pub fn on(&mut self, event: Event, now_ms: u64) -> Result<Vec<Step>, &'static str> {
        let mut steps = Vec::new();
        match (event, &mut self.place) {
            (Event::Committed, _) => self.note_commit(now_ms),
            (Event::Pause, _) => self.pause(now_ms, &mut steps),
            (Event::Begin(first), Place::BeforeAnchor(anchor)) if first == *anchor => self.place = Place::InAnchor,
            (Event::Begin(_), Place::BeforeAnchor(anchor)) => steps.push(missing(*anchor)),
            (Event::Keepalive(sent), Place::BeforeAnchor(anchor)) if sent > anchor.lsn => steps.push(missing(*anchor)),
            (Event::Keepalive(_), _) | (Event::Row(_) | Event::BadRow(..), Place::InAnchor) => {}
            (Event::End, Place::InAnchor) => self.place = Place::Between,
            (Event::Begin(next), Place::Between) => self.place = Place::In { open: Piece::of(next), is_large: false },
            (Event::Row(record), Place::In { open, is_large }) => {
                open.push(record);
                let is_full = |waiting: &mut Piece| waiting.bytes + open.bytes >= WAITING_BYTES_MAX;
                steps.extend(self.waiting.take_if(is_full).map(Step::Commit));
                if let Some(full) = open.take_if_full() {
                    *is_large = true;
                    steps.push(Step::Produce(full));
                }
            }
            (Event::BadRow(fault), place) => {
                // Between transactions, it is another program's message, which only a later LSN leaves out.
                let commit = if let Place::In { open, .. } = place { Some(open.anchor.lsn) } else { None };
                return self.on(Event::Stop(fault.stop(commit)), now_ms);
            }
            (Event::Stop(stop), _) => {
                steps.extend(self.waiting.take().map(Step::Commit).into_iter().chain([Step::Stop(stop)]))
            }
            (Event::End, Place::In { .. }) => self.end(now_ms, &mut steps),
            _ => return Err("its messages are out of order"),
        }
        if let Some(Step::Commit(piece)) = steps.first() {
            self.committing = (piece.anchor.lsn, now_ms);
        }
        if now_ms.saturating_sub(self.status_ms) >= STATUS_EVERY_MS {
            self.status_ms = now_ms;
            steps.push(Step::Status(self.confirmed));
        }
        Ok(steps)
    }

    fn end(&mut self, now_ms: u64, steps: &mut Vec<Step>) {
        let Place::In { open: mut whole, is_large } = std::mem::replace(&mut self.place, Place::Between) else {
            return;
        };
        self.active_ms = now_ms;
        whole.last_row = (is_large || !whole.records.is_empty()).then_some(whole.anchor);
        if let Some(mut earlier) = self.waiting.take() {
            earlier.records.append(&mut whole.records);
            let (transactions, bytes) = (earlier.transactions + 1, earlier.bytes + whole.bytes);
            let last_row = whole.last_row.or(earlier.last_row);
            whole = Piece { records: earlier.records, anchor: whole.anchor, last_row, transactions, bytes };
        }
        if is_large || whole.anchor.lsn <= self.alone_until {
            steps.push(Step::Commit(whole));
        } else {
            self.waiting = Some(whole);
        }
    }

    fn pause(&mut self, now_ms: u64, steps: &mut Vec<Step>) {
        steps.extend(self.waiting.take().map(Step::Commit));
        // Before the anchor, a marker also makes a stream that lacks it go past it.
        let is_between = matches!(self.place, Place::Between | Place::BeforeAnchor(_));
        if is_between && now_ms.saturating_sub(self.active_ms) >= MARKER_AFTER_MS {
            self.active_ms = now_ms;
            steps.push(Step::Marker);
        }
    }

    fn note_commit(&mut self, now_ms: u64) {
        let (lsn, began_ms) = self.committing;
        while let Some((old, _)) = self.unconfirmed.pop_front_if(|(_, at_ms)| *at_ms + CONFIRM_AFTER_MS <= began_ms) {
            self.confirmed = Some(old);
        }
        self.unconfirmed.push_back((lsn, now_ms));
    }
}

fn missing(anchor: Anchor) -> Step {
    let evidence = format!("the log lacks the last relayed transaction, which committed at {}", anchor.lsn);
    Step::Stop(other_history(&evidence, WayOn::Restored))
}
