//! The operator's walk: random sequences of ordinary operations under transactional load, against a model of what must
//! be readable.
//!
//! This folder knows nothing of the product. `sim/operator/` plays it on simulated nodes, and the wire tests on real
//! processes. A new feature adds its operations to `steps.rs`, and what they may cost to `model.rs`.
//!
//! A model knows from the steps alone which records may be deleted, evicted or lost. At the end, each node as leader,
//! and a restore, must have all other records. Health must name those that the store has lost. Then the store is taken
//! away, and each disk must have what was never allowed to leave it.
//!
//! **In the simulator,** one walk in five ends by preferring a rack, first with handovers turned off. Another ends
//! while the cluster holds *ballast*: megabytes in a few entries. Fixed walks do this on five nodes. The last step is
//! then one of these:
//!
//! - It replaces a dead node or brings one back, with little bandwidth. No step of the manual may pause writes for more
//!   than 2 s.
//! - It fills disks of different sizes, and a deletion must empty them.
//!
//! **On real processes,** these steps have no ballast, limits or timing, but there are more clients:
//!
//! - An idempotent producer, a transactional one and a group member live through every step, and a bulk producer sends
//!   a burst after each. Producers and a member of the link's source join them after a promotion. Each group must read
//!   exactly the acknowledged records, once each.
//! - Queue workers, some of which crash, must lose no job, and give one dead letter for each rejection.
//! - The walk also registers schemas, and checks the status page, a reader of `__consumer_offsets`, and readers that
//!   follow redirects.

mod ballast;
mod checks;
mod link;
mod model;
mod play;
mod preference;
pub mod steps;

use std::collections::BTreeMap;
use std::ops::Range;

pub use ballast::Limits;
pub use link::LinkStep;
pub use play::play;

/// The machines that a drawn walk may use. They are numbered from 0. A plan with more nodes needs one spare.
pub const MACHINES: usize = 4;

/// A topic's name, and the number of a partition.
pub type Partition = (&'static str, i32);

/// The offsets of a batch, and what identifies its content.
pub type Batch = (Range<i64>, u64);

/// The content of an offset at which a consumer finds nothing, such as that of an abort marker.
pub const NO_RECORD: u64 = 0;

/// The log start offset and the batches of each partition.
pub type Contents = BTreeMap<Partition, (i64, Vec<Batch>)>;

/// What a node is started with.
#[derive(Clone, Copy, Debug)]
pub struct NodeSettings {
    pub is_tiering: bool,
    /// How far back the backup reaches. None turns it off.
    pub backup_seconds: Option<u64>,
    /// Otherwise it stays at the feature level of the last release.
    pub is_upgraded: bool,
}

/// What the leader reports of the store.
#[derive(Debug, Default)]
pub struct Health {
    pub missing: Vec<(String, i32, Range<i64>)>,
    /// The backup's age is 0.
    pub is_backed_up: bool,
    pub is_healthy: bool,
}

/// A cluster with a store and a load, as its operator sees it. Each operation is retried until it is done, or panics.
pub trait Cluster {
    /// Shows what the walk does.
    fn note(&mut self, text: &str);
    fn wait(&mut self, ms: u64);
    /// Starts or stops the load. Once it is stopped, no transaction is in doubt.
    fn set_load(&mut self, is_on: bool);
    /// Returns the batches that were committed to a partition.
    fn written(&mut self, of: Partition) -> Vec<Batch>;

    fn start(&mut self, node: usize, settings: NodeSettings, seeds: &[usize]);
    fn await_ready(&mut self, node: usize);
    fn stop(&mut self, node: usize, is_clean: bool);
    fn add(&mut self, node: usize);
    /// Removes a member, and erases its disk.
    fn remove(&mut self, node: usize);
    fn lead(&mut self, node: usize);
    /// Returns None for real processes. They replace and restart nodes without ballast, and fill no disk.
    fn limits(&mut self) -> Option<&mut dyn Limits> {
        None
    }

    fn create_topic(&mut self, topic: &'static str, settings: &str);
    fn delete_topic(&mut self, topic: &'static str);
    fn grow_topic(&mut self, topic: &'static str, partitions: i32);
    fn delete_records(&mut self, of: Partition, below: i64);
    /// Changes settings of a topic, or of the cluster. Returns false if they are refused as invalid.
    fn set(&mut self, topic: Option<&'static str>, settings: &str) -> bool;
    /// Gives a topic the replication factor 1.
    fn declare_one_replica(&mut self, topic: &'static str);
    fn has_one_replica(&mut self, topic: &'static str) -> bool;
    fn set_acls(&mut self, is_on: bool);
    fn has_acls(&mut self) -> bool;
    /// Registers schemas at these nodes, and checks that each has all so far. Simulated nodes have no registry.
    fn use_registry(&mut self, _nodes: &[usize], _may_write: bool) {}
    /// Gives a turn to the clients that live through all steps, and checks their records. The simulated load does so
    /// all the time.
    fn use_clients(&mut self) {}
    /// Turns the nodes' limit of outgoing bytes and the spreading of readers on or off, and checks the readers that
    /// follow redirects. Simulated nodes have no Kafka listener.
    fn use_readers(&mut self, _is_limited: bool, _is_spread: bool) {}
    /// Has the leader abort the next commit of the load's producers.
    fn rehearse_abort(&mut self);
    /// Waits until every job is settled, and every dead letter written.
    fn empty_queues(&mut self) {}
    /// Checks the leader's queues and dead letters.
    fn check_queues(&mut self) {}
    /// Changes a link whose state is the given step.
    fn change_link(&mut self, state: Option<LinkStep>, step: LinkStep);
    /// Appends to the link's source. If the link is copying, waits until it has copied that.
    fn grow_source(&mut self, batches: &[Batch], is_copying: bool);
    /// Reads the link's topic from the leader.
    fn read_mirror(&mut self) -> Vec<Batch>;

    /// Puts an empty folder in the store's place, or the store back.
    fn set_mounted(&mut self, is_mounted: bool);
    /// Returns the sorted keys of the cluster's objects.
    fn objects(&mut self) -> Vec<String>;
    fn lose(&mut self, key: &str);
    /// Copies the store. After `switch_store`, nodes start with the copy.
    fn copy_store(&mut self);
    fn switch_store(&mut self);

    fn health(&mut self) -> Health;
    fn log_start(&mut self, of: Partition) -> i64;
    /// Reads some batches from the leader. Returns none if it cannot, for now.
    fn read(&mut self, of: Partition, from: i64) -> Vec<Batch>;
    /// Restores the backup on another machine, and reads these partitions there.
    fn restore(&mut self, partitions: &[Partition]) -> Result<Contents, String>;
    /// Erases all disks, and restores the backup on machine 0. Returns false if this kind of cluster cannot.
    fn recover(&mut self) -> bool;
    /// Deletes a topic and restores it. Returns false if it cannot.
    fn undelete(&mut self, topic: &'static str) -> bool;
}

/// Parses settings such as `a=1 b=`. An empty value resets its setting.
pub fn pairs(settings: &str) -> impl Iterator<Item = (&str, Option<&str>)> {
    let pairs = settings.split_whitespace().map(|pair| pair.split_once('=').expect("name=value"));
    pairs.map(|(name, value)| (name, Some(value).filter(|value| !value.is_empty())))
}
