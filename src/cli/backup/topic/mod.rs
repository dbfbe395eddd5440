//! `katomic topic restore`: brings one topic back from a backup into a running cluster.
//!
//! The topic is restored into a scratch directory, and copied from there with its offsets, as a link would. Until the
//! copy is complete, it has `katomic.restore.state`. That makes other clients wait, and tells a later run what to
//! continue.

mod copy;
mod restored;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use clap::Args;
use kafka_protocol::ResponseError;
use serde_json::json;
use tokio::runtime::Runtime;

use super::restore::{self, Scratch};
use super::source::{Backup, Moment, Source};
use crate::cli::client::topics::{self, DELETE, NewTopic};
use crate::cli::client::{Client, Outcome};
use crate::cli::offline::PROGRESS_EVERY;
use crate::cli::output::{Output, counted, warn, write_stderr};
use crate::cli::records::{now_ms, position::date};
use crate::config::escape;
use crate::disk::{Disk, RealDisk};
use crate::log::offline::restore::deletion::{LastSeen, Search};
use crate::log::offline::restore::{RestoreOptions, RestoreReport, Tiered, Until};
use crate::types::restore::{RESTORE_STATE, RestoreState};
use crate::types::settings::{check_topic_config, declared};
use crate::types::{Term, TopicId};
use restored::{Content, Restored};

type Fallible<T> = Result<T, Box<dyn std::error::Error>>;
type Settings = BTreeMap<String, String>;

/// How long a deletion may take to reach the backup.
const BACKED_UP_WITHIN: Duration = Duration::from_secs(10);

/// Brings a topic back from a backup, with its partitions, settings, records, offsets and the groups' positions.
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

impl RestoreTopicArgs {
    fn target(&self) -> &str {
        self.new_name.as_ref().unwrap_or(&self.name)
    }

    /// Runs the command against the cluster at `bootstrap`.
    pub fn run(&self, bootstrap: &str) -> Fallible<Output> {
        crate::server::security::close_new_files();
        let (runtime, name, mut client) = (super::runtime()?, self.target(), Client::leader(bootstrap)?);
        self.config.iter().try_for_each(|(name, value)| check_topic_config(name, value))?;
        copy::probe(&mut client)?;
        let earlier = self.earlier_run(&mut client)?;
        let cluster = client.metadata(Some(Vec::new()))?.cluster_id.unwrap_or_default();
        let backup = self.source.find_preferring(&runtime, &cluster)?;
        let is_own = backup.cluster == *cluster;
        let (until, is_last_moment) = match (self.moment.until(), &earlier) {
            (Until::Latest | Until::Time(_), Some(earlier)) => (Until::Index(earlier.index), false),
            (Until::Latest, None) => {
                let seen = self.last_moment(&runtime, &backup, id_of(&mut client, &self.name)?, is_own)?;
                (Until::Index(seen.index), seen.deleted_ms.is_some())
            }
            (given, _) => (given, false),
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
        let mut content = from.content()?;
        if name != self.name {
            content.leave_out_kept_offsets();
        }
        let is_whole = earlier.map_or(is_last_moment && is_own && name == self.name, |earlier| earlier.is_whole);
        let state = RestoreState { index: report.last_index, original: from.public_id(), is_whole };
        match earlier {
            Some(earlier) if earlier == state => {}
            Some(_) => return Err(unfinished(name).into()),
            None => self.create(bootstrap, &from, state)?,
        }
        // Running consumers may have positions under this name, and epochs of the cluster that wrote the backup.
        let epoch = (!is_whole && name == self.name).then(|| if is_own { 0 } else { Term(report.term).leader_epoch() });
        let copied = copy::Target { bootstrap, name, state, epoch }.fill(&from, &content);
        let finished = copied.and_then(|()| finish(bootstrap, name, content.oldest_ms));
        finished.map_err(|error| format!("{error}. Topic {name} stays closed to clients; run this command again"))?;
        Ok(summary(name, &from, &content, &report))
    }

    /// Returns what an interrupted run has left. Fails if the name belongs to any other topic.
    fn earlier_run(&self, client: &mut Client) -> Fallible<Option<RestoreState>> {
        let name = self.target();
        if id_of(client, name)?.is_none() {
            return Ok(None);
        }
        let exists =
            || format!("topic {name} exists, and is not overwritten: choose another name with --as, or delete it");
        let state = setting(client, name, RESTORE_STATE)?.filter(|it| !it.is_empty()).ok_or_else(exists)?;
        let state = RestoreState::parse(&state).ok_or_else(|| unfinished(name))?;
        write_stderr(&format!("continuing the restore of {name} at entry {}\n", state.index));
        Ok(Some(state))
    }

    /// Finds the moment before the deletion. `live` is the running cluster's topic of that name.
    fn last_moment(
        &self,
        runtime: &Runtime,
        backup: &Backup,
        live: Option<TopicId>,
        is_own: bool,
    ) -> Fallible<LastSeen> {
        let (name, began, mut shown) = (&self.name, Instant::now(), Progress::new());
        let progress = &mut |index| shown.show(|| format!("looking for the deletion of {name}: entry {index}"));
        let mut search = Search { store: &backup.store, runtime: runtime.handle(), name, progress };
        // A topic that was created and deleted just now must be in the backup too.
        std::thread::sleep(if is_own { BACKED_UP_WITHIN / 10 } else { Duration::ZERO });
        let found = loop {
            let waited = began.elapsed();
            let found = search.run(self.moment.history).map_err(|error| restore::explain(&error))?;
            let patience = match found.topics.first() {
                Some(newest) if newest.deleted_ms.is_some() || Some(newest.id) == live => Duration::ZERO,
                Some(_) => BACKED_UP_WITHIN,
                None => BACKED_UP_WITHIN / 5,
            };
            if !is_own || waited >= patience {
                break found;
            }
            std::thread::sleep(BACKED_UP_WITHIN / 20);
        };
        if let Some(error) = &found.error {
            warn(&format!("a part of the backup could not be searched for {name}: {error}"));
        }
        let seen = choose(name, &found.topics, live)?;
        match seen.deleted_ms {
            Some(time) => write_stderr(&format!("{name} was deleted at {}, by entry {}\n", date(time), seen.index + 1)),
            None => warn(&format!(
                "the backup has no deletion of {name}; records after entry {} are not restored",
                seen.index
            )),
        }
        Ok(seen)
    }

    /// Creates the topic with its own settings and replication factor, closed to other clients.
    ///
    /// The cluster's default policy may compact by now, which is refused for a tiered topic. The topic then gets its
    /// old policy without compaction, so it loses no record that it would have kept.
    fn create(&self, bootstrap: &str, from: &Restored, state: RestoreState) -> Fallible<()> {
        let (name, mut client) = (self.target(), Client::leader(bootstrap)?);
        let mut settings = declared::settings(&from.topic.configs);
        let factor = from.topic.replication_factor().and_then(|factor| i16::try_from(factor).ok()).unwrap_or(-1);
        settings.extend(self.config.iter().cloned().chain([(RESTORE_STATE.to_owned(), state.to_string())]));
        let mut create = |settings: &Settings| {
            let (partitions, config) = (from.topic.partitions.len() as i32, &Vec::from_iter(settings.clone()));
            let mut with = |replicas| topics::create_one(&mut client, name, &NewTopic { partitions, replicas, config });
            match with(factor)?.0 {
                // This cluster has fewer nodes.
                outcome if outcome.code == ResponseError::InvalidReplicationFactor.code() => with(-1).map(|it| it.0),
                outcome => Ok(outcome),
            }
        };
        let is_invalid = |outcome: &Outcome| outcome.code == ResponseError::InvalidConfig.code();
        let mut outcome = create(&settings)?;
        if is_invalid(&outcome) && !settings.contains_key("cleanup.policy") {
            let policy = if from.topic.settings.delete { "delete" } else { "" };
            settings.insert("cleanup.policy".to_owned(), policy.to_owned());
            outcome = create(&settings)?;
            if outcome.code == 0 {
                warn(&format!("{name} has cleanup.policy={policy:?} now: its settings conflict with the default"));
            }
        }
        let hint = if is_invalid(&outcome) { " (--config NAME=VALUE replaces a setting)" } else { "" };
        Ok(outcome.check(name).map_err(|error| error + hint)?)
    }
}

/// Returns the topic that was lost and had records, or else the newest. A choice among several is the operator's.
fn choose(name: &str, topics: &[LastSeen], live: Option<TopicId>) -> Result<LastSeen, String> {
    // A topic that was restored whole appears again with its old id. While it lives, its last deletion counts.
    let is_restored = topics.iter().any(|seen| Some(seen.id) == live && seen.deleted_ms.is_some());
    let (mut topics, mut ids) = (topics.to_vec(), BTreeSet::new());
    topics.retain(|seen| !(is_restored && Some(seen.id) == live && seen.deleted_ms.is_none()));
    topics.retain(|seen| ids.insert(seen.id));
    let lost: Vec<&LastSeen> =
        topics.iter().filter(|seen| seen.was_written && (is_restored || Some(seen.id) != live)).collect();
    if lost.len() < 2 {
        return lost
            .first()
            .copied()
            .or(topics.first())
            .copied()
            .ok_or_else(|| format!("the backup has no topic {name}"));
    }
    let choice = |seen: &&LastSeen| {
        let end = seen
            .deleted_ms
            .map_or_else(|| "no deletion in the backup".to_owned(), |ms| format!("deleted at {}", date(ms)));
        format!("\n--to-index {}  {end}, offsets: {}", seen.index, seen.offsets)
    };
    let choices: String = lost.iter().rev().map(choice).collect();
    Err(format!("the backup has {} topics named {name}; choose one with its flag:{choices}", lost.len()))
}

fn unfinished(name: &str) -> String {
    format!("topic {name} is an unfinished restore of other records, or by an earlier release: delete it first")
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

/// Opens the topic to clients.
fn finish(bootstrap: &str, name: &str, oldest_ms: Option<i64>) -> Fallible<()> {
    let mut client = Client::leader(bootstrap)?;
    topics::alter(&mut client, name, &[(DELETE, RESTORE_STATE, None)])?.check(name)?;
    let mut value = |of| setting(&mut client, name, of).ok().flatten().unwrap_or_default();
    let kept_ms =
        value("retention.ms").parse::<i64>().ok().filter(|ms| *ms >= 0 && value("cleanup.policy").contains("delete"));
    if oldest_ms.zip(kept_ms).is_some_and(|(oldest_ms, kept_ms)| now_ms() - oldest_ms > kept_ms) {
        warn(&format!("{name} has records older than its retention.ms: raise that now to keep them"));
    }
    Ok(())
}

fn summary(name: &str, from: &Restored, content: &Content, report: &RestoreReport) -> Output {
    let (partitions, records, groups) = (from.topic.partitions.len(), content.records, content.groups.len());
    let (index, time) = (report.last_index, date(report.last_time_ms));
    let text = format!(
        "restored topic {name} as of entry {index} of {time}\npartitions: {partitions}, records: {records}, groups: {groups}; the records have their old offsets\n"
    );
    let shared = content.share_groups.iter().map(|(group, queues)| {
        let letters = Some(queues.unwritten_letters).filter(|count| *count > 0);
        let letters = letters
            .map(|count| format!("; {} will not be written", counted(count, "owed dead letter")))
            .unwrap_or_default();
        let (group, repeated) = (escape::line(group), counted(queues.repeated_records, "settled record"));
        format!("share group {group}: {repeated} will be delivered again{letters}\n")
    });
    let text = [text].into_iter().chain(shared).collect();
    let facts = json!({
        "topic": name, "last_index": index, "last_time": time, "partitions": partitions, "records": records,
        "groups": content.groups.keys().collect::<Vec<_>>(), "has_same_offsets": true,
        "share_groups": content.share_groups,
    });
    Output::Document(text, facts)
}
