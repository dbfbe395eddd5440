//! Runs the tests that use the faulty store on Azurite, if the environment names one.
//!
//! Every request that passes the rules goes to the server, in order, and gets the server's answer. The objects are in
//! memory as well, where a test looks at them, removes, damages and copies them without waiting. Such changes are
//! carried to the server before a request reads them.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, LazyLock, mpsc};

use bytes::Bytes;
use futures_util::FutureExt;
use parking_lot::Mutex;
use tokio::runtime::Runtime;
use tokio::sync::oneshot;

use super::azurite;
use crate::store::mount::Mounted;
use crate::store::{Answer, Backend, Each};

type Objects = BTreeMap<String, Bytes>;
type Job = Box<dyn FnOnce(&mut Prefix) + Send>;

/// Returns `memory`, the backend that holds `objects`, or a relay in front of it.
pub(in crate::store) fn to_azurite_if_named(
    memory: Arc<dyn Backend>,
    objects: Arc<Mutex<Objects>>,
) -> Arc<dyn Backend> {
    // Tests take hundreds of snapshots that hardly differ. In one prefix, only the differences are uploaded.
    static OF_SNAPSHOTS: LazyLock<mpsc::Sender<Job>> = LazyLock::new(Prefix::start);
    if std::env::var_os(azurite::ENDPOINT).is_none() {
        return memory;
    }
    let jobs = if objects.lock().is_empty() { Prefix::start() } else { OF_SNAPSHOTS.clone() };
    Arc::new(Relay { memory, objects, jobs })
}

/// A prefix on the server. Its own thread sends the requests, so that none is cancelled.
struct Prefix {
    backend: Arc<dyn Backend>,
    runtime: Runtime,
    /// What the requests so far should have left there.
    expected: Objects,
}

impl Prefix {
    fn start() -> mpsc::Sender<Job> {
        let (sender, jobs) = mpsc::channel::<Job>();
        std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
            let mut prefix = Self { backend: azurite::open().0.backend, runtime, expected: Objects::new() };
            jobs.into_iter().for_each(|job| job(&mut prefix));
        });
        sender
    }

    fn put(&mut self, key: &str, parts: [Bytes; 2]) -> Answer<()> {
        self.expected.insert(key.to_owned(), parts.concat().into());
        self.backend.put(key, parts)
    }

    fn delete(&mut self, key: &str) -> Answer<()> {
        self.expected.remove(key);
        self.backend.delete(key)
    }

    /// Applies the test's own changes to the keys that begin with `start`.
    fn catch_up(&mut self, start: &str, wanted: &Objects) {
        let (expected, mut changes) = (beginning_with(&self.expected, start), Vec::new());
        for key in expected.keys().filter(|key| !wanted.contains_key(*key)) {
            changes.push(self.delete(key));
        }
        for (key, content) in wanted {
            if expected.get(key) != Some(content) {
                changes.push(self.put(key, [content.clone(), Bytes::new()]));
            }
        }
        changes.into_iter().for_each(|change| self.runtime.block_on(change).unwrap());
    }
}

fn beginning_with(objects: &Objects, start: &str) -> Objects {
    objects.iter().filter(|(key, _)| key.starts_with(start)).map(|(key, it)| (key.clone(), it.clone())).collect()
}

#[derive(Debug)]
struct Relay {
    memory: Arc<dyn Backend>,
    objects: Arc<Mutex<Objects>>,
    jobs: mpsc::Sender<Job>,
}

impl Relay {
    fn send<T: Send + 'static>(
        &self,
        key: &str,
        request: impl FnOnce(&mut Prefix, &str) -> Answer<T> + Send + 'static,
    ) -> Answer<T> {
        let ((sender, receiver), key) = (oneshot::channel::<io::Result<T>>(), key.to_owned());
        let job = move |prefix: &mut Prefix| {
            let answer = request(prefix, &key);
            let _ = sender.send(prefix.runtime.block_on(answer));
        };
        self.jobs.send(Box::new(job)).unwrap();
        receiver.map(|answer| answer.unwrap()).boxed()
    }

    fn read<T: Send + 'static>(
        &self,
        key: &str,
        request: impl FnOnce(&dyn Backend, &str) -> Answer<T> + Send + 'static,
    ) -> Answer<T> {
        let objects = self.objects.lock();
        let wanted = beginning_with(&objects, key);
        self.send(key, move |prefix, key| {
            prefix.catch_up(key, &wanted);
            request(&*prefix.backend, key)
        })
    }
}

// A request to memory takes effect without being polled.
impl Backend for Relay {
    fn put(&self, key: &str, parts: [Bytes; 2]) -> Answer<()> {
        drop(self.memory.put(key, parts.clone()));
        self.send(key, |prefix, key| prefix.put(key, parts))
    }

    fn get(&self, key: &str, bytes_max: u64) -> Answer<Bytes> {
        self.read(key, move |backend, key| backend.get(key, bytes_max))
    }

    fn list(&self, folder: &str, each: Each) -> Answer<()> {
        self.read(folder, |backend, folder| backend.list(folder, each))
    }

    fn folders(&self, folder: &str) -> Answer<Vec<String>> {
        self.read(folder, |backend, folder| backend.folders(folder))
    }

    fn delete(&self, key: &str) -> Answer<()> {
        drop(self.memory.delete(key));
        self.send(key, |prefix, key| prefix.delete(key))
    }

    fn delete_folder(&self, folder: &str) -> Answer<()> {
        drop(self.memory.delete_folder(folder));
        self.send(folder, |prefix, folder| {
            prefix.expected.retain(|key, _| !key.starts_with(&format!("{folder}/")));
            prefix.backend.delete_folder(folder)
        })
    }

    fn mounted(&self, marker: &str) -> Option<Answer<Mounted>> {
        self.memory.mounted(marker)
    }
}
