//! Whether each node is fit to lead.
//!
//! Each node judges itself, and attaches a [`Report`] to its answers to heartbeats. Nothing here calls the disk or
//! takes a lock that is held during such a call, so a node whose disk hangs still reports.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::os::Instant;

/// A follower's report counts for this long. It answers a heartbeat several times a second.
const REPORT_VALID_FOR: Duration = Duration::from_secs(2);
/// See [`Fitness::has_hung_disk`].
const HUNG_AFTER_MS: u64 = 10_000;

/// Why a node is unfit. Reports carry the position of a variant, so only append to the list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Cause {
    /// A call to its disk has not returned for seconds.
    DiskStalled,
    /// Its segment writer is so far behind that producers wait.
    DiskSlow,
    /// Its disk takes no more records.
    DiskFull,
    /// Its process waits for a processor most of the time.
    CpuStarved,
}

impl Cause {
    /// Every cause.
    pub const ALL: [Self; 4] = [Self::DiskStalled, Self::DiskSlow, Self::DiskFull, Self::CpuStarved];

    /// Returns the name in metrics and JSON.
    pub fn label(self) -> &'static str {
        match self {
            Self::DiskStalled => "disk_stalled",
            Self::DiskSlow => "disk_slow",
            Self::DiskFull => "disk_full",
            Self::CpuStarved => "cpu_starved",
        }
    }

    /// Returns the words that follow "node 1 is unfit: ".
    pub fn describe(self) -> &'static str {
        match self {
            Self::DiskStalled => "its disk does not respond",
            Self::DiskSlow => "its disk is too slow for the producers",
            Self::DiskFull => "its disk is full",
            Self::CpuStarved => "its process gets too little CPU time",
        }
    }
}

/// What a node says of itself.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Report {
    /// None while the node is fit.
    pub unfit: Option<Cause>,
    /// [`Segments::room_bytes`](crate::segments::Segments::room_bytes)
    pub room_bytes: u64,
    /// For how long its oldest call to the disk has been open.
    pub stalled_ms: u64,
}

/// This node's verdict on itself and, on a leader, the reports of its followers.
#[derive(Debug, Default)]
pub(crate) struct Fitness {
    own: Mutex<Report>,
    /// Each follower's last report, and when it arrived.
    reported: Mutex<BTreeMap<u64, (Report, Instant)>>,
    overloaded: Mutex<Option<Cause>>,
    /// The term and the id of the newest leader whose heartbeat has arrived.
    heard_leader: watch::Sender<Option<(u64, u64)>>,
}

impl Fitness {
    /// Returns this node's last verdict on itself.
    pub fn own(&self) -> Report {
        *self.own.lock()
    }

    /// Returns whether a call to the disk has been open for longer than any peer waits for a sync.
    pub fn has_hung_disk(&self) -> bool {
        self.own().stalled_ms >= HUNG_AFTER_MS
    }

    /// Records that a heartbeat of this leader has arrived.
    pub fn hear_leader(&self, leader: u64, term: u64) {
        self.heard_leader.send_if_modified(|heard| {
            let is_newer = heard.is_none_or(|(newest, _)| newest < term);
            if is_newer {
                *heard = Some((term, leader));
            }
            is_newer
        });
    }

    /// Returns the newest known leader and term, given those that Raft reports. Raft must store a new leader's vote
    /// before it goes on, so on a hung disk it keeps naming the old leader, which may be this node.
    pub fn newest_leader(&self, leader: Option<u64>, term: u64) -> (Option<u64>, u64) {
        match *self.heard_leader.borrow() {
            Some((heard_term, heard)) if heard_term > term || (heard_term == term && leader.is_none()) => {
                (Some(heard), heard_term)
            }
            _ => (leader, term),
        }
    }

    /// Returns a receiver that wakes when a newer leader is heard.
    pub fn leader_changes(&self) -> watch::Receiver<Option<(u64, u64)>> {
        self.heard_leader.subscribe()
    }

    /// Records the report that a follower attached to its answer to a heartbeat.
    pub fn hear(&self, node: u64, report: Report) {
        let mut reported = self.reported.lock();
        reported.retain(|_, (_, at)| at.elapsed() < REPORT_VALID_FOR);
        reported.insert(node, (report, Instant::now()));
    }

    /// Returns a follower's report, unless it has been silent or its build sends none.
    pub fn reported(&self, node: u64) -> Option<Report> {
        self.reported.lock().get(&node).filter(|(_, at)| at.elapsed() < REPORT_VALID_FOR).map(|(report, _)| *report)
    }

    /// Returns the nodes that are known to be unfit, by ascending id. `me` is this node's id.
    pub fn unfit_nodes(&self, me: u64) -> Vec<(u64, Cause)> {
        let followers: Vec<u64> = self.reported.lock().keys().copied().collect();
        let reports = followers.into_iter().filter_map(|node| Some((node, self.reported(node)?)));
        let mut unfit: Vec<(u64, Cause)> =
            reports.chain([(me, self.own())]).filter_map(|(node, report)| Some((node, report.unfit?))).collect();
        unfit.sort_by_key(|(node, _)| *node);
        unfit
    }

    /// Returns the cause that this leader shares with its predecessor, if it stays for that reason.
    pub fn overloaded(&self) -> Option<Cause> {
        *self.overloaded.lock()
    }
}
