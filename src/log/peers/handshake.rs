//! Version negotiation: what two nodes learn about each other when a connection opens.
//!
//! The hello names the lowest protocol version that the caller accepts, and has the caller's [`Capabilities`] attached.
//! The body of the welcome holds the other node's capabilities. Both sides then use the lower of their highest
//! versions.
//!
//! | version | |
//! |---|---|
//! | 2 | Sends no capabilities, ignores those it gets, and refuses a hello with any other version. |
//! | 3 | Exchanges capabilities, and adds the requests `CrossCheck`, `Repair` and `Join`. |
//!
//! Above feature level 0 a node accepts nothing below version 3. A build that only speaks version 2 therefore refuses
//! its calls and logs why, instead of failing to decode entries.
//!
//! The form of the hello is fixed for all versions. Later versions may append fields to the capabilities.
//!
//! The hello also names both nodes, the cluster and the data directory. The capabilities are postcard varints: the
//! sender's `version_max`, and its `supported`, `allowed` (`katomic.feature.level.max`) and `current` feature levels. A
//! connection is refused if one side's `supported` is below the other's `current`. The first release counts as level 0.
//! Before it raises the level, the leader reconnects to every member, in case a build has changed.
//!
//! A node without a cluster attaches two flags to its identity: whether it lacks an id, and whether it has asked to
//! join. The first release ignores them, and reads a missing id as 0. If a request to join carries the first message of
//! SCRAM, the leader asks for the node's identity with a challenge. The node then sends its proof in place of the
//! flags.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU16, Ordering};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::message::{self, Hello};
use crate::log::entry::{EntryError, check_supported};
use crate::log::fatal::Fatal;
use crate::state::command::FeatureLevel;
use crate::types::encoding;

/// The first protocol version with capabilities.
const VERSION_WITH_CAPABILITIES: u16 = 3;
/// The highest protocol version that this build speaks. [`message::VERSION`] is the lowest.
pub(crate) const VERSION_MAX: u16 = VERSION_WITH_CAPABILITIES;

/// What a process can do. Valid for the connection that carried it: the node may restart with another build.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Capabilities {
    /// The highest protocol version that it speaks.
    pub version_max: u16,
    /// The highest feature level that it can read.
    pub supported: FeatureLevel,
    /// The highest feature level that its operator lets the cluster reach, at most `supported`.
    pub allowed: FeatureLevel,
    /// The feature level that it has applied.
    pub current: FeatureLevel,
}

/// The result of a handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Agreement {
    /// The protocol version of this connection.
    pub version: u16,
    /// What the other side can do.
    pub peer: Capabilities,
}

impl Capabilities {
    /// The capabilities of a build that sends none.
    pub const VERSION_2: Self = Self {
        version_max: message::VERSION,
        supported: FeatureLevel::INITIAL,
        allowed: FeatureLevel::INITIAL,
        current: FeatureLevel::INITIAL,
    };

    /// This build's capabilities while it has no log. It does not know its cluster's level yet, and allows no raise.
    pub const WITHOUT_LOG: Self = Self { version_max: VERSION_MAX, supported: FeatureLevel::LATEST, ..Self::VERSION_2 };

    /// Returns the lowest protocol version that this node accepts.
    pub fn version_min(&self) -> u16 {
        if self.current == FeatureLevel::INITIAL { message::VERSION } else { VERSION_WITH_CAPABILITIES }
    }

    /// Encodes the capabilities for a hello or a welcome.
    pub fn encode(&self) -> Bytes {
        encoding::encoded(self).into()
    }

    /// Decodes the attachment of a hello or the body of a welcome. Ignores fields that later versions append.
    pub fn decode(bytes: &[u8]) -> Result<Self, EntryError> {
        if bytes.is_empty() { Ok(Self::VERSION_2) } else { Ok(postcard::from_bytes(bytes)?) }
    }

    /// Agrees with `peer` on a version of at least `version_min`, or returns the reason why the two must not talk.
    pub fn agree(&self, peer: Self, version_min: u16) -> Result<Agreement, String> {
        for (cluster, node) in [(self, &peer), (&peer, self)] {
            if node.supported < cluster.current {
                return Err(format!(
                    "the cluster is at feature level {}: upgrade the node whose build only supports level {}",
                    cluster.current, node.supported
                ));
            }
        }
        let version = self.version_max.min(peer.version_max);
        let version_min = version_min.max(self.version_min());
        if version < version_min {
            return Err(format!(
                "no common peer protocol: version {version_min} is required, and the older node speaks up to {version}"
            ));
        }
        Ok(Agreement { version, peer })
    }

    /// Checks a caller's hello, and agrees on a version like `agree`.
    pub fn accept(&self, hello: &Hello, caller: Self) -> Result<Agreement, String> {
        if hello.version < message::VERSION {
            let (least, most) = (message::VERSION, self.version_max);
            return Err(format!("this node speaks versions {least} to {most} to its peers, not {}", hello.version));
        }
        self.agree(caller, hello.version)
    }
}

/// This node's feature levels, for handshakes. They are read without the state's lock.
pub(crate) struct Features {
    /// Follows the state machine at each periodic membership check.
    current: AtomicU16,
    allowed: AtomicU16,
    fatal: OnceLock<Fatal>,
}

impl Default for Features {
    fn default() -> Self {
        Self { current: AtomicU16::new(0), allowed: AtomicU16::new(FeatureLevel::LATEST.0), fatal: OnceLock::new() }
    }
}

impl Features {
    /// Sets the level that the replay reached. Called before the first connection.
    pub fn start(&self, current: FeatureLevel, allowed: FeatureLevel, fatal: &Fatal) {
        self.current.store(current.0, Ordering::Relaxed);
        self.fatal.get_or_init(|| fatal.clone());
        self.allow(allowed);
    }

    /// Applies `katomic.feature.level.max`.
    pub fn allow(&self, max: FeatureLevel) {
        self.allowed.store(max.min(FeatureLevel::LATEST).0, Ordering::Relaxed);
        let level = self.capabilities().current;
        if max < level {
            tracing::warn!(%level, %max, "katomic.feature.level.max is below the feature level, which never goes down");
        }
    }

    /// Returns what this node announces to its peers.
    pub fn capabilities(&self) -> Capabilities {
        Capabilities {
            version_max: VERSION_MAX,
            supported: FeatureLevel::LATEST,
            allowed: FeatureLevel(self.allowed.load(Ordering::Relaxed)),
            current: FeatureLevel(self.current.load(Ordering::Relaxed)),
        }
    }

    /// Stops this node if another node of its cluster has applied a level that this build cannot read.
    pub fn stop_if_unsupported(&self, level: FeatureLevel) {
        if let (Err(error), Some(fatal)) = (check_supported(level), self.fatal.get()) {
            fatal.report(error.to_string());
        }
    }

    pub fn note_applied(&self, level: FeatureLevel) {
        let previous = FeatureLevel(self.current.fetch_max(level.0, Ordering::Relaxed));
        if previous < level {
            tracing::info!(%previous, %level, "the feature level is raised");
        }
    }
}

/// A call that shows that a cluster lists a member at this node's address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::log) struct Claim {
    cluster_id: [u8; 16],
    caller: u64,
    pub member: u64,
}

impl Claim {
    /// Returns the claim of a hello. Only calls to members name a directory; invitations and searches do not.
    pub fn of(hello: &Hello) -> Option<Self> {
        let claim = Self { cluster_id: hello.cluster_id?, caller: hello.from, member: hello.to? };
        (hello.directory != [0; 16]).then_some(claim)
    }

    /// Says what has happened, and how this node gets back into its cluster.
    pub fn explain(&self) -> String {
        let (cluster, caller, member) = (uuid::Uuid::from_bytes(self.cluster_id), self.caller, self.member);
        format!(
            "node {caller} of cluster {cluster} expects its member {member} at this node's address, with another data \
             directory. If that directory is lost, run `katomic cluster remove {member}` at one of the other nodes, and \
             start this node with an empty directory and their addresses as --seeds. To have a new cluster at this \
             address, stop the nodes of the old one first"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(version_max: u16, supported: u16, current: u16) -> Capabilities {
        let (supported, current) = (FeatureLevel(supported), FeatureLevel(current));
        Capabilities { version_max, supported, allowed: supported, current }
    }

    /// The version that both ends compute when `caller` calls `callee`.
    fn negotiate(caller: Capabilities, callee: Capabilities) -> Result<u16, String> {
        let accepted = callee.agree(caller, caller.version_min())?;
        assert_eq!(caller.agree(callee, caller.version_min()), Ok(Agreement { peer: callee, ..accepted }));
        Ok(accepted.version)
    }

    #[test]
    fn the_peer_handshake_picks_the_highest_common_protocol_version() {
        assert_eq!(negotiate(node(3, 1, 0), Capabilities::VERSION_2), Ok(2));
        assert_eq!(negotiate(Capabilities::VERSION_2, node(3, 1, 0)), Ok(2));
        assert_eq!(negotiate(node(3, 1, 1), node(3, 1, 0)), Ok(3));
        assert_eq!(negotiate(node(4, 2, 1), node(3, 1, 1)), Ok(3));
        assert!(node(3, 1, 0).agree(node(5, 1, 0), 4).unwrap_err().contains("version 4 is required"));
    }

    #[test]
    fn a_build_below_the_feature_level_is_refused_in_both_directions() {
        let (raised, old) = (node(3, 1, 1), Capabilities::VERSION_2);
        for refused in [negotiate(raised, old), negotiate(old, raised)] {
            assert!(refused.unwrap_err().contains("feature level 1: upgrade"));
        }
        assert!(negotiate(node(3, 2, 2), raised).unwrap_err().contains("feature level 2: upgrade"));
    }

    #[test]
    fn peer_capabilities_have_a_fixed_encoding_that_tolerates_trailing_fields() {
        assert_eq!(&node(3, 1, 0).encode()[..], [3, 1, 1, 0]);
        assert_eq!(Capabilities::decode(&[4, 2, 2, 1, 99]).unwrap(), node(4, 2, 1));
        assert_eq!(Capabilities::decode(&[]).unwrap(), Capabilities::VERSION_2);
        assert!(Capabilities::decode(&[3, 1]).is_err());
    }
}
