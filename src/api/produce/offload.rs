//! Keeps compression work from stalling the other connections of a network thread: gzip compresses one MB in 40 ms.
//!
//! The request's own connection must wait, since requests reach the leader in order. So the work stays on its thread,
//! and the thread's other connections move to another one.

use std::sync::LazyLock;

use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::Semaphore;

use super::records::Budget;

/// Below this, moving connections costs about as much as the codec.
pub(super) const INLINE_BYTES_MAX: usize = 64 << 10;

/// Allows one long request per core at a time, which bounds the memory for decompression. Others wait in order.
static PERMITS: LazyLock<Semaphore> =
    LazyLock::new(|| Semaphore::new(std::thread::available_parallelism().map_or(1, usize::from)));

/// Runs `work`, which passes about `codec_bytes` through a decoder. Runs it a second time if a small request exceeds
/// the inline budget, so it must have no side effects.
pub(in crate::api) fn if_long<T>(codec_bytes: usize, work: impl Fn(&mut Budget) -> T) -> T {
    if codec_bytes < INLINE_BYTES_MAX {
        let mut budget = Budget::inline();
        let result = work(&mut budget);
        if !budget.exceeded {
            return result;
        }
    }
    let runtime = Handle::try_current().ok().filter(|runtime| runtime.runtime_flavor() == RuntimeFlavor::MultiThread);
    let Some(runtime) = runtime else { return work(&mut Budget::full()) };
    tokio::task::block_in_place(|| {
        let _permit = runtime.block_on(PERMITS.acquire());
        work(&mut Budget::full())
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::types::records::sample::batch;
    use crate::types::settings::TopicSettings;

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn a_small_produce_that_decompresses_to_a_large_size_does_not_block_other_tasks() {
        let long = tokio::spawn(async {
            let (tell, served) = std::sync::mpsc::channel();
            tokio::spawn(async move { tell.send(()) });
            let small = batch(0, 4, &[(None, Some(&"x".repeat(500_000)))]);
            if_long(small.size_bytes(), |budget| {
                crate::api::produce::records::check(&small, &TopicSettings::default(), 0, budget).ok()?;
                let has_permit = PERMITS.available_permits() < std::thread::available_parallelism().unwrap().get();
                Some((has_permit, served.recv_timeout(Duration::from_secs(20))))
            })
        });
        assert_eq!(long.await.unwrap(), Some((true, Ok(()))));
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn validating_a_large_produce_does_not_block_a_single_threaded_runtime() {
        let long = tokio::spawn(async {
            let (tell, served) = std::sync::mpsc::channel();
            tokio::spawn(async move { tell.send(()) });
            if_long(INLINE_BYTES_MAX, |_| served.recv_timeout(Duration::from_secs(20)))
        });
        assert_eq!(long.await.unwrap(), Ok(()));
    }
}
