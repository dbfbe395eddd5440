//! Compares a link's mirrors and groups with the source, by reading both clusters as a consumer does.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use siphasher::sip128::SipHasher13;

use super::fetcher::fetched;
use super::source::{Layout, Place, Source, fetch, shortened};
use crate::client::{EARLIEST, LATEST, check};
use crate::state::link::Scope;
use crate::types::records::reader::{RECORD_BYTES_MAX, Record, read_from};

const FETCH_BYTES_MAX: i32 = 4 << 20;
/// How long a cluster may fail, for example while it elects a leader.
const RETRY_FOR: Duration = Duration::from_secs(30);
const RETRY_AFTER: Duration = Duration::from_millis(500);
/// After this many empty responses that were not throttled, the remaining offsets count as a gap.
const EMPTY_FETCHES_MAX: usize = 3;
/// The clusters, by their index in a pair.
const NAMES: [&str; 2] = ["the source", "this cluster"];

/// A mirror.
#[derive(Debug, serde::Deserialize)]
pub(crate) struct Mirror {
    topic: Arc<str>,
    is_compacted: bool,
    /// The end of each partition, now or at the promotion.
    ends: Vec<i64>,
}

/// How far a comparison has got.
#[derive(Debug, Default, serde::Serialize)]
pub(crate) struct Verified {
    pub partitions: usize,
    pub records: u64,
    pub groups: usize,
    /// The first difference of each partition and of each group.
    pub differences: Vec<String>,
    /// What could not be compared.
    pub notes: Vec<String>,
    /// The offsets that were passed, and all.
    #[serde(skip)]
    pub offsets: (u64, u64),
}

/// A comparison of two clusters.
pub(crate) struct Comparison<'a> {
    /// The source and this cluster.
    clusters: [(Source, Layout); 2],
    is_promoted: bool,
    found: Verified,
    progress: &'a mut dyn FnMut(&Verified),
}

/// What is compared of a record. A null has no hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Digest {
    offset: i64,
    timestamp: i64,
    key: Option<u128>,
    value: Option<u128>,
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
fn difference(pair: [Option<Digest>; 2]) -> Option<(i64, String)> {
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
struct Records {
    side: usize,
    place: Place,
    /// The offsets that are not fetched yet.
    left: Range<i64>,
    fetched: VecDeque<Digest>,
}

impl<'a> Comparison<'a> {
    /// Compares mirrors with their topics. `progress` is called after every fetch.
    ///
    /// # Errors
    /// If one of the clusters cannot be read.
    pub fn run(
        clusters: [Source; 2],
        (scope, mirrors, is_promoted): (&Scope, &[Mirror], bool),
        source_id: Option<&str>,
        progress: &'a mut dyn FnMut(&Verified),
    ) -> Result<Verified, String> {
        let clusters = clusters.map(|source| (source, Layout::default()));
        let mut this = Self { clusters, is_promoted, found: Verified::default(), progress };
        let names: Vec<&str> = mirrors.iter().map(|mirror| &*mirror.topic).collect();
        this.describe(&names)?;
        let [theirs, ours] = [0, 1].map(|side| this.clusters[side].1.cluster_id.as_str());
        if theirs == ours || source_id.is_some_and(|id| id != theirs) {
            return Err(format!("--source names the cluster {theirs}, which is not the source of this link"));
        }
        this.found.offsets.1 = mirrors.iter().flat_map(|it| &it.ends).fold(0, |sum, end| sum + end.unsigned_abs());
        this.compare_topics(scope, mirrors);
        for mirror in mirrors.iter().filter(|it| this.clusters[0].1.topics.contains_key(&it.topic)).collect::<Vec<_>>()
        {
            for (partition, end) in (0..).zip(&mirror.ends) {
                let (place, before) = ((mirror.topic.clone(), partition), (this.found.records, this.found.offsets.0));
                let found = this.retrying(&names, |this| {
                    (this.found.records, this.found.offsets.0) = before;
                    this.compare_partition(&place, *end, mirror.is_compacted)
                })?;
                let line = |(offset, what)| format!("partition {partition} of {}, offset {offset}: {what}", place.0);
                this.found.differences.extend(found.map(line));
                (this.found.partitions, this.found.offsets.0) =
                    (this.found.partitions + 1, before.1 + end.unsigned_abs());
            }
        }
        if !is_promoted {
            this.retrying(&names, |this| this.compare_groups(scope))?;
        }
        Ok(this.found)
    }

    fn describe(&mut self, topics: &[&str]) -> Result<(), String> {
        for ((source, layout), name) in self.clusters.iter_mut().zip(NAMES) {
            *layout = source.layout(topics).map_err(|error| format!("{name}: {error}"))?;
            if let Some((topic, error)) = topics.iter().find_map(|it| Some((it, layout.topics.get(*it)?.error?))) {
                return Err(format!("{name}: Metadata for {topic}: {error:?}"));
            }
        }
        Ok(())
    }

    fn retrying<T>(
        &mut self,
        topics: &[&str],
        mut work: impl FnMut(&mut Self) -> Result<T, String>,
    ) -> Result<T, String> {
        let (mut result, failed) = (work(self), Instant::now());
        while result.as_ref().is_err_and(|error| !error.contains("AuthorizationFailed")) && failed.elapsed() < RETRY_FOR
        {
            std::thread::sleep(RETRY_AFTER);
            result = self.describe(topics).and_then(|()| work(self));
        }
        result
    }

    fn compare_topics(&mut self, scope: &Scope, mirrors: &[Mirror]) {
        let theirs = &self.clusters[0].1.topics;
        let counts: BTreeMap<&str, usize> = mirrors.iter().map(|it| (&*it.topic, it.ends.len())).collect();
        for (name, topic) in theirs.iter().filter(|(name, _)| scope.has_topic(name)) {
            self.found.differences.extend(match counts.get(&**name) {
                None => Some(format!("the topic {name} has no mirror")),
                Some(count) if *count == topic.leaders.len() => None,
                Some(count) => Some(format!("{name} has {} partitions, and its mirror {count}", topic.leaders.len())),
            });
        }
        let gone = counts.keys().filter(|name| !theirs.contains_key(**name));
        self.found.notes.extend(gone.map(|name| format!("the source no longer has the topic {name}")));
    }

    fn bounds(&mut self, side: usize, place: &Place) -> Result<Range<i64>, String> {
        let (source, layout) = &mut self.clusters[side];
        let mut list = |timestamp| {
            let mut offsets = BTreeMap::new();
            source.list_offsets(layout, [place].into_iter(), (timestamp, &mut offsets))?;
            Ok(offsets[place])
        };
        list(EARLIEST)
            .and_then(|start| Ok(start..list(LATEST)?))
            .map_err(|error: String| format!("{}: {error}", NAMES[side]))
    }

    /// Returns the first difference of a partition below `end`.
    fn compare_partition(
        &mut self,
        place: &Place,
        end: i64,
        is_compacted: bool,
    ) -> Result<Option<(i64, String)>, String> {
        if self.clusters[0].1.topics.get(&place.0).is_none_or(|it| it.leaders.len() <= place.1.unsigned_abs() as usize)
        {
            return Ok(None);
        }
        let [theirs, ours] = [self.bounds(0, place)?, self.bounds(1, place)?];
        // The mirror's start never passes the source's. After a promotion it has its own retention.
        if !self.is_promoted && ours.start > theirs.start && self.bounds(0, place)?.start < ours.start {
            return Ok(Some((theirs.start, format!("the mirror starts only at offset {}", ours.start))));
        }
        let start = theirs.start.max(ours.start);
        self.found.offsets.0 += start.min(end).unsigned_abs();
        let records = |side: usize, until: i64| {
            // Later records show which keys compaction may have removed.
            let left = start..if is_compacted { until } else { until.min(end) };
            Records { side, place: place.clone(), left, fetched: VecDeque::new() }
        };
        let mut both = [records(0, theirs.end), records(1, ours.end)];
        let found = if is_compacted { self.compare_keys(&mut both, end)? } else { self.compare_records(&mut both)? };
        Ok(found.or_else(|| match theirs.end.cmp(&end) {
            Ordering::Less => Some((theirs.end, format!("the source ends here, and the mirror at offset {end}"))),
            Ordering::Greater if self.is_promoted => {
                Some((end, format!("the source has grown to offset {} since the promotion", theirs.end)))
            }
            Ordering::Equal | Ordering::Greater => None,
        }))
    }

    fn compare_records(&mut self, [theirs, ours]: &mut [Records; 2]) -> Result<Option<(i64, String)>, String> {
        loop {
            let pair = [self.next(theirs)?, self.next(ours)?];
            if pair[0] != pair[1] || pair[0].is_none() {
                return Ok(difference(pair));
            }
            self.found.records += 1;
        }
    }

    /// Compares the last record of each key. A tombstone counts as no record.
    fn compare_keys(&mut self, both: &mut [Records; 2], end: i64) -> Result<Option<(i64, String)>, String> {
        let mut last = HashMap::<u128, [Option<Digest>; 2]>::new();
        for records in both {
            while let Some(record) = self.next(records)? {
                if let Some(key) = record.key {
                    last.entry(key).or_default()[records.side] = Some(record);
                }
            }
        }
        last.retain(|_, pair| pair.iter().flatten().all(|record| record.offset < end));
        self.found.records += last.len() as u64;
        Ok(last.into_values().filter_map(|pair| difference(pair.map(|it| it.filter(|it| it.value.is_some())))).min())
    }

    fn next(&mut self, records: &mut Records) -> Result<Option<Digest>, String> {
        let mut empty = 0;
        while records.fetched.is_empty() && !records.left.is_empty() && empty < EMPTY_FETCHES_MAX {
            let (before, name) = (records.left.start, NAMES[records.side]);
            let is_throttled = self.fetch(records).map_err(|error| {
                format!("{name}: partition {} of {}, offset {before}: {error}", records.place.1, records.place.0)
            })?;
            empty = if records.left.start > before || is_throttled { 0 } else { empty + 1 };
            if records.side == 1 {
                self.found.offsets.0 += (records.left.start - before).unsigned_abs();
            }
            (self.progress)(&self.found);
        }
        Ok(records.fetched.pop_front())
    }

    /// Fetches once. Returns whether the response was throttled.
    fn fetch(&mut self, records: &mut Records) -> Result<bool, String> {
        let ((source, layout), Records { place, left, .. }) = (&mut self.clusters[records.side], &mut *records);
        let from = [(place.clone(), left.start)];
        let response = source.with(layout.leader(place)?, |client| fetch(client, &from, FETCH_BYTES_MAX))?;
        let throttled = Duration::from_millis(response.throttle_time_ms.clamp(0, 30_000).unsigned_abs().into());
        if let Some(data) = response.responses.iter().flat_map(|topic| &topic.partitions).next() {
            check(data.error_code, None)?;
            let (mut data, place, end) = (fetched(data), (&*from[0].0.0, from[0].0.1), left.end);
            let (next, digests) = (&mut records.left.start, &mut records.fetched);
            read_from(place, data.records, &mut data.aborted, next, RECORD_BYTES_MAX, |record| {
                digests.extend((record.offset < end).then(|| Digest::of(record)));
                true
            })?;
            // What follows an open transaction is not decided yet.
            records.left.end = end.min(data.last_stable_offset.max(records.left.start));
        }
        std::thread::sleep(throttled);
        Ok(!throttled.is_zero())
    }

    fn compare_groups(&mut self, scope: &Scope) -> Result<(), String> {
        let [(source, theirs), (here, ours)] = &mut self.clusters;
        let groups = source.groups(theirs, scope, [].into_iter()).map_err(|error| format!("{}: {error}", NAMES[0]))?;
        let copied = here.groups(ours, scope, groups.keys().map(String::as_str));
        let copied = copied.map_err(|error| format!("{}: {error}", NAMES[1]))?;
        let mirrors: BTreeSet<&Arc<str>> = theirs.topics.keys().filter(|name| scope.has_topic(name)).collect();
        for (name, group) in groups.iter().filter(|(_, group)| !group.offsets.is_empty()) {
            let mut offsets = group.offsets.iter().filter(|(place, _)| mirrors.contains(&place.0));
            self.found.groups += 1;
            let Some((place, (offset, _))) = offsets.find(|it| copied[name].offsets.get(it.0) != Some(it.1)) else {
                continue;
            };
            let here = copied[name].offsets.get(place).map_or("none".to_owned(), |(offset, _)| offset.to_string());
            let (name, (topic, partition)) = (shortened(name), place);
            let line =
                format!("the group {name:?} has offset {offset} in partition {partition} of {topic}, and {here} here");
            match group.has_members {
                true => self.found.notes.push(format!("{line}; it is still running")),
                false => self.found.differences.push(line),
            }
        }
        Ok(())
    }
}
