//! Remembers redirects, so that a client which cannot read from its follower is not sent there again and again.
//!
//! A client that comes back with the offsets at which it left stays on the leader for five minutes. The offsets belong
//! to a connection, because the consumers of one host often share a client id. A closed connection leaves them to the
//! client's next one. For the same reason, only clear evidence keeps all of a client's connections on the leader.

use std::hash::{BuildHasher, RandomState};
use std::time::{Duration, Instant};

use hashlink::LinkedHashMap;
use parking_lot::Mutex;

use crate::api::Caller;
use crate::leader::request::Client;
use crate::leader::request::habits::FETCHES_AFTER_A_REDIRECT;
use crate::read::sessions::{Named, Wanted};
use crate::types::Offset;

const STAYS_FOR: Duration = Duration::from_secs(300);
/// A follower that has sent a consumer back still refuses it for up to this long.
const SETTLES_FOR: Duration = Duration::from_secs(4);
/// A consumer that is refused again in that time stays only this long.
const BOUNCED_STAYS_FOR: Duration = Duration::from_secs(60);
/// librdkafka can send one more fetch with a partition that it is just moving. This is how soon that arrives, and how
/// many in a row are expected while its partitions start one by one.
const ECHO_WITHIN: Duration = Duration::from_secs(2);
const ECHOES_MAX: u8 = 16;
/// Clients ask the leader again after five minutes. If a partition had no records, so late a return proves nothing.
pub(in crate::api) const REDIRECT_HOLDS_FOR: Duration = Duration::from_secs(240);
/// A closed connection's offsets outlast those five minutes.
const LEFT_FOR: Duration = Duration::from_secs(360);
/// The most partitions of an open and of a closed connection. Partitions come back together, so the newest suffice.
const PARTITIONS_MAX: usize = 256;
const LEFT_PARTITIONS_MAX: usize = 16;
/// The most clients in each table. The oldest make room.
const CLIENTS_MAX: usize = 4096;

/// What a fetch shows of earlier redirects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::api) enum Return {
    WithProgress,
    /// This connection left records unread, and still asks for them.
    WithoutProgress,
    /// The offsets are the same, but there was nothing to read, or another consumer may have left them.
    Doubtful,
    /// It was sent straight back to a follower that had just stopped serving.
    Bounced,
}

/// The redirects of one connection.
#[derive(Debug, Default)]
pub(in crate::api) struct Redirects {
    /// A hash of its client, whose id may be long.
    client: u64,
    epoch: i32,
    /// Each partition's offset, and when that expires.
    partitions: LinkedHashMap<Named, (Offset, Option<Instant>)>,
    /// It was redirected, and no partition has come back since.
    is_away: bool,
    /// The offsets are those of a closed connection.
    is_inherited: bool,
    /// When it last came back with progress.
    back_at: Option<Instant>,
    stays_until: Option<Instant>,
    /// A hash of its rack, or 0.
    rack: u64,
    sends_echoes: bool,
    /// Until when the next fetch is no return, and how many such fetches came in a row.
    echo_until: Option<Instant>,
    echoes: u8,
}

impl Redirects {
    /// Records a partition's redirect.
    pub fn add(&mut self, named: Named, from: Offset, has_records: bool, now: Instant) {
        if std::mem::take(&mut self.is_inherited) {
            self.partitions.clear();
            self.is_away = false;
        }
        if self.sends_echoes && !self.partitions.contains_key(&named) {
            self.echo_until = Some(now + ECHO_WITHIN);
        }
        self.partitions.insert(named, (from, (!has_records).then(|| now + REDIRECT_HOLDS_FOR)));
        trim(&mut self.partitions, PARTITIONS_MAX);
    }

    /// Returns whether it has only just come back from a follower.
    pub fn is_settling(&self, now: Instant) -> bool {
        self.back_at.is_some_and(|at| now < at + SETTLES_FOR)
    }

    /// Sets whether the connection reads from a follower, and returns whether that is a change.
    pub fn set_away(&mut self, is_away: bool) -> bool {
        std::mem::replace(&mut self.is_away, is_away) != is_away
    }

    /// Checks whether a fetch brings redirected partitions back. A new epoch does so without any fault of a follower.
    pub fn check(&mut self, epoch: i32, fetched: &[(Named, Wanted)], now: Instant) -> Option<Return> {
        if self.epoch != epoch {
            self.partitions.clear();
            (self.epoch, self.is_away, self.back_at) = (epoch, false, None);
        }
        if self.partitions.is_empty() {
            return None;
        }
        if self.echo_until.take().is_some_and(|until| now < until) && !self.is_inherited && self.echoes < ECHOES_MAX {
            self.echoes += 1;
            return None;
        }
        self.echoes = 0;
        let mut had_records = None;
        for (named, wanted) in fetched {
            let Some((from, expires)) = self.partitions.remove(named) else { continue };
            if from != wanted.from || expires.is_some_and(|at| at < now) {
                self.partitions.clear();
                // This ends a stay, because a client's idle partitions may come back before its busy ones.
                (self.back_at, self.stays_until) = ((!self.is_inherited).then_some(now), None);
                return Some(Return::WithProgress);
            }
            had_records = had_records.max(Some(expires.is_none()));
        }
        let (how, stays_for) = match had_records? {
            _ if self.is_settling(now) => (Return::Bounced, BOUNCED_STAYS_FOR),
            true if !self.is_inherited => (Return::WithoutProgress, STAYS_FOR),
            true | false => (Return::Doubtful, STAYS_FOR),
        };
        self.stays_until = Some(now + stays_for);
        Some(how)
    }
}

fn trim<K: std::hash::Hash + Eq, V>(table: &mut LinkedHashMap<K, V>, most: usize) {
    while table.len() > most {
        table.pop_front();
    }
}

/// What outlives a connection.
#[derive(Debug, Default)]
pub(in crate::api) struct Clients {
    hasher: RandomState,
    /// Until when each stays on the leader.
    staying: Mutex<LinkedHashMap<u64, Instant>>,
    left: Mutex<LinkedHashMap<u64, (Redirects, Instant)>>,
}

impl Clients {
    /// Returns the redirects with which a connection begins.
    pub(super) fn connect(&self, caller: &Caller, now: Instant) -> Redirects {
        let client = self.hasher.hash_one(Client::of(caller));
        let left = self.left.lock().remove(&client).filter(|(_, until)| now < *until);
        let left = left.map(|(redirects, _)| redirects).unwrap_or_default();
        let sends_echoes = caller.has(FETCHES_AFTER_A_REDIRECT);
        Redirects { client, sends_echoes, ..left }
    }

    /// Forgets what a consumer in another rack has left, because that one was sent to another follower.
    pub fn note_rack(&self, of: &mut Redirects, rack: Option<&str>) {
        let rack = rack.map_or(0, |rack| self.hasher.hash_one(rack));
        if of.rack != rack {
            *of = Redirects { client: of.client, sends_echoes: of.sends_echoes, rack, ..Redirects::default() };
        }
    }

    pub(super) fn disconnect(&self, mut redirects: Redirects, now: Instant) {
        if !redirects.partitions.is_empty() || redirects.stays_until.is_some_and(|until| now < until) {
            redirects.is_inherited = true;
            redirects.partitions = redirects.partitions.into_iter().rev().take(LEFT_PARTITIONS_MAX).collect();
            let mut left = self.left.lock();
            left.insert(redirects.client, (redirects, now + LEFT_FOR));
            trim(&mut left, CLIENTS_MAX);
        }
    }

    /// Records a return. Progress of a connection that has just begun its client's stay ends that too.
    pub fn returned(&self, of: &Redirects, how: Return, now: Instant) {
        let mut staying = self.staying.lock();
        match how {
            Return::WithProgress if !of.is_away && !of.is_inherited => _ = staying.remove(&of.client),
            Return::WithProgress | Return::Doubtful | Return::Bounced => {}
            Return::WithoutProgress => _ = staying.insert(of.client, now + STAYS_FOR),
        }
        trim(&mut staying, CLIENTS_MAX);
    }

    /// Returns whether this connection must not be redirected.
    pub fn stays(&self, of: &Redirects, now: Instant) -> bool {
        self.staying.lock().get(&of.client).copied().max(of.stays_until).is_some_and(|until| now < until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::read::sessions::TopicKey;

    fn at(partition: i32, offset: i64) -> (Named, Wanted) {
        ((TopicKey::Name("t".into()), partition), Wanted { from: Offset(offset), bytes_max: 1, leader_epoch: -1 })
    }

    #[test]
    fn a_return_shows_progress_unless_it_has_the_offsets_of_the_redirect() {
        let now = Instant::now();
        for (fetched, epoch, seconds, expected) in [
            (vec![at(2, 5)], 0, 1, None),
            (vec![at(0, 5)], 0, 300, Some(Return::WithoutProgress)),
            (vec![at(0, 5)], 1, 1, None),
            (vec![at(1, 5), at(0, 6)], 0, 1, Some(Return::WithProgress)),
            (vec![at(1, 5)], 0, 30, Some(Return::Doubtful)),
            (vec![at(1, 5)], 0, 300, Some(Return::WithProgress)),
        ] {
            let mut redirects = Redirects::default();
            redirects.add(at(0, 5).0, Offset(5), true, now);
            redirects.add(at(1, 5).0, Offset(5), false, now);
            assert_eq!(redirects.check(epoch, &fetched, now + Duration::from_secs(seconds)), expected, "{fetched:?}");
        }
    }

    #[test]
    fn only_the_first_fetch_of_librdkafka_right_after_a_redirect_is_no_return() {
        let (caller, now) = (Caller { software: "librdkafka".into(), ..Caller::this_node() }, Instant::now());
        let mut redirects = Clients::default().connect(&caller, now);
        for (delay, is_return) in [(Duration::ZERO, false), (Duration::ZERO, true), (ECHO_WITHIN, true)] {
            redirects.add(at(0, 5).0, Offset(5), true, now);
            assert_eq!(redirects.check(0, &[at(0, 5)], now + delay).is_some(), is_return);
        }
    }

    #[test]
    fn a_client_that_returns_on_a_new_connection_without_progress_stays_for_five_minutes() {
        let (clients, caller, now) = (Clients::default(), Caller::this_node(), Instant::now());
        let mut first = clients.connect(&caller, now);
        first.add(at(0, 5).0, Offset(5), true, now);
        assert_eq!(clients.connect(&caller, now).check(0, &[at(0, 5)], now), None, "another consumer with its id");
        clients.disconnect(first, now);
        let mut next = clients.connect(&caller, now);
        let how = next.check(0, &[at(0, 5)], now).unwrap();
        clients.returned(&next, how, now);
        assert!(!clients.stays(&clients.connect(&caller, now), now), "it may be a second run from the same offset");
        clients.disconnect(next, now);
        let third = clients.connect(&caller, now);
        assert_eq!([now, now + STAYS_FOR].map(|then| clients.stays(&third, then)), [true, false]);
    }

    #[test]
    fn a_return_without_progress_keeps_the_whole_client_unless_its_follower_had_just_sent_it_back() {
        for (seconds, stays) in [(1, false), (10, true)] {
            let (clients, caller, now) = (Clients::default(), Caller::this_node(), Instant::now());
            let mut own = clients.connect(&caller, now);
            for (from, then) in [(5, now), (6, now + Duration::from_secs(seconds))] {
                own.add(at(0, from).0, Offset(from), true, then);
                let how = own.check(0, &[at(0, 6)], then).unwrap();
                clients.returned(&own, how, then);
            }
            assert_eq!([own, clients.connect(&caller, now)].map(|of| clients.stays(&of, now)), [true, stays]);
        }
    }
}
