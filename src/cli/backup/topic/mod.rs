//! `katomic topic restore`: brings one topic back from a backup into a running cluster.
//!
//! The topic is restored into a scratch directory, and copied from there through Kafka's protocol. Until the copy is
//! complete, it has settings that change no record, and `katomic.restore.state`. That makes other clients wait, and
//! tells a later run what to continue.

mod copy;
mod restored;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use clap::Args;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::InitProducerIdRequest;
use serde_json::json;
use tokio::runtime::Runtime;

use super::restore::{self, Scratch};
use super::source::{Backup, Moment, Source};
use crate::cli::client::topics::{self, DELETE, NewTopic, SET};
use crate::cli::client::{Client, Outcome, check};
use crate::cli::offline::PROGRESS_EVERY;
use crate::cli::output::{Output, warn, write_stderr};
use crate::cli::records::{now_ms, position::date};
use crate::disk::{Disk, RealDisk};
use crate::log::offline::restore::deletion::Search;
use crate::log::offline::restore::{RestoreOptions, RestoreReport, Tiered, Until};
use crate::state::topics::RESTORE_STATE;
use crate::types::TopicId;
use crate::types::settings::check_topic_config;
use restored::{Content, Restored};

type Fallible<T> = Result<T, Box<dyn std::error::Error>>;
type Settings = BTreeMap<String, String>;

/// How long a deletion may take to reach the backup.
const BACKED_UP_WITHIN: Duration = Duration::from_secs(10);

/// The settings under which every batch is stored as it is, and stays. None is the default.
const WHILE_COPYING: [(&str, Option<&str>); 10] = [
    ("cleanup.policy", Some("delete")),
    ("compression.type", Some("producer")),
    ("katomic.dedupe.header", None),
    ("max.message.bytes", Some("104857600")),
    ("message.timestamp.after.max.ms", Some("9223372036854775807")),
    ("message.timestamp.before.max.ms", Some("9223372036854775807")),
    ("message.timestamp.type", Some("CreateTime")),
    ("remote.log.copy.disable", None),
    ("retention.bytes", Some("-1")),
    ("retention.ms", Some("-1")),
];

/// Brings a topic back from a backup, with its partitions, settings, records and the groups' positions.
///
/// Without --to-time and --to-index it takes the moment before the topic's deletion. It never writes to an existing
/// topic. After an interruption, run it again.
#[derive(Debug, Args)]
pub(in crate::cli) struct RestoreTopicArgs {
    /// The topic's name in the backup.
    name: String,
    /// The name of the restored topic [default: its name in the backup]
    #[arg(long = "as", value_name = "NAME")]
    new_name: Option<String>,
    /// Overrides a topic setting, such as a retention that would delete the restored records. May be repeated.
    #[arg(long, short, value_name = "NAME=VALUE", value_parser = topics::setting)]
    config: Vec<(String, String)>,
    /// Where to create the scratch directory. It needs space for the topic, a base backup and the Raft log since that
    /// base [default: TMPDIR, or /tmp]
    #[arg(long, value_name = "DIR")]
    scratch_dir: Option<PathBuf>,
    #[command(flatten)]
    moment: Moment,
    #[command(flatten)]
    source: Source,
}

/// Prints lines on standard error, at intervals.
struct Progress(Instant);

impl Progress {
    fn new() -> Self {
        Self(Instant::now())
    }

    fn show(&mut self, line: impl FnOnce() -> String) {
        if self.0.elapsed() >= PROGRESS_EVERY {
            self.0 = Instant::now();
            write_stderr(&(line() + "\n"));
        }
    }
}

/// The value of [`RESTORE_STATE`].
struct State {
    producer_id: i64,
    /// The last entry that is restored.
    index: u64,
    /// The id and the number of records of the topic in the backup.
    source: String,
}

impl State {
    fn parse(text: &str) -> Option<Self> {
        let [producer_id, index, source] = text.splitn(3, ' ').collect::<Vec<_>>().try_into().ok()?;
        Some(Self { producer_id: producer_id.parse().ok()?, index: index.parse().ok()?, source: source.to_owned() })
    }
}

impl RestoreTopicArgs {
    fn target(&self) -> &str {
        self.new_name.as_ref().unwrap_or(&self.name)
    }

    /// Runs the command against the cluster at `bootstrap`.
    pub fn run(&self, bootstrap: &str) -> Fallible<Output> {
        crate::server::security::close_new_files();
        let (runtime, name, mut client) = (super::runtime()?, self.target(), Client::leader(bootstrap)?);
        self.config.iter().try_for_each(|(name, value)| check_topic_config(name, value))?;
        let earlier = self.earlier_run(&mut client)?;
        let cluster = client.metadata(Some(Vec::new()))?.cluster_id.unwrap_or_default();
        let backup = self.source.find_preferring(&runtime, &cluster)?;
        let until = match (self.moment.until(), &earlier) {
            (Until::Latest | Until::Time(_), Some(earlier)) => Until::Index(earlier.index),
            (Until::Latest, None) => {
                self.last_moment(&runtime, &backup, id_of(&mut client, &self.name)?, backup.cluster == *cluster)?
            }
            (given, _) => given,
        };
        let scratch = Scratch::create(&self.scratch_dir.clone().unwrap_or_else(std::env::temp_dir), &runtime)?;
        let disk: Arc<dyn Disk> = Arc::new(RealDisk { bypass_fsync: true, ..RealDisk::default() });
        let options = RestoreOptions {
            until,
            ..restore::options(&backup, &self.moment, scratch.0.clone(), 0, Tiered::Only(self.name.clone()))
        };
        let report = restore::run(&disk, &runtime, &backup, &options)?;
        report.notes.iter().for_each(|note| warn(note));
        let from = Restored::open(disk, &options.segments_dir, &self.name)?;
        let from =
            from.ok_or_else(|| format!("the backup has no topic {} at entry {}", self.name, report.last_index))?;
        let content = from.content()?;
        let source = format!("{} {}", from.topic.id, content.records.iter().sum::<i64>());
        let settings: Settings = from.topic.configs.clone().into_iter().chain(self.config.clone()).collect();
        let producer_id = match earlier {
            Some(earlier) if (earlier.index, &earlier.source) == (report.last_index, &source) => earlier.producer_id,
            Some(_) => {
                return Err(format!("topic {name} is an unfinished restore of other records: delete it first").into());
            }
            None => create(bootstrap, name, (&from, &settings), &format!("{} {source}", report.last_index))?,
        };
        let copied = copy::Target { bootstrap, name, producer_id }.fill(&from, &content);
        let finished = copied.and_then(|()| finish(bootstrap, name, (&from, &settings), content.oldest_ms));
        finished.map_err(|error| format!("{error}. Topic {name} stays closed to clients; run this command again"))?;
        Ok(summary(name, &from, &content, &report))
    }

    /// Returns what an interrupted run has left. Fails if the name belongs to any other topic.
    fn earlier_run(&self, client: &mut Client) -> Fallible<Option<State>> {
        let name = self.target();
        if id_of(client, name)?.is_none() {
            return Ok(None);
        }
        let exists =
            || format!("topic {name} exists, and is not overwritten: choose another name with --as, or delete it");
        let state = setting(client, name, RESTORE_STATE)?.as_deref().and_then(State::parse).ok_or_else(exists)?;
        write_stderr(&format!("continuing the restore of {name} at entry {}\n", state.index));
        Ok(Some(state))
    }

    /// Finds the moment before the deletion. `live` is the running cluster's topic of that name.
    fn last_moment(&self, runtime: &Runtime, backup: &Backup, live: Option<TopicId>, is_own: bool) -> Fallible<Until> {
        let (name, began, mut shown) = (&self.name, Instant::now(), Progress::new());
        let progress = &mut |index| shown.show(|| format!("looking for the deletion of {name}: entry {index}"));
        let mut search = Search { store: &backup.store, runtime: runtime.handle(), name, progress };
        let seen = loop {
            let is_last_try = !is_own || began.elapsed() >= BACKED_UP_WITHIN;
            match search.run(self.moment.history, live).map_err(|error| restore::explain(&error))? {
                Some(seen) if seen.deleted_ms.is_some() || Some(seen.id) == live || is_last_try => break seen,
                None if !is_own || began.elapsed() >= BACKED_UP_WITHIN / 5 => {
                    return Err(format!("the backup has no topic {name}").into());
                }
                Some(_) | None => std::thread::sleep(BACKED_UP_WITHIN / 20),
            }
        };
        match seen.deleted_ms {
            Some(time) => write_stderr(&format!("{name} was deleted at {}, by entry {}\n", date(time), seen.index + 1)),
            None => warn(&format!(
                "the backup has no deletion of {name}; records after entry {} are not restored",
                seen.index
            )),
        }
        Ok(Until::Index(seen.index))
    }
}

fn id_of(client: &mut Client, name: &str) -> Fallible<Option<TopicId>> {
    let topic = client.metadata(Some(vec![name]))?.topics.pop().ok_or("the answer names no topic")?;
    if topic.error_code == ResponseError::UnknownTopicOrPartition.code() {
        return Ok(None);
    }
    Outcome::new(topic.error_code, None).check(name)?;
    Ok(Some(TopicId(topic.topic_id.into_bytes())))
}

fn setting(client: &mut Client, topic: &str, name: &str) -> Fallible<Option<String>> {
    Ok(topics::settings(client, topic)?
        .into_iter()
        .find(|it| &*it.name == name)
        .and_then(|it| Some(it.value?.to_string())))
}

/// Offers the topic's settings to the cluster, and returns the cleanup policy that had to be added.
///
/// The cluster's default policy may compact by now, which is refused for a tiered topic. The topic then gets its old
/// policy without compaction, so it loses no record that it would have kept.
fn offer(
    name: &str,
    (from, settings): (&Restored, &Settings),
    mut request: impl FnMut(&Settings) -> Result<Outcome, String>,
) -> Fallible<Option<&'static str>> {
    let is_invalid = |outcome: &Outcome| outcome.code == ResponseError::InvalidConfig.code();
    let (mut outcome, mut added) = (request(settings)?, None);
    if is_invalid(&outcome) && !settings.contains_key("cleanup.policy") {
        let (policy, mut settings) = (if from.topic.settings.delete { "delete" } else { "" }, settings.clone());
        settings.insert("cleanup.policy".to_owned(), policy.to_owned());
        (outcome, added) = (request(&settings)?, Some(policy));
    }
    let hint = if is_invalid(&outcome) { " (--config NAME=VALUE replaces a setting)" } else { "" };
    outcome.check(name).map_err(|error| error + hint)?;
    Ok(added)
}

/// Creates the topic for the copy, and returns the producer id that may write to it.
fn create(bootstrap: &str, name: &str, (from, settings): (&Restored, &Settings), state: &str) -> Fallible<i64> {
    let (mut client, mut config) = (Client::leader(bootstrap)?, settings.clone());
    let partitions = from.topic.partitions.len() as i32;
    // Settings that the cluster no longer accepts must fail before the copy, not after it.
    offer(name, (from, settings), |settings| {
        let config = &Vec::from_iter(settings.clone());
        topics::validate_one(&mut client, name, &NewTopic { partitions, replicas: -1, config })
    })?;
    let producer = client.request(&InitProducerIdRequest::default().with_transactional_id(None), 4)?;
    check(producer.error_code, None)?;
    config.retain(|name, _| WHILE_COPYING.iter().all(|(other, _)| other != name));
    config.extend(WHILE_COPYING.iter().filter_map(|(name, value)| Some(((*name).to_owned(), (*value)?.to_owned()))));
    if settings.get("cleanup.policy").map_or(from.topic.settings.compact, |policy| policy.contains("compact")) {
        // A topic that a default tiers meanwhile could not be compacted afterwards.
        config.entry("remote.storage.enable".to_owned()).or_insert(false.to_string());
    }
    config.insert(RESTORE_STATE.to_owned(), format!("{} {state}", producer.producer_id.0));
    let new = NewTopic { partitions, replicas: -1, config: &Vec::from_iter(config) };
    topics::create_one(&mut client, name, &new)?.0.check(name)?;
    Ok(producer.producer_id.0)
}

/// Gives the topic its own settings, which opens it to clients.
fn finish(bootstrap: &str, name: &str, topic: (&Restored, &Settings), oldest_ms: Option<i64>) -> Fallible<()> {
    let mut client = Client::leader(bootstrap)?;
    let added = offer(name, topic, |settings| {
        let temporary = WHILE_COPYING.iter().map(|(name, _)| *name).chain(["remote.storage.enable", RESTORE_STATE]);
        let removed = temporary.filter(|name| !settings.contains_key(*name)).map(|name| (DELETE, name, None));
        let set = settings.iter().map(|(name, value)| (SET, &**name, Some(&**value)));
        topics::alter(&mut client, name, &removed.chain(set).collect::<Vec<_>>())
    })?;
    if let Some(policy) = added {
        warn(&format!("{name} has cleanup.policy={policy:?} now: its settings conflict with the default"));
    }
    let mut value = |of| setting(&mut client, name, of).ok().flatten().unwrap_or_default();
    let kept_ms =
        value("retention.ms").parse::<i64>().ok().filter(|ms| *ms >= 0 && value("cleanup.policy").contains("delete"));
    if oldest_ms.zip(kept_ms).is_some_and(|(oldest_ms, kept_ms)| now_ms() - oldest_ms > kept_ms) {
        warn(&format!("{name} has records older than its retention.ms: raise that now to keep them"));
    }
    Ok(())
}

fn summary(name: &str, from: &Restored, content: &Content, report: &RestoreReport) -> Output {
    let (partitions, records, groups) =
        (content.records.len(), content.records.iter().sum::<i64>(), content.groups.len());
    let has_same_offsets = from.topic.partitions.iter().map(|it| &it.next_offset.0).eq(&content.records);
    let offsets =
        if has_same_offsets { "the records have their old offsets" } else { "the records have new offsets, from 0 on" };
    let (index, time) = (report.last_index, date(report.last_time_ms));
    let text = format!(
        "restored topic {name} as of entry {index} of {time}\npartitions: {partitions}, records: {records}, groups: {groups}; {offsets}\n"
    );
    let facts = json!({
        "topic": name, "last_index": index, "last_time": time, "partitions": partitions, "records": records,
        "groups": content.groups.keys().collect::<Vec<_>>(), "has_same_offsets": has_same_offsets,
    });
    Output::Document(text, facts)
}
