//! Encodes the state machine for a checkpoint, and decodes it.
//!
//! ```text
//! 0 format u8 | 1 crc32c u32, little-endian, of all that follows | 5 the Machine in postcard
//! | from format 5 on: the replicated stages in postcard
//! | from format 6 on: feature level, grants, details of the stages and group members in postcard
//! | from format 7 on: users, ACLs and quotas in postcard
//! | from format 8 on: the catalogue of the object store in postcard
//! | from format 9 on: the tiered offsets, and whether all tenures are recorded, in postcard
//! | from format 10 on: the receipts of atomic writes in postcard
//! | from format 11 on: the open partitions of send-order transactions, and the runs of markers (where each
//!   partition's last committed record ends), in postcard
//! | from format 12 on: the link in postcard: its patterns, its mirrors with their last copied batches, and its last
//!   report
//! | from format 13 on, in postcard: the link's options, its last review, what it has set, the source's leader epochs,
//!   the partitions whose keys are in doubt, and when topics were promoted; then the arrivals and the public topic
//!   ids: the term that the link needs, the last copied batches of producers, and the ids that clients see of copied
//!   topics; then each group's settings, epoch, totals and queues: a start offset, and ranges of settled
//!   records, failures and owed letters
//! | from format 14 on, in postcard: the topics that share groups await, the time of the rise or of a restore, when
//!   each group became empty, the time and patterns of the last 16 promoted links, the ranges of rows that are still
//!   to be removed, and the record offsets and tombstones of `__consumer_offsets`
//! | format 15 only: the term of the last `TxnRecovered`, and the name of each transactional id's stage, in postcard
//! | for the batches of all open chunks (by stage id), then of all replicated stages (by transactional id):
//!   their keys in postcard | their records, or only their headers where the stage is on disk
//! ```
//!
//! Format 2 is only read. At feature level 0 the state stays readable for builds without feature levels: format 4 if no
//! transaction has ever been logged, otherwise format 5. The later formats are written:
//!
//! - 6: from level 1 on;
//! - 7: once there has been a user, an ACL or a quota;
//! - 8: once an object store has been used;
//! - 9: the same from level 2 on;
//! - 10: from level 2 on, while there are receipts of atomic writes;
//! - 11: from level 2 on, once an existing topic has had a transaction in send order, or a copied marker;
//! - 12: from level 2 on, while there is a link;
//! - 13: from level 3 on, with a link, a copied topic, a share group or a setting of a group;
//! - 14: from level 4 on, while a share group awaits a topic that does not exist yet, once there has been a group or an
//!   offset, after a promotion or a restore, or during a large deletion of archived segments;
//! - 15: from level 5 on, after the first entry `TxnRecovered`, which has no fields.
//!
//! The checksum is verified before anything is decoded. Decoding also stays within the size of the input, in case a
//! faulty build wrote it. As in an entry, keys and record bytes follow the metadata, which holds their lengths
//! (`Batch::records_len`).

mod format2;

use std::sync::Arc;

use bytes::Bytes;

use super::Machine;
use super::command::{Batch, FeatureLevel};
use super::groups::GroupsTable;
use super::ordered::ordered;
use super::stage_storage::keep_headers;
use super::stages::StagesExtension;
use crate::types::checksum::crc32c;
use crate::types::encoding;
use crate::types::record_batch::HEADER_BYTES;
use crate::types::{BatchKeys, LogIndex, Term};

/// Why checkpointed state cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    /// The bytes do not decode as the format that they name.
    #[error("the checkpoint's state cannot be decoded: {}", encoding::cause(.0))]
    Decode(#[from] encoding::Undecodable),
    /// A format this build does not know.
    #[error(
        "the checkpoint's state has format {0}, this build reads {old} and {FORMAT} to {FORMAT_WITH_STANDBY}: \
         start it with the build that wrote it",
        old = format2::FORMAT
    )]
    Format(u8),
    /// The checksum does not match.
    #[error("the checkpoint's state is damaged: its checksum does not match")]
    Checksum,
    /// The bytes end too early.
    #[error("the checkpoint's state is cut short")]
    Truncated,
    /// More bytes than the state accounts for.
    #[error("{0} bytes follow the checkpoint's state")]
    Trailing(usize),
}

/// The format of a state without replicated stages.
pub const FORMAT: u8 = 4;
/// The format of a state with replicated stages.
pub const FORMAT_WITH_STAGES: u8 = 5;
/// The format of a state above feature level 0.
const FORMAT_WITH_FEATURES: u8 = 6;
/// The format of a state with users, ACLs or quotas.
const FORMAT_WITH_SECURITY: u8 = 7;
/// The format of a state with a catalogue of the object store.
const FORMAT_WITH_ARCHIVE: u8 = 8;
/// The format of a catalogue with the additions of feature level 2.
const FORMAT_WITH_TIERED_OFFSETS: u8 = 9;
/// The format of a state with receipts of atomic writes.
const FORMAT_WITH_RECEIPTS: u8 = 10;
/// The format of a state that has had transactions in send order.
const FORMAT_WITH_SEND_ORDER: u8 = 11;
/// The format of a state with a link.
const FORMAT_WITH_LINK: u8 = 12;
/// The format of a state with the additions of feature level 3.
const FORMAT_WITH_MOVES: u8 = 13;
/// The format of a state with the additions of feature level 4.
const FORMAT_WITH_AWAITED: u8 = 14;
/// The format of a state that has applied `TxnRecovered`.
const FORMAT_WITH_STANDBY: u8 = 15;

/// What format 6 adds to format 5.
#[derive(serde::Serialize, serde::Deserialize)]
struct Extension {
    feature_level: FeatureLevel,
    #[serde(deserialize_with = "ordered")]
    grants: imbl::OrdMap<String, Term>,
    stages: StagesExtension,
    groups: GroupsTable,
}

impl Extension {
    /// Builds the extension. It shares the machine's persistent maps and copies nothing.
    fn of(machine: &Machine) -> Self {
        Self {
            feature_level: machine.feature_level,
            grants: machine.transactions.grants.clone(),
            stages: machine.transactions.stages.extension.clone(),
            groups: machine.groups.clone(),
        }
    }

    fn add_to(self, machine: &mut Machine) {
        machine.feature_level = self.feature_level;
        machine.transactions.grants = self.grants;
        machine.transactions.stages.extension = self.stages;
        machine.groups = self.groups;
    }
}

const BODY_AT: usize = 5;

/// Initial buffer size for the encoded state, not counting the state of clients and deduplication keys.
const STATE_BYTES: usize = 1 << 16;

impl Machine {
    /// Returns the oldest format that can hold the state.
    fn format(&self) -> u8 {
        match self.feature_level {
            _ if self.transactions.recovered.is_some() => FORMAT_WITH_STANDBY,
            _ if !self.share_groups.awaited().is_empty() => FORMAT_WITH_AWAITED,
            _ if self.groups.vacancies != Default::default() => FORMAT_WITH_AWAITED,
            _ if self.offsets_topic_next() > 0 => FORMAT_WITH_AWAITED,
            _ if self.archive.has_obsolete_rows() => FORMAT_WITH_AWAITED,
            _ if self.moves != Default::default() => FORMAT_WITH_MOVES,
            _ if self.arrivals != Default::default() => FORMAT_WITH_MOVES,
            _ if self.topics.public_ids != Default::default() => FORMAT_WITH_MOVES,
            _ if self.share_groups != Default::default() => FORMAT_WITH_MOVES,
            _ if self.link.is_some() => FORMAT_WITH_LINK,
            _ if !self.open().is_unused() => FORMAT_WITH_SEND_ORDER,
            _ if self.receipts.usage() != (0, 0, 0) => FORMAT_WITH_RECEIPTS,
            _ if self.archive.extension != Default::default() => FORMAT_WITH_TIERED_OFFSETS,
            _ if !self.archive.is_unused() => FORMAT_WITH_ARCHIVE,
            _ if *self.security != Default::default() => FORMAT_WITH_SECURITY,
            FeatureLevel::INITIAL if self.transactions.stages.are_unused() => FORMAT,
            FeatureLevel::INITIAL => FORMAT_WITH_STAGES,
            _ => FORMAT_WITH_FEATURES,
        }
    }

    /// Encodes the whole state.
    ///
    /// # Panics
    /// Never: writing to memory cannot fail, and every type of the state can be encoded.
    pub fn to_bytes(&self) -> Vec<u8> {
        self.to_bytes_in(self.format())
    }

    /// Encodes the state in a format that can hold it.
    pub(crate) fn to_bytes_in(&self, format: u8) -> Vec<u8> {
        // A buffer that grows is copied, and so takes twice its memory for a moment. Unused space takes none.
        let of_clients = (self.group_offsets.bytes() + self.producers.bytes()) / 2 + 2 * self.transactions.name_bytes();
        let mut head = Vec::with_capacity(BODY_AT + STATE_BYTES + of_clients + self.dedupe.packed_bytes());
        head.extend_from_slice(&[format, 0, 0, 0, 0]);
        let storage = &self.transactions.stages.extension.storage;
        let chunked = self.transactions.open_chunks().map(|(_, stage)| (&stage.batches, false));
        let staged = self.transactions.replicated_stages();
        let staged = staged.map(|(_, stage)| (&stage.batches, storage.is_spilled(stage.stage_id)));
        let stages: Vec<_> = chunked.chain(staged).collect();
        let keys: Vec<_> = stages.iter().flat_map(|(batches, _)| *batches).map(|batch| &batch.keys).collect();
        let mut out = encoding::appended(head, self);
        if format >= FORMAT_WITH_STAGES {
            out = encoding::appended(out, &self.transactions.stages);
        }
        if format >= FORMAT_WITH_FEATURES {
            out = encoding::appended(out, &Extension::of(self));
        }
        if format >= FORMAT_WITH_SECURITY {
            out = encoding::appended(out, &self.security);
        }
        if format >= FORMAT_WITH_ARCHIVE {
            out = encoding::appended(out, &self.archive);
        }
        if format >= FORMAT_WITH_TIERED_OFFSETS {
            out = encoding::appended(out, &self.archive.extension);
        }
        if format >= FORMAT_WITH_RECEIPTS {
            out = encoding::appended(out, &self.receipts);
        }
        if format >= FORMAT_WITH_SEND_ORDER {
            out = encoding::appended(out, self.open());
        }
        if format >= FORMAT_WITH_LINK {
            out = encoding::appended(out, &self.link);
        }
        if format >= FORMAT_WITH_MOVES {
            let parts = (&self.moves, &self.arrivals, &self.topics.public_ids, &self.share_groups);
            out = encoding::appended(out, &parts);
        }
        if format >= FORMAT_WITH_AWAITED {
            let numbering = &self.group_offsets.numbering;
            let parts = (self.share_groups.awaited(), &self.groups.vacancies, &self.archive.obsolete, numbering);
            out = encoding::appended(out, &parts);
        }
        if format >= FORMAT_WITH_STANDBY {
            let parts = (self.transactions.recovered, self.transactions.stage_names());
            out = encoding::appended(out, &parts);
        }
        let mut out = encoding::appended(out, &keys);
        for (batches, is_spilled) in stages {
            for batch in batches {
                let len = if is_spilled { HEADER_BYTES } else { batch.records_len as usize };
                assert!(batch.records.len() == len, "metadata and bytes agree");
                out.extend_from_slice(&batch.records);
            }
        }
        let crc = crc32c(&out[BODY_AT..]);
        out[1..BODY_AT].copy_from_slice(&crc.to_le_bytes());
        out
    }

    /// Returns a copy that is only good for [`Machine::to_bytes`]. It omits the derived indexes, so the live machine
    /// can keep changing them without copying them first.
    pub fn cut(&self) -> Self {
        Self { dedupe: self.dedupe.cut(), ..self.clone() }
    }

    /// Decodes the state that [`Machine::to_bytes`] wrote.
    ///
    /// # Errors
    /// If the bytes are of another format or damaged.
    pub fn from_bytes(bytes: &Bytes) -> Result<Self, SnapshotError> {
        let format = *bytes.first().ok_or(SnapshotError::Truncated)?;
        if format != format2::FORMAT && !(FORMAT..=FORMAT_WITH_STANDBY).contains(&format) {
            return Err(SnapshotError::Format(format));
        }
        let (head, body) = bytes.split_at_checked(BODY_AT).ok_or(SnapshotError::Truncated)?;
        if head[1..] != crc32c(body).to_le_bytes() {
            return Err(SnapshotError::Checksum);
        }
        let (mut machine, keys, mut records) =
            if format == format2::FORMAT { decode_format2(body)? } else { decode(body, format)? };
        let mut keys = keys.into_iter();
        let stages: Vec<_> = machine.transactions.chunks.keys().copied().collect();
        for id in stages {
            let stage = machine.transactions.chunks.get_mut(&id).expect("its key was just read");
            read_batches(&mut Arc::make_mut(stage).batches, &mut keys, &mut records)?;
        }
        let stages: Vec<_> = machine.transactions.stages.by_id.keys().cloned().collect();
        for id in stages {
            let stage = Arc::make_mut(machine.transactions.stages.by_id.get_mut(&id).expect("its key was just read"));
            let storage = &mut machine.transactions.stages.extension.storage;
            if storage.is_spilled(stage.stage_id) {
                read_headers(&mut stage.batches, &mut keys, &mut records)?;
            } else {
                read_batches(&mut stage.batches, &mut keys, &mut records)?;
                storage.count_inline(stage.stage_id, &stage.batches);
            }
        }
        machine.set_feature_level(machine.feature_level);
        machine.topics.index();
        machine.topics.read_settings_again(&machine.configs.topic_defaults());
        machine.group_offsets.index();
        machine.producers.index();
        machine.transactions.index();
        if records.is_empty() { Ok(machine) } else { Err(SnapshotError::Trailing(records.len())) }
    }
}

/// Fills in the keys and records of batches, which follow the encoded state.
fn read_batches(
    batches: &mut [Batch],
    keys: &mut impl Iterator<Item = Option<Arc<BatchKeys>>>,
    records: &mut &[u8],
) -> Result<(), SnapshotError> {
    for batch in batches {
        let (own, rest) = records.split_at_checked(batch.records_len as usize).ok_or(SnapshotError::Truncated)?;
        // Copied: a slice would keep the whole checkpoint in memory.
        batch.records = Bytes::copy_from_slice(own);
        batch.keys = keys.next().ok_or(SnapshotError::Truncated)?;
        *records = rest;
    }
    Ok(())
}

/// Gives the batches of a spilled stage their keys and headers.
fn read_headers(
    batches: &mut [Batch],
    keys: &mut impl Iterator<Item = Option<Arc<BatchKeys>>>,
    records: &mut &[u8],
) -> Result<(), SnapshotError> {
    let (headers, rest) = records.split_at_checked(batches.len() * HEADER_BYTES).ok_or(SnapshotError::Truncated)?;
    keep_headers(batches, Bytes::copy_from_slice(headers));
    *records = rest;
    for batch in batches {
        batch.keys = keys.next().ok_or(SnapshotError::Truncated)?;
    }
    Ok(())
}

/// The machine, the keys of all open transactions' batches, and the remaining bytes.
type Decoded<'a> = (Machine, Vec<Option<Arc<BatchKeys>>>, &'a [u8]);

fn decode(body: &[u8], format: u8) -> Result<Decoded<'_>, encoding::Undecodable> {
    let (mut machine, mut rest) = postcard::take_from_bytes::<Machine>(body)?;
    if format >= FORMAT_WITH_STAGES {
        (machine.transactions.stages, rest) = postcard::take_from_bytes(rest)?;
    }
    if format >= FORMAT_WITH_FEATURES {
        let extension: Extension;
        (extension, rest) = postcard::take_from_bytes(rest)?;
        extension.add_to(&mut machine);
    }
    if format >= FORMAT_WITH_SECURITY {
        (machine.security, rest) = postcard::take_from_bytes(rest)?;
    }
    if format >= FORMAT_WITH_ARCHIVE {
        (machine.archive, rest) = postcard::take_from_bytes(rest)?;
    }
    if format >= FORMAT_WITH_TIERED_OFFSETS {
        (Arc::make_mut(&mut machine.archive).extension, rest) = postcard::take_from_bytes(rest)?;
    }
    if format >= FORMAT_WITH_RECEIPTS {
        (machine.receipts, rest) = postcard::take_from_bytes(rest)?;
        machine.receipts.index();
    }
    if format >= FORMAT_WITH_SEND_ORDER {
        (machine.transactions.stages.open, rest) = postcard::take_from_bytes(rest)?;
        machine.transactions.stages.open.index();
    }
    if format >= FORMAT_WITH_LINK {
        (machine.link, rest) = postcard::take_from_bytes(rest)?;
    }
    if format >= FORMAT_WITH_MOVES {
        ((machine.moves, machine.arrivals, machine.topics.public_ids), rest) = postcard::take_from_bytes(rest)?;
        (machine.share_groups, rest) = postcard::take_from_bytes(rest)?;
    }
    let mut awaited = Vec::new();
    if format >= FORMAT_WITH_AWAITED {
        let archive = Arc::make_mut(&mut machine.archive);
        ((awaited, machine.groups.vacancies, archive.obsolete), rest) = postcard::take_from_bytes(rest)?;
        (machine.group_offsets.numbering, rest) = postcard::take_from_bytes(rest)?;
    }
    if format >= FORMAT_WITH_STANDBY {
        let names: Vec<LogIndex>;
        ((machine.transactions.recovered, names), rest) = postcard::take_from_bytes(rest)?;
        if !machine.transactions.set_stage_names(&names) {
            return Err(serde::de::Error::custom("the stages and their names differ in number"));
        }
    }
    machine.share_groups.index(awaited);
    let (keys, records) = postcard::take_from_bytes(rest)?;
    Ok((machine, keys, records))
}

fn decode_format2(body: &[u8]) -> Result<Decoded<'_>, encoding::Undecodable> {
    let (machine, records) = postcard::take_from_bytes::<format2::Machine>(body)?;
    let machine = Machine::from(machine);
    let chunked = machine.transactions.open_chunks().map(|(_, stage)| stage.batches.len()).sum();
    Ok((machine, vec![None; chunked], records))
}
