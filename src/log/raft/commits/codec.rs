//! A commit, and its bytes in the ring. They never leave the process, so the layout may change.
//!
//! A commit is its header, then tagged items, then the length of both, so that a chunk can be read from its end. A
//! topic or a group applies to the ranges after it.

use std::ops::Range;
use std::sync::Arc;

use crate::types::varint::{put_signed, put_sized, take_signed};
use crate::types::{LogIndex, Term, TopicId, TopicPartition};

const TOPIC: u8 = 0;
const GROUP: u8 = 1;
const OUTPUT: u8 = 2;
const JOBS: u8 = 3;
const MOVE: u8 = 4;
const PARTIAL: u8 = 5;

/// The kinds of entries that the ring keeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Transaction,
    OutboxCommit,
    OutboxFlush,
    AtomicWrite,
    DeadLetters,
}

const KINDS: [Kind; 5] =
    [Kind::Transaction, Kind::OutboxCommit, Kind::OutboxFlush, Kind::AtomicWrite, Kind::DeadLetters];

/// Consecutive offsets of one partition.
pub type Span = (TopicPartition, Range<i64>);

/// Records that a commit has consumed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Input {
    /// The consumer group or share group.
    pub group: Arc<str>,
    /// It is empty if the group's offset did not advance.
    pub span: Span,
    /// The group's previous offset, if it had one, and its new offset. Jobs have neither.
    pub moved: Option<(Option<i64>, i64)>,
}

/// What one entry has consumed and written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Commit {
    /// The entry's index.
    pub index: LogIndex,
    pub(crate) term: Term,
    pub(crate) time_ms: i64,
    pub(crate) kind: Kind,
    /// The transactional id, or the client id of an outbox worker.
    pub(crate) writer: String,
    /// In the entry's order.
    pub inputs: Vec<Input>,
    /// One for each batch, or for each run of a spilled stage.
    pub outputs: Vec<Span>,
    /// Whether batches in send order are missing.
    pub is_partial: bool,
}

/// Encodes one commit.
pub(super) struct Encoder<'a> {
    out: &'a mut Vec<u8>,
    topic: TopicId,
    group: Option<&'a str>,
}

impl<'a> Encoder<'a> {
    /// Replaces the contents of `out` with a header.
    pub fn new(out: &'a mut Vec<u8>, (index, term): (LogIndex, Term), time_ms: i64, kind: Kind, writer: &str) -> Self {
        out.clear();
        for number in [index.0 as i64, term.0 as i64, time_ms, kind as i64] {
            put_signed(out, number);
        }
        put_sized(out, Some(writer.as_bytes()));
        Self { out, topic: TopicId::default(), group: None }
    }

    pub fn input(&mut self, group: &'a str, span: Span, moved: Option<(Option<i64>, i64)>) {
        if self.group.replace(group) != Some(group) {
            self.out.push(GROUP);
            put_sized(self.out, Some(group.as_bytes()));
        }
        self.span(if moved.is_some() { MOVE } else { JOBS }, span);
        if let Some((previous, offset)) = moved {
            put_signed(self.out, previous.unwrap_or(-1));
            put_signed(self.out, offset);
        }
    }

    pub fn output(&mut self, span: Span) {
        self.span(OUTPUT, span);
    }

    pub fn mark_partial(&mut self) {
        self.out.push(PARTIAL);
    }

    pub fn finish(self) {
        let length = self.out.len() as u32;
        self.out.extend_from_slice(&length.to_le_bytes());
    }

    fn span(&mut self, tag: u8, (of, offsets): Span) {
        if self.topic != of.topic {
            self.topic = of.topic;
            self.out.push(TOPIC);
            self.out.extend_from_slice(&of.topic.0);
        }
        self.out.push(tag);
        for number in [of.partition.into(), offsets.start, offsets.end - offsets.start] {
            put_signed(self.out, number);
        }
    }
}

/// Takes the last commit with an index below `before` from the end of `chunk`, and drops those after it.
pub(super) fn take_last(chunk: &mut &[u8], before: u64) -> Option<Commit> {
    loop {
        let (rest, length) = chunk.split_last_chunk()?;
        let (rest, mut bytes) = rest.split_at(rest.len() - u32::from_le_bytes(*length) as usize);
        *chunk = rest;
        let index = take_signed(&mut bytes)? as u64;
        if index < before {
            return decode(LogIndex(index), &mut bytes);
        }
    }
}

fn decode(index: LogIndex, bytes: &mut &[u8]) -> Option<Commit> {
    let (term, time_ms) = (Term(take_signed(bytes)? as u64), take_signed(bytes)?);
    let (kind, writer) = (KINDS[take_signed(bytes)? as usize], take_text(bytes)?.to_owned());
    let (mut inputs, mut outputs, mut is_partial) = (Vec::new(), Vec::new(), false);
    let (mut topic, mut group) = (TopicId::default(), None);
    while let Some(&tag) = bytes.split_off_first() {
        match tag {
            TOPIC => topic = TopicId(bytes.split_off(..size_of::<TopicId>())?.try_into().ok()?),
            GROUP => group = Some(Arc::from(take_text(bytes)?)),
            PARTIAL => is_partial = true,
            OUTPUT => outputs.push(take_span(bytes, topic)?),
            JOBS => inputs.push(Input { group: group.clone()?, span: take_span(bytes, topic)?, moved: None }),
            MOVE => {
                let (span, previous, offset) = (take_span(bytes, topic)?, take_signed(bytes)?, take_signed(bytes)?);
                let moved = Some(((previous >= 0).then_some(previous), offset));
                inputs.push(Input { group: group.clone()?, span, moved });
            }
            _ => return None,
        }
    }
    Some(Commit { index, term, time_ms, kind, writer, inputs, outputs, is_partial })
}

fn take_span(bytes: &mut &[u8], topic: TopicId) -> Option<Span> {
    let (partition, first) = (take_signed(bytes)? as i32, take_signed(bytes)?);
    Some((TopicPartition { topic, partition }, first..first + take_signed(bytes)?))
}

fn take_text<'a>(bytes: &mut &'a [u8]) -> Option<&'a str> {
    let length = take_signed(bytes)? as usize;
    str::from_utf8(bytes.split_off(..length)?).ok()
}
