//! Derives from the configuration how a node enters a cluster, and which nodes it lets in.

use std::time::Duration;

use crate::config::Config;
use crate::config::security::{PeerTls, Security};
use crate::log::options::{Forming, Joins};

/// How long a node listens before it founds a cluster. Members call each other twice a second, and a call to a host
/// that was down can take another second to fail.
const LISTEN_FIRST: Duration = Duration::from_secs(2);

pub(super) fn of(config: &Config, security: &Security) -> Forming {
    let advertised = &config.advertise_rpc_addr;
    // A node on loopback starts at once, for development. No cluster calls a member at an unspecified address.
    let may_be_missed = !advertised.is_unspecified() && (config.is_redpanda_start || !advertised.is_loopback());
    Forming {
        is_unnumbered: !config.is_node_id_given,
        joins: if config.is_redpanda_start || !config.is_node_id_given { Joins::Always } else { Joins::FirstNode },
        listen_first: if may_be_missed { LISTEN_FIRST } else { Duration::ZERO },
        admits: admits(security),
    }
}

/// Returns whether a node may join by asking. A member gets all data, so a secured node needs to know who asks.
fn admits(security: &Security) -> bool {
    match &security.peers {
        Some(peers) => peers.step == PeerTls::Require,
        None => !(security.is_on() || security.admin_requires_auth || security.admin_tls.is_some()),
    }
}
