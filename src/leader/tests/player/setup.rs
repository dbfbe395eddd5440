//! The set-up commands of a script: topics, settings, and producers in bulk.

use super::Player;
use crate::leader::Leader;
use crate::state::Machine;
use crate::state::command::{Command, ConfigChange, ConfigResource, Entry, FeatureLevel, NewTopic};
use crate::types::{ConnectionId, Offset, PartitionFacts, SegmentFacts, TopicId, TopicPartition};

/// The state of a new cluster whose members all run this build.
pub(super) fn new_machine() -> Machine {
    let mut machine = Machine::default();
    machine.set_feature_level(FeatureLevel::LATEST);
    machine
}

impl Player {
    pub(super) fn make_topic(&mut self, name: &str, partitions: i32) {
        let topic = self.new_topic(name, partitions);
        let entry = Entry { now_ms: self.now.wall_ms, command: Command::CreateTopics(vec![topic]) };
        self.apply_entry(&entry);
    }

    pub(super) fn alter(&mut self, name: &str, words: &[&str]) {
        self.alter_configs(&ConfigResource::Topic(self.topics[name]), words);
    }

    pub(super) fn alter_cluster(&mut self, words: &[&str]) {
        self.alter_configs(&ConfigResource::Broker, words);
    }

    pub(super) fn clean(&mut self, name: &str) -> String {
        let (topic, partition) = name.rsplit_once('-').expect("a partition");
        let of = TopicPartition { topic: self.topics[topic], partition: partition.parse().expect("a number") };
        let log = self.machine.topics().partition(of).expect("it exists");
        let one = |base| SegmentFacts { base: Offset(base), next: Offset(base + 1), bytes: 1, ..Default::default() };
        let segments = (log.log_start_offset.0..log.next_offset.0).map(one).collect();
        let facts = [PartitionFacts { of, segments, compacting: false }];
        let mut actions = self.leader.retain(&self.machine, self.now, &facts);
        actions.extend(self.leader.compact(&self.machine, self.now, &facts));
        if actions.is_empty() { "nothing is due".to_owned() } else { self.carry_out(actions) }
    }

    fn alter_configs(&mut self, resource: &ConfigResource, words: &[&str]) {
        let change = |word: &&str| {
            let (name, value) =
                word.split_once('=').map_or((*word, None), |(name, value)| (name, Some(value.to_owned())));
            ConfigChange { resource: resource.clone(), name: name.to_owned(), value }
        };
        let command = Command::AlterConfigs(words.iter().map(change).collect());
        if !words.is_empty() {
            self.apply_entry(&Entry { now_ms: self.now.wall_ms, command });
        }
    }

    pub(super) fn new_topic(&mut self, name: &str, partitions: i32) -> NewTopic {
        let mut id = [0; 16];
        id[14] = self.topics.len() as u8 + 1;
        id[15] = self.next_index as u8;
        self.topics.insert(name.to_owned(), TopicId(id));
        NewTopic { id: TopicId(id), name: name.to_owned(), partitions, configs: Vec::new() }
    }

    pub(super) fn set(&mut self, name: &str, value: &str) {
        let value: usize = value.parse().expect("a number");
        match name {
            "entry_bytes_max" => self.settings.entry_bytes_max = value,
            "staged_bytes_max" => self.settings.staged_bytes_max = value,
            "txn_bytes_max" => self.staging.txn_bytes_max = value,
            "fused" => self.settings.outbox.fused = value == 1,
            "flush_ms" => self.settings.outbox.flush_ms = value as u64,
            "offsets_retention_ms" => self.settings.offsets_retention_ms = value as i64,
            "rebalance_delay_ms" => self.settings.group_initial_rebalance_delay_ms = value as i32,
            other => panic!("no setting {other}"),
        }
        self.leader = self.new_leader();
        let actions = self.leader.start_term(&self.machine, self.term, self.now, ConnectionId(0));
        self.apply_hidden(actions);
    }

    pub(super) fn new_leader(&self) -> Leader {
        let mut leader = Leader::new(self.settings.clone());
        leader.change_staging(self.staging.clone());
        leader
    }

    /// `auto`, `memory` or `replicated`, from the next term on.
    pub fn stage_as(&mut self, mode: &str) {
        self.staging.auto = mode == "auto";
        self.leader.change_staging(self.staging.clone());
        self.stage_replicated(mode == "replicated");
    }

    /// What a node's setting says counts from its next term on.
    pub fn stage_replicated(&mut self, replicated: bool) {
        self.settings.replicated_staging = replicated;
        self.leader.change_settings(self.settings.clone());
    }

    /// So many idempotent producers from an id on, each with one batch written, a millisecond apart.
    pub(super) fn make_producers(&mut self, count: i64, first: i64) {
        for pid in first..first + count {
            self.now.wall_ms += 1;
            self.play("init -");
            self.play(&format!("produce - {pid}/0 a-0:0+1"));
            self.play("apply all");
        }
    }

    /// Three short transactions of an id, each with one record for `warm-0`. `v=3` makes them TV1.
    pub(super) fn make_busy(&mut self, id: &str, options: &[&str]) {
        if !self.topics.contains_key("warm") {
            self.make_topic("warm", 1);
        }
        let tv1 = options.contains(&"v=3");
        let client = if options.iter().any(|option| option.starts_with("client=")) { "" } else { "client=kgo" };
        for _ in 0..3 {
            let pair = self.machine.transactions().get(id).expect("the id has a producer").producer;
            let at = TopicPartition { topic: self.topics["warm"], partition: 0 };
            let written = self.machine.producers().at(pair.producer_id, at);
            let sequence = written.and_then(|written| written.expected(pair.epoch)).unwrap_or(0);
            let (pair, options) = (format!("{}/{}", pair.producer_id, pair.epoch), options.join(" "));
            if tv1 {
                self.play(&format!("add {id} {pair} warm-0"));
            }
            self.play(&format!("produce {id} {pair} warm-0:{sequence}+1 {options}"));
            self.play(&format!("end {id} {pair} commit {client} {options}"));
            self.play("apply all");
        }
    }

    /// So many open TV2 transactions.
    pub(super) fn make_stages(&mut self, count: i64) {
        for pid in 0..count {
            self.play(&format!("init t{pid}"));
            self.play("apply");
            self.play(&format!("produce t{pid} {pid}/0 a-0:0+1"));
        }
    }
}
