//! The folder and the buckets of the clouds, through the `object_store` crate.
//!
//! Their requests run on a runtime of their own, so that signing, TLS and a slow store take no time from the threads
//! that serve clients, and connections outlive the runtime of any one caller.

pub(super) mod bucket;
mod folder;
mod location;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use object_store::path::Path;
use object_store::{GetResult, ObjectMeta};

use super::{Answer, Backend, Object, StoreOptions, Task};
use location::Location;

/// How long a read may go without a sign of progress.
const READ_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a write, a deletion or one page of a listing may take. A write gets more time for its bytes.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The slowest rate at which one write is still waited for.
const WRITE_BYTES_PER_SECOND_MIN: u64 = 128 << 10;

/// Returns the backend that `options` name, and the URL of its root.
pub(super) fn open(options: &StoreOptions) -> Result<(Arc<dyn Backend>, String), String> {
    let location = Location::parse(&options.url)?;
    let url = location.to_string();
    let backend: Result<Arc<dyn Backend>, String> = match location {
        Location::Folder(dir) => folder::Folder::open(&dir).map(|folder| Arc::new(folder) as _),
        Location::Bucket { cloud, name, prefix } => {
            bucket::Remote::open(cloud, &name, &prefix, options).map(|remote| Arc::new(remote) as _)
        }
    };
    Ok((backend.map_err(|error| format!("cannot open {url}: {error}"))?, url))
}

/// The runtime of one backend. It may be dropped anywhere, also in a task.
#[derive(Debug)]
struct Runtime(Option<tokio::runtime::Runtime>);

impl Runtime {
    fn start() -> Result<Arc<Self>, String> {
        let mut builder = tokio::runtime::Builder::new_multi_thread();
        let runtime = builder.worker_threads(2).thread_name("store").enable_all().build();
        Ok(Arc::new(Self(Some(runtime.map_err(|error| format!("cannot start its threads: {error}"))?))))
    }

    /// Runs a request until it ends or its answer is dropped.
    fn run<T: Send + 'static>(
        self: &Arc<Self>,
        request: impl Future<Output = io::Result<T>> + Send + 'static,
    ) -> Answer<T> {
        let runtime = self.clone();
        async move {
            let mut task = Task(runtime.0.as_ref().expect("it is not being dropped").spawn(request));
            (&mut task.0).await.map_err(io::Error::other)?
        }
        .boxed()
    }
}

impl Drop for Runtime {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

async fn within<T>(limit: Duration, request: impl Future<Output = T>) -> io::Result<T> {
    let timed_out = |_| io::Error::new(io::ErrorKind::TimedOut, format!("no answer within {} s", limit.as_secs()));
    tokio::time::timeout(limit, request).await.map_err(timed_out)
}

fn write_timeout(bytes: usize) -> Duration {
    TIMEOUT + Duration::from_secs(bytes as u64 / WRITE_BYTES_PER_SECOND_MIN)
}

/// Returns the path of a key below `root`. Unlike `Path::from`, this escapes nothing.
fn path_below(root: &Path, key: &str) -> io::Result<Path> {
    Path::parse(super::join(root.as_ref(), key)).map_err(io::Error::other)
}

/// Refuses an object that is too large, before its content is read.
fn check_size(object: &GetResult, bytes_max: u64) -> io::Result<()> {
    if object.meta.size > bytes_max {
        let message = format!("it has {} bytes, more than any such object", object.meta.size);
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, message));
    }
    Ok(())
}

/// Returns an entry of a listing with its key relative to `root`.
fn relative(root: &Path, object: &ObjectMeta) -> Option<Object> {
    let key = object.location.as_ref().strip_prefix(root.as_ref())?;
    Some(Object { key: key.trim_start_matches('/').to_owned(), len: object.size })
}

fn last_names(folders: &[Path]) -> Vec<String> {
    folders.iter().filter_map(Path::filename).map(str::to_owned).collect()
}
