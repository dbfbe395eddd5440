//! The identity of a data directory, stored in `node.json`: the ids of the cluster, the node and the directory, how the
//! node entered the cluster, and whether it has had a log.
//!
//! A directory of another cluster or node is refused, because two nodes with one id, or a node with another's log,
//! break Raft. As in Kafka (KIP-853), the directory id is part of the membership. So a node whose id was reassigned
//! cannot return as that member.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::disk::Disk;
use crate::log::entry::Node;

const FILE: &str = "node.json";
pub(in crate::log) const VERSION: u32 = 2;
/// The version without [`Role`], from builds that only ran single nodes.
const VERSION_ALONE: u32 = 1;
/// The limit for reading the file. A valid file is far smaller.
const FILE_BYTES_MAX: usize = 64 << 10;

/// The ids of a node and its cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The cluster.
    pub cluster_id: [u8; 16],
    /// The node.
    pub node_id: u64,
    /// The directory's id, generated when the directory is first used.
    pub directory: [u8; 16],
    /// How the node entered the cluster.
    pub role: Role,
}

/// How a node entered its cluster. This decides whether it may initialize Raft on an empty log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// It forms a single-node cluster.
    #[default]
    Alone,
    /// It forms a cluster of these members, once all of them have accepted the invitation.
    Founder(BTreeMap<u64, Node>),
    /// It never forms a cluster, and waits for a leader.
    Invited,
}

/// Why a data directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// An I/O operation failed.
    #[error("{path}: {source}")]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The error.
        source: std::io::Error,
    },
    /// The file is invalid, or the log that it records is missing.
    #[error("{path} cannot be read: {what}")]
    Damaged {
        /// The file or directory.
        path: PathBuf,
        /// What is wrong.
        what: String,
    },
    /// The directory belongs to another node.
    #[error("{path} belongs to node {found}, this is node {asked}")]
    OtherNode {
        /// The path of `node.json`.
        path: PathBuf,
        /// The id in the file.
        found: u64,
        /// The configured id.
        asked: u64,
    },
    /// The directory belongs to another cluster.
    #[error("{path} belongs to cluster {found}, not to {asked}")]
    OtherCluster {
        /// The path of `node.json`.
        path: PathBuf,
        /// The id in the file.
        found: String,
        /// The configured id.
        asked: String,
    },
    /// The seeds' responses show that this node must not join.
    #[error("this node cannot join through its seeds: {0}")]
    Refused(String),
    /// Another cluster lists a member at this node's address.
    #[error("this node would be a second cluster: {0}")]
    SecondCluster(String),
}

#[derive(Serialize, Deserialize)]
struct Stored {
    version: u32,
    /// A UUID, in its usual text form.
    cluster_id: String,
    node_id: u64,
    /// A UUID. Earlier builds wrote none.
    #[serde(default)]
    directory_id: Option<String>,
    #[serde(default)]
    role: Role,
    /// The log's first file is on disk. Earlier releases ignore this field.
    #[serde(default)]
    log_started: bool,
}

impl Identity {
    /// Reads the identity of `data_dir`. Returns None if it has none yet.
    ///
    /// # Errors
    /// If the directory belongs to another node or cluster, or cannot be read.
    pub fn read(
        disk: &Arc<dyn Disk>,
        data_dir: &Path,
        node_id: u64,
        cluster_id: Option<[u8; 16]>,
    ) -> Result<Option<Self>, IdentityError> {
        let path = data_dir.join(FILE);
        let io = |source| IdentityError::Io { path: path.clone(), source };
        disk.create_dir_all(data_dir).map_err(io)?;
        if !has(disk, data_dir, FILE)? {
            return Ok(None);
        }
        let (identity, is_complete) = Self::load(disk, data_dir, node_id, cluster_id)?;
        if !is_complete {
            identity.write(disk, data_dir, false).map_err(io)?;
        }
        Ok(Some(identity))
    }

    /// Reads and checks the file. Also returns whether it had a directory id; if not, one is drawn.
    pub(in crate::log) fn load(
        disk: &Arc<dyn Disk>,
        data_dir: &Path,
        node_id: u64,
        cluster_id: Option<[u8; 16]>,
    ) -> Result<(Self, bool), IdentityError> {
        let path = data_dir.join(FILE);
        let stored = read(disk, &path)?;
        if stored.node_id != node_id {
            return Err(IdentityError::OtherNode { path, found: stored.node_id, asked: node_id });
        }
        let parsed = |text: &str| match uuid::Uuid::parse_str(text) {
            Ok(id) => Ok(id.into_bytes()),
            Err(error) => Err(IdentityError::Damaged { path: path.clone(), what: error.to_string() }),
        };
        let (found, directory) = (parsed(&stored.cluster_id)?, stored.directory_id.as_deref().map(parsed).transpose()?);
        match cluster_id {
            Some(asked) if asked != found => {
                let (found, asked) = (stored.cluster_id, uuid::Uuid::from_bytes(asked).to_string());
                Err(IdentityError::OtherCluster { path, found, asked })
            }
            _ => {
                let drawn = directory.unwrap_or_else(draw);
                Ok((Self { cluster_id: found, node_id, directory: drawn, role: stored.role }, directory.is_some()))
            }
        }
    }

    /// Stores `identity` durably in `data_dir`.
    ///
    /// # Errors
    /// If it cannot be written.
    pub fn create(disk: &Arc<dyn Disk>, data_dir: &Path, identity: Self) -> Result<Self, IdentityError> {
        let io = |source| IdentityError::Io { path: data_dir.join(FILE), source };
        identity.write(disk, data_dir, false).map_err(io)?;
        Ok(identity)
    }

    /// Records durably that this directory has a log.
    pub(in crate::log) fn note_log_started(&self, disk: &Arc<dyn Disk>, data_dir: &Path) -> Result<(), IdentityError> {
        self.write(disk, data_dir, true).map_err(|source| IdentityError::Io { path: data_dir.join(FILE), source })
    }

    fn write(&self, disk: &Arc<dyn Disk>, data_dir: &Path, log_started: bool) -> std::io::Result<()> {
        let cluster_id = uuid::Uuid::from_bytes(self.cluster_id).to_string();
        let (node_id, role) = (self.node_id, self.role.clone());
        let directory_id = Some(uuid::Uuid::from_bytes(self.directory).to_string());
        let stored = Stored { version: VERSION, cluster_id, node_id, directory_id, role, log_started };
        let text = serde_json::to_vec_pretty(&stored).map_err(std::io::Error::other)?;
        replace(disk, data_dir, FILE, &text)
    }

    /// Returns the cluster id as Kafka clients see it: URL-safe Base64 without padding, like `Uuid.toString`.
    pub fn kafka_cluster_id(&self) -> String {
        const ALPHABET: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
        let mut out = String::with_capacity(22);
        for group in self.cluster_id.chunks(3) {
            let number =
                group.iter().fold(0u32, |number, byte| number << 8 | u32::from(*byte)) << (8 * (3 - group.len()));
            for digit in 0..=group.len() {
                out.push(char::from(ALPHABET[(number >> (18 - 6 * digit)) as usize & 63]));
            }
        }
        out
    }
}

/// Returns whether `node.json` says that the node has had a log, and fails if that log's files are gone.
pub(in crate::log) fn check_log(disk: &Arc<dyn Disk>, data_dir: &Path, log_dir: &Path) -> Result<bool, IdentityError> {
    let stored = read(disk, &data_dir.join(FILE))?;
    let io = |source| IdentityError::Io { path: log_dir.to_owned(), source };
    let names = match disk.list(log_dir) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Vec::new(),
        names => names.map_err(io)?,
    };
    if stored.log_started && !names.iter().any(|name| name.extension().is_some_and(|it| it == "wal")) {
        let what = format!(
            "node {id} has had a log, and its files are missing. Without them it could elect a leader that lacks \
             acknowledged writes. Put the files back, or replace the node: `katomic cluster remove {id}`, empty its \
             directory, start it and add it. A node without a cluster starts anew once its directory is empty",
            id = stored.node_id
        );
        return Err(IdentityError::Damaged { path: log_dir.to_owned(), what });
    }
    Ok(stored.log_started)
}

/// Generates an id for a new cluster or directory.
pub fn draw() -> [u8; 16] {
    uuid::Uuid::new_v4().into_bytes()
}

/// Returns the node id that `data_dir` belongs to, if it has one.
pub(in crate::log) fn stored_node_id(disk: &Arc<dyn Disk>, data_dir: &Path) -> Result<Option<u64>, IdentityError> {
    if has(disk, data_dir, FILE)? { Ok(Some(read(disk, &data_dir.join(FILE))?.node_id)) } else { Ok(None) }
}

/// Reads a small file beside `node.json`, if it exists.
pub(in crate::log) fn read_beside(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    name: &str,
) -> Result<Option<Vec<u8>>, IdentityError> {
    has(disk, dir, name)?.then(|| read_bytes(disk, &dir.join(name))).transpose()
}

/// Writes a small file beside `node.json`, atomically and durably.
pub(in crate::log) fn write_beside(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    name: &str,
    bytes: &[u8],
) -> Result<(), IdentityError> {
    replace(disk, dir, name, bytes).map_err(|source| IdentityError::Io { path: dir.join(name), source })
}

fn has(disk: &Arc<dyn Disk>, dir: &Path, name: &str) -> Result<bool, IdentityError> {
    match disk.list(dir) {
        Ok(names) => Ok(names.iter().any(|found| found.ends_with(name))),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(false),
        Err(source) => Err(IdentityError::Io { path: dir.to_owned(), source }),
    }
}

fn replace(disk: &Arc<dyn Disk>, dir: &Path, name: &str, bytes: &[u8]) -> std::io::Result<()> {
    let next = dir.join(format!("{name}.next"));
    let file = disk.open(&next, true)?;
    file.set_len(0)?;
    file.write_all_at(&[bytes], 0)?;
    file.sync_data()?;
    disk.rename(&next, &dir.join(name))?;
    disk.sync_dir(dir)
}

fn read_bytes(disk: &Arc<dyn Disk>, path: &Path) -> Result<Vec<u8>, IdentityError> {
    let io = |source| IdentityError::Io { path: path.to_owned(), source };
    let file = disk.open(path, false).map_err(io)?;
    let len = usize::try_from(file.len().map_err(io)?).unwrap_or(usize::MAX).min(FILE_BYTES_MAX);
    let mut bytes = vec![0; len];
    let read = file.read_at(&mut bytes, 0).map_err(io)?;
    bytes.truncate(read);
    Ok(bytes)
}

fn read(disk: &Arc<dyn Disk>, path: &Path) -> Result<Stored, IdentityError> {
    let text = read_bytes(disk, path)?;
    let damaged = |what: String| IdentityError::Damaged { path: path.to_owned(), what };
    let stored: Stored = serde_json::from_slice(&text).map_err(|error| damaged(error.to_string()))?;
    match stored.version {
        VERSION | VERSION_ALONE => Ok(stored),
        version => Err(damaged(format!("version {version}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cluster_ids_are_formatted_in_kafkas_base64() {
        let identity = |cluster_id| Identity { cluster_id, node_id: 0, directory: [0; 16], role: Role::Alone };
        let id = |cluster_id| identity(cluster_id).kafka_cluster_id();
        assert_eq!(id([0; 16]), "AAAAAAAAAAAAAAAAAAAAAA");
        assert_eq!(id([0xff; 16]), "_____________________w");
        let uuid = uuid::Uuid::parse_str("0123456789abcdef0123456789abcdef").unwrap();
        assert_eq!(id(uuid.into_bytes()), "ASNFZ4mrze8BI0VniavN7w");
    }

    #[test]
    fn a_data_directory_without_an_id_gets_a_permanent_one() {
        let disk: Arc<dyn Disk> = Arc::new(crate::disk::faulty::FaultyDisk::new(1));
        let (dir, cluster) = (Path::new("/data"), [7; 16]);
        disk.create_dir_all(dir).unwrap();
        let file = disk.open(&dir.join(FILE), true).unwrap();
        let old =
            format!(r#"{{"version":2,"cluster_id":"{}","node_id":3,"role":"alone"}}"#, uuid::Uuid::from_bytes(cluster));
        file.write_all_at(&[old.as_bytes()], 0).unwrap();
        let read = || Identity::read(&disk, dir, 3, None).unwrap().expect("it is somebody's");
        let first = read();
        assert_eq!((first.cluster_id, &first.role), (cluster, &Role::Alone));
        assert!(first.directory != [0; 16] && read() == first);
    }
}
