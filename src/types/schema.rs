//! Checks the lengths in a request or a response against its schema before anything is decoded.
//!
//! The generated decoders allocate as many elements as an array claims to have, so a request of twenty bytes could ask
//! for hundreds of gigabytes and abort the process. Like Kafka's generated code, this check compares each claim with
//! the bytes that remain. It also limits the number of elements and tagged fields, because once decoded they take
//! several times their wire size.
//!
//! Only lengths are checked. Nulls, UTF-8 and values are left to the decoder and the handlers.

use crate::types::varint;

/// Elements of all arrays in one request. Kafka advises at most 200,000 partitions per cluster, and a decoded element
/// takes up to ten times its encoded size. A request with more is malformed.
pub(crate) const REQUEST_ELEMENTS_MAX: usize = 250_000;
/// Tagged fields in one request. No known client sends unknown ones. A request with more is malformed.
pub(crate) const REQUEST_TAGGED_FIELDS_MAX: usize = 10_000;
/// The elements of one response, apart from numbers. It allows the metadata of Kafka's 200,000 partitions.
const RESPONSE_ELEMENTS_MAX: usize = 500_000;

/// Kafka's strings have an int16 length, and in compact form the same limit.
const STRING_BYTES_MAX: u64 = i16::MAX as u64;

/// The type of a field.
#[derive(Clone, Copy, Debug)]
pub enum Kind {
    /// int8 and bool.
    I8,
    /// int16.
    I16,
    /// int32.
    I32,
    /// int64.
    I64,
    /// uuid.
    Uuid,
    /// string, nullable or not.
    Str,
    /// bytes or records, nullable or not.
    Bytes,
    /// An array of structs, nullable or not.
    Structs(&'static [Field]),
    /// An array of a plain type, nullable or not.
    Plain(&'static Kind),
    /// A struct that may be null.
    Nullable(&'static [Field]),
}

/// A field and the versions that have it.
#[derive(Clone, Copy, Debug)]
pub struct Field {
    /// Its type.
    pub kind: Kind,
    /// First version.
    pub since: i16,
    /// Last version.
    pub until: i16,
}

/// The schema of a request or a response.
#[derive(Clone, Copy, Debug)]
pub struct Schema {
    /// First version with compact lengths and tagged fields (KIP-482).
    pub flexible_since: i16,
    /// Its fields in order.
    pub fields: &'static [Field],
}

/// Returns a field that every version has.
pub const fn all(kind: Kind) -> Field {
    Field { kind, since: 0, until: i16::MAX }
}

/// Returns a field that exists from `version` on.
pub const fn since(version: i16, kind: Kind) -> Field {
    Field { kind, since: version, until: i16::MAX }
}

/// Returns a field that exists up to and including `version`.
pub const fn until(version: i16, kind: Kind) -> Field {
    Field { kind, since: 0, until: version }
}

/// Returns a field that exists in an inclusive range of versions.
pub const fn between(since: i16, until: i16, kind: Kind) -> Field {
    Field { kind, since, until }
}

/// Why a request does not match its schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SchemaError {
    /// A field extends past the end of the request.
    #[error("cut short")]
    Short,
    /// A length below −1.
    #[error("negative length {0}")]
    Negative(i64),
    /// A string longer than Kafka allows.
    #[error("a string of {0} bytes")]
    String(u64),
    /// An array claims more elements than bytes are left.
    #[error("an array of {0} elements in {1} bytes")]
    Array(u64, usize),
    /// A varint of more than five bytes.
    #[error("a variable-length number is too long")]
    Varint,
    /// Over the limit of elements or of tagged fields.
    #[error("more elements or tagged fields than a request may have")]
    Elements,
}

/// Checks the request header at the start of `frame`, and returns the bytes after it.
///
/// A header holds the API key, version, correlation id and client id, and from header version 2 on tagged fields.
///
/// # Errors
/// The first violation found.
pub fn check_header(header_version: i16, frame: &[u8]) -> Result<&[u8], SchemaError> {
    let mut walk = Walk::of_request(frame, header_version, header_version >= 2);
    walk.skip(8)?;
    // The client id is never compact (KIP-511).
    let client_id = walk.i16()?.unwrap_or(0);
    walk.skip(client_id as usize)?;
    if walk.flexible {
        walk.tagged_fields()?;
    }
    Ok(walk.left)
}

impl Schema {
    /// Checks a request body. Trailing bytes are ignored, as in Kafka: librdkafka 2.16 sends three of them with a
    /// Metadata request for all topics.
    ///
    /// # Errors
    /// The first violation found.
    pub fn check(&self, version: i16, body: &[u8]) -> Result<(), SchemaError> {
        Walk::of_request(body, version, version >= self.flexible_since).structure(self.fields)
    }

    /// Checks a response with its header. It must have no tagged field that the decoder knows.
    pub(crate) fn check_response(&self, version: i16, header_version: i16, frame: &[u8]) -> Result<(), SchemaError> {
        let walk = Walk::of_request(frame, version, version >= self.flexible_since);
        let mut walk = Walk { elements: RESPONSE_ELEMENTS_MAX, counts_numbers: false, ..walk };
        walk.skip(4)?;
        if header_version >= 1 {
            walk.tagged_fields()?;
        }
        walk.structure(self.fields)
    }
}

struct Walk<'a> {
    left: &'a [u8],
    version: i16,
    flexible: bool,
    elements: usize,
    tagged: usize,
    /// Whether the items of an int32 array count as elements. They take no more memory once they are decoded.
    counts_numbers: bool,
}

impl<'a> Walk<'a> {
    fn of_request(left: &'a [u8], version: i16, flexible: bool) -> Self {
        let (elements, tagged) = (REQUEST_ELEMENTS_MAX, REQUEST_TAGGED_FIELDS_MAX);
        Self { left, version, flexible, elements, tagged, counts_numbers: true }
    }

    fn structure(&mut self, fields: &'static [Field]) -> Result<(), SchemaError> {
        for field in fields {
            if (field.since..=field.until).contains(&self.version) {
                self.field(field.kind)?;
            }
        }
        if self.flexible {
            self.tagged_fields()?;
        }
        Ok(())
    }

    fn field(&mut self, kind: Kind) -> Result<(), SchemaError> {
        match kind {
            Kind::I8 => self.skip(1),
            Kind::I16 => self.skip(2),
            Kind::I32 => self.skip(4),
            Kind::I64 => self.skip(8),
            Kind::Uuid => self.skip(16),
            Kind::Str => {
                let length = if self.flexible { self.compact()? } else { self.i16()? }.unwrap_or(0);
                if length > STRING_BYTES_MAX {
                    return Err(SchemaError::String(length));
                }
                self.skip(length as usize)
            }
            Kind::Bytes => {
                let length = if self.flexible { self.compact()? } else { self.i32()? };
                self.skip(length.unwrap_or(0) as usize)
            }
            Kind::Structs(fields) => {
                for _ in 0..self.count()? {
                    self.structure(fields)?;
                }
                Ok(())
            }
            Kind::Plain(Kind::I32) if !self.counts_numbers => {
                let claimed = if self.flexible { self.compact()? } else { self.i32()? };
                self.skip(4 * claimed.unwrap_or(0) as usize)
            }
            Kind::Plain(kind) => {
                for _ in 0..self.count()? {
                    self.field(*kind)?;
                }
                Ok(())
            }
            Kind::Nullable(fields) => match self.take()? {
                [byte] if i8::from_be_bytes([byte]) < 0 => Ok(()),
                _ => self.structure(fields),
            },
        }
    }

    /// Reads an array's length and checks it against the remaining bytes. Every element has at least one byte.
    fn count(&mut self) -> Result<usize, SchemaError> {
        let claimed = if self.flexible { self.compact()? } else { self.i32()? }.unwrap_or(0);
        if claimed > self.left.len() as u64 {
            return Err(SchemaError::Array(claimed, self.left.len()));
        }
        let count = claimed as usize;
        self.elements = self.elements.checked_sub(count).ok_or(SchemaError::Elements)?;
        Ok(count)
    }

    fn tagged_fields(&mut self) -> Result<(), SchemaError> {
        let count = self.varint()? as usize;
        self.tagged = self.tagged.checked_sub(count).ok_or(SchemaError::Elements)?;
        for _ in 0..count {
            self.varint()?;
            let length = self.varint()?;
            self.skip(length as usize)?;
        }
        Ok(())
    }

    fn skip(&mut self, bytes: usize) -> Result<(), SchemaError> {
        self.left = self.left.get(bytes..).ok_or(SchemaError::Short)?;
        Ok(())
    }

    fn take<const N: usize>(&mut self) -> Result<[u8; N], SchemaError> {
        let (head, left) = self.left.split_first_chunk::<N>().ok_or(SchemaError::Short)?;
        self.left = left;
        Ok(*head)
    }

    fn i16(&mut self) -> Result<Option<u64>, SchemaError> {
        let length = i64::from(i16::from_be_bytes(self.take()?));
        nullable(length)
    }

    fn i32(&mut self) -> Result<Option<u64>, SchemaError> {
        let length = i64::from(i32::from_be_bytes(self.take()?));
        nullable(length)
    }

    /// Reads a compact length, which is encoded as the length plus one. Zero means null.
    fn compact(&mut self) -> Result<Option<u64>, SchemaError> {
        Ok(u64::from(self.varint()?).checked_sub(1))
    }

    fn varint(&mut self) -> Result<u32, SchemaError> {
        let next = || self.take::<1>().map(|[byte]| byte);
        varint::read(varint::INT_BYTES_MAX, next, || SchemaError::Varint).map(|raw| raw as u32)
    }
}

fn nullable(length: i64) -> Result<Option<u64>, SchemaError> {
    match length {
        -1 => Ok(None),
        _ => u64::try_from(length).map(Some).map_err(|_| SchemaError::Negative(length)),
    }
}
