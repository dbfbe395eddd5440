use std::io::Write;

use base64::prelude::{BASE64_STANDARD, Engine};
use proptest::prelude::*;

use super::{MessageFault, to_batch};
use crate::testing::fuzz::{cases, damage, damaged, held_by};
use crate::types::RecordBatch;
use crate::types::codec::{CodecChoice, packed};
use crate::types::records::reader::each_record;
use crate::types::records::validate::validate;

const NOW: i64 = 9_000;
const MAX: usize = 256 << 10;
/// A growing buffer briefly exists twice, and codecs have buffers of their own.
const HELD_MAX: usize = 3 * MAX + (512 << 10);

/// Puts an offset, the size and the checksum in front of a message's fields.
fn sealed(fields: &[u8]) -> Vec<u8> {
    let mut crc = flate2::Crc::new();
    crc.update(fields);
    [&[0; 8][..], &(fields.len() as u32 + 4).to_be_bytes(), &crc.sum().to_be_bytes(), fields].concat()
}

/// Returns a message without a key and a timestamp.
pub(crate) fn message(magic: u8, codec: i16, value: &[u8]) -> Vec<u8> {
    let nulls = vec![0xff; if magic == 0 { 4 } else { 12 }];
    sealed(&[&[magic, codec as u8][..], &nulls[..], &(value.len() as u32).to_be_bytes(), value].concat())
}

/// Returns a compressed message that holds the set.
pub(crate) fn wrapped(magic: u8, codec: i16, set: &[u8]) -> Vec<u8> {
    message(magic, codec, &packed(CodecChoice { codec, level: None }, set).unwrap())
}

fn convert(set: &[u8]) -> Result<RecordBatch, MessageFault> {
    let (mut left, mut unlimited) = (MAX, u64::MAX / 2);
    let batch = to_batch(set, NOW, &mut left)?;
    assert_eq!(validate(&batch, &mut unlimited, |_, _| ()), Ok(()));
    Ok(RecordBatch::check(batch.bytes().clone()).unwrap())
}

fn bare_snappy(set: &[u8]) -> Vec<u8> {
    message(1, 2, &snap::raw::Encoder::new().compress_vec(set).unwrap())
}

#[test]
fn kafkas_message_sets_keep_their_keys_values_timestamps_and_codec() {
    let lines: Vec<&str> = include_str!("kafka_sets.txt").lines().skip(1).collect();
    assert_eq!(lines.len(), 8);
    for line in lines {
        let words: Vec<&str> = line.split(' ').collect();
        let batch = convert(&BASE64_STANDARD.decode(words[2]).unwrap()).unwrap();
        let (mut times, mut contents) = (Vec::new(), Vec::new());
        let read = each_record(("t", 0), &batch, 0, |record| {
            times.push(record.timestamp);
            contents.push([record.content.key, record.content.value].map(|it| it.map(<[u8]>::to_vec)));
        });
        read.unwrap();
        let some = |text: &str| Some(text.as_bytes().to_vec());
        assert_eq!(contents, [[some("k"), some("one")], [None, some("")], [some("k"), None]], "{line}");
        assert_eq!(times, if words[0] == "0" { [NOW; 3] } else { [2_000, 1_000, 3_000] }, "{line}");
        assert_eq!((batch.codec(), batch.max_timestamp()), (words[1].parse::<i16>().unwrap(), times[2]));
    }
}

#[test]
fn the_framings_of_other_clients_are_converted() {
    let (old, new) = (message(0, 0, b"v"), message(1, 0, b"v"));
    let mut builder = lz4::EncoderBuilder::new();
    builder.block_mode(lz4::BlockMode::Independent).content_size(old.len() as u64);
    let mut encoder = builder.build(Vec::new()).unwrap();
    encoder.write_all(&old).unwrap();
    let mut sized = encoder.finish().0;
    sized[14] ^= 1;
    let set = [wrapped(0, 3, &old), message(0, 3, &sized), bare_snappy(&new), new].concat();
    let batch = convert(&set).unwrap();
    assert_eq!((batch.record_count(), batch.base_timestamp(), batch.max_timestamp()), (4, NOW, NOW));
    assert_eq!(convert(&message(1, 3, &sized)), Err(MessageFault::Codec), "format 1 has the right checksum");
}

#[test]
fn one_faulty_message_refuses_its_whole_set() {
    let good = message(1, 0, b"value");
    let flipped = [&good[..good.len() - 1], b"?"].concat();
    for (bad, fault) in [
        (wrapped(1, 1, &flipped), MessageFault::Crc),
        (flipped, MessageFault::Crc),
        (good[..20].to_vec(), MessageFault::Length),
        (sealed(&[&good[16..], b"?"].concat()), MessageFault::Length),
        (message(3, 0, b"value"), MessageFault::Magic),
        (wrapped(0, 1, &good), MessageFault::Magic),
        (wrapped(1, 1, &wrapped(1, 2, &good)), MessageFault::Nested),
        (wrapped(1, 1, b""), MessageFault::Empty),
        (wrapped(1, 4, &good), MessageFault::Codec),
        (message(1, 1, b"value"), MessageFault::Codec),
        (wrapped(1, 2, &good).repeat(300), MessageFault::TooLarge),
    ] {
        assert_eq!(convert(&[good.clone(), bad].concat()), Err(fault));
    }
}

#[test]
fn a_compression_bomb_is_refused_in_bounded_memory() {
    let much = message(1, 0, &vec![0; 16 * MAX]);
    for bomb in (1..=3).map(|codec| wrapped(1, codec, &much)).chain([bare_snappy(&much)]) {
        let (converted, held) = held_by(|| convert(&bomb));
        assert_eq!(converted, Err(MessageFault::TooLarge));
        assert!(held < HELD_MAX, "{held} bytes held for {}", bomb.len());
    }
}

proptest! {
    #![proptest_config(cases(500))]

    #[test]
    fn a_hostile_message_set_gives_a_valid_batch_or_an_error(magic in 0..2_u8, codec in 1..4_i16, damage in damage()) {
        let plain = message(magic, 0, b"a rather long one, so that there is something to compress");
        // With a correct checksum, the damage reaches the fields and the codec.
        let resealed = |good: &[u8]| sealed(&damaged(&good[16..], &damage));
        let sets = [
            damaged(&plain.repeat(2), &damage),
            resealed(&plain),
            resealed(&wrapped(magic, codec, &plain.repeat(2))),
            wrapped(magic, codec, &resealed(&plain)),
        ];
        for set in sets {
            let (_, held) = held_by(|| convert(&set));
            prop_assert!(held < HELD_MAX, "{held} bytes held");
        }
    }
}
