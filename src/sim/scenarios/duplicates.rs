//! Scenarios on a deduplicated topic. A restarted worker sends records again, the broker drops them all, and the
//! worker's producer must be able to continue under any leader.

use katomic::state::command::ProduceOutcome;
use katomic::types::keys::Keys;
use katomic::types::{Key, SentKeys};

use super::super::faults::Fault;
use super::*;

/// `katomic.dedupe.window.ms` of the topic.
const WINDOW_MS: u64 = 10_000;

impl Stage {
    /// The only partition of a new deduplicated topic.
    fn deduplicated(&mut self, conn: ConnId) -> TopicPartition {
        let configs = [("katomic.dedupe.header", "id".into()), ("katomic.dedupe.window.ms", WINDOW_MS.to_string())];
        self.create_with(conn, "d", 1, configs.map(|(name, value)| (name.to_owned(), value)).into());
        self.world.partition("d", 0)
    }

    /// A plain Produce of one record whose header has that value, which `api` turns into a key.
    fn keyed(&mut self, pair: Pair, to: TopicPartition, (sequence, value): (i32, u8)) -> (Request, BatchNumber) {
        let (mut request, number) = self.plain(pair, to, (sequence, 1));
        let Request::Produce(produce) = &mut request else { panic!("{request:?}") };
        let keys = Keys::new(&[[value; size_of::<Key>()]]);
        produce.keys.insert(0, SentKeys { keys, repeats: Vec::new(), prepared: None });
        (request, number)
    }

    /// Sends what must be acknowledged, and returns where it is written.
    fn written(&mut self, conn: ConnId, request: &Request) -> i64 {
        match self.must(conn, request.clone()) {
            Response::Produced(parts) => match parts[..] {
                [Ok(Acked::Written(ProduceOutcome { base_offset, .. }))] => base_offset.0,
                _ => panic!("{parts:?}"),
            },
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn a_producer_whose_batches_were_all_deduplicated_continues_at_the_next_leader() {
    let mut stage = Stage::new();
    let old = stage.open(0);
    let at = stage.deduplicated(old);
    let (dead, pair) = (stage.idempotent(old), stage.idempotent(old));
    let [(one, a), (two, b), (three, _)] = [(0, b'a'), (1, b'b'), (2, b'c')].map(|sent| stage.keyed(dead, at, sent));
    assert_eq!((stage.written(old, &one), stage.written(old, &two)), (0, 1));
    // The next worker begins at the last commit. Its first batch is dropped and answered; with the second, and a third
    // whose original is not written yet, the leader is cut off.
    let sent = [(0, b'a'), (1, b'b'), (2, b'c'), (3, b'd')];
    let [(first, _), (second, _), (third, c), (fourth, d)] = sent.map(|sent| stage.keyed(pair, at, sent));
    assert_eq!(stage.written(old, &first), 0);
    stage.fault(Fault::Isolate(0, true));
    let unheard = [&three, &second, &third].map(|request| stage.send(old, request.clone()));
    stage.elect(1);
    assert!(unheard.into_iter().all(|id| claims_nothing(stage.answer(id).as_ref())));
    let new = stage.open(1);
    assert_eq!([&second, &third, &fourth, &three].map(|request| stage.written(new, request)), [1, 2, 3, 2]);
    // The window starts at the original, under whichever leader.
    stage.world.run_ms(WINDOW_MS);
    let (late, e) = stage.keyed(pair, at, (4, b'a'));
    assert_eq!(stage.written(new, &late), 4);
    assert_eq!(stage.log(at), [a, b, c, d, e]);
}
