//! Shows that the nodes use one store: each keeps its id there, and remembers the folder in which it has done so.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use openraft::async_runtime::WatchReceiver;
use serde::{Deserialize, Serialize};

use super::{ArchiveError, Archiver, Blocked, Rounds};
use crate::disk::Disk;
use crate::log::cluster::identity::{self, IdentityError};
use crate::store::{FolderId, Mount, Store, StoreError};

/// The folder in which each node leaves its id. It is also the marker of a store in a folder.
const MEMBERS: &str = "members";
/// The file in the data directory that has a [`Remembered`].
const FILE: &str = "store.json";

#[derive(Serialize, Deserialize)]
struct Remembered {
    url: String,
    folder: Option<FolderId>,
}

/// Keeps what a [`Mount`] has seen across restarts. A mount is most often missing after a reboot.
#[derive(Clone)]
pub(super) struct KnownFolder {
    mount: Mount,
    saved: Option<FolderId>,
    disk: Arc<dyn Disk>,
    data_dir: PathBuf,
}

impl KnownFolder {
    /// Returns a handle that fails while another folder is in the place of the store.
    pub fn guard(store: Store, disk: &Arc<dyn Disk>, data_dir: &Path) -> Result<(Store, Self), IdentityError> {
        let damaged =
            |error: serde_json::Error| IdentityError::Damaged { path: data_dir.join(FILE), what: error.to_string() };
        let read = identity::read_beside(disk, data_dir, FILE)?.map(|text| serde_json::from_slice::<Remembered>(&text));
        let saved = read.transpose().map_err(damaged)?.filter(|it| it.url == store.url()).and_then(|it| it.folder);
        let (store, mount) = store.guarded(MEMBERS, saved);
        Ok((store, Self { mount, saved, disk: disk.clone(), data_dir: data_dir.to_owned() }))
    }

    async fn save(&mut self, archiver: &Arc<Archiver>) -> Result<(), ArchiveError> {
        let (folder, disk, dir) = (self.mount.known(), self.disk.clone(), self.data_dir.clone());
        if folder != self.saved {
            let text = serde_json::to_vec(&Remembered { url: archiver.store.url(), folder }).expect("it has no map");
            let written = archiver.blocking(move |_| identity::write_beside(&disk, &dir, FILE, &text)).await?;
            written.map_err(std::io::Error::other)?;
            self.saved = folder;
        }
        Ok(())
    }
}

/// Keeps this node's id in the store, also after that was emptied. Runs until the runtime ends.
pub(super) async fn announce(archiver: Arc<Archiver>, mut folder: KnownFolder) {
    let (key, times) = (format!("{MEMBERS}/{}", archiver.node_id), archiver.options.times);
    let mut rounds = Rounds::new("announcing this node", times.round);
    loop {
        let round = async {
            let is_needed = || archiver.is_writing() || archiver.replica.segments().evicted_count() > 0;
            let unmounted = folder.mount.check().await.err().filter(|_| is_needed());
            archiver.blocks.set(Blocked::Folder, unmounted.map(|error| error.to_string()));
            if !archiver.store.has(&key).await? {
                archiver.store.put(&key, Bytes::new()).await?;
            }
            folder.save(&archiver).await
        };
        match round.await {
            Ok(()) => tokio::time::sleep(times.watch_every).await,
            failed => rounds.end(failed).await,
        }
    }
}

/// The nodes that are known to use this node's store.
#[derive(Default)]
pub(super) struct Members(Vec<u64>);

impl Members {
    /// Returns how many voters have their id in the store, and how many have not.
    pub async fn count(&mut self, archiver: &Archiver) -> Result<(usize, usize), StoreError> {
        let voters: Vec<u64> = archiver.raft.metrics().borrow_watched().membership_config.voter_ids().collect();
        if voters.iter().any(|id| !self.0.contains(id)) {
            let listed = archiver.store.list(MEMBERS).await?;
            self.0 = listed.iter().filter_map(|object| object.key.rsplit('/').next()?.parse().ok()).collect();
            self.0.push(archiver.node_id);
        }
        let (present, absent): (Vec<u64>, Vec<u64>) = voters.iter().partition(|id| self.0.contains(id));
        let why = |id| format!("node {id} has not written to {}: all nodes must use that store", archiver.store.url());
        archiver.blocks.set(Blocked::Member, absent.first().map(why));
        Ok((present.len(), absent.len()))
    }
}
