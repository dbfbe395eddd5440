//! Runs the deadlines of one share group: of members, sessions, locks, back-offs, claims and fetches.
//!
//! A group has one timer, which only moves to an earlier time between its runs. So a request that ends a lock or a wait
//! does no work for it.

use std::collections::BTreeMap;

use super::group::ShareHandler;
use super::holds::{Hold, Holds};
use super::retries::Abandoned;
use crate::leader::earliest;
use crate::types::offset_map::ALL_OFFSETS;

fn due_ms(holds: &Holds) -> Option<u64> {
    earliest([holds.wake_ms, holds.claim.map(|claim| claim.until_ms)])
}

impl ShareHandler<'_, '_> {
    pub fn run_timers(&mut self) {
        let now_ms = self.now_ms;
        let expired = self.group.members.extract_if(.., |_, member| member.expires_ms <= now_ms).count();
        self.group.epoch = self.group.epoch.saturating_add((expired > 0).into());
        self.end_sessions(|group, session| {
            session.idle_from_ms <= now_ms && !group.members.contains_key(&session.member)
        });
        self.expire_holds();
        let mut due = Vec::new();
        for (id, fetching) in &mut self.group.fetches {
            if fetching.resumes_ms.take_if(|at_ms| *at_ms <= now_ms).is_some() || fetching.deadline_ms <= now_ms {
                due.push(*id);
            }
        }
        due.into_iter().for_each(|id| self.advance(id));
        self.recount();
        let group = &*self.group;
        let members = group.members.values().map(|member| member.expires_ms);
        let sessions = group.sessions.values().map(|session| session.idle_from_ms);
        let fetches = group.fetches.values().map(|fetching| fetching.resumes_ms.unwrap_or(fetching.deadline_ms));
        let all = members.chain(sessions).chain(fetches).chain(group.queues.values().filter_map(due_ms));
        self.group.wake_ms = all.filter(|at_ms| *at_ms > now_ms).min();
    }

    fn expire_holds(&mut self) {
        let (now_ms, mut marks, mut expired) = (self.now_ms, Vec::new(), BTreeMap::<_, Vec<_>>::new());
        let due = self.group.queues.iter().filter(|(_, holds)| due_ms(holds).is_some_and(|at_ms| at_ms <= now_ms));
        let due: Vec<_> = due.map(|(of, _)| *of).collect();
        for of in &due {
            let holds = self.holds(*of);
            holds.claim.take_if(|claim| claim.until_ms <= now_ms);
            for rested in
                holds.find(ALL_OFFSETS, |it| matches!(it, Hold::BackingOff { until_ms } if *until_ms <= now_ms))
            {
                holds.held.remove(rested);
            }
            holds.wake_ms = holds.held.iter().filter_map(|(_, it)| it.until_ms()).filter(|at_ms| *at_ms > now_ms).min();
            for (offsets, hold) in holds.held.iter() {
                if let Hold::Locked { member, until_ms } = hold
                    && *until_ms <= now_ms
                {
                    expired.entry(member.clone()).or_default().push((*of, offsets));
                }
            }
        }
        for (member, locked) in expired {
            if self.abandon((&member, false), &locked, &mut marks) == Abandoned::WithOthers {
                self.note_overdue(&member);
            }
        }
        self.write_marks(marks);
        due.into_iter().for_each(|of| self.offer(of));
    }
}
