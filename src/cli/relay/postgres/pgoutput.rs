//! Parses the replication stream, with version 1 of `pgoutput`'s protocol. It is pure.
//!
//! PostgreSQL's manual describes both under "Streaming Replication Protocol" and "Logical Replication Message Formats".

use std::collections::BTreeMap;

use crate::cli::relay::position::{Anchor, Lsn};

/// The built-in types whose text is not their content, each with its OID.
const SPECIAL_TYPES: [(u32, &str, Kind); 7] = [
    (17, "bytea", Kind::Bytea),
    (26, "oid", Kind::Reference),
    (1028, "_oid", Kind::Reference),
    (27, "tid", Kind::Reference),
    (1010, "_tid", Kind::Reference),
    (1790, "refcursor", Kind::Reference),
    (2201, "_refcursor", Kind::Reference),
];
/// The limit on the bytes of all tables' descriptions. Each partition has one, and a new start forgets them all.
const DESCRIBED_BYTES_MAX: usize = 16 << 20;
const DAMAGED: &str = "a message is damaged";

/// What a column's text is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::cli::relay) enum Kind {
    Text,
    /// Bytes in hexadecimal.
    Bytea,
    /// It only refers to the content, as to a large object.
    Reference,
    /// The stream never has it.
    Unpublished,
}

impl Kind {
    /// Takes the OID of a type that is no domain.
    pub fn of_type(oid: u32) -> Self {
        SPECIAL_TYPES.iter().find(|special| special.0 == oid).map_or(Self::Text, |special| special.2)
    }
}

/// A column of a table.
#[derive(Debug, PartialEq)]
pub(in crate::cli::relay) struct Column {
    pub name: String,
    pub kind: Kind,
}

/// What the relay needs of a message.
#[derive(Debug, PartialEq)]
pub(in crate::cli::relay) enum Message<'a> {
    Begin(Anchor),
    /// The OID, schema and name of a table whose rows follow.
    Table(u32, &'a str, &'a str),
    /// A row with its table's OID, and the text of each column or None for NULL.
    Insert(u32, &'a [Column], Vec<Option<&'a [u8]>>),
    Commit,
    Keepalive {
        sent: Lsn,
        wants_reply: bool,
    },
    /// A type, a marker, or a change other than an insert.
    Other,
}

struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.0.split_off(..N)?.try_into().ok()
    }

    fn byte(&mut self) -> Option<u8> {
        self.0.split_off_first().copied()
    }

    fn count(&mut self) -> Option<usize> {
        self.array().map(u16::from_be_bytes).map(usize::from)
    }

    fn u32(&mut self) -> Option<u32> {
        self.array().map(u32::from_be_bytes)
    }

    fn u64(&mut self) -> Option<u64> {
        self.array().map(u64::from_be_bytes)
    }

    fn string(&mut self) -> Option<&'a str> {
        let text = self.0.split_off(..memchr::memchr(0, self.0)?)?;
        self.byte().and(str::from_utf8(text).ok())
    }

    /// Reads a value of a new row, which is never an unchanged one.
    fn text(&mut self) -> Option<Option<&'a [u8]>> {
        match self.byte()? {
            b'n' => Some(None),
            b't' => {
                let length = self.u32()? as usize;
                self.0.split_off(..length).map(Some)
            }
            _ => None,
        }
    }
}

/// Remembers the tables and types that the stream has described.
#[derive(Debug, Default)]
pub(in crate::cli::relay) struct Parser {
    tables: BTreeMap<u32, Vec<Column>>,
    /// The domains over the special types.
    domains: BTreeMap<u32, Kind>,
    described_bytes: usize,
}

impl Parser {
    /// Parses the content of one CopyData message.
    pub fn parse<'a>(&'a mut self, bytes: &'a [u8]) -> Result<Message<'a>, &'static str> {
        if self.described_bytes > DESCRIBED_BYTES_MAX {
            return Err("it has described too many tables");
        }
        self.read(Reader(bytes)).ok_or(DAMAGED)
    }

    fn read<'a>(&'a mut self, mut from: Reader<'a>) -> Option<Message<'a>> {
        let (kind, first) = (from.byte()?, from.u64()?);
        if kind == b'k' {
            return Some(Message::Keepalive { sent: Lsn(first), wants_reply: from.array::<9>()?[8] != 0 });
        }
        // The end of the log and the time follow.
        from.array::<16>().filter(|_| kind == b'w')?;
        Some(match from.byte()? {
            b'B' => Message::Begin(Anchor { lsn: Lsn(from.u64()?), time: Some(from.u64()? as i64) }),
            b'C' => from.array::<25>().map(|_| Message::Commit)?,
            b'I' => {
                let (table, columns) = self.tables.get_key_value(&from.u32()?)?;
                (from.byte()? == b'N' && from.count()? == columns.len()).then_some(())?;
                let texts = columns.iter().map(|_| from.text()).collect::<Option<_>>()?;
                from.0.is_empty().then_some(Message::Insert(*table, columns, texts))?
            }
            b'R' => self.describe_table(from)?,
            b'Y' => {
                // It names a domain's base type. The schema of the built-in types is empty.
                let (oid, schema, name) = (from.u32()?, from.string()?, from.string()?);
                let special = SPECIAL_TYPES.iter().find(|special| (schema, name) == ("", special.1));
                if special.is_some_and(|special| self.domains.insert(oid, special.2).is_none()) {
                    self.described_bytes += size_of::<Column>();
                }
                Message::Other
            }
            b'U' | b'D' | b'T' | b'M' | b'O' => Message::Other,
            _ => return None,
        })
    }

    fn describe_table<'a>(&mut self, mut from: Reader<'a>) -> Option<Message<'a>> {
        let (oid, schema, name, _identity) = (from.u32()?, from.string()?, from.string()?, from.byte()?);
        let mut columns = Vec::new();
        for _ in 0..from.count()? {
            let (_flags, name, kind, _modifier) = (from.byte()?, from.string()?, from.u32()?, from.u32()?);
            let kind = self.domains.get(&kind).copied().unwrap_or_else(|| Kind::of_type(kind));
            columns.push(Column { name: name.to_owned(), kind });
        }
        let bytes =
            |columns: &[Column]| 100 + columns.iter().map(|it| size_of::<Column>() + it.name.len()).sum::<usize>();
        self.described_bytes += bytes(&columns);
        self.described_bytes -= self.tables.insert(oid, columns).map_or(0, |replaced| bytes(&replaced));
        Some(Message::Table(oid, schema, name))
    }
}

/// Encodes a standby's status. PostgreSQL ignores the LSN 0.
pub(in crate::cli::relay) fn status(confirmed: Option<Lsn>) -> Vec<u8> {
    let lsn = confirmed.unwrap_or_default().0.to_be_bytes();
    // The written, flushed and applied LSNs, no time, and no wish for a reply.
    [&b"r"[..], &lsn, &lsn, &lsn, &[0; 9]].concat()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::testing::fuzz;

    fn stream() -> Vec<Vec<u8>> {
        let data = |parts: &[&[u8]]| [&[b'w'; 25][..], &parts.concat()].concat();
        vec![
            data(&[b"B", &7_u64.to_be_bytes(), &9_u64.to_be_bytes(), &[0; 4]]),
            data(&[b"Y\0\0\x40\0\0bytea\0"]),
            data(&[
                b"R\0\0\0\x05public\0outbox\0d\0\x02",
                b"\x01id\0\0\0\0\x19\0\0\0\0",
                b"\0body\0\0\0\x40\0\0\0\0\0",
            ]),
            data(&[b"I\0\0\0\x05N\0\x02t\0\0\0\x02abn"]),
            data(&[b"C", &[0; 25]]),
            [&b"k"[..], &8_u64.to_be_bytes(), &[1; 9]].concat(),
        ]
    }

    #[test]
    fn a_transaction_with_a_domain_over_bytea_is_parsed() {
        let columns =
            [("id", Kind::Text), ("body", Kind::Bytea)].map(|(name, kind)| Column { name: name.into(), kind });
        let expected = [
            Message::Begin(Anchor { lsn: Lsn(7), time: Some(9) }),
            Message::Other,
            Message::Table(5, "public", "outbox"),
            Message::Insert(5, &columns, vec![Some(b"ab"), None]),
            Message::Commit,
            Message::Keepalive { sent: Lsn(8), wants_reply: true },
        ];
        let mut parser = Parser::default();
        for (bytes, expected) in stream().iter().zip(expected) {
            assert_eq!(parser.parse(bytes), Ok(expected));
        }
    }

    #[test]
    fn a_cut_row_and_a_row_of_an_unknown_table_are_errors() {
        let (mut parser, stream) = (Parser::default(), stream());
        assert_eq!(parser.parse(&stream[3]), Err(DAMAGED));
        parser.parse(&stream[2]).unwrap();
        for length in 0..stream[3].len() {
            assert_eq!(parser.parse(&stream[3][..length]), Err(DAMAGED));
        }
    }

    proptest! {
        #![proptest_config(fuzz::cases(5_000))]

        #[test]
        fn a_hostile_replication_stream_causes_no_panic_and_takes_little_memory(at in 0..6_usize, damage in fuzz::damage()) {
            let (mut parser, mut stream) = (Parser::default(), stream());
            stream[at] = fuzz::damaged(&stream[at], &damage);
            let (_, bytes) = fuzz::held_by(|| stream.iter().filter(|bytes| parser.parse(bytes).is_ok()).count());
            prop_assert!(bytes < 8 << 10, "{bytes} bytes");
        }
    }
}
