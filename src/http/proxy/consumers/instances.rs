//! The consumer instances of one node. Each has a task, which sends its heartbeats and ends it when it is abandoned.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use metrics::gauge;
use parking_lot::Mutex;
use tokio::sync::{MappedMutexGuard, MutexGuard};
use tokio::time::Instant;

use super::member::Member;
use crate::api::Api;
use crate::http::proxy::cursor::Defaults;
use crate::http::proxy::errors::{name_in_use, no_instance};
use crate::http::reply::Failure;
use crate::types::acl::USER_PREFIX;

const INSTANCES_MAX: usize = 1_000;
const IDLE_MAX: Duration = Duration::from_secs(300);
/// The longest sleep of an instance's task.
const TICK: Duration = Duration::from_millis(500);

/// Names an instance. Each principal has names of its own.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key {
    pub principal: Arc<str>,
    pub group: String,
    pub name: String,
}

pub(super) struct Instance {
    pub key: Key,
    pub defaults: Defaults,
    /// `None` once the instance has ended.
    member: tokio::sync::Mutex<Option<Member>>,
    used: Mutex<Instant>,
}

impl Instance {
    fn touch(&self) {
        *self.used.lock() = Instant::now();
    }

    /// Locks the member for a request of its client.
    pub async fn member(&self) -> Result<MappedMutexGuard<'_, Member>, Failure> {
        self.touch();
        MutexGuard::try_map(self.member.lock().await, Option::as_mut).map_err(|_| no_instance())
    }
}

/// All instances, whichever listener created them.
#[derive(Default)]
pub(in crate::http) struct Instances {
    all: Mutex<BTreeMap<Key, Arc<Instance>>>,
    is_closed: AtomicBool,
}

fn is_stored_user(api: &Api, principal: &str) -> bool {
    let name = principal.strip_prefix(USER_PREFIX);
    name.is_some_and(|name| api.log.read(|machine| machine.security().users.contains_key(name)))
}

impl Instances {
    pub(super) fn get(&self, key: &Key) -> Option<Arc<Instance>> {
        self.all.lock().get(key).cloned().inspect(|instance| instance.touch())
    }

    pub(super) fn add(
        self: &Arc<Self>,
        api: &Api,
        key: Key,
        defaults: Defaults,
        member: Member,
    ) -> Result<(), Failure> {
        let has_user = is_stored_user(api, &key.principal);
        let mut all = self.all.lock();
        if all.contains_key(&key) {
            return Err(name_in_use());
        }
        if self.is_closed() {
            return Err(Failure::unavailable("this node is stopping; try another"));
        }
        if all.len() >= INSTANCES_MAX {
            return Err(Failure::unavailable(format!("this node has {INSTANCES_MAX} consumer instances, its limit")));
        }
        let instance = Arc::new(Instance { key, defaults, member: Some(member).into(), used: Instant::now().into() });
        all.insert(instance.key.clone(), instance.clone());
        gauge!("katomic_http_proxy_consumers").set(all.len() as f64);
        tokio::spawn(self.clone().maintain(api.clone(), instance, has_user));
        Ok(())
    }

    async fn maintain(self: Arc<Self>, api: Api, instance: Arc<Instance>, has_user: bool) {
        let Key { principal, group, name } = &instance.key;
        let reason = loop {
            if instance.used.lock().elapsed() >= IDLE_MAX {
                break "it was idle";
            }
            if has_user && !is_stored_user(&api, principal) {
                break "its user was deleted";
            }
            let due = match instance.member.lock().await.as_mut() {
                Some(member) => member.keep_alive().await,
                None => return,
            };
            let tick = Instant::now() + TICK;
            tokio::time::sleep_until(due.map_or(tick, |due| due.min(tick))).await;
        };
        tracing::info!(?group, instance = ?name, reason, "a consumer instance of the HTTP proxy ends");
        self.end(&instance).await;
    }

    /// Removes an instance, and lets it leave its group.
    pub(super) async fn end(&self, instance: &Instance) {
        let Some(mut member) = instance.member.lock().await.take() else { return };
        {
            let mut all = self.all.lock();
            all.remove(&instance.key);
            gauge!("katomic_http_proxy_consumers").set(all.len() as f64);
        }
        member.leave().await;
    }

    /// Returns whether the node is stopping.
    pub fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Relaxed)
    }

    /// Ends all instances, so that their groups need not wait for a session timeout.
    pub async fn close(&self) {
        self.is_closed.store(true, Ordering::Relaxed);
        let all: Vec<Arc<Instance>> = self.all.lock().values().cloned().collect();
        futures_util::future::join_all(all.iter().map(|instance| self.end(instance))).await;
    }
}
