//! Tests with malformed state under a correct checksum, as another node or a faulty build could write it. Decoding must
//! refuse it or stay within its size. `properties` checks that the checksum detects damage.

use std::sync::LazyLock;

use proptest::prelude::*;
use proptest::sample::select;

use super::queues::FORMAT_13;
use super::script::Script;
use super::stage_storage::state_with_stages;
use super::{FORMAT_2, unhex};
use crate::state::Machine;
use crate::testing::fuzz::{cases, damage, damaged, held_by};

/// Serde reserves up to 1 MiB on the word of a list's length, once for each list in lists.
const HELD_MAX: usize = 8 << 20;

/// Something of everything.
const LINES: [&str; 14] = [
    "topic a 2 retention.ms=7 katomic.dedupe.header=id katomic.dedupe.window.ms=100000",
    "topic b.c 1",
    "set broker log.retention.ms=5",
    "init -",
    "produce 0:0 a/0:0+3",
    "produce 0:0 a/1:0+@k,l,-",
    "init t",
    "begin t 1:0",
    "chunk t 1:0 7 0 a/1:0+2 b.c/0:0+1",
    "offsets g a/0=2",
    "init u",
    "commit u 2:0 epoch b.c/0:0+2",
    "arm w g m",
    "trim a/0=1",
];

/// And of replicated stages.
const STAGED: [&str; 3] = ["staging replicated", "init v", "step v 3:0 new 0 add:a/0 group:g g:a/0=7 a/0:0+2 a/1:0+@m"];

static STATES: LazyLock<Vec<Vec<u8>>> = LazyLock::new(|| {
    let mut script = Script::new();
    let mut state_after = |lines: &[&str]| {
        lines.iter().for_each(|line| drop(script.run(line)));
        script.machine().to_bytes()
    };
    vec![state_after(&LINES), unhex(FORMAT_2), state_after(&STAGED), state_with_stages(), unhex(FORMAT_13)]
});

proptest! {
    #![proptest_config(cases(2_000))]

    #[test]
    fn a_damaged_state_with_a_valid_checksum_is_decoded_in_bounded_memory(
        which in select(vec![0_usize, 1, 2, 3, 4]),
        damage in damage(),
    ) {
        let good = &STATES[which];
        let mut bytes = [&good[..5], &damaged(&good[5..], &damage)].concat();
        let crc = crc32c::crc32c(&bytes[5..]);
        bytes[1..5].copy_from_slice(&crc.to_le_bytes());
        let bytes = bytes.into();
        let (_, held) = held_by(|| Machine::from_bytes(&bytes).map(drop));
        prop_assert!(held < HELD_MAX, "{held} bytes held for {}", bytes.len());
    }
}
