//! Builds the registry's view from this node's replica of the topic, and keeps it current.
//!
//! The view is built again for another topic id or log start, and after a gap in new offsets: a node that has installed
//! a checkpoint may have missed tombstones. Until the new view is complete, the old one serves reads by id.

use std::ops::Range;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use metrics::{Unit, counter, describe_counter, describe_gauge, gauge};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::Registry;
use super::marks::Marker;
use crate::api::Api;
use crate::config::log_throttle::LogThrottle;
use crate::http::body;
use crate::read::{Fetch, FetchPartition, Isolation, ReadPiece, Span};
use crate::registry::{Remark, TOPIC, View};
use crate::types::records::aborted::AbortedFilter;
use crate::types::records::reader::{read_from, take_batch};
use crate::types::{Offset, TopicId, TopicPartition};

/// This node's newest view, once it is loaded.
pub(crate) type Views = watch::Sender<Option<Arc<View>>>;

/// How soon a created or deleted topic is noticed without a request.
const POLL: Duration = Duration::from_millis(250);
const PAUSE: Duration = Duration::from_millis(20);
const FETCH_BYTES_MAX: usize = 1 << 20;
/// The largest decompressed record that is read.
const RECORD_BYTES_MAX: usize = 16 << 20;

pub(super) fn topic_id(api: &Api) -> Option<TopicId> {
    api.log.read(|machine| machine.topics().named(TOPIC).map(|topic| topic.id))
}

#[derive(Default)]
pub(super) struct Follower {
    pub view: View,
    /// The partition's log start offset and last stable offset when this view was begun. `None` asks for a new view.
    pub begun: Option<Range<i64>>,
}

/// Follows the topic until `stop` turns true.
pub(in crate::http) async fn follow(registry: Arc<Registry>, api: Arc<OnceLock<Api>>, stop: watch::Receiver<bool>) {
    static THROTTLE: LogThrottle = LogThrottle::new();
    counter!("katomic_registry_skipped_records_total").increment(0);
    counter!("katomic_registry_id_conflicts_total").increment(0);
    let (store, mut follower, mut marker) = (&registry.store, Follower::default(), Marker::default());
    while !*stop.borrow() {
        let Some(api) = api.get().filter(|api| registry.is_loaded() || api.log.is_caught_up()) else {
            sleep(PAUSE).await;
            continue;
        };
        let Some(topic) = topic_id(api) else {
            follower = Follower::default();
            marker.mark(api, &follower.view).await;
            publish(&store.views, &follower.view);
            _ = timeout(POLL, store.wanted.notified()).await;
            continue;
        };
        if let Err(error) = follower.step(api, topic).await {
            if let Some(left_out) = THROTTLE.allow() {
                tracing::warn!(
                    error,
                    offset = follower.view.end,
                    left_out,
                    "the schema registry cannot read its topic"
                );
            }
            sleep(POLL).await;
        } else if follower.begun.as_ref().is_some_and(|begun| follower.view.end >= begun.end) {
            marker.mark(api, &follower.view).await;
            publish(&store.views, &follower.view);
        }
        // A fetch from memory does not wait.
        tokio::task::yield_now().await;
    }
}

fn publish(views: &Views, view: &View) {
    gauge!("katomic_registry_contexts").set(view.contexts().count() as f64);
    gauge!("katomic_registry_subjects").set(view.subjects().len() as f64);
    gauge!("katomic_registry_versions").set(view.all().len() as f64);
    gauge!("katomic_registry_bytes").set(view.bytes() as f64);
    gauge!("redpanda_schema_registry_cache_schema_count").set(view.ids as f64);
    gauge!("redpanda_schema_registry_cache_schema_memory_bytes").set(view.bytes() as f64);
    views.send_modify(|shown| {
        // This node's own write may be ahead of its replica.
        if shown.as_ref().is_none_or(|shown| shown.topic != view.topic || shown.end <= view.end) {
            *shown = Some(Arc::new(view.clone()));
        }
    });
}

fn report(offset: i64, remark: Remark) {
    static SKIPPED: LogThrottle = LogThrottle::new();
    static CONFLICTS: LogThrottle = LogThrottle::new();
    match remark {
        Remark::Skipped(reason) => {
            counter!("katomic_registry_skipped_records_total").increment(1);
            if let Some(left_out) = SKIPPED.allow() {
                tracing::warn!(offset, reason, left_out, "the schema registry skips a record of its topic");
            }
        }
        Remark::TookId((context, id)) => {
            counter!("katomic_registry_id_conflicts_total").increment(1);
            if let Some(left_out) = CONFLICTS.allow() {
                let context = context.as_deref();
                tracing::warn!(offset, context, id, left_out, "two schemas claim one id, and the first one is served");
            }
        }
    }
}

/// Returns whether compaction has left no record in these offsets. A fetch is also empty while it waits for the store.
fn is_emptied(api: &Api, partition: TopicPartition, offsets: Range<i64>) -> bool {
    let (segments, pin) = (api.reader.segments(), api.reader.segments().pin());
    let span = Span { from: offsets.start, until: offsets.end, bytes_max: 1, at_least_one: true };
    let read = || segments.read_local(partition, pin.visible()?, span).ok()?;
    tokio::task::block_in_place(read).is_some_and(|(read, _)| read.bytes == 0 && !read.cut)
}

impl Follower {
    /// Begins a new view, or waits for records and applies them.
    pub async fn step(&mut self, api: &Api, topic: TopicId) -> Result<(), String> {
        let partition = TopicPartition { topic, partition: 0 };
        let partitions = vec![FetchPartition { partition, from: Offset(self.view.end), bytes_max: FETCH_BYTES_MAX }];
        let found = api.reader.look_up(&partitions).pop();
        let Some(stable) = found.and_then(|it| Some(it.bounds?.log_start_offset.0..it.last_stable_offset.0)) else {
            // The topic is just being created or deleted.
            sleep(PAUSE).await;
            return Ok(());
        };
        let is_same = |begun: &Range<i64>| self.view.topic == Some(topic) && begun.start == stable.start;
        let Some(begun) = self.begun.clone().filter(is_same) else {
            *self = Self { view: self.view.restarted(Some(topic), stable.start), begun: Some(stable) };
            return Ok(());
        };
        let fetch = Fetch { partitions, wait_max: POLL, bytes_min: 1, bytes_max: FETCH_BYTES_MAX, may_be_ahead: false };
        let mut answered = api.reader.fetch_at(fetch, Isolation::ReadCommitted).await;
        let Some(read) = answered.fetched.pop().filter(|it| it.bounds.is_some()) else { return Ok(()) };
        let (batches, before) = (read.fetched.result.map_err(|error| error.to_string())?, self.view.end);
        let reads_files = batches.pieces.iter().any(|piece| matches!(piece, ReadPiece::File(_)));
        let count = body::compute(if reads_files { usize::MAX } else { batches.bytes }, || {
            let batches = batches.concat().map_err(|error| error.to_string())?;
            self.apply(batches, read.aborted.into_iter().collect(), begun.end)
        })?;
        if batches.bytes == 0 && before < stable.end && is_emptied(api, partition, before..stable.end) {
            self.view.end = stable.end;
        }
        if count < self.view.end - before.max(begun.end) {
            self.begun = None;
        }
        Ok(())
    }

    /// Applies the batches of a fetch. Returns for how many offsets from `counted_from` on they have a record.
    fn apply(&mut self, mut batches: Bytes, mut aborted: AbortedFilter, counted_from: i64) -> Result<i64, String> {
        let mut count = 0;
        while let Some(batch) = take_batch(&mut batches)? {
            let mut next = self.view.end;
            // A small compressed batch can hold much.
            let read = body::compute(if batch.codec() != 0 { usize::MAX } else { 0 }, || {
                read_from((TOPIC, 0), batch.bytes().clone(), &mut aborted, &mut next, RECORD_BYTES_MAX, |record| {
                    let applied =
                        self.view.apply(record.offset, record.content.key.unwrap_or_default(), record.content.value);
                    applied.unwrap_or_else(|remark| report(record.offset, remark));
                    true
                })
            });
            if read.is_err() {
                report(next, Remark::Skipped("the rest of its batch cannot be read"));
            }
            count += if batch.base_offset() >= counted_from { i64::from(batch.record_count()) } else { 0 };
            self.view.end = next.max(batch.base_offset() + i64::from(batch.last_offset_delta()) + 1);
        }
        Ok(count)
    }
}

pub(super) fn describe_metrics() {
    describe_gauge!("katomic_registry_contexts", "Contexts in the schema registry, with the default one");
    describe_gauge!("katomic_registry_subjects", "Subjects in the schema registry, with the soft-deleted ones");
    describe_gauge!("katomic_registry_versions", "Versions in the schema registry, with the soft-deleted ones");
    describe_gauge!(
        "katomic_registry_bytes",
        Unit::Bytes,
        "Size of all versions in the schema registry, which counts against its limit"
    );
    describe_gauge!("redpanda_schema_registry_cache_schema_count", "Schema ids in all contexts of the schema registry");
    describe_gauge!(
        "redpanda_schema_registry_cache_schema_memory_bytes",
        Unit::Bytes,
        "The same as katomic_registry_bytes"
    );
    describe_counter!(
        "katomic_registry_skipped_records_total",
        "Records of _schemas that the schema registry has skipped"
    );
    describe_counter!(
        "katomic_registry_id_conflicts_total",
        "Records of _schemas that claim the id of one schema for another"
    );
}
