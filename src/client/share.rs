//! The requests of share groups that [`Client::ask`] cannot send: versions that `kafka-protocol` lacks, and those
//! of a share session, which would end if the connection were replaced to renew its login.

use bytes::{Buf, BytesMut};
use kafka_protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use kafka_protocol::messages::{
    ApiKey, DescribeShareGroupOffsetsRequest, ShareAcknowledgeRequest, ShareAcknowledgeResponse, ShareFetchRequest,
    ShareFetchResponse,
};

use super::{Client, Error, Sent, text, unreadable};
use crate::types::varint;

/// What version 2 adds to ShareFetch: the ShareAcquireMode `record_limit`, and no IsRenewAck.
const RECORD_LIMIT: [u8; 2] = [1, 0];

/// The first error code, and each queue's topic, partition, start offset and lag.
type Lags = (i16, Vec<(String, i32, i64, Option<i64>)>);

impl Client {
    /// Acquires at most `max_records`, even of a larger batch, if the broker has version 2.
    pub(crate) fn share_fetch(&mut self, request: &ShareFetchRequest) -> Result<ShareFetchResponse, Error> {
        let sent = self.send_edited(request, 2, |frame: &mut BytesMut, body_at| {
            let mut fields = Fields(&frame[body_at..]);
            // The group id, the member id and six numbers come first.
            fields.string().and(fields.string()).and(fields.take(6 * 4)).expect("they were just encoded");
            let rest = [&RECORD_LIMIT[..], fields.0].concat();
            frame.truncate(frame.len() + RECORD_LIMIT.len() - rest.len());
            frame.extend_from_slice(&rest);
        })?;
        // Both versions have the same response.
        self.receive_response::<ShareFetchRequest>(Sent { version: 1, ..sent })
    }

    pub(crate) fn share_acknowledge(
        &mut self,
        request: &ShareAcknowledgeRequest,
    ) -> Result<ShareAcknowledgeResponse, Error> {
        let sent = self.send_edited(request, 1, |_, _| {})?;
        self.receive_response::<ShareAcknowledgeRequest>(sent)
    }

    /// Returns all queues of a share group. Before Kafka 4.2 a broker reports no lag.
    pub(crate) fn share_lags(&mut self, group: &str) -> Result<Lags, Error> {
        let group = DescribeShareGroupOffsetsRequestGroup::default().with_group_id(text(group).into());
        let sent = self
            .send_request(&DescribeShareGroupOffsetsRequest::default().with_groups(vec![group.with_topics(None)]), 1)?;
        let body = self.receive_body::<DescribeShareGroupOffsetsRequest>(sent)?;
        lags(&body, sent.version).ok_or_else(|| unreadable(ApiKey::DescribeShareGroupOffsets as i16, "it is malformed"))
    }
}

/// Reads the only group of a DescribeShareGroupOffsets response.
pub(super) fn lags(body: &[u8], version: i16) -> Option<Lags> {
    /// A name is copied for each partition.
    const TOPIC_BYTES_MAX: usize = 255;
    let (mut fields, mut first_code, mut queues) = (Fields(body.get(4..)?), None, Vec::new());
    let _group = fields.length().filter(|groups| *groups == 1).and(fields.string())?;
    for _ in 0..fields.length()? {
        let (topic, _id) = (fields.string().filter(|name| name.len() <= TOPIC_BYTES_MAX)?, fields.take(16)?);
        for _ in 0..fields.length()? {
            let (partition, start, _epoch) = (fields.take(4)?.get_i32(), fields.take(8)?.get_i64(), fields.take(4)?);
            let lag = if version == 0 { -1 } else { fields.take(8)?.get_i64() };
            first_code = first_code.or(Some(fields.take(2)?.get_i16()).filter(|code| *code != 0));
            fields.string().and(fields.skip_tagged())?;
            queues.push((topic.to_owned(), partition, start, (lag >= 0).then_some(lag)));
        }
        fields.skip_tagged()?;
    }
    Some((first_code.unwrap_or(fields.take(2)?.get_i16()), queues))
}

/// The rest of a message in a flexible version.
struct Fields<'a>(&'a [u8]);

impl<'a> Fields<'a> {
    fn take(&mut self, bytes: usize) -> Option<&'a [u8]> {
        self.0.split_off(..bytes)
    }

    fn varint(&mut self) -> Option<usize> {
        varint::read(varint::INT_BYTES_MAX, || self.0.try_get_u8().map_err(drop), || ()).ok()?.try_into().ok()
    }

    /// Null has the length 0.
    fn length(&mut self) -> Option<usize> {
        Some(self.varint()?.saturating_sub(1))
    }

    fn string(&mut self) -> Option<&'a str> {
        let length = self.length()?;
        std::str::from_utf8(self.take(length)?).ok()
    }

    fn skip_tagged(&mut self) -> Option<()> {
        for _ in 0..self.varint()? {
            let (_tag, length) = (self.varint()?, self.varint()?);
            self.take(length)?;
        }
        Some(())
    }
}
