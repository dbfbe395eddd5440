//! Encodes Fetch responses without copying the record bytes.
//!
//! The encoder of the `kafka-protocol` crate would copy them into one buffer. A test compares the two for every
//! version.

use bytes::{BufMut, BytesMut};
use kafka_protocol::messages::FetchResponse;
use kafka_protocol::messages::fetch_response::NodeEndpoint;
use kafka_protocol::protocol::Encodable;

use crate::api::Encoded;
use crate::api::pieces::Pieces;
use crate::read::ReadBatches;
use crate::read::sessions::TopicKey;
use crate::types::records::aborted::AbortedTransaction;

/// First version with leader hints (KIP-951). The fields are older, but Kafka leaves them out before this version.
pub const LEADER_HINTS: i16 = 16;

/// The bytes before the tagged fields of an empty flexible response: throttle time, error, session id and topic count.
const EMPTY_RESPONSE_BYTES: usize = 4 + 2 + 4 + 1;

/// One partition of the response.
pub struct PartitionAnswer {
    /// Its topic: the name up to v12, the id from v13.
    pub topic: TopicKey,
    /// The partition index.
    pub index: i32,
    /// Kafka's error code, 0 for none.
    pub error: i16,
    /// The offset after the last readable record.
    pub high_watermark: i64,
    /// The offset below which every transaction has ended.
    pub last_stable_offset: i64,
    /// First offset that can be read.
    pub log_start_offset: i64,
    /// The aborted transactions among the records. None is encoded as null.
    pub aborted: Option<Vec<AbortedTransaction>>,
    /// The replica to read from instead (KIP-392), or −1.
    pub preferred_replica: i32,
    /// The current leader and its epoch, as a hint next to a leadership error (KIP-951).
    pub leader: Option<(i32, i32)>,
    /// The records.
    pub batches: ReadBatches,
}

/// Encodes a response. Partitions keep their order, so a topic appears again for each run of its partitions, as in
/// Kafka's `FetchResponse.toMessage`. `endpoints` holds the addresses for the leader hints.
pub fn encode(
    version: i16,
    error: i16,
    session_id: i32,
    partitions: &[PartitionAnswer],
    endpoints: &[NodeEndpoint],
) -> Encoded {
    let mut out = Pieces::new(version >= 12);
    out.head.put_i32(0); // throttle time
    if version >= 7 {
        out.head.put_i16(error);
        out.head.put_i32(session_id);
    }
    let topics = partitions.chunk_by(|one, next| one.topic == next.topic);
    out.count(topics.clone().count());
    for topic in topics {
        match &topic[0].topic {
            TopicKey::Name(name) => out.string(name),
            TopicKey::Id(id) => out.head.put_slice(&id.0),
        }
        out.count(topic.len());
        for partition in topic {
            out.partition(version, partition);
        }
        out.no_tagged_fields();
    }
    if version >= LEADER_HINTS && !endpoints.is_empty() {
        let response = FetchResponse::default().with_node_endpoints(endpoints.to_vec());
        let mut whole = BytesMut::new();
        response.encode(&mut whole, version).expect("the version has what is filled");
        out.head.put_slice(&whole[EMPTY_RESPONSE_BYTES..]);
    } else {
        out.no_tagged_fields();
    }
    out.finish()
}

impl Pieces {
    fn partition(&mut self, version: i16, partition: &PartitionAnswer) {
        self.head.put_i32(partition.index);
        self.head.put_i16(partition.error);
        self.head.put_i64(partition.high_watermark);
        self.head.put_i64(partition.last_stable_offset);
        if version >= 5 {
            self.head.put_i64(partition.log_start_offset);
        }
        if let Some(aborted) = &partition.aborted {
            self.count(aborted.len());
            for transaction in aborted {
                self.head.put_i64(transaction.producer_id);
                self.head.put_i64(transaction.first_offset);
                self.no_tagged_fields();
            }
        } else if self.flexible {
            self.head.put_u8(0);
        } else {
            self.head.put_i32(-1);
        }
        if version >= 11 {
            self.head.put_i32(partition.preferred_replica);
        }
        self.count(partition.batches.bytes);
        for piece in &partition.batches.pieces {
            self.piece(piece);
        }
        match partition.leader {
            Some((id, epoch)) if version >= LEADER_HINTS => {
                self.head.put_slice(&[1, 1, 9]); // one field: tag 1, nine bytes
                self.head.put_i32(id);
                self.head.put_i32(epoch);
                self.head.put_u8(0);
            }
            _ => self.no_tagged_fields(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::pieces::PIECE_BYTES_MIN;
    use crate::api::whole;
    use crate::read::ReadPiece;
    use bytes::Bytes;
    use kafka_protocol::messages::TopicName;
    use kafka_protocol::messages::fetch_response::{FetchableTopicResponse, LeaderIdAndEpoch, PartitionData};
    use kafka_protocol::protocol::{Encodable, StrBytes};
    use uuid::Uuid;

    use crate::types::TopicId;

    /// Returns partitions of two topics. The first topic appears in two runs.
    fn partitions(version: i16) -> Vec<PartitionAnswer> {
        let topic = |name: &str, id| {
            if version >= 13 { TopicKey::Id(TopicId([id; 16])) } else { TopicKey::Name(name.into()) }
        };
        let pieces = |sizes: &[usize]| {
            let pieces: Vec<Bytes> = sizes.iter().map(|size| Bytes::from(vec![*size as u8; *size])).collect();
            ReadBatches {
                bytes: pieces.iter().map(Bytes::len).sum(),
                pieces: pieces.into_iter().map(ReadPiece::from).collect(),
                records: 1,
                cut: false,
            }
        };
        let partition = |topic: &TopicKey, index, error, aborted: bool, batches| PartitionAnswer {
            topic: topic.clone(),
            index,
            error,
            high_watermark: 900,
            last_stable_offset: if aborted { 900 } else { -1 },
            log_start_offset: 5,
            aborted: aborted
                .then(|| (0..2).map(|at| AbortedTransaction { producer_id: 7, first_offset: at }).collect()),
            preferred_replica: if index == 200 { 3 } else { -1 },
            leader: (error == 6).then_some((2, 9)),
            batches,
        };
        let (first, second) = (topic("first", 3), topic("second", 4));
        vec![
            partition(&first, 0, 0, true, pieces(&[16, 2_000, 16, 100, 16, 600])),
            partition(&first, 7, 6, false, pieces(&[])),
            partition(&second, 1, 0, false, pieces(&[])),
            partition(&first, 200, 0, false, pieces(&[100_000])),
        ]
    }

    fn by_the_crate(
        version: i16,
        error: i16,
        session_id: i32,
        topics: &[&[PartitionAnswer]],
        endpoints: &[NodeEndpoint],
    ) -> Vec<u8> {
        let told = if version >= LEADER_HINTS { endpoints.to_vec() } else { Vec::new() };
        let aborted = |it: &AbortedTransaction| {
            let listed = kafka_protocol::messages::fetch_response::AbortedTransaction::default();
            listed.with_producer_id(it.producer_id.into()).with_first_offset(it.first_offset)
        };
        let partition = |partition: &PartitionAnswer| {
            PartitionData::default()
                .with_partition_index(partition.index)
                .with_error_code(partition.error)
                .with_high_watermark(partition.high_watermark)
                .with_last_stable_offset(partition.last_stable_offset)
                .with_log_start_offset(partition.log_start_offset)
                .with_aborted_transactions(partition.aborted.as_ref().map(|all| all.iter().map(aborted).collect()))
                .with_preferred_read_replica(if version >= 11 {
                    partition.preferred_replica.into()
                } else {
                    (-1).into()
                })
                .with_records(Some(partition.batches.concat().unwrap()))
                .with_current_leader(match partition.leader {
                    Some((id, epoch)) if version >= LEADER_HINTS => {
                        LeaderIdAndEpoch::default().with_leader_id(id.into()).with_leader_epoch(epoch)
                    }
                    _ => LeaderIdAndEpoch::default(),
                })
        };
        let responses = topics.iter().map(|topic| {
            let response = FetchableTopicResponse::default().with_partitions(topic.iter().map(partition).collect());
            match &topic[0].topic {
                TopicKey::Name(name) => response.with_topic(TopicName(StrBytes::from_string(name.to_string()))),
                TopicKey::Id(id) => response.with_topic_id(Uuid::from_bytes(id.0)),
            }
        });
        let mut out = BytesMut::new();
        FetchResponse::default()
            .with_error_code(error)
            .with_session_id(session_id)
            .with_responses(responses.collect())
            .with_node_endpoints(told)
            .encode(&mut out, version)
            .unwrap();
        out.to_vec()
    }

    #[test]
    fn the_fetch_encoder_matches_the_generated_encoder_in_every_version() {
        let endpoint = NodeEndpoint::default().with_node_id(2.into()).with_host(StrBytes::from_static_str("host"));
        let endpoints = [endpoint.with_port(9092).with_rack(Some(StrBytes::from_static_str("a")))];
        for version in 4..=18 {
            let (error, session_id) = if version >= 7 { (70, 1 << 30) } else { (0, 0) };
            let partitions = partitions(version);
            let topics = [&partitions[..2], &partitions[2..3], &partitions[3..]];
            for endpoints in [&endpoints[..], &[]] {
                let ours = whole(&encode(version, 0, session_id, &partitions, endpoints));
                assert_eq!(ours, by_the_crate(version, 0, session_id, &topics, endpoints), "v{version}");
            }
            assert_eq!(
                whole(&encode(version, error, 0, &[], &[])),
                by_the_crate(version, error, 0, &[], &[]),
                "v{version}"
            );
        }
    }

    #[test]
    fn the_fetch_encoder_does_not_copy_large_record_buffers() {
        let partitions = partitions(12);
        let encoded = encode(12, 0, 0, &partitions, &[]);
        for piece in partitions.iter().flat_map(|partition| &partition.batches.pieces) {
            let piece = piece.load().unwrap();
            let through = encoded.iter().any(|sent| sent.load().unwrap().as_ptr() == piece.as_ptr());
            assert_eq!(through, piece.len() >= PIECE_BYTES_MIN);
        }
    }
}
