//! A store in a folder, local or on a shared mount.
//!
//! `object_store` writes an object to `<name>#<number>`, syncs it, renames it and syncs the directory. Its listings
//! hide those temporary files, so this file removes the ones that a crash has left. It also removes directories that
//! have become empty, because the crate's own cleanup would not stop at the store's folder.

use std::collections::HashMap;
use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path as FilePath, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::StreamExt;
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt, PutPayload};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;

use super::{READ_TIMEOUT, Runtime, TIMEOUT, check_size, last_names, path_below, relative, within, write_timeout};
use crate::store::mount::Mounted;
use crate::store::{Answer, Backend, Each};

/// Requests that use the file system at once. A system call cannot be cancelled, so on a mount that hangs this bounds
/// the threads and the memory.
const REQUESTS_MAX: usize = 32;
/// The age at which a temporary file has no writer any more, even by the clock of another machine.
const ABANDONED_AFTER: Duration = Duration::from_secs(6 * 3600);
/// How long a request that walks a whole folder may take.
const WALK_TIMEOUT: Duration = Duration::from_secs(600);

#[derive(Debug)]
pub(super) struct Folder {
    runtime: Arc<Runtime>,
    files: Arc<Files>,
    requests: Arc<Semaphore>,
}

#[derive(Debug)]
struct Files {
    store: LocalFileSystem,
    dir: PathBuf,
    /// `dir`, as `store` names it.
    root: Path,
    /// When each top folder that this process writes to was last searched for temporary files.
    swept: Mutex<HashMap<String, Instant>>,
}

impl Folder {
    pub fn open(dir: &FilePath) -> Result<Self, String> {
        if dir.ancestors().find_map(|path| fs::metadata(path).ok()).is_some_and(|found| !found.is_dir()) {
            return Err("it is not a folder".to_owned());
        }
        let root = Path::from_absolute_path(dir).map_err(|error| error.to_string())?;
        let store = LocalFileSystem::new().with_fsync(true);
        let files = Arc::new(Files { store, dir: dir.to_owned(), root, swept: Mutex::default() });
        Ok(Self { runtime: Runtime::start()?, files, requests: Arc::new(Semaphore::new(REQUESTS_MAX)) })
    }

    /// Runs a request. Once it has started it runs to its end, even if nobody waits for it any more.
    fn run<T: Send + 'static, F: Future<Output = io::Result<T>> + Send + 'static>(
        &self,
        timeout: Duration,
        key: &str,
        request: impl FnOnce(Arc<Files>, String) -> F,
    ) -> Answer<T> {
        let (requests, request) = (self.requests.clone(), request(self.files.clone(), key.to_owned()));
        let run = async move {
            let permit = requests.acquire_owned().await;
            let holding_permit = async move {
                let _permit = permit;
                request.await
            };
            tokio::spawn(holding_permit).await?
        };
        self.runtime.run(async move { within(timeout, run).await? })
    }
}

impl Backend for Folder {
    fn put(&self, key: &str, parts: [Bytes; 2]) -> Answer<()> {
        let payload = PutPayload::from_iter(parts);
        self.run(write_timeout(payload.content_length()), key, |files, key| async move {
            let path = path_below(&files.root, &key)?;
            // A deletion can remove a directory that this write has just created. A second try creates it again.
            let mut tries = 1;
            while let Err(error) = files.store.put(&path, payload.clone()).await {
                if tries == 3 {
                    return Err(explain(error));
                }
                tries += 1;
            }
            files.sweep_if_due(&key);
            Ok(())
        })
    }

    fn get(&self, key: &str, bytes_max: u64) -> Answer<Bytes> {
        self.run(READ_TIMEOUT, key, |files, key| async move {
            let object = files.store.get(&path_below(&files.root, &key)?).await.map_err(explain)?;
            check_size(&object, bytes_max)?;
            object.bytes().await.map_err(explain)
        })
    }

    fn list(&self, folder: &str, each: Each) -> Answer<()> {
        self.run(WALK_TIMEOUT, folder, |files, folder| async move {
            let mut listing = files.store.list(Some(&path_below(&files.root, &folder)?));
            while let Some(object) = within(TIMEOUT, listing.next()).await? {
                relative(&files.root, &object.map_err(explain)?).into_iter().for_each(&*each);
            }
            Ok(())
        })
    }

    fn folders(&self, folder: &str) -> Answer<Vec<String>> {
        self.run(TIMEOUT, folder, |files, folder| async move {
            let listing = files.store.list_with_delimiter(Some(&path_below(&files.root, &folder)?)).await;
            Ok(last_names(&listing.map_err(explain)?.common_prefixes))
        })
    }

    fn delete(&self, key: &str) -> Answer<()> {
        self.run(TIMEOUT, key, |files, key| async move {
            spawn_blocking(move || files.remove(&files.dir.join(key), |path| fs::remove_file(path))).await?
        })
    }

    fn delete_folder(&self, folder: &str) -> Answer<()> {
        self.run(WALK_TIMEOUT, folder, |files, folder| async move {
            spawn_blocking(move || files.remove(&files.dir.join(folder), |path| fs::remove_dir_all(path))).await?
        })
    }

    fn mounted(&self, marker: &str) -> Option<Answer<Mounted>> {
        Some(
            self.run(READ_TIMEOUT, marker, |files, marker| async {
                spawn_blocking(move || files.mounted(&marker)).await?
            }),
        )
    }
}

impl Files {
    fn mounted(&self, marker: &str) -> io::Result<Mounted> {
        let id = || fs::metadata(&self.dir).ok().map(|found| (found.dev(), found.ino()));
        // A mount in between must not give the store's marker to the mount point.
        let (before, has_marker, after) = (id(), fs::exists(self.dir.join(marker))?, id());
        Ok(Mounted { id: after, has_marker: has_marker && before == after })
    }

    /// Removes a file or directory, and the directories that this leaves empty.
    fn remove(&self, path: &FilePath, remove: fn(&FilePath) -> io::Result<()>) -> io::Result<()> {
        // As in S3, a folder is not an object and an object is not a folder.
        let missing = [ErrorKind::NotFound, ErrorKind::NotADirectory, ErrorKind::IsADirectory];
        remove(path).or_else(|error| if missing.contains(&error.kind()) { Ok(()) } else { Err(error) })?;
        for parent in path.ancestors().skip(1).take_while(|parent| *parent != self.dir) {
            if fs::remove_dir(parent).is_err_and(|error| error.kind() != ErrorKind::NotFound) {
                break;
            }
        }
        Ok(())
    }

    /// Starts a search for abandoned temporary files, only in the top folder of a key that was written: other folders
    /// belong to other clusters, or are not Katomic's.
    fn sweep_if_due(self: Arc<Self>, key: &str) {
        let Some((top, _)) = key.split_once('/') else { return };
        let mut swept = self.swept.lock();
        if swept.get(top).is_none_or(|last| last.elapsed() > ABANDONED_AFTER) {
            swept.insert(top.to_owned(), Instant::now());
            let (files, dir) = (self.clone(), self.dir.join(top));
            spawn_blocking(move || files.sweep(&dir));
        }
    }

    fn sweep(&self, dir: &FilePath) {
        for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
            let path = entry.path();
            if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                self.sweep(&path);
            } else if is_abandoned(&entry)
                && let Err(error) = self.remove(&path, |path| fs::remove_file(path))
            {
                tracing::warn!(?path, %error, "cannot remove a temporary file of the store");
            }
        }
    }
}

fn is_abandoned(entry: &fs::DirEntry) -> bool {
    let name = entry.file_name();
    let number = name.to_str().and_then(|name| name.split_once('#')).map(|(_, number)| number);
    let age = || entry.metadata().ok()?.modified().ok()?.elapsed().ok();
    number.is_some_and(|number| number.parse::<u64>().is_ok()) && age().is_some_and(|age| age > ABANDONED_AFTER)
}

fn explain(error: object_store::Error) -> io::Error {
    match error {
        object_store::Error::NotFound { source, .. } => io::Error::new(ErrorKind::NotFound, source),
        object_store::Error::Generic { source, .. } => io::Error::other(source),
        error => io::Error::other(error),
    }
}
