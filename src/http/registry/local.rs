//! The registry's view for decoding this node's records. It needs neither the leader nor a listener.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

use super::follow::{Follower, Views, topic_id};
use crate::api::Api;
use crate::registry::View;
use crate::types::TopicPartition;

const LOADED_WITHIN: Duration = Duration::from_secs(5);

pub(in crate::http) struct LocalViews {
    /// Present if this node serves the registry.
    served: Option<Views>,
    /// Otherwise requests move this one on. It only reads, so it does not claim the topic.
    own: Arc<Mutex<Follower>>,
}

impl LocalViews {
    pub fn new(served: Option<Views>) -> Self {
        Self { served, own: Arc::default() }
    }

    /// Returns a view with all schemas in this node's replica, or `None` if it is still loading.
    pub async fn current(&self, api: &Api) -> Option<Arc<View>> {
        let Some(topic) = topic_id(api) else { return Some(Arc::default()) };
        let end = api.reader.extent(TopicPartition { topic, partition: 0 }).map_or(0, |it| it.last_stable);
        let is_enough = move |view: &View| view.topic == Some(topic) && view.end >= end;
        if let Some(served) = &self.served {
            let mut views = served.subscribe();
            let reached = timeout(LOADED_WITHIN, views.wait_for(|view| view.as_deref().is_some_and(is_enough))).await;
            return reached.ok()?.ok()?.clone();
        }
        let (api, own, deadline) = (api.clone(), self.own.clone(), Instant::now() + LOADED_WITHIN);
        // On a task, because the runtime's blocking threads inherit the priority of the thread that first needs them.
        let loaded = tokio::spawn(async move {
            let mut own = own.lock().await;
            while own.begun.is_none() || !is_enough(&own.view) {
                if Instant::now() >= deadline {
                    return None;
                }
                own.step(&api, topic).await.ok()?;
                tokio::task::yield_now().await;
            }
            Some(Arc::new(own.view.clone()))
        });
        loaded.await.ok()?
    }
}
