//! A store for tests and the simulator, whose requests can be failed, delayed, held and damaged.
//!
//! Its objects are in memory or in another store. Keys here are full keys: relative to the store's URL, whichever
//! handle sent the request.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::mount::Mounted;
use super::{Answer, Backend, Each, Object, Store};

/// A kind of request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Operation {
    /// All of the kinds below.
    Any,
    /// `put`, and each block that a `BundleWriter` writes.
    Put,
    /// `get`, and each block that a `BundleReader` or the cache reads.
    Get,
    /// `list`, `folders` and `has_bundle`.
    List,
    /// `delete` and `delete_folder`.
    Delete,
}

impl Operation {
    fn covers(self, other: Self) -> bool {
        self == Self::Any || self == other
    }
}

/// What happens to a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// It fails without effect.
    Fail,
    /// It takes effect, and then fails.
    LoseAnswer,
    /// It starts after this time, unless its caller is gone by then.
    Delay(Duration),
    /// It starts when the rule is removed, even if its caller is gone by then.
    Hold,
    /// A PUT stores, or a GET returns, an object with one wrong bit.
    FlipBit,
}

/// A store that misbehaves as its rules say. Clones share the objects and the rules.
#[derive(Clone, Debug)]
pub struct FaultyStore {
    inner: Store,
    memory: Option<Memory>,
    state: Arc<Mutex<State>>,
    writes: Arc<Mutex<Writes>>,
}

#[derive(Debug, Default)]
struct State {
    rules: Vec<RuleState>,
    requests: Vec<(Operation, String)>,
}

#[derive(Debug, Default)]
struct Writes {
    /// The checksum of each object that was put and not deleted.
    written: BTreeMap<String, Bytes>,
    overwritten: Vec<String>,
    changed: Vec<String>,
}

#[derive(Debug)]
struct RuleState {
    operation: Operation,
    key_part: String,
    fault: Fault,
    hits: u64,
    hits_max: u64,
    held: Vec<Held>,
}

/// Starts a request that was held.
struct Held(Box<dyn FnOnce() + Send>);

impl std::fmt::Debug for Held {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("Held")
    }
}

/// A rule that was added. It stays in force if this is dropped.
#[derive(Clone, Debug)]
pub struct Rule {
    state: Arc<Mutex<State>>,
    index: usize,
}

impl Rule {
    /// Returns the number of requests that the rule has caught.
    pub fn hits(&self) -> u64 {
        self.state.lock().rules[self.index].hits
    }

    /// Removes the rule and starts the requests that it holds. In memory, they have taken effect when this returns.
    /// Around another store, it must be called inside a runtime.
    pub fn release(&self) {
        let held = {
            let rule = &mut self.state.lock().rules[self.index];
            rule.hits_max = 0;
            std::mem::take(&mut rule.held)
        };
        held.into_iter().for_each(|request| request.0());
    }
}

impl Default for FaultyStore {
    fn default() -> Self {
        Self::new()
    }
}

impl FaultyStore {
    /// Creates an empty store in memory.
    pub fn new() -> Self {
        Self::in_memory(Memory::default())
    }

    fn in_memory(memory: Memory) -> Self {
        let backend: Arc<dyn Backend> = Arc::new(memory.clone());
        #[cfg(all(test, not(feature = "simulation")))]
        let backend = super::tests::relay::to_azurite_if_named(backend, memory.0.clone());
        let inner = Store { backend, root: "memory://store".into(), prefix: "".into() };
        Self { inner, memory: Some(memory), state: Arc::default(), writes: Arc::default() }
    }

    /// Creates a store whose objects are those of `inner`.
    pub fn around(inner: Store) -> Self {
        Self { inner, memory: None, state: Arc::default(), writes: Arc::default() }
    }

    /// Returns a store with the same objects and record of overwrites, but its own rules and requests.
    pub fn view(&self) -> Self {
        Self { state: Arc::default(), ..self.clone() }
    }

    /// Returns a handle whose requests are subject to the rules.
    pub fn store(&self) -> Store {
        Store { backend: Arc::new(self.clone()), ..self.inner.clone() }
    }

    /// Returns a handle to the same objects that no rule catches and no counter sees.
    pub fn direct(&self) -> Store {
        self.inner.clone()
    }

    /// Adds a rule for the requests whose key contains `key_part`. The oldest rule that matches is applied.
    pub fn add(&self, operation: Operation, key_part: &str, fault: Fault) -> Rule {
        self.add_times(operation, key_part, fault, u64::MAX)
    }

    /// Adds a rule that catches only the next `times` requests that match.
    pub fn add_times(&self, operation: Operation, key_part: &str, fault: Fault, times: u64) -> Rule {
        let (rules, key_part) = (&mut self.state.lock().rules, key_part.to_owned());
        rules.push(RuleState { operation, key_part, fault, hits: 0, hits_max: times, held: Vec::new() });
        Rule { state: self.state.clone(), index: rules.len() - 1 }
    }

    /// Releases all rules.
    pub fn heal(&self) {
        let rules = self.state.lock().rules.len();
        (0..rules).for_each(|index| Rule { state: self.state.clone(), index }.release());
    }

    /// Returns the number of requests so far, whatever became of them.
    pub fn requests(&self, operation: Operation) -> u64 {
        self.requested(operation, "").len() as u64
    }

    /// Returns the keys that contain `key_part` of all requests so far, in order.
    pub fn requested(&self, operation: Operation, key_part: &str) -> Vec<String> {
        let requests = &self.state.lock().requests;
        let matching = requests.iter().filter(|(kind, key)| operation.covers(*kind) && key.contains(key_part));
        matching.map(|(_, key)| key.clone()).collect()
    }

    /// Returns the number of requests that are held now.
    pub fn held(&self) -> usize {
        self.state.lock().rules.iter().map(|rule| rule.held.len()).sum()
    }

    /// Returns the key of every PUT that replaced an object.
    pub fn overwritten(&self) -> Vec<String> {
        self.writes.lock().overwritten.clone()
    }

    /// Returns the key of every PUT that replaced an object with other content.
    pub fn changed(&self) -> Vec<String> {
        self.writes.lock().changed.clone()
    }

    /// Returns the sorted keys of a store in memory.
    pub fn keys(&self) -> Vec<String> {
        self.memory().0.lock().keys().cloned().collect()
    }

    /// Removes an object from a store in memory, and returns whether it existed.
    pub fn remove(&self, key: &str) -> bool {
        self.writes.lock().written.remove(key);
        self.memory().0.lock().remove(key).is_some()
    }

    /// Flips a bit of an object of a store in memory.
    pub fn damage(&self, key: &str) {
        let mut objects = self.memory().0.lock();
        let object = objects.get_mut(key).expect("the object exists");
        *object = flip_bit(object);
    }

    /// Returns an independent copy of the objects of a store in memory, without rules or counts.
    pub fn snapshot(&self) -> Self {
        Self::in_memory(Memory(Arc::new(Mutex::new(self.memory().0.lock().clone())), Arc::default()))
    }

    /// Puts an empty folder in the place of a store in memory.
    pub fn unmount(&self) {
        let Memory(objects, hidden) = self.memory();
        hidden.lock().get_or_insert_with(|| std::mem::take(&mut objects.lock()));
    }

    /// Puts the store back. Returns the keys that were written meanwhile, which it now hides.
    pub fn mount(&self) -> Vec<String> {
        let Memory(objects, hidden) = self.memory();
        let written = hidden.lock().take().map(|hidden| std::mem::replace(&mut *objects.lock(), hidden));
        written.unwrap_or_default().into_keys().collect()
    }

    /// Returns this store under another URL.
    pub fn at(mut self, url: &str) -> Self {
        self.inner.root = url.into();
        self
    }

    fn memory(&self) -> &Memory {
        self.memory.as_ref().expect("the store is in memory")
    }

    /// Applies the rules to a request. `start` is told whether to flip a bit.
    fn request<T: Send + 'static>(
        &self,
        operation: Operation,
        key: &str,
        start: impl FnOnce(&Self, &str, bool) -> Answer<T> + Send + 'static,
    ) -> Answer<T> {
        let (this, own_key) = (self.clone(), key.to_owned());
        let start = move |flips| start(&this, &own_key, flips);
        let mut state = self.state.lock();
        state.requests.push((operation, key.to_owned()));
        let matches = |rule: &&mut RuleState| {
            rule.hits < rule.hits_max && rule.operation.covers(operation) && key.contains(&rule.key_part)
        };
        let Some(rule) = state.rules.iter_mut().find(matches) else { return async move { start(false).await }.boxed() };
        rule.hits += 1;
        match rule.fault {
            Fault::Fail => ready(Err(io::Error::other("injected failure"))),
            Fault::LoseAnswer => {
                async move { start(false).await.and(Err(io::Error::other("injected loss of the answer"))) }.boxed()
            }
            Fault::Delay(delay) => tokio::time::sleep(delay).then(move |()| start(false)).boxed(),
            Fault::FlipBit => async move { start(true).await }.boxed(),
            Fault::Hold => {
                let ((sender, receiver), is_lazy) = (oneshot::channel(), self.memory.is_none());
                rule.held.push(Held(Box::new(move || {
                    if let Err(abandoned) = sender.send(start(false))
                        && is_lazy
                    {
                        tokio::spawn(abandoned);
                    }
                })));
                async move { receiver.await.map_err(io::Error::other)?.await }.boxed()
            }
        }
    }
}

impl Backend for FaultyStore {
    fn put(&self, key: &str, [content, checksum]: [Bytes; 2]) -> Answer<()> {
        self.request(Operation::Put, key, move |this, key, flips| {
            let mut writes = this.writes.lock();
            if let Some(old) = writes.written.insert(key.to_owned(), checksum.clone()) {
                writes.overwritten.push(key.to_owned());
                writes.changed.extend((old != checksum).then(|| key.to_owned()));
            }
            this.inner.backend.put(key, [content, if flips { flip_bit(&checksum) } else { checksum }])
        })
    }

    fn get(&self, key: &str, bytes_max: u64) -> Answer<Bytes> {
        self.request(Operation::Get, key, move |this, key, flips| {
            let object = this.inner.backend.get(key, bytes_max);
            async move { object.await.map(|object| if flips { flip_bit(&object) } else { object }) }.boxed()
        })
    }

    fn list(&self, folder: &str, each: Each) -> Answer<()> {
        self.request(Operation::List, folder, |this, folder, _| this.inner.backend.list(folder, each))
    }

    fn folders(&self, folder: &str) -> Answer<Vec<String>> {
        self.request(Operation::List, folder, |this, folder, _| this.inner.backend.folders(folder))
    }

    fn delete(&self, key: &str) -> Answer<()> {
        self.request(Operation::Delete, key, |this, key, _| {
            this.writes.lock().written.remove(key);
            this.inner.backend.delete(key)
        })
    }

    fn delete_folder(&self, folder: &str) -> Answer<()> {
        self.request(Operation::Delete, folder, |this, folder, _| {
            this.writes.lock().written.retain(|key, _| relative(key, folder).is_none());
            this.inner.backend.delete_folder(folder)
        })
    }

    fn mounted(&self, marker: &str) -> Option<Answer<Mounted>> {
        self.inner.backend.mounted(marker)
    }
}

/// Objects in memory, and those that are out of reach while it is unmounted. A request takes effect when it is made,
/// before its answer is polled.
#[derive(Clone, Default)]
struct Memory(Arc<Mutex<Objects>>, Arc<Mutex<Option<Objects>>>);

type Objects = BTreeMap<String, Bytes>;

impl std::fmt::Debug for Memory {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("Memory")
    }
}

impl Backend for Memory {
    fn put(&self, key: &str, parts: [Bytes; 2]) -> Answer<()> {
        self.0.lock().insert(key.to_owned(), parts.concat().into());
        ready(Ok(()))
    }

    fn get(&self, key: &str, bytes_max: u64) -> Answer<Bytes> {
        ready(match self.0.lock().get(key) {
            Some(object) if object.len() as u64 > bytes_max => Err(io::ErrorKind::FileTooLarge.into()),
            Some(object) => Ok(object.clone()),
            None => Err(io::ErrorKind::NotFound.into()),
        })
    }

    fn list(&self, folder: &str, each: Each) -> Answer<()> {
        let objects = self.0.lock();
        let below = objects.iter().filter(|(key, _)| relative(key, folder).is_some());
        below.for_each(|(key, object)| each(Object { key: key.clone(), len: object.len() as u64 }));
        ready(Ok(()))
    }

    fn folders(&self, folder: &str) -> Answer<Vec<String>> {
        let name = |key: &String| Some(relative(key, folder)?.split_once('/')?.0.to_owned());
        let names: BTreeSet<String> = self.0.lock().keys().filter_map(name).collect();
        ready(Ok(names.into_iter().collect()))
    }

    fn delete(&self, key: &str) -> Answer<()> {
        self.0.lock().remove(key);
        ready(Ok(()))
    }

    fn delete_folder(&self, folder: &str) -> Answer<()> {
        self.0.lock().retain(|key, _| relative(key, folder).is_none());
        ready(Ok(()))
    }

    fn mounted(&self, marker: &str) -> Option<Answer<Mounted>> {
        let (hidden, objects) = (self.1.lock(), self.0.lock());
        let has_marker = objects.range(marker.to_owned()..).next().is_some_and(|(key, _)| key.starts_with(marker));
        Some(ready(Ok(Mounted { id: Some((hidden.is_some().into(), 0)), has_marker })))
    }
}

/// Returns the rest of a key that is below `folder`.
fn relative<'a>(key: &'a str, folder: &str) -> Option<&'a str> {
    if folder.is_empty() { Some(key) } else { key.strip_prefix(folder)?.strip_prefix('/') }
}

fn ready<T: Send + 'static>(answer: io::Result<T>) -> Answer<T> {
    std::future::ready(answer).boxed()
}

fn flip_bit(bytes: &[u8]) -> Bytes {
    let mut flipped = bytes.to_vec();
    flipped[bytes.len() / 2] ^= 1;
    flipped.into()
}
