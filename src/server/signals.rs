//! The signals that stop a node or reload its configuration.

use std::io::IsTerminal;
use std::sync::Arc;

use crate::config::reload::Reload;

/// SIGTERM, SIGINT and SIGHUP.
pub(super) struct Signals {
    reload: Arc<Reload>,
    /// Whether standard error was a terminal when the node started.
    in_terminal: bool,
    hangup: tokio::signal::unix::Signal,
    terminate: tokio::signal::unix::Signal,
    interrupt: tokio::signal::unix::Signal,
}

impl Signals {
    pub(super) fn new(reload: Arc<Reload>) -> std::io::Result<Self> {
        use tokio::signal::unix::{SignalKind, signal};
        Ok(Self {
            reload,
            in_terminal: std::io::stderr().is_terminal(),
            hangup: signal(SignalKind::hangup())?,
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
        })
    }

    /// Waits for a signal to stop. Reloads the configuration on SIGHUP meanwhile.
    pub(super) async fn stop(&mut self) {
        loop {
            tokio::select! {
                _ = self.terminate.recv() => return,
                _ = self.interrupt.recv() => return,
                _ = self.hangup.recv() => {}
            }
            // A SIGHUP because the terminal was closed means stop.
            if self.in_terminal && !std::io::stderr().is_terminal() {
                return;
            }
            let reload = self.reload.clone();
            // The reload logs its own result.
            let _ = tokio::task::spawn_blocking(move || reload.reload()).await;
        }
    }
}
