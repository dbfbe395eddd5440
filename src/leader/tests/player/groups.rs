//! Group entries in scripts. By default they are applied at once, print nothing and take no log index, so that scripts
//! about other things need not mention them. After `group_entries` they are proposals like any other.

use super::Player;
use super::nodes::Committed;
use crate::leader::Action;
use crate::state::Machine;
use crate::state::command::{Command, Entry, GroupChange, Outcome};
use crate::state::groups::{GroupAction, GroupHeader, MemberChange};

impl Player {
    /// Lists the groups of all kinds page by page, as the sequencer does.
    pub(in crate::leader::tests) fn listed_groups(&self) -> Vec<crate::leader::request::ListedGroup> {
        let page = |last| Some(self.leader.groups.page_after(last)).filter(|page| !page.is_empty());
        let pages = std::iter::successors(page(None), |before| page(Some(before.last()?.0.id.clone())));
        let mut all = self.leader.queues.list(&self.machine);
        all.extend(pages.flatten().map(|(listed, _)| listed));
        all.sort_by(|one, other| one.id.cmp(&other.id));
        all
    }

    pub(super) fn show_groups(&mut self) -> String {
        self.last_token += 1;
        let all = self.listed_groups().into_iter().map(|it| format!("{} {} {}", it.id, it.state, it.protocol_type));
        format!("#{} <- {}", self.last_token, Vec::from_iter(all).join(", ")).trim_end().to_owned()
    }

    /// Applies the hidden group entries among these actions, and replaces each by the actions that follow from it.
    pub(super) fn apply_hidden(&mut self, actions: Vec<Action>) -> Vec<Action> {
        if self.shows_group_entries || self.cut_off {
            return actions;
        }
        let mut visible = Vec::new();
        for action in actions {
            let Action::Propose(ticket, entry @ Entry { command: Command::Group(_), .. }) = action else {
                visible.push(action);
                continue;
            };
            let (index, term) = self.machine.applied().expect("a term has begun");
            let committed = Committed { index, term, entry: Some(entry) };
            committed.apply_to(&mut self.machine);
            self.log.push(committed);
            self.applied = self.log.len();
            let next = self.leader.applied(&self.machine, self.now, ticket, index, Outcome::Done);
            visible.extend(self.apply_hidden(next));
        }
        visible
    }
}

impl Committed {
    /// Applies the entry. A hidden group entry has the index of the entry before it.
    pub(super) fn apply_to(&self, machine: &mut Machine) {
        let hidden = machine.applied() == Some((self.index, self.term));
        match &self.entry {
            Some(Entry { command: Command::Group(change), now_ms }) if hidden => {
                machine.apply_group_change(*now_ms, change);
                machine.add_tombstones(*now_ms);
            }
            Some(entry) => drop(machine.apply(self.index, self.term, entry)),
            None => drop(machine.apply_blank(self.index, self.term)),
        }
    }
}

/// Formats a group entry. `+m` adds or changes a member and `-m` removes it; `@N` is a member epoch.
pub(super) fn shown(change: &GroupChange) -> String {
    let action = match &change.action {
        GroupAction::Stage => "staged".to_owned(),
        GroupAction::Delete => "deleted".to_owned(),
        GroupAction::Update(GroupHeader::Classic(header)) => {
            format!("generation {}{}", header.generation, if header.rebalancing { " rebalancing" } else { "" })
        }
        GroupAction::Update(GroupHeader::Consumer { epoch, assignment_epoch }) => {
            format!("epoch {epoch} assignment {assignment_epoch}")
        }
    };
    let member = |(id, member): &MemberChange| match member.as_ref().map(|member| &member.consumer) {
        Some(Some(consumer)) => format!(" +{id}@{}", consumer.epoch),
        Some(None) => format!(" +{id}"),
        None => format!(" -{id}"),
    };
    format!("Group {} {action}{}", change.group, change.members.iter().map(member).collect::<String>())
}
