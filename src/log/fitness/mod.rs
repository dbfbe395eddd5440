//! Whether each node is fit to lead.
//!
//! Each node [judges](judge) itself, and attaches a [`Report`] to its answers to heartbeats. The leader
//! [decides](decision) from those and from the voters' [history] who leads next, and whether it hands over.
//! Nothing here calls the disk or takes a lock that is held
//! during such a call, so a node whose disk hangs still reports.
//!
//! - **Overload is not sickness.** A leader does more work than a follower, so each successor would become unfit in
//!   turn. A successor that gets its predecessor's cause therefore stays. That applies only to a slow disk and to the
//!   CPU. A hung or full disk would stop producers for the whole wait, and load does not explain it, because followers
//!   write the same bytes.
//! - **No step waits for the sick disk.** Raft stores a new leader's vote before it goes on, so on a hung disk it stops
//!   there. The node therefore also takes the leader and the term from the heartbeats that arrive. It answers them with
//!   its report only, and promises nothing.
//! - **A preferred rack is the same mechanism** with a lower rank.

pub(super) mod decision;
pub(super) mod followers;
pub(super) mod history;
pub(super) mod judge;
pub(crate) mod releases;

use std::time::Duration;

use metrics::{counter, describe_counter, describe_gauge, gauge};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::config::leader_preference::LeaderPreference;
use crate::config::settings::Settings;
use crate::config::settings::table::{HANDOVER_ENABLE, LEADERS_PREFERENCE};
use crate::os::Instant;
use crate::state::configs::Configs;
use crate::types::encoding;
use followers::Followers;
use history::History;
use judge::{Judge, STALLED_AFTER_MS};
use releases::Releases;

/// See [`Fitness::has_hung_disk`].
const HUNG_AFTER_MS: u64 = 10_000;
/// How long a former leader with a stalled disk keeps its clients, so that those it can answer learn of the new leader.
const CLIENTS_KEPT_FOR: Duration = Duration::from_millis(500);
/// The label of a handover to a preferred rack.
pub(super) const PREFERENCE: &str = "preference";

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

/// What a node says of itself. Later builds may append fields, which this one ignores.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Report {
    /// None while the node is fit.
    pub unfit: Option<Cause>,
    /// [`Segments::room_bytes`](crate::segments::Segments::room_bytes)
    pub room_bytes: u64,
    /// For how long its oldest call to the disk has been open.
    pub stalled_ms: u64,
    /// The highest value of `stalled_ms` in the last seconds.
    pub slowest_call_ms: u64,
    /// How many of its recent timers were late.
    pub late_timers: u32,
    /// The time since it was last unfit or restarted. `u64::MAX` if it never was.
    pub fit_ms: u64,
    pub handed_over: Option<HandedOver>,
    /// It has begun a planned stop. Release 0.5.0 sends no such field.
    #[serde(skip)]
    pub is_stopping: bool,
}

impl Report {
    pub fn encode(&self) -> Vec<u8> {
        encoding::encoded(&(self, self.is_stopping))
    }

    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (report, rest) = postcard::take_from_bytes(bytes).ok()?;
        Some(Self { is_stopping: postcard::from_bytes(rest).unwrap_or(false), ..report })
    }
}

/// The last time that a process gave up leadership because it was unfit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HandedOver {
    pub cause: Cause,
    pub ago_ms: u64,
    /// How many handovers for the same cause led up to this one.
    pub repeats: u32,
}

/// The settings of automatic handovers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct HandoverSettings {
    pub is_enabled: bool,
    pub preference: LeaderPreference,
}

impl Default for HandoverSettings {
    fn default() -> Self {
        Self { is_enabled: true, preference: LeaderPreference::default() }
    }
}

impl From<&Settings> for HandoverSettings {
    fn from(settings: &Settings) -> Self {
        Self { is_enabled: settings.handover_enable, preference: settings.leaders_preference.clone() }
    }
}

impl HandoverSettings {
    /// Replaces these with the values that are set for the whole cluster.
    pub(super) fn under(self, cluster: &Configs) -> Self {
        Self {
            is_enabled: cluster.parsed(HANDOVER_ENABLE).unwrap_or(self.is_enabled),
            preference: cluster.get(LEADERS_PREFERENCE).and_then(LeaderPreference::parse).unwrap_or(self.preference),
        }
    }
}

/// This node's state. The times in `report` are filled in when it is read.
#[derive(Debug, Default)]
struct Own {
    report: Report,
    unfit_at: Option<Instant>,
    handed_over_at: Option<Instant>,
    /// Since when another node leads while this one's disk stalls.
    relieved_at: Option<Instant>,
    has_released_clients: bool,
    overloaded: Option<Cause>,
    settings: HandoverSettings,
}

/// This node's verdict on itself and, on a leader, the reports of its followers.
#[derive(Debug, Default)]
pub(crate) struct Fitness {
    own: Mutex<Own>,
    pub followers: Followers,
    pub(super) history: Mutex<History>,
    /// On a leader: the other voters, from the best successor on.
    pub(super) succession: Mutex<Vec<u64>>,
    /// The term and the id of the newest leader whose heartbeat has arrived.
    heard_leader: watch::Sender<Option<(u64, u64)>>,
    pub releases: Releases,
}

impl Fitness {
    /// Returns this node's last verdict on itself.
    pub fn own(&self) -> Report {
        let own = self.own.lock();
        let ms_since = |at: Option<Instant>| at.map_or(u64::MAX, |at| at.elapsed().as_millis() as u64);
        let handed_over =
            own.report.handed_over.map(|last| HandedOver { ago_ms: ms_since(own.handed_over_at), ..last });
        Report { fit_ms: ms_since(own.unfit_at), handed_over, ..own.report }
    }

    /// Takes over the judge's verdict, and logs a change.
    pub(super) fn publish(&self, judge: &Judge, room_bytes: u64) {
        let unfit = judge.verdict();
        let mut own = self.own.lock();
        let before = own.report.unfit;
        own.report = Report {
            unfit,
            room_bytes,
            stalled_ms: judge.stalled_ms(),
            slowest_call_ms: judge.slowest_call_ms(),
            late_timers: judge.late_timers(),
            ..own.report
        };
        if unfit.is_some() {
            own.unfit_at = Some(Instant::now());
        }
        drop(own);
        if unfit == before {
            return;
        }
        match unfit {
            Some(cause) => tracing::warn!(cause = cause.label(), why = cause.describe(), "this node is unfit to lead"),
            None => tracing::info!("this node is fit to lead again"),
        }
        for cause in Cause::ALL {
            gauge!("katomic_node_unfit", "cause" => cause.label()).set(u8::from(unfit == Some(cause)));
        }
    }

    /// Counts a restart as a time of being unfit, so that a node that keeps crashing is not preferred.
    pub(super) fn note_restart(&self) {
        self.own.lock().unfit_at = Some(Instant::now());
    }

    pub(super) fn note_stopping(&self) {
        self.own.lock().report.is_stopping = true;
    }

    pub(super) fn note_handover(&self, cause: Cause, repeats: u32) {
        let mut own = self.own.lock();
        own.report.handed_over = Some(HandedOver { cause, ago_ms: 0, repeats });
        own.handed_over_at = Some(Instant::now());
    }

    /// Returns whether a call to the disk has been open for longer than any peer waits for a sync.
    pub fn has_hung_disk(&self) -> bool {
        self.own.lock().report.stalled_ms >= HUNG_AFTER_MS
    }

    /// Has the clients' connections closed if the disk stalls and another node leads, once each time that this node is
    /// unfit. A fetch that waits for the disk would otherwise hold its consumer until the request times out.
    pub(super) fn release_clients_if_stalled(&self, is_led_by_other: bool) {
        let mut own = self.own.lock();
        own.has_released_clients &= own.report.unfit.is_some();
        if !is_led_by_other || own.report.stalled_ms < STALLED_AFTER_MS {
            own.relieved_at = None;
            return;
        }
        let relieved_at = *own.relieved_at.get_or_insert_with(Instant::now);
        if relieved_at.elapsed() >= CLIENTS_KEPT_FOR && !std::mem::replace(&mut own.has_released_clients, true) {
            self.releases.release_for_stalled_disk();
        }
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

    /// Returns a follower's report, unless it has been silent or its build sends none.
    pub fn reported(&self, node: u64) -> Option<Report> {
        self.followers.report(node)
    }

    /// Returns the nodes that are known to be unfit, by ascending id. `me` is this node's id.
    pub fn unfit_nodes(&self, me: u64) -> Vec<(u64, Cause)> {
        let reports = self.followers.ids().into_iter().filter_map(|node| Some((node, self.reported(node)?)));
        let mut unfit: Vec<(u64, Cause)> =
            reports.chain([(me, self.own())]).filter_map(|(node, report)| Some((node, report.unfit?))).collect();
        unfit.sort_by_key(|(node, _)| *node);
        unfit
    }

    /// Returns the cause that this leader shares with its predecessor, if it stays for that reason.
    pub fn overloaded(&self) -> Option<Cause> {
        self.own.lock().overloaded
    }

    pub(super) fn set_overloaded(&self, cause: Option<Cause>) {
        if std::mem::replace(&mut self.own.lock().overloaded, cause) == cause {
            return;
        }
        if let Some(cause) = cause {
            tracing::warn!(cause = cause.label(), "the cluster is overloaded: the previous leader was unfit too");
        }
        gauge!("katomic_cluster_overloaded").set(u8::from(cause.is_some()));
    }

    /// Returns the settings that this node was given.
    pub(super) fn settings(&self) -> HandoverSettings {
        self.own.lock().settings.clone()
    }

    pub(super) fn change_settings(&self, settings: HandoverSettings) {
        self.own.lock().settings = settings;
    }
}

/// Counts an automatic handover. `cause` is the label of a [`Cause`], or [`PREFERENCE`].
pub(super) fn count_handover(cause: &'static str) {
    counter!("katomic_leader_handovers_total", "cause" => cause).increment(1);
}

/// Registers the help texts of this module's metrics, and starts each series at 0.
pub(super) fn describe_metrics() {
    describe_gauge!("katomic_node_unfit", "1 while this node is unfit to lead, by cause");
    describe_gauge!("katomic_cluster_overloaded", "1 while this leader stays unfit, because the previous one was too");
    describe_counter!("katomic_leader_handovers_total", "Times that this node gave up leadership by itself, by cause");
    gauge!("katomic_cluster_overloaded").increment(0);
    for cause in Cause::ALL.map(Cause::label) {
        gauge!("katomic_node_unfit", "cause" => cause).increment(0);
    }
    for cause in Cause::ALL.map(Cause::label).into_iter().chain([PREFERENCE]) {
        counter!("katomic_leader_handovers_total", "cause" => cause).increment(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_with_or_without_the_stopping_flag_is_read_by_both_builds() {
        let earlier = Report { room_bytes: 300, fit_ms: 7, ..Report::default() };
        let (stopping, of_earlier_build) = (Report { is_stopping: true, ..earlier }, [0, 172, 2, 0, 0, 0, 7, 0]);
        assert_eq!(Report::decode(&of_earlier_build), Some(earlier));
        assert_eq!(stopping.encode(), [&of_earlier_build[..], &[1]].concat());
        assert_eq!(Report::decode(&stopping.encode()), Some(stopping));
        assert_eq!(Report::decode(&[]), None);
    }
}
