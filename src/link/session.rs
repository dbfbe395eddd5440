//! One run of the link on this node. It ends with the term, or when the link is paused, changed, promoted or deleted.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use tokio::runtime::Handle;
use tokio::sync::{oneshot, watch};

use super::checks::Checks;
use crate::api::Api;
use crate::leader::request::{Caller, Request, Response};
use crate::state::Machine;
use crate::state::command::FeatureLevel;
use crate::state::link::{Link, LinkAction, LinkChange, LinkUpdate, Phase, Scope};
use crate::types::{LogIndex, Refusal, SegmentFacts, Term, TopicPartition};

/// How soon a sleeping thread notices the end.
const POLL: Duration = Duration::from_millis(50);

/// What the threads of a run share.
pub(super) struct Session {
    pub api: Api,
    /// The records and the bytes that were copied in this run.
    pub copied: (AtomicU64, AtomicU64),
    pub checks: Checks,
    pub runtime: Handle,
    stop: watch::Receiver<bool>,
    pub term: Term,
    link: LogIndex,
    scope: Arc<Scope>,
    has_ended: AtomicBool,
}

/// A change that was submitted.
pub(super) struct Pending(oneshot::Receiver<Response>);

impl Session {
    /// Begins a run, if this node leads and a link is copying.
    pub fn begin(api: &Api, runtime: &Handle, stop: &watch::Receiver<bool>) -> Option<Arc<Self>> {
        let (term, (link, scope)) = (api.log.serving()?, api.log.read(copying_link)?);
        let (api, runtime, stop) = (api.clone(), runtime.clone(), stop.clone());
        let (copied, checks, has_ended) = Default::default();
        Some(Arc::new(Self { api, copied, checks, runtime, stop, term, link, scope, has_ended }))
    }

    /// Returns whether the run is over. It then stays so.
    pub fn is_over(&self) -> bool {
        let log = &self.api.log;
        let is_same = log.read(copying_link).is_some_and(|(id, scope)| id == self.link && scope == self.scope);
        if *self.stop.borrow() || log.serving() != Some(self.term) || !is_same {
            self.end();
        }
        self.has_ended.load(Ordering::Relaxed)
    }

    pub fn end(&self) {
        self.has_ended.store(true, Ordering::Relaxed);
    }

    /// Returns a copy of the state and of its link. Both are cheap, and reading them does not block apply.
    pub fn read(&self) -> Result<(Machine, Link), String> {
        let machine = self.api.log.state();
        let link = machine.link().filter(|link| link.id == self.link).ok_or("the link was deleted")?.clone();
        Ok((machine, link))
    }

    /// Returns the last entry that is applied.
    pub fn applied(&self) -> LogIndex {
        self.api.log.read(Machine::applied).map_or(LogIndex(0), |(index, _)| index)
    }

    /// Returns the segments of a mirror's partition.
    pub fn segments(&self, of: TopicPartition) -> Vec<SegmentFacts> {
        self.api.reader.segments().facts_at(of, &[]).map(|(facts, _)| facts.segments).unwrap_or_default()
    }

    /// Returns the cluster's time.
    pub fn now_ms(&self) -> i64 {
        self.api.log.now().wall_ms
    }

    /// Sleeps, but not beyond the end of the run.
    pub fn sleep(&self, time: Duration) {
        let until = Instant::now() + time;
        while !self.is_over() && Instant::now() < until {
            std::thread::sleep(POLL.min(until.saturating_duration_since(Instant::now())));
        }
    }

    /// Submits a change once the log has room for it, as it would a client's write.
    pub fn submit(&self, action: LinkAction) -> Result<Pending, String> {
        self.send(Request::Link(LinkChange::Of(self.link, action)))
    }

    /// Returns whether the cluster has the feature level for [`Session::update`].
    pub fn has_updates(&self) -> bool {
        self.api.log.read(Machine::feature_level) >= FeatureLevel::MOVES
    }

    /// Submits an update and waits until it is applied. Below its feature level it does nothing.
    pub fn update(&self, update: LinkUpdate) -> Result<(), String> {
        if self.has_updates() { self.send(Request::LinkUpdate(self.link, update))?.wait() } else { Ok(()) }
    }

    fn send(&self, request: Request) -> Result<Pending, String> {
        self.runtime.block_on(async {
            self.api.log.takes_requests().await;
            if self.is_over() {
                return Err("the link has stopped on this node".to_owned());
            }
            Ok(Pending(self.api.log.submit(Arc::new(Caller::this_node()), request)))
        })
    }

    /// Submits a change and waits until it is applied. After an error it may still be applied.
    pub fn propose(&self, action: LinkAction) -> Result<(), String> {
        self.submit(action)?.wait()
    }
}

impl Pending {
    pub fn wait(self) -> Result<(), String> {
        match self.0.blocking_recv() {
            Ok(Response::Link(result)) => result,
            Ok(Response::Refused(Refusal::StorageError)) => {
                Err("the disk is full on the leader or on too many followers".to_owned())
            }
            Ok(Response::Refused(refusal)) => Err(format!("this cluster has refused an entry: {refusal}")),
            Ok(_) | Err(_) => Err("the leader has changed".to_owned()),
        }
    }
}

fn copying_link(machine: &Machine) -> Option<(LogIndex, Arc<Scope>)> {
    machine
        .link()
        .filter(|link| link.phase == Phase::Copying && machine.awaited_term().is_none())
        .map(|link| (link.id, link.scope.clone()))
}
