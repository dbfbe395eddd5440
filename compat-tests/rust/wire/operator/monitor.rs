//! One reader of `__consumer_offsets` lives through a walk. After each step it must know every group's offsets.

use kafka_protocol::messages as m;

use super::site::{Site, ask};
use crate::group_offsets::view::Monitor;
use crate::harness::until;

impl Site {
    pub fn check_monitor(&mut self) {
        if self.metric("katomic_feature_level").is_some_and(|level| level >= 4.0) {
            let mut monitor = std::mem::take(&mut self.monitor);
            until("the monitor knows every offset", || {
                let _paused = self.load.lock();
                knows_all(&mut monitor, &self.machines[self.leader()].kafka).is_some()
            });
            self.monitor = monitor;
        }
    }
}

/// Returns None if a request fails, or if a group has committed since the fetch.
fn knows_all(monitor: &mut Monitor, leader: &str) -> Option<()> {
    let part = ask(leader, &monitor.request(), 11)?.responses.pop()?.partitions.pop()?;
    monitor.take(&part).then_some(())?;
    for group in ask(leader, &m::ListGroupsRequest::default(), 4).filter(|it| it.error_code == 0)?.groups {
        let request = m::OffsetFetchRequest::default().with_group_id(group.group_id.clone()).with_topics(None);
        for topic in ask(leader, &request, 6)?.topics {
            for part in &topic.partitions {
                let key = (group.group_id.to_string(), topic.name.to_string(), part.partition_index);
                monitor.offsets.get(&key).filter(|known| **known == part.committed_offset)?;
            }
        }
    }
    Some(())
}
