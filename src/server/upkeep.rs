//! Keeps a node's security in step with the replicated state.

use std::collections::BTreeSet;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use super::security::{Opened, restrict};
use crate::config::Config;
use crate::config::security::ports::{Caller, Port, Verdict};
use crate::log::Log;
use crate::sasl::scram;
use crate::state::command::{ConfigChange, ConfigResource, FeatureLevel};
use crate::state::security::rules::{SEED, key};
use crate::tls::PeerTransport;
use crate::types::trees::CollectTree;

const POLL: Duration = Duration::from_millis(200);
/// Has the members' subjects, for the time before the log is open.
const SUBJECTS_FILE: &str = "subjects.json";

/// Replaces a small file in the data directory durably. Only its owner can read it.
pub(crate) fn save(path: &Path, content: &impl serde::Serialize) -> io::Result<()> {
    use std::os::unix::fs::OpenOptionsExt;
    let next = path.with_added_extension("next");
    let mut file = std::fs::File::options().write(true).create(true).truncate(true).mode(0o600).open(&next)?;
    file.write_all(&serde_json::to_vec_pretty(content)?)?;
    file.sync_all()?;
    std::fs::rename(next, path)?;
    path.parent().map_or(Ok(()), |dir| std::fs::File::open(dir)?.sync_all())
}

/// Reads what [`save`] wrote, if the file exists.
pub(crate) fn load<T: serde::de::DeserializeOwned>(path: &Path) -> io::Result<Option<T>> {
    path.is_file().then(|| Ok(serde_json::from_slice(&std::fs::read(path)?)?)).transpose()
}

/// Stores a hidden setting, if the cluster takes it now. The first release would show it.
async fn store(log: &Log, name: &str, value: String) {
    if log.is_current() && log.read(|machine| machine.feature_level() >= FeatureLevel::RESTARTS) {
        let change = ConfigChange { resource: ConfigResource::Broker, name: key(name), value: Some(value) };
        // The caller tries again.
        let _ = log.change_configs(vec![change]).await;
    }
}

fn stored(log: &Log, name: &str) -> Option<String> {
    log.read(|machine| machine.configs().get(&key(name)).map(str::to_owned))
}

/// Waits until clients log in, by the node's settings or the cluster's, and then gives the cluster its secret seed.
pub(super) async fn follow_logins(security: Arc<Opened>, config: Config, log: Log, data_dir: PathBuf) {
    let rules = || log.read(|machine| security.admin.own.under(machine.configs()));
    if !security.is_on() {
        while !rules().is_on() {
            tokio::time::sleep(POLL).await;
        }
        restrict(&data_dir);
        let of_peers = security.admin.ports.decide(Port::Peer, Caller::default(), security.admin.now(Some(&log)));
        if config.listens_for_peers && !security.peers.is_closed() && of_peers == Verdict::Open {
            super::peer_port::warn_of_strangers();
        }
    }
    while stored(&log, SEED).is_none() {
        if rules().needs_login || !security.admin.mechanisms.is_empty() {
            store(&log, SEED, scram::nonce()).await;
        }
        tokio::time::sleep(POLL).await;
    }
}

/// Gives the peer port the subjects that were recorded before this start.
pub(super) fn recall_subjects(peers: &PeerTransport, data_dir: &Path) -> io::Result<()> {
    let subjects =
        load(&data_dir.join(SUBJECTS_FILE)).map_err(|error| io::Error::other(format!("{SUBJECTS_FILE}: {error}")))?;
    subjects.inspect(|subjects| peers.set_members(subjects));
    Ok(())
}

/// Records this node's subject, if peers are recognised by the mapping rules of all listeners. Once every member has
/// done so, those rules admit no other subject.
pub(super) async fn record_subjects(peers: PeerTransport, log: Log, data_dir: PathBuf) {
    let (name, mut saved) = (|node: u64| format!("subject.{node}"), BTreeSet::new());
    while let Some(own) = peers.subject_to_record() {
        let status = log.status();
        let mut others = status.members.iter().filter(|member| member.node_id != status.node_id);
        if log.is_current() && others.all(|member| stored(&log, &name(member.node_id)).is_some()) {
            let configs = log.read(|machine| machine.configs().clone());
            let all =
                configs.values_below(&key("subject.")).into_iter().chain([&*own]).map(str::to_owned).collect_tree();
            peers.set_members(&all);
            if all != saved && tokio::task::block_in_place(|| save(&data_dir.join(SUBJECTS_FILE), &all)).is_ok() {
                saved = all;
            }
        }
        if stored(&log, &name(status.node_id)).as_ref() != Some(&own) {
            store(&log, &name(status.node_id), own).await;
        }
        tokio::time::sleep(if saved.is_empty() { POLL / 10 } else { POLL }).await;
    }
}
