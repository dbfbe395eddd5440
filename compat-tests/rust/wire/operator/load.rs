//! A transactional producer that writes one record to every partition, and remembers which it has committed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::ResponseError;
use kafka_protocol::messages as m;
use kafka_protocol::protocol::Request;
use parking_lot::{Mutex, MutexGuard};

use super::one_round::Sessions;
use super::site::ask;
use super::walk::{NO_RECORD, Partition};
use crate::client::{Writer, keyed_by};
use crate::harness::found;
use crate::producing;
use crate::requests::name;

/// The writers that take turns while the load is on.
const WRITERS: [fn(&mut State) -> Option<()>; 4] =
    [State::transact, State::write_atomically, State::write_restartably, State::write_fused];

pub struct Load(Arc<Mutex<State>>);

#[derive(Default)]
pub struct State {
    pub is_on: bool,
    /// The numbers of each partition's records, by offset.
    pub written: BTreeMap<Partition, Vec<u64>>,
    /// Whether a topic may have send order, so that markers and aborted records take offsets.
    pub has_send_order: bool,
    pub brokers: Vec<String>,
    /// The machine that answered last.
    pub leader: usize,
    /// The machines' HTTP addresses.
    pub http: Vec<String>,
    pub number: u64,
    pub sessions: Sessions,
}

impl Load {
    /// Starts a thread that ends when this is dropped.
    pub fn start(brokers: Vec<String>) -> Self {
        let state = Arc::new(Mutex::new(State { brokers, ..State::default() }));
        let weak = Arc::downgrade(&state);
        std::thread::spawn(move || {
            for (state, write) in std::iter::from_fn(|| weak.upgrade()).zip(WRITERS.into_iter().cycle()) {
                Some(state.lock()).filter(|state| state.is_on).and_then(|mut state| write(&mut state));
                std::thread::sleep(Duration::from_millis(100));
            }
        });
        Self(state)
    }

    /// Waits until no transaction is in doubt.
    pub fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }
}

impl State {
    /// Commits this many transactions.
    pub fn write(&mut self, count: usize) {
        (0..count).for_each(|_| found("a commit", || self.transact()));
    }

    /// Starts or stops the load. Before it stops, each writer must commit once more.
    pub fn set_on(&mut self, is_on: bool) {
        if std::mem::replace(&mut self.is_on, is_on) && !is_on {
            (0..).zip(WRITERS).for_each(|(at, write)| found(&format!("a commit of writer {at}"), || write(self)));
        }
    }

    pub fn note_committed(&mut self) {
        self.written.values_mut().for_each(|numbers| numbers.push(self.number));
    }

    pub fn log_end(&mut self, (topic, partition): Partition) -> usize {
        let list = crate::offsets::request(&name(topic), partition, -1);
        let listed = found("ListOffsets", || self.ask(&list, 4, |it| it.topics[0].partitions[0].error_code));
        listed.topics[0].partitions[0].offset as usize
    }

    /// Notes a transaction that has ended. In send order it has a marker, and an aborted record has an offset too.
    pub fn note_ended(&mut self, is_committed: bool) -> Option<()> {
        if is_committed {
            self.note_committed();
        }
        for (of, mut numbers) in self.written.clone().into_iter().filter(|_| self.has_send_order).collect::<Vec<_>>() {
            let (end, hidden) = (self.log_end(of), if is_committed { 1 } else { 2 });
            assert!([numbers.len(), numbers.len() + hidden].contains(&end), "{of:?} ends at {end}: {numbers:?}");
            numbers.resize(end, NO_RECORD);
            self.written.insert(of, numbers);
        }
        is_committed.then_some(())
    }

    /// Returns the first response that is not a retriable error.
    pub fn ask<R: Request>(&mut self, request: &R, version: i16, code: fn(&R::Response) -> i16) -> Option<R::Response> {
        let is_final = |error: ResponseError| !error.is_retriable() && error != ResponseError::ConcurrentTransactions;
        (0..self.brokers.len()).find_map(|_| {
            let response = ask(&self.brokers[self.leader], request, version);
            let response = response.filter(|it| ResponseError::try_from_code(code(it)).is_none_or(is_final));
            self.leader = (self.leader + usize::from(response.is_none())) % self.brokers.len();
            response
        })
    }

    fn init(&mut self) -> Option<m::InitProducerIdResponse> {
        let init = m::InitProducerIdRequest::default().with_transactional_id(Some(m::TransactionalId("load".into())));
        self.ask(&init.with_transaction_timeout_ms(600_000), 4, |it| it.error_code).filter(|it| it.error_code == 0)
    }

    fn transact(&mut self) -> Option<()> {
        self.transact_around(|| ())
    }

    /// Calls `meanwhile` before it ends the transaction. Returns None unless that is committed. Every seventh is
    /// aborted.
    pub fn transact_around(&mut self, meanwhile: impl FnOnce()) -> Option<()> {
        self.number += 1;
        let (id, number, pair) = (m::TransactionalId("load".into()), self.number, self.init()?);
        let writer = Writer { id: pair.producer_id.0, epoch: pair.producer_epoch, transactional: true };
        let is_sent = self.written.clone().into_keys().all(|(topic, partition)| {
            let request = producing::request(&name(topic), vec![(partition, keyed(writer, 0, number))]);
            let code = |response: &m::ProduceResponse| response.responses[0].partition_responses[0].error_code;
            self.ask(&request.with_transactional_id(Some(id.clone())), 12, code).is_some_and(|it| code(&it) == 0)
        });
        let is_committed = is_sent && {
            meanwhile();
            let end = m::EndTxnRequest::default().with_transactional_id(id).with_committed(!number.is_multiple_of(7));
            let end = end.with_producer_id(pair.producer_id).with_producer_epoch(pair.producer_epoch);
            let code = found("the outcome of a transaction", || self.ask(&end, 5, |it| it.error_code)).error_code;
            code == 0 && end.committed
        };
        if self.has_send_order && !is_committed {
            found("the abort of a transaction", || self.init());
        }
        self.note_ended(is_committed)
    }
}

/// Returns a batch of one record, with a key of its own.
pub fn keyed(writer: Writer, sequence: i32, number: u64) -> bytes::Bytes {
    padded(writer, sequence, number, 0)
}

/// The same, with this many more zeros before the number in its value.
pub fn padded(writer: Writer, sequence: i32, number: u64, zeros: usize) -> bytes::Bytes {
    keyed_by(writer, sequence, number.to_be_bytes(), &format!("{}{number:0192}", "0".repeat(zeros)))
}
