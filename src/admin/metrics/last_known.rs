//! A figure whose measurement may hang, such as the free space of a disk.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::watch;
use tokio::task::spawn_blocking;

/// How long callers wait for a measurement, from its start.
const WITHIN: Duration = Duration::from_millis(300);

/// The result of the last measurement that has ended. Only one runs at a time, so a hung one costs one thread.
pub(super) struct LastKnown<T>(Arc<watch::Sender<State<T>>>);

struct State<T> {
    value: Option<T>,
    /// When the running measurement began.
    began: Option<Instant>,
}

impl<T> Default for LastKnown<T> {
    fn default() -> Self {
        Self(Arc::new(watch::Sender::new(State { value: None, began: None })))
    }
}

impl<T: Copy + Send + Sync + 'static> LastKnown<T> {
    /// Measures on a blocking thread, unless a measurement is running. Returns the previous result if that is late.
    pub fn refresh(&self, measure: impl FnOnce() -> T + Send + 'static) -> impl Future<Output = Option<T>> + Send {
        let mut began = Instant::now();
        let is_first = self.0.send_if_modified(|state| {
            let is_first = state.began.is_none();
            began = *state.began.get_or_insert(began);
            is_first
        });
        if is_first {
            let sender = self.0.clone();
            spawn_blocking(move || {
                sender.send_replace(State { value: Some(measure()), began: None });
            });
        }
        let mut state = self.0.subscribe();
        async move {
            let ended = async { state.wait_for(|state| state.began != Some(began)).await.is_ok() };
            let _ = tokio::time::timeout(WITHIN.saturating_sub(began.elapsed()), ended).await;
            state.borrow().value
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::until_async;

    #[tokio::test]
    async fn a_hung_measurement_leaves_the_previous_result_and_starts_no_other() {
        let known = LastKnown::default();
        until_async("the first result", async || known.refresh(|| 1).await == Some(1)).await;
        until_async("no measurement runs", async || known.0.borrow().began.is_none()).await;
        let (release, hung) = std::sync::mpsc::channel();
        assert_eq!(known.refresh(move || hung.recv().unwrap()).await, Some(1));
        assert_eq!(known.refresh(|| 3).await, Some(1));
        release.send(2).unwrap();
        until_async("the late result", async || known.0.borrow().value == Some(2)).await;
        until_async("a new result", async || known.refresh(|| 4).await == Some(4)).await;
    }
}
