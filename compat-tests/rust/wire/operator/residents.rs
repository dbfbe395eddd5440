//! The clients that live through every step of a walk. A group must get each record that was acknowledged to them, once
//! and in order, and no other.

use super::clients::{Consumer, Producer};
use super::site::Site;
use super::walk::{Cluster, LinkStep};
use crate::harness::until;

/// Their topic on this cluster. It is trimmed behind its group, and is deleted and restored with the walk's last topic.
pub const KEPT: &str = "kept";
/// Their topic on the link's source, which they use here after a promotion.
pub const MOVED: &str = "moved";
/// The source counts its producers' ids from 0.
const SOURCE_PRODUCERS: i64 = 4;
/// More batches than a broker remembers of a producer.
const BATCHES_PER_TURN: usize = 8;

pub struct Residents {
    number: u64,
    idempotent: Producer,
    transactional: Producer,
    /// The record of the transaction that is open during a step.
    open: Option<u64>,
    member: Consumer,
    /// The clients of the source.
    guests: Option<(Vec<Producer>, Consumer)>,
    is_promoted: bool,
}

impl Residents {
    fn take_turn(&mut self, site: &mut Site) {
        let bulk = [1, 2, 3].map(|more| self.number + more);
        self.number += 3;
        let mut write = |site: &Site, producer: &mut Producer, topic| {
            self.number += 1;
            producer.write(site, topic, self.number).then_some(self.number)
        };
        let mut acknowledged = Vec::from_iter(self.open.take().filter(|_| self.transactional.commit(site)));
        acknowledged.extend((0..BATCHES_PER_TURN).filter_map(|_| write(site, &mut self.idempotent, KEPT)));
        assert!(acknowledged.len() >= BATCHES_PER_TURN - 1, "a producer fails again with a new id");
        Producer::burst(site, KEPT, bulk);
        acknowledged.extend(bulk);
        assert_eq!(self.member.poll_in(site, "residents"), acknowledged, "what the group has read of {KEPT}");
        site.delete_records((KEPT, 0), self.member.position - 3);
        if let Some((producers, member)) = self.guests.as_mut().filter(|_| self.is_promoted) {
            assert!(site.set(Some(MOVED), "retention.ms=-1 retention.bytes=-1"));
            let mut acknowledged: Vec<u64> =
                (0..BATCHES_PER_TURN).filter_map(|_| write(site, &mut self.idempotent, MOVED)).collect();
            acknowledged.extend(producers.iter_mut().filter_map(|producer| write(site, producer, MOVED)));
            assert_eq!(member.poll_in(site, "linked"), acknowledged, "what the group has read of {MOVED}");
        }
        self.open = write(site, &mut self.transactional, KEPT);
    }
}

impl Site {
    pub fn give_residents_a_turn(&mut self) {
        let mut residents = self.residents.take().unwrap_or_else(|| {
            let kept = "-c retention.ms=-1 -c retention.bytes=-1 -c remote.storage.enable=false";
            self.must(&format!("topic create {KEPT} -p 1 --if-not-exists -c max.message.bytes=200000 {kept}"));
            let (idempotent, transactional) = (Producer::default(), Producer::transactional("resident"));
            Residents {
                number: 0,
                idempotent,
                transactional,
                open: None,
                member: Consumer::of(KEPT),
                guests: None,
                is_promoted: false,
            }
        });
        residents.take_turn(self);
        self.residents = Some(residents);
    }

    /// Starts clients on the source before a link is created, and ends them before it is deleted.
    pub fn prepare_residents(&mut self, state: Option<LinkStep>, step: LinkStep) {
        let Some(mut residents) = self.residents.take() else { return };
        residents.is_promoted = step == LinkStep::Promote;
        if let Some((_, member)) = residents.guests.take_if(|_| step == LinkStep::Delete) {
            member.leave(self, "linked");
        } else if state.is_none() {
            let (mut data, mut member) = (self.source.as_ref().unwrap().data(), Consumer::of(MOVED));
            data.topics.remove(MOVED);
            let mut producers: Vec<Producer> = (0..SOURCE_PRODUCERS).map(Producer::with_id).collect();
            for producer in &mut producers {
                data.log(MOVED, 0).push(&producer.next_batch(MOVED, 0));
            }
            (member.position, member.epoch) = (SOURCE_PRODUCERS, Some(0));
            residents.guests = Some((producers, member));
        }
        self.residents = Some(residents);
    }

    /// Waits until a new link has what the source's clients have written.
    pub fn await_residents_copy(&mut self) {
        if self.residents.is_some() {
            until("the link has copied", || self.listed((MOVED, 0), -1) == SOURCE_PRODUCERS);
            assert!(self.set(Some(MOVED), "remote.storage.enable=false"));
        }
    }
}
