//! Fatal errors, such as a failed fsync, a lost log or a failed segment writer. Any component can report one. The
//! server waits for the first and exits.

use tokio::sync::watch;

/// Holds the first fatal error. Clones share it.
#[derive(Clone, Debug)]
pub struct Fatal {
    first: watch::Sender<Option<String>>,
}

impl Default for Fatal {
    fn default() -> Self {
        Self { first: watch::Sender::new(None) }
    }
}

impl Fatal {
    /// Reports an error. Only the first is kept, because it is the cause of any later ones.
    pub fn report(&self, error: String) {
        self.first.send_if_modified(|first| {
            if first.is_some() {
                return false;
            }
            tracing::error!(%error, "this node must stop");
            *first = Some(error);
            true
        });
    }

    /// Returns the first reported error, if any.
    pub fn error(&self) -> Option<String> {
        self.first.borrow().clone()
    }

    /// Waits until an error is reported, and returns it.
    pub async fn reported(&self) -> String {
        let mut first = self.first.subscribe();
        match first.wait_for(Option::is_some).await.map(|error| error.clone()) {
            Ok(Some(error)) => error,
            // Unreachable: `self` holds a sender, and the condition requires Some.
            Ok(None) | Err(_) => std::future::pending().await,
        }
    }
}

/// A guard that aborts the process on a panic. Hold it while shared state is inconsistent. The leader's lock does not
/// poison, so other threads could otherwise acknowledge requests from a half-updated state. A restart recovers.
pub struct AbortOnPanic;

impl Drop for AbortOnPanic {
    fn drop(&mut self) {
        if std::thread::panicking() {
            tracing::error!("a panic left the leader's state inconsistent; aborting to protect acknowledged data");
            std::process::abort();
        }
    }
}
