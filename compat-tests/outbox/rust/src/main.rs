//! The user's worker on rdkafka: reads up to 128 records, dispatches each, waits for all acknowledgements, commits the source
//! offsets, synchronously. After anything that failed it goes back to the committed offsets and produces again, remembering
//! no acknowledgement (see docs/reference/fused.md). `control.rs` is how the harness speaks with it.

mod bench;
mod control;
mod sink;
mod source;

use std::collections::BTreeMap;
use std::time::Duration;

use rdkafka::ClientConfig;
use rdkafka::error::{KafkaError, KafkaResult};

use control::{Control, tell};
use sink::Sink;
use source::{Job, Source, offsets_behind};

/// `name=value` arguments.
pub struct Settings(BTreeMap<String, String>);

impl Settings {
    fn from_arguments() -> Self {
        let pairs = std::env::args().skip(1).filter_map(|one| {
            let (name, value) = one.split_once('=')?;
            Some((name.to_owned(), value.to_owned()))
        });
        Self(pairs.collect())
    }

    pub fn get(&self, name: &str) -> &str {
        self.0.get(name).unwrap_or_else(|| panic!("{name}=... is missing"))
    }

    pub fn transactional(&self) -> bool {
        self.get("mode") == "transactions"
    }

    /// Returns whether it only times batches of `records` records.
    pub fn is_bench(&self) -> bool {
        self.0.contains_key("records")
    }

    pub fn fused(&self) -> bool {
        self.get("mode") == "fused"
    }

    /// What consumer and producer share: a fused outbox knows both by one `client.id`.
    pub fn client(&self) -> ClientConfig {
        let mut config = ClientConfig::new();
        config
            .set("bootstrap.servers", self.get("bootstrap"))
            .set("client.id", self.get("client"))
            .set("socket.timeout.ms", "10000")
            .set("reconnect.backoff.max.ms", "500");
        config
    }
}

/// Ends at once; the harness starts another one in its place.
pub fn end(code: i32, why: &str) -> ! {
    tell(&["ends", why]);
    std::process::exit(code);
}

/// Why a batch has to be produced again.
enum Failed {
    Produce(KafkaError),
    Commit(KafkaError),
}

struct Worker {
    settings: Settings,
    control: Control,
    source: Source,
    sink: Sink,
}

impl Worker {
    async fn open(settings: Settings, control: Control) -> KafkaResult<Self> {
        let sink = open_sink(&settings).await?;
        let source = Source::join(&settings)?;
        Ok(Self { settings, control, source, sink })
    }

    async fn run(mut self) -> KafkaResult<()> {
        let pace = Duration::from_millis(self.settings.get("pace").parse().expect("a number"));
        let mut count = 0_u64;
        while !self.control.quits() {
            let jobs = self.source.gather().await;
            if jobs.is_empty() {
                continue;
            }
            count += 1;
            let id = format!("{}:{count}", self.settings.get("id"));
            tell(&["batch", &id, &jobs.len().to_string()]);
            match self.dispatch(&jobs, &id).await {
                Ok(()) => tell(&["committed", &id]),
                Err(failed) => self.begin_again(&id, failed).await?,
            }
            tokio::time::sleep(pace).await;
        }
        self.source.leave();
        tell(&["bye"]);
        Ok(())
    }

    async fn dispatch(&self, jobs: &[Job], id: &str) -> Result<(), Failed> {
        // With the records: a later generation's would let an old batch pass.
        let member = self.source.member();
        let offsets = offsets_behind(jobs).map_err(Failed::Commit)?;
        tokio::task::block_in_place(|| self.control.reach("read"));
        if self.settings.transactional() {
            self.sink.begin().map_err(Failed::Produce)?;
        }
        self.sink.send(jobs, id).await.map_err(Failed::Produce)?;
        tell(&["produced", id]);
        tokio::task::block_in_place(|| self.control.reach("produced"));
        if self.settings.transactional() {
            let member = member.ok_or(Failed::Commit(KafkaError::ClientCreation("no member".to_owned())))?;
            self.sink.commit(offsets, member).await.map_err(Failed::Commit)
        } else {
            tokio::task::block_in_place(|| self.source.commit(&offsets)).map_err(Failed::Commit)
        }
    }

    /// Everything past the committed offset is produced again.
    async fn begin_again(&mut self, id: &str, failed: Failed) -> KafkaResult<()> {
        let (what, error) = match &failed {
            Failed::Produce(error) => ("produce", error),
            Failed::Commit(error) => ("commit", error),
        };
        tell(&["rewind", id, what, &error.to_string()]);
        if self.settings.transactional() {
            if let Err(error) = self.sink.abort().await {
                // Fenced, or nobody knows how it ended: the next life finds out.
                end(3, &format!("abort: {error}"));
            }
        } else if matches!(failed, Failed::Produce(_)) {
            let fresh = open_sink(&self.settings).await?;
            let old = std::mem::replace(&mut self.sink, fresh);
            tokio::task::block_in_place(|| old.give_up());
        }
        tokio::task::block_in_place(|| self.source.rewind())
    }
}

async fn open_sink(settings: &Settings) -> KafkaResult<Sink> {
    let sink = Sink::open(settings)?;
    if settings.transactional() {
        while let Err(error) = sink.init_transactions().await {
            match &error {
                KafkaError::Transaction(told) if told.is_retriable() => eprintln!("init: {error}"),
                _ => return Err(error),
            }
        }
    }
    Ok(sink)
}

#[tokio::main(worker_threads = 2)]
async fn main() {
    let settings = Settings::from_arguments();
    if settings.is_bench() {
        return bench::run(settings).await.unwrap_or_else(|error| end(3, &error.to_string()));
    }
    let control = Control::listen();
    tokio::task::block_in_place(|| control.ready());
    let ran = match Worker::open(settings, control).await {
        Ok(worker) => worker.run().await,
        Err(error) => Err(error),
    };
    match ran {
        Ok(()) => std::process::exit(0),
        Err(error) => end(3, &error.to_string()),
    }
}
