//! The metrics of share groups. Only the leader reports them, because dashboards sum over all nodes.
//!
//! The counters are replicated, so a new leader continues them.

use super::family::{self, Family, escaped};
use crate::log::Log;
use crate::state::Machine;
use crate::state::queues::ShareGroup;

/// Returns the lag of a share group in all its queues.
pub(in crate::admin) fn share_lag(machine: &Machine, group: &ShareGroup) -> u64 {
    group.queues.iter().map(|(of, queue)| machine.share_lag(*of, queue)).sum()
}

pub(super) fn page(log: &Log, machine: &Machine) -> String {
    let mut lag = Family::gauge("katomic_share_lag", "Records that a share group has not settled");
    let mut members = Family::gauge("katomic_share_members", "Members of a share group");
    let mut locked = Family::gauge("katomic_share_locked_records", "Records that members have acquired");
    let mut backoff = Family::gauge("katomic_share_backoff_records", "Records that wait for their next attempt");
    let mut owed = Family::gauge("katomic_share_owed_letters", "Dead letters that are not written yet");
    let mut letters = Family::counter("katomic_share_letters_total", "Dead letters written");
    let mut settled = Family::counter(
        "katomic_share_settled_total",
        "Offsets settled, by cause: accepted, rejected, exhausted (the last attempt failed) or skipped (no record)",
    );
    let mut failures = Family::counter("katomic_share_failures_total", "Failed deliveries that left their record open");
    let mut lost = Family::counter(
        "katomic_share_lost_records_total",
        "Offsets that retention or DeleteRecords removed before a share group settled them",
    );
    let mut dropped = Family::counter(
        "katomic_share_dropped_records_total",
        "Records that were rejected or failed their last attempt, and get no dead letter",
    );
    for (id, group) in machine.share_groups().iter() {
        // One group at a time, because requests wait meanwhile.
        let Some(led) = log.read_queues(|queues, _| queues.describe(machine, id)) else { continue };
        let (labels, totals) = (format!("group=\"{}\"", escaped(id)), group.totals);
        lag.add(&labels, share_lag(machine, group) as f64);
        members.add(&labels, led.members.len() as f64);
        locked.add(&labels, led.holds.values().map(|it| it.locked).sum::<u64>() as f64);
        backoff.add(&labels, led.holds.values().map(|it| it.backing_off).sum::<u64>() as f64);
        owed.add(&labels, group.owed() as f64);
        letters.add(&labels, totals.letters as f64);
        failures.add(&labels, totals.failed as f64);
        lost.add(&labels, totals.lost as f64);
        dropped.add(&labels, group.dropped() as f64);
        for (cause, count) in [
            ("accepted", totals.accepted),
            ("rejected", totals.rejected),
            ("exhausted", totals.exhausted),
            ("skipped", totals.skipped),
        ] {
            settled.add(&format!("{labels},cause=\"{cause}\""), count as f64);
        }
    }
    let mut memory = Family::gauge(
        "katomic_share_memory_bytes",
        "Estimated memory of share groups, by part: state or leader. Each is limited to 256 MiB",
    );
    memory.add("part=\"state\"", machine.share_groups().bytes() as f64);
    memory.add("part=\"leader\"", log.read_queues(|queues, _| queues.bytes()) as f64);
    family::page(&[lag, members, locked, backoff, owed, letters, settled, failures, lost, dropped, memory])
}
