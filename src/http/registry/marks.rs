//! Records in the replicated state which ids the registry has taken, and that the topic is its own.
//!
//! A write is marked before it is appended. What other writers have added is marked when this node reads it.

use std::time::Duration;

use tokio::time::{Instant, timeout};

use crate::api::Api;
use crate::registry::{Scope, TOPIC, View};
use crate::state::Machine;
use crate::state::command::{ConfigChange, FeatureLevel};
use crate::state::topics::Topic;

/// How long a new view waits for its marks. Reads must go on without a leader, and on a full disk.
const MARKED_WITHIN: Duration = Duration::from_secs(1);
const RETRY_AFTER: Duration = Duration::from_secs(3);

/// Returns the highest id of a context that the records may not show.
pub(super) fn id_floor(api: &Api, context: &Scope) -> i32 {
    api.log.read(|machine| {
        let of_all = machine.topics().named(TOPIC).map_or(0, |topic| machine.configs().schema_id_floor(topic));
        of_all.max(machine.configs().erased_schema_id(context.as_deref().unwrap_or_default()))
    })
}

fn changes(machine: &Machine, view: &View, claims: impl FnOnce(&Topic) -> bool) -> Vec<ConfigChange> {
    // The first release would show the marks as settings.
    let topic = view.topic.filter(|_| machine.feature_level() >= FeatureLevel::RESTARTS);
    let Some(topic) = topic.and_then(|id| machine.topics().get(id)) else { return Vec::new() };
    let mut changes = machine.configs().mark_schema_ids(topic, view.last_ids(), view.erased_ids());
    if claims(topic) {
        changes.extend(machine.configs().claim_registry_topic(topic));
    }
    changes
}

async fn store(api: &Api, changes: Vec<ConfigChange>) -> Result<(), String> {
    if changes.is_empty() { Ok(()) } else { api.log.change_configs(changes).await }
}

/// Marks a write of this node, given the view that it will lead to.
pub(super) async fn mark_write(api: &Api, after: &View) -> Result<(), String> {
    store(api, api.log.read(|machine| changes(machine, after, |_| true))).await
}

/// Marks the views that this node reads from the topic.
#[derive(Default)]
pub(super) struct Marker {
    /// The view that this node found at its start has been marked.
    has_begun: bool,
    failed_at: Option<Instant>,
}

impl Marker {
    pub async fn mark(&mut self, api: &Api, view: &View) {
        if self.failed_at.is_some_and(|at| at.elapsed() < RETRY_AFTER) {
            return;
        }
        let changes = api.log.read(|machine| {
            changes(machine, view, |topic| {
                // Katomic 0.2 left no marks, so only the records tell that it has written them.
                let is_upgraded = !self.has_begun
                    && view.looks_own
                    && machine.feature_level() >= FeatureLevel::ATOMIC
                    && !machine.configs().has_served(topic)
                    && machine.external_registry().is_none();
                let was_mirror = machine.link().is_some_and(|link| link.mirrors.contains_key(&topic.id));
                is_upgraded || was_mirror || topic.is_being_restored()
            })
        });
        match timeout(MARKED_WITHIN, store(api, changes)).await {
            Ok(Ok(())) => self.has_begun = true,
            Ok(Err(_)) | Err(_) => self.failed_at = Some(Instant::now()),
        }
    }
}
