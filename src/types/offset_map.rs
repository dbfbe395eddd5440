//! A value for each of some offsets. Neighbours with equal values share one range, so a long run takes no more memory
//! than one offset.

use std::ops::Range;

use rangemap::RangeMap;
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Consecutive offsets of one partition.
pub type Offsets = Range<i64>;

/// Every offset that a record can have.
pub const ALL_OFFSETS: Offsets = 0..i64::MAX;

/// About the memory of one range in a half-filled B-tree.
pub const RANGE_BYTES: usize = 64;

/// Returns the number of offsets in a range.
pub fn count(offsets: &Offsets) -> u64 {
    if offsets.is_empty() { 0 } else { offsets.end.abs_diff(offsets.start) }
}

/// Appends to an ascending list, and extends its last range where that is possible.
pub fn push_merged<V: PartialEq>(list: &mut Vec<(Offsets, V)>, offsets: Offsets, value: V) {
    match list.last_mut() {
        Some((last, known)) if last.end == offsets.start && *known == value => last.end = offsets.end,
        _ => list.push((offsets, value)),
    }
}

/// Unlike the map inside, it counts its offsets, and takes empty ranges.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OffsetMap<V: Clone + Eq> {
    ranges: RangeMap<i64, V>,
    count: u64,
}

impl<V: Clone + Eq> Default for OffsetMap<V> {
    fn default() -> Self {
        Self { ranges: RangeMap::new(), count: 0 }
    }
}

impl<V: Clone + Eq> OffsetMap<V> {
    /// Returns how many offsets have a value.
    pub fn count(&self) -> u64 {
        self.count
    }

    pub fn range_count(&self) -> usize {
        self.ranges.len()
    }

    pub fn get(&self, offset: i64) -> Option<&V> {
        self.ranges.get(&offset)
    }

    /// Returns the offset after the last one with a value.
    pub fn end(&self) -> Option<i64> {
        self.ranges.last_range_value().map(|(last, _)| last.end)
    }

    pub fn iter(&self) -> impl Iterator<Item = (Offsets, &V)> {
        self.ranges.iter().map(|(offsets, value)| (offsets.clone(), value))
    }

    /// Cuts a range where the value changes. A piece without a value has `None`.
    pub fn pieces(&self, mut rest: Offsets) -> impl Iterator<Item = (Offsets, Option<&V>)> {
        let mut known = self.ranges.overlapping(rest.clone()).peekable();
        std::iter::from_fn(move || {
            if rest.is_empty() {
                return None;
            }
            let (end, value) = match known.next_if(|(next, _)| next.start <= rest.start) {
                Some((next, value)) => (next.end.min(rest.end), Some(value)),
                None => (known.peek().map_or(rest.end, |(next, _)| next.start), None),
            };
            Some((std::mem::replace(&mut rest.start, end)..end, value))
        })
    }

    /// Returns the parts of a range that have no value.
    pub fn gaps(&self, offsets: Offsets) -> impl Iterator<Item = Offsets> {
        self.pieces(offsets).filter(|(_, value)| value.is_none()).map(|(gap, _)| gap)
    }

    /// Returns how many offsets of a range have a value.
    pub fn count_in(&self, offsets: Offsets) -> u64 {
        self.pieces(offsets).filter(|(_, value)| value.is_some()).map(|(piece, _)| count(&piece)).sum()
    }

    pub fn set(&mut self, offsets: Offsets, value: V) {
        if !offsets.is_empty() {
            self.count += count(&offsets) - self.count_in(offsets.clone());
            self.ranges.insert(offsets, value);
        }
    }

    pub fn remove(&mut self, offsets: Offsets) {
        let removed = self.count_in(offsets.clone());
        if removed > 0 {
            self.count -= removed;
            self.ranges.remove(offsets);
        }
    }
}

impl<V: Clone + Eq + Serialize> Serialize for OffsetMap<V> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        self.iter().collect::<Vec<_>>().serialize(to)
    }
}

impl<'de, V: Clone + Eq + Deserialize<'de>> Deserialize<'de> for OffsetMap<V> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let mut map = Self::default();
        for (offsets, value) in Vec::<(Offsets, V)>::deserialize(from)? {
            if offsets.is_empty() || offsets.start < map.end().unwrap_or(0) {
                return Err(D::Error::custom("the ranges of offsets do not ascend"));
            }
            map.set(offsets, value);
        }
        Ok(map)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_offset_map_agrees_with_an_array_after_any_two_changes() {
        let ranges = || (0..5).flat_map(|start| (0..5).map(move |end| start..end));
        let changes: Vec<_> =
            ranges().flat_map(|it| [None, Some(1), Some(2)].map(|value| (it.clone(), value))).collect();
        for (first, second) in changes.iter().flat_map(|first| changes.iter().map(move |second| (first, second))) {
            let (mut map, mut array) = (OffsetMap::default(), [None; 5]);
            for (offsets, value) in [(1..3, Some(1)), first.clone(), second.clone()] {
                offsets.clone().for_each(|at| array[at as usize] = value);
                match value {
                    Some(value) => map.set(offsets, value),
                    None => map.remove(offsets),
                }
            }
            let values: Vec<_> =
                map.pieces(1..4).flat_map(|(piece, value)| piece.map(move |_| value.copied())).collect();
            assert_eq!((&values[..], map.count()), (&array[1..4], array.iter().flatten().count() as u64));
            assert_eq!(postcard::from_bytes(&crate::types::encoding::encoded(&map)), Ok(map));
        }
    }
}
