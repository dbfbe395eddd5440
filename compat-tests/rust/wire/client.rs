//! Test helpers: a raw connection to a broker, and builders for record batches.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kafka_protocol::messages::{ApiKey, ApiVersionsRequest, RequestHeader};
use kafka_protocol::protocol::{Decodable, HeaderVersion, Request, StrBytes, encode_request_header_into_buffer};
use kafka_protocol::records::{
    Compression, Record, RecordBatchDecoder, RecordBatchEncoder, RecordEncodeOptions, TimestampType,
};

/// A name that no other test, and no earlier run against the same broker, has used.
pub fn fresh(prefix: &str) -> StrBytes {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap().as_nanos();
    StrBytes::from_string(format!("{prefix}-{now}-{}", NEXT.fetch_add(1, Ordering::Relaxed)))
}

/// A fetch's maximum wait that is ten times a [`Client`]'s read timeout. Any response shows that the wait ended early.
pub const LONG_POLL_MS: i32 = 300_000;

/// One connection.
pub struct Client {
    stream: TcpStream,
    next: i32,
    id: &'static str,
}

impl Client {
    /// Returns `None` if nothing listens there.
    pub fn connect(address: &str) -> Option<Self> {
        TcpStream::connect(address).ok().map(Self::over)
    }

    pub fn over(stream: TcpStream) -> Self {
        stream.set_nodelay(true).unwrap();
        stream.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
        Self { stream, next: 0, id: "wire" }
    }

    /// The same, with another `client.id`.
    pub fn named(self, id: &'static str) -> Self {
        Self { id, ..self }
    }

    /// The same, but its correlation ids follow those of `earlier`, as librdkafka's do.
    pub fn continuing(self, earlier: &Self) -> Self {
        Self { next: earlier.next, ..self }
    }

    /// A connection that has told its software, as clients do first.
    pub fn introduced(mut self, software: &'static str) -> Self {
        assert_eq!(self.ask(&hello(software), 3).expect("an answer").error_code, 0);
        self
    }

    /// If the node has reset the connection, the next read shows that.
    pub fn write(&mut self, bytes: &[u8]) {
        use std::io::ErrorKind::{BrokenPipe, ConnectionReset};
        let error = self.stream.write_all(bytes).err();
        assert!(error.as_ref().is_none_or(|it| matches!(it.kind(), BrokenPipe | ConnectionReset)), "{error:?}");
    }

    /// Sends a request, and tells its correlation id.
    pub fn send<R: Request>(&mut self, request: &R, version: i16) -> i32 {
        let mut body = BytesMut::new();
        request.encode(&mut body, version).expect("the test asks what the version has");
        self.send_raw(R::KEY, version, &body)
    }

    /// Sends a request with any body.
    pub fn send_raw(&mut self, key: i16, version: i16, body: &[u8]) -> i32 {
        self.next += 1;
        let frame = framed_by(self.id, key, version, self.next, body);
        self.write(&frame);
        self.next
    }

    /// The next response as it is: correlation id and what follows. None if the connection is closed.
    pub fn receive_raw(&mut self) -> Option<(i32, Bytes)> {
        let mut size = [0; 4];
        match self.stream.read_exact(&mut size) {
            Ok(()) => {}
            Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => panic!("no answer within 30 s"),
            Err(_) => return None,
        }
        let mut body = vec![0; u32::from_be_bytes(size) as usize];
        self.stream.read_exact(&mut body).expect("the rest of a response");
        let mut body = Bytes::from(body);
        Some((body.get_i32(), body))
    }

    pub fn receive<R: Request>(&mut self, version: i16) -> Option<(i32, R::Response)> {
        let (id, mut body) = self.receive_raw()?;
        if R::Response::header_version(version) >= 1 {
            assert_eq!(body.get_u8(), 0, "no tagged fields in the header");
        }
        let response = R::Response::decode(&mut body, version).expect("a response of that version");
        assert!(body.is_empty(), "{} bytes too many", body.len());
        Some((id, response))
    }

    /// Asks and waits; None if the connection was closed instead.
    pub fn ask<R: Request>(&mut self, request: &R, version: i16) -> Option<R::Response> {
        let sent = self.send(request, version);
        let (id, response) = self.receive::<R>(version)?;
        assert_eq!(id, sent);
        Some(response)
    }

    pub fn is_closed(&mut self) -> bool {
        match self.stream.read(&mut [0; 1]) {
            Ok(count) => count == 0,
            Err(error) => error.kind() != std::io::ErrorKind::WouldBlock,
        }
    }

    /// Waits for the connection's end, and returns whether it was a reset.
    pub fn is_reset(&mut self) -> bool {
        self.stream.read(&mut [0; 1]).is_err_and(|error| error.kind() == std::io::ErrorKind::ConnectionReset)
    }
}

/// Returns the ApiVersions request by which a client names its software.
pub fn hello(software: &'static str) -> ApiVersionsRequest {
    ApiVersionsRequest::default().with_client_software_name(software.into()).with_client_software_version("1.0".into())
}

/// A frame of any API and version.
pub fn framed(key: i16, version: i16, id: i32, body: &[u8]) -> Vec<u8> {
    framed_by("wire", key, version, id, body)
}

fn framed_by(client_id: &'static str, key: i16, version: i16, id: i32, body: &[u8]) -> Vec<u8> {
    let mut frame = BytesMut::new();
    match ApiKey::try_from(key) {
        Ok(_) => {
            let header = RequestHeader::default()
                .with_request_api_key(key)
                .with_request_api_version(version)
                .with_correlation_id(id)
                .with_client_id(Some(StrBytes::from_static_str(client_id)));
            encode_request_header_into_buffer(&mut frame, &header).expect("a header");
        }
        Err(_) => {
            frame.put_i16(key);
            frame.put_i16(version);
            frame.put_i32(id);
            frame.put_i16(-1);
        }
    }
    frame.put_slice(body);
    [&(frame.len() as i32).to_be_bytes()[..], &frame].concat()
}

/// Who writes: producer id, epoch, whether in a transaction.
#[derive(Clone, Copy)]
pub struct Writer {
    pub id: i64,
    pub epoch: i16,
    pub transactional: bool,
}

/// A producer without a producer id, which is not idempotent.
pub const NO_PID: Writer = Writer { id: -1, epoch: -1, transactional: false };

pub const CODECS: [Compression; 5] =
    [Compression::None, Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd];

/// The wall clock.
pub fn now_ms() -> i64 {
    std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap().as_millis() as i64
}

/// A batch of these values from that sequence on, as a client would send it.
pub fn batch(writer: Writer, sequence: i32, values: &[&str]) -> Bytes {
    batch_of(writer, sequence, values, Compression::None, now_ms())
}

pub fn batch_of(writer: Writer, sequence: i32, values: &[&str], compression: Compression, time: i64) -> Bytes {
    let timed: Vec<(&str, i64)> = values.iter().map(|value| (*value, time)).collect();
    batch_at(writer, sequence, &timed, compression)
}

/// The same, each record with a time of its own.
pub fn batch_at(writer: Writer, sequence: i32, timed: &[(&str, i64)], compression: Compression) -> Bytes {
    let records = (0..)
        .zip(timed)
        .map(|(at, (value, time))| Record { timestamp: *time, ..record(writer, sequence, at, Some(value)) });
    encode(records, compression)
}

/// Returns the record at a position of a batch that begins with `sequence`. It has no key and the current time.
pub fn record(writer: Writer, sequence: i32, at: i32, value: Option<&str>) -> Record {
    Record {
        transactional: writer.transactional,
        control: false,
        partition_leader_epoch: -1,
        producer_id: writer.id,
        producer_epoch: writer.epoch,
        timestamp_type: TimestampType::Creation,
        offset: at.into(),
        sequence: sequence + at, // the encoder would begin another batch at a gap
        timestamp: now_ms(),
        key: None,
        value: value.map(|value| value.to_owned().into()),
        headers: Default::default(),
        delete_horizon: false,
    }
}

/// Returns a batch of one record with a key.
pub fn keyed_by(writer: Writer, sequence: i32, key: impl AsRef<[u8]>, value: &str) -> Bytes {
    let key = Some(Bytes::copy_from_slice(key.as_ref()));
    encode([Record { key, ..record(writer, sequence, 0, Some(value)) }], Compression::None)
}

pub fn encode(records: impl IntoIterator<Item = Record>, compression: Compression) -> Bytes {
    let (records, mut out) = (Vec::from_iter(records), BytesMut::new());
    RecordBatchEncoder::encode(&mut out, &records, &RecordEncodeOptions { version: 2, compression }).unwrap();
    out.freeze()
}

/// Bytes that no codec makes much smaller.
pub fn noise(length: usize) -> String {
    let mut state = 7u64;
    let mut next = || {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        char::from(b'!' + (state >> 33) as u8 % 90)
    };
    (0..length).map(|_| next()).collect()
}

/// The batch with other header bytes, and its CRC made right again.
pub fn patched(batch: &Bytes, at: usize, with: &[u8]) -> Bytes {
    let mut bytes = batch.to_vec();
    bytes[at..at + with.len()].copy_from_slice(with);
    let crc = crc32c::crc32c(&bytes[21..]);
    bytes[17..21].copy_from_slice(&crc.to_be_bytes());
    Bytes::from(bytes)
}

/// Splits fetched bytes into batches, and returns each with the offset after it.
pub fn batches_of(mut bytes: Bytes) -> Vec<(i64, Bytes)> {
    let mut batches = Vec::new();
    while !bytes.is_empty() {
        let batch = bytes.split_to(12 + (&bytes[8..]).get_u32() as usize);
        let (base_offset, last_delta) = ((&batch[..]).get_i64(), (&batch[23..]).get_i32());
        batches.push((base_offset + i64::from(last_delta) + 1, batch));
    }
    batches
}

/// (offset, value) of every record; Kafka's control records aside.
pub fn records_of(bytes: Bytes) -> Vec<(i64, String)> {
    committed_of(bytes, &[])
}

/// Returns the offset and value of every committed record. `aborted` lists (producer id, first offset) of aborted
/// transactions. As a client does, this skips their records up to the control record that ends each.
pub fn committed_of(mut bytes: Bytes, aborted: &[(i64, i64)]) -> Vec<(i64, String)> {
    let sets = RecordBatchDecoder::decode_all(&mut bytes).expect("whole batches");
    let mut open = aborted.to_vec();
    let mut committed = Vec::new();
    for record in sets.into_iter().flat_map(|set| set.records) {
        let within = open.iter().position(|(id, from)| *id == record.producer_id && *from <= record.offset);
        match (within, record.control) {
            (Some(at), true) => drop(open.remove(at)),
            (None, false) => {
                let value = record.value.unwrap_or_default().to_vec();
                committed.push((record.offset, String::from_utf8(value).unwrap()));
            }
            (Some(_), false) | (None, true) => {}
        }
    }
    committed
}
