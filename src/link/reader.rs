//! Reads the records of one partition, on another cluster or on this node, to compare them.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::time::Duration;

use siphasher::sip128::SipHasher13;

use super::cursor::Fetched;
use super::fetcher::fetched;
use super::session::Session;
use super::source::{FETCH_WAIT, Layout, Place, Source, fetch};
use crate::client::{EARLIEST, Error, LATEST, check};
use crate::read::{Fetch, FetchPartition, Isolation};
use crate::registry::Audit;
use crate::state::link::SCHEMAS;
use crate::types::records::reader::{RECORD_BYTES_MAX, Record, read_from};
use crate::types::{Offset, TopicPartition};

const FETCH_BYTES_MAX: i32 = 4 << 20;
/// The records that are read ahead. A small compressed response can hold many more.
const DIGESTS_MAX: usize = 200_000;
/// After this many empty responses that were not throttled, the remaining offsets count as a gap.
const EMPTY_FETCHES_MAX: usize = 3;
/// The clusters, by their index in a pair.
pub(super) const NAMES: [&str; 2] = ["the source", "this cluster"];

/// Where records are read.
pub(super) trait Cluster {
    /// Returns a partition's log start offset and high watermark.
    fn bounds(&mut self, place: &Place) -> Result<Range<i64>, Error>;

    /// Fetches committed records. Also returns whether the response was throttled.
    fn fetch(&mut self, place: &Place, offset: i64, bytes_max: i32) -> Result<(Option<Fetched>, bool), Error>;
}

impl Cluster for (Source, Layout) {
    fn bounds(&mut self, place: &Place) -> Result<Range<i64>, Error> {
        let mut list = |timestamp| {
            let mut offsets = BTreeMap::new();
            self.0.list_offsets(&self.1, [place].into_iter(), (timestamp, &mut offsets)).map(|()| offsets[place])
        };
        Ok(list(EARLIEST)?..list(LATEST)?)
    }

    fn fetch(&mut self, place: &Place, offset: i64, bytes_max: i32) -> Result<(Option<Fetched>, bool), Error> {
        let from = [(place.clone(), offset, bytes_max)];
        let response = self.0.with(self.1.leader(place)?, |client| fetch(client, &from, bytes_max))?;
        let data = response.responses.iter().flat_map(|topic| &topic.partitions).next();
        check(data.map_or(0, |data| data.error_code), None)?;
        std::thread::sleep(Duration::from_millis(response.throttle_time_ms.clamp(0, 30_000).unsigned_abs().into()));
        Ok((data.map(fetched), response.throttle_time_ms > 0))
    }
}

/// A partition of a mirror on this node.
pub(super) struct Local<'a>(pub &'a Session, pub TopicPartition);

impl Cluster for Local<'_> {
    fn bounds(&mut self, _: &Place) -> Result<Range<i64>, Error> {
        let (machine, _) = self.0.read()?;
        let partition = machine.topics().partition(self.1).ok_or("the mirror was deleted")?;
        Ok(partition.log_start_offset.0..partition.next_offset.0)
    }

    fn fetch(&mut self, _: &Place, offset: i64, bytes_max: i32) -> Result<(Option<Fetched>, bool), Error> {
        let (session, bytes_max) = (self.0, bytes_max.unsigned_abs() as usize);
        if session.is_over() {
            return Err("the link has stopped on this node".into());
        }
        let partitions = vec![FetchPartition { partition: self.1, from: Offset(offset), bytes_max }];
        let fetch = Fetch { partitions, wait_max: FETCH_WAIT, bytes_min: 1, bytes_max, may_be_ahead: false };
        // A mirror has nothing that is aborted or undecided.
        let mut reads = session.runtime.block_on(session.api.reader.fetch_at(fetch, Isolation::ReadUncommitted));
        let read = reads.fetched.pop().filter(|it| it.bounds.is_some()).ok_or("the mirror was deleted")?;
        let batches = read.fetched.result.map_err(|error| error.to_string())?;
        let records = batches.concat().map_err(|error| error.to_string())?;
        Ok((Some(Fetched { records, last_stable_offset: i64::MAX, ..Fetched::default() }), false))
    }
}

/// What is compared of a record. A null has no hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Digest {
    pub offset: i64,
    timestamp: i64,
    pub key: Option<u128>,
    pub value: Option<u128>,
    headers: u128,
}

impl Digest {
    fn of(record: &Record<'_>) -> Self {
        let (hash, content) = (|bytes: &[u8]| SipHasher13::new().hash(bytes).as_u128(), record.content);
        let (key, value, headers) = (content.key.map(hash), content.value.map(hash), hash(content.encoded_headers));
        Self { offset: record.offset, timestamp: record.timestamp, key, value, headers }
    }
}

/// Returns the offset and the kind of the difference between the source's record and the mirror's.
pub(super) fn difference(pair: [Option<Digest>; 2]) -> Option<(i64, String)> {
    let only = |side: usize, it: Digest| Some((it.offset, format!("only {} has this record", NAMES[side])));
    let (theirs, ours) = match pair {
        [None, None] => return None,
        [Some(theirs), Some(ours)] if theirs.offset == ours.offset => (theirs, ours),
        [Some(theirs), ours] if ours.is_none_or(|ours| theirs.offset < ours.offset) => return only(0, theirs),
        [_, ours] => return only(1, ours?),
    };
    let fields = [
        ("timestamps", theirs.timestamp == ours.timestamp),
        ("keys", theirs.key == ours.key),
        ("values", theirs.value == ours.value),
        ("headers", theirs.headers == ours.headers),
    ];
    fields.iter().find(|(_, is_same)| !is_same).map(|(field, _)| (ours.offset, format!("the {field} differ")))
}

/// The records of one partition on one cluster.
pub(super) struct Records {
    pub side: usize,
    place: Place,
    /// The offsets that are not fetched yet.
    pub left: Range<i64>,
    /// The limit of one fetch.
    pub bytes_max: i32,
    fetched: VecDeque<Digest>,
}

impl Records {
    pub fn new(side: usize, place: &Place, left: Range<i64>) -> Self {
        Self { side, place: place.clone(), left, bytes_max: FETCH_BYTES_MAX, fetched: VecDeque::new() }
    }

    /// Returns the records that are left of the last fetch.
    pub fn into_fetched(self) -> impl Iterator<Item = Digest> {
        self.fetched.into_iter()
    }

    pub fn next(&mut self, cluster: &mut dyn Cluster) -> Result<Option<Digest>, Error> {
        while self.fetched.is_empty() && !self.left.is_empty() {
            let mut digests = std::mem::take(&mut self.fetched);
            self.fetch(cluster, |record| {
                (digests.len() < DIGESTS_MAX).then(|| digests.push_back(Digest::of(record))).is_some()
            })?;
            self.fetched = digests;
        }
        Ok(self.fetched.pop_front())
    }

    /// Passes the records of one response to `take`, until it returns false. If the cluster serves no more, `left`
    /// ends there.
    fn fetch(&mut self, cluster: &mut dyn Cluster, mut take: impl FnMut(&Record<'_>) -> bool) -> Result<(), Error> {
        let (Self { side, place, left, bytes_max, .. }, mut empty) = (self, 0);
        let Range { start, end } = *left;
        let failed = |error: Error| {
            error.within(format!("{}: partition {} of {}, offset {start}", NAMES[*side], place.1, place.0))
        };
        while left.start == start && left.start < left.end {
            let (data, is_throttled) = cluster.fetch(place, start, *bytes_max).map_err(failed)?;
            if let Some(mut data) = data {
                let take = |record: &Record<'_>| record.offset >= end || take(record);
                read_from(
                    (&place.0, place.1),
                    data.records,
                    &mut data.aborted,
                    &mut left.start,
                    RECORD_BYTES_MAX,
                    take,
                )
                .map_err(|why| failed(why.into()))?;
                // What follows an open transaction is not decided yet.
                left.end = end.min(data.last_stable_offset.max(left.start));
            }
            empty = if is_throttled || left.start > start { 0 } else { empty + 1 };
            if empty == EMPTY_FETCHES_MAX {
                left.end = start;
            }
        }
        Ok(())
    }
}

/// Reads this cluster's `_schemas` up to `end`. Returns how many versions it has, and what the registry cannot serve.
/// It needs the registry's size of stack.
pub(super) fn audit_schemas(cluster: &mut dyn Cluster, end: i64) -> Result<(usize, Vec<String>), Error> {
    let (place, mut audit) = ((SCHEMAS.into(), 0), Audit::default());
    let mut records = Records::new(1, &place, cluster.bounds(&place)?.start..end);
    while !records.left.is_empty() {
        records.fetch(cluster, |record| {
            audit.apply(record.offset, record.content.key.unwrap_or_default(), record.content.value);
            true
        })?;
    }
    Ok(audit.finish())
}

#[cfg(test)]
mod tests {
    use kafka_protocol::error::ResponseError as E;

    use super::*;
    use crate::client::ErrorKind;

    /// A cluster that answers every request with this code.
    impl Cluster for E {
        fn bounds(&mut self, _: &Place) -> Result<Range<i64>, Error> {
            Err((*self).into())
        }

        fn fetch(&mut self, _: &Place, _: i64, _: i32) -> Result<(Option<Fetched>, bool), Error> {
            Err((*self).into())
        }
    }

    #[test]
    fn a_topic_named_like_a_denial_does_not_make_a_failed_fetch_one() {
        for (topic, mut code, kind) in [
            ("TopicAuthorizationFailed", E::NotLeaderOrFollower, ErrorKind::Other),
            ("orders", E::TopicAuthorizationFailed, ErrorKind::Denied),
        ] {
            let error = Records::new(0, &(topic.into(), 2), 5..9).next(&mut code).unwrap_err();
            assert_eq!(error, Error::new(kind, format!("the source: partition 2 of {topic}, offset 5: {code:?}")));
        }
    }
}
