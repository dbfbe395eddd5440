//! Opens the HTTP listeners, and runs them on threads of their own. Without a listener there are none.

use std::sync::{Arc, OnceLock};

use tokio::runtime::{Builder, Runtime};
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::{ServerError, listen, security};
use crate::api::Api;
use crate::config::Config;
use crate::config::security::http::REGISTRY;
use crate::http::{Registry, Views};
use crate::os::tasks::SpawnBoxed;

/// The name of the threads.
pub(super) const HTTP_THREAD: &str = "http";

/// The running listeners. They answer 503 until their `Api` is set.
#[derive(Default)]
pub(super) struct Http {
    pub has_registry: bool,
    running: Option<(Runtime, JoinHandle<()>)>,
}

impl Http {
    /// Binds the listeners. A port in use stops `serve`, and is only a warning for `start`, which has always accepted
    /// these addresses.
    pub async fn start(
        config: &Config,
        security: &security::Opened,
        (api, views): (Arc<OnceLock<Api>>, Views),
        stop: watch::Receiver<bool>,
    ) -> Result<Self, ServerError> {
        let (mut sockets, mut http) = (Vec::new(), Self::default());
        for (address, listener) in &security.http {
            match listen(listener.service.name, address).await {
                Ok(socket) => {
                    tracing::info!(listener = listener.name, address = %socket.local_addr()?, "serving HTTP");
                    sockets.push((socket.into_std()?, listener.clone()));
                }
                Err(error) if config.is_redpanda_start => tracing::warn!(%error, "an HTTP listener stays closed"),
                Err(error) => return Err(error),
            }
        }
        if sockets.is_empty() {
            return Ok(http);
        }
        http.has_registry = sockets.iter().any(|(_, listener)| listener.service == REGISTRY);
        let registry = http.has_registry.then(|| Registry::start(views).map(Arc::new)).transpose()?;
        let runtime = Builder::new_multi_thread().worker_threads(2).thread_name(HTTP_THREAD).enable_all().build()?;
        let task = runtime.spawn_boxed(crate::http::serve(sockets, api, registry, stop));
        http.running = Some((runtime, task));
        Ok(http)
    }

    /// Waits until the listeners have finished their responses after a stop.
    pub async fn stopped(&mut self) {
        if let Some((_, task)) = &mut self.running
            && task.await.is_err()
        {
            tracing::warn!("the HTTP listeners ended in a panic");
        }
    }
}

impl Drop for Http {
    fn drop(&mut self) {
        // A runtime must not block the task that drops it.
        self.running.take().into_iter().for_each(|(runtime, _)| runtime.shutdown_background());
    }
}
