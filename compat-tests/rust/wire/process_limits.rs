//! The limits of a process hold from its start, and on every port.

use super::harness::Node;

#[test]
#[cfg(target_os = "linux")]
fn the_memory_limit_applies_before_the_log_is_replayed() {
    // No machine has eight times as much, so the node always lowers it.
    let unwritten = format!("katomic.segment.unwritten.bytes.max={}", 1_u64 << 40);
    let Some(broker) = Node::serve().settings(&[unwritten]).start_own() else { return };
    let log = broker.log();
    let fitted = log.find("fitted these settings to the memory limit").expect("the limit is read");
    let replayed = log.find("the log is replayed").expect("every start replays the log");
    assert!(fitted < replayed, "{log}");
}
