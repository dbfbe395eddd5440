//! One share group: its members, and the start, lag, locks and owed letters of each queue.
//!
//! Members and locks are only in the leader's memory. On other nodes they are null, and so is `state`.

use std::cmp::Reverse;

use serde_json::{Value, json};

use super::list;
use super::names::short;
use crate::admin::metrics::share_lag;
use crate::log::Log;
use crate::state::Machine;
use crate::types::TopicPartition;

/// Returns `None` if the id is not that of a share group.
pub(super) fn describe(log: &Log, machine: &Machine, id: &str, skip: usize) -> Option<Value> {
    let group = machine.share_groups().get(id)?;
    let described = log.read_queues(|queues, _| queues.describe(machine, id))?;
    let led = log.serving().map(|_| &described);
    let members = led.map(|led| {
        list(&led.members, 0, |(member_id, member)| {
            json!({
                "member_id": short(member_id), "client_id": short(&member.client_id), "host": short(&member.host),
                "partitions": member.assignment.iter().map(|(_, count)| i64::from(*count)).sum::<i64>(),
            })
        })
    });
    let row = |of: TopicPartition| {
        let (topic, end) = (&machine.topics().get(of.topic)?.name, machine.topics().partition(of)?.next_offset);
        group.queue(of).map(|queue| (machine.share_lag(of, queue), topic, of, end, queue))
    };
    let mut rows: Vec<_> = group.queues.keys().copied().filter_map(row).collect();
    rows.sort_by_key(|(lag, topic, of, ..)| (Reverse(*lag), *topic, of.partition));
    let partitions = list(rows, skip, |(lag, topic, of, end, queue)| {
        let holds = led.map(|led| led.holds.get(&of).copied().unwrap_or_default());
        json!({
            "topic": topic, "partition": of.partition, "start_offset": queue.start, "high_watermark": end.0, "lag": lag,
            "locked": holds.map(|it| it.locked), "backing_off": holds.map(|it| it.backing_off),
            "owed_letters": queue.owed.count(),
        })
    });
    Some(json!({
        "group": short(id), "type": "share", "state": led.map(|led| led.state), "lag": share_lag(machine, group),
        "members": members, "partitions": partitions, "totals": group.totals,
        "owed_letters": group.owed(), "letters_wait": described.letters_wait,
    }))
}

/// Returns the number of a share group's members, if this node knows it.
pub(super) fn member_count(log: &Log, machine: &Machine, id: &str) -> Option<usize> {
    log.serving()?;
    Some(log.read_queues(|queues, _| queues.describe(machine, id))?.members.len())
}
