//! A topic's replication factor: which values are valid, and which replicas responses list.
//!
//! Every node stores every topic. A topic lists as many of them as were last asked for, so that tools which compare it
//! with its declaration find no difference. A voter in sync takes the place of one that is not.

use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages::BrokerId;

use crate::api::view::{View, id};
use crate::config::log_throttle::LogThrottle;
use crate::log::LogStatus;
use crate::state::Machine;
use crate::state::command::{ConfigChange, ConfigResource, FeatureLevel};
use crate::state::topics::Topic;
use crate::types::settings::declared::{REPLICAS, REPLICATION_FACTOR};

/// The replicas that each partition of a topic lists.
pub(in crate::api) struct Replicas {
    pub all: Vec<BrokerId>,
    pub in_sync: Vec<BrokerId>,
    pub offline: Vec<BrokerId>,
}

/// The replicas for every factor, computed once for a response.
pub(in crate::api) struct Listing {
    /// The first is for topics without a factor.
    by_factor: Vec<Replicas>,
}

impl Listing {
    pub fn new(view: &View, status: &LogStatus) -> Self {
        let leader = u64::try_from(view.leader.0).ok();
        let ranked = status.ranked_voters(leader);
        let first = |count: usize| {
            let all: Vec<BrokerId> = ranked[..count].iter().map(|member| id(member.node_id)).collect();
            let ids = |in_sync: bool| {
                let members = status.members.iter().filter(|it| in_sync == (it.in_sync || Some(it.node_id) == leader));
                members.map(|member| id(member.node_id)).filter(|member| all.contains(member)).collect()
            };
            Replicas { in_sync: ids(true), offline: ids(false), all }
        };
        let whole =
            Replicas { all: view.replicas.clone(), in_sync: view.in_sync.clone(), offline: view.offline.clone() };
        Self { by_factor: std::iter::once(whole).chain((1..=ranked.len()).map(first)).collect() }
    }

    /// Returns the replicas of a topic. A factor above the number of voters lists them all.
    pub fn of(&self, topic: &Topic) -> &Replicas {
        &self.by_factor[topic.replication_factor().unwrap_or(0).min(self.by_factor.len() - 1)]
    }
}

/// Validates a factor for a cluster of this size. Returns None for −1.
pub(in crate::api) fn check_factor(factor: i16, members: usize) -> Result<Option<usize>, (E, String)> {
    let message = match usize::try_from(factor) {
        _ if factor == -1 => return Ok(None),
        Ok(0) | Err(_) => "Replication factor must be larger than 0, or -1 to use the default value.".to_owned(),
        Ok(factor) if factor <= members => return Ok(Some(factor)),
        Ok(factor) => format!(
            "Unable to replicate the partition {factor} time(s): The target replication factor of {factor} cannot be \
             reached because only {members} broker(s) are registered."
        ),
    };
    Err((E::InvalidReplicationFactor, message))
}

/// Validates a value of `replication.factor` in the same way.
pub(in crate::api) fn read_factor(value: &str, members: usize) -> Result<Option<usize>, (E, String)> {
    let invalid =
        || format!("Invalid value {value} for configuration {REPLICATION_FACTOR}: Not a number of type SHORT");
    check_factor(value.trim().parse::<i16>().map_err(|_| (E::InvalidConfig, invalid()))?, members)
}

/// Returns the note that stores a factor. During an upgrade there is none, because a refusal would stop applications.
pub(in crate::api) fn note(topic: &str, factor: usize, members: usize, machine: &Machine) -> Option<(String, String)> {
    static NOT_STORED: LogThrottle = LogThrottle::new();
    if machine.feature_level() >= FeatureLevel::DECLARED {
        return Some((REPLICAS.to_owned(), factor.to_string()));
    }
    if let Some(left_out) = (factor < members).then(|| NOT_STORED.allow()).flatten() {
        tracing::warn!(topic, factor, left_out, "the topic lists all voters: its factor needs feature level 3");
    }
    None
}

/// Returns the change that gives a topic this note, unless it has it.
pub(in crate::api) fn change(topic: &Topic, (name, value): (String, String)) -> Option<ConfigChange> {
    let is_new = topic.configs.get(&name) != Some(&value);
    is_new.then_some(ConfigChange { resource: ConfigResource::Topic(topic.id), name, value: Some(value) })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::cluster::metadata::sample;

    #[test]
    fn a_topic_lists_the_leader_then_voters_in_sync_from_distinct_racks() {
        let mut status = sample::status(6, Some(2));
        status.members.iter_mut().zip("aabbcd".chars()).for_each(|(member, rack)| member.rack = Some(rack.into()));
        (status.members[2].in_sync, status.members[5].voter) = (false, false);
        let listing = Listing::new(&sample::view(&status), &status);
        for (stored, expected) in [
            ((REPLICAS, "1"), ["2", "2", ""]),
            ((REPLICAS, "3"), ["245", "245", ""]),
            ((REPLICAS, "4"), ["2451", "1245", ""]),
            ((REPLICAS, "9"), ["24513", "1245", "3"]),
            ((REPLICATION_FACTOR, "1"), ["21345", "1245", "3"]),
        ] {
            let machine = sample::machine(&[("a", 1, &[stored])]);
            let Replicas { all, in_sync, offline } = listing.of(machine.topics().named("a").unwrap());
            let digits = |ids: &Vec<BrokerId>| ids.iter().map(|id| id.0.to_string()).collect::<String>();
            assert_eq!([all, in_sync, offline].map(digits), expected, "{stored:?}");
        }
    }
}
