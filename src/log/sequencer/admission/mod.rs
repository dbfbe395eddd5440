//! The policy of fair admission: which write enters the log next. It is pure, and the time is an argument.
//!
//! An entry waits for all entries before it, so the queue is kept in front of the log, where it can be reordered.
//!
//! - A *writer* is a connection. Its requests keep their order.
//! - A *small* writer has had little pending lately, or writes far less than the heaviest. It does not wait.
//! - The others are *bulk*. They take turns by bytes. While there is a small writer, they share the [`Window`].
//! - In a cluster, bulk has at most half a second in flight, and waits for starved [`Followers`].
//!
//! Around the queue:
//!
//! - A queued request is decoded and validated already, so it enters without delay.
//! - A large Produce for several partitions enters in pieces. As in Kafka, only a transaction is atomic across
//!   partitions.
//! - The wait does not count towards the client's timeouts on the leader.
//! - An abort or InitProducerId closes that producer's other connections if they have queued requests. A commit lets
//!   them in first. So no record joins a later transaction, or a later batch of a fused worker.
//! - A lagging segment writer holds bulk first. Small requests have a reserve of a 64th beyond
//!   `queued.max.request.bytes`.

mod followers;
#[cfg(test)]
mod tests;
mod window;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::config::limits::{PROPOSALS_ADMITTED_MAX, PROPOSED_BYTES_MAX};
use crate::leader::Ticket;
use crate::leader::request::{Caller, Client};
use crate::log::raft::commit_times::Lag;
use crate::types::ConnectionId;
use followers::Followers;
use window::{WINDOW_BYTES_MIN, Window};

/// A writer is small while it has no more than this pending. It is half of the Java producer's `batch.size`.
const SMALL_BYTES: u64 = 8 << 10;
/// So is a writer that the heaviest exceeds by this factor.
const HEAVIER_BY: u64 = 8;
/// Bulk leaves a quarter of the limits at which no connection is read.
const BULK_BYTES_MAX: u64 = PROPOSED_BYTES_MAX as u64 / 4 * 3;
const BULK_ENTRIES_MAX: usize = PROPOSALS_ADMITTED_MAX / 4 * 3;
/// A writer is forgotten after this long without a write.
const ACTIVE_US: u64 = 5_000_000;
/// A closed connection may send further requests until its earlier ones are answered.
const CLOSED_US: u64 = 60_000_000;
/// A writer's recent bytes shrink by a quarter this often, so they come to those of about one second.
const DECAY_US: u64 = 250_000;
/// The pause after a probe that was not applied. Once Raft has stopped, every probe fails at once.
const PROBE_PAUSE_MS: u64 = 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Class {
    Small,
    Bulk,
}

/// The permission for a request's entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Pass {
    pub connection: ConnectionId,
    pub class: Class,
}

/// What happens to a request that arrives.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// It is decided now. A request that writes nothing has no pass.
    Decide(Option<Pass>),
    /// It must be given to [`Admission::enqueue`].
    Queue,
    /// Its connection was closed.
    Drop,
}

/// A writer, as the status page shows it.
#[derive(Debug)]
pub(crate) struct WriterLoad {
    pub connection: ConnectionId,
    pub client: Client,
    pub bytes_per_second: u64,
    pub queued_bytes: u64,
    pub is_small: bool,
}

#[derive(Debug)]
struct Writer<T> {
    client: Client,
    queue: VecDeque<(u64, T)>,
    /// The value of [`Admission::served`] at which its last request in the line has had its share.
    turn: u64,
    /// Queued or in flight.
    pending_bytes: u64,
    /// A decaying maximum of `pending_bytes`.
    peak_bytes: u64,
    recent_bytes: u64,
    is_small: bool,
    is_closed: bool,
    expires_us: u64,
}

/// An entry in flight.
#[derive(Debug)]
struct Charge {
    ticket: Ticket,
    bytes: u64,
    class: Class,
    connection: Option<ConnectionId>,
    proposed_us: u64,
    is_unloaded: bool,
}

/// The writers of one term, with their queued requests of type `T`.
#[derive(Debug)]
pub(super) struct Admission<T> {
    writers: BTreeMap<ConnectionId, Writer<T>>,
    /// The writers that have a queue, by turn.
    line: BTreeSet<(u64, ConnectionId)>,
    /// The bytes that a writer would have got if it had always been in the line.
    served: u64,
    in_flight: VecDeque<Charge>,
    counts: Counts,
    window: Window,
    followers: Followers,
    /// Up to when the time with bulk in flight is counted.
    counted_us: u64,
    decayed_us: u64,
    /// No probe is proposed before this time.
    probe_from_us: u64,
}

#[derive(Debug, Default)]
struct Counts {
    small_writers: usize,
    queued: usize,
    heaviest_bytes: u64,
    small_bytes: u64,
    bulk_bytes: u64,
    /// Entries of bulk in flight that had a pass. Those that the leader proposes by itself must not shut bulk out.
    bulk_entries: usize,
    unloaded_entries: usize,
}

impl<T> Admission<T> {
    pub fn new() -> Self {
        Self {
            writers: BTreeMap::new(),
            line: BTreeSet::new(),
            served: 0,
            in_flight: VecDeque::new(),
            counts: Counts::default(),
            window: Window::default(),
            followers: Followers::default(),
            counted_us: 0,
            decayed_us: 0,
            probe_from_us: 0,
        }
    }

    /// Classifies a request that will add `bytes` to the log. `is_held` says that no bulk may enter now.
    pub fn arrive(&mut self, now_us: u64, caller: &Caller, bytes: u64, is_held: bool) -> Verdict {
        self.decay(now_us);
        let writer = self.writers.entry(caller.connection).or_insert_with(|| Writer::new(caller));
        if writer.is_closed {
            return Verdict::Drop;
        }
        let counts = &mut self.counts;
        writer.peak_bytes = writer.peak_bytes.max(writer.pending_bytes + bytes);
        writer.recent_bytes += bytes;
        writer.expires_us = now_us + ACTIVE_US;
        counts.heaviest_bytes = counts.heaviest_bytes.max(writer.recent_bytes);
        let is_tiny = writer.peak_bytes <= SMALL_BYTES;
        let is_small = is_tiny || HEAVIER_BY * writer.recent_bytes <= counts.heaviest_bytes;
        counts.small_writers = counts.small_writers + usize::from(is_small) - usize::from(writer.is_small);
        writer.is_small = is_small;
        let class = if !writer.queue.is_empty() {
            return Verdict::Queue;
        } else if is_tiny || is_small && counts.small_bytes + bytes <= WINDOW_BYTES_MIN.max(self.window.bytes() / 4) {
            Class::Small
        } else if self.line.is_empty() && !is_held && self.may_enter(now_us, bytes) {
            Class::Bulk
        } else {
            return Verdict::Queue;
        };
        Verdict::Decide(Some(Pass { connection: caller.connection, class }))
    }

    /// Classifies a request that adds little or nothing to the log. It only waits for its own connection.
    pub fn arrive_free(&self, connection: ConnectionId) -> Verdict {
        match self.writers.get(&connection) {
            Some(writer) if writer.is_closed => Verdict::Drop,
            Some(writer) if !writer.queue.is_empty() => Verdict::Queue,
            Some(_) | None => Verdict::Decide(None),
        }
    }

    /// Queues a request that has just got [`Verdict::Queue`].
    pub fn enqueue(&mut self, connection: ConnectionId, bytes: u64, request: T) {
        let writer = self.writers.get_mut(&connection).expect("only a known writer is told to queue");
        writer.queue.push_back((bytes, request));
        writer.pending_bytes += bytes;
        self.counts.queued += 1;
        if writer.queue.len() == 1 {
            self.line.extend(writer.next_turn(self.served).map(|turn| (turn, connection)));
        }
    }

    /// Takes the request whose turn it is, if it may enter.
    pub fn next(&mut self, now_us: u64, is_held: bool) -> Option<(Option<Pass>, T)> {
        let (turn, connection) = *self.line.first()?;
        let (bytes, _) = *self.writers.get(&connection)?.queue.front()?;
        if bytes > 0 && (is_held || self.is_draining(now_us) || !self.may_enter(now_us, bytes)) {
            return None;
        }
        self.served = (self.served + bytes / self.line.len() as u64).max(turn - bytes);
        Some(((bytes > 0).then_some(Pass { connection, class: Class::Bulk }), self.take(connection, |_| true)?))
    }

    /// Takes a connection's first request out of turn, if it is `wanted`.
    pub fn take(&mut self, connection: ConnectionId, wanted: impl FnOnce(&T) -> bool) -> Option<T> {
        let writer = self.writers.get_mut(&connection)?;
        let (bytes, request) = writer.queue.pop_front_if(|(_, request)| wanted(request))?;
        writer.pending_bytes -= bytes;
        self.counts.queued -= 1;
        self.line.remove(&(if bytes > 0 { writer.turn } else { 0 }, connection));
        self.line.extend(writer.next_turn(self.served).map(|turn| (turn, connection)));
        Some(request)
    }

    /// Drops a connection's requests, and those that it sends later.
    pub fn close(&mut self, now_us: u64, connection: ConnectionId) {
        while self.take(connection, |_| true).is_some() {}
        if let Some(writer) = self.writers.get_mut(&connection) {
            self.counts.small_writers -= usize::from(std::mem::take(&mut writer.is_small));
            (writer.is_closed, writer.expires_us) = (true, now_us + CLOSED_US);
        }
    }

    fn may_enter(&self, now_us: u64, bytes: u64) -> bool {
        self.has_room(bytes) && self.opens_us() <= now_us
    }

    fn opens_us(&self) -> u64 {
        if self.has_small_writers() && self.counts.bulk_entries > 0 { self.window.opens_us() } else { 0 }
    }

    /// Returns when [`Admission::next`] must be called, even if no entry ends before.
    pub fn next_due_us(&self, now_us: u64) -> Option<u64> {
        let (bytes, _) = self.writers.get(&self.line.first()?.1)?.queue.front()?;
        if self.lacks_probe(now_us) && now_us < self.probe_from_us {
            return Some(self.probe_from_us);
        }
        Some(self.opens_us()).filter(|opens_us| *opens_us > now_us && self.has_room(*bytes))
    }

    fn has_room(&self, bytes: u64) -> bool {
        let Counts { bulk_bytes, bulk_entries, .. } = self.counts;
        let fits = match bulk_entries {
            0 => true,
            1 if bulk_bytes + bytes <= self.window.overlap_bytes() => true,
            _ => bulk_bytes < self.window_bytes(),
        };
        fits && bulk_bytes < BULK_BYTES_MAX && bulk_entries < BULK_ENTRIES_MAX
    }

    /// Returns whether bulk pauses, so that the unloaded round can be measured. Every window depends on it.
    fn is_draining(&self, now_us: u64) -> bool {
        let has_window = self.has_small_writers() || self.window_bytes() < BULK_BYTES_MAX;
        has_window && !self.line.is_empty() && self.window.is_round_stale(now_us)
    }

    /// Returns whether an empty entry must be proposed, because no client's entry measures the unloaded round.
    pub fn needs_probe(&self, now_us: u64) -> bool {
        self.lacks_probe(now_us) && self.probe_from_us <= now_us
    }

    fn lacks_probe(&self, now_us: u64) -> bool {
        self.is_draining(now_us) && self.counts.bulk_entries == 0 && self.counts.unloaded_entries == 0
    }

    /// Charges an entry with its true size, whether or not a request's pass covers it.
    pub fn proposed(&mut self, now_us: u64, ticket: Ticket, bytes: u64, pass: Option<Pass>) {
        let class = pass.map_or(if bytes <= SMALL_BYTES { Class::Small } else { Class::Bulk }, |pass| pass.class);
        let (counts, connection) = (&mut self.counts, pass.map(|pass| pass.connection));
        let is_unloaded = bytes <= SMALL_BYTES && counts.bulk_entries == 0;
        counts.unloaded_entries += usize::from(is_unloaded);
        if class == Class::Small {
            counts.small_bytes += bytes;
        } else {
            self.counted_us = if counts.bulk_bytes == 0 { now_us } else { self.counted_us };
            self.window.pace(now_us, bytes, counts.bulk_entries == 0);
            counts.bulk_bytes += bytes;
            counts.bulk_entries += usize::from(connection.is_some());
        }
        if let Some(writer) = connection.and_then(|connection| self.writers.get_mut(&connection)) {
            writer.pending_bytes += bytes;
        }
        self.in_flight.push_back(Charge { ticket, bytes, class, connection, proposed_us: now_us, is_unloaded });
    }

    /// Releases an entry's bytes. Only one that was applied is a measurement.
    pub fn ended(&mut self, now_us: u64, ticket: Ticket, is_applied: bool) {
        let at = self.in_flight.iter().position(|charge| charge.ticket == ticket);
        let Some(charge) = at.and_then(|at| self.in_flight.remove(at)) else { return };
        if let Some(writer) = charge.connection.and_then(|connection| self.writers.get_mut(&connection)) {
            writer.pending_bytes -= charge.bytes;
        }
        self.counts.unloaded_entries -= usize::from(charge.is_unloaded);
        if is_applied {
            self.window.note_latency(now_us, now_us - charge.proposed_us, charge.is_unloaded);
        } else {
            self.probe_from_us = (now_us / 1000 + PROBE_PAUSE_MS) * 1000;
        }
        if charge.class == Class::Small {
            return self.counts.small_bytes -= charge.bytes;
        }
        self.counts.bulk_bytes -= charge.bytes;
        self.counts.bulk_entries -= usize::from(charge.connection.is_some());
        if is_applied {
            let busy_us = now_us - std::mem::replace(&mut self.counted_us, now_us);
            self.window.note_delivery(charge.bytes, now_us - charge.proposed_us, busy_us);
        }
    }

    /// Ages what the writers have used, and forgets the idle ones.
    pub fn decay(&mut self, now_us: u64) {
        let steps = (now_us - self.decayed_us) / DECAY_US;
        if steps == 0 {
            return;
        }
        self.decayed_us += steps * DECAY_US;
        let (counts, steps) = (&mut self.counts, steps.min(63));
        (counts.small_writers, counts.heaviest_bytes) = (0, 0);
        self.writers.retain(|_, it| now_us < it.expires_us || it.pending_bytes > 0 || !it.queue.is_empty());
        for writer in self.writers.values_mut() {
            writer.recent_bytes = (0..steps).fold(writer.recent_bytes, |bytes, _| bytes * 3 / 4);
            writer.peak_bytes = (writer.peak_bytes >> steps).max(writer.pending_bytes);
            counts.small_writers += usize::from(writer.is_small);
            counts.heaviest_bytes = counts.heaviest_bytes.max(writer.recent_bytes);
        }
    }

    pub fn has_small_writers(&self) -> bool {
        self.counts.small_writers > 0
    }

    /// Returns the bytes of bulk in flight at which further bulk waits.
    pub fn window_bytes(&self) -> u64 {
        if self.has_small_writers() {
            self.window.bytes().min(BULK_BYTES_MAX)
        } else if self.followers.is_empty() {
            BULK_BYTES_MAX
        } else {
            self.window.wide_bytes().min(BULK_BYTES_MAX)
        }
    }

    /// Takes the lag of each other voter, or None for one that bulk must not wait for.
    pub fn observe_followers(&mut self, now_us: u64, lags: &[(u64, Option<Lag>)]) {
        self.followers.observe(now_us, lags, self.counts.bulk_entries > 0);
    }

    /// Returns whether bulk must wait for a follower.
    pub fn awaits_follower(&self) -> bool {
        self.followers.hold_bulk()
    }

    /// Returns the size of the pieces in which a request of `bytes` should enter, if it should not enter whole.
    pub fn piece_bytes(&self, bytes: usize) -> Option<usize> {
        let is_cut = bytes as u64 > WINDOW_BYTES_MIN && self.has_small_writers();
        is_cut.then(|| (self.window_bytes() / 2).max(WINDOW_BYTES_MIN) as usize).filter(|piece| *piece < bytes)
    }

    /// Returns how many bytes of unanswered requests a connection needs to keep its share of the window full.
    pub fn read_ahead_bytes(&self) -> u64 {
        (2 * self.window_bytes() / self.line.len().max(1) as u64).max(WINDOW_BYTES_MIN)
    }

    pub fn queued_count(&self) -> usize {
        self.counts.queued
    }

    pub fn queued(&self) -> impl Iterator<Item = &T> {
        self.line.iter().flat_map(|(_, connection)| &self.writers[connection].queue).map(|(_, request)| request)
    }

    /// Returns the connections that have queued a `wanted` request.
    pub fn connections_with(&self, wanted: impl Fn(&T) -> bool) -> Vec<ConnectionId> {
        let all = self.line.iter().map(|(_, connection)| *connection);
        all.filter(|connection| self.writers[connection].queue.iter().any(|(_, request)| wanted(request))).collect()
    }

    pub fn loads(&mut self, now_us: u64) -> Vec<WriterLoad> {
        self.decay(now_us);
        let span_us = 3 * DECAY_US + now_us - self.decayed_us;
        let load = |(connection, writer): (&ConnectionId, &Writer<T>)| WriterLoad {
            connection: *connection,
            client: writer.client.clone(),
            bytes_per_second: writer.recent_bytes * 1_000_000 / span_us,
            queued_bytes: writer.queue.iter().map(|(bytes, _)| bytes).sum(),
            is_small: writer.is_small,
        };
        self.writers.iter().filter(|(_, writer)| !writer.is_closed).map(load).collect()
    }
}

impl<T> Writer<T> {
    fn new(caller: &Caller) -> Self {
        let (queue, turn, pending_bytes, peak_bytes, recent_bytes, is_small, is_closed) = Default::default();
        let client = Client::of(caller);
        Self { client, queue, turn, pending_bytes, peak_bytes, recent_bytes, is_small, is_closed, expires_us: 0 }
    }

    /// Gives the first queued request its place in the line. One that writes nothing goes to the front.
    fn next_turn(&mut self, served: u64) -> Option<u64> {
        let (bytes, _) = *self.queue.front()?;
        self.turn = self.turn.max(served) + bytes;
        Some(if bytes > 0 { self.turn } else { 0 })
    }
}
