//! `katomic topic produce` and `katomic topic consume`, and what they share: formats and positions.

pub(super) mod consume;
pub(super) mod decoding;
pub(super) mod format;
mod input;
pub(super) mod layout;
mod modifiers;
pub(super) mod position;
mod printer;
pub(super) mod produce;
pub(super) mod registry;
pub(super) mod sender;
mod share;

/// Returns the wall clock in milliseconds since 1970.
pub(super) fn now_ms() -> i64 {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    i64::try_from(now.as_millis()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use kafka_protocol::records::RecordBatchDecoder;

    use crate::types::records::writer::{Builder, Content, Origin};

    #[test]
    fn cli_built_batches_decode_with_value_lengths_at_each_varint_boundary() {
        let values = [0, 1, 56, 57, 58, 63, 64, 8_191, 8_192].map(|length| vec![7; length]);
        let values: Vec<&Vec<u8>> = values.iter().cycle().take(70).collect();
        let mut builder = Builder::default();
        values.iter().for_each(|value| builder.push(Content::of_value(value)));
        let batch = builder.finish(Origin::anonymous(0)).unwrap();
        let decoded = RecordBatchDecoder::decode(&mut batch.bytes().clone()).unwrap().records;
        assert!(decoded.iter().map(|record| record.value.as_ref().unwrap()).eq(values));
    }
}
