//! Random producers repeatedly send the same ids to a deduplicated topic: with and without idempotence, as retries and
//! replays, and in transactions that are in memory or logged. Proposals are applied, discarded or time out, and new
//! terms lose a suffix of the proposals.
//!
//! Checked: no id is stored twice (the window is longer than the run), every acknowledged id is stored, and the offset
//! in an acknowledgement holds the record that was sent. A second state machine that applies the same log agrees. The
//! one exception is a logged transaction whose record another producer stored first. That duplicate is counted.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::super::Action;
use super::super::request::*;
use super::player::Player;
use crate::state::Machine;
use crate::types::keys::{sample, without};
use crate::types::{ConnectionId, Now, ProducerIdAndEpoch, RecordBatch, Refusal, TopicId, TopicPartition};

/// What a client waits for.
#[derive(Clone, Debug)]
struct Outstanding {
    token: Token,
    request: Request,
}

/// A producer with one request at a time, which sends it again until it is answered for good.
struct Client {
    /// None: not even idempotent.
    pair: Option<ProducerIdAndEpoch>,
    transactional: bool,
    sequence: i32,
    /// Staged, and not yet ended.
    staged: Vec<RecordBatch>,
    /// The transaction can only be aborted.
    lost: bool,
    outstanding: Option<Outstanding>,
}

struct World {
    player: Player,
    at: TopicPartition,
    clients: Vec<Client>,
    /// Batches acknowledged, with the offset of the first record where one was told.
    acknowledged: Vec<(RecordBatch, Option<i64>)>,
    refused: usize,
}

const ID: &str = "t";

impl World {
    fn new(replicated_staging: bool) -> Self {
        let mut player = Player::new();
        player.stage_replicated(replicated_staging);
        player.play("restart");
        player.play("topic a 1 katomic.dedupe.header=id katomic.dedupe.window.ms=1000000000");
        player.play("init -");
        player.play("init t");
        player.play("apply all");
        let pair = |producer_id| Some(ProducerIdAndEpoch { producer_id, epoch: 0 });
        let client = |pair, transactional| Client {
            pair,
            transactional,
            sequence: 0,
            staged: Vec::new(),
            lost: false,
            outstanding: None,
        };
        let clients = vec![client(None, false), client(None, false), client(pair(0), false), client(pair(1), true)];
        let topic: TopicId = player.topic_id("a");
        let at = TopicPartition { topic, partition: 0 };
        Self { player, at, clients, acknowledged: Vec::new(), refused: 0 }
    }

    /// A batch of a few ids out of a few, `-` among them: they meet.
    fn batch(&self, client: usize, choice: u16) -> RecordBatch {
        let client = &self.clients[client];
        let count = 1 + usize::from(choice % 4);
        let id = |n: usize| (choice >> (2 + 3 * n) & 31) % 24;
        let names: Vec<String> = (0..count).map(|n| format!("id{}", id(n) + 7 * (choice % 3))).collect();
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        let pair = client.pair.map_or((-1, -1), |pair| (pair.producer_id, pair.epoch));
        let sequence = client.pair.map_or(-1, |_| client.sequence);
        sample::batch(pair, sequence, client.transactional, (choice % 5) as i16, &names)
    }

    fn next_request(&mut self, client: usize, choice: u16) -> Request {
        let (pair, transactional) = (self.clients[client].pair, self.clients[client].transactional);
        let open = !self.clients[client].staged.is_empty();
        if let (Some(producer), true, true) =
            (pair, transactional, open && choice.is_multiple_of(3) || self.clients[client].lost)
        {
            let commit = !self.clients[client].lost && !choice.is_multiple_of(4);
            return Request::EndTxn(EndTxn { version: 5, transactional_id: ID.into(), producer, commit });
        }
        let batches = vec![(self.at, self.batch(client, choice))];
        Request::Produce(Produce {
            version: 12,
            transactional_id: transactional.then(|| ID.into()),
            keys: self.player.keys_of(&batches),
            batches,
            refused: None,
        })
    }

    fn turn(&mut self, client: usize, choice: u16) {
        let request = match self.clients[client].outstanding.clone() {
            None => self.next_request(client, choice),
            // Not answered for long: sent again.
            Some(waiting) if waiting.token == Token(0) || choice.is_multiple_of(5) => waiting.request,
            Some(_) => return,
        };
        let caller = Caller {
            connection: ConnectionId(1_000),
            software: "".into(),
            client_id: "".into(),
            host: "/127.0.0.1".into(),
            principal: "User:ANONYMOUS".into(),
        };
        let (token, actions) = self.player.submit(&caller, request.clone());
        self.clients[client].outstanding = Some(Outstanding { token, request });
        self.carry_out(actions);
    }

    fn carry_out(&mut self, actions: Vec<Action>) {
        self.player.keep(&actions);
        for action in actions {
            let (Action::Reply(token, response)
            | Action::ReplyApplied(token, response)
            | Action::ReplyConfirmed(token, response, _)) = action
            else {
                continue;
            };
            let waits = |client: &Client| client.outstanding.as_ref().is_some_and(|waiting| waiting.token == token);
            let Some(client) = self.clients.iter().position(waits) else { continue };
            let waiting = self.clients[client].outstanding.take().expect("it waits");
            if !self.answered(client, &waiting.request, &response) {
                self.clients[client].outstanding = Some(Outstanding { token: Token(0), ..waiting });
            }
        }
    }

    /// Takes an answer; false if the request must be sent again.
    fn answered(&mut self, client: usize, request: &Request, response: &Response) -> bool {
        let client = &mut self.clients[client];
        match (request, response) {
            (_, Response::Close) => return false,
            (_, Response::Refused(refusal)) if refusal.is_of_the_moment() => return false,
            (Request::Produce(produce), Response::Produced(parts)) => {
                let batch = produce.batches[0].1.clone();
                match parts[0] {
                    Err(Refusal::OriginalLost) => {
                        self.refused += 1;
                        return false;
                    }
                    Err(refusal) if refusal.is_of_the_moment() => return false,
                    // Its own retry, forgotten meanwhile.
                    Err(refusal) => panic!("a fatal answer to Produce: {refusal:?}"),
                    Ok(Acked::Written(outcome)) => self.acknowledged.push((batch.clone(), Some(outcome.base_offset.0))),
                    Ok(Acked::Staged { .. }) => client.staged.push(batch.clone()),
                }
                client.sequence += batch.record_count();
            }
            (Request::EndTxn(end), Response::Ended(pair)) => {
                let staged = std::mem::take(&mut client.staged);
                if end.commit {
                    self.acknowledged.extend(staged.into_iter().map(|batch| (batch, None)));
                }
                (client.pair, client.sequence, client.lost) = (Some(*pair), 0, false);
            }
            (Request::EndTxn(_), Response::Refused(Refusal::TransactionLost)) => client.lost = true,
            (request, response) => panic!("{request:?} was answered with {response:?}"),
        }
        true
    }

    fn step(&mut self, step: u32) {
        let (kind, choice) = ((step >> 16) as u8, step as u16);
        let actions = match kind % 16 {
            0..=7 => return self.turn(usize::from(kind) % self.clients.len(), choice),
            8..=12 => self.player.apply_next(),
            13 => self.player.discard_next(),
            14 => self.player.unknown_next(),
            _ if choice.is_multiple_of(4) => Some(self.player.restart(usize::from(choice >> 4 & 3))),
            _ => Some(self.player.pass(10)),
        };
        self.carry_out(actions.unwrap_or_default());
    }

    fn judge(&mut self) {
        while let Some(actions) = self.player.apply_next() {
            self.carry_out(actions);
        }
        let mut stored: BTreeMap<String, Vec<i64>> = BTreeMap::new();
        let (mut twice, mut plain_twice) = (0, 0);
        for appended in self.player.appended() {
            for (delta, id) in sample::ids(&appended.records) {
                let offset = appended.base_offset.0 + delta;
                if stored.contains_key(&id) {
                    plain_twice += u64::from(!appended.records.is_transactional());
                    twice += 1;
                }
                stored.entry(id).or_default().push(offset);
            }
        }
        let stats = self.player.leader.staging_stats();
        // Under test a partition remembers 40 keys, and there are 38 ids: only stored duplicates can push a key out.
        let forgotten = self.player.machine.dedupe().forgotten_early();
        assert!(forgotten == 0 || stats.stored_duplicates > 2, "{forgotten} keys were forgotten: {stats:?}");
        assert!(plain_twice <= forgotten, "{plain_twice} ids are stored twice outside transactions");
        assert!(twice <= stats.stored_duplicates + forgotten, "{twice} ids are stored twice: {stats:?}");
        for (batch, base) in &self.acknowledged {
            let ids = sample::ids(batch);
            for (_, id) in &ids {
                assert!(stored.contains_key(id), "{id} was acknowledged and is not stored");
            }
            // Of a batch that was stored in part the offsets are where it was put; of a duplicate, where the first is.
            let Some(base) = base else { continue };
            let own = ids.iter().any(|(delta, id)| stored[id].contains(&(base + delta)));
            assert!(
                own,
                "{ids:?} at {base}, stored at {:?}",
                ids.iter().map(|(_, id)| &stored[id]).collect::<Vec<_>>()
            );
        }
        self.player.check_replay();
        let again = Machine::from_bytes(&self.player.machine.to_bytes().into()).expect("own bytes are read");
        assert_eq!(again, self.player.machine);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 256, ..ProptestConfig::default() })]

    #[test]
    fn deduplication_stores_no_id_twice_and_loses_no_acknowledged_id_in_random_histories(
        replicated_staging in any::<bool>(),
        steps in prop::collection::vec(any::<u32>(), 1..400),
    ) {
        let mut world = World::new(replicated_staging);
        for step in steps {
            world.step(step);
        }
        world.judge();
    }
}

#[test]
fn random_deduplication_histories_cover_duplicates_and_lost_originals() {
    // The same generator with a fixed seed: the property above would hold of a world in which nothing happens.
    let mut seed = 11_u64;
    let (mut worlds, mut duplicates, mut acknowledged, mut refused) = (0, 0, 0, 0);
    while worlds < 60 {
        let mut world = World::new(worlds % 2 == 1);
        for _ in 0..400 {
            seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            world.step((seed >> 33) as u32);
        }
        world.judge();
        (worlds, refused) = (worlds + 1, refused + world.refused);
        duplicates += world.player.leader.stats().duplicates;
        acknowledged += world.acknowledged.len();
    }
    assert!(duplicates > 1_000 && acknowledged > 1_000, "{duplicates} duplicates in {acknowledged} batches");
    assert!(refused > 10, "{refused} were refused because their original was lost");
}

#[test]
fn a_committing_transactions_dedupe_key_survives_a_discarded_proposal_with_the_same_key() {
    let mut player = World::new(true).player;
    for command in [
        "produce t 1/0 a-0:0+@k",
        "apply all",
        "produce - - a-0:-1+@k",
        "end t 1/0 commit",
        "discard",
        "produce - - a-0:-1+@k",
        "apply all",
    ] {
        player.play(command);
    }
    let stored: Vec<_> = player.appended().iter().flat_map(|appended| sample::ids(&appended.records)).collect();
    assert_eq!(stored, [(0, "k".to_owned())]);
}

#[test]
fn a_prepared_batch_is_reused_only_if_it_drops_the_same_duplicates() {
    let mut player = Player::new();
    player.play("topic a 1 katomic.dedupe.header=id");
    player.play("produce - - a-0:-1+@k");
    let at = TopicPartition { topic: player.topic_id("a"), partition: 0 };
    let sent = sample::batch((-1, -1), -1, false, 1, &["k", "l", "m"]);
    let mut proposed = |dropped: Vec<u32>| {
        let rest = without(&sent, &dropped, 1 << 20).expect("real records");
        let batches = vec![(at, sent.clone())];
        let mut keys = player.keys_of(&batches);
        keys.get_mut(&0).expect("it has keys").prepared = Some((dropped, rest.clone()));
        let request = Produce { version: 12, transactional_id: None, batches, keys, refused: None };
        let caller = Caller {
            connection: ConnectionId(1_000),
            software: "".into(),
            client_id: "".into(),
            host: "/127.0.0.1".into(),
            principal: "User:ANONYMOUS".into(),
        };
        let actions = player.submit(&caller, Request::Produce(request)).1;
        let [Action::Propose(ticket, entry)] = &actions[..] else { panic!("one entry: {actions:?}") };
        let batch = entry.command.batches()[0].clone();
        let _ = player.leader.discarded(&player.machine, Now { wall_ms: 1_700_000_000_000, mono_ms: 1_000 }, *ticket);
        (batch, rest)
    };
    // When the batch was prepared, `k` was not in flight yet, and `m` was known.
    let (batch, _) = proposed(vec![2]);
    assert_eq!(sample::ids(&batch.view()), [(1, "l".to_owned()), (2, "m".to_owned())]);
    let (batch, prepared) = proposed(vec![0]);
    assert_eq!(batch.records.as_ptr(), prepared.bytes().as_ptr(), "taken as it is");
}
