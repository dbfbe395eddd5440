//! Tests of the state machine: golden scripts, and properties of every sequence of entries.

mod hostile;
mod properties;
mod queues;
mod script;
mod stage_storage;

use super::Machine;

#[test]
fn state_machine_scripts_match_their_golden_output() {
    crate::testing::golden::run("src/state/scripts", || {
        let mut script = script::Script::new();
        Box::new(move |line| script.run(line))
    });
}

/// A checkpoint's state of format 2, as the last build that wrote it did after [`OLD_STATE`]'s commands.
const FORMAT_2: &str = "\
     027134ffe4010901020202020202020202020202020202020202020202020202020202020202020202016102000601010000000002166d\
     6573736167652e74696d657374616d702e747970650d4c6f67417070656e6454696d650c726574656e74696f6e2e6d730137808080408c\
     8040010e0100018090e4c00480808005030303030303030303030303030303030303030303030303030303030303030303622e63010000\
     0000808080408c8040008090e4c0040100018090e4c004808080050201610202020202020202020202020202020203622e630303030303\
     03030303030303030303030201610202020202020202020202020202020203625f63030303030303030303030303030303030100010202\
     02020202020202020202020202020000010004a09f8bf40400d00f000000d00f04010174020000c0a90700010701d00f01d00f01020174\
     01070174020001e798888b0402020202020202020202020202020202020244030303030303030303030303030303030044000000010167\
     010202020202020202020202020202020200040100d00f0901106c6f672e726574656e74696f6e2e6d7301350000000000000000000000\
     38ffffffff02790704d800100000000100000000000003e800000000000003e90000000000000001000000000000000000027265636f72\
     6473000000000000000000000038ffffffff027c3a812e00100000000000000000000003e800000000000003e800000000000000010000\
     00000000000000017265636f726473";
const OLD_STATE: [&str; 9] = [
    "set broker log.retention.ms=5",
    "topic a 2 retention.ms=7 message.timestamp.type=LogAppendTime",
    "topic b.c 1",
    "init -",
    "produce 0:0 a/0:0+3",
    "init t",
    "begin t 1:0",
    "chunk t 1:0 7 0 a/1:0+2 b.c/0:0+1",
    "offsets g a/0=2",
];

fn unhex(digits: &str) -> Vec<u8> {
    (0..digits.len()).step_by(2).map(|at| u8::from_str_radix(&digits[at..at + 2], 16).unwrap()).collect()
}

#[test]
fn a_state_checkpoint_of_format_2_is_still_decoded() {
    let bytes = unhex(FORMAT_2);
    let mut script = script::Script::new();
    for line in OLD_STATE {
        script.run(line);
    }
    assert_eq!(&Machine::from_bytes(&bytes.into()).unwrap(), script.machine());
}
