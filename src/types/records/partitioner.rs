//! Chooses a key's partition as Kafka's Java producer does.

/// Returns the index of the partition for `key`, among `partitions` (at least one).
pub(crate) fn partition_of(key: &[u8], partitions: usize) -> usize {
    // Kafka clears the sign bit; it does not take the absolute value.
    (murmur2(key) & 0x7fff_ffff) as usize % partitions
}

/// Computes the 32-bit MurmurHash2 with Kafka's seed.
fn murmur2(key: &[u8]) -> u32 {
    const SEED: u32 = 0x9747_b28c;
    let multiply = |value: u32| value.wrapping_mul(0x5bd1_e995);
    let (words, rest) = key.as_chunks::<4>();
    let mut hash = words.iter().fold(SEED ^ key.len() as u32, |hash, word| {
        let word = multiply(u32::from_le_bytes(*word));
        multiply(hash) ^ multiply(word ^ (word >> 24))
    });
    if !rest.is_empty() {
        hash = multiply(hash ^ rest.iter().rev().fold(0, |word, byte| (word << 8) | u32::from(*byte)));
    }
    hash = multiply(hash ^ (hash >> 13));
    hash ^ (hash >> 15)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected values are what `Utils.murmur2` and `BuiltInPartitioner.partitionForKey` of Kafka's Java client
    /// return.
    #[test]
    fn keys_get_the_hash_and_partition_of_the_java_client() {
        let cases: &[(&[u8], i32, usize)] = &[
            (b"", 275_646_681, 3),
            (b"a", -1_563_381_124, 4),
            (b"ab", 316_155_434, 2),
            (b"bob", -2_048_144_690, 0),
            (b"dave", 1_727_131_798, 4),
            (b"alice", 1_951_417_749, 3),
            (b"carol", 271_431_602, 2),
            (b"order-12345", -1_747_359_319, 1),
            (b"\xff\xfe\x80", -160_726_397, 3),
            (b"\x80\x81\x82\x83\xff", 59_675_667, 3),
        ];
        for (key, hash, partition) in cases {
            assert_eq!((murmur2(key) as i32, partition_of(key, 6)), (*hash, *partition), "{key:?}");
        }
    }
}
