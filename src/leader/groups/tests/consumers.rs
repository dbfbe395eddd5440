//! Random histories of consumer groups. Members of both protocols join, leave, crash, restart and lose responses, and
//! leaders change with and without their last write. No partition ever has two readers, and in the end each has one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use proptest::prelude::*;

use super::{at, caller, join_request, member, settings};
use crate::leader::Action;
use crate::leader::groups::Groups;
use crate::leader::groups::consumer::member::AWAY;
use crate::leader::groups::consumer_protocol::{self, sample};
use crate::leader::groups::writes::Marked;
use crate::leader::request::*;
use crate::state::Machine;
use crate::state::command::{Command, Entry, FeatureLevel, GroupChange, NewPartitions, NewTopic};
use crate::types::{LogIndex, Refusal, Term, TopicId, TopicPartition};

/// Clients 0 to 2 use the consumer protocol, and 3 to 5 the classic one. Clients 0, 1 and 3 are static members, and 1
/// and 3 share an instance id.
const CLIENTS: usize = 6;
const TOPIC: TopicId = TopicId([7; 16]);

fn instance_of(client: usize) -> Option<Arc<str>> {
    [Some("i0"), Some("i1"), None, Some("i1"), None, None][client].map(Arc::from)
}

fn is_classic(client: usize) -> bool {
    client >= 3
}

#[derive(Clone, Debug)]
enum Step {
    /// What the client does next by itself. `settles`: it has reconciled by then; `lost`: the answer does not arrive.
    Act {
        client: usize,
        settles: bool,
        lost: bool,
    },
    Leave {
        client: usize,
    },
    /// A static member leaves for a while, anybody else for good.
    Away {
        client: usize,
    },
    /// The process dies and another takes its place.
    Restart {
        client: usize,
    },
    Wait {
        ms: u64,
    },
    Grow,
    /// The leader changes. It takes the inner step first, and what that would write is lost.
    Failover(Box<Step>),
}

fn step() -> impl Strategy<Value = Step> {
    let client = 0..CLIENTS;
    prop_oneof![
        20 => (client.clone(), prop::bool::weighted(0.7), prop::bool::weighted(0.15))
            .prop_map(|(client, settles, lost)| Step::Act { client, settles, lost }),
        1 => client.clone().prop_map(|client| Step::Leave { client }),
        1 => client.clone().prop_map(|client| Step::Away { client }),
        1 => client.clone().prop_map(|client| Step::Restart { client }),
        1 => client.prop_map(|client| Step::Failover(Box::new(Step::Act { client, settles: true, lost: true }))),
        1 => (1_u64..50_000).prop_map(|ms| Step::Failover(Box::new(Step::Wait { ms }))),
        2 => (1_u64..20_000).prop_map(|ms| Step::Wait { ms }),
        1 => Just(Step::Grow),
    ]
}

/// As a JoinGroup answer names it.
type JoinedMember = (Arc<str>, Option<Arc<str>>, Bytes);

/// What a classic member waits for, or does next.
#[derive(Clone, Debug, Default, PartialEq)]
enum Next {
    #[default]
    Join,
    /// With the assignments, if it leads.
    Sync(Vec<(Arc<str>, Bytes)>),
    Beat,
    Answer,
}

#[derive(Clone, Debug, Default)]
struct Client {
    member_id: String,
    epoch: i32,
    /// What it was told to read, and what it reads.
    told: BTreeSet<TopicPartition>,
    reads: BTreeSet<TopicPartition>,
    next: Next,
    /// It stays away.
    gone: bool,
}

impl Client {
    fn begin_anew(&mut self) {
        (self.epoch, self.next) = (0, Next::Join);
        self.told.clear();
        self.reads.clear();
    }
}

struct World {
    groups: Groups,
    machine: Machine,
    clients: Vec<Client>,
    now_ms: u64,
    last: u64,
    /// Classic requests not answered yet, and whether the answer will arrive.
    open: BTreeMap<Token, (usize, bool)>,
    partitions: i32,
}

impl World {
    fn new() -> Self {
        let mut world = Self {
            groups: Groups::new(settings()),
            machine: Machine { feature_level: FeatureLevel::LATEST, ..Machine::default() },
            clients: vec![Client::default(); CLIENTS],
            now_ms: 0,
            last: 0,
            open: BTreeMap::new(),
            partitions: 4,
        };
        world.groups.begin(&world.machine, at(0));
        let topic = NewTopic { id: TOPIC, name: "t".into(), partitions: 4, configs: Vec::new() };
        world.apply(Command::CreateTopics(vec![topic]));
        (0..CLIENTS).for_each(|client| world.restart(client));
        world
    }

    fn apply(&mut self, command: Command) {
        let index = LogIndex(self.machine.applied().map_or(0, |(index, _)| index.0 + 1));
        self.machine.apply(index, Term(1), &Entry { now_ms: 0, command });
        self.groups.topics_changed(["t"].into_iter());
    }

    fn restart(&mut self, client: usize) {
        self.last += 1;
        let member_id = if is_classic(client) { String::new() } else { format!("c{client}-{}", self.last) };
        self.clients[client] = Client { member_id, ..Client::default() };
        self.open.retain(|_, (waits, _)| *waits != client);
    }

    fn take(&mut self, step: Step) {
        let mut out = Vec::new();
        self.decide(step, &mut out);
        while let Some(change) = self.groups.next_write(&self.machine, &mut out) {
            self.machine.groups.apply(&change);
            assert_eq!(self.groups.write_applied(&change.group, &mut out), None);
        }
        self.receive(out);
        self.check();
    }

    fn decide(&mut self, step: Step, out: &mut Vec<Action>) {
        match step {
            Step::Act { client, .. } if self.clients[client].gone => {}
            Step::Act { client, settles, lost } if is_classic(client) => self.act_classic(client, settles, lost, out),
            Step::Act { client, settles, lost } => self.beat(client, settles, lost, out),
            Step::Leave { client } => self.leave(client, -1, out),
            Step::Away { client } => self.leave(client, AWAY, out),
            Step::Restart { client } => self.restart(client),
            Step::Wait { ms } => {
                self.now_ms += ms;
                self.groups.handle_timeout(&self.machine, at(self.now_ms), out);
            }
            Step::Grow if self.partitions < 9 => {
                self.partitions += 1;
                self.apply(Command::CreatePartitions(vec![NewPartitions { topic: TOPIC, count: self.partitions }]));
            }
            Step::Grow => {}
            Step::Failover(last) => {
                self.decide(*last, out);
                let refused = |token| Action::Reply(token, Response::Refused(Refusal::NotLeader));
                out.extend(self.groups.clear().into_iter().map(refused));
                self.machine = Machine::from_bytes(&self.machine.to_bytes().into()).unwrap();
                self.groups.begin(&self.machine, at(self.now_ms));
            }
        }
    }

    fn beat(&mut self, at_client: usize, settles: bool, lost: bool, out: &mut Vec<Action>) {
        let client = &mut self.clients[at_client];
        if settles {
            client.reads.clone_from(&client.told);
        }
        let request = ConsumerGroupHeartbeat {
            group: "g".into(),
            member_id: client.member_id.as_str().into(),
            member_epoch: client.epoch,
            instance_id: instance_of(at_client),
            rack_id: None,
            rebalance_timeout_ms: Some(30_000),
            topics: Some(["t".into()].into()),
            pattern: None,
            assignor: None,
            owned: Some(client.reads.clone()),
        };
        let told = self.groups.consumer_heartbeat(&self.machine, at(self.now_ms), &caller("c"), request, out);
        match told {
            // After a lost response, the client starts no partition from an earlier response. The lost one may have
            // given that partition to another member: as in Kafka, a partition that the client does not report counts
            // as revoked, and no epoch shows whether the response arrived.
            _ if lost => client.told.clone_from(&client.reads),
            Ok(standing) => {
                client.epoch = standing.member_epoch;
                client.told = standing.assignment.expect("a full request has a full answer").into_iter().collect();
            }
            Err(Refusal::UnknownMemberId | Refusal::FencedMemberEpoch) => client.begin_anew(),
            // The instance id is another's: the client gives up for good.
            Err(Refusal::UnreleasedInstanceId | Refusal::FencedInstanceId) => {
                client.begin_anew();
                client.gone = true;
            }
            // The classic group is between two generations: the client asks again.
            Err(Refusal::Overloaded) => {}
            Err(other) => panic!("{other:?}"),
        }
    }

    fn leave(&mut self, client: usize, epoch: i32, out: &mut Vec<Action>) {
        let Client { member_id, .. } = self.clients[client].clone();
        self.clients[client].begin_anew();
        self.clients[client].gone = true;
        if is_classic(client) {
            let members = vec![(Arc::from(member_id), instance_of(client))];
            self.groups.leave(&self.machine, at(self.now_ms), &LeaveGroup { group: "g".into(), members }, out);
            return;
        }
        let instance_id = instance_of(client);
        let member_epoch = if instance_id.is_some() { epoch } else { -1 };
        let request = ConsumerGroupHeartbeat {
            group: "g".into(),
            member_id: member_id.into(),
            member_epoch,
            instance_id,
            rack_id: None,
            rebalance_timeout_ms: None,
            topics: None,
            pattern: None,
            assignor: None,
            owned: None,
        };
        let _ = self.groups.consumer_heartbeat(&self.machine, at(self.now_ms), &caller("c"), request, out);
    }

    /// A classic member gives up everything before it joins again.
    fn act_classic(&mut self, client: usize, settles: bool, lost: bool, out: &mut Vec<Action>) {
        let Client { member_id, epoch, next, .. } = self.clients[client].clone();
        let mut who = member("g", &member_id, epoch);
        who.instance_id = instance_of(client);
        let now = at(self.now_ms);
        self.last += 1;
        let token = Token(self.last);
        match next {
            Next::Answer => {}
            Next::Join => {
                self.clients[client].reads.clear();
                let mut request = join_request("g", &member_id, &format!("k{client}-{}", self.last));
                request.member = MemberRef { generation: -1, ..who };
                // Version 1, nothing owned.
                let mut metadata = sample::subscription(1, &["t"]);
                metadata.extend([0; 4]);
                request.protocols = vec![("range".into(), metadata.into())];
                self.open.insert(token, (client, !lost));
                self.clients[client].next = Next::Answer;
                self.groups.join(&self.machine, now, &caller("k"), token, request, out);
            }
            Next::Sync(assignments) => {
                let request = SyncGroup { member: who, protocol_type: None, protocol_name: None, assignments };
                self.open.insert(token, (client, !lost));
                self.clients[client].next = Next::Answer;
                self.groups.sync(&self.machine, now, token, request, out);
            }
            Next::Beat => {
                let beat = self.groups.heartbeat(now, &who);
                let client = &mut self.clients[client];
                match beat {
                    _ if lost || !settles => {}
                    Ok(()) => {}
                    Err(Refusal::RebalanceInProgress) => client.begin_anew(),
                    Err(_) => {
                        client.begin_anew();
                        client.member_id.clear();
                    }
                }
            }
        }
    }

    fn receive(&mut self, out: Vec<Action>) {
        for action in out {
            let Action::Reply(token, response) = action else { panic!("{action:?}") };
            let Some((at, arrives)) = self.open.remove(&token) else { continue };
            if !arrives {
                // It asks again under the id that it knows.
                self.clients[at].begin_anew();
                continue;
            }
            let assignments = match &response {
                Response::Joined(joined) => self.shared_out(&joined.members),
                _ => Vec::new(),
            };
            let client = &mut self.clients[at];
            match response {
                Response::Joined(joined) => {
                    (client.member_id, client.epoch) = (joined.member_id.to_string(), joined.generation);
                    client.next = Next::Sync(assignments);
                }
                Response::Synced(synced) => {
                    let named = consumer_protocol::partitions(&synced.assignment).unwrap_or_default();
                    let of = |(_, partition)| TopicPartition { topic: TOPIC, partition };
                    client.reads = named.into_iter().map(of).collect();
                    client.next = Next::Beat;
                }
                Response::Refused(Refusal::RebalanceInProgress | Refusal::NotLeader) => client.begin_anew(),
                Response::Refused(Refusal::FencedInstanceId) => {
                    client.begin_anew();
                    client.gone = true;
                }
                Response::Refused(_) => {
                    client.begin_anew();
                    client.member_id.clear();
                }
                other => panic!("{other:?}"),
            }
        }
    }

    /// What the leader of a classic group gives to each.
    fn shared_out(&self, members: &[JoinedMember]) -> Vec<(Arc<str>, Bytes)> {
        let part = |(at, (id, ..)): (usize, &JoinedMember)| {
            let mine = (0..self.partitions).filter(|partition| *partition as usize % members.len() == at);
            (Arc::clone(id), sample::assignment(1, &[("t", &mine.collect::<Vec<_>>())]).into())
        };
        members.iter().enumerate().map(part).collect()
    }

    fn member_ids(&self) -> BTreeSet<Arc<str>> {
        let consumers = self.groups.consumers.get("g").into_iter().flat_map(|group| group.members.keys());
        let classic = self.groups.table.get("g").into_iter().flat_map(|group| group.members.keys());
        consumers.chain(classic).cloned().collect()
    }

    fn check(&self) {
        assert!(!(self.groups.consumers.contains_key("g") && self.groups.table.contains_key("g")));
        // Every change was marked. Only the join phase, and an epoch raised by the load, are written later.
        let joining = self.groups.get("g").is_some_and(|group| group.state() == "PreparingRebalance");
        let assigning = self.groups.consumer("g").is_some_and(|group| group.state() == "Assigning");
        let unwritten = self.groups.difference(&self.machine, &"g".into(), &Marked::All);
        let is_written_later = |change: &GroupChange| joining || assigning && change.members.is_empty();
        assert!(unwritten.iter().all(is_written_later), "{unwritten:?}");
        let members = self.member_ids();
        let mut readers = BTreeMap::new();
        // Who was put out and does not know it yet is fenced by its epoch.
        for client in self.clients.iter().filter(|client| members.contains(client.member_id.as_str())) {
            for of in &client.reads {
                let other = readers.insert(*of, &client.member_id);
                assert_eq!(other, None, "{of:?} is read by {} too", client.member_id);
            }
        }
        let Some(group) = self.groups.consumers.get("g") else { return };
        let held = group.members.values().flat_map(|member| member.assigned.keys().chain(member.revoking.keys()));
        assert_eq!(held.count(), group.owners.len(), "each partition is with one member");
        assert_eq!(self.groups.shared.bytes, group.bytes);
        assert_eq!(group.members.is_empty(), group.empty_since_ms.is_some());
        assert!(group.members.is_empty() || group.members.values().any(|member| member.classic.is_none()));
        assert!(group.static_members.values().all(|member_id| group.members.contains_key(member_id)));
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(400))]

    #[test]
    fn random_consumer_group_histories_never_give_a_partition_two_owners_and_end_with_one(
        steps in prop::collection::vec(step(), 1..150),
    ) {
        let mut world = World::new();
        for step in steps {
            world.take(step);
        }
        // Nothing goes wrong any more, and one client of each kind at least is there.
        for client in [2, 4] {
            if world.clients[client].gone {
                world.restart(client);
            }
        }
        for _ in 0..60 {
            for client in 0..CLIENTS {
                world.take(Step::Act { client, settles: true, lost: false });
            }
            world.take(Step::Wait { ms: 3_000 });
        }
        let members = world.member_ids();
        let reads = world.clients.iter().filter(|client| members.contains(client.member_id.as_str()));
        let reads: Vec<i32> = reads.flat_map(|client| &client.reads).map(|of| of.partition).collect();
        prop_assert_eq!(reads.len(), world.partitions as usize, "{:?}", world.groups.consumers.get("g"));
        // Everyone falls silent: the group is empty, and in the end forgotten.
        world.take(Step::Wait { ms: 100_000 });
        world.take(Step::Wait { ms: 700_000_000 });
        prop_assert!(world.groups.next_deadline_ms().is_none() && world.groups.shared.bytes == 0);
        prop_assert!(world.machine.groups().get("g").is_none());
        prop_assert!(world.groups.live(&("User:ANONYMOUS".into(), "c".into())).next().is_none());
    }
}
