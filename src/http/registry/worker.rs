//! The one thread that parses and compares schemas, so that no schema takes more than one core or delays a connection.

use std::panic::{AssertUnwindSafe, catch_unwind};

use tokio::sync::{mpsc, oneshot};

use crate::registry::{Code, Error, Parser, Plan, STACK_BYTES};

/// The thread's name. A panic on it fails one request.
pub(crate) const THREAD: &str = "schemas";
const QUEUE_MAX: usize = 64;

type Job = Box<dyn FnOnce(&mut Parser) + Send>;

/// The thread ends when this is dropped.
pub(super) struct Worker(mpsc::Sender<Job>);

impl Worker {
    pub fn start() -> std::io::Result<Self> {
        let (sender, mut jobs) = mpsc::channel::<Job>(QUEUE_MAX);
        std::thread::Builder::new().name(THREAD.to_owned()).stack_size(STACK_BYTES).spawn(move || {
            // Only Linux has a priority for each thread.
            #[cfg(target_os = "linux")]
            let _ = rustix::process::nice(5);
            let mut parser = Parser::default();
            while let Some(job) = jobs.blocking_recv() {
                if catch_unwind(AssertUnwindSafe(|| job(&mut parser))).is_err() {
                    parser = Parser::default();
                }
            }
        })?;
        Ok(Self(sender))
    }

    /// Runs `decide` on the thread, unless the caller stops waiting before its turn.
    pub async fn run(
        &self,
        decide: impl FnOnce(&mut Parser) -> Result<Plan, Error> + Send + 'static,
    ) -> Result<Plan, Error> {
        let (sender, receiver) = oneshot::channel();
        let job = move |parser: &mut Parser| {
            if !sender.is_closed() {
                drop(sender.send(decide(parser)));
            }
        };
        drop(self.0.send(Box::new(job)).await);
        receiver.await.unwrap_or_else(|_| Err(Code::StoreError.with("The request has failed; see the node's log.")))
    }
}
