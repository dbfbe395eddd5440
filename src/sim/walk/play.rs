//! Carries out the steps of a walk, and tells the model.

use super::link::Linked;
use super::model::{Bounds, Model};
use super::steps::{Plan, SEND_ORDER, Step, TOPICS};
use super::{Cluster, LinkStep, MACHINES, NodeSettings, Partition};

/// How long the load runs before each step.
const BETWEEN_MS: u64 = 700;
/// Enough for a segment to be sealed, uploaded and evicted.
const EVICTION_MS: u64 = 2_500;

/// A walk under way.
pub(super) struct Walk<'a> {
    pub cluster: &'a mut dyn Cluster,
    pub model: Model,
    pub members: Vec<usize>,
    pub settings: NodeSettings,
    /// Whether the store has lost objects since the leader last had to audit it.
    pub is_store_damaged: bool,
    pub has_acls: bool,
    /// The topic that was given one replica. No later step may change that.
    pub declared: Option<&'static str>,
    pub linked: Linked,
    /// The member that is down.
    lagging: Option<usize>,
}

/// Plays a walk on a cluster whose machines are empty. Panics if the cluster departs from the model.
pub fn play(cluster: &mut dyn Cluster, plan: &Plan) {
    let (members, settings) = (Vec::from_iter(0..plan.nodes), plan.settings);
    let mut walk = Walk {
        cluster,
        model: Model::default(),
        members,
        settings,
        is_store_damaged: false,
        has_acls: false,
        declared: None,
        linked: Linked::default(),
        lagging: None,
    };
    walk.start_all();
    TOPICS.into_iter().zip(plan.topics).for_each(|(topic, settings)| walk.create(topic, settings));
    TOPICS.into_iter().zip(plan.has_send_order).filter(|it| it.1).for_each(|it| walk.set(Some(it.0), SEND_ORDER));
    walk.cluster.use_clients();
    walk.cluster.set_load(true);
    walk.cluster.wait(EVICTION_MS);
    for (number, ((step, link), reads)) in plan.steps.iter().zip(&plan.link).zip(&plan.reads).enumerate() {
        walk.cluster.use_readers(reads.is_limited, reads.is_spread);
        walk.use_registry();
        if walk.settings.is_upgraded && walk.declared.replace(TOPICS[0]).is_none() {
            walk.cluster.declare_one_replica(TOPICS[0]);
        }
        walk.use_link(*link);
        walk.cluster.use_clients();
        if number % 4 == 1 {
            walk.cluster.rehearse_abort();
        }
        walk.cluster.note(&format!("step {step:?}"));
        walk.take(*step);
        walk.cluster.wait(BETWEEN_MS);
    }
    walk.cluster.note("the final checks");
    walk.take(Step::Upgrade);
    walk.cluster.use_readers(false, true);
    walk.use_registry();
    walk.cluster.use_clients();
    walk.cluster.empty_queues();
    walk.cluster.set_load(false);
    walk.check_all();
    walk.use_registry();
}

impl Walk<'_> {
    pub fn take(&mut self, step: Step) {
        let members = self.members.clone();
        let member = |number: usize| members[number % members.len()];
        match step {
            Step::Set(topic, settings) => self.set(topic, settings),
            Step::Recreate(settings) => {
                self.cluster.delete_topic(TOPICS[2]);
                self.create(TOPICS[2], if self.settings.is_tiering { settings } else { "" });
            }
            Step::AddPartition(topic) => {
                let count = self.partitions().iter().filter(|of| of.0 == topic).count() as i32;
                self.cluster.grow_topic(topic, count + 1);
                self.model.partitions.insert((topic, count), Bounds::default());
            }
            Step::DeleteRecords(topic, percent) => {
                let below = self.end((topic, 0)) * percent / 100;
                self.delete_records((topic, 0), below);
            }
            Step::Join if members.len() + 1 < MACHINES => self.join(),
            Step::Leave(number) if members.len() > 1 => self.leave(member(number)),
            Step::ReplaceAll => members.iter().for_each(|old| {
                self.join();
                self.leave(*old);
            }),
            Step::Replace(number) if members.len() > 2 => self.replace(member(number)),
            Step::ComeBack(number) if members.len() > 2 => self.come_back(member(number)),
            Step::Fill(is_leaders_smallest) => self.fill(is_leaders_smallest),
            Step::Lead(number) => {
                self.end_lag();
                self.cluster.lead(member(number));
            }
            Step::Prefer(number) if members.len() > 2 => self.prefer(member(number), member(number + 1)),
            Step::Restart(number, is_clean) => self.restart(member(number), is_clean),
            Step::Lag(number) if members.len() > 2 && self.lagging.is_none() => {
                self.lagging = Some(member(number));
                self.cluster.stop(member(number), false);
                self.cluster.wait(EVICTION_MS);
            }
            Step::Tiering(is_tiering) => self.roll(NodeSettings { is_tiering, ..self.settings }),
            Step::Backup(backup_seconds) => self.roll(NodeSettings { backup_seconds, ..self.settings }),
            Step::Upgrade if !self.settings.is_upgraded => {
                self.roll(NodeSettings { is_upgraded: true, ..self.settings })
            }
            Step::Acls(is_on) if self.settings.is_upgraded => {
                self.cluster.set_acls(is_on);
                self.has_acls = is_on;
            }
            Step::Verify => self.with_backup(Self::check_restore),
            Step::Recover => self.with_backup(Self::recover),
            Step::Undelete if self.settings.is_tiering && self.settings.is_upgraded => self.with_backup(Self::undelete),
            Step::Unmount(is_restarted) => {
                self.cluster.set_mounted(false);
                if is_restarted {
                    self.restart(members[0], true);
                }
                self.cluster.wait(2 * EVICTION_MS);
                self.cluster.set_mounted(true);
            }
            Step::Lose(part, number) => self.lose(part, number),
            Step::MoveStore { is_complete } => self.move_store(is_complete),
            Step::Replace(_) | Step::ComeBack(_) | Step::Prefer(_) => {}
            Step::Join | Step::Leave(_) | Step::Lag(_) | Step::Upgrade | Step::Undelete | Step::Acls(_) => {}
        }
    }

    fn use_registry(&mut self) {
        let running: Vec<usize> = self.members.iter().copied().filter(|node| self.lagging != Some(*node)).collect();
        self.cluster.use_registry(&running, self.settings.is_upgraded);
    }

    pub fn partitions(&self) -> Vec<Partition> {
        self.model.partitions.keys().copied().collect()
    }

    pub fn end(&mut self, of: Partition) -> i64 {
        self.cluster.written(of).last().map_or(0, |(offsets, _)| offsets.end)
    }

    /// Brings the model up to now. Call it after an operation that ends a setting, before the model learns of that.
    pub fn advance(&mut self) {
        for of in self.partitions() {
            let end = self.end(of);
            self.model.advance(of, end, self.settings.is_tiering);
        }
    }

    fn create(&mut self, topic: &'static str, settings: &'static str) {
        self.cluster.create_topic(topic, settings);
        self.model.create(topic, settings);
    }

    pub fn set(&mut self, topic: Option<&'static str>, settings: &'static str) {
        if self.cluster.set(topic, settings) {
            self.advance();
            self.model.set(topic, settings);
        }
    }

    pub fn delete_records(&mut self, of: Partition, below: i64) {
        self.cluster.delete_records(of, below);
        self.model.delete_records(of, below);
    }

    pub fn start_all(&mut self) {
        self.members.iter().for_each(|node| self.cluster.start(*node, self.settings, &self.members));
        self.members.iter().for_each(|node| self.cluster.await_ready(*node));
    }

    pub fn stop_all(&mut self) {
        self.end_lag();
        self.members.iter().for_each(|node| self.cluster.stop(*node, false));
    }

    pub fn end_lag(&mut self) {
        if let Some(node) = self.lagging.take() {
            self.cluster.start(node, self.settings, &self.members);
            self.cluster.await_ready(node);
        }
    }

    fn restart(&mut self, node: usize, is_clean: bool) {
        self.end_lag();
        self.cluster.stop(node, is_clean);
        self.lagging = Some(node);
        self.end_lag();
    }

    fn roll(&mut self, settings: NodeSettings) {
        self.end_lag();
        for node in &self.members {
            self.cluster.stop(*node, true);
            self.cluster.start(*node, settings, &self.members);
            self.cluster.await_ready(*node);
        }
        self.advance();
        self.settings = settings;
    }

    pub fn spare(&self) -> usize {
        (0..=self.members.len()).find(|node| !self.members.contains(node)).expect("one machine is spare")
    }

    pub fn join(&mut self) {
        self.end_lag();
        let node = self.spare();
        self.cluster.start(node, self.settings, &self.members);
        self.cluster.add(node);
        self.cluster.await_ready(node);
        self.members.push(node);
    }

    pub fn leave(&mut self, node: usize) {
        self.lagging.take_if(|lagging| *lagging == node);
        self.end_lag();
        self.cluster.remove(node);
        self.members.retain(|other| *other != node);
    }

    fn lose(&mut self, part: &str, number: Option<usize>) {
        let mut keys = self.cluster.objects();
        keys.retain(|key| key.contains(part));
        if let Some(number) = number.filter(|_| !keys.is_empty()) {
            keys = vec![keys.swap_remove(number % keys.len())];
        }
        keys.iter().for_each(|key| self.cluster.lose(key));
        self.is_store_damaged = true;
        if keys.iter().any(|key| key.contains("/data/")) {
            self.advance();
            self.model.lose();
        }
    }

    fn move_store(&mut self, is_complete: bool) {
        if !is_complete {
            self.cluster.copy_store();
            self.cluster.wait(EVICTION_MS);
        }
        self.stop_all();
        if is_complete {
            self.cluster.copy_store();
        }
        self.cluster.switch_store();
        self.start_all();
        if !is_complete {
            self.advance();
            self.model.lose();
        }
    }

    /// Stops the load, and does `work` if the cluster reports that it is backed up.
    fn with_backup(&mut self, work: fn(&mut Self)) {
        // At the last release's feature level, a lost bundle cannot be replaced.
        if self.settings.backup_seconds.is_some() {
            self.take(Step::Upgrade);
            self.cluster.set_load(false);
            if self.await_backup() {
                work(self);
            }
            self.cluster.set_load(true);
        }
    }

    fn recover(&mut self) {
        self.check_restore();
        if self.cluster.recover() {
            (self.members, self.lagging) = (vec![0], None);
            self.model.set(None, "katomic.retention.paused=true");
            if self.linked.state == Some(LinkStep::Copy) {
                self.linked.state = Some(LinkStep::Pause);
            }
            self.start_all();
        }
    }

    fn undelete(&mut self) {
        self.set(None, "katomic.retention.paused=true");
        self.check_leader();
        if self.cluster.undelete(TOPICS[2]) {
            let restored = self.model.partitions.iter_mut().filter(|(of, _)| of.0 == TOPICS[2]);
            restored.for_each(|(_, bounds)| (bounds.may_be_remote, bounds.may_be_lost) = (0, 0));
            self.check_leader();
        }
        self.set(None, "katomic.retention.paused=false");
    }
}
