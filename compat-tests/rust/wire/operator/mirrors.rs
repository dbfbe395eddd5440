//! A mirror on a node that joins.

use super::losses::BOTH;
use super::site::{MIRROR, Site};
use super::walk::{Cluster, LinkStep, NO_RECORD};
use crate::client::now_ms;
use crate::harness::until;

#[test]
fn a_joining_node_gets_a_mirror_that_starts_at_a_high_offset_inside_a_batch() {
    const START: i64 = 1 << 33;
    let mut site = Site::new().with_source();
    {
        let mut data = site.source.as_ref().unwrap().data();
        let log = data.log(MIRROR, 0);
        (log.start, log.end) = (START, START - 1);
        log.write(&["666", "1"]);
    }
    site.start(0, BOTH, &[0]);
    site.await_ready(0);
    site.change_link(None, LinkStep::Copy);
    site.grow_source(&[(START + 2..START + 3, 2)], true);
    let checkpointed = || site.metric("katomic_raft_snapshot_last_success_timestamp_seconds");
    let copied = now_ms() as f64 / 1e3;
    until("a checkpoint has the mirror", || checkpointed() > Some(copied + 1.0));
    site.start(1, BOTH, &[0]);
    site.add(1);
    site.await_ready(1);
    site.lead(1);
    site.grow_source(&[(START + 3..START + 4, 3)], true);
    let expected = (START..).zip([1, NO_RECORD, 2, 3]).map(|(offset, number)| (offset..offset + 1, number));
    assert_eq!(site.content(1, (MIRROR, 0)), (START, expected.collect()));
    site.stop(1, true);
    site.run("check data-1").unwrap();
}
