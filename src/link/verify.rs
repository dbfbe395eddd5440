//! Compares a link's mirrors and groups with the source, by reading both clusters as a consumer does.

use std::cmp::Ordering;
use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::groups::Group;
use super::reader::{Cluster, Digest, NAMES, Records, audit_schemas, difference};
use super::review::readers::Readers;
use super::source::{Layout, Place, Source, shortened};
use crate::client::{Error, ErrorKind};
use crate::registry::STACK_BYTES;
use crate::state::link::{Review, SCHEMAS, Scope};
use crate::types::trees::CollectTree;

/// How long a cluster may fail, for example while it elects a leader.
const RETRY_FOR: Duration = Duration::from_secs(30);
const RETRY_AFTER: Duration = Duration::from_millis(500);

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

impl<'a> Comparison<'a> {
    /// Compares mirrors with their topics. `progress` is called after every fetch.
    ///
    /// # Errors
    /// If one of the clusters cannot be read.
    pub fn run(
        clusters: [Source; 2],
        (scope, mirrors, is_promoted): (&Scope, &[Mirror], bool),
        (source_id, ignored_groups): (Option<&str>, &str),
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
        this.retrying(&names, |this| this.compare_groups(scope, ignored_groups))?;
        if let Some(end) = mirrors.iter().find(|it| &*it.topic == SCHEMAS).and_then(|it| it.ends.first()) {
            let lost = this.retrying(&names, |this| this.audit_schemas(*end))?;
            this.found.differences.extend(lost);
        }
        Ok(this.found)
    }

    fn describe(&mut self, topics: &[&str]) -> Result<(), Error> {
        for ((source, layout), name) in self.clusters.iter_mut().zip(NAMES) {
            *layout = source.layout(topics).map_err(|error| error.within(name))?;
            if let Some((topic, error)) = topics.iter().find_map(|it| Some((it, layout.topics.get(*it)?.error?))) {
                return Err(Error::from(error).within(format!("{name}: Metadata for {topic}")));
            }
        }
        Ok(())
    }

    fn retrying<T>(
        &mut self,
        topics: &[&str],
        mut work: impl FnMut(&mut Self) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let (mut result, failed) = (work(self), Instant::now());
        while result.as_ref().is_err_and(|error| error.kind() != ErrorKind::Denied) && failed.elapsed() < RETRY_FOR {
            std::thread::sleep(RETRY_AFTER);
            result = self.describe(topics).and_then(|()| work(self));
        }
        result
    }

    fn compare_topics(&mut self, scope: &Scope, mirrors: &[Mirror]) {
        let theirs = &self.clusters[0].1.topics;
        let counts: BTreeMap<&str, usize> = mirrors.iter().map(|it| (&*it.topic, it.ends.len())).collect_tree();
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

    fn bounds(&mut self, side: usize, place: &Place) -> Result<Range<i64>, Error> {
        self.clusters[side].bounds(place).map_err(|error| error.within(NAMES[side]))
    }

    /// Returns the first difference of a partition below `end`.
    fn compare_partition(
        &mut self,
        place: &Place,
        end: i64,
        is_compacted: bool,
    ) -> Result<Option<(i64, String)>, Error> {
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
            Records::new(side, place, left)
        };
        let mut both = [records(0, theirs.end), records(1, ours.end)];
        let found = if is_compacted { self.compare_keys(&mut both, end)? } else { self.compare_records(&mut both)? };
        if self.is_promoted && theirs.start < ours.start.min(end) {
            let ((topic, partition), first, last) = (place, theirs.start, ours.start.min(end) - 1);
            let note = format!("partition {partition} of {topic}: only the source keeps offsets {first} to {last}");
            self.found.notes.push(note);
        }
        Ok(found.or_else(|| match theirs.end.cmp(&end) {
            Ordering::Less => Some((theirs.end, format!("the source ends here, and the mirror at offset {end}"))),
            Ordering::Greater if self.is_promoted => {
                Some((end, format!("the source has grown to offset {} since the promotion", theirs.end)))
            }
            Ordering::Equal | Ordering::Greater => None,
        }))
    }

    fn compare_records(&mut self, [theirs, ours]: &mut [Records; 2]) -> Result<Option<(i64, String)>, Error> {
        loop {
            let pair = [self.next(theirs)?, self.next(ours)?];
            if pair[0] != pair[1] || pair[0].is_none() {
                return Ok(difference(pair));
            }
            self.found.records += 1;
        }
    }

    /// Compares the last record of each key. A tombstone counts as no record.
    fn compare_keys(&mut self, both: &mut [Records; 2], end: i64) -> Result<Option<(i64, String)>, Error> {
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

    fn next(&mut self, records: &mut Records) -> Result<Option<Digest>, Error> {
        let (before, record) = (records.left.start, records.next(&mut self.clusters[records.side])?);
        if records.left.start > before {
            self.found.offsets.0 += if records.side == 1 { (records.left.start - before).unsigned_abs() } else { 0 };
            (self.progress)(&self.found);
        }
        Ok(record)
    }

    fn audit_schemas(&mut self, end: i64) -> Result<Vec<String>, Error> {
        let here = &mut self.clusters[1];
        std::thread::scope(|scope| {
            let thread = std::thread::Builder::new().stack_size(STACK_BYTES);
            let thread = thread.spawn_scoped(scope, || audit_schemas(here, end)).map_err(|error| error.to_string())?;
            Ok(thread.join().map_err(|_| "the schemas cannot be read")??.1)
        })
    }

    fn compare_groups(&mut self, scope: &Scope, ignored: &str) -> Result<(), Error> {
        let [(source, theirs), (here, ours)] = &mut self.clusters;
        let failed = |side: usize| move |error: Error| error.within(NAMES[side]);
        let copied = here.groups(ours, scope, [].into_iter()).map_err(failed(1))?;
        // After a promotion this cluster has groups of its own, which the source may deny.
        let known = copied.keys().map(String::as_str).filter(|_| !self.is_promoted);
        let groups = source.groups(theirs, scope, known).map_err(failed(0))?;
        let copied = here.groups(ours, scope, groups.keys().map(String::as_str)).map_err(failed(1))?;
        let readers = Readers::find(source, theirs, scope, &groups).map_err(failed(0))?;
        let (own, mut review) = (here.other_groups(ours, scope).map_err(failed(1))?, Review::default());
        let is_here = |name: &str, group: &Group| {
            let at = |place: &Place| Some(own.get(name)?.offsets.get(place)?.0);
            group.offsets.iter().all(|(of, it)| at(of) == Some(it.0) || self.is_promoted && at(of) > Some(it.0))
        };
        readers.judge(ignored, is_here, &mut review);
        let shared = groups.iter().filter(|(_, group)| group.is_share);
        review.not_compared.extend(shared.map(|(name, _)| format!("the share group {:?}", shortened(name))));
        for (name, group) in groups.iter().filter(|(_, group)| !group.is_share) {
            self.found.groups += usize::from(!group.offsets.is_empty());
            self.compare_group(name, [group, &copied[name]], scope);
        }
        self.found.notes.extend(review.notes());
        self.found.differences.extend(review.blockers);
        Ok(())
    }

    fn compare_group(&mut self, name: &str, [theirs, ours]: [&Group; 2], scope: &Scope) {
        let offsets = |place: &Place| [theirs, ours].map(|group| group.offsets.get(place).map(|it| it.0));
        let excuse = |place: &Place| match offsets(place) {
            [there, here] if self.is_promoted => (here >= there).then_some("it may have gone on since the promotion"),
            _ if theirs.is_gone() => Some("the source no longer has the group"),
            _ => theirs.has_members.then_some("it is still running"),
        };
        let is_mirrored = |(topic, _): &&Place| scope.has_topic(topic) && self.clusters[0].1.topics.contains_key(topic);
        let places = theirs.offsets.keys().chain(ours.offsets.keys()).filter(is_mirrored);
        let differing = places.filter(|place| theirs.offsets.get(place) != ours.offsets.get(place));
        let Some((excuse, place)) = differing.map(|place| (excuse(place), place)).min() else { return };
        let [there, here] = offsets(place);
        let there = there.map_or("no offset".to_owned(), |offset| format!("offset {offset}"));
        let (here, name) = (here.map_or("none".to_owned(), |offset| offset.to_string()), shortened(name));
        let line = format!("the group {name:?} has {there} in partition {} of {}, and {here} here", place.1, place.0);
        match excuse {
            Some(excuse) => self.found.notes.push(format!("{line}; {excuse}")),
            None => self.found.differences.push(line),
        }
    }
}
