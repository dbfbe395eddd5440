//! Stable groups across restarts and leader changes: members keep their generation or epoch, and their commits succeed.

use kafka_protocol::messages as m;
use kafka_protocol::protocol::StrBytes;

use super::client::{Client, fresh};
use super::harness::{Broker, Cluster};
use super::members::{commit_of, first_member, group, heartbeat_of, join, leave, subscription, sync};
use super::requests::init_of;
use super::transactions::{transactional_id, txn_commit_of};

const FENCED_INSTANCE_ID: i16 = 82;

/// The only member of a group.
struct Member {
    group: m::GroupId,
    id: StrBytes,
    instance: Option<StrBytes>,
    /// The generation or member epoch.
    epoch: i32,
    is_classic: bool,
}

impl Member {
    fn classic(client: &mut Client, topic: &m::TopicName, instance: Option<StrBytes>) -> Self {
        let group = group();
        let id = first_member(client, &group, "consumer", &subscription(&[topic]), instance.as_ref());
        sync(client, &group, "consumer", &id);
        Self { group, id, instance, epoch: 1, is_classic: true }
    }

    /// Joins with the consumer protocol and subscribes by pattern, which the next leader must compile again.
    fn consumer(client: &mut Client, topic: &m::TopicName) -> Self {
        let mut member = Self { group: group(), id: fresh("member"), instance: None, epoch: 0, is_classic: false };
        let request = member
            .consumer_heartbeat()
            .with_rebalance_timeout_ms(30_000)
            .with_subscribed_topic_regex(Some(topic.0.clone()))
            .with_topic_partitions(Some(Vec::new()));
        let response = client.ask(&request, 1).expect("a response");
        assert_eq!(response.error_code, 0);
        assert_eq!(response.assignment.expect("an assignment").topic_partitions[0].partitions, [0]);
        member.epoch = response.member_epoch;
        member
    }

    fn consumer_heartbeat(&self) -> m::ConsumerGroupHeartbeatRequest {
        m::ConsumerGroupHeartbeatRequest::default()
            .with_group_id(self.group.clone())
            .with_member_id(self.id.clone())
            .with_member_epoch(self.epoch)
            .with_subscribed_topic_names(None)
            .with_topic_partitions(None)
    }

    fn commit(&self, client: &mut Client, topic: &m::TopicName) -> i16 {
        let request = commit_of(&self.group, topic, 5)
            .with_member_id(self.id.clone())
            .with_group_instance_id(self.instance.clone())
            .with_generation_id_or_member_epoch(self.epoch);
        client.ask(&request, 9).expect("a response").topics[0].partitions[0].error_code
    }

    fn commit_in_transaction(&self, client: &mut Client, topic: &m::TopicName) -> i16 {
        let id = transactional_id();
        let producer = client.ask(&init_of(&id, 60_000), 4).expect("a response");
        let request = txn_commit_of(&id, (producer.producer_id.0, producer.producer_epoch), &self.group, topic, 6)
            .with_member_id(self.id.clone())
            .with_group_instance_id(self.instance.clone())
            .with_generation_id_or_member_epoch(self.epoch);
        client.ask(&request, 5).expect("a response").topics[0].partitions[0].error_code
    }

    /// Commits first: a commit must not depend on a heartbeat that reaches the new leader before it.
    fn assert_unaffected(&self, client: &mut Client, topic: &m::TopicName) {
        assert_eq!((self.commit(client, topic), self.commit_in_transaction(client, topic)), (0, 0));
        if self.is_classic {
            let request = heartbeat_of(&self.group, self.epoch, &self.id).with_group_instance_id(self.instance.clone());
            assert_eq!(client.ask(&request, 4).expect("a response").error_code, 0);
        } else {
            let response = client.ask(&self.consumer_heartbeat(), 1).expect("a response");
            assert_eq!((response.error_code, response.member_epoch, response.assignment), (0, self.epoch, None));
        }
    }
}

/// A group of each kind.
struct Groups {
    members: [Member; 3],
    /// A static member whose instance id one of `members` has taken over.
    replaced: Member,
    empty: m::GroupId,
}

impl Groups {
    fn form(client: &mut Client, topic: &m::TopicName) -> Self {
        let left = Member::classic(client, topic, None);
        leave(client, &left.group, &left.id);
        let replaced = Member::classic(client, topic, Some(fresh("instance")));
        let (group, instance) = (replaced.group.clone(), replaced.instance.clone());
        let request = join(&group, "consumer", &subscription(&[topic]), &StrBytes::default());
        let joined = client.ask(&request.with_group_instance_id(instance.clone()), 9).expect("a response");
        assert_eq!((joined.error_code, joined.generation_id), (0, 1));
        let successor = Member { group, id: joined.member_id, instance, epoch: 1, is_classic: true };
        let members = [Member::classic(client, topic, None), successor, Member::consumer(client, topic)];
        Self { members, replaced, empty: left.group }
    }

    fn assert_unaffected(&self, client: &mut Client, topic: &m::TopicName) {
        let listed = client.ask(&m::ListGroupsRequest::default(), 5).expect("a response").groups;
        let state = |group: &m::GroupId| {
            let found = listed.iter().find(|listed| listed.group_id == *group);
            found.map(|listed| (listed.group_state.as_str(), listed.protocol_type.as_str()))
        };
        assert_eq!(state(&self.empty), Some(("Empty", "consumer")));
        assert_eq!(self.replaced.commit(client, topic), FENCED_INSTANCE_ID);
        for member in &self.members {
            assert_eq!(state(&member.group), Some(("Stable", "consumer")));
            member.assert_unaffected(client, topic);
        }
        let request = m::DescribeGroupsRequest::default().with_groups(vec![self.members[0].group.clone()]);
        let member = client.ask(&request, 5).expect("a response").groups.remove(0).members.remove(0);
        assert_eq!(
            (member.member_metadata, &member.member_assignment[..]),
            (subscription(&[topic]), &b"all of it"[..])
        );
    }
}

const NO_DELAY: &[&str] = &["group.initial.rebalance.delay.ms=0"];

#[test]
fn groups_outlive_a_kill_and_a_planned_stop_of_one_node() {
    let Some(mut broker) = Broker::own(NO_DELAY) else { return };
    let topic = broker.topic(1);
    let groups = Groups::form(&mut broker.connect(), &topic);
    assert!(broker.restart());
    groups.assert_unaffected(&mut broker.connect(), &topic);
    broker.terminate();
    assert!(broker.restart());
    groups.assert_unaffected(&mut broker.connect(), &topic);
}

#[test]
fn groups_outlive_a_killed_leader_of_three_nodes() {
    outlive_the_leader(Cluster::kill);
}

#[test]
fn groups_outlive_a_stopped_leader_of_three_nodes() {
    outlive_the_leader(Cluster::terminate);
}

fn outlive_the_leader(end: fn(&mut Cluster, usize)) {
    let Some(mut cluster) = Cluster::start(NO_DELAY) else { return };
    let topic = cluster.topic_by(1);
    let (leader, groups) =
        cluster.while_led(|leader| (leader, Groups::form(&mut cluster.connect(leader).expect("it serves"), &topic)));
    end(&mut cluster, leader);
    cluster.while_led(|next| groups.assert_unaffected(&mut cluster.connect(next).expect("it serves"), &topic));
}

/// Kafka applies such a commit, and the group then reads the records between the two offsets again.
#[test]
fn a_commit_that_arrives_late_on_an_abandoned_connection_is_not_applied() {
    let broker = Broker::start();
    let (topic, mut abandoned) = (broker.topic(1), broker.connect());
    let member = Member::classic(&mut abandoned, &topic, None);
    assert_eq!(member.commit(&mut broker.connect(), &topic), 0);
    let late = commit_of(&member.group, &topic, 3).with_member_id(member.id).with_generation_id_or_member_epoch(1);
    assert_eq!(abandoned.ask(&late, 9).is_some(), broker.is_kafka());
}
