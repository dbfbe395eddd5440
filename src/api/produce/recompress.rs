//! Recompresses a batch if the topic's `compression.type` names another codec, like Kafka's `LogValidator`.
//!
//! A batch that already has that codec stays as it is, whatever its compression level. Recompression is deterministic,
//! so a retried batch is still recognised by its CRC.

use kafka_protocol::error::ResponseError as E;

use super::validate::Rejected;
use crate::config::limits::REPACKED_UNPACKED_BYTES_MAX;
use crate::types::RecordBatch;
use crate::types::codec::{CodecChoice, packed, unpacked_whole};

/// Returns the batch in the codec that the topic requires.
///
/// # Errors
/// If the records cannot be decompressed, or are too large when decompressed or recompressed.
pub(super) fn recompress(batch: RecordBatch, how: CodecChoice, bytes_max: u32) -> Result<RecordBatch, Rejected> {
    if batch.codec() == how.codec {
        return Ok(batch);
    }
    let invalid = |error: std::io::Error| Rejected::new(E::InvalidRecord, error.to_string());
    let too_large = |what: &str| Rejected::new(E::MessageTooLarge, format!("the batch {what}"));
    let records = unpacked_whole(&batch, REPACKED_UNPACKED_BYTES_MAX.max(bytes_max as usize)).map_err(invalid)?;
    let records = records.ok_or_else(|| too_large("is too large to recompress once it is decompressed"))?;
    let batch = batch.repacked(how.codec, &packed(how, &records).map_err(invalid)?);
    if batch.size_bytes() > bytes_max as usize {
        return Err(too_large("is larger than max.message.bytes once it is recompressed for compression.type"));
    }
    Ok(batch)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::records::sample::{batch, pairs};

    fn compression(kind: &str) -> CodecChoice {
        CodecChoice::asked_for(|name| (name == "compression.type").then_some(kind)).expect("a codec")
    }

    #[test]
    fn recompression_between_any_two_codecs_preserves_the_records() {
        let sent = [(Some("a"), Some("1")), (None, Some("2")), (Some("b"), None)];
        for (codec, kind) in (0..).zip(["uncompressed", "gzip", "snappy", "lz4", "zstd"]) {
            for from in 0..=4 {
                let before = batch(1_000, from, &sent);
                let after = recompress(before.clone(), compression(kind), 1_000).expect("it is small");
                assert_eq!((after.codec(), pairs(&after)), (codec, pairs(&before)), "{from} to {kind}");
                assert!(after.is_whole() && after.max_timestamp() == 1_002);
                assert_eq!(after == before, from == codec);
                assert_eq!(
                    after,
                    recompress(before, compression(kind), 1_000).expect("again"),
                    "a retry has the same checksum"
                );
            }
        }
    }

    #[test]
    fn a_recompressed_batch_must_fit_the_size_limit() {
        let long = "x".repeat(5_000);
        let packed = batch(0, 1, &[(None, Some(&long))]);
        assert!(packed.size_bytes() < 1_000);
        let refused = |kind| recompress(packed.clone(), compression(kind), 1_000).err().map(|rejected| rejected.error);
        assert_eq!([refused("uncompressed"), refused("zstd")], [Some(E::MessageTooLarge), None]);
        let bomb = batch(0, 1, &[(None, Some(&"x".repeat(REPACKED_UNPACKED_BYTES_MAX)))]);
        let error = |bytes_max| recompress(bomb.clone(), compression("zstd"), bytes_max).err().map(|of| of.error);
        assert_eq!([error(100_000), error(u32::MAX)], [Some(E::MessageTooLarge), None]);
    }

    #[test]
    fn only_an_explicit_compression_type_selects_a_codec() {
        let of = |configs: &[(&str, &'static str)]| {
            CodecChoice::asked_for(|name| configs.iter().find(|(of, _)| *of == name).map(|(_, value)| *value))
        };
        assert_eq!([of(&[]), of(&[("compression.type", "producer")])], [None, None]);
        let gzip = [("compression.type", "gzip"), ("compression.gzip.level", "-1"), ("compression.zstd.level", "7")];
        assert_eq!(of(&gzip), Some(CodecChoice { codec: 1, level: None }));
        assert_eq!(of(&[("compression.type", " zstd "), gzip[2]]), Some(CodecChoice { codec: 4, level: Some(7) }));
    }
}
