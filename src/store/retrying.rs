//! Repeats failed requests for minutes, for commands that would otherwise lose hours of work to a short outage.
//!
//! A refusal is final. So is a store that has never answered, because its address is probably mistyped. A token server
//! that is away is waited for from the start.

use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use tokio::time::Instant;

use super::{Answer, Backend, Each, Store};

/// How long one request is repeated.
const RETRY_FOR: Duration = Duration::from_secs(300);
/// The first pause. It doubles up to [`PAUSE_MAX`].
const PAUSE_MIN: Duration = Duration::from_millis(250);
const PAUSE_MAX: Duration = Duration::from_secs(10);

#[derive(Clone, Debug)]
struct Retrying {
    backend: Arc<dyn Backend>,
    has_answered: Arc<AtomicBool>,
    on_retry: fn(&io::Error),
}

impl Store {
    /// Returns a handle that repeats failed requests, and calls `on_retry` each time.
    pub(crate) fn retrying(self, on_retry: fn(&io::Error)) -> Self {
        Self { backend: Arc::new(Retrying { backend: self.backend, has_answered: Arc::default(), on_retry }), ..self }
    }
}

impl Retrying {
    fn is_transient(&self, error: &io::Error) -> bool {
        match error.kind() {
            ErrorKind::ResourceBusy => true,
            ErrorKind::NotFound | ErrorKind::FileTooLarge | ErrorKind::PermissionDenied => false,
            _ => self.has_answered.load(Ordering::Relaxed),
        }
    }

    fn request<T: Send + 'static>(
        &self,
        key: &str,
        send: impl Fn(&dyn Backend, &str) -> Answer<T> + Send + 'static,
    ) -> Answer<T> {
        let (this, key) = (self.clone(), key.to_owned());
        async move {
            let (began, mut pause) = (Instant::now(), PAUSE_MIN);
            loop {
                match send(&*this.backend, &key).await {
                    Err(error) if this.is_transient(&error) && began.elapsed() < RETRY_FOR => (this.on_retry)(&error),
                    answer => return answer.inspect(|_| this.has_answered.store(true, Ordering::Relaxed)),
                }
                tokio::time::sleep(pause).await;
                pause = (pause * 2).min(PAUSE_MAX);
            }
        }
        .boxed()
    }
}

impl Backend for Retrying {
    fn put(&self, key: &str, parts: [Bytes; 2]) -> Answer<()> {
        self.request(key, move |backend, key| backend.put(key, parts.clone()))
    }

    fn get(&self, key: &str, bytes_max: u64) -> Answer<Bytes> {
        self.request(key, move |backend, key| backend.get(key, bytes_max))
    }

    fn list(&self, folder: &str, each: Each) -> Answer<()> {
        self.request(folder, move |backend, folder| backend.list(folder, each.clone()))
    }

    fn folders(&self, folder: &str) -> Answer<Vec<String>> {
        self.request(folder, |backend, folder| backend.folders(folder))
    }

    // A command deletes only to clean up after a failure, which must not wait.
    fn delete(&self, key: &str) -> Answer<()> {
        self.backend.delete(key)
    }

    fn delete_folder(&self, folder: &str) -> Answer<()> {
        self.backend.delete_folder(folder)
    }
}
