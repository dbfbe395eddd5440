//! Opens and closes a peer port that only a default has asked for. Whether the node is alone shows only in its log.

use std::time::Duration;

use tokio::sync::watch;

use super::security::Opened;
use crate::config::Config;
use crate::config::security::Security;
use crate::config::security::ports::{Caller, Port, Verdict};
use crate::log::Log;
use crate::os::tasks::spawn_boxed;

const POLL: Duration = Duration::from_millis(200);

/// Tells the log when it may accept peers. The log closes the port once this is dropped.
pub(super) struct Gate(Option<watch::Sender<bool>>);

impl Gate {
    /// Also returns the log's end, if the port can ever be closed.
    pub fn new(security: &Opened) -> (Self, Option<watch::Receiver<bool>>) {
        let (sender, receiver) = security.admin.ports.may_close_peer_port().then(|| watch::channel(false)).unzip();
        (Self(sender), receiver)
    }

    /// Follows the members and the rules from now on. Fails if a member of a cluster may not leave the port open.
    pub fn follow(self, config: &Config, security: &Opened, log: Log) -> Result<(), String> {
        let Some(gate) = self.0 else { return Ok(()) };
        if log.status().members.len() > 1 {
            let in_cluster = Config { is_rpc_addr_default: false, ..config.clone() };
            if Security::of(&in_cluster).map_err(|error| error.to_string())?.is_on() {
                warn_of_strangers();
            }
        }
        let (admin, is_advertised) = (security.admin.clone(), !config.advertise_rpc_addr.is_unspecified());
        spawn_boxed(async move {
            loop {
                let (is_current, has_members) = (log.is_current(), !log.status().members.is_empty());
                let now = admin.now(Some(&log));
                if let Verdict::Closed(reason) = admin.ports.decide(Port::Peer, Caller::default(), now) {
                    return match is_advertised {
                        true => tracing::warn!(reason, "no node can join at the advertised peer address"),
                        false => tracing::info!(reason, "the peer port is closed"),
                    };
                }
                // A node that is alone needs no peer to learn whether logins were turned on at run time.
                let is_open = is_current || (has_members && !now.is_only_member);
                gate.send_if_modified(|was_open| is_open && !std::mem::replace(was_open, true));
                let pause = if *gate.borrow() { POLL } else { POLL / 10 };
                tokio::time::sleep(pause).await;
            }
        });
        Ok(())
    }
}

pub(super) fn warn_of_strangers() {
    tracing::warn!("the cluster has logins or ACLs, but the peer port is open until katomic.rpc.tls is require");
}
