//! Properties that every assignment must have, whatever the subscriptions.

use proptest::prelude::*;

use super::*;

fn topic(number: u8) -> TopicId {
    TopicId([number; 16])
}

fn of(number: u8, partition: i32) -> TopicPartition {
    TopicPartition { topic: topic(number), partition }
}

/// A group: by member, the topics it subscribes to and what it had.
struct Sample {
    ids: Vec<Arc<str>>,
    instance_ids: Vec<Option<Arc<str>>>,
    reads: Vec<Arc<BTreeSet<TopicId>>>,
    had: Vec<BTreeSet<TopicPartition>>,
    topics: BTreeMap<TopicId, i32>,
}

impl Sample {
    fn new(topics: &[(u8, i32)], reads: &[&[u8]]) -> Self {
        Self {
            ids: (0..reads.len()).map(|at| Arc::from(format!("m{at:02}"))).collect(),
            instance_ids: vec![None; reads.len()],
            reads: reads.iter().map(|one| Arc::new(one.iter().map(|number| topic(*number)).collect())).collect(),
            had: vec![BTreeSet::new(); reads.len()],
            topics: topics.iter().map(|(number, partitions)| (topic(*number), *partitions)).collect(),
        }
    }

    fn join(&mut self, reads: &[u8]) {
        self.ids.push(Arc::from(format!("m{:02}", self.ids.len())));
        self.instance_ids.push(None);
        self.reads.push(Arc::new(reads.iter().map(|number| topic(*number)).collect()));
        self.had.push(BTreeSet::new());
    }

    /// Assigns anew; how many partitions moved from one member to another.
    fn assign(&mut self, assignor: Assignor) -> usize {
        let subscriber = |at: usize| Subscriber {
            member_id: &self.ids[at],
            instance_id: self.instance_ids[at].as_ref(),
            topics: Arc::clone(&self.reads[at]),
            had: &self.had[at],
        };
        let subscribers: Vec<_> = (0..self.ids.len()).map(subscriber).collect();
        let assigned = assign(assignor, &subscribers, &self.topics);
        let lost =
            |(before, after): (&BTreeSet<TopicPartition>, &BTreeSet<TopicPartition>)| before.difference(after).count();
        let moved = self.had.iter().zip(&assigned).map(lost).sum();
        self.had = assigned;
        moved
    }

    fn loads(&self) -> Vec<usize> {
        self.had.iter().map(BTreeSet::len).collect()
    }

    /// Every partition that somebody subscribes to is with one of those who do, and nothing else with anybody.
    fn check(&self) {
        let mut seen = BTreeSet::new();
        for (reads, had) in self.reads.iter().zip(&self.had) {
            for of in had {
                assert!(
                    reads.contains(&of.topic) && of.partition < self.topics[&of.topic],
                    "{of:?} is not its to read"
                );
                assert!(seen.insert(*of), "{of:?} is with two");
            }
        }
        let subscribed = self.topics.iter().filter(|(topic, _)| self.reads.iter().any(|reads| reads.contains(topic)));
        assert_eq!(seen.len() as i32, subscribed.map(|(_, partitions)| partitions).sum::<i32>());
    }
}

#[test]
fn the_range_assignor_gives_contiguous_partitions_in_the_same_member_order_per_topic() {
    let mut sample = Sample::new(&[(1, 5), (2, 5)], &[&[1, 2], &[1, 2], &[1]]);
    // A static member goes first, whatever its member id.
    sample.instance_ids[2] = Some("a".into());
    sample.assign(Assignor::Range);
    sample.check();
    assert_eq!(sample.had[2], [of(1, 0), of(1, 1)].into());
    assert_eq!(sample.had[0], [of(1, 2), of(1, 3), of(2, 0), of(2, 1), of(2, 2)].into());
    assert_eq!(sample.had[1], [of(1, 4), of(2, 3), of(2, 4)].into());
}

#[test]
fn the_uniform_assignor_moves_only_the_partitions_that_a_new_member_needs() {
    let mut sample = Sample::new(&[(1, 7), (2, 5)], &[&[1, 2], &[1, 2]]);
    assert_eq!(sample.assign(Assignor::Uniform), 0);
    assert_eq!(sample.loads(), [6, 6]);
    sample.join(&[1, 2]);
    assert_eq!(sample.assign(Assignor::Uniform), 4);
    assert_eq!(sample.loads(), [4, 4, 4]);
    assert_eq!(sample.assign(Assignor::Uniform), 0);
    sample.join(&[1, 2]);
    sample.join(&[1, 2]);
    assert_eq!(sample.assign(Assignor::Uniform), 4);
    assert_eq!(sample.loads(), [3, 3, 2, 2, 2]);
}

#[test]
fn the_uniform_assignor_balances_members_with_different_subscriptions() {
    let mut sample = Sample::new(&[(1, 6), (2, 2)], &[&[1], &[1, 2], &[2]]);
    sample.assign(Assignor::Uniform);
    sample.check();
    let mut loads = sample.loads();
    loads.sort_unstable();
    assert_eq!(loads, [2, 3, 3]);
}

/// What each member of a group subscribes to.
type Reads = Vec<Vec<u8>>;

/// Topics with their partitions, and the members at several times.
fn groups() -> impl Strategy<Value = (Vec<(u8, i32)>, Vec<Reads>)> {
    let topics = prop::collection::vec(1_i32..9, 1..5);
    topics.prop_flat_map(|partitions| {
        let count = partitions.len() as u8;
        let reads = prop::collection::vec(0..count, 0..4);
        let members = prop::collection::vec(reads, 1..7);
        let topics = (0..count).zip(partitions).collect::<Vec<_>>();
        (Just(topics), prop::collection::vec(members, 1..4))
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(300))]

    #[test]
    fn assignments_are_complete_balanced_and_stable_as_members_change((topics, rounds) in groups()) {
        for assignor in Assignor::ALL {
            let mut sample = Sample::new(&topics, &[]);
            for members in &rounds {
                // Members join, leave and resubscribe. Those that stay have a previous assignment.
                let reads: Vec<&[u8]> = members.iter().map(Vec::as_slice).collect();
                let had = std::mem::take(&mut sample.had);
                sample = Sample::new(&topics, &reads);
                for (now, before) in sample.had.iter_mut().zip(had) {
                    *now = before;
                }
                sample.assign(assignor);
                sample.check();
                if assignor == Assignor::Range {
                    continue;
                }
                let loads = sample.loads();
                for (from, had) in sample.had.iter().enumerate() {
                    for (to, reads) in sample.reads.iter().enumerate() {
                        let could = had.iter().any(|of| reads.contains(&of.topic));
                        prop_assert!(!could || loads[from] <= loads[to] + 1, "{loads:?}: {from} could give to {to}");
                    }
                }
                prop_assert_eq!(sample.assign(assignor), 0, "nothing changed, so nothing moves");
            }
        }
    }
}
