//! The requests that a repair sends to other replicas, and the code that serves them.

use std::io;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::config::limits::TRANSFER_PIECE_BYTES_MAX;
use crate::segments::format::segment::{Compacted, Segment, SegmentName};
use crate::segments::format::walk::Source;
use crate::segments::reader::Reading;
use crate::segments::{SegmentError, Segments};
use crate::types::encoding;
use crate::types::{LogIndex, TopicPartition};

/// The other replicas of the cluster.
pub(crate) trait Replicas: Send + Sync {
    /// Returns their node ids.
    fn nodes(&self) -> Vec<u64>;
    /// Sends a request to one of them, and blocks until it has the result of its [`Segments::answer_repair`].
    fn request(&self, node: u64, request: RepairRequest) -> io::Result<Option<Bytes>>;
}

/// A request of a node that repairs a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RepairRequest(Request);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Request {
    /// Up to `len` verified bytes of a log file. `crc` tells compacted files of the same name apart.
    Bytes { of: TopicPartition, name: SegmentName, crc: u32, position: u64, len: u32 },
    /// A [`Listing`] that ends with the first segment after `base`.
    Listing { of: TopicPartition, base: i64 },
}

impl RepairRequest {
    /// Returns the most segment bytes that the answer can have.
    pub(crate) fn bytes_max(&self) -> usize {
        match self.0 {
            Request::Bytes { len, .. } => TRANSFER_PIECE_BYTES_MAX.min(len as usize),
            Request::Listing { .. } => 0,
        }
    }
}

/// The oldest segments of a partition on another replica.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Listing {
    /// No later entry has changed them.
    pub applied: LogIndex,
    /// A serialized `Segment` leaves its `Compacted` out.
    segments: Vec<(Segment, Compacted)>,
}

impl Listing {
    pub(super) fn request(replicas: &dyn Replicas, node: u64, of: TopicPartition, base: i64) -> io::Result<Self> {
        let bytes = replicas.request(node, RepairRequest(Request::Listing { of, base }))?;
        postcard::from_bytes(&bytes.ok_or_else(|| io::Error::other("it has no such partition"))?)
            .map_err(io::Error::other)
    }

    pub(super) fn into_segments(self) -> Vec<Segment> {
        let join = |(mut segment, compacted): (Segment, Compacted)| {
            segment.compacted = compacted;
            segment
        };
        self.segments.into_iter().map(join).collect()
    }
}

/// The log file of a segment on another replica.
pub(in crate::segments) struct RemoteLog<'a> {
    replicas: &'a dyn Replicas,
    node: u64,
    of: TopicPartition,
    name: SegmentName,
    crc: u32,
    /// The position and error of the last failed request, which is not sent again: it may have waited for a timeout.
    failed: std::cell::RefCell<Option<(u64, String)>>,
}

impl<'a> RemoteLog<'a> {
    pub(in crate::segments) fn new(
        replicas: &'a dyn Replicas,
        node: u64,
        of: TopicPartition,
        segment: &Segment,
    ) -> Self {
        Self { replicas, node, of, name: segment.name(), crc: segment.compacted.crc, failed: Default::default() }
    }
}

impl Source for RemoteLog<'_> {
    fn read_some(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        if let Some((_, error)) = self.failed.borrow().as_ref().filter(|(at, _)| *at == position) {
            return Err(io::Error::other(error.clone()));
        }
        let (Self { of, name, crc, .. }, len) = (self, buf.len().min(TRANSFER_PIECE_BYTES_MAX));
        let request = Request::Bytes { of: *of, name: *name, crc: *crc, position, len: len as u32 };
        let error = match self.replicas.request(self.node, RepairRequest(request)) {
            Ok(Some(bytes)) if bytes.len() <= len => {
                buf[..bytes.len()].copy_from_slice(&bytes);
                return Ok(bytes.len());
            }
            Ok(Some(_)) => "it sent more than was requested".to_owned(),
            Ok(None) => "it does not have this part of the file".to_owned(),
            Err(error) => error.to_string(),
        };
        self.failed.replace(Some((position, error.clone())));
        Err(io::Error::other(error))
    }
}

impl Segments {
    /// Answers another replica's request. Returns None if this node does not have what is requested. Reads files.
    pub(crate) fn answer_repair(&self, request: RepairRequest) -> Result<Option<Bytes>, SegmentError> {
        match request.0 {
            Request::Bytes { of, name, crc, position, .. } => {
                let found = self.shared.live_segment((of, name));
                let Some((partition, segment)) =
                    found.filter(|(_, own)| own.compacted.crc == crc && position < own.len)
                else {
                    return Ok(None);
                };
                let Some(reading) = Reading::open(&self.shared, &partition, segment)? else { return Ok(None) };
                reading.intact_bytes(position..position + request.bytes_max() as u64).map(Some)
            }
            Request::Listing { of, base } => Ok(self.listing(of, base)),
        }
    }

    fn listing(&self, of: TopicPartition, base: i64) -> Option<Bytes> {
        let partition = self.shared.table.read().get(&of).cloned()?;
        let segments: Vec<_> = {
            let list = partition.files.lock();
            let count = list.live().partition_point(|segment| segment.base <= base) + 1;
            list.live().iter().take(count).map(|segment| (*segment, segment.compacted)).collect()
        };
        let compacted_by = segments.iter().map(|(_, compacted)| LogIndex(compacted.by)).max();
        let listing = Listing { applied: self.visible().max(compacted_by)?, segments };
        Some(encoding::encoded(&listing).into())
    }
}
