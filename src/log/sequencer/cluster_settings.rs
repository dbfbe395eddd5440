//! Keeps the leader's settings current with those that were set for the whole cluster.

use std::sync::Arc;

use super::{Sequencer, State};
use crate::leader::Action;
use crate::state::Machine;
use crate::state::command::{Command, ConfigChange, Entry, FeatureLevel};
use crate::state::configs::{Configs, LEADER_DEFAULT};
use crate::types::{Now, Term};

/// What the leader's settings were last derived from.
pub(super) struct Followed {
    configs: Configs,
    level: FeatureLevel,
    term: Option<Term>,
}

impl Sequencer {
    /// Reads the settings that were set for the whole cluster.
    pub(in crate::log) fn read_configs<T>(&self, read: impl FnOnce(&Configs) -> T) -> T {
        read(self.replica.read().configs())
    }

    /// Lets the leader derive its settings again if anything that they depend on has changed. It runs before every
    /// decision, so a change is in effect by the time its client has the response.
    #[inline]
    pub(super) fn follow_cluster_settings(self: &Arc<Self>, state: &mut State, machine: &Machine, now: Now) {
        let (configs, level, term) = (machine.configs(), machine.feature_level(), state.term);
        let is_current = |of: &Followed| of.configs.is_same(configs) && of.level == level && of.term == term;
        if !state.followed.as_ref().is_some_and(is_current) {
            state.followed = Some(Followed { configs: configs.clone(), level, term });
            let actions = state.leader.follow_cluster(machine, now);
            actions.iter().for_each(|action| log_defaults(action, configs));
            self.execute(state, machine, now, actions);
        }
    }
}

/// Warns of each default for topics that this leader replaces. Nodes with different values replace them at every leader
/// change, which can turn compaction off for existing topics.
fn log_defaults(action: &Action, configs: &Configs) {
    let Action::Propose(_, Entry { command: Command::AlterConfigs(changes), .. }) = action else { return };
    for ConfigChange { name, value, .. } in changes {
        let (previous, is_hidden) = (configs.get(name), name.starts_with(LEADER_DEFAULT));
        let name = name.trim_start_matches(LEADER_DEFAULT).trim_start_matches("given.");
        let previous = previous
            .or_else(|| configs.get(&format!("{LEADER_DEFAULT}kept.{name}")))
            .filter(|it| Some(*it) != value.as_deref());
        if !is_hidden && value.is_some() {
            tracing::warn!(
                name,
                value,
                "this node was not given a setting of the previous leader; it stays for the whole cluster"
            );
        } else if name.starts_with("kept.") || changes.iter().any(|it| it.name == name && it.value.is_some()) {
            continue;
        } else if let Some(previous) = previous.filter(|_| is_hidden) {
            let value = value.as_deref().unwrap_or("the built-in default");
            tracing::warn!(name, previous, value, "this leader replaces a default for topics with its own");
        }
    }
}
