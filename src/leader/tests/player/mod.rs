//! Interprets golden scripts with a leader, the real state machine, and a list of proposals that are applied on
//! command.
//!
//! Requests are numbered `#1`, `#2` and so on. `c=` sets the connection, `v=` the version and `client=` the software
//! name. For outbox workers, `as=` sets the client id; `host=`, `principal=` and `instance=` are also available.
//!
//! ```text
//! init ID|- [timeout=MS] [given=PID/EPOCH]
//! add ID PID/EPOCH a-0 b-1 …
//! addoffsets ID PID/EPOCH GROUP
//! produce ID|- PID/EPOCH|- a-0:SEQUENCE+COUNT[=BODY] … [plain|txn]
//!     +@k,l,-[/CODEC]     real records with these ids; `-` is a record without one
//!     later=MS            a retry with new timestamps, as kafkajs sends it
//! atomic [a-0:-1+COUNT …] [GROUP/a-0=OFFSET[?EXPECTED] …] [a-0==END …] [key=K] [body=B] [receipt]
//!     receipt             asks only for the receipt
//! txnoffsets ID PID/EPOCH GROUP a-0=OFFSET … [member=M gen=N]
//! end ID PID/EPOCH commit|abort
//! commit GROUP a-0=OFFSET … [member=M gen=N]      here and above, `OFFSET!` has the metadata of a kept offset
//! fetch GROUP [a-0 …] [stable] [member=M epoch=E]
//! join GROUP MEMBER|- [type=T] [reads=a,b] [session=MS]
//! sync GROUP GENERATION MEMBER [MEMBER=a-0,a-1 …]
//! heartbeat GROUP GENERATION MEMBER
//! leave GROUP MEMBER
//! beat GROUP EPOCH MEMBER [reads=a,b] [owned=a-0,a-1] [full=1]     ConsumerGroupHeartbeat; `full` sends all fields
//! groups | describe GROUP … | deletegroups GROUP … | deleteoffsets GROUP a-0 …
//! txns | txn ID … | rehearse ID
//! create NAME PARTITIONS | delete NAME | trim a-0=OFFSET …
//! flood N COMMAND         sends the request N times; all of them wait
//! busy ID [v=3] [client=C] [as=A]     three short transactions of a client that may stage in memory
//! quietly COMMAND; COMMAND …          runs the commands without output
//! ```
//!
//! The log, time and leadership. The first node is A; see also `nodes` and `standby`.
//!
//! ```text
//! apply [all]             applies the oldest proposal, or all until none is left
//! discard | unknown       the oldest proposal is discarded, or times out
//! behind                  applies the oldest proposal, but reports it to the leader only with the next `apply`
//! at +MS                  advances the clock
//! restart                 the node leads a new term; proposals that were not applied are lost
//! deposed                 the node stops leading
//! loading                 a new leader whose first entry is not applied yet
//! elect B [with N]        B leads the next term with the old leader's first N proposals; the old leader is unaware
//! on A COMMAND            sends the command to another node
//! learns A                A learns that it was deposed
//! cut | heal              disconnects the leader without an election, and reconnects it
//! drain | drained | undrain | handover        the steps of a planned transfer
//! ```
//!
//! Setup and inspection:
//!
//! ```text
//! topic NAME PARTITIONS [SETTING=VALUE …] | alter NAME SETTING=VALUE|SETTING … | epoch_max N
//! cluster SETTING=VALUE|SETTING …     changes cluster-wide settings
//! follow                  the leader follows them
//! clean a-0               checks retention and compaction, as if each record were a segment from the year 1970
//! set NAME VALUE          a leader setting, such as `set fused 1` or `set flush_ms N`
//! staging auto|memory|replicated      the staging mode from each node's next term on
//! prefix P                transactional ids with this prefix are always logged
//! restartable [P]         transactional ids with this prefix are restartable; without it, none is
//! restartable_auto on|off     `katomic.txn.restartable.auto`
//! level N                 the initial feature level; the default is the latest
//! raise                   every member supports the latest feature level
//! group_entries           treats group membership entries like other proposals; by default they are hidden
//! log a-0                 shows a partition's records
//! stable a-0              shows its last stable offset, the end of its records and its log end
//! keys                    shows the number of remembered deduplication keys
//! aborts                  shows the aborts since the last call
//! show ID | grant ID | placed | offsets GROUP | outbox | stats | deadline
//! ```

mod apply;
mod groups;
mod nodes;
mod requests;
mod setup;
mod shown;
mod standby;

use std::collections::{BTreeMap, VecDeque};
use std::fmt::Write as _;

use super::super::request::*;
use super::super::transactions::placement::StagingStats;
use super::super::{Action, Leader, LeaderSettings, StagingSettings, StandbyChange, Ticket};
use crate::state::Machine;
use crate::state::command::{Appended, Entry, FeatureLevel, Outcome};
use crate::types::{ConnectionId, LogIndex, Now, Refusal, Term, TopicId};
use nodes::{Committed, Node};
use requests::Line;
pub(super) use requests::assignment;
use setup::new_machine;

/// Settings small enough that scripts reach every bound.
pub fn settings() -> LeaderSettings {
    LeaderSettings {
        entry_bytes_max: 16 << 20,
        staged_bytes_max: 64 << 20,
        group_max_size: 100,
        group_consumer_max_size: 100,
        ..LeaderSettings::default()
    }
}

/// A proposal not applied yet, or applied without the leader knowing.
struct Pending {
    ticket: Ticket,
    entry: Entry,
    applied: Option<(LogIndex, Outcome)>,
}

/// See the module.
pub struct Player {
    pub machine: Machine,
    pub leader: Leader,
    settings: LeaderSettings,
    staging: StagingSettings,
    pending: VecDeque<Pending>,
    term: Term,
    now: Now,
    next_index: u64,
    last_token: u64,
    topics: BTreeMap<String, TopicId>,
    appended: Vec<Appended>,
    first_connection: u64,
    /// What a quorum has, of all terms.
    log: Vec<Committed>,
    /// How much of it this node has applied.
    applied: usize,
    here: String,
    away: BTreeMap<String, Node>,
    cut_off: bool,
    shows_group_entries: bool,
    held: Vec<(Token, Response)>,
    /// The messages of the standby that were shown.
    streamed: Vec<StandbyChange>,
}

impl Player {
    /// A node that leads term 1.
    pub fn new() -> Self {
        let mut player = Self {
            machine: new_machine(),
            leader: Leader::new(settings()),
            settings: settings(),
            staging: StagingSettings::default(),
            pending: VecDeque::new(),
            term: Term(0),
            now: Now { wall_ms: 1_700_000_000_000, mono_ms: 1_000 },
            next_index: 0,
            last_token: 0,
            topics: BTreeMap::new(),
            appended: Vec::new(),
            first_connection: 1,
            log: Vec::new(),
            applied: 0,
            here: "A".to_owned(),
            away: BTreeMap::new(),
            cut_off: false,
            shows_group_entries: false,
            held: Vec::new(),
            streamed: Vec::new(),
        };
        player.start_term();
        player
    }

    fn index(&mut self) -> LogIndex {
        self.next_index += 1;
        LogIndex(self.next_index - 1)
    }

    /// A script's connections are numbered by term, from 100 times the term on.
    fn start_term(&mut self) -> Vec<Action> {
        let newest = if self.term.0 == 0 { 0 } else { self.term.0 * 100 + 99 };
        self.start_term_after(ConnectionId(newest))
    }

    fn start_term_after(&mut self, newest: ConnectionId) -> Vec<Action> {
        self.term.0 += 1;
        let index = self.index();
        self.machine.apply_blank(index, self.term);
        self.log.push(Committed { index, term: self.term, entry: None });
        self.applied = self.log.len();
        self.first_connection = self.term.0 * 100;
        self.leader.start_term(&self.machine, self.term, self.now, newest)
    }

    /// Plays one command and tells what became visible.
    pub fn play(&mut self, command: &str) -> String {
        let mut words: Vec<&str> = command.split_whitespace().collect();
        let name = words.remove(0);
        let line = Line { options: words.iter().filter_map(|word| word.split_once('=')).collect(), words: &words };
        let needs_proposal = matches!((name, &words[..]), ("apply" | "behind" | "discard" | "unknown", []));
        if needs_proposal && self.pending.is_empty() {
            return "nothing is proposed".to_owned();
        }
        match name {
            "topic" => {
                self.make_topic(words[0], line.number(1));
                self.alter(words[0], &words[2..]);
            }
            "alter" => self.alter(words[0], &words[1..]),
            "cluster" => self.alter_cluster(&words),
            "follow" => {
                let actions = self.leader.follow_cluster(&self.machine, self.now);
                return self.carry_out(actions);
            }
            "rehearse" => return format!("{:?}", self.leader.abort_next_commit(&self.machine, words[0])),
            "groups" => return self.show_groups(),
            "clean" => return self.clean(words[0]),
            "keys" => {
                let (keys, early) = (self.machine.dedupe().len(), self.machine.dedupe().forgotten_early());
                return format!(
                    "{keys} remembered, {early} forgotten early, {} duplicates",
                    self.leader.stats().duplicates
                );
            }
            "set" => self.set(words[0], words[1]),
            "staging" => self.stage_as(words[0]),
            "prefix" => {
                self.staging.logged_id_prefixes.push(words[0].to_owned());
                self.leader.change_staging(self.staging.clone());
            }
            "restartable" => {
                self.staging.restartable_id_prefixes = words.iter().map(|prefix| (*prefix).to_owned()).collect();
                self.leader.change_staging(self.staging.clone());
            }
            "restartable_auto" => {
                self.staging.is_restartable_auto = words == ["on"];
                self.leader.change_staging(self.staging.clone());
            }
            "aborts" => {
                let aborts = self.leader.take_events().0;
                let shown: String =
                    aborts.iter().map(|(id, cause)| format!("aborted {id}: {}\n", cause.name())).collect();
                return if shown.is_empty() { "no aborts".to_owned() } else { shown };
            }
            "grant" => {
                let grant = self.machine.transactions().grant(words[0]);
                return grant.map_or("no grant".to_owned(), |term| format!("grant of term {}", term.0));
            }
            "placed" => {
                let StagingStats { logged_commits, moves, stored_duplicates, .. } = self.leader.staging_stats();
                return format!(
                    "{logged_commits} logged commits, {moves} promotions, {stored_duplicates} stored duplicates"
                );
            }
            "busy" => self.make_busy(words[0], &words[1..]),
            "quietly" => {
                let (_, commands) = command.split_once("quietly").expect("it is the first word");
                commands.split(';').for_each(|command| drop(self.play(command)));
            }
            "level" => self.machine.set_feature_level(FeatureLevel(line.number(0))),
            "raise" => {
                let actions = self.leader.raise_feature_level(&self.machine, self.now, FeatureLevel::LATEST);
                return self.carry_out(actions);
            }
            "epoch_max" => self.machine.transactions.set_epoch_max(line.number(0)),
            "log" => return self.show_log(words[0]),
            "stable" => return self.show_stable(words[0]),
            "show" => return self.show_id(words[0]),
            "offsets" => return self.show_offsets(words[0]),
            "stats" => return format!("{:?}", self.leader.stats()).replace("LeaderStats ", ""),
            "outbox" => return format!("{:?}", self.leader.outbox_stats()).replace("OutboxStats ", ""),
            "deadline" => return format!("{:?}", self.leader.next_deadline_ms().map(|at| at - self.now.mono_ms)),
            "at" => return self.wait(words[0]),
            "apply" if words == ["all"] => return self.apply_all(),
            "apply" => return self.apply(),
            "behind" => return self.apply_behind(),
            "discard" => {
                let pending = self.pending.pop_front().expect("something is proposed");
                let actions = self.leader.discarded(&self.machine, self.now, pending.ticket);
                return self.carry_out(actions);
            }
            "unknown" => {
                let ticket = self.pending.front().expect("something is proposed").ticket;
                let actions = self.leader.fate_unknown(&self.machine, self.now, ticket);
                return self.carry_out(actions);
            }
            "restart" => {
                let mut out = self.depose();
                let actions = self.start_term();
                out += &self.carry_out(actions);
                return out;
            }
            "on" => {
                let (_, rest) = command.split_once(words[0]).expect("the node is a word of it");
                return self.play_on(words[0], rest.trim());
            }
            "elect" => return self.elect(words[0], words.get(2).map_or(0, |_| line.number(2))),
            "learns" => return self.learns(words[0]),
            "group_entries" => self.shows_group_entries = true,
            "cut" => self.cut_off = true,
            "heal" => return self.heal(),
            "drain" => {
                self.leader.begin_drain();
                return self.wait("+0");
            }
            "drained" => return format!("{}", self.leader.is_drained()),
            "undrain" => {
                let actions = self.leader.end_drain();
                return self.carry_out(actions);
            }
            "handover" => {
                let actions = self.hand_over();
                return self.carry_out(actions);
            }
            "standby" => return self.play_standby(&words),
            "deposed" => return self.depose(),
            "flood" => {
                let (_, repeated) = command.split_once(words[1]).expect("a command to repeat");
                let repeated = format!("{}{repeated}", words[1]);
                let outputs: Vec<String> = (0..line.number(0)).map(|_| self.play(&repeated)).collect();
                assert!(outputs.iter().all(|output| output.ends_with("waits\n")), "{:?}", outputs.last());
            }
            "producers" => self.make_producers(line.number(0), words.get(1).map_or(0, |_| line.number(1))),
            "stages" => self.make_stages(line.number(0)),
            "count" => return format!("{} producers remembered", self.machine.producers().len()),
            "loading" => self.leader = self.new_leader(),
            _ => {
                let request = self.request(name, &words, &line);
                return self.ask(&line, request);
            }
        }
        String::new()
    }

    fn depose(&mut self) -> String {
        self.pending.clear();
        let actions = self.leader.end_term();
        self.carry_out(actions)
    }

    fn wait(&mut self, by: &str) -> String {
        let by: u64 = by.trim_start_matches('+').parse().expect("milliseconds");
        self.now.mono_ms += by;
        self.now.wall_ms += by as i64;
        let mut out = String::new();
        if self.leader.next_deadline_ms().is_some_and(|deadline| deadline <= self.now.mono_ms) {
            let actions = self.leader.handle_timeout(&self.machine, self.now);
            out += &self.carry_out(actions);
        }
        out
    }

    /// Sends a request.
    pub fn submit(&mut self, caller: &Caller, request: Request) -> (Token, Vec<Action>) {
        self.last_token += 1;
        let token = Token(self.last_token);
        (token, self.leader.handle(&self.machine, self.now, caller, token, request))
    }

    fn ask(&mut self, line: &Line<'_>, request: Request) -> String {
        let caller = Caller {
            connection: ConnectionId(line.option("c").map_or(self.first_connection, |c| c.parse().expect("a number"))),
            software: line.option("client").unwrap_or_default().into(),
            client_id: line.option("as").unwrap_or_default().into(),
            principal: line.option("principal").unwrap_or("User:ANONYMOUS").into(),
            host: line.option("host").unwrap_or("/127.0.0.1").into(),
        };
        let (token, actions) = self.submit(&caller, request);
        let actions = self.apply_hidden(actions);
        let answered = actions.iter().any(|action| match action {
            Action::Reply(to, _) | Action::ReplyApplied(to, _) | Action::ReplyConfirmed(to, _, _) => *to == token,
            Action::Propose(..) | Action::Note(_) => false,
        });
        let mut out = self.carry_out(actions);
        if !answered {
            let _ = writeln!(out, "#{} waits", token.0);
        }
        out
    }

    fn carry_out(&mut self, actions: Vec<Action>) -> String {
        let mut out = String::new();
        for action in self.apply_hidden(actions) {
            if let Some(held) = self.without_a_lease(&action) {
                out += &held;
                continue;
            }
            let _ = match action {
                Action::Reply(token, response) | Action::ReplyApplied(token, response) => {
                    writeln!(out, "#{} <- {}", token.0, self.told(&response))
                }
                Action::ReplyConfirmed(token, response, Refusal::NotLeader) => {
                    writeln!(out, "#{} <- {} (confirmed)", token.0, self.told(&response))
                }
                Action::Note(note) => writeln!(out, "note {}: {:?}", note.client_id, note.change),
                Action::ReplyConfirmed(..) => panic!("an answer that waits for leadership names NotLeader"),
                Action::Propose(ticket, entry) => {
                    let _ = writeln!(out, "propose {}", self.command(&entry.command));
                    self.pending.push_back(Pending { ticket, entry, applied: None });
                    Ok(())
                }
            };
        }
        out
    }

    /// Takes note of what the leader proposed, for tests that play without a script.
    pub fn keep(&mut self, actions: &[Action]) {
        for action in actions {
            if let Action::Propose(ticket, entry) = action {
                self.pending.push_back(Pending { ticket: *ticket, entry: entry.clone(), applied: None });
            }
        }
    }

    /// The oldest proposal will never be applied; None if there is none.
    pub fn discard_next(&mut self) -> Option<Vec<Action>> {
        let pending = self.pending.pop_front()?;
        Some(self.leader.discarded(&self.machine, self.now, pending.ticket))
    }

    /// The deadline of the oldest proposal passed.
    pub fn unknown_next(&mut self) -> Option<Vec<Action>> {
        let ticket = self.pending.front()?.ticket;
        Some(self.leader.fate_unknown(&self.machine, self.now, ticket))
    }

    /// A new term. The first `committed` proposals are applied without the leader knowing, the others are lost.
    pub fn restart(&mut self, committed: usize) -> Vec<Action> {
        for _ in 0..committed.min(self.pending.len()) {
            let pending = self.pending.pop_front().expect("counted");
            self.apply_entry(&pending.entry);
        }
        self.pending.clear();
        let mut actions = self.leader.end_term();
        actions.extend(self.start_term_after(ConnectionId(0)));
        actions
    }

    /// Ends a drain.
    pub fn hand_over(&mut self) -> Vec<Action> {
        self.leader.hand_over(&self.machine, self.now)
    }

    /// Time passes.
    pub fn pass(&mut self, by_ms: u64) -> Vec<Action> {
        self.now.mono_ms += by_ms;
        self.now.wall_ms += by_ms as i64;
        self.leader.handle_timeout(&self.machine, self.now)
    }

    /// Every batch that became visible, in order.
    pub fn appended(&self) -> &[Appended] {
        &self.appended
    }

    /// Makes a topic and tells its id.
    pub fn topic(&mut self, name: &str, partitions: i32) -> TopicId {
        self.make_topic(name, partitions);
        self.topics[name]
    }

    /// The id of a topic.
    pub fn topic_id(&self, name: &str) -> TopicId {
        self.topics[name]
    }

    /// A machine that applies the same log, as peers get it, is the same.
    pub fn check_replay(&self) {
        let mut replica = new_machine();
        for committed in &self.log {
            committed.apply_to(&mut replica);
        }
        assert_eq!(replica, self.machine);
    }
}
