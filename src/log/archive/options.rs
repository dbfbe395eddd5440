//! The options of the archiver: the store, what it is used for, and its schedule.

use std::time::Duration;

use crate::store::Store;

const HOUR: Duration = Duration::from_secs(3_600);

/// How a node uses an object store. By default it has none.
#[derive(Clone, Debug, Default)]
pub struct Archiving(pub(crate) Option<ArchiveOptions>);

/// The store, and what goes into it.
#[derive(Clone, Debug)]
pub(crate) struct ArchiveOptions {
    /// The root of the store's URL. A cluster writes below its id.
    pub store: Store,
    /// Whether the segments of tiered topics are uploaded and evicted.
    pub is_tiering: bool,
    /// How far back a restore must reach. None turns the backup off.
    pub backup_retention: Option<Duration>,
    /// The size of the cache of downloaded blocks.
    pub cache_bytes: u64,
    /// The limit for uploads of segments, and separately for those of bases.
    pub copy_bytes_per_second: Option<u64>,
    pub times: ArchiveTimes,
}

impl ArchiveOptions {
    /// Returns options that only read from `store`.
    pub fn new(store: Store) -> Self {
        let times = ArchiveTimes::default();
        Self {
            store,
            is_tiering: false,
            backup_retention: None,
            cache_bytes: 10 << 30,
            copy_bytes_per_second: None,
            times,
        }
    }
}

/// When the archiver does what.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ArchiveTimes {
    /// The interval of looks for segments to upload or evict, and of retries.
    pub round: Duration,
    /// How long committed entries wait for their upload.
    pub log_every: Duration,
    /// The interval of entries that report the backup's progress.
    pub report_every: Duration,
    /// The age of the newest base at which the next is due.
    pub base_every: Duration,
    /// A base is due earlier after this much log, if that is also larger than the newest base.
    pub base_log_bytes_min: u64,
    /// The interval of looks at the markers, which show an emptied store or a copy of the cluster.
    pub watch_every: Duration,
    /// The pause after an audit, for each of its requests.
    pub audit_pause_per_request: Duration,
    /// How long a tenure deletes nothing. If it belongs to a copy of the cluster, the original objects meanwhile.
    pub first_sweep_after: Duration,
    /// The interval of deletions.
    pub sweep_every: Duration,
    /// How long a retired bundle stays for its readers.
    pub retired_for: Duration,
    /// How long an ended tenure's marker and orphans stay.
    pub orphans_for: Duration,
    /// A tenure ends after this time, so that its orphans can be deleted.
    pub tenure_max: Duration,
}

impl ArchiveTimes {
    /// Returns the interval of the backup's retries and checks. A long `log_every` does not slow them.
    pub(super) fn log_round(&self) -> Duration {
        self.log_every.min(Self::default().log_every)
    }
}

impl Default for ArchiveTimes {
    fn default() -> Self {
        Self {
            round: Duration::from_secs(1),
            log_every: Duration::from_millis(500),
            report_every: Duration::from_secs(10),
            base_every: 24 * HOUR,
            base_log_bytes_min: 1 << 30,
            watch_every: Duration::from_secs(10),
            audit_pause_per_request: Duration::from_secs(4),
            first_sweep_after: Duration::from_secs(25),
            sweep_every: Duration::from_secs(60),
            retired_for: Duration::from_secs(600),
            orphans_for: 48 * HOUR,
            tenure_max: 24 * HOUR,
        }
    }
}
