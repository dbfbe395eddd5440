//! Decides which partitions of one connection start a cold read, so that it downloads little more than it takes.
//!
//! A consumer takes 1 MiB of each partition in a round, and a block has four times that. With more partitions than the
//! cache has room for, every block would be evicted between two rounds. So only so many partitions have a *turn*, each
//! for several blocks. This file does no I/O, and reads no clock.

use std::collections::HashMap;
use std::time::Duration;

use tokio::time::Instant;

use super::FetchPartition;
use crate::types::TopicPartition;

/// The reads of one fetch that may run or wait to be taken.
pub(super) const READS_OF_FETCH_MAX: usize = 16;
/// What a partition needs of the cache: its index, two blocks around its offset, and twice what it reads ahead.
const CACHED_BLOCKS_PER_TURN: u64 = 5;
/// The length of a turn. Each turn may download three blocks again.
const TURN_BLOCKS: u64 = 8;
/// The blocks that are downloaded ahead, shared by the partitions with a turn. Each gets at least one.
const AHEAD_BLOCKS: u64 = 4;
/// A partition that the client has left out for this long may be paused, and loses its turn.
const LEFT_OUT_MAX: Duration = Duration::from_secs(5);
const FORGOTTEN_AFTER: Duration = Duration::from_secs(300);

/// What a fetch has found for one of its evicted offsets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Found {
    NotStarted,
    Running,
    Failing,
    /// The response had no room for these bytes.
    Ready(usize),
    Taken(usize),
    /// The response has the partition's last evicted records.
    Finished,
}

/// The sizes that bound the reads of a fetch, in bytes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Room {
    pub response: usize,
    pub cache: u64,
    pub block: u64,
}

/// The evicted partitions that one connection reads.
#[derive(Debug, Default)]
pub(super) struct Turns(HashMap<TopicPartition, Progress>);

#[derive(Debug)]
struct Progress {
    asked: Instant,
    /// When it last got records, or was first asked for.
    served: Instant,
    taken_bytes: u64,
    last_read_bytes: usize,
    /// What is left of its turn.
    turn_bytes: u64,
}

impl Turns {
    /// Returns the reads to start, each with the bytes to download ahead.
    pub fn choose(
        &mut self,
        found: &[(FetchPartition, Found)],
        room: Room,
        now: Instant,
    ) -> Vec<(FetchPartition, u64)> {
        found.iter().for_each(|(of, found)| self.note(of.partition, *found, now));
        self.0.retain(|_, progress| now - progress.asked < FORGOTTEN_AFTER);
        self.0.values_mut().filter(|it| now - it.asked >= LEFT_OUT_MAX).for_each(|it| it.turn_bytes = 0);
        let mut turns = self.0.values().filter(|progress| progress.turn_bytes > 0).count() as u64;
        let turns_max = (room.cache / room.block / CACHED_BLOCKS_PER_TURN).max(1);
        let (mut reads, mut bytes, mut waiting) = (0, 0, Vec::new());
        for (of, found) in found {
            match found {
                Found::NotStarted => waiting.push(*of),
                Found::Running => reads += 1,
                Found::Ready(ready) => (reads, bytes) = (reads + 1, bytes + ready),
                Found::Failing | Found::Taken(_) | Found::Finished => {}
            }
        }
        waiting.sort_by_cached_key(|of| self.0.get(&of.partition).map(|progress| progress.served));
        let mut chosen = Vec::new();
        for of in waiting {
            if reads >= READS_OF_FETCH_MAX || bytes >= room.response.max(1) {
                break;
            }
            let Some(progress) = self.0.get_mut(&of.partition) else { continue };
            if progress.turn_bytes == 0 && turns < turns_max {
                (turns, progress.turn_bytes) = (turns + 1, TURN_BLOCKS * room.block);
            }
            if progress.turn_bytes > 0 {
                (reads, bytes) = (reads + 1, bytes + progress.last_read_bytes);
                // Half leaves room for the read itself and for partly used blocks, within twice what was taken.
                let earned = progress.taken_bytes / 2;
                chosen.push((of, earned.min(AHEAD_BLOCKS.div_ceil(turns) * room.block)));
            }
        }
        chosen
    }

    fn note(&mut self, of: TopicPartition, found: Found, now: Instant) {
        let new = Progress { asked: now, served: now, taken_bytes: 0, last_read_bytes: 0, turn_bytes: 0 };
        let progress = self.0.entry(of).or_insert(new);
        progress.asked = now;
        match found {
            Found::NotStarted | Found::Running => {}
            // One unreadable segment must not stop the other partitions.
            Found::Failing => progress.turn_bytes = 0,
            Found::Ready(bytes) => progress.last_read_bytes = bytes,
            Found::Taken(bytes) => {
                (progress.served, progress.last_read_bytes) = (now, bytes);
                progress.taken_bytes += bytes as u64;
                progress.turn_bytes = progress.turn_bytes.saturating_sub(bytes as u64);
            }
            Found::Finished => _ = self.0.remove(&of),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Found::*;
    use super::*;
    use crate::types::{Offset, TopicId};

    /// Returns the partitions that start, with their bytes ahead. A block has 4 bytes, and a response 10.
    fn choose(turns: &mut Turns, cache: u64, found: &[(i32, Found)], now: Instant) -> Vec<(i32, u64)> {
        let of = |partition| TopicPartition { topic: TopicId([1; 16]), partition };
        let asked = |&(number, found)| (FetchPartition { partition: of(number), from: Offset(0), bytes_max: 1 }, found);
        let chosen =
            turns.choose(&Vec::from_iter(found.iter().map(asked)), Room { response: 10, cache, block: 4 }, now);
        chosen.into_iter().map(|(of, ahead)| (of.partition.partition, ahead)).collect()
    }

    #[test]
    fn a_turn_passes_on_when_its_partition_has_used_it_fails_finishes_or_is_paused() {
        for (first, seconds, passes) in [
            (Some(Taken(31)), 60, false),
            (None, 1, false),
            (Some(Taken(32)), 1, true),
            (Some(Failing), 1, true),
            (Some(Finished), 1, true),
            (None, 5, true),
        ] {
            let (turns, now) = (&mut Turns::default(), Instant::now());
            assert_eq!(choose(turns, 0, &[(0, NotStarted), (1, NotStarted)], now), [(0, 0)]);
            let found = Vec::from_iter(first.map(|found| (0, found)).into_iter().chain([(1, NotStarted)]));
            let chosen = choose(turns, 0, &found, now + Duration::from_secs(seconds));
            assert_eq!(chosen.len(), usize::from(passes), "{first:?} after {seconds} s");
        }
    }

    #[test]
    fn a_read_starts_only_if_the_next_response_has_room() {
        let (turns, now) = (&mut Turns::default(), Instant::now());
        let many = Vec::from_iter((0..100).map(|number| (number, NotStarted)));
        assert_eq!(choose(turns, 9_000, &many, now).len(), READS_OF_FETCH_MAX);
        assert_eq!(choose(turns, 9_000, &[(0, Ready(6)), (1, Ready(6)), (2, NotStarted)], now), []);
        assert_eq!(choose(turns, 9_000, &many, now), [(0, 0), (1, 0)]);
    }

    #[test]
    fn a_partition_reads_ahead_half_of_what_it_has_taken_up_to_four_blocks() {
        let (turns, now) = (&mut Turns::default(), Instant::now());
        for ahead in [0, 3, 7, 10, 14, 16, 16] {
            assert_eq!(choose(turns, 9_000, &[(0, NotStarted)], now), [(0, ahead)]);
            assert_eq!(choose(turns, 9_000, &[(0, Taken(7))], now), []);
        }
    }
}
