//! The object store of backups and tiered storage: a folder, S3, Google Cloud Storage or Azure Blob Storage.
//!
//! [`Store`] puts, gets, lists and deletes whole objects. Each object ends in a CRC-32C of its content and its key, so
//! a damaged or misplaced object is an error and never data. A *bundle* is a long byte string that is stored as
//! numbered blocks (`bundle.rs`). [`Cache`] serves ranges of bundles as files.
//!
//! This module does not know what the objects mean. Its callers choose the keys, and never reuse one for other content.
//!
//! Begin reading at `Store::put` and `Store::get`.

#[cfg(not(feature = "simulation"))]
mod backends;
mod bundle;
mod cache;
#[cfg(any(test, feature = "simulation"))]
pub mod faulty;
mod mount;
mod options;
mod retrying;
#[cfg(test)]
#[cfg(not(feature = "simulation"))]
mod tests;

use std::fmt::Debug;
use std::io::{self, ErrorKind};
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use metrics::{Unit, counter, describe_counter, describe_gauge, describe_histogram, histogram};
use parking_lot::Mutex;
use tokio::task::JoinHandle;
use tokio::time::Instant;

pub(crate) use bundle::Tally;
pub use bundle::{BLOCK_BYTES, BundleReader, BundleWriter};
pub use cache::Cache;
pub(crate) use mount::{FolderId, Mount};
pub use options::{Cloud, Credentials, StoreOptions, UrlStyle};

/// The largest content of one object. An object is read into memory whole; what can be larger must be a bundle.
pub const OBJECT_BYTES_MAX: u64 = 256 << 20;

const CHECKSUM_BYTES: usize = 4;
/// Objects that are deleted at once.
const DELETES_MAX: usize = 16;

/// Why a request failed. Each message names the object's full URL.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    /// The store answered that it has no such object.
    #[error("{0}")]
    NotFound(String),
    /// The object is not what was written.
    #[error("{0}")]
    Damaged(String),
    /// Any other failure. A write may have happened nevertheless.
    #[error("{0}")]
    Failed(String),
}

/// An entry of a listing.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Object {
    /// The key, relative to the handle that listed it.
    pub key: String,
    /// The bytes of the content.
    pub len: u64,
}

/// The answer of a backend. A missing object is `NotFound`, and one that is too large is `FileTooLarge`. A
/// server that asks for a later try is `ResourceBusy`, and one that refuses the request is `PermissionDenied`.
type Answer<T> = BoxFuture<'static, io::Result<T>>;

/// Receives the objects of a listing.
type Each = Arc<dyn Fn(Object) + Send + Sync>;

/// Where the objects are. Keys are relative to the store's URL, and sizes include the checksum.
trait Backend: Send + Sync + Debug {
    /// Stores the concatenation of `parts`, atomically and durably.
    fn put(&self, key: &str, parts: [Bytes; 2]) -> Answer<()>;
    fn get(&self, key: &str, bytes_max: u64) -> Answer<Bytes>;
    /// Passes on all objects below a folder, in any order and perhaps twice.
    fn list(&self, folder: &str, each: Each) -> Answer<()>;
    /// Returns the names of the folders directly below a folder, in any order and perhaps twice.
    fn folders(&self, folder: &str) -> Answer<Vec<String>>;
    /// Succeeds for a missing object too.
    fn delete(&self, key: &str) -> Answer<()>;
    fn delete_folder(&self, folder: &str) -> Answer<()>;
    /// Looks at what is mounted at the store's path, and for the folder `marker` in it. None if there is no such path.
    fn mounted(&self, _marker: &str) -> Option<Answer<mount::Mounted>> {
        None
    }
}

/// A handle to the objects below one prefix. Clones are cheap.
///
/// Its futures run on any tokio runtime and may be dropped. A write that was dropped may still happen.
#[derive(Clone, Debug)]
pub struct Store {
    backend: Arc<dyn Backend>,
    /// The URL of the backend's root.
    root: Arc<str>,
    /// Empty, or a key without a slash at either end.
    prefix: Arc<str>,
}

impl Store {
    /// Opens `file:///dir`, a plain path or the URL of a bucket. Sends no request and creates nothing.
    ///
    /// # Errors
    /// If an option is invalid, or a bucket has no credentials.
    #[cfg(not(feature = "simulation"))]
    pub fn open(options: &StoreOptions) -> Result<Self, StoreError> {
        let (backend, root) = backends::open(options).map_err(StoreError::Failed)?;
        Ok(Self { backend, root: root.into(), prefix: "".into() })
    }

    /// Returns a handle to the objects in `folder`.
    ///
    /// Checksums cover the key relative to the handle. So an object must be read at the depth at which it was written,
    /// and stays valid if that whole folder is copied elsewhere.
    pub fn below(&self, folder: &str) -> Self {
        Self { prefix: join(&self.prefix, folder).into(), ..self.clone() }
    }

    /// Returns the URL of this handle. It holds no secret.
    pub fn url(&self) -> String {
        self.url_of("")
    }

    fn url_of(&self, key: &str) -> String {
        let key = join(&self.prefix, key);
        if key.is_empty() { self.root.to_string() } else { format!("{}/{}", self.root, key.escape_debug()) }
    }

    /// Writes an object, atomically and durably.
    ///
    /// # Errors
    /// If the store fails, or the content is longer than [`OBJECT_BYTES_MAX`].
    pub async fn put(&self, key: &str, content: Bytes) -> Result<(), StoreError> {
        let len = content.len() as u64;
        if len > OBJECT_BYTES_MAX {
            let url = self.url_of(key);
            return Err(StoreError::Failed(format!("cannot put {url}: {len} bytes, at most {OBJECT_BYTES_MAX}")));
        }
        let checksum = Bytes::copy_from_slice(&checksum(&content, key));
        self.request("put", key, |key| self.backend.put(key, [content, checksum])).await?;
        counter!("katomic_store_bytes_total", "operation" => "put").increment(len);
        Ok(())
    }

    /// Reads an object and verifies its checksum. Gives up when the store has sent nothing for ten seconds.
    ///
    /// # Errors
    /// If the object is missing or damaged, or the store fails.
    pub async fn get(&self, key: &str) -> Result<Bytes, StoreError> {
        self.get_at_most(key, OBJECT_BYTES_MAX).await
    }

    async fn get_at_most(&self, key: &str, bytes_max: u64) -> Result<Bytes, StoreError> {
        let get = |full_key: &str| {
            let stored = self.backend.get(full_key, bytes_max + CHECKSUM_BYTES as u64);
            async move {
                let stored = stored.await?;
                match stored.split_last_chunk() {
                    Some((content, found)) if *found == checksum(content, key) => Ok(stored.slice(..content.len())),
                    _ => Err(io::Error::new(ErrorKind::InvalidData, "its checksum is wrong")),
                }
            }
        };
        let content = self.request("get", key, get).await?;
        counter!("katomic_store_bytes_total", "operation" => "get").increment(content.len() as u64);
        Ok(content)
    }

    /// Returns all objects below `folder`, at any depth, sorted by key.
    ///
    /// # Errors
    /// If the store fails. A missing folder is empty.
    pub async fn list(&self, folder: &str) -> Result<Vec<Object>, StoreError> {
        let mut objects = self.fold(folder, Vec::new(), Vec::push).await?;
        objects.sort();
        objects.dedup();
        Ok(objects)
    }

    /// Adds each object below `folder` to `sum`, in any order and perhaps twice. The listing is not kept in memory.
    pub(crate) async fn fold<T: Send + 'static>(
        &self,
        folder: &str,
        sum: T,
        add: fn(&mut T, Object),
    ) -> Result<T, StoreError> {
        let sum = Arc::new(Mutex::new(Some(sum)));
        let (prefix, shared) = (self.prefix.clone(), sum.clone());
        let each = move |Object { key, len }| {
            if let Some((sum, key)) = shared.lock().as_mut().zip(key.strip_prefix(&*prefix)) {
                let key = key.trim_start_matches('/').to_owned();
                add(sum, Object { key, len: len.saturating_sub(CHECKSUM_BYTES as u64) });
            }
        };
        self.request("list", folder, |folder| self.backend.list(folder, Arc::new(each))).await?;
        Ok(sum.lock().take().expect("it is taken only here"))
    }

    /// Returns whether a small object exists. Unlike with [`Store::get`], a missing one does not count as an error.
    pub(crate) async fn has(&self, key: &str) -> Result<bool, StoreError> {
        let exists = |key: &str| {
            self.backend.get(key, BLOCK_BYTES).map(|answer| match answer {
                Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
                answer => answer.map(|_| true),
            })
        };
        self.request("get", key, exists).await
    }

    /// Returns the sorted names of the folders directly below `folder`. The root is `""`. Some servers still name a
    /// folder for a while after its last object was deleted.
    ///
    /// # Errors
    /// If the store fails. A missing folder is empty.
    pub async fn folders(&self, folder: &str) -> Result<Vec<String>, StoreError> {
        let mut names = self.request("list", folder, |folder| self.backend.folders(folder)).await?;
        names.sort();
        names.dedup();
        Ok(names)
    }

    /// Deletes an object, if it exists.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn delete(&self, key: &str) -> Result<(), StoreError> {
        self.request("delete", key, |key| self.backend.delete(key)).await
    }

    /// Deletes all objects below `folder`, in no particular order.
    ///
    /// # Errors
    /// If the store fails, or `folder` is the root of the store's URL, which may hold other people's files.
    pub async fn delete_folder(&self, folder: &str) -> Result<(), StoreError> {
        self.request("delete", folder, |folder| self.backend.delete_folder(folder)).await
    }

    /// Sends one request for the full form of `key`, and measures it.
    async fn request<T, F: Future<Output = io::Result<T>>>(
        &self,
        operation: &'static str,
        key: &str,
        send: impl FnOnce(&str) -> F,
    ) -> Result<T, StoreError> {
        let (full_key, started) = (join(&self.prefix, key), Instant::now());
        let is_valid = if full_key.is_empty() { operation == "list" } else { is_valid_key(&full_key) };
        let answer = if is_valid { send(&full_key).await } else { Err(io::Error::other("not a valid key")) };
        let answer = answer.map_err(|error| {
            let url = self.url_of(key);
            match (operation, error.kind()) {
                ("get", ErrorKind::NotFound) => StoreError::NotFound(format!("{url} does not exist")),
                ("get", ErrorKind::InvalidData | ErrorKind::FileTooLarge) => {
                    StoreError::Damaged(format!("{url} is damaged: {error}"))
                }
                _ => StoreError::Failed(format!("cannot {operation} {url}: {error}")),
            }
        });
        let result = if answer.is_ok() { "ok" } else { "error" };
        counter!("katomic_store_requests_total", "operation" => operation, "result" => result).increment(1);
        histogram!("katomic_store_request_seconds", "operation" => operation).record(started.elapsed());
        answer
    }
}

/// Deletes several objects at once, and returns the first error.
///
/// It goes on after a failure, because a hold can be on single objects. It gives up after [`DELETES_MAX`] failures,
/// because a lock is on all of them.
pub(crate) async fn delete_each<K, E, F: Future<Output = Result<(), E>>>(
    keys: Vec<K>,
    delete: impl Fn(K) -> F,
) -> Result<(), E> {
    let (mut keys, mut sent, mut errors) = (keys.into_iter(), FuturesUnordered::new(), Vec::new());
    loop {
        let room = DELETES_MAX - sent.len() - errors.len();
        sent.extend(keys.by_ref().take(room).map(&delete));
        let Some(answer) = sent.next().await else { return errors.into_iter().next().map_or(Ok(()), Err) };
        errors.extend(answer.err());
    }
}

/// Joins two keys, of which either may be empty.
fn join(folder: &str, key: &str) -> String {
    format!("{folder}/{}", key.trim_matches('/')).trim_matches('/').to_owned()
}

/// Returns whether a key names the same object in every backend, and cannot leave a folder.
fn is_valid_key(key: &str) -> bool {
    !key.contains(char::is_control) && key.split('/').all(|name| !matches!(name, "" | "." | ".."))
}

fn checksum(content: &[u8], key: &str) -> [u8; CHECKSUM_BYTES] {
    let mut digest = crc_fast::Digest::new(crc_fast::CrcAlgorithm::Crc32Iscsi);
    digest.update(content);
    digest.update(key.as_bytes());
    (digest.finalize() as u32).to_be_bytes()
}

/// A task that ends when its handle is dropped.
#[derive(Debug)]
struct Task<T>(JoinHandle<T>);

impl<T> Drop for Task<T> {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Exports the counters at zero, so that an alert sees their first increase.
fn register_counters() {
    for operation in ["put", "get", "list", "delete"] {
        for result in ["ok", "error"] {
            counter!("katomic_store_requests_total", "operation" => operation, "result" => result).increment(0);
        }
    }
    for operation in ["put", "get"] {
        counter!("katomic_store_bytes_total", "operation" => operation).increment(0);
    }
    counter!("katomic_store_cache_hits_total").increment(0);
    counter!("katomic_store_cache_misses_total").increment(0);
}

/// Registers the help texts of this module's metrics.
pub(crate) fn describe_metrics() {
    describe_counter!("katomic_store_requests_total", "Requests to the object store, by operation and result");
    describe_histogram!("katomic_store_request_seconds", Unit::Seconds, "Object store request time, with retries");
    describe_counter!("katomic_store_bytes_total", Unit::Bytes, "Bytes written to and read from the object store");
    describe_gauge!("katomic_store_cache_bytes", Unit::Bytes, "Bytes of object store blocks cached on local disk");
    describe_counter!("katomic_store_cache_hits_total", "Reads of an object store block served from the local cache");
    describe_counter!("katomic_store_cache_misses_total", "Reads of an object store block that waited for a download");
}
