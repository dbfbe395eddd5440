//! CRC-32C (Castagnoli, RFC 3720 section 12.1), the checksum of Kafka's record batches and of Katomic's own formats.
//!
//! Each record is checksummed on arrival and again for the log, so this uses the widest instructions that the CPU has.

use crc_fast::{CrcAlgorithm, Digest};

/// Returns the checksum of `bytes`.
pub fn crc32c(bytes: &[u8]) -> u32 {
    crc_fast::crc32_iscsi(bytes)
}

/// Extends the checksum `crc` (0 for no data) with `pieces`.
pub fn crc32c_append(crc: u32, pieces: impl IntoIterator<Item: AsRef<[u8]>>) -> u32 {
    // A finished checksum is the complement of the CRC register.
    let mut digest = Digest::new_with_init_state(CrcAlgorithm::Crc32Iscsi, u64::from(!crc));
    pieces.into_iter().for_each(|piece| digest.update(piece.as_ref()));
    digest.finalize() as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Length and alignment select the instructions. Earlier builds wrote their files with the other crate.
    #[test]
    fn crc32c_matches_another_implementation_at_every_length_and_alignment() {
        assert_eq!(crc32c(&[0; 32]), 0x8a91_36aa, "RFC 3720, B.4");
        let all: Vec<u8> = (0..70_000_u32).map(|n| (n.wrapping_mul(2_654_435_761) >> 24) as u8).collect();
        for len in (0..2_100).chain([16_384, 69_000]) {
            let bytes = &all[len % 67..][..len];
            let (front, back) = bytes.split_at(len / 3);
            let sums = [crc32c(bytes), crc32c_append(0, [front, back]), crc32c_append(crc32c(front), [back])];
            assert_eq!(sums, [::crc32c::crc32c(bytes); 3], "{len} bytes");
        }
    }
}
