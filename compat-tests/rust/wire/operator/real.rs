//! The walk's operations, by the commands and requests that an operator uses.

use kafka_protocol::ResponseError as E;
use serde_json::Value;

use super::residents::{KEPT, MOVED};
use super::site::{MIRROR, SPARE, Site, ask};
use super::walk::{Batch, Cluster, Contents, Health, LinkStep, NO_RECORD, NodeSettings, Partition, pairs};
use crate::changing::{DELETE, SET, change};
use crate::client::Client;
use crate::harness::{copy, found, paths, until};
use crate::requests::{BROKER, EARLIEST, LATEST, TOPIC, name};
use crate::send_order::Read;
use crate::{fetching, link, offsets, retention};

impl Site {
    fn offset(&self, node: usize, (topic, partition): Partition, which: i64) -> Option<i64> {
        let mut client = Client::connect(&self.machines[node].kafka)?;
        Some(offsets::list(&mut client, &name(topic), partition, which, 10)).filter(|it| it.0 == 0).map(|it| it.2)
    }

    /// Returns the leader's answer to ListOffsets.
    pub fn listed(&self, of: Partition, which: i64) -> i64 {
        found("ListOffsets", || self.offset(self.leader(), of, which))
    }

    /// Reads committed records, and returns one element for each offset from `from` on.
    fn fetch(&self, node: usize, (topic, partition): Partition, from: i64) -> Vec<Batch> {
        let request = fetching::request(&name(topic), &[(partition, from)]).with_max_wait_ms(100);
        let response = ask(&self.machines[node].kafka, &request.with_isolation_level(1), 11);
        let Some(fetched) = response.and_then(|mut it| it.responses.pop()?.partitions.pop()) else { return Vec::new() };
        let read = Read::of(&fetched);
        let number = |at| read.records.iter().find(|it| it.0 == at).map_or(NO_RECORD, |it| it.1.parse().unwrap());
        (from..read.next_offset.unwrap_or(from)).map(|at| (at..at + 1, number(at))).collect()
    }

    /// Returns the log start offset of a partition, and all its records.
    pub fn content(&self, node: usize, of: Partition) -> (i64, Vec<Batch>) {
        let [start, end] = [EARLIEST, LATEST].map(|which| found("ListOffsets", || self.offset(node, of, which)));
        let mut all = Vec::new();
        until("every record is read", || {
            all.extend(self.fetch(node, of, start + all.len() as i64));
            start + all.len() as i64 >= end
        });
        (start, all)
    }
}

impl Cluster for Site {
    fn note(&mut self, text: &str) {
        self.notes.push(text.to_owned());
    }

    fn wait(&mut self, ms: u64) {
        std::thread::sleep(std::time::Duration::from_millis(ms));
    }

    fn set_load(&mut self, is_on: bool) {
        self.load.lock().set_on(is_on);
    }

    fn written(&mut self, of: Partition) -> Vec<Batch> {
        (0..).zip(&self.load.lock().written[&of]).map(|(offset, number)| (offset..offset + 1, *number)).collect()
    }

    fn start(&mut self, node: usize, settings: NodeSettings, seeds: &[usize]) {
        let seeds: Vec<&str> = seeds.iter().map(|seed| &*self.machines[*seed].rpc).collect();
        let mut words = format!(
            "serve --node-id {node} --seeds {} --set katomic.store.url={} --set remote.log.storage.system.enable={} \
             --set katomic.checkpoint.interval.ms=1000 --set log.retention.check.interval.ms=400 \
             --set log.cleaner.backoff.ms=400",
            seeds.join(","),
            self.store.display(),
            settings.is_tiering
        );
        words.extend(self.http.get(node).map(|at| format!(" --pandaproxy-addr {at} {}", super::one_round::SETTINGS)));
        words.extend(self.http.get(node).map(|_| " --set katomic.page.records=true"));
        words.extend(self.source.as_ref().map(|source| format!(" --set {}", source.setting())));
        words.extend(settings.backup_seconds.map(|seconds| format!(" --set katomic.backup.retention.ms={seconds}s")));
        words.extend((!settings.is_upgraded).then_some(" --set katomic.feature.level.max=1"));
        self.launch(node, &words);
    }

    fn await_ready(&mut self, node: usize) {
        until("a node is ready", || {
            assert!(!self.machines[node].has_failed(), "{}", self.machines[node].log());
            self.page(node, "/v1/status/ready").is_some()
        });
    }

    fn stop(&mut self, node: usize, is_clean: bool) {
        if is_clean { self.machines[node].terminate() } else { self.machines[node].kill() }
    }

    fn add(&mut self, node: usize) {
        self.must(&format!("cluster add {} ADMIN", self.machines[node].rpc));
    }

    fn remove(&mut self, node: usize) {
        self.must(&format!("cluster remove {node} ADMIN"));
        self.machines[node].erase();
    }

    fn lead(&mut self, node: usize) {
        while self.leader() != node {
            self.must(&format!("cluster transfer --to {node} ADMIN"));
        }
    }

    fn create_topic(&mut self, topic: &'static str, settings: &str) {
        let flags: String =
            pairs(settings).filter_map(|(name, value)| Some(format!(" -c {name}={}", value?))).collect();
        self.must(&format!("topic create {topic} -p 1 --if-not-exists -c segment.bytes=1500{flags}"));
        self.load.lock().written.insert((topic, 0), Vec::new());
    }

    fn delete_topic(&mut self, topic: &'static str) {
        self.load.lock().written.retain(|of, _| of.0 != topic);
        self.must(&format!("topic delete {topic} --if-exists"));
    }

    fn grow_topic(&mut self, topic: &'static str, partitions: i32) {
        self.must(&format!("topic add-partitions {topic} --total {partitions}"));
        self.load.lock().written.insert((topic, partitions - 1), Vec::new());
    }

    fn delete_records(&mut self, (topic, partition): Partition, below: i64) {
        until("DeleteRecords", || retention::delete(&mut self.client(), &name(topic), partition, below, 2).0 == 0);
    }

    fn set(&mut self, topic: Option<&'static str>, settings: &str) -> bool {
        let changes: Vec<_> =
            pairs(settings).map(|(name, value)| (name, value.map_or(DELETE, |_| SET), value)).collect();
        let ask =
            || change(&mut self.client(), topic.map_or(BROKER, |_| TOPIC), topic.unwrap_or_default(), &changes, 1);
        // A cluster-wide setting gets INVALID_REQUEST below its feature level.
        let too_early = if settings.contains("default.txn.order") { E::InvalidRequest } else { E::InvalidConfig };
        let decided = [0, E::InvalidConfig.code(), too_early.code()];
        let set = || found(settings, || Some(ask()).filter(|code| decided.contains(code))) == 0;
        let mut is_set = None;
        if settings.contains("txn.order") {
            let mut load = self.load.lock();
            load.has_send_order = true;
            load.transact_around(|| is_set = Some(set()));
        }
        is_set.unwrap_or_else(set)
    }

    fn declare_one_replica(&mut self, topic: &'static str) {
        // The feature level may not have risen yet.
        until("one replica", || self.set(Some(topic), "replication.factor=1") && self.has_one_replica(topic));
    }

    fn has_one_replica(&mut self, topic: &'static str) -> bool {
        crate::declared::replicas(&mut self.client(), topic).len() == 1
    }

    fn set_acls(&mut self, is_on: bool) {
        let admin = &self.machines[self.leader()].admin;
        self.must(&format!(
            "rpk cluster config set superusers=[ANONYMOUS] kafka_enable_authorization={is_on} --api-urls {admin}"
        ));
    }

    fn has_acls(&mut self) -> bool {
        found("the settings", || self.page(self.leader(), "/v1/cluster_config")).contains(r#"authorization":true"#)
    }

    fn use_registry(&mut self, nodes: &[usize], may_write: bool) {
        let Some(schemas) = &mut self.schemas else { return };
        nodes.iter().filter(|_| may_write).for_each(|node| schemas.write(*node));
        nodes.iter().for_each(|node| schemas.check(*node));
    }

    fn use_clients(&mut self) {
        self.give_residents_a_turn();
        self.give_workers_a_turn(false);
        self.check_page();
        self.check_monitor();
    }

    fn use_readers(&mut self, is_limited: bool, is_spread: bool) {
        self.give_readers_a_turn(is_limited, is_spread);
    }

    fn rehearse_abort(&mut self) {
        self.must("txn abort load --next-commit");
    }

    fn empty_queues(&mut self) {
        self.give_workers_a_turn(true);
    }

    fn check_queues(&mut self) {
        self.check_workers(None);
    }

    fn change_link(&mut self, state: Option<LinkStep>, step: LinkStep) {
        self.notes.push(format!("link {step:?}"));
        let (words, is_done) = match (state, step) {
            (None, _) => ("create --topics mirror|moved --groups linked --no-schemas", Value::from("copying")),
            (_, LinkStep::Copy) => ("resume", "copying".into()),
            (_, LinkStep::Pause) => ("pause", "paused".into()),
            // The source is always a record ahead of a paused link.
            (_, LinkStep::Promote) => ("promote --force", "promoted".into()),
            (Some(LinkStep::Promote), LinkStep::Delete) => ("delete", Value::Null),
            (_, LinkStep::Delete) => ("delete --with-topics", Value::Null),
        };
        self.prepare_residents(state, step);
        // A command whose response is lost may have taken effect, and would then be refused.
        until(words, || {
            let admin = &self.machines[self.leader()].admin;
            self.run(&format!("link {words} --admin-addr {admin}")).is_ok() || link::status(admin)["state"] == is_done
        });
        if step == LinkStep::Delete {
            self.must(&format!("topic delete {MIRROR} --if-exists"));
            self.must(&format!("topic delete {MOVED} --if-exists"));
        } else if state.is_none() {
            // The model does not follow what the store may lose of the mirror.
            self.must(&format!("topic describe {MIRROR}"));
            assert!(self.set(Some(MIRROR), "remote.storage.enable=false"));
            self.await_residents_copy();
        }
    }

    fn grow_source(&mut self, batches: &[Batch], is_copying: bool) {
        let Some(source) = &self.source else { return };
        for (offsets, number) in batches.iter().filter(|(_, number)| *number != NO_RECORD) {
            let mut data = source.data();
            data.log(MIRROR, 0).end = offsets.start;
            data.log(MIRROR, 0).write(&[&number.to_string()]);
        }
        let end = source.data().log(MIRROR, 0).end;
        until("the link has copied", || !is_copying || self.offset(self.leader(), (MIRROR, 0), LATEST) == Some(end));
    }

    fn read_mirror(&mut self) -> Vec<Batch> {
        self.content(self.leader(), (MIRROR, 0)).1
    }

    fn set_mounted(&mut self, is_mounted: bool) {
        let other = self.path("unmounted");
        std::fs::create_dir_all(&other).unwrap();
        let (here, flags) = (rustix::fs::CWD, rustix::fs::RenameFlags::EXCHANGE);
        rustix::fs::renameat_with(here, &self.store, here, &other, flags).unwrap();
        if is_mounted {
            std::fs::remove_dir_all(other).unwrap();
        }
    }

    fn objects(&mut self) -> Vec<String> {
        paths(&self.prefix()).iter().map(|path| path.strip_prefix(&self.store).unwrap().display().to_string()).collect()
    }

    fn lose(&mut self, key: &str) {
        // The leader may have deleted it since.
        let _ = std::fs::remove_file(self.store.join(key));
    }

    fn copy_store(&mut self) {
        copy(&self.store, &self.path("copy"));
    }

    fn switch_store(&mut self) {
        self.store.as_mut_os_string().push("-moved");
        std::fs::rename(self.path("copy"), &self.store).unwrap();
    }

    fn health(&mut self) -> Health {
        let range = |it: &Value| {
            let [partition, first, last] =
                ["partition", "first_offset", "last_offset"].map(|name| it[name].as_i64().unwrap());
            (it["topic"].as_str().unwrap().to_owned(), partition as i32, first..last + 1)
        };
        let overview = self.overview();
        let age = overview
            .get("store")
            .map_or_else(|| self.metric("katomic_backup_age_seconds"), |it| it["backup"]["age_seconds"].as_f64());
        let missing = overview["store"]["missing"].as_array().into_iter().flatten().map(range).collect();
        Health { missing, is_backed_up: age == Some(0.0), is_healthy: overview["is_healthy"] == true }
    }

    fn log_start(&mut self, of: Partition) -> i64 {
        self.listed(of, EARLIEST)
    }

    fn read(&mut self, of: Partition, from: i64) -> Vec<Batch> {
        self.fetch(self.leader(), of, from)
    }

    fn restore(&mut self, partitions: &[Partition]) -> Result<Contents, String> {
        self.run(&format!("restore --from {} --data-dir data-{SPARE} --download-all", self.prefix().display()))?;
        self.launch(SPARE, "serve");
        self.await_ready(SPARE);
        // The backup's age is sampled, so it can still be 0 just after a topic was created.
        let mut client = Client::connect(&self.machines[SPARE].kafka).unwrap();
        for &(topic, partition) in partitions {
            if offsets::list(&mut client, &name(topic), partition, LATEST, 10).0 == E::UnknownTopicOrPartition.code() {
                self.machines[SPARE].erase();
                return Err(format!("the backup lacks {topic}"));
            }
        }
        let contents = partitions.iter().map(|of| (*of, self.content(SPARE, *of))).collect();
        self.use_registry(&[SPARE], false);
        self.check_workers(Some(SPARE));
        self.machines[SPARE].erase();
        Ok(contents)
    }

    fn recover(&mut self) -> bool {
        let prefix = self.prefix();
        (0..SPARE).for_each(|node| self.machines[node].erase());
        let (store, cluster) = (self.store.display(), prefix.file_name().unwrap().display());
        self.run(&format!("restore --from {store} --cluster={cluster} --data-dir data-0 --node-id 0")).unwrap();
        std::fs::remove_dir_all(prefix).unwrap();
        self.schemas.iter_mut().for_each(|schemas| schemas.is_restored = true);
        true
    }

    fn undelete(&mut self, topic: &'static str) -> bool {
        for topic in [topic, KEPT] {
            self.must(&format!("topic delete {topic} --if-exists"));
            let restore = format!("topic restore {topic} --from {}", self.store.display());
            // Of several topics of this name, the newest is listed last.
            if let Err(choices) = self.run(&restore) {
                let index = choices.rsplit_once("  --to-index ").expect(&choices).1.split(' ').next().unwrap();
                self.run(&format!("{restore} --to-index {index}")).unwrap();
            }
        }
        true
    }
}
