//! Reads and writes the assignments and subscriptions embedded in classic group requests: Kafka's
//! `ConsumerProtocolAssignment.json` and `ConsumerProtocolSubscription.json`, v0–v3.
//!
//! ```text
//! topics       = i32 count × { name | i32 count × partition i32 }
//! name         = i16 length | UTF-8
//! user data    = i32 length (−1 = null) | bytes
//! assignment   = version i16 | topics | user data
//! subscription = version i16 | i32 count × name | user data | from v1: topics that the member still owns
//! ```
//!
//! Later versions may append fields, so trailing bytes are allowed. Bytes that do not parse are treated as another
//! protocol's, such as Kafka Connect's.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{BufMut, Bytes, BytesMut};

/// The highest supported version of both structures.
const VERSION_MAX: i16 = 3;

/// Protocol type of groups whose assignments have this form.
pub const PROTOCOL_TYPE: &str = "consumer";

/// Removes the assigned partitions from `wanted`. Returns `None` if the bytes are not an assignment.
///
/// Makes one pass, because an assignment may be large. Allocates nothing, and checks each length against the input.
pub fn assigned<'a>(assignment: &'a [u8], wanted: &mut BTreeSet<(&'a str, i32)>) -> Option<()> {
    walk(assignment, |name, partition| {
        wanted.remove(&(name, partition));
    })
}

/// Returns the assigned partitions, or `None` if the bytes are not an assignment.
pub fn partitions(assignment: &[u8]) -> Option<BTreeSet<(String, i32)>> {
    let mut found = BTreeSet::new();
    walk(assignment, |name, partition| {
        found.insert((name.to_owned(), partition));
    })?;
    Some(found)
}

/// Adds a subscription's topics to `topics`. Returns `None` if the bytes are not a subscription. Ignores the fields of
/// later versions.
pub fn subscribed(subscription: &[u8], topics: &mut BTreeSet<String>) -> Option<()> {
    let mut rest = Reader(subscription);
    rest.version()?;
    for _ in 0..rest.count()? {
        topics.insert(rest.name()?.to_owned());
    }
    rest.user_data()
}

/// The subscription in a member's JoinGroup.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Subscription {
    /// The topics that it subscribes to.
    pub topics: BTreeSet<String>,
    /// The partitions that it still owns (v1+).
    pub owned: BTreeSet<(String, i32)>,
}

/// Parses a subscription. Returns `None` if the bytes are not one.
pub fn subscription(subscription: &[u8]) -> Option<Subscription> {
    let mut read = Subscription::default();
    let mut rest = Reader(subscription);
    let version = rest.version()?;
    for _ in 0..rest.count()? {
        read.topics.insert(rest.name()?.to_owned());
    }
    rest.user_data()?;
    if version >= 1 {
        rest.topics(&mut |name, partition| {
            read.owned.insert((name.to_owned(), partition));
        })?;
    }
    Some(read)
}

/// Returns whether an assignment carries user data.
pub fn has_user_data(assignment: &[u8]) -> bool {
    let mut rest = Reader(assignment);
    let data = rest.version().and_then(|_| rest.topics(&mut |_, _| ())).and_then(|()| rest.i32());
    data.is_some_and(|length| length > 0)
}

/// Returns the version of a subscription or an assignment, capped at the highest supported one.
pub fn version(bytes: &[u8]) -> i16 {
    Reader(bytes).version().unwrap_or(0).min(VERSION_MAX)
}

/// Encodes an assignment from partition numbers by topic name.
pub fn assignment(version: i16, topics: &BTreeMap<&str, Vec<i32>>) -> Bytes {
    let mut out = BytesMut::new();
    out.put_i16(version);
    // The casts are safe: the counts and names are those of existing topics and partitions.
    out.put_i32(topics.len() as i32);
    for (name, partitions) in topics {
        out.put_i16(name.len() as i16);
        out.put_slice(name.as_bytes());
        out.put_i32(partitions.len() as i32);
        partitions.iter().for_each(|partition| out.put_i32(*partition));
    }
    out.put_i32(-1);
    out.freeze()
}

fn walk<'a>(assignment: &'a [u8], mut each: impl FnMut(&'a str, i32)) -> Option<()> {
    let mut rest = Reader(assignment);
    rest.version()?;
    rest.topics(&mut each)?;
    rest.user_data()
}

struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn take(&mut self, length: usize) -> Option<&'a [u8]> {
        let (head, tail) = self.0.split_at_checked(length)?;
        self.0 = tail;
        Some(head)
    }

    fn i16(&mut self) -> Option<i16> {
        let raw = self.take(2)?;
        Some(i16::from_be_bytes([raw[0], raw[1]]))
    }

    fn i32(&mut self) -> Option<i32> {
        let raw = self.take(4)?;
        Some(i32::from_be_bytes([raw[0], raw[1], raw[2], raw[3]]))
    }

    fn version(&mut self) -> Option<i16> {
        self.i16().filter(|version| *version >= 0)
    }

    fn name(&mut self) -> Option<&'a str> {
        let length = usize::try_from(self.i16()?).ok()?;
        std::str::from_utf8(self.take(length)?).ok()
    }

    /// Reads a list of topics with their partitions.
    fn topics(&mut self, each: &mut impl FnMut(&'a str, i32)) -> Option<()> {
        for _ in 0..self.count()? {
            let name = self.name()?;
            for _ in 0..self.count()? {
                let partition = self.i32()?;
                each(name, partition);
            }
        }
        Some(())
    }

    fn user_data(&mut self) -> Option<()> {
        match self.i32()? {
            -1 => Some(()),
            length => self.take(usize::try_from(length).ok()?).map(|_| ()),
        }
    }

    /// Reads an element count. Each element takes at least two bytes, so a count that cannot fit is rejected.
    fn count(&mut self) -> Option<usize> {
        let count = usize::try_from(self.i32()?).ok()?;
        (count <= self.0.len() / 2).then_some(count)
    }
}

#[cfg(test)]
pub(crate) mod sample {
    /// Encodes an assignment, as a group leader does.
    pub fn assignment(version: i16, topics: &[(&str, &[i32])]) -> Vec<u8> {
        let mut out = version.to_be_bytes().to_vec();
        out.extend((topics.len() as i32).to_be_bytes());
        for (name, partitions) in topics {
            out.extend((name.len() as i16).to_be_bytes());
            out.extend(name.as_bytes());
            out.extend((partitions.len() as i32).to_be_bytes());
            partitions.iter().for_each(|partition| out.extend(partition.to_be_bytes()));
        }
        out.extend((-1_i32).to_be_bytes());
        out
    }

    /// Encodes a subscription, as a consumer does.
    pub fn subscription(version: i16, topics: &[&str]) -> Vec<u8> {
        let mut out = version.to_be_bytes().to_vec();
        out.extend((topics.len() as i32).to_be_bytes());
        for name in topics {
            out.extend((name.len() as i16).to_be_bytes());
            out.extend(name.as_bytes());
        }
        out.extend((-1_i32).to_be_bytes());
        out
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::testing::fuzz::{cases, damage, damaged, held_by};

    proptest! {
        #![proptest_config(cases(2_000))]

        #[test]
        fn hostile_consumer_protocol_metadata_is_parsed_in_memory_bounded_by_its_size(
            version in 0..=3_i16,
            damage in damage(),
        ) {
            let topics: [(&str, &[i32]); 2] = [("orders", &[0, 2]), ("payments", &[1])];
            let good = [sample::subscription(version, &["orders", "payments"]), sample::assignment(version, &topics)];
            for good in good {
                let bytes = damaged(&good, &damage);
                let (_, held) = held_by(|| {
                    let _ = assigned(&bytes, &mut BTreeSet::from([("orders", 0)]));
                    let _ = (partitions(&bytes), subscription(&bytes), subscribed(&bytes, &mut BTreeSet::new()));
                    let _ = (has_user_data(&bytes), super::version(&bytes));
                });
                // A name of a few bytes costs a node of a tree.
                prop_assert!(held < 10_000 + 100 * bytes.len(), "{held} bytes held for {}", bytes.len());
            }
        }
    }

    fn assigns<'a>(assignment: &'a [u8], topic: &'a str, partition: i32) -> Option<bool> {
        let mut wanted = BTreeSet::from([(topic, partition), ("elsewhere", 0)]);
        assigned(assignment, &mut wanted)?;
        assert!(wanted.contains(&("elsewhere", 0)));
        Some(wanted.len() == 1)
    }

    #[test]
    fn a_consumer_assignment_lookup_matches_both_topic_and_partition() {
        for version in 0..=3 {
            let bytes = sample::assignment(version, &[("orders", &[0, 2]), ("payments", &[1])]);
            assert_eq!(assigns(&bytes, "orders", 2), Some(true));
            assert_eq!(assigns(&bytes, "orders", 1), Some(false));
            assert_eq!(assigns(&bytes, "payments", 1), Some(true));
            assert_eq!(assigns(&bytes, "pay", 1), Some(false));
        }
    }

    #[test]
    fn a_truncated_or_malformed_consumer_assignment_is_rejected() {
        let bytes = sample::assignment(1, &[("orders", &[0, 2])]);
        for cut in 0..bytes.len() {
            assert_eq!(assigns(&bytes[..cut], "orders", 0), None, "cut at {cut}");
        }
        let mut huge = bytes.clone();
        huge[2..6].copy_from_slice(&i32::MAX.to_be_bytes());
        assert_eq!(assigns(&huge, "orders", 0), None);
        let mut negative = bytes;
        negative[..2].copy_from_slice(&(-1_i16).to_be_bytes());
        assert_eq!(assigns(&negative, "orders", 0), None);
    }

    #[test]
    fn a_subscription_yields_its_topics_unless_it_is_truncated() {
        let bytes = sample::subscription(3, &["orders", "payments"]);
        let mut topics = BTreeSet::new();
        assert_eq!(subscribed(&bytes, &mut topics), Some(()));
        assert_eq!(topics.into_iter().collect::<Vec<_>>(), ["orders", "payments"]);
        for cut in 0..bytes.len() {
            assert_eq!(subscribed(&bytes[..cut], &mut BTreeSet::new()), None, "cut at {cut}");
        }
        let mut owned = bytes;
        owned.extend(b"owned partitions");
        assert_eq!(subscribed(&owned, &mut BTreeSet::new()), Some(()));
    }

    #[test]
    fn a_consumer_subscription_has_owned_partitions_from_v1() {
        let old = sample::subscription(0, &["orders", "payments"]);
        let topics: BTreeSet<String> = ["orders".to_owned(), "payments".to_owned()].into();
        let read = subscription(&old).unwrap();
        assert_eq!(read, Subscription { topics: topics.clone(), owned: BTreeSet::new() });
        let mut newer = sample::subscription(3, &["orders", "payments"]);
        assert_eq!(subscription(&newer), None, "cut short");
        let owned = sample::assignment(0, &[("orders", &[1, 4])]);
        newer.extend(&owned[2..owned.len() - 4]);
        newer.extend(b"generation and rack");
        let owned = [("orders".to_owned(), 1), ("orders".to_owned(), 4)].into();
        assert_eq!(subscription(&newer), Some(Subscription { topics, owned }));
        assert_eq!(version(&newer), 3);
        assert_eq!(version(&99_i16.to_be_bytes()), VERSION_MAX);
    }

    #[test]
    fn an_assignment_is_encoded_in_the_consumer_protocol_format() {
        let topics = [("orders", vec![0, 2]), ("payments", vec![1])].into();
        let written = assignment(2, &topics);
        assert_eq!(written, sample::assignment(2, &[("orders", &[0, 2]), ("payments", &[1])]));
        assert!(!has_user_data(&written));
        let mut more = written.to_vec();
        let at = more.len() - 4;
        more[at..].copy_from_slice(&2_i32.to_be_bytes());
        more.extend(b"ab");
        assert!(has_user_data(&more));
    }

    #[test]
    fn consumer_assignment_parsing_skips_user_data_and_trailing_fields() {
        let mut bytes = sample::assignment(0, &[("t", &[7])]);
        let at = bytes.len() - 4;
        bytes[at..].copy_from_slice(&3_i32.to_be_bytes());
        assert_eq!(assigns(&bytes, "t", 7), None, "three bytes are announced and missing");
        bytes.extend(b"abcdef");
        assert_eq!(assigns(&bytes, "t", 7), Some(true));
    }
}
