//! Writes the files of a base, and copies the archived segments that stay in a store. Both work block by block.

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::{Path, PathBuf};

use bytes::{Buf, Bytes};

use super::{Job, Phase, RestoreError, Tiered, io_error};
use crate::config::limits::FREE_BYTES_MIN;
use crate::log::archive::backup::format;
use crate::log::archive::backup::keys::BaseKey;
use crate::log::checkpoint::recovery;
use crate::segments::base::Base;
use crate::state::archive::BundleId;
use crate::state::command::FeatureLevel;
use crate::store::{BundleReader, BundleWriter, StoreError};
use crate::types::TopicId;
use crate::types::trees::CollectTree;

/// A bundle that is read from front to back.
struct Source {
    key: String,
    reader: BundleReader,
    /// The unread bytes of the current block, and where they start.
    block: Bytes,
    position: u64,
}

impl Job<'_> {
    /// Writes a base's files and manifest durably. Returns the topics whose archived segments stay in the store.
    pub(super) fn download(&mut self, key: &BaseKey) -> Result<Vec<TopicId>, RestoreError> {
        let (store, dir) = (&self.options.source, &self.options.segments_dir);
        let damaged = |what: &dyn std::fmt::Display| format::damaged(store, &key.id.key(), &what.to_string());
        let manifest = self.wait(format::get_manifest(store, key))?;
        let mut base = Base::decode("manifest", manifest).map_err(|error| damaged(&error))?;
        let (machine, _) = recovery::load(Some(base.checkpoint.clone()))?.unwrap_or_default();
        if machine.applied().map(|(index, _)| index.0) != Some(key.id.index) {
            return Err(damaged(&"it holds another checkpoint than its key names").into());
        }
        let (archive, has_offsets) = (machine.archive(), machine.feature_level() >= FeatureLevel::TIERED_OFFSETS);
        let (sources, remote) = base.localize(dir, |of, next, is_evicted| match &self.options.tiered {
            Tiered::Download => false,
            Tiered::Only(name) => machine.topics().get(of.topic).is_some_and(|topic| topic.name != *name),
            Tiered::CopyTo(_) | Tiered::ReadOnly if has_offsets => is_evicted || next <= archive.tiered_offset(of),
            Tiered::CopyTo(_) | Tiered::ReadOnly => archive.was_tiered(of.topic),
        });
        drop(machine);
        let total: u64 = sources.values().flatten().map(|(_, range)| range.end - range.start).sum();
        self.disk.create_dir_all(dir).map_err(io_error(dir))?;
        if self.disk.free_bytes(dir).map_err(io_error(dir))? < total.saturating_add(FREE_BYTES_MIN) {
            return Err(RestoreError::NoSpace(dir.clone()));
        }
        let mut done = 0;
        self.report(Phase::Base, done, total);
        for (bundle, files) in &sources {
            let (name, len) = bundle.map_or_else(|| (key.id.key(), key.bytes), |(id, len)| (id.key(), len));
            self.write_files((name, len), files, (&mut done, total))?;
        }
        let folders: BTreeSet<&Path> = sources.values().flatten().filter_map(|(path, _)| path.parent()).collect_tree();
        for folder in folders {
            self.disk.sync_dir(folder).map_err(io_error(folder))?;
        }
        base.write_manifest(&**self.disk, dir).map_err(io_error(dir))?;
        Ok(remote)
    }

    /// Writes and syncs the files that one bundle holds.
    fn write_files(
        &mut self,
        (key, len): (String, u64),
        files: &[(PathBuf, Range<u64>)],
        (done, total): (&mut u64, u64),
    ) -> Result<(), RestoreError> {
        let (Some((_, first)), Some((_, last))) = (files.first(), files.last()) else { return Ok(()) };
        let reader = BundleReader::new(self.options.source.clone(), key.clone(), len, first.start..last.end);
        let mut source = Source { key, reader, block: Bytes::new(), position: first.start };
        for (path, range) in files {
            let created = path.parent().map_or(Ok(()), |folder| self.disk.create_dir_all(folder));
            let file = created.and_then(|()| self.disk.open(path, true)).map_err(io_error(path))?;
            let mut at = range.start;
            while at < range.end {
                let piece = self.read(&mut source, at..range.end)?;
                file.write_all_at(&[&piece], at - range.start).map_err(io_error(path))?;
                file.begin_write_back(at - range.start, piece.len() as u64);
                at += piece.len() as u64;
                *done += piece.len() as u64;
                self.report(Phase::Base, *done, total);
            }
            file.sync_data().map_err(io_error(path))?;
        }
        Ok(())
    }

    /// Returns the first bytes of `range`, which is not empty and follows those that were read before.
    fn read(&self, source: &mut Source, range: Range<u64>) -> Result<Bytes, StoreError> {
        let misplaced = |key| format::damaged(&self.options.source, key, "the manifest names bytes that it lacks");
        while source.position + source.block.len() as u64 <= range.start {
            source.position += source.block.len() as u64;
            source.block = self.wait(source.reader.next())?.ok_or_else(|| misplaced(&source.key))?;
        }
        let skipped = range.start.checked_sub(source.position).ok_or_else(|| misplaced(&source.key))?;
        source.block.advance(skipped as usize);
        let len = (range.end - range.start).min(source.block.len() as u64);
        source.position = range.start + len;
        Ok(source.block.split_to(len as usize))
    }

    /// Reads these bundles, and copies them below `cluster_id` if there is a store to copy to. Returns their bytes.
    pub(super) fn copy_bundles(&mut self, bundles: &[(BundleId, u64)], cluster_id: &str) -> Result<u64, StoreError> {
        let target = match &self.options.tiered {
            Tiered::CopyTo(root) => Some(root.below(cluster_id)),
            Tiered::Download | Tiered::ReadOnly => None,
            Tiered::Only(_) => return Ok(0),
        };
        let (mut done, total) = (0, bundles.iter().map(|(_, len)| len).sum());
        for (id, len) in bundles {
            let mut reader = BundleReader::new(self.options.source.clone(), id.key(), *len, 0..*len);
            let mut writer = target.clone().map(|target| BundleWriter::new(target, id.key()));
            while let Some(block) = self.wait(reader.next())? {
                if let Some(writer) = &mut writer {
                    self.wait(writer.write(&block))?;
                }
                done += block.len() as u64;
                self.report(Phase::Tiered, done, total);
            }
            if let Some(writer) = writer {
                self.wait(writer.finish())?;
            }
        }
        Ok(total)
    }
}
