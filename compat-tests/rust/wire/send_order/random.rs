//! Plays seeded interleavings of transactions, and compares every offset and read with a model of Kafka's log. The
//! same seeds pass on Kafka: `CASE=send_order compat-tests/run.sh rust/wire --target kafka`.

use super::*;
use crate::operator::rng::Rng;

const SEEDS: u64 = 6;
const STEPS: usize = 150;
const SENDERS: usize = 4;

/// What one offset holds.
#[derive(Clone, Debug, PartialEq)]
enum Slot {
    Committed(String),
    /// With the number of its sender.
    Open(String, usize),
    Aborted(String),
    Marker,
}

/// A topic, and what it must hold.
struct Modelled {
    name: m::TopicName,
    slots: Vec<Slot>,
}

impl Modelled {
    fn ends(&self) -> (i64, i64) {
        let open = self.slots.iter().position(|slot| matches!(slot, Slot::Open(..)));
        (open.unwrap_or(self.slots.len()) as i64, self.slots.len() as i64)
    }

    fn has_open(&self, sender: usize) -> bool {
        self.slots.iter().any(|slot| matches!(slot, Slot::Open(_, of) if *of == sender))
    }

    fn end(&mut self, sender: usize, is_commit: bool) {
        self.slots.extend(self.has_open(sender).then_some(Slot::Marker));
        for slot in &mut self.slots {
            if let Slot::Open(value, of) = slot.clone()
                && of == sender
            {
                *slot = if is_commit { Slot::Committed(value) } else { Slot::Aborted(value) };
            }
        }
    }

    /// Reads from an offset to the end, in fetches of one size.
    fn check(&self, client: &mut Client, isolation: i8, start: i64, bytes_max: i32) {
        let end = if isolation == COMMITTED { self.ends().0 } else { self.ends().1 };
        let value = |at: i64| match &self.slots[at as usize] {
            Slot::Committed(value) => Some((at, value.clone())),
            Slot::Open(value, _) | Slot::Aborted(value) if isolation == UNCOMMITTED => Some((at, value.clone())),
            _ => None,
        };
        let (mut from, mut all) = (start, Vec::new());
        loop {
            let read = fetch_up_to(client, &self.name, isolation, from, bytes_max);
            assert_eq!(read.ends, self.ends());
            all.extend(read.records.into_iter().filter(|(offset, _)| *offset >= start));
            let Some(next) = read.next_offset else { break };
            from = next;
        }
        let expected: Vec<_> = (start..end).filter_map(value).collect();
        assert_eq!((all, from), (expected, end.max(start)), "isolation level {isolation} from {start}");
    }
}

fn play(broker: &Broker, seed: u64) {
    let (rng, client) = (&mut Rng::new(seed), &mut broker.connect());
    let mut topics = [(); 2].map(|()| Modelled { name: topic(broker), slots: Vec::new() });
    let mut senders: Vec<Sender> = (0..SENDERS).map(|number| Sender::new(broker, number % 2 == 0)).collect();
    for step in 0..STEPS {
        let (number, at, kind) = (rng.index(SENDERS), rng.index(topics.len()), rng.below(10));
        let (sender, is_open) = (&mut senders[number], topics.iter().any(|topic| topic.has_open(number)));
        let (topic, value) = (&mut topics[at], format!("{seed}.{step}"));
        match kind {
            0 => {
                assert_eq!(plain(client, &topic.name, &value), topic.ends().1, "seed {seed}, step {step}");
                topic.slots.push(Slot::Committed(value));
            }
            1..=4 if is_open => {
                if kind == 4 {
                    *sender = Sender::over(broker.connect(), &sender.producer.id, sender.is_tv2);
                } else {
                    sender.end(kind < 3);
                }
                topics.iter_mut().for_each(|topic| topic.end(number, kind < 3));
            }
            _ => {
                let (values, sequences) = (vec![&*value; 1 + rng.index(3)], sender.sequences.clone());
                // The second time is a retry.
                for _ in 0..if rng.chance(200) { 2 } else { 1 } {
                    sender.sequences = sequences.clone();
                    assert_eq!(sender.send(&topic.name, &values), topic.ends().1, "seed {seed}, step {step}");
                }
                topic.slots.extend(vec![Slot::Open(value.clone(), number); values.len()]);
            }
        }
        topics.iter().for_each(|topic| await_ends(client, &topic.name, topic.ends()));
        let start = rng.between(0, topics[at].slots.len() as u64) as i64;
        topics[at].check(client, rng.index(2) as i8, start, if rng.chance(200) { 1 } else { 1 << 20 });
    }
    for isolation in [COMMITTED, UNCOMMITTED] {
        topics.iter().for_each(|topic| topic.check(client, isolation, 0, 1));
    }
}

#[test]
fn random_interleavings_of_transactions_give_kafkas_offsets_and_reads() {
    let broker = Broker::start();
    (0..SEEDS).for_each(|seed| play(&broker, seed));
}
