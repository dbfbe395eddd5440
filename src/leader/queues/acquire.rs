//! The last step of a ShareFetch: locks those of the records that were read that are still available.

use super::claims::Fetching;
use super::group::ShareHandler;
use super::holds::Claim;
use super::retries::Delivery;
use crate::leader::request::Token;
use crate::leader::request::queues::{Acquire, Acquired, Run, Step};
use crate::state::command::queue::{Mark, Marks};
use crate::types::TopicPartition;
use crate::types::offset_map::{count, push_merged};

/// The pause before a queue that returned nothing is read again, and before a fetch checks its `min_bytes` again.
const REST_MS: u64 = 50;

/// What one fetch has taken of all its partitions.
#[derive(Default)]
struct Taken {
    records: u64,
    /// The first record decides it for all.
    delivery: Option<Delivery>,
}

impl ShareHandler<'_, '_> {
    pub fn acquire(&mut self, token: Token, Acquire { fetch: id, mut read, is_short, has_failed }: Acquire) {
        let is_reading = self.group.fetches.get(&id).is_some_and(|fetching| fetching.token.is_none());
        let Some(mut fetching) = is_reading.then(|| self.group.fetches.remove(&id)).flatten() else {
            let response = self.session_response(Vec::new(), Step::Done(Vec::new()));
            return self.cx.reply(token, response);
        };
        fetching.token = Some(token);
        for (of, _) in read.iter().filter(|(_, runs)| runs.is_empty()) {
            let until_ms = self.now_ms + REST_MS;
            self.holds(*of).claim = Some(Claim { fetch: None, until_ms });
            self.wake_at(until_ms);
        }
        let may_wait = self.now_ms < fetching.deadline_ms && !has_failed;
        if is_short && may_wait && !fetching.is_apart {
            fetching.resumes_ms = Some(fetching.deadline_ms.min(self.now_ms + REST_MS));
        }
        if fetching.resumes_ms.is_some()
            || !self.hands_out()
            || fetching.reads_committed != self.settings.reads_committed
        {
            read.clear();
        }
        let (acquired, claimed) = (self.lock_all(&fetching, &read), std::mem::take(&mut fetching.claimed));
        if acquired.is_empty() && may_wait {
            self.group.fetches.insert(id, fetching);
        } else {
            self.answer(&mut fetching, Step::Done(acquired));
        }
        self.end_claims(id, &claimed);
        self.advance(id);
    }

    /// Locks records, and settles the offsets that have none.
    fn lock_all(
        &mut self,
        fetching: &Fetching,
        read: &[(TopicPartition, Vec<Run>)],
    ) -> Vec<(TopicPartition, Acquired)> {
        let (mut taken, mut all, mut marks) = (Taken::default(), Vec::new(), Vec::new());
        for (of, runs) in read {
            let acquired = self.choose(fetching, *of, runs, &mut taken);
            acquired.iter().for_each(|(offsets, _)| self.lock(*of, offsets.clone(), &fetching.member));
            all.extend((!acquired.is_empty()).then_some((*of, acquired)));
            let mut skipped = Marks::new();
            for run in runs.iter().filter(|run| !run.has_records) {
                self.available(*of, run.offsets.clone())
                    .for_each(|(free, _)| push_merged(&mut skipped, free, Mark::Skipped));
            }
            skipped.iter().for_each(|(offsets, _)| self.holds(*of).remove(offsets.clone()));
            self.add_marks(*of, skipped, &mut marks);
        }
        self.write_marks(marks);
        taken.delivery.into_iter().for_each(|delivery| self.note_delivery(&fetching.member, delivery, &all));
        // Every partition must get to be first, which a retry and an oversized batch need. But portions go on, or
        // each would wait for a full fetch of every other partition.
        if taken.delivery != Some(Delivery::InPortions)
            && let Some(session) = self.group.sessions.get_mut(&fetching.member)
        {
            session.served_last = read.first().map(|(of, _)| *of).or(session.served_last);
        }
        all
    }

    /// Returns the records of one partition that the fetch gets.
    fn choose(&self, fetching: &Fetching, of: TopicPartition, runs: &[Run], taken: &mut Taken) -> Acquired {
        let (wanted, mut acquired, mut room) = (&fetching.wanted, Acquired::new(), self.room(of));
        if wanted.is_limit_strict {
            room = room.min(wanted.records_max - taken.records);
        }
        for run in runs.iter().filter(|run| run.has_records) {
            if taken.records >= wanted.records_max {
                break;
            }
            for (free, attempt, delivery) in self.deliverable(of, run.offsets.clone()) {
                let left = self.records_max(&fetching.member, delivery).saturating_sub(taken.records);
                let records = count(&free).min(room).min(left);
                if records == 0 || *taken.delivery.get_or_insert(delivery) != delivery {
                    return acquired;
                }
                (room, taken.records) = (room - records, taken.records + records);
                push_merged(&mut acquired, free.start..free.start + records as i64, self.delivery_count(of, attempt));
            }
        }
        acquired
    }
}
