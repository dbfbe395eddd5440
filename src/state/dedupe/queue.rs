//! A queue of one partition's keys with their offsets and times, oldest first, with access by position.

use std::collections::VecDeque;
use std::sync::Arc;

use crate::types::Key;

/// Records that a chunk holds: 32 KB.
const CHUNK: usize = if cfg!(test) { 8 } else { 1024 };

/// One stored record with a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Remembered {
    pub key: Key,
    pub offset: i64,
    pub at_ms: i64,
}

/// A queue stored in chunks. Clones share the chunks, and an append copies at most the last one.
#[derive(Clone, Debug, Default)]
pub struct Queue {
    /// All chunks but the last are full, and each holds at least one record that is still in the queue.
    chunks: VecDeque<Arc<Vec<Remembered>>>,
    /// The number of removed records at the start of the first chunk. It is less than that chunk's length.
    gone: usize,
}

impl Queue {
    pub fn len(&self) -> usize {
        self.chunks.back().map_or(0, |last| (self.chunks.len() - 1) * CHUNK + last.len() - self.gone)
    }

    pub fn is_empty(&self) -> bool {
        self.chunks.is_empty()
    }

    pub fn get(&self, at: usize) -> Option<&Remembered> {
        let place = self.gone + at;
        self.chunks.get(place / CHUNK)?.get(place % CHUNK)
    }

    pub fn front(&self) -> Option<&Remembered> {
        self.get(0)
    }

    pub fn back(&self) -> Option<&Remembered> {
        self.chunks.back()?.last()
    }

    pub fn iter(&self) -> impl Iterator<Item = &Remembered> + Clone {
        self.chunks.iter().flat_map(|chunk| chunk.iter()).skip(self.gone)
    }

    pub fn push_all(&mut self, mut new: &[Remembered]) {
        while !new.is_empty() {
            if self.chunks.back().is_none_or(|last| last.len() == CHUNK) {
                self.chunks.push_back(Arc::default());
            }
            let last = Arc::make_mut(self.chunks.back_mut().expect("a chunk was just added"));
            let (fits, rest) = new.split_at(new.len().min(CHUNK - last.len()));
            last.extend_from_slice(fits);
            new = rest;
        }
    }

    pub fn pop_front(&mut self) {
        if self.is_empty() {
            return;
        }
        self.gone += 1;
        if self.chunks.front().is_some_and(|first| first.len() == self.gone) {
            self.chunks.pop_front();
            self.gone = 0;
        }
    }

    /// Returns the number of leading records that satisfy `predicate`. No later record may satisfy it.
    pub fn partition_point(&self, predicate: impl Fn(&Remembered) -> bool) -> usize {
        let (mut low, mut high) = (0, self.len());
        while low < high {
            let middle = low.midpoint(high);
            if self.get(middle).is_some_and(&predicate) { low = middle + 1 } else { high = middle }
        }
        low
    }
}

impl PartialEq for Queue {
    fn eq(&self, other: &Self) -> bool {
        self.len() == other.len() && self.iter().eq(other.iter())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn one(number: usize) -> Remembered {
        Remembered { key: [number as u8; 16], offset: number as i64, at_ms: 0 }
    }

    proptest! {
        #[test]
        fn the_dedupe_queue_matches_a_model_and_its_clones_are_independent(
            steps in prop::collection::vec((0..20usize, 0..20usize), 1..40),
        ) {
            let (mut queue, mut model, mut count) = (Queue::default(), VecDeque::new(), 0);
            let mut copies = Vec::new();
            for (new, gone) in steps {
                let new: Vec<_> = (count..count + new).map(one).collect();
                count += new.len();
                queue.push_all(&new);
                model.extend(new);
                for _ in 0..gone {
                    queue.pop_front();
                    model.pop_front();
                }
                copies.push((queue.clone(), model.clone()));
            }
            for (queue, model) in copies {
                prop_assert_eq!((queue.len(), queue.is_empty()), (model.len(), model.is_empty()));
                prop_assert!(queue.iter().eq(model.iter()));
                prop_assert_eq!((queue.front(), queue.back()), (model.front(), model.back()));
                for at in 0..model.len() + 2 {
                    prop_assert_eq!(queue.get(at), model.get(at));
                    let below = model.front().map_or(0, |first| first.offset) + at as i64;
                    prop_assert_eq!(queue.partition_point(|one| one.offset < below), at.min(model.len()));
                }
                let mut anew = Queue::default();
                model.iter().for_each(|one| anew.push_all(&[*one]));
                prop_assert_eq!(&anew, &queue);
                anew.pop_front();
                prop_assert_eq!(anew == queue, model.is_empty());
            }
        }
    }
}
