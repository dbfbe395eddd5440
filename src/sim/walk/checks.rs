//! Compares the cluster, and a restore of it, with the model. The load is stopped meanwhile.

use super::play::Walk;
use super::{Batch, NO_RECORD, Partition};

const POLL_MS: u64 = 50;
const WITHIN_MS: u64 = 90_000;
/// Longer than the leader takes to notice a write, and to update the backup's age.
const REPORTED_MS: u64 = 2_000;

impl Walk<'_> {
    /// Every node as leader, and a restore, must have all records except those that health names. The disks alone must
    /// have those that were never allowed to leave them.
    pub fn check_all(&mut self) {
        self.end_lag();
        for node in self.members.clone() {
            self.cluster.lead(node);
            self.check_leader();
        }
        if self.settings.backup_seconds.is_some() {
            self.until("the backup recovers", |walk| walk.await_backup() || walk.give_up_missing());
            self.check_restore();
        }
        self.cluster.note("the check without the store");
        self.stop_all();
        self.cluster.set_mounted(false);
        self.start_all();
        for node in self.members.clone() {
            self.cluster.lead(node);
            self.partitions()
                .into_iter()
                .for_each(|of| self.check_partition(of, self.model.partitions[&of].may_be_remote));
        }
    }

    fn until(&mut self, what: &str, mut holds: impl FnMut(&mut Self) -> bool) {
        for _ in 0..WITHIN_MS / POLL_MS {
            if holds(self) {
                return;
            }
            self.cluster.wait(POLL_MS);
        }
        panic!("not in time: {what}; {:?}; {:?}", self.cluster.health(), self.model);
    }

    pub fn check_leader(&mut self) {
        assert_eq!(self.cluster.has_acls(), self.has_acls, "whether the leader checks ACLs");
        assert!(self.declared.is_none_or(|topic| self.cluster.has_one_replica(topic)), "the factor is lost");
        self.check_mirror();
        self.cluster.check_queues();
        self.advance();
        self.partitions().into_iter().for_each(|of| self.check_partition(of, 0));
    }

    fn check_partition(&mut self, of: Partition, mut from: i64) {
        let (written, end, bounds) = (self.cluster.written(of), self.end(of), self.model.partitions[&of]);
        let mut is_first = true;
        while std::mem::take(&mut is_first) || from < end {
            self.until(&format!("offset {from} of {of:?} is readable"), |walk| {
                let (start, before) = (walk.cluster.log_start(of), from);
                walk.check_start(of, start);
                from = from.max(start);
                let read = walk.cluster.read(of, from);
                assert!(after(&written, from).starts_with(&read), "wrong read at offset {from} of {of:?}: {read:?}");
                if let Some((offsets, _)) = read.last() {
                    from = offsets.end;
                } else if from < bounds.may_be_lost {
                    let health = walk.cluster.health();
                    let named = health.missing.iter().find(|it| (&*it.0, it.1) == of && it.2.contains(&from));
                    assert!(named.is_none() || !health.is_healthy, "healthy with missing records: {health:?}");
                    from = named.map_or(from, |(_, _, offsets)| offsets.end.min(bounds.may_be_lost));
                }
                from > before || from >= end
            });
        }
    }

    fn check_start(&self, of: Partition, start: i64) {
        let bounds = self.model.partitions[&of];
        let is_allowed = (bounds.must_be_deleted..=bounds.may_be_deleted).contains(&start);
        assert!(is_allowed, "wrong deletion: {of:?} starts at {start}, and the model has {bounds:?}");
    }

    /// Waits until the backup's age is 0, or health names missing records. Returns whether it is the former.
    pub fn await_backup(&mut self) -> bool {
        // A new leader audits at once. The paced audit would take too long in real time.
        if std::mem::take(&mut self.is_store_damaged) {
            self.stop_all();
            self.start_all();
        }
        self.cluster.wait(REPORTED_MS);
        let mut is_backed_up = false;
        self.until("the backup's age is 0", |walk| {
            let health = walk.cluster.health();
            is_backed_up = health.is_backed_up;
            is_backed_up || !health.missing.is_empty()
        });
        is_backed_up
    }

    /// Deletes the records that health names, as the manual advises. Returns false.
    fn give_up_missing(&mut self) -> bool {
        let missing = self.cluster.health().missing;
        for (of, bounds) in self.model.partitions.clone() {
            if let Some((_, _, offsets)) = missing.iter().rfind(|it| (&*it.0, it.1) == of) {
                assert!(offsets.end <= bounds.may_be_lost, "lost records: {offsets:?} of {of:?}, beyond {bounds:?}");
                self.delete_records(of, offsets.end);
            }
        }
        false
    }

    pub fn check_restore(&mut self) {
        self.advance();
        let restored = self.cluster.restore(&self.partitions());
        let restored = restored.unwrap_or_else(|error| panic!("no restore, although the backup's age is 0: {error}"));
        for of in self.partitions() {
            let ((start, batches), written) = (&restored[&of], self.cluster.written(of));
            self.check_start(of, *start);
            let ends = (batches.last(), written.last());
            let is_equal = with_records(after(&written, *start)) == with_records(batches);
            assert!(is_equal, "wrong restore: {of:?} from {start} on; the ends are {ends:?}");
        }
    }
}

/// Returns the batches from the one with this offset on.
fn after(batches: &[Batch], offset: i64) -> &[Batch] {
    &batches[batches.partition_point(|(offsets, _)| offsets.end <= offset)..]
}

/// Leaves out the final markers, because a restore aborts the transactions that were open.
fn with_records(batches: &[Batch]) -> &[Batch] {
    &batches[..batches.iter().rposition(|(_, content)| *content != NO_RECORD).map_or(0, |last| last + 1)]
}
