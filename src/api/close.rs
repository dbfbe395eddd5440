//! Why a node closes a Kafka connection. Every close has one [`Close`], which the log names and
//! `katomic_connections_closed_total` counts.
//!
//! A client sees no reason, only the close, and libraries differ in what they do then. So a new reason needs a scenario
//! in the stage `closes`, which plays each one against real clients.

use std::fmt::Display;

use metrics::{counter, describe_counter};

use crate::config::log_throttle::LogThrottle;

/// How a close is logged.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// Part of every day's work: a debug line.
    Routine,
    /// The client is to connect again, to this node or another: an info line, and a reset.
    Retry,
    /// The client's request or login is refused, or it is woken: an info line.
    Refusal,
    /// The client has broken the protocol or a limit: a warning, and an error in Redpanda's metric.
    Fault,
    /// A fault of this program: an error.
    Bug,
}

macro_rules! reasons {
    ($($reason:ident, $name:literal, $kind:ident, $why:literal;)*) => {
        /// Why the node closes a connection.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Close {
            $(#[doc = $why] $reason,)*
        }

        const REASONS: &[(Close, &str, Kind, &str)] = &[$((Close::$reason, $name, Kind::$kind, $why),)*];
    };
}

reasons! {
    Starting, "starting", Retry, "the node cannot serve yet";
    CatchingUp, "catching_up", Retry, "the node has not followed a leader lately, so its users and ACLs may be outdated";
    NoLeader, "no_leader", Retry, "the node reaches no leader and no majority of the voters";
    DiskStalled, "disk_stalled", Retry, "the node's disk hangs, and another node leads";
    Removed, "removed", Retry, "the node was removed from its cluster";
    Stopping, "stopping", Routine, "the node is stopping";
    WrongNode, "wrong_node", Refusal, "the client keeps taking this node for the leader; DNS may be stale";
    Rebootstrap, "rebootstrap", Refusal, "the client meant another node or cluster; DNS may be stale";
    LeaderChanged, "leader_changed", Retry, "the leader has changed, and the client must repeat its request";
    ForwardFailed, "forward_failed", Retry, "this node's connection to the leader has failed";
    LateRequest, "late_request", Retry, "the client may have repeated this request on a newer connection";
    StuckProducer, "stuck_producer", Refusal, "a librdkafka producer may wait for a coordinator until this close";
    StuckConsumer, "stuck_consumer", Refusal, "librdkafka repeats an OffsetFetch only after a lost connection";
    ProduceFailed, "produce_failed", Refusal, "a Produce with acks=0 has failed";
    LoginRequired, "login_required", Fault, "the client has not logged in";
    LoginFailed, "login_failed", Fault, "the login has failed";
    LoginEnded, "login_ended", Refusal, "the login is over";
    Unsupported, "unsupported", Fault, "the API or its version is not served";
    Malformed, "malformed", Fault, "the bytes are no valid request";
    Idle, "idle", Routine, "the client has sent no request for connections.max.idle.ms";
    Stalled, "stalled", Fault, "an incomplete frame has made no progress";
    NotReading, "not_reading", Fault, "the client has read no response bytes";
    Overloaded, "overloaded", Fault, "no memory for an incomplete frame: queued.max.request.bytes is reached";
    TooMany, "too_many", Fault, "too many connections are open";
    Internal, "internal", Bug, "a handler has failed";
}

impl Close {
    /// Returns its name in the log and in the metric.
    pub fn name(self) -> &'static str {
        REASONS[self as usize].1
    }

    fn kind(self) -> Kind {
        REASONS[self as usize].2
    }

    /// Returns whether the connection is reset. If a connection is merely closed before its first response, franz-go
    /// takes that for a missing login, and fails the request instead of retrying.
    pub fn resets(self) -> bool {
        self.kind() == Kind::Retry
    }

    /// Counts connections whose close is logged elsewhere.
    pub fn count(self, connections: usize) {
        let connections = connections as u64;
        counter!("katomic_connections_closed_total", "reason" => self.name()).increment(connections);
        if matches!(self, Self::NoLeader | Self::WrongNode | Self::DiskStalled) {
            counter!("katomic_clients_sent_away_total", "cause" => self.name()).increment(connections);
        }
        if matches!(self.kind(), Kind::Fault | Kind::Bug) {
            counter!("redpanda_rpc_request_errors_total", "redpanda_server" => "kafka").increment(connections);
        }
    }

    /// Counts and logs one close. A client can cause it as often as it likes, so each reason's lines are throttled.
    pub fn record(self, peer: &dyn Display, client_id: &str, detail: Option<&str>) {
        static THROTTLES: [LogThrottle; REASONS.len()] = [const { LogThrottle::new() }; REASONS.len()];
        self.count(1);
        let (_, reason, kind, why) = REASONS[self as usize];
        let left_out = THROTTLES[self as usize].allow();
        macro_rules! log {
            ($level:ident) => {
                tracing::$level!(target: "katomic::net", %peer, client_id, reason, why, detail, left_out, "connection closed")
            };
        }
        match (kind, left_out) {
            (Kind::Bug, _) => log!(error),
            (Kind::Routine, _) | (_, None) => log!(debug),
            (Kind::Retry | Kind::Refusal, _) => log!(info),
            (Kind::Fault, _) => log!(warn),
        }
    }
}

/// Registers the help texts of the metrics that this file records.
pub(super) fn describe_metrics() {
    describe_counter!("katomic_connections_closed_total", "Kafka connections that this node has closed, by reason");
    describe_counter!("katomic_clients_sent_away_total", "Connections that this node could not serve, by cause");
    // `increase` sees the first close only if the series existed before it.
    REASONS.iter().for_each(|(reason, ..)| reason.count(0));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_manual_explains_every_reason() {
        let page = include_str!("../../docs/reference/errors.md");
        for (_, name, ..) in REASONS {
            assert!(page.contains(&format!("`{name}`")), "errors.md lacks {name}");
        }
    }
}
