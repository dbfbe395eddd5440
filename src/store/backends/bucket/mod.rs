//! A store in a bucket of S3 or Google Cloud Storage, or in a container of Azure Blob Storage.
//!
//! It only puts, gets, lists and deletes single objects. All of that is idempotent, because a key never gets other
//! content. So a request that stalls is simply sent again, and the first answer counts. A locked bucket
//! refuses the repeated write, which has succeeded if the key has its content.

mod azure;
mod errors;
mod google;
mod http;
pub(in crate::store) mod s3;
mod tokens;
mod uplink;

use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use object_store::client::HttpConnector;
use object_store::list::{PaginatedListOptions, PaginatedListStore};
use object_store::path::Path;
use object_store::{GetResult, ListResult, ObjectStore, ObjectStoreExt, PutPayload};

use self::errors::{explain, is_final, status};
use self::http::{Connector, Variables};
use self::tokens::TokenServer;
use super::{READ_TIMEOUT, Runtime, TIMEOUT, check_size, last_names, path_below, relative, within, write_timeout};
use crate::store::{Answer, Backend, Cloud, Each, Object, StoreOptions, delete_each, join};
use uplink::Uplink;

/// The time without an answer after which a request is sent again. A write gets more, for its bytes.
const STALL: Duration = Duration::from_secs(1);
/// When the copies of a request are sent, in multiples of that time.
const COPIES_AFTER_STALLS: [u32; 3] = [0, 1, 4];
/// The entries in a page of Azure's listings. It is the default of the other clouds, which the time limits suit.
const PAGE_ENTRIES: usize = 1_000;

#[derive(Debug)]
pub(in crate::store) struct Remote {
    runtime: Arc<Runtime>,
    uplink: Arc<Uplink>,
    bucket: Bucket,
}

#[derive(Clone)]
struct Bucket {
    client: Client,
    root: Path,
}

/// The client of one bucket.
#[derive(Clone)]
pub(in crate::store) struct Client {
    objects: Arc<dyn ObjectStore>,
    pages: Arc<dyn PaginatedListStore>,
    dialect: Dialect,
    tokens: TokenServer,
}

/// How a server's listings continue, and how it deletes.
#[derive(Clone)]
enum Dialect {
    S3,
    Google,
    Azure(Arc<azure::Container>),
}

impl Client {
    /// Sends no request. With `connector`, tests replace the HTTP client.
    pub fn open<C: HttpConnector>(
        cloud: Cloud,
        bucket: &str,
        options: &StoreOptions,
        variables: Variables<'_>,
        connector: impl FnOnce(Connector) -> C,
    ) -> Result<Self, String> {
        let variables = &|name: &str| variables(name).filter(|value| !value.trim().is_empty());
        match cloud {
            Cloud::S3 if !google::is_named_by(options) => s3::client(bucket, options, variables, connector),
            Cloud::S3 | Cloud::Google => google::client(bucket, options, variables, connector),
            Cloud::Azure => azure::client(bucket, options, variables, connector),
        }
    }

    fn new<S: ObjectStore + PaginatedListStore>(store: S, dialect: Dialect, tokens: TokenServer) -> Self {
        let store: Arc<S> = Arc::new(store);
        Self { objects: store.clone(), pages: store, dialect, tokens }
    }
}

impl std::fmt::Debug for Bucket {
    /// Leaves out the client, which holds credentials.
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{}/{}", self.client.objects, self.root)
    }
}

impl Remote {
    pub fn open(cloud: Cloud, bucket: &str, prefix: &str, options: &StoreOptions) -> Result<Self, String> {
        let variables = |name: &str| std::env::var(name).ok();
        Self::new(Client::open(cloud, bucket, options, &variables, std::convert::identity)?, prefix)
    }

    pub fn new(client: Client, prefix: &str) -> Result<Self, String> {
        let root = Path::parse(prefix).map_err(|error| error.to_string())?;
        Ok(Self { runtime: Runtime::start()?, uplink: Arc::default(), bucket: Bucket { client, root } })
    }

    fn run<T: Send + 'static, F: Future<Output = io::Result<T>> + Send + 'static>(
        &self,
        key: &str,
        request: impl FnOnce(Bucket, Path) -> F,
    ) -> Answer<T> {
        let request = path_below(&self.bucket.root, key).map(|path| request(self.bucket.clone(), path));
        let tokens = self.bucket.client.tokens.clone();
        self.runtime.run(async move { request?.await.map_err(|error| tokens.explain_timeout(error)) })
    }
}

impl Backend for Remote {
    fn put(&self, key: &str, parts: [Bytes; 2]) -> Answer<()> {
        let payload = PutPayload::from_iter(parts);
        let uplink = self.uplink.clone();
        self.run(key, |bucket, path| async move {
            let write = uplink.begin(payload.content_length());
            let limits = || (STALL + write.expected(), write_timeout(write.shared_bytes()));
            first_answer(limits, || bucket.send_put(&path, &payload)).await?;
            write.finish();
            Ok(())
        })
    }

    fn get(&self, key: &str, bytes_max: u64) -> Answer<Bytes> {
        self.run(key, |bucket, path| async move {
            let object = bucket.get(&path).await?;
            check_size(&object, bytes_max)?;
            let mut content = Vec::with_capacity(object.meta.size as usize);
            let mut body = object.into_stream();
            while let Some(chunk) = within(READ_TIMEOUT, body.next()).await? {
                let chunk = chunk.map_err(|error| explain(&error))?;
                if (content.len() + chunk.len()) as u64 > bytes_max {
                    return Err(io::Error::other("the server sent more than it announced"));
                }
                content.extend_from_slice(&chunk);
            }
            Ok(content.into())
        })
    }

    fn list(&self, folder: &str, each: Each) -> Answer<()> {
        self.run(folder, |bucket, path| async move { bucket.list(&path, &*each).await })
    }

    fn folders(&self, folder: &str) -> Answer<Vec<String>> {
        self.run(folder, |bucket, path| async move {
            let mut names = Vec::new();
            bucket.read_pages(&path, Some("/"), |page| names.extend(last_names(&page.common_prefixes))).await?;
            Ok(names)
        })
    }

    fn delete(&self, key: &str) -> Answer<()> {
        self.run(key, |bucket, path| async move {
            bucket.clone().delete(path.clone()).await?;
            bucket.remove_directories(parent(path.as_ref())).await;
            Ok(())
        })
    }

    fn delete_folder(&self, folder: &str) -> Answer<()> {
        self.run(folder, |bucket, path| async move {
            let mut objects = Vec::new();
            bucket.list(&path, |object| objects.push(object)).await?;
            let mut directories: Vec<String> = objects.iter().map(|object| parent(&object.key).to_owned()).collect();
            directories.dedup();
            let paths: io::Result<Vec<Path>> = objects.iter().map(|it| path_below(&bucket.root, &it.key)).collect();
            delete_each(paths?, |path| bucket.clone().delete(path)).await?;
            // An interrupted deletion may have left the directory. Unlike an object of that name, it cannot be read.
            if directories.is_empty() && bucket.is_azure() && bucket.lacks(&path).await {
                bucket.remove_directories(path.as_ref()).await;
            }
            for directory in directories {
                bucket.remove_directories(&join(bucket.root.as_ref(), &directory)).await;
            }
            Ok(())
        })
    }
}

/// Returns the folder of a key, which is empty at the top.
fn parent(key: &str) -> &str {
    key.rsplit_once('/').map_or("", |(folder, _)| folder)
}

impl Bucket {
    fn is_azure(&self) -> bool {
        matches!(self.client.dialect, Dialect::Azure(_))
    }

    async fn get(&self, path: &Path) -> io::Result<GetResult> {
        first_answer(|| (STALL, READ_TIMEOUT), || self.send_get(path)).await
    }

    /// Each copy of a write checks its own refusal, because the copy that was stored may never be answered.
    async fn send_put(&self, path: &Path, payload: &PutPayload) -> object_store::Result<()> {
        let refusal = match self.client.objects.put_opts(path, payload.clone(), Default::default()).await {
            Err(error) if matches!(status(&error), Some(400..500)) => error,
            answer => return answer.map(drop),
        };
        match self.holds(path, payload).await {
            Ok(true) => Ok(()),
            Err(error) if !is_final(&error) => Err(error),
            Ok(false) | Err(_) => Err(refusal),
        }
    }

    async fn holds(&self, path: &Path, payload: &PutPayload) -> object_store::Result<bool> {
        let object = self.client.objects.get_opts(path, Default::default()).await?;
        Ok(object.meta.size == payload.content_length() as u64 && object.bytes().await? == Bytes::from(payload.clone()))
    }

    /// If the right to list is limited to a prefix, a server may answer 403 for a missing key. A listing decides.
    async fn send_get(&self, path: &Path) -> object_store::Result<GetResult> {
        let refusal = match self.client.objects.get_opts(path, Default::default()).await {
            Err(error) if status(&error) == Some(403) => error,
            answer => return answer,
        };
        match self.is_unlisted(path).await {
            Ok(true) => Err(object_store::Error::NotFound { path: path.to_string(), source: refusal.into() }),
            Err(error) if !is_final(&error) => Err(error),
            Ok(false) | Err(_) => Err(refusal),
        }
    }

    async fn is_unlisted(&self, path: &Path) -> object_store::Result<bool> {
        // The crate's client of Azure leaves out a blob whose name is the whole prefix.
        let mut prefix = path.to_string();
        prefix.pop();
        let page = self.client.pages.list_paginated(Some(prefix.as_str()), Default::default()).await?;
        let is_whole = page.page_token.is_none_or(|token| token.is_empty());
        Ok(is_whole && page.result.objects.iter().all(|object| object.location != *path))
    }

    async fn lacks(&self, path: &Path) -> bool {
        self.get(path).await.is_err_and(|error| error.kind() == ErrorKind::NotFound)
    }

    async fn list(&self, folder: &Path, mut each: impl FnMut(Object)) -> io::Result<()> {
        let take = |page: ListResult| {
            // Consoles create an empty object for a folder, whose key the crate shows without its last slash.
            let objects = page.objects.iter().filter(|object| object.location != *folder);
            objects.filter_map(|object| relative(&self.root, object)).for_each(&mut each);
        };
        self.read_pages(folder, None, take).await
    }

    /// Passes on each page of a listing.
    async fn read_pages(
        &self,
        folder: &Path,
        delimiter: Option<&'static str>,
        mut take: impl FnMut(ListResult),
    ) -> io::Result<()> {
        let prefix = (!folder.as_ref().is_empty()).then(|| format!("{folder}/"));
        let max_keys = self.is_azure().then_some(PAGE_ENTRIES);
        let resumes_by_key = delimiter.is_none() && matches!(self.client.dialect, Dialect::S3);
        let mut options = PaginatedListOptions { delimiter: delimiter.map(Into::into), max_keys, ..Default::default() };
        loop {
            let send = || self.client.pages.list_paginated(prefix.as_deref(), options.clone());
            let page = first_answer(|| (STALL * 3, TIMEOUT), send).await?;
            let last = page.result.objects.last().map(|object| object.location.to_string());
            take(page.result);
            let Some(token) = page.page_token.filter(|token| !token.is_empty()) else { return Ok(()) };
            // SeaweedFS 4.09 gives a wrong token for a page that ends in a subfolder, and the listing would end there
            // without an error. So the next page starts after the last key where there is one.
            if resumes_by_key && last.is_some() && last != options.offset {
                (options.offset, options.page_token) = (last, None);
            } else if options.page_token.replace(token.clone()) == Some(token) {
                return Err(io::Error::other("the server repeats a page of the listing"));
            }
        }
    }

    async fn delete(self, path: Path) -> io::Result<()> {
        match first_answer(|| (STALL, TIMEOUT), || self.send_delete(&path)).await {
            // AWS answers 204 for a missing object, and some other servers 404.
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            answer => answer,
        }
    }

    fn send_delete<'a>(&'a self, path: &'a Path) -> BoxFuture<'a, object_store::Result<()>> {
        match &self.client.dialect {
            Dialect::Azure(container) => container.delete(path).boxed(),
            Dialect::S3 | Dialect::Google => self.client.objects.delete(path).boxed(),
        }
    }

    /// Removes a directory of Azure's hierarchical namespace if it is empty, and then its parents below the root.
    ///
    /// They outlast their blobs, and would lengthen every listing. The server refuses to delete one that has entries,
    /// and a flat namespace has none, so the first error ends this. No key is both an object and a folder.
    async fn remove_directories(&self, mut directory: &str) {
        while self.is_azure() && directory.len() > self.root.as_ref().len() {
            let Ok(path) = Path::parse(directory) else { return };
            if first_answer(|| (STALL, TIMEOUT), || self.send_delete(&path)).await.is_err() {
                return;
            }
            directory = parent(directory);
        }
    }
}

/// Sends a request, and again while it stalls. Earlier copies go on, and it fails only when none is left. `limits`
/// returns the time after which it has stalled, and that after which it fails. They may grow meanwhile.
async fn first_answer<T, F: Future<Output = object_store::Result<T>>>(
    limits: impl Fn() -> (Duration, Duration),
    send: impl Fn() -> F,
) -> io::Result<T> {
    let (began, mut copies, mut sent) = (tokio::time::Instant::now(), FuturesUnordered::new(), 0);
    loop {
        let ((stall, timeout), elapsed) = (limits(), began.elapsed());
        if elapsed >= timeout {
            return Err(io::Error::new(ErrorKind::TimedOut, format!("no answer within {} s", timeout.as_secs())));
        }
        let due = COPIES_AFTER_STALLS.get(sent).map_or(timeout, |stalls| timeout.min(stall * *stalls));
        if due <= elapsed {
            copies.push(send());
            sent += 1;
        } else if let Ok(Some(answer)) = tokio::time::timeout(due - elapsed, copies.next()).await {
            match answer.map_err(|error| explain(&error)) {
                Err(error) if error.kind() != ErrorKind::NotFound && !copies.is_empty() => {}
                answer => return answer,
            }
        }
    }
}
