//! What a relay learns from its failed attempts. It is pure.
//!
//! After a refused batch, the relay commits one database transaction at a time, and halves the batch until the node
//! has named a record. So it stops only at a transaction that cannot be stored by itself. If `init --set-aside` has
//! covered that transaction, the relay remembers what was refused, and the next attempt makes dead letters of it.

use std::collections::BTreeMap;

use super::Piece;
use crate::cli::relay::dead_letters_of;
use crate::cli::relay::failure::{Cost, Fault, Stop};
use crate::cli::relay::mapping::Mapping;
use crate::cli::relay::position::Lsn;
use crate::cli::relay::records::{Record, Row, row_with};

/// It is below the default of `max.message.bytes`.
const BATCH_BYTES_MAX: usize = 1_000_000;
const TRANSACTION_TIMEOUT_MS: u64 = 60_000;
/// The default of `transaction.max.timeout.ms`.
pub(in crate::cli::relay) const LONG_TRANSACTION_TIMEOUT_MS: u64 = 900_000;

/// What a node has refused.
#[derive(Clone, Debug)]
pub(in crate::cli::relay) enum Refused {
    /// Every record, until the topic exists and the user may write to it.
    ForNow,
    /// Some record of a batch of this size.
    Batch(usize),
    /// Every record.
    Topic,
    /// Every record of at least this size.
    Size(usize),
    /// The records with these digests.
    Records(Vec<u64>),
}

/// A node's answer to the records of one topic.
#[derive(Clone, Debug)]
pub(in crate::cli::relay) struct Refusal {
    pub topic: String,
    pub refused: Refused,
    /// The id of the first refused row.
    pub id: Option<String>,
    pub error: String,
}

impl Refusal {
    pub fn is_for_now(&self) -> bool {
        matches!(self.refused, Refused::ForNow)
    }

    /// Returns why the next attempt may do better.
    pub fn why(&self) -> String {
        match self.refused {
            Refused::ForNow => self.error.clone(),
            _ => format!("{} refuses a batch: {}; sending less", self.topic, self.error),
        }
    }

    fn fault(&self, id: Option<&str>) -> Fault {
        let remedy = match self.refused {
            Refused::Topic => {
                "Start the relay with a --topic that suits this row. No name may \
                 differ from another only in `.` and `_`."
            }
            _ => "Change the topic's settings so that it takes the row, and start the relay again.",
        };
        let cause = format!("the topic {} refuses {}: {}", self.topic, row_with(id), self.error);
        Fault { cause, remedy: remedy.to_owned(), cost: Cost::Nothing }
    }
}

/// See the module.
#[derive(Clone, Debug, Default)]
pub(in crate::cli::relay) struct Caution {
    /// The topic of the dead letters.
    dead_letters: String,
    /// Up to this commit, each transaction goes alone, so that a refusal holds back no earlier one.
    pub(super) alone_until: Lsn,
    batch_bytes: BTreeMap<String, usize>,
    /// What each topic has refused of the transactions that are set aside.
    refusals: BTreeMap<String, Vec<Refusal>>,
    needs_long_timeout: bool,
}

impl Caution {
    pub fn of_relay(name: &str) -> Self {
        Self { dead_letters: dead_letters_of(name), ..Self::default() }
    }

    pub fn batch_bytes_max(&self, topic: &str) -> usize {
        self.batch_bytes.get(topic).copied().unwrap_or(BATCH_BYTES_MAX)
    }

    pub fn transaction_timeout_ms(&self) -> u64 {
        if self.needs_long_timeout { LONG_TRANSACTION_TIMEOUT_MS } else { TRANSACTION_TIMEOUT_MS }
    }

    pub fn dead_letters_in(&self, piece: &Piece) -> usize {
        piece.records.iter().filter(|record| record.topic == self.dead_letters).count()
    }

    /// Notes that a Kafka transaction has failed at this age.
    pub fn note_failure(&mut self, age_ms: u64) {
        self.needs_long_timeout |= age_ms >= TRANSACTION_TIMEOUT_MS / 2;
    }

    /// Notes that a batch of `piece` was refused. Returns a stop if no further attempt can do better.
    pub fn note_refusal(&mut self, piece: &Piece, refusal: &Refusal, set_aside: Lsn) -> Option<Stop> {
        let commit = piece.anchor.lsn;
        self.alone_until = self.alone_until.max(commit);
        match &refusal.refused {
            Refused::ForNow => {}
            Refused::Batch(bytes) => drop(self.batch_bytes.insert(refusal.topic.clone(), bytes / 2)),
            _ if refusal.topic == self.dead_letters => return Some(refusal.fault(refusal.id.as_deref()).stop(None)),
            _ if commit <= set_aside => {
                let mut refusal = refusal.clone();
                if let Refused::Records(digests) = &mut refusal.refused {
                    digests.sort_unstable();
                }
                self.refusals.entry(refusal.topic.clone()).or_default().push(refusal);
            }
            _ if piece.transactions == 1 => return Some(refusal.fault(refusal.id.as_deref()).stop(Some(commit))),
            _ => {}
        }
        None
    }

    /// Returns the record, unless its topic is known to refuse it.
    pub fn admit(&self, record: Record) -> Result<Record, Fault> {
        let Some(refusals) = self.refusals.get(&record.topic) else { return Ok(record) };
        let digest = record.digest();
        let refusal = refusals.iter().find(|refusal| match &refusal.refused {
            Refused::Size(bytes) => record.content().size_bytes() >= *bytes,
            Refused::Records(digests) => digests.binary_search(&digest).is_ok(),
            Refused::Topic | Refused::ForNow | Refused::Batch(_) => true,
        });
        refusal.map(|it| it.fault(record.id.as_deref())).map_or(Ok(record), Err)
    }

    /// Returns what to send for a row that commits at `commit`: its record, or its dead letter if it is set aside.
    pub fn sort(
        &self,
        (row, mapping): (Row<'_>, &Mapping),
        record: Result<Record, Fault>,
        commit: Lsn,
        set_aside: Lsn,
    ) -> Result<Record, Fault> {
        if commit > set_aside {
            return record;
        }
        let letter = |fault: Fault| row.dead_letter(mapping, self.dead_letters.clone(), &fault, commit);
        // A dead letter that would be too large only names its row.
        record.and_then(|record| self.admit(record)).or_else(letter).or_else(letter)
    }
}
