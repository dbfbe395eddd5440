//! Runs the golden scripts of the decisions.
//!
//! | command | meaning |
//! |---|---|
//! | `start LSN[@TIME] slot LSN end LSN` | an attempt begins at this anchor |
//! | `begin LSN@TIME`, `row BYTES`, `bad-row`, `end`, `keepalive LSN`, `pause` | the stream |
//! | `wait MS` | time passes |
//! | `refuse`, `refuse BYTES` | the next piece has a refused record, or a divisible batch that is too large |
//! | `fail MS` | a transaction fails at this age |
//!
//! Every other commit succeeds at once.

use super::*;
use crate::testing::golden;

#[derive(Default)]
struct Script {
    progress: Option<Progress>,
    caution: Caution,
    refusal: Option<Refusal>,
    now_ms: u64,
}

fn anchor(text: &str) -> Anchor {
    let (lsn, time) = text.split_once('@').map_or((text, None), |(lsn, time)| (lsn, Some(time)));
    Anchor { lsn: Lsn(lsn.parse().unwrap()), time: time.map(|time| time.parse().unwrap()) }
}

fn stopped(stop: &Stop) -> String {
    let cause = stop.cause.split(": ").next().unwrap();
    format!("stop: {cause}; way on: {:?}\n", stop.way_on)
}

impl Script {
    fn run(&mut self, line: &str) -> String {
        let event = match line.split(' ').collect::<Vec<_>>()[..] {
            ["start", at, "slot", slot, "end", end] => {
                let started =
                    Progress::start(anchor(at), (anchor(slot).lsn, anchor(end).lsn), &self.caution, self.now_ms);
                return started.map(|it| self.progress = Some(it)).err().map(|it| stopped(&it)).unwrap_or_default();
            }
            ["wait", ms] => {
                self.now_ms += ms.parse::<u64>().unwrap();
                return String::new();
            }
            ["refuse", ref bytes @ ..] => {
                let (topic, id, error) = ("t".to_owned(), Some("7".to_owned()), "MessageTooLarge".to_owned());
                self.refusal =
                    Some(Refusal { topic, id, error, divisible_bytes: bytes.first().map(|it| it.parse().unwrap()) });
                return String::new();
            }
            ["fail", ms] => {
                self.caution.note_failure(ms.parse().unwrap());
                return format!("start again with a timeout of {} ms\n", self.caution.transaction_timeout_ms());
            }
            ["begin", at] => Event::Begin(anchor(at)),
            ["row", bytes] => Event::Row(Record::of_value(vec![0; bytes.parse().unwrap()])),
            ["bad-row"] => Event::BadRow("a bad row".to_owned(), String::new()),
            ["end"] => Event::End,
            ["keepalive", at] => Event::Keepalive(anchor(at).lsn),
            ["pause"] => Event::Pause,
            _ => panic!("no such command: {line}"),
        };
        self.on(event)
    }

    fn on(&mut self, event: Event) -> String {
        match self.progress.as_mut().expect("an attempt runs").on(event, self.now_ms) {
            Ok(steps) => steps.into_iter().map(|step| self.take(step)).collect(),
            Err(why) => format!("start again: {why}\n"),
        }
    }

    fn take(&mut self, step: Step) -> String {
        if let Step::Produce(piece) | Step::Commit(piece) = &step
            && let Some(refusal) = self.refusal.take()
        {
            let stop = self.caution.note_refusal(piece, &refusal).map(|stop| stopped(&stop));
            return stop
                .unwrap_or(format!("start again with batches of {} bytes\n", self.caution.batch_bytes_max("t")));
        }
        match step {
            Step::Produce(piece) => format!("produce {} rows\n", piece.records.len()),
            Step::Commit(piece) => {
                format!("commit {} rows at {}\n{}", piece.records.len(), piece.anchor.lsn.0, self.on(Event::Committed))
            }
            Step::Marker => "marker\n".to_owned(),
            Step::Status(lsn) => format!("confirm {}\n", lsn.map_or("nothing".to_owned(), |lsn| lsn.0.to_string())),
            Step::Stop(stop) => stopped(&stop),
        }
    }
}

#[test]
fn golden_output_of_the_relay_matches() {
    golden::run("src/cli/relay/decisions/golden", || {
        let mut script = Script::default();
        Box::new(move |line| script.run(line))
    });
}
