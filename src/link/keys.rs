//! Compares the keys of a compacted mirror with the source's, in bounded memory.
//!
//! It walks both logs in the order of their offsets. Compaction explains a record that only one has, if a later record
//! has its key. So only such keys are kept, until that record comes.

use std::collections::HashMap;

use super::reader::{Cluster, Digest, Records, difference};
use super::source::Place;
use crate::client::Error;

/// The keys in memory, about 35 MB. If there are more, the logs are read again for each half of them.
const KEYS_MAX: usize = if cfg!(test) { 4 } else { 900_000 };

/// How much of its beginning tells a log from another.
const BEGINNING_BYTES: i32 = 64 << 10;

enum Verdict {
    Equal,
    Differs(String),
    TooManyKeys,
}

fn other_records((offset, what): (i64, String)) -> String {
    format!("the source now has other records at offset {offset}: {what}")
}

/// Returns how the mirror differs, if it began as the copy of another log than the source has now.
///
/// Only its oldest record can show that it did not: any later one may come from the new log. If compaction has left
/// the two with different first records, the keys decide.
pub(super) fn compare_beginnings(
    both: [&mut dyn Cluster; 2],
    place: &Place,
    end: i64,
    is_compacted: bool,
) -> Result<Option<String>, Error> {
    let [source, mirror] = both;
    let start = source.bounds(place)?.start.max(mirror.bounds(place)?.start);
    let [mut theirs, mut ours] = [0, 1].map(|side| Records::new(side, place, start..end));
    (theirs.bytes_max, ours.bytes_max) = (BEGINNING_BYTES, BEGINNING_BYTES);
    match [theirs.next(source)?, ours.next(mirror)?] {
        [None, None] => Ok(None),
        [Some(one), Some(other)] if one.offset == other.offset => {
            let pairs = [(one, other)].into_iter().chain(theirs.into_fetched().zip(ours.into_fetched()));
            let mut common = pairs.filter(|(one, other)| one.offset == other.offset);
            Ok(common.find_map(|(one, other)| difference([Some(one), Some(other)])).map(other_records))
        }
        [Some(one), other] if !is_compacted && one.key.is_none() => {
            Ok(difference([Some(one), other]).map(other_records))
        }
        _ => compare([source, mirror], place, end),
    }
}

/// Returns how the mirror differs below `end`, if it does. `both` has the source and the mirror.
pub(super) fn compare(mut both: [&mut dyn Cluster; 2], place: &Place, end: i64) -> Result<Option<String>, Error> {
    // Each part has the keys whose hashes end with these bits.
    let mut parts = vec![(0_u128, 0_u128)];
    while let Some((mask, bits)) = parts.pop() {
        match compare_part(&mut both, place, end, |key| key & mask == bits)? {
            Verdict::Equal => {}
            Verdict::Differs(why) => return Ok(Some(why)),
            Verdict::TooManyKeys => parts.extend([bits, bits + mask + 1].map(|bits| (2 * mask + 1, bits))),
        }
    }
    Ok(None)
}

fn compare_part(
    both: &mut [&mut dyn Cluster; 2],
    place: &Place,
    end: i64,
    is_wanted: impl Fn(u128) -> bool,
) -> Result<Verdict, Error> {
    let start = both[0].bounds(place)?.start.max(both[1].bounds(place)?.start);
    let mut logs = [0, 1].map(|side| Records::new(side, place, start..end));
    let mut next = [logs[0].next(both[0])?, logs[1].next(both[1])?];
    // The offset and the side of each key's last record, if only that side has it.
    let mut alone = HashMap::<u128, (i64, usize)>::new();
    while let Some(first) = next.iter().flatten().min_by_key(|record| record.offset).copied() {
        let has = next.map(|record| record.is_some_and(|it| it.offset == first.offset));
        if has == [true; 2]
            && let Some(found) = difference(next)
        {
            return Ok(Verdict::Differs(other_records(found)));
        }
        match first.key.filter(|key| is_wanted(*key)) {
            Some(key) if has == [true; 2] || first.value.is_none() => _ = alone.remove(&key),
            Some(_) if alone.len() >= KEYS_MAX => return Ok(Verdict::TooManyKeys),
            Some(key) => _ = alone.insert(key, (first.offset, usize::from(has[1]))),
            None => {}
        }
        for side in (0..2).filter(|side| has[*side]) {
            next[side] = logs[side].next(both[side])?;
        }
    }
    // Both logs have grown and were compacted meanwhile, so the later record may lie beyond any end known before.
    for (side, cluster) in both.iter_mut().enumerate() {
        let mut from = end;
        for _ in 0..if alone.is_empty() { 0 } else { 3 } {
            let bounds = cluster.bounds(place)?;
            alone.retain(|_, (offset, _)| *offset >= bounds.start);
            let mut later = Records::new(side, place, from.max(bounds.start)..bounds.end);
            while !alone.is_empty()
                && let Some(Digest { key, .. }) = later.next(*cluster)?
            {
                key.and_then(|key| alone.remove(&key));
            }
            from = from.max(bounds.end);
        }
    }
    match alone.into_values().min() {
        None => Ok(Verdict::Equal),
        // An empty response proves nothing.
        Some((offset, side)) if offset >= logs[1 - side].left.start => {
            Err(format!("only one of the clusters serves records from offset {offset} on").into())
        }
        Some((offset, 0)) => Ok(Verdict::Differs(format!("the source now has other records at offset {offset}"))),
        Some((offset, _)) => Ok(Verdict::Differs(format!(
            "the source no longer has the key at offset {offset}, so the mirror has missed a tombstone"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::link::cursor::Fetched;
    use crate::types::record_batch::sample;

    /// A log with one character for each offset: a key, its capital for a tombstone, or a dot for a gap.
    impl Cluster for &str {
        fn bounds(&mut self, _: &Place) -> Result<std::ops::Range<i64>, Error> {
            Ok(0..self.len() as i64)
        }

        fn fetch(&mut self, _: &Place, from: i64, _: i32) -> Result<(Option<Fetched>, bool), Error> {
            let batch =
                (0..).zip(self.bytes()).find(|(offset, key)| *offset >= from && *key != b'.').map(|(offset, key)| {
                    let record = [14, 0, 0, 0, 2, key.to_ascii_lowercase(), u8::from(key.is_ascii_uppercase()), 0];
                    sample::batch((-1, -1), -1, 1, false, b"").with_records(1, 0, &record).with_base_offset(offset)
                });
            let records = batch.map(|batch| batch.bytes().clone()).unwrap_or_default();
            Ok((Some(Fetched { records, last_stable_offset: i64::MAX, ..Fetched::default() }), false))
        }
    }

    #[test]
    fn a_common_record_proves_the_same_log_only_if_both_begin_with_it() {
        for (mut source, mut mirror, expected) in [
            ("abc", "abc", "Ok(None)"),
            (".bac", "abac", "Ok(None)"),
            ("xbc", "abc", "offset 0: the keys differ"),
            ("..cd", "abcd", "the key at offset 0"),
            ("xycd", "..cd", "other records at offset 0"),
        ] {
            let end = mirror.len() as i64;
            let found = format!("{:?}", compare_beginnings([&mut source, &mut mirror], &("in".into(), 0), end, true));
            assert!(found.contains(expected), "{source} {mirror}: {found}");
        }
    }

    #[test]
    fn only_what_no_compaction_explains_is_a_difference_also_with_more_keys_than_fit() {
        for (mut source, mut mirror, expected) in [
            (".bac", "abac", "Ok(None)"),
            ("abAc", ".b.c", "Ok(None)"),
            (".b.c", "abAc", "Ok(None)"),
            (".bca", "abc", "Ok(None)"),
            (".........abcdefghi", "abcdefghiabcdefghi", "Ok(None)"),
            (".........abcdef.hi", "abcdefghiabcdef.hi", "the key at offset 6"),
            ("abc", ".bc", "other records at offset 0"),
            ("axc", "abc", "offset 1: the keys differ"),
            ("a..", "abc", "Err("),
        ] {
            let end = mirror.len() as i64;
            let found = format!("{:?}", compare([&mut source, &mut mirror], &("in".into(), 0), end));
            assert!(found.contains(expected), "{source} {mirror}: {found}");
        }
    }
}
