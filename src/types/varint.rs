//! Kafka's variable-length integers, which are those of protocol buffers: seven bits per byte, the lowest first.
//!
//! Signed values are zigzag-encoded. The readers accept padded encodings, and drop the bits beyond the 64th.

/// The longest encoding of a 32-bit value.
pub(crate) const INT_BYTES_MAX: u32 = 5;
/// The longest encoding of a 64-bit value.
pub(crate) const LONG_BYTES_MAX: u32 = 10;

/// Reads an unsigned value from the bytes that `next` returns. `bytes_max` is one of the two limits above.
#[inline(always)]
pub(crate) fn read<E>(
    bytes_max: u32,
    mut next: impl FnMut() -> Result<u8, E>,
    too_long: impl FnOnce() -> E,
) -> Result<u64, E> {
    let mut raw = 0u64;
    for at in 0..bytes_max {
        let byte = next()?;
        raw |= u64::from(byte & 0x7f) << (7 * at);
        if byte & 0x80 == 0 {
            return Ok(raw);
        }
    }
    Err(too_long())
}

/// Takes a signed 64-bit value from the front of `bytes`. If it is malformed, returns `None` and takes nothing.
#[inline]
pub(crate) fn take_signed(bytes: &mut &[u8]) -> Option<i64> {
    let mut raw = 0u64;
    for (at, byte) in bytes.iter().enumerate().take(LONG_BYTES_MAX as usize) {
        raw |= u64::from(byte & 0x7f) << (7 * at);
        if byte & 0x80 == 0 {
            *bytes = &bytes[at + 1..];
            return Some(unzigzag(raw));
        }
    }
    None
}

/// Passes each byte of an unsigned value to `put`.
#[inline]
pub(crate) fn write(mut value: u64, mut put: impl FnMut(u8)) {
    while value >= 0x80 {
        put(value as u8 | 0x80);
        value >>= 7;
    }
    put(value as u8);
}

/// Appends a signed value.
#[inline]
pub(crate) fn put_signed(out: &mut Vec<u8>, value: i64) {
    write(zigzag(value), |byte| out.push(byte));
}

/// Appends a signed length and as many bytes. Null has the length -1.
#[inline]
pub(crate) fn put_sized(out: &mut Vec<u8>, bytes: Option<&[u8]>) {
    put_signed(out, bytes.map_or(-1, |bytes| bytes.len() as i64));
    out.extend_from_slice(bytes.unwrap_or_default());
}

/// Returns how many bytes [`put_signed`] appends.
#[inline]
pub(crate) fn signed_len(value: i64) -> usize {
    (zigzag(value) | 1).ilog2() as usize / 7 + 1
}

/// Converts a result of [`read`] to the signed value that it encodes.
#[inline]
pub(crate) fn unzigzag(raw: u64) -> i64 {
    (raw >> 1) as i64 ^ -((raw & 1) as i64)
}

fn zigzag(value: i64) -> u64 {
    ((value << 1) ^ (value >> 63)) as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read_from(mut bytes: &[u8], bytes_max: u32) -> Result<u64, &'static str> {
        read(bytes_max, || bytes.split_off_first().copied().ok_or("truncated"), || "too long")
    }

    #[test]
    fn varints_round_trip_at_each_length_boundary() {
        for value in (0..64).flat_map(|shift| [i64::MAX >> shift, i64::MIN >> shift, 1 << shift]) {
            let mut out = Vec::new();
            put_signed(&mut out, value);
            assert_eq!(out.len(), signed_len(value));
            assert_eq!(read_from(&out, LONG_BYTES_MAX).map(unzigzag), Ok(value));
            let mut rest = &out[..];
            assert_eq!((take_signed(&mut rest), rest.len()), (Some(value), 0));
        }
    }

    #[test]
    fn truncated_and_overlong_varints_are_refused() {
        let padded = |count| [vec![0x80; count], vec![0]].concat();
        assert_eq!(read_from(&padded(4), INT_BYTES_MAX), Ok(0));
        assert_eq!(read_from(&padded(5), INT_BYTES_MAX), Err("too long"));
        assert_eq!(read_from(&[0x80], INT_BYTES_MAX), Err("truncated"));
        for bytes in [padded(10), vec![0x80]] {
            let mut rest = &bytes[..];
            assert_eq!((take_signed(&mut rest), rest.len()), (None, bytes.len()));
        }
    }
}
