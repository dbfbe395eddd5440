//! Tests of the group coordinator: golden scripts (`src/leader/scripts/groups`), random histories and limits.

mod bounds;
mod consumers;
mod random;
mod scripts;

use std::sync::Arc;

use bytes::Bytes;

use crate::leader::LeaderSettings;
use crate::leader::request::{Caller, JoinGroup, MemberRef};
use crate::types::{ConnectionId, Now};

pub(super) fn settings() -> LeaderSettings {
    LeaderSettings {
        entry_bytes_max: 1 << 20,
        staged_bytes_max: 1 << 24,
        group_max_size: 100,
        group_consumer_max_size: 100,
        ..LeaderSettings::default()
    }
}

pub(super) fn at(mono_ms: u64) -> Now {
    Now { wall_ms: 1_000_000 + mono_ms as i64, mono_ms }
}

pub(super) fn caller(client: &str) -> Caller {
    Caller {
        connection: ConnectionId(1),
        software: "".into(),
        client_id: client.into(),
        principal: "User:ANONYMOUS".into(),
        host: "/127.0.0.1".into(),
    }
}

pub(super) fn member(group: &str, id: &str, generation: i32) -> MemberRef {
    MemberRef { group: group.into(), generation, member_id: id.into(), instance_id: None }
}

pub(super) fn join_request(group: &str, id: &str, fresh: &str) -> JoinGroup {
    JoinGroup {
        version: 3,
        member: member(group, id, -1),
        session_timeout_ms: 10_000,
        rebalance_timeout_ms: 60_000,
        protocol_type: "consumer".into(),
        protocols: vec![(Arc::from("range"), Bytes::from_static(b"topics"))],
        reason: None,
        fresh_member_id: fresh.into(),
    }
}
