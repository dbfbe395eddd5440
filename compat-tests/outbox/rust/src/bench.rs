//! Times the worker's batches for `scripts/bench.sh`: from the first send until the commit has returned.
//!
//! The worker joins its group and reads one record. It then dispatches made-up records with rising offsets, so that no
//! feeder takes processor time. The output has the marks and the result line of the benchmark driver.

use std::time::{Duration, Instant};

use rdkafka::error::{KafkaError, KafkaResult};

use crate::sink::{Sink, fnv1a};
use crate::source::{Job, Source, offsets_behind};
use crate::{Settings, open_sink};

const PAYLOAD_BYTES: usize = 512;
/// Kafka writes a transaction's markers after it has answered the commit.
const MARKERS_WITHIN: Duration = Duration::from_secs(5);

struct Bench {
    settings: Settings,
    source: Source,
    sink: Sink,
    /// One key for each shard.
    entities: Vec<Vec<u8>>,
    records: i64,
    sent: i64,
}

impl Bench {
    async fn batch(&mut self) -> KafkaResult<Duration> {
        let job = |offset: i64| Job {
            topic: self.settings.get("source").to_owned(),
            partition: 0,
            offset,
            entity: self.entities[offset as usize % self.entities.len()].clone(),
            payload: vec![offset as u8; PAYLOAD_BYTES],
        };
        let jobs: Vec<Job> = (self.sent..self.sent + self.records).map(job).collect();
        let (offsets, member) = (offsets_behind(&jobs)?, self.source.member().ok_or(KafkaError::Canceled)?);
        let began = Instant::now();
        if self.settings.transactional() {
            self.sink.begin()?;
            self.sink.send(&jobs, "bench").await?;
            self.sink.commit(offsets, member).await?;
        } else {
            self.sink.send(&jobs, "bench").await?;
            tokio::task::block_in_place(|| self.source.commit(&offsets))?;
        }
        self.sent += self.records;
        Ok(began.elapsed())
    }

    /// Runs batches for the seconds that the setting `name` gives, and returns how long each took.
    async fn run_for(&mut self, name: &str) -> KafkaResult<Vec<Duration>> {
        let until = Instant::now() + Duration::from_secs_f64(self.settings.get(name).parse().expect("seconds"));
        let mut times = vec![self.batch().await?];
        while Instant::now() < until {
            times.push(self.batch().await?);
        }
        Ok(times)
    }
}

/// Runs the benchmark. The shard topics must be empty, with one partition each.
pub async fn run(settings: Settings) -> KafkaResult<()> {
    let (sink, source) = (open_sink(&settings).await?, Source::join(&settings)?);
    while source.gather().await.is_empty() {}
    let shards: Vec<String> = settings.get("shards").split(',').map(str::to_owned).collect();
    let key_for =
        |shard| (0..).map(|key| format!("{key}").into_bytes()).find(|key| fnv1a(key) as usize % shards.len() == shard);
    let entities = (0..shards.len()).filter_map(key_for).collect();
    let records = settings.get("records").parse().expect("a number");
    let mut bench = Bench { settings, source, sink, entities, records, sent: 0 };
    bench.run_for("warmup").await?;
    println!(r#"{{"mark":"begin"}}"#);
    let began = Instant::now();
    let mut times = bench.run_for("duration").await?;
    let per_second = times.len() as f64 / began.elapsed().as_secs_f64();
    println!(r#"{{"mark":"end"}}"#);
    times.sort_unstable();
    let [p50, p99] = [50, 99].map(|percent| times[(times.len() - 1) * percent / 100].as_secs_f64() * 1e3);
    // In send order and on Kafka, each batch has this many markers, which take offsets too.
    let markers: i64 = bench.settings.get("markers").parse().expect("a number");
    bench.source.pause()?;
    let deadline = Instant::now() + MARKERS_WITHIN;
    let stored = loop {
        let is_last_try = Instant::now() >= deadline;
        let offsets = shards.iter().map(|shard| bench.source.end_offset(shard)).sum::<KafkaResult<i64>>()?;
        let stored = offsets - markers * bench.sent / bench.records;
        if stored >= bench.sent || is_last_try {
            break stored;
        }
    };
    let problems = if stored == bench.sent { String::new() } else { format!(r#""{stored} of {} stored""#, bench.sent) };
    println!(
        r#"{{"problems":[{problems}],"metrics":{{"tps":{per_second},"commit_p50_ms":{p50},"commit_p99_ms":{p99}}}}}"#
    );
    Ok(())
}
