//! Plays the sequencer's part for the standby.
//!
//! ```text
//! standby alone|impossible|incomplete|complete    which voters hold it
//! standby held N          a majority holds the messages up to N
//! standby sent            shows the messages since the last call
//! standby recover N [full]    a new term collects the standby as of message N, and starts; `full` is on full disks
//! ```

use std::collections::BTreeMap;
use std::sync::Arc;

use super::Player;
use super::nodes::Committed;
use crate::leader::{Collected, Cover, KeptStage, StandbyChange};
use crate::state::command::{Command, Entry};
use crate::types::ConnectionId;

impl Player {
    pub(super) fn play_standby(&mut self, words: &[&str]) -> String {
        let cover = match words {
            ["alone"] => Cover::Alone,
            ["impossible"] => Cover::Impossible,
            ["incomplete"] => Cover::Incomplete,
            ["complete"] => Cover::Complete,
            ["held", number] => {
                let actions =
                    self.leader.staging_handler().standby_held(&self.machine, self.now, number.parse().unwrap());
                return self.carry_out(actions);
            }
            ["sent"] => return self.show_sent(),
            ["recover", number, options @ ..] => return self.recover(number.parse().unwrap(), options == ["full"]),
            other => panic!("standby {other:?}"),
        };
        let actions = self.leader.staging_handler().follow_cover(&self.machine, self.now, cover);
        format!("{}{:?}", self.carry_out(actions), self.leader.staging_handler().exposure())
    }

    fn show_sent(&mut self) -> String {
        let first = self.streamed.len();
        self.streamed.append(self.leader.staging_handler().standby_changes().expect("the term has a standby"));
        let show = |(at, change): (usize, &StandbyChange)| match change {
            StandbyChange::Add(_, name, step) => {
                format!("{}: add to {}: {}\n", at + 1, name.0, self.command(&Command::StampedStep(step.clone())))
            }
            StandbyChange::Drop(id) => format!("{}: drop {id}\n", at + 1),
        };
        self.streamed.iter().enumerate().skip(first).map(show).collect()
    }

    fn recover(&mut self, number: usize, lacks_space: bool) -> String {
        self.show_sent();
        let mut kept = BTreeMap::<Arc<str>, KeptStage>::new();
        for change in std::mem::take(&mut self.streamed).into_iter().take(number) {
            match change {
                StandbyChange::Add(id, name, step) => {
                    kept.entry(id).or_insert(KeptStage { name, steps: Vec::new() }).steps.push(step);
                }
                StandbyChange::Drop(id) => drop(kept.remove(&id)),
            }
        }
        let mut out = self.depose();
        self.term.0 += 1;
        let index = self.index();
        self.machine.apply_blank(index, self.term);
        self.log.push(Committed { index, term: self.term, entry: None });
        let ids = self.machine.transactions().uncollected(self.term);
        let mut collected = Collected::new(&self.machine, self.now, &ids, kept);
        collected.lacks_space = lacks_space;
        for command in std::mem::take(&mut collected.revocations) {
            out += &format!("recover with {}\n", self.command(&command));
            self.apply_entry(&Entry { now_ms: self.now.wall_ms, command });
        }
        self.first_connection = self.term.0 * 100;
        let mut actions =
            self.leader.start_term(&self.machine, self.term, self.now, ConnectionId(self.term.0 * 100 - 1));
        actions.extend(self.leader.staging_handler().adopt(&self.machine, self.now, collected));
        out + &self.carry_out(actions)
    }
}
