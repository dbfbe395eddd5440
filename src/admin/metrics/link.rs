//! The metrics of the link, from the replicated state. They are 0 without a link, and after its promotion.

use super::family::{Family, page as join};
use crate::state::Machine;
use crate::state::link::Link;

pub(super) fn page(machine: &Machine, now_ms: i64) -> String {
    let family = |mut family: Family, value: &dyn Fn(&Link) -> f64| {
        family.add("", machine.active_link().map_or(0.0, value));
        family
    };
    join(&[
        family(
            Family::gauge("katomic_link_lag_records", "Offsets that the link's source has beyond the mirrors' ends"),
            &|link| link.report.lag_records as f64,
        ),
        family(
            Family::gauge("katomic_link_round_age_seconds", "Age of the group offsets that the link has copied"),
            &|link| link.round_age_ms(now_ms) as f64 / 1e3,
        ),
        family(
            Family::gauge("katomic_link_stopped_partitions", "Partitions that the link has stopped copying"),
            &|link| link.report.stopped_partitions as f64,
        ),
        family(
            Family::counter(
                "katomic_link_missed_records_total",
                "Offsets that the source deleted before the link copied them",
            ),
            &|link| link.missed_records as f64,
        ),
    ])
}
