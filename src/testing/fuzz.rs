//! Fuzzing helpers for tests: they damage valid bytes, and measure the memory that parsing them takes.
//!
//! Each parser of untrusted bytes has a `hostile` test. For any input it checks that there is no panic, that memory
//! stays within what the input and `config/limits.rs` justify, and that checksummed data is never misread.
//! `FUZZ_TIMES=100 cargo test --lib hostile` runs a hundred times as many cases as the default.

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::Index;

/// Returns a configuration for `count` cases, multiplied by `FUZZ_TIMES`.
pub fn cases(count: u32) -> ProptestConfig {
    let times = std::env::var("FUZZ_TIMES").map_or(1, |times| times.parse().expect("FUZZ_TIMES is a number"));
    ProptestConfig::with_cases(count * times)
}

/// One mutation of the input.
#[derive(Clone, Debug)]
pub enum Damage {
    /// Flips bits of one byte.
    Flip(Index, u8),
    /// Overwrites bytes.
    Overwrite(Index, Vec<u8>),
    /// Inserts bytes.
    Insert(Index, Vec<u8>),
    /// Removes bytes.
    Remove(Index, usize),
    /// Duplicates a range.
    Repeat(Index, usize),
    /// Truncates the input.
    Cut(Index),
}

/// Extreme lengths and counts in each encoding that the formats use: big-endian, little-endian and varint.
const EXTREME_LENGTHS: [&[u8]; 14] = [
    &[0x7f, 0xff, 0xff, 0xff],
    &[0x80, 0, 0, 0],
    &[0xff, 0xff, 0xff, 0xff],
    &[0xff, 0xff, 0xff, 0xfe],
    &[0xff, 0xff, 0xff, 0x7f],
    &[0, 0, 0, 0x80],
    &[0, 0, 0, 0],
    &[0x7f, 0xff],
    &[0xff, 0xff, 0xff, 0xff, 0x0f],
    &[0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x01],
    &[0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff],
    &[0x7f, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff],
    &[0x80, 0, 0, 0, 0, 0, 0, 0],
    &[0, 0x10, 0, 0],
];

/// Generates damage that keeps the length, as a failing disk does.
pub fn decay() -> impl Strategy<Value = Vec<Damage>> {
    let bytes =
        prop_oneof![prop::sample::select(&EXTREME_LENGTHS[..]).prop_map(<[u8]>::to_vec), vec(any::<u8>(), 1..20)];
    let one = prop_oneof![
        (any::<Index>(), 1..=255u8).prop_map(|(at, mask)| Damage::Flip(at, mask)),
        (any::<Index>(), bytes).prop_map(|(at, bytes)| Damage::Overwrite(at, bytes)),
    ];
    vec(one, 1..4)
}

/// Generates any kind of damage.
pub fn damage() -> impl Strategy<Value = Vec<Damage>> {
    let one = prop_oneof![
        2 => (any::<Index>(), vec(any::<u8>(), 1..20)).prop_map(|(at, bytes)| Damage::Insert(at, bytes)),
        2 => (any::<Index>(), 1..40usize).prop_map(|(at, count)| Damage::Remove(at, count)),
        1 => (any::<Index>(), 1..40usize).prop_map(|(at, count)| Damage::Repeat(at, count)),
        1 => any::<Index>().prop_map(Damage::Cut),
    ];
    prop_oneof![3 => decay(), 2 => vec(one, 1..3)]
}

/// Returns the bytes with the damage applied.
pub fn damaged(good: &[u8], damage: &[Damage]) -> Vec<u8> {
    let mut bytes = good.to_vec();
    for one in damage {
        if bytes.is_empty() {
            return bytes;
        }
        let len = bytes.len();
        match one {
            Damage::Flip(at, mask) => bytes[at.index(len)] ^= mask,
            Damage::Overwrite(at, with) => {
                let at = at.index(len);
                let count = with.len().min(len - at);
                bytes[at..at + count].copy_from_slice(&with[..count]);
            }
            Damage::Insert(at, more) => {
                let at = at.index(len);
                bytes.splice(at..at, more.iter().copied());
            }
            Damage::Remove(at, count) => {
                let at = at.index(len);
                bytes.drain(at..len.min(at + count));
            }
            Damage::Repeat(at, count) => {
                let at = at.index(len);
                let part = bytes[at..len.min(at + count)].to_vec();
                bytes.splice(at..at, part);
            }
            Damage::Cut(at) => bytes.truncate(at.index(len)),
        }
    }
    bytes
}

/// Wraps the system allocator, and counts the bytes that each thread holds.
struct Counting;

#[global_allocator]
static ALLOCATOR: Counting = Counting;

thread_local! {
    /// The current and peak bytes since counting began. Freeing older memory can make the first negative.
    static HELD: Cell<(isize, isize)> = const { Cell::new((0, 0)) };
}

fn count(bytes: isize) {
    // An exiting thread may free memory after its thread-local counter is gone.
    let _ = HELD.try_with(|held| {
        let (now, most) = held.get();
        held.set((now + bytes, most.max(now + bytes)));
    });
}

// SAFETY: every call is passed unchanged to the system allocator.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count(layout.size() as isize);
        // SAFETY: the caller upholds the contract of `GlobalAlloc`.
        unsafe { System.alloc(layout) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        count(layout.size() as isize);
        // SAFETY: the caller upholds the contract of `GlobalAlloc`.
        unsafe { System.alloc_zeroed(layout) }
    }

    unsafe fn dealloc(&self, at: *mut u8, layout: Layout) {
        count(-(layout.size() as isize));
        // SAFETY: the caller upholds the contract of `GlobalAlloc`.
        unsafe { System.dealloc(at, layout) }
    }

    unsafe fn realloc(&self, at: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        count(size as isize - layout.size() as isize);
        // SAFETY: the caller upholds the contract of `GlobalAlloc`.
        unsafe { System.realloc(at, layout, size) }
    }
}

/// Returns the result of `run`, and the peak of the bytes that this thread allocated meanwhile. Allocated bytes count
/// whether or not they were used. Allocations by C libraries and other threads do not count.
pub fn held_by<T>(run: impl FnOnce() -> T) -> (T, usize) {
    HELD.set((0, 0));
    let done = run();
    (done, HELD.get().1.unsigned_abs())
}

#[test]
fn the_fuzz_allocator_measures_peak_memory() {
    let (length, held) = held_by(|| {
        let first = vec![0u8; 1 << 20];
        drop(first);
        let kept: Vec<u8> = Vec::with_capacity(3 << 20);
        kept.len()
    });
    assert_eq!(length, 0);
    assert!((3 << 20..4 << 20).contains(&held), "{held}");
    assert!(held_by(|| ()).1 < 100);
}
