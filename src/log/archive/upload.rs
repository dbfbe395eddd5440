//! Uploads sealed segments in bundles, and proposes their rows once a bundle is durable.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::members::Members;
use super::plan::{SEGMENTS_PER_ENTRY_MAX, next_bundle};
use super::{ArchiveError, Archiver, Blocked, Rounds};
use crate::config::log_throttle::LogThrottle;
use crate::os::{Instant, spawn_blocking};
use crate::segments::{Sealed, SegmentError, Upload};
use crate::state::archive::{ArchiveChange, BundleId, Row, Tenure};
use crate::store::BundleWriter;
use crate::types::TopicId;

/// The archived segments that a cluster may have. Each takes memory on every node, and space in every checkpoint.
const ROWS_MAX: usize = 1_000_000;

static MISSING: LogThrottle = LogThrottle::new();

/// Uploads until the tenure is dropped.
pub(super) async fn run(archiver: &Arc<Archiver>, tenure: Tenure) {
    let mut uploader = Uploader { archiver, tenure, uploads: 0, members: Members::default(), due: Instant::now() };
    let mut rounds = Rounds::new("uploading segments", archiver.options.times.round);
    loop {
        match uploader.round().await {
            Ok(Left::More) => {}
            result => rounds.end(result.map(drop)).await,
        }
    }
}

/// Whether a round left segments that could be uploaded at once.
enum Left {
    More,
    Nothing,
}

struct Uploader<'a> {
    archiver: &'a Arc<Archiver>,
    tenure: Tenure,
    uploads: u32,
    members: Members,
    /// When the bytes so far have been sent at the limited rate.
    due: Instant,
}

impl Uploader<'_> {
    /// Seals what is due, and uploads one bundle of each topic that has segments waiting.
    async fn round(&mut self) -> Result<Left, ArchiveError> {
        let archiver = self.archiver;
        if archiver.audits.of(self.tenure).is_none() {
            return Ok(Left::Nothing);
        }
        let (plan, (mut again, has_lost)) = archiver.blocking(|it| (it.plan(), it.to_upload_again())).await?;
        // At feature level 1 a segment cannot move to another bundle, but a topic that was never tiered can start over.
        if !archiver.has_tiered_offsets() {
            let archive = archiver.archive();
            if std::mem::take(&mut again).into_keys().any(|topic| !archive.was_tiered(topic)) {
                archiver.propose(ArchiveChange::StoreChanged { tenure: self.tenure }).await?;
                return Ok(Left::Nothing);
            }
        }
        for segments in plan.to_seal.chunks(SEGMENTS_PER_ENTRY_MAX) {
            archiver.propose(ArchiveChange::Seal(segments.to_vec())).await?;
        }
        for topics in plan.to_tier.chunks(SEGMENTS_PER_ENTRY_MAX) {
            archiver.propose(ArchiveChange::Tiered(topics.to_vec())).await?;
        }
        let is_full = archiver.archive().rows() >= ROWS_MAX;
        let why = || format!("the cluster has {ROWS_MAX} archived segments: raise segment.bytes, or lower retention");
        archiver.blocks.set(Blocked::Limit, is_full.then(why));
        // A voter with another store could not read what is evicted. A store that has lost records gets no more.
        let is_shared = self.members.count(archiver).await?.1 == 0;
        let mut waiting = if is_shared && !is_full && !has_lost { plan.waiting } else { BTreeMap::new() };
        for (topic, segments) in again {
            let (partition, offset) = (segments[0].of.partition, segments[0].offsets().start);
            if let Some(left_out) = MISSING.allow() {
                tracing::warn!(%topic, partition, offset, left_out, "the store lacks archived segments; uploading them again");
            }
            waiting.insert(topic, segments);
        }
        self.upload_each(waiting).await
    }

    async fn upload_each(&mut self, waiting: BTreeMap<TopicId, Vec<Sealed>>) -> Result<Left, ArchiveError> {
        let (mut left, mut unreadable) = (Left::Nothing, None);
        for (topic, waiting) in waiting {
            let segments = next_bundle(&waiting);
            if segments.is_empty() {
                continue;
            }
            let before = unreadable.take();
            self.upload(topic, &segments, &mut unreadable).await?;
            if unreadable.is_none() && segments.len() < waiting.iter().filter(|sealed| sealed.is_ready).count() {
                left = Left::More;
            }
            unreadable = unreadable.or(before);
        }
        match (left, unreadable) {
            // Retention or the deletion of a topic may take a segment at any time.
            (Left::Nothing, Some(error @ (SegmentError::Io { .. } | SegmentError::Damaged { .. }))) => {
                Err(error.into())
            }
            (left, _) => Ok(left),
        }
    }

    /// Uploads a bundle and proposes it. A segment that cannot be read is left out, and its error goes to `unreadable`.
    async fn upload(
        &mut self,
        topic: TopicId,
        segments: &[Sealed],
        unreadable: &mut Option<SegmentError>,
    ) -> Result<(), ArchiveError> {
        let (archiver, bundle) = (self.archiver, BundleId { tenure: self.tenure, number: self.uploads });
        self.uploads += 1;
        match self.write(bundle, segments, unreadable).await {
            Ok(Some((len, rows))) => {
                tracing::debug!(key = bundle.key(), bytes = len, segments = rows.len(), "uploaded a bundle");
                archiver.propose(ArchiveChange::Archived { bundle, len, topic, rows }).await
            }
            result => {
                // Nothing will name it. Whatever this leaves behind is deleted after the tenure.
                let _ = archiver.store.delete_folder(&bundle.key()).await;
                result.map(drop)
            }
        }
    }

    /// Returns the bundle's length and rows, or None if no segment could be read.
    async fn write(
        &mut self,
        bundle: BundleId,
        segments: &[Sealed],
        unreadable: &mut Option<SegmentError>,
    ) -> Result<Option<(u64, Vec<Row>)>, ArchiveError> {
        let mut writer = BundleWriter::new(self.archiver.store.clone(), bundle.key());
        let (mut rows, mut skipped) = (Vec::new(), None);
        for sealed in segments {
            // A partition's later segments must wait for the one that failed.
            if skipped == Some(sealed.of) {
                continue;
            }
            match self.write_segment(&mut writer, *sealed).await {
                Ok(row) => rows.push(row),
                Err(ArchiveError::Segments(error)) => (skipped, *unreadable) = (Some(sealed.of), Some(error)),
                Err(error) => return Err(error),
            }
        }
        if rows.is_empty() { Ok(None) } else { Ok(Some((writer.finish().await?, rows))) }
    }

    async fn write_segment(&mut self, writer: &mut BundleWriter, sealed: Sealed) -> Result<Row, ArchiveError> {
        let (position, mut upload) = (writer.position(), Upload::new(self.archiver.replica.segments().clone(), sealed));
        loop {
            let read = spawn_blocking(move || (upload.next_chunk(), upload)).await;
            let chunk;
            (chunk, upload) = read.map_err(|error| ArchiveError::Other(error.to_string()))?;
            let Some(chunk) = chunk? else { return Ok(upload.row(position)) };
            writer.write(&chunk).await?;
            if let Some(rate) = self.archiver.options.copy_bytes_per_second {
                let now = Instant::now();
                self.due = self.due.max(now) + Duration::from_secs_f64(chunk.len() as f64 / rate.max(1) as f64);
                tokio::time::sleep(self.due - now).await;
            }
        }
    }
}
