//! Reads the numbers and byte strings of the binary formats.

/// The bytes that are not read yet.
pub(super) struct Input<'a>(pub(super) &'a [u8]);

const ENDS_EARLY: &str = "it ends too early";

impl<'a> Input<'a> {
    pub(super) fn take(&mut self, length: impl TryInto<usize>) -> Result<&'a [u8], String> {
        let length = length.try_into().map_err(|_| "a length is negative")?;
        Ok(self.0.split_off(..length).ok_or(ENDS_EARLY)?)
    }

    pub(super) fn array<const N: usize>(&mut self) -> Result<[u8; N], String> {
        let (first, rest) = self.0.split_first_chunk().ok_or(ENDS_EARLY)?;
        self.0 = rest;
        Ok(*first)
    }

    pub(super) fn varint(&mut self) -> Result<u64, String> {
        let mut value = 0;
        for shift in (0..64).step_by(7) {
            let [byte] = self.array()?;
            value |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 && (shift < 63 || byte < 2) {
                return Ok(value);
            }
        }
        Err("a number has more than 64 bits".into())
    }

    pub(super) fn signed(&mut self) -> Result<i64, String> {
        self.varint().map(zigzag)
    }

    /// Reads Avro's `bytes`.
    pub(super) fn sized(&mut self) -> Result<&'a [u8], String> {
        let length = self.signed()?;
        self.take(length)
    }

    pub(super) fn end(&self) -> Result<(), String> {
        match self.0.len() {
            0 => Ok(()),
            1 => Err("1 byte is left over".into()),
            left => Err(format!("{left} bytes are left over")),
        }
    }
}

pub(super) fn zigzag(value: u64) -> i64 {
    (value >> 1).cast_signed() ^ -(value & 1).cast_signed()
}

pub(super) fn utf8(bytes: &[u8]) -> Result<&str, String> {
    str::from_utf8(bytes).map_err(|_| "a string is not UTF-8".into())
}
