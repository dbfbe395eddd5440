//! A store in an S3 bucket.
//!
//! It uses only PutObject, GetObject, ListObjectsV2 and DeleteObject. All are idempotent, because a key never gets
//! other content. So a request that stalls is simply sent again, and the first answer counts.

pub(in crate::store) mod client;

use std::error::Error;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::{self, FuturesUnordered};
use futures_util::{StreamExt, TryStreamExt};
use object_store::aws::AmazonS3;
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt, PutPayload};

use super::{READ_TIMEOUT, Runtime, TIMEOUT, check_size, collect, last_names, path_below, within, write_timeout};
use crate::store::{Answer, Backend, Object, StoreOptions};

/// The time without an answer after which a request is sent again. A write gets as much again for each MiB.
const STALL: Duration = Duration::from_secs(1);
/// How often a request is sent because of stalls. Each wait is three times the one before.
const COPIES_MAX: usize = 3;
/// Objects of a folder that are deleted at once.
const DELETES_MAX: usize = 16;
/// The characters of a server's text that an error keeps.
const MESSAGE_CHARS_MAX: usize = 500;

#[derive(Debug)]
pub(in crate::store) struct S3 {
    runtime: Arc<Runtime>,
    bucket: Bucket,
}

#[derive(Clone)]
struct Bucket {
    client: AmazonS3,
    root: Path,
}

impl std::fmt::Debug for Bucket {
    /// Leaves out the client, which holds credentials.
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{}/{}", self.client, self.root)
    }
}

impl S3 {
    pub fn open(bucket: &str, prefix: &str, options: &StoreOptions) -> Result<Self, String> {
        let builder = client::configure(bucket, options, &|name| std::env::var(name).ok())?;
        Self::new(builder.build().map_err(|error| error.to_string())?, prefix)
    }

    pub fn new(client: AmazonS3, prefix: &str) -> Result<Self, String> {
        let root = Path::parse(prefix).map_err(|error| error.to_string())?;
        Ok(Self { runtime: Runtime::start()?, bucket: Bucket { client, root } })
    }

    fn run<T: Send + 'static, F: Future<Output = io::Result<T>> + Send + 'static>(
        &self,
        key: &str,
        request: impl FnOnce(Bucket, Path) -> F,
    ) -> Answer<T> {
        let request = path_below(&self.bucket.root, key).map(|path| request(self.bucket.clone(), path));
        self.runtime.run(async move { request?.await })
    }
}

impl Backend for S3 {
    fn put(&self, key: &str, parts: [Bytes; 2]) -> Answer<()> {
        let payload = PutPayload::from_iter(parts);
        let len = payload.content_length();
        let stall = STALL.mul_f64(1.0 + len as f64 / f64::from(1 << 20));
        self.run(key, |bucket, path| async move {
            first_answer(stall, write_timeout(len), || bucket.client.put(&path, payload.clone())).await.map(drop)
        })
    }

    fn get(&self, key: &str, bytes_max: u64) -> Answer<Bytes> {
        self.run(key, |bucket, path| async move {
            let object = first_answer(STALL, READ_TIMEOUT, || bucket.client.get(&path)).await?;
            check_size(&object, bytes_max)?;
            let mut content = Vec::with_capacity(object.meta.size as usize);
            let mut body = object.into_stream();
            while let Some(chunk) = within(READ_TIMEOUT, body.next()).await? {
                let chunk = chunk.map_err(explain)?;
                if (content.len() + chunk.len()) as u64 > bytes_max {
                    return Err(io::Error::other("the server sent more than it announced"));
                }
                content.extend_from_slice(&chunk);
            }
            Ok(content.into())
        })
    }

    fn list(&self, folder: &str) -> Answer<Vec<Object>> {
        self.run(folder, |bucket, path| async move { bucket.list(&path).await })
    }

    fn folders(&self, folder: &str) -> Answer<Vec<String>> {
        self.run(folder, |bucket, path| async move {
            let listing = first_answer(STALL * 3, TIMEOUT, || bucket.client.list_with_delimiter(Some(&path))).await?;
            Ok(last_names(&listing.common_prefixes))
        })
    }

    fn delete(&self, key: &str) -> Answer<()> {
        self.run(key, |bucket, path| bucket.delete(path))
    }

    fn delete_folder(&self, folder: &str) -> Answer<()> {
        self.run(folder, |bucket, path| async move {
            let objects = bucket.list(&path).await?;
            let paths = stream::iter(objects).map(|object| path_below(&bucket.root, &object.key));
            paths.try_for_each_concurrent(DELETES_MAX, |path| bucket.clone().delete(path)).await
        })
    }
}

impl Bucket {
    async fn list(&self, folder: &Path) -> io::Result<Vec<Object>> {
        collect(&self.root, self.client.list(Some(folder)), explain).await
    }

    async fn delete(self, path: Path) -> io::Result<()> {
        match first_answer(STALL, TIMEOUT, || self.client.delete(&path)).await {
            // AWS answers 204 for a missing object, and some other servers 404.
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            answer => answer,
        }
    }
}

/// Sends a request, and again while it stalls. Earlier copies go on, so that a slow link still gets an answer.
async fn first_answer<T, F: Future<Output = object_store::Result<T>>>(
    mut stall: Duration,
    timeout: Duration,
    send: impl Fn() -> F,
) -> io::Result<T> {
    let race = async move {
        let mut copies = FuturesUnordered::new();
        loop {
            if copies.len() < COPIES_MAX {
                copies.push(send());
            }
            if let Ok(Some(answer)) = tokio::time::timeout(stall, copies.next()).await {
                return answer.map_err(explain);
            }
            stall *= 3;
        }
    };
    within(timeout, race).await?
}

/// Turns an error into one short line.
///
/// Of a server's XML it keeps only the code and the message, because the rest can repeat the session token.
fn explain(error: object_store::Error) -> io::Error {
    let mut cause: &dyn Error = &error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    let (text, cause) = (error.to_string(), cause.to_string());
    let element = |name: &str| Some(text.split_once(&format!("<{name}>"))?.1.split_once('<')?.0);
    let is_missing = matches!(error, object_store::Error::NotFound { .. }) && element("Code") != Some("NoSuchBucket");
    let message = match (element("Code"), element("Message")) {
        (Some(code), Some(message)) => format!("{code}: {message}"),
        (Some(code), None) => code.to_owned(),
        _ if text.contains(&cause) => text.clone(),
        _ => format!("{text}: {cause}"),
    };
    let line: String = message.chars().take(MESSAGE_CHARS_MAX).map(|c| if c.is_control() { ' ' } else { c }).collect();
    io::Error::new(if is_missing { ErrorKind::NotFound } else { ErrorKind::Other }, line)
}
