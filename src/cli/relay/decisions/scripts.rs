//! Runs the golden scripts of the decisions.
//!
//! | command | meaning |
//! |---|---|
//! | `start LSN[@TIME] slot LSN end LSN` | an attempt begins at this anchor |
//! | `position ID:FIRST… row LSN` | the next attempts' position has these timelines, and its last row there |
//! | `server ID:FIRST…` | the server has these timelines |
//! | `set-aside LSN` | bad rows up to this commit become dead letters |
//! | `begin LSN@TIME`, `row BYTES`, `bad-row`, `end`, `keepalive LSN`, `pause` | the stream |
//! | `wait MS` | time passes |
//! | `refuse size BYTES`, `refuse batch BYTES`, `refuse topic`, `refuse for-now` | a node refuses the next piece |
//! | `fail MS` | a transaction fails at this age |
//!
//! Every other commit succeeds at once.

use super::*;
use crate::cli::relay::failure::Cost;
use crate::cli::relay::history::History;
use crate::cli::relay::mapping::Mapping;
use crate::cli::relay::position::{Database, Position, Timeline};
use crate::cli::relay::records::Row;
use crate::testing::golden;

#[derive(Default)]
struct Script {
    progress: Option<Progress>,
    caution: Caution,
    refusal: Option<Refusal>,
    now_ms: u64,
    /// The timelines of the position and of the server.
    timelines: [Vec<Timeline>; 2],
    last_row: Option<Anchor>,
    /// The commit of the open transaction, and the last one that is set aside.
    commits: (Lsn, Lsn),
}

fn timelines(words: &[&str]) -> Vec<Timeline> {
    let timeline = |(id, first): (&str, &str)| Timeline { id: id.parse().unwrap(), first: anchor(first).lsn };
    words.iter().map(|word| timeline(word.split_once(':').unwrap())).collect()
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
        let number = |text: &str| text.parse::<usize>().unwrap();
        match line.split(' ').collect::<Vec<_>>()[..] {
            ["start", at, "slot", slot, "end", end] => {
                return self.start(anchor(at), anchor(slot).lsn, anchor(end).lsn);
            }
            ["position", ref known @ .., "row", row] => {
                (self.timelines[0], self.last_row) = (timelines(known), Some(anchor(row)))
            }
            ["server", ref known @ ..] => self.timelines[1] = timelines(known),
            ["set-aside", lsn] => self.commits.1 = anchor(lsn).lsn,
            ["wait", ms] => self.now_ms += number(ms) as u64,
            ["refuse", ref what @ ..] => {
                let refused = match what {
                    ["size", bytes] => Refused::Size(number(bytes)),
                    ["batch", bytes] => Refused::Batch(number(bytes)),
                    ["topic"] => Refused::Topic,
                    _ => Refused::ForNow,
                };
                let (topic, id, error) = ("t".to_owned(), Some("7".to_owned()), "an error".to_owned());
                self.refusal = Some(Refusal { topic, refused, id, error });
            }
            ["fail", ms] => {
                self.caution.note_failure(number(ms) as u64);
                return format!("start again with a timeout of {} ms\n", self.caution.transaction_timeout_ms());
            }
            ["begin", at] => {
                self.commits.0 = anchor(at).lsn;
                return self.on(Event::Begin(anchor(at)));
            }
            ["row", bytes] => return self.row(Ok(Record::of_value(vec![0; number(bytes)]))),
            ["bad-row"] => return self.row(Err(Fault::unreadable("a bad row".to_owned(), Cost::Nothing))),
            ["end"] => return self.on(Event::End),
            ["keepalive", at] => return self.on(Event::Keepalive(anchor(at).lsn)),
            ["pause"] => return self.on(Event::Pause),
            _ => panic!("no such command: {line}"),
        }
        String::new()
    }

    fn start(&mut self, at: Anchor, slot: Lsn, end: Lsn) -> String {
        let mut position = Position::new(Database { system: 1, oid: 1 }, Default::default(), at);
        (position.timelines, position.last_row) = (self.timelines[0].clone(), self.last_row);
        match History(self.timelines[1].clone()).resume(&position, slot, end) {
            Ok(resumed) => {
                self.progress = Some(Progress::start(resumed, &self.caution, self.now_ms));
                if resumed == at { String::new() } else { format!("go on at {}\n", resumed.lsn.0) }
            }
            Err(stop) => stopped(&stop),
        }
    }

    fn row(&mut self, record: Result<Record, Fault>) -> String {
        let (mapping, (commit, set_aside)) = (Mapping::default(), self.commits);
        let sorted = self.caution.sort((Row::default(), &mapping), record, commit, set_aside);
        self.on(sorted.map_or_else(Event::BadRow, Event::Row))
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
            let stop = self.caution.note_refusal(piece, &refusal, self.commits.1).map(|stop| stopped(&stop));
            return stop
                .unwrap_or(format!("start again with batches of {} bytes\n", self.caution.batch_bytes_max("t")));
        }
        match step {
            Step::Produce(piece) => format!("produce {} rows\n", piece.records.len()),
            Step::Commit(piece) => {
                let dead = Some(self.caution.dead_letters_in(&piece)).filter(|count| *count > 0);
                let dead = dead.map(|count| format!(", {count} of them dead letters")).unwrap_or_default();
                let rest = self.on(Event::Committed);
                format!("commit {} rows at {}{dead}\n{rest}", piece.records.len(), piece.anchor.lsn.0)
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
