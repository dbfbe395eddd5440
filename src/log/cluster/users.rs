//! Changes of users, cluster-wide settings and the link that a node makes itself, for the admin API and for the first
//! user. Any node can make them: a follower passes the change to the leader.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::leader::request::{Caller, Request, Response};
use crate::log::entry::Node;
use crate::log::peers::Peers;
use crate::log::peers::link::Link;
use crate::log::peers::message::{Answer, Class, PeerRequest};
use crate::log::sequencer::{Handling, Sequencer};
use crate::state::command::ConfigChange;
use crate::state::link::{LinkChange, LinkUpdate};
use crate::state::security::SecurityChange;
use crate::types::encoding;
use crate::types::{LogIndex, Offset, Refusal, TopicPartition};

/// Why the leader refuses users, ACLs and quotas at feature level 0.
pub(crate) const SECURITY_NEEDS_UPGRADE: &str =
    "Users, ACLs and quotas need feature level 1: upgrade every node, and do not set katomic.feature.level.max=0.";

const CHANGE_WITHIN: Duration = Duration::from_secs(10);

/// A validated change, as a follower sends it to the leader.
#[derive(Serialize, Deserialize)]
pub(in crate::log) enum Change {
    Security(SecurityChange),
    Configs(Vec<ConfigChange>),
    /// From feature level 2 on.
    TieredOffsets(Vec<(TopicPartition, Offset)>),
    /// From feature level 2 on.
    Link(LinkChange),
    /// From feature level 3 on.
    LinkUpdate(LogIndex, LinkUpdate),
}

async fn change_here(sequencer: &Arc<Sequencer>, change: Change) -> Result<(), String> {
    let request = match change {
        Change::Security(change) => Request::Security(change),
        Change::Configs(changes) => Request::AlterConfigs(changes),
        Change::TieredOffsets(offsets) => Request::RaiseTieredOffsets(offsets),
        Change::Link(change) => Request::Link(change),
        Change::LinkUpdate(id, update) => Request::LinkUpdate(id, update),
    };
    let handling = Handling { within: Some(CHANGE_WITHIN), ..Handling::default() };
    match sequencer.submit(&Caller::this_node(), request, handling).await {
        Ok(Response::Done) => Ok(()),
        Ok(Response::Link(result)) => result,
        Ok(Response::Refused(Refusal::PolicyViolation)) => Err(SECURITY_NEEDS_UPGRADE.to_owned()),
        Ok(Response::Refused(refusal)) => Err(refusal.to_string()),
        Ok(_) | Err(_) => Err("the leader has changed".to_owned()),
    }
}

/// Handles [`PeerRequest::Security`].
pub(in crate::log) async fn answer(sequencer: &Arc<Sequencer>, attached: &Bytes) -> Answer {
    match postcard::from_bytes(attached) {
        Ok(change) => change_here(sequencer, change).await.map_or_else(Answer::No, |()| Answer::Noted),
        Err(error) => Answer::No(error.to_string()),
    }
}

/// Has `leader` apply a change.
pub(in crate::log) async fn change_at(
    leader: Option<u64>,
    sequencer: &Arc<Sequencer>,
    peers: &Arc<Peers>,
    change: Change,
) -> Result<(), String> {
    let leader = leader.ok_or("the cluster has no leader")?;
    if leader == peers.identity().node_id {
        return change_here(sequencer, change).await;
    }
    let attached = encoding::encoded(&change);
    let asking = async {
        let mut link = Link::to(peers.clone(), leader, &Node::default(), Class::Control).await?;
        link.ask(&PeerRequest::Security, Some(attached.into()), 2 * CHANGE_WITHIN).await
    };
    match asking.await {
        Ok((Answer::Noted, _)) => Ok(()),
        Ok((Answer::No(why), _)) => Err(why),
        Ok(_) => Err(format!("the leader, node {leader}, sent an unexpected response")),
        Err(error) => Err(format!("the leader, node {leader}: {error}")),
    }
}
