//! Groups of the consumer protocol (KIP-848): ConsumerGroupHeartbeat, ConsumerGroupDescribe, and how other requests
//! treat their members.
//!
//! Kafka computes an assignment at most once a second and resolves patterns in the background. The tests therefore send
//! heartbeats until a change takes effect.

use kafka_protocol::messages as m;
use kafka_protocol::messages::consumer_group_heartbeat_request::TopicPartitions;
use kafka_protocol::protocol::StrBytes;

use super::client::{Client, fresh};
use super::harness::{Broker, until};
use super::members::{self, group, subscription};
use super::requests::new_topic;

/// A member, and what it was told.
struct Member {
    group: m::GroupId,
    id: StrBytes,
    instance: Option<StrBytes>,
    epoch: i32,
    /// Partitions of its one topic.
    reads: Vec<i32>,
    topic_id: uuid::Uuid,
}

impl Member {
    /// Joins; it subscribes to the topic by name.
    fn join(client: &mut Client, group: &m::GroupId, topic: (&m::TopicName, uuid::Uuid)) -> Self {
        let mut member = Self::new(group, topic.1);
        let answer = client.ask(&member.joining(topic.0), 1).expect("an answer");
        assert_eq!((answer.error_code, answer.error_message.clone()), (0, None));
        assert_eq!(answer.member_id.as_ref(), Some(&member.id));
        assert!(answer.member_epoch > 0 && answer.heartbeat_interval_ms > 0);
        member.take(&answer);
        member
    }

    fn new(group: &m::GroupId, topic_id: uuid::Uuid) -> Self {
        Self { group: group.clone(), id: fresh("member"), instance: None, epoch: 0, reads: Vec::new(), topic_id }
    }

    fn joining(&self, topic: &m::TopicName) -> m::ConsumerGroupHeartbeatRequest {
        self.beat()
            .with_member_epoch(0)
            .with_rebalance_timeout_ms(30_000)
            .with_subscribed_topic_names(Some(vec![topic.clone()]))
            .with_topic_partitions(Some(Vec::new()))
    }

    fn beat(&self) -> m::ConsumerGroupHeartbeatRequest {
        m::ConsumerGroupHeartbeatRequest::default()
            .with_group_id(self.group.clone())
            .with_member_id(self.id.clone())
            .with_instance_id(self.instance.clone())
            .with_member_epoch(self.epoch)
            .with_subscribed_topic_names(None)
            .with_topic_partitions(None)
    }

    fn take(&mut self, answer: &m::ConsumerGroupHeartbeatResponse) {
        self.epoch = answer.member_epoch;
        if let Some(assignment) = &answer.assignment {
            let of_topic = assignment.topic_partitions.iter().filter(|topic| topic.topic_id == self.topic_id);
            self.reads = of_topic.flat_map(|topic| topic.partitions.clone()).collect();
            self.reads.sort_unstable();
        }
    }

    /// A heartbeat that says what it reads, which is what it was told.
    fn go_on(&mut self, client: &mut Client) {
        let owned = TopicPartitions::default().with_topic_id(self.topic_id).with_partitions(self.reads.clone());
        let owned = if self.reads.is_empty() { Vec::new() } else { vec![owned] };
        let answer = client.ask(&self.beat().with_topic_partitions(Some(owned)), 1).expect("an answer");
        assert_eq!((answer.error_code, answer.error_message.clone()), (0, None));
        self.take(&answer);
    }

    fn await_partitions(&mut self, client: &mut Client, partitions: &[i32]) {
        until(&format!("the member reads {partitions:?}"), || {
            self.go_on(client);
            self.reads == partitions
        });
    }

    fn code(&self, client: &mut Client, epoch: i32) -> i16 {
        client.ask(&self.beat().with_member_epoch(epoch), 1).expect("an answer").error_code
    }

    fn commit(&self, client: &mut Client, topic: &m::TopicName, partition: i32, epoch: i32) -> i16 {
        let mut request = members::commit_of(&self.group, topic, 5).with_member_id(self.id.clone());
        request.generation_id_or_member_epoch = epoch;
        request.topics[0].partitions[0].partition_index = partition;
        client.ask(&request, 9).expect("an answer").topics[0].partitions[0].error_code
    }

    /// The code of the group, and the offset.
    fn committed(&self, client: &mut Client, topic: &m::TopicName, partition: i32, epoch: i32) -> (i16, i64) {
        use m::offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
        let topic =
            OffsetFetchRequestTopics::default().with_name(topic.clone()).with_partition_indexes(vec![partition]);
        let asked = OffsetFetchRequestGroup::default()
            .with_group_id(self.group.clone())
            .with_member_id(Some(self.id.clone()))
            .with_member_epoch(epoch)
            .with_topics(Some(vec![topic]));
        let request = m::OffsetFetchRequest::default().with_groups(vec![asked]);
        let group = client.ask(&request, 9).expect("an answer").groups.remove(0);
        (group.error_code, group.topics.first().map_or(-1, |topic| topic.partitions[0].committed_offset))
    }
}

fn describe(client: &mut Client, group: &m::GroupId) -> m::consumer_group_describe_response::DescribedGroup {
    let request = m::ConsumerGroupDescribeRequest::default().with_group_ids(vec![group.clone()]);
    client.ask(&request, 1).expect("an answer").groups.remove(0)
}

#[test]
fn a_partition_is_revoked_from_one_member_before_another_gets_it() {
    let broker = Broker::start();
    let (topic, group, mut client) = (broker.topic(4), group(), broker.connect());
    let named = (&topic, broker.topic_id(&topic));
    let mut one = Member::join(&mut client, &group, named);
    one.await_partitions(&mut client, &[0, 1, 2, 3]);
    assert_eq!(one.commit(&mut client, &topic, 3, one.epoch), 0);
    let mut two = Member::join(&mut client, &group, named);
    assert_eq!(two.reads, [0_i32; 0], "nothing is free");
    until("the first member is told to read less", || {
        two.go_on(&mut client);
        assert_eq!(two.reads, [0_i32; 0], "it has not given anything up");
        let answer = client.ask(&one.beat(), 1).expect("an answer");
        one.take(&answer);
        one.reads.len() == 2
    });
    let before = one.epoch;
    one.go_on(&mut client);
    assert!(one.epoch > before, "it has given them up");
    two.go_on(&mut client);
    let mut all = [one.reads.clone(), two.reads.clone()].concat();
    all.sort_unstable();
    assert_eq!(all, [0, 1, 2, 3]);
    let described = describe(&mut client, &group);
    assert_eq!((described.error_code, &*described.group_state, &*described.assignor_name), (0, "Stable", "uniform"));
    assert_eq!(described.members.len(), 2);
    assert!(described.members.iter().all(|member| member.member_epoch == one.epoch && member.member_type == 1));
    assert!(described.members.iter().all(|member| member.assignment == member.target_assignment));

    // A leaving member releases all its partitions at once.
    assert_eq!(one.code(&mut client, -1), 0);
    two.await_partitions(&mut client, &[0, 1, 2, 3]);
    assert_eq!(two.committed(&mut client, &topic, 3, two.epoch), (0, 5));
}

#[test]
fn a_wrong_member_epoch_or_unknown_member_is_refused() {
    let broker = Broker::start();
    let (topic, group, mut client) = (broker.topic(1), group(), broker.connect());
    let named = (&topic, broker.topic_id(&topic));
    let stranger = Member::new(&group, named.1);
    // Java's consumer takes Kafka's GROUP_ID_NOT_FOUND for fatal. After UNKNOWN_MEMBER_ID it rejoins.
    let no_group = if broker.is_kafka() { 69 } else { 25 };
    assert_eq!(stranger.code(&mut client, 3), no_group);
    assert_eq!(stranger.commit(&mut client, &topic, 0, 3), no_group);
    let mut member = Member::join(&mut client, &group, named);
    member.await_partitions(&mut client, &[0]);
    let epoch = member.epoch;
    assert_eq!(stranger.code(&mut client, 3), 25);
    assert_eq!(member.code(&mut client, epoch + 1), 110);
    assert_eq!(member.code(&mut client, epoch), 0);
    assert_eq!(member.commit(&mut client, &topic, 0, epoch), 0);
    assert_eq!(member.commit(&mut client, &topic, 0, epoch + 1), 113);
    assert_eq!(stranger.commit(&mut client, &topic, 0, epoch), 25);
    assert_eq!(member.committed(&mut client, &topic, 0, epoch), (0, 5));
    assert_eq!(member.committed(&mut client, &topic, 0, epoch + 1), (113, -1));
    // Java's consumer throws Kafka's UNKNOWN_MEMBER_ID to the application. The next heartbeat makes it rejoin.
    let unknown = if broker.is_kafka() { (25, -1) } else { (0, 5) };
    assert_eq!(stranger.committed(&mut client, &topic, 0, epoch), unknown);
}

#[test]
fn a_returning_static_member_gets_its_previous_assignment() {
    let broker = Broker::start();
    let (topic, group, mut client) = (broker.topic(2), group(), broker.connect());
    let topic_id = broker.topic_id(&topic);
    let instance = Some(fresh("instance"));
    let mut one = Member { instance: instance.clone(), ..Member::new(&group, topic_id) };
    one.take(&client.ask(&one.joining(&topic), 1).expect("an answer"));
    one.await_partitions(&mut client, &[0, 1]);
    let mut two = Member { instance, ..Member::new(&group, topic_id) };
    let joins = |client: &mut Client, member: &Member| client.ask(&member.joining(&topic), 1).expect("an answer");
    assert_eq!(joins(&mut client, &two).error_code, 111, "its instance id is in use");
    assert_eq!(one.code(&mut client, -2), 0);
    let back = joins(&mut client, &two);
    assert_eq!((back.error_code, back.member_epoch), (0, one.epoch), "nobody else notices");
    two.take(&back);
    assert_eq!(two.reads, [0, 1]);
    // The answer may have been lost. Kafka takes the retry for another process, and ends the client.
    let again = if broker.is_kafka() { 111 } else { 0 };
    assert_eq!(joins(&mut client, &two).error_code, again);
    assert_eq!(one.code(&mut client, one.epoch), 82);
}

#[test]
fn an_invalid_consumer_group_heartbeat_is_refused_with_a_message() {
    let broker = Broker::start();
    let (topic, group, mut client) = (broker.topic(1), group(), broker.connect());
    let member = Member::new(&group, broker.topic_id(&topic));
    let text = StrBytes::from_static_str;
    let joining = || member.joining(&topic);
    let cases = [
        (joining().with_rebalance_timeout_ms(-1), 42, "RebalanceTimeoutMs must be provided in first request."),
        (joining().with_topic_partitions(None), 42, "TopicPartitions must be empty when (re-)joining."),
        (joining().with_member_id(text("")), 42, "MemberId can't be empty."),
        (joining().with_member_epoch(-2), 42, "InstanceId can't be null."),
        (joining().with_member_epoch(-3), 42, "MemberEpoch is invalid."),
        (
            joining().with_server_assignor(Some(text("sticky"))),
            112,
            "ServerAssignor sticky is not supported. Supported assignors: uniform, range.",
        ),
        (
            joining().with_subscribed_topic_regex(Some(text("("))),
            128,
            "SubscribedTopicRegex `(` is not a valid regular expression",
        ),
    ];
    for (request, code, words) in cases {
        let answer = client.ask(&request, 1).expect("an answer");
        let message = answer.error_message.expect("a reason");
        assert_eq!(answer.error_code, code, "{message:?}");
        assert!(message.starts_with(words), "{message:?}");
    }
    let named = client.ask(&joining().with_member_id(text("")), 0).expect("an answer");
    assert!(named.error_code == 0 && named.member_id.is_some_and(|id| !id.is_empty()), "before v1 the broker names it");
}

#[test]
fn a_regex_subscription_picks_up_topics_created_later() {
    follows_the_topics_a_and_b(|prefix| format!("{prefix}-[ab]"));
}

#[test]
fn a_regex_subscription_accepts_re2j_syntax() {
    follows_the_topics_a_and_b(|prefix| format!(r"\Q{prefix}\E\55[a&&b]\p{{Greek}}{{0,1000}}"));
}

/// Subscribes with a pattern that is to match `PREFIX-a`, later `PREFIX-b` too, and never `PREFIX-a-not`.
fn follows_the_topics_a_and_b(pattern_of: fn(&str) -> String) {
    let broker = Broker::start();
    let (group, mut client) = (group(), broker.connect());
    let prefix = fresh("pattern");
    let make = |end: &str| assert_eq!(broker.connect().create_topic(new_topic(&format!("{prefix}{end}"), 1)), 0);
    make("-a");
    make("-a-not");
    let mut member = Member::new(&group, uuid::Uuid::nil());
    let pattern = StrBytes::from_string(pattern_of(prefix.as_str()));
    let joining = member.beat().with_subscribed_topic_regex(Some(pattern)).with_rebalance_timeout_ms(30_000);
    let joining = joining.with_topic_partitions(Some(Vec::new()));
    let mut answer = client.ask(&joining, 1).expect("an answer");
    until("the coordinator has loaded the group's partition", || {
        answer = client.ask(&joining, 1).expect("an answer");
        ![14, 15, 16].contains(&answer.error_code)
    });
    assert_eq!(answer.error_code, 0);
    let (mut epoch, mut topics) =
        (answer.member_epoch, answer.assignment.map_or(0, |told| told.topic_partitions.len()));
    let mut reads = |expected: usize| {
        until("it reads every topic that matches", || {
            member.epoch = epoch;
            let answer = client.ask(&member.beat(), 1).expect("an answer");
            assert_eq!(answer.error_code, 0);
            epoch = answer.member_epoch;
            topics = answer.assignment.map_or(topics, |told| told.topic_partitions.len());
            topics == expected
        });
    };
    reads(1);
    make("-b");
    reads(2);
}

#[test]
fn classic_and_consumer_groups_are_each_described_only_by_their_own_api() {
    let broker = Broker::start();
    let (topic, mut client) = (broker.topic(1), broker.connect());
    let (newer, classic) = (group(), group());
    let mut member = Member::join(&mut client, &newer, (&topic, broker.topic_id(&topic)));
    member.await_partitions(&mut client, &[0]);
    let metadata = subscription(&[&topic]);
    members::first_member(&mut client, &classic, "consumer", &metadata, None);
    let answer = client.ask(&m::ListGroupsRequest::default(), 5).expect("an answer");
    let listed = |group: &m::GroupId| {
        let found = answer.groups.iter().find(|listed| listed.group_id == *group).expect("it is there");
        (found.group_type.to_string(), found.protocol_type.to_string(), found.group_state.to_string())
    };
    let words = |words: [&str; 3]| (words[0].to_owned(), words[1].to_owned(), words[2].to_owned());
    assert_eq!(listed(&newer), words(["consumer", "consumer", "Stable"]));
    assert_eq!(listed(&classic).0, "classic");

    let described = describe(&mut client, &newer);
    let only = &described.members[0];
    assert_eq!((&only.member_id, &*only.client_id, &*only.client_host), (&member.id, "wire", "/127.0.0.1"));
    assert_eq!(only.subscribed_topic_names, std::slice::from_ref(&topic));
    assert_eq!(only.assignment.topic_partitions[0].topic_name, topic);
    assert_eq!(describe(&mut client, &classic).error_code, 69, "clients ask DescribeGroups then");
    let request = m::DescribeGroupsRequest::default().with_groups(vec![newer.clone()]);
    let other = client.ask(&request, 6).expect("an answer").groups.remove(0);
    assert_eq!((other.error_code, &*other.group_state), (69, "Dead"));

    let delete = m::DeleteGroupsRequest::default().with_groups_names(vec![newer.clone()]);
    assert_eq!(client.ask(&delete, 2).expect("an answer").results[0].error_code, 68);
    assert_eq!(member.code(&mut client, -1), 0);
    assert_eq!(&*describe(&mut client, &newer).group_state, "Empty");
    assert_eq!(client.ask(&delete, 2).expect("an answer").results[0].error_code, 0);
    assert_eq!(describe(&mut client, &newer).error_code, 69);
}

#[test]
fn a_group_accepts_classic_and_consumer_protocol_members_together() {
    let broker = Broker::start();
    let (topic, group, mut client) = (broker.topic(2), group(), broker.connect());
    let named = (&topic, broker.topic_id(&topic));
    let metadata = subscription(&[&topic]);
    let classic = members::first_member(&mut client, &group, "consumer", &metadata, None);
    let sync = |client: &mut Client, generation: i32, assignment: &[u8]| {
        let request = members::sync_of(&group, generation, &classic, assignment);
        let answer = client.ask(&request, 5).expect("an answer");
        assert_eq!(answer.error_code, 0);
        answer.assignment
    };
    let all = members::assignment_of(&topic, &[0, 1]);
    sync(&mut client, 1, &all);

    let mut newer = Member::join(&mut client, &group, named);
    let beat = |client: &mut Client, generation: i32| {
        let request = m::HeartbeatRequest::default().with_group_id(group.clone()).with_member_id(classic.clone());
        client.ask(&request.with_generation_id(generation), 4).expect("an answer").error_code
    };
    until("the classic member is told to join again", || {
        newer.go_on(&mut client);
        assert_eq!(newer.reads, [0_i32; 0]);
        beat(&mut client, 1) == 27
    });
    // An eager one: it owns nothing while it joins.
    let joined = client.ask(&members::join(&group, "consumer", &metadata, &classic), 9).expect("an answer");
    assert_eq!((joined.error_code, &*joined.leader, joined.members.len()), (0, "", 0));
    let part = sync(&mut client, joined.generation_id, &[]);
    assert_eq!(part.len(), all.len() - 4, "one partition of two");
    until("each reads one", || {
        newer.go_on(&mut client);
        newer.reads.len() == 1
    });
    let mut types: Vec<i8> = describe(&mut client, &group).members.iter().map(|member| member.member_type).collect();
    types.sort_unstable();
    assert_eq!(types, [0, 1]);

    // The last member of the newer protocol leaves, and the group is a classic one again.
    assert_eq!(newer.code(&mut client, -1), 0);
    until("it rebalances", || beat(&mut client, joined.generation_id) == 27);
    let alone = client.ask(&members::join(&group, "consumer", &metadata, &classic), 9).expect("an answer");
    assert_eq!((alone.error_code, &alone.leader, alone.members.len()), (0, &classic, 1));
}

#[test]
fn a_join_that_a_custom_assignor_prevents_says_so() {
    let broker = Broker::start();
    let (topic, group, mut client) = (broker.topic(1), group(), broker.connect());
    let classic = members::first_member(&mut client, &group, "consumer", &subscription(&[&topic]), None);
    let plain = members::assignment_of(&topic, &[0]);
    let with_user_data = [&plain[..plain.len() - 4], &[0, 0, 0, 1, 7][..]].concat();
    assert_eq!(client.ask(&members::sync_of(&group, 1, &classic, &with_user_data), 5).unwrap().error_code, 0);
    let refused = client.ask(&Member::new(&group, uuid::Uuid::nil()).joining(&topic), 1).unwrap();
    assert_eq!(refused.error_code, 69, "GROUP_ID_NOT_FOUND");
    assert!(refused.error_message.unwrap().contains("custom assignor"));
}

#[test]
fn a_join_to_a_group_of_another_type_says_so() {
    let broker = Broker::start();
    let (topic, shared, consumed, mut client) = (broker.topic(1), group(), group(), broker.connect());
    let share_join = |group: &m::GroupId| {
        let request = m::ShareGroupHeartbeatRequest::default().with_group_id(group.clone());
        request.with_member_id(fresh("member")).with_subscribed_topic_names(Some(vec![topic.clone()]))
    };
    until("the share group exists", || client.ask(&share_join(&shared), 1).unwrap().error_code == 0);
    let refused = client.ask(&Member::new(&shared, uuid::Uuid::nil()).joining(&topic), 1).unwrap();
    assert_eq!(refused.error_code, 69, "GROUP_ID_NOT_FOUND");
    assert!(refused.error_message.unwrap().contains("not a consumer group"));

    let member = Member::join(&mut client, &consumed, (&topic, broker.topic_id(&topic)));
    let refused = client.ask(&share_join(&consumed), 1).unwrap();
    assert_eq!(refused.error_code, 69, "GROUP_ID_NOT_FOUND");
    assert!(refused.error_message.unwrap().contains("not a share group"));
    let fenced = client.ask(&member.beat().with_member_epoch(member.epoch + 9), 1).unwrap();
    assert!(fenced.error_message.unwrap().contains("member epoch"));
}
