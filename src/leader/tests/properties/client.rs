//! The model of a producer: which request it sends next, and what it concludes from each response.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::PARTITIONS;
use crate::leader::request::*;
use crate::state::command::OffsetWrite;
use crate::types::record_batch::sample;
use crate::types::{ConnectionId, Offset, ProducerIdAndEpoch, Refusal, TopicId, TopicPartition};

/// How a transaction ended, as its producer was told.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum End {
    Open,
    Committed,
    Nothing,
}

/// One transaction: what was acknowledged of it, by body, and how it ended.
#[derive(Clone, Debug)]
pub(super) struct Txn {
    pub(super) acknowledged: Vec<String>,
    pub(super) sent: Vec<String>,
    pub(super) offset: bool,
    pub(super) end: End,
}

/// What a client waits for.
#[derive(Clone, Debug)]
pub(super) struct Outstanding {
    pub(super) token: Token,
    pub(super) connection: ConnectionId,
    pub(super) request: Request,
}

/// A producer that does what Kafka's clients do.
pub(super) struct Client {
    pub(super) name: &'static str,
    pub(super) version: Version,
    pub(super) pair: Option<ProducerIdAndEpoch>,
    pub(super) sequences: [i32; PARTITIONS],
    /// Partitions and group added to the open TV1 transaction.
    pub(super) added: bool,
    pub(super) group_added: bool,
    pub(super) txns: Vec<Txn>,
    pub(super) in_txn: bool,
    /// The transaction must be aborted.
    pub(super) must_abort: bool,
    pub(super) outstanding: Option<Outstanding>,
    pub(super) connection: ConnectionId,
    pub(super) bodies: usize,
    /// Transactions that it wanted to commit and was told to run again.
    pub(super) lost: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Version {
    Tv1,
    Tv2,
    Plain,
}

impl Client {
    pub(super) fn new(name: &'static str, version: Version, connection: u64) -> Self {
        Self {
            name,
            version,
            pair: None,
            sequences: [0; PARTITIONS],
            added: false,
            group_added: false,
            txns: Vec::new(),
            in_txn: false,
            must_abort: false,
            outstanding: None,
            connection: ConnectionId(connection),
            bodies: 0,
            lost: 0,
        }
    }

    fn id(&self) -> Option<Arc<str>> {
        (self.version != Version::Plain).then(|| self.name.into())
    }

    pub(super) fn group(&self) -> String {
        format!("{}-{}", self.name, self.txns.len())
    }

    pub(super) fn txn(&mut self) -> &mut Txn {
        self.txns.last_mut().expect("a transaction is open")
    }

    /// The next request this client would send; `choice` decides where it is free to.
    pub(super) fn next_request(&mut self, topic: TopicId, choice: u8) -> Request {
        let Some(pair) = self.pair else {
            return Request::InitProducerId(InitProducerId {
                version: 5,
                transactional_id: self.id(),
                timeout_ms: 60_000,
                given: None,
            });
        };
        if self.version == Version::Plain {
            return self.produce(topic, pair, choice);
        }
        if !self.in_txn {
            self.in_txn = true;
            self.must_abort = false;
            (self.added, self.group_added) = (false, false);
            self.txns.push(Txn { acknowledged: Vec::new(), sent: Vec::new(), offset: false, end: End::Open });
        }
        let id: Arc<str> = self.name.into();
        if self.must_abort {
            return self.end(id, pair, false);
        }
        if self.version == Version::Tv1 && !self.added {
            let partitions = (0..PARTITIONS as i32).map(|partition| TopicPartition { topic, partition }).collect();
            let version = 3;
            return Request::AddPartitionsToTxn(AddPartitionsToTxn {
                version,
                transactional_id: id,
                producer: pair,
                partitions,
            });
        }
        match choice % 8 {
            0 | 1 if !self.txns.last().is_some_and(|txn| txn.sent.is_empty()) => self.end(id, pair, true),
            2 if !self.txns.last().is_some_and(|txn| txn.sent.is_empty()) => self.end(id, pair, false),
            3 if self.version == Version::Tv1 && !self.group_added => Request::AddOffsetsToTxn(AddOffsetsToTxn {
                version: 3,
                transactional_id: id,
                producer: pair,
                group: self.group().into(),
            }),
            3 => Request::TxnOffsetCommit(TxnOffsetCommit {
                version: if self.version == Version::Tv1 { 3 } else { 5 },
                transactional_id: id,
                producer: pair,
                member: MemberRef {
                    group: self.group().into(),
                    generation: -1,
                    member_id: "".into(),
                    instance_id: None,
                },
                offsets: vec![OffsetWrite {
                    of: TopicPartition { topic, partition: 0 },
                    offset: Offset(1),
                    leader_epoch: -1,
                    metadata: String::new(),
                }],
            }),
            _ => self.produce(topic, pair, choice),
        }
    }

    fn end(&self, transactional_id: Arc<str>, producer: ProducerIdAndEpoch, commit: bool) -> Request {
        let version = if self.version == Version::Tv1 { 3 } else { 5 };
        Request::EndTxn(EndTxn { version, transactional_id, producer, commit })
    }

    fn produce(&mut self, topic: TopicId, pair: ProducerIdAndEpoch, choice: u8) -> Request {
        let partition = usize::from(choice >> 4) % PARTITIONS;
        let count = 1 + i32::from(choice >> 6);
        self.bodies += 1;
        let body = format!("{}/{}/{}", self.name, self.txns.len(), self.bodies);
        let transactional = self.version != Version::Plain;
        if transactional {
            self.txn().sent.push(body.clone());
        }
        let pair = (pair.producer_id, pair.epoch);
        let batch = sample::batch(pair, self.sequences[partition], count, transactional, body.as_bytes());
        Request::Produce(Produce {
            version: if self.version == Version::Tv1 { 9 } else { 12 },
            transactional_id: self.id(),
            batches: vec![(TopicPartition { topic, partition: partition as i32 }, batch)],
            keys: BTreeMap::new(),
            refused: None,
        })
    }

    /// Takes the answer to what is outstanding; true if the same request must be sent again.
    pub(super) fn answered(&mut self, request: &Request, response: &Response) -> bool {
        let again = matches!(
            response,
            Response::Close
                | Response::Refused(Refusal::FateUnknown | Refusal::NotLeader | Refusal::Loading | Refusal::Overloaded)
        );
        if again {
            return true;
        }
        match (request, response) {
            (Request::InitProducerId(_), Response::ProducerId(pair)) => {
                self.pair = Some(*pair);
                self.sequences = [0; PARTITIONS];
            }
            (Request::AddPartitionsToTxn(_), Response::Parts(parts)) if parts.iter().all(Result::is_ok) => {
                self.added = true;
            }
            (Request::AddOffsetsToTxn(_), Response::Done) => self.group_added = true,
            (Request::TxnOffsetCommit(_), Response::Parts(parts)) if parts.iter().all(Result::is_ok) => {
                self.txn().offset = true;
            }
            // Every transaction has a group of its own, so a long run fills the table of offsets.
            (Request::TxnOffsetCommit(_), Response::Parts(parts)) if parts[..] == [Err(Refusal::Overloaded)] => {}
            (Request::Produce(produce), Response::Produced(parts)) => {
                let (at, batch) = &produce.batches[0];
                match parts[0] {
                    Ok(_) => {}
                    Err(Refusal::NotLeader | Refusal::FateUnknown | Refusal::Overloaded) => return true,
                    Err(refusal) => panic!("{}: a fatal answer to Produce: {refusal:?}", self.name),
                }
                let body = String::from_utf8_lossy(&batch.bytes()[61..]).into_owned();
                self.sequences[at.partition as usize] += batch.record_count();
                if self.version == Version::Plain {
                    let end = End::Committed;
                    self.txns.push(Txn { acknowledged: vec![body.clone()], sent: vec![body], offset: false, end });
                } else {
                    self.txn().acknowledged.push(body);
                }
            }
            (Request::EndTxn(end), Response::Ended(pair)) => {
                self.txn().end = if end.commit { End::Committed } else { End::Nothing };
                self.in_txn = false;
                if self.pair != Some(*pair) {
                    self.sequences = [0; PARTITIONS];
                }
                self.pair = Some(*pair);
            }
            (Request::EndTxn(end), Response::Refused(Refusal::TransactionLost)) if end.commit => {
                self.txn().end = End::Nothing;
                self.must_abort = true;
                self.lost += 1;
            }
            (request, response) => panic!("{}: {request:?} was answered with {response:?}", self.name),
        }
        false
    }
}
