//! A new node's side of a join: asks the leader to add it, and learns its id.
//!
//! Before the first request, the node stores its directory id in the file `joining`. The leader may add the node and
//! the response may be lost, and after a restart the leader then knows the node by that id. `node.json` replaces the
//! file, so a node that is removed later never asks again.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::{Answers, Joins, Seeker, UNNUMBERED, Verdict, formed};
use crate::disk::Disk;
use crate::log::cluster::identity::{self, IdentityError};
use crate::log::cluster::membership::{Changed, MembershipError};
use crate::log::peers::message::{Answer, PeerRequest};
use crate::tls::PeerTransport;
use crate::types::trees::CollectTree;

const FILE: &str = "joining";
/// How long the leader may take: it calls back, waits for other changes, and commits an entry.
const JOINED_WITHIN: Duration = Duration::from_secs(30);

/// Returns the directory id with which an earlier process asked to join.
pub(super) fn asked_with(disk: &Arc<dyn Disk>, data_dir: &Path) -> Result<Option<[u8; 16]>, IdentityError> {
    let Some(text) = identity::read_beside(disk, data_dir, FILE)? else { return Ok(None) };
    let id = uuid::Uuid::try_parse_ascii(text.trim_ascii());
    let id = id.map_err(|error| IdentityError::Damaged { path: data_dir.join(FILE), what: error.to_string() })?;
    Ok(Some(id.into_bytes()))
}

impl Seeker<'_> {
    /// Returns whether this node asks to join, instead of waiting for an operator.
    pub(super) fn joins_by_itself(&self, joins: Joins, answers: &Answers) -> bool {
        let names_first_node = || {
            answers.iter().filter(|(address, _)| self.seeds.contains(address)).any(|(address, answer)| {
                answer.as_ref().is_ok_and(|it| it.seeds.iter().all(|seed| seed == address || *seed == it.node.rpc))
            })
        };
        match joins {
            Joins::Never => false,
            Joins::FirstNode => names_first_node(),
            Joins::Always => true,
        }
    }

    /// Stores the directory id durably.
    pub(super) fn note_asking(&self) -> Result<(), IdentityError> {
        let text = format!("{}\n", uuid::Uuid::from_bytes(self.me.directory));
        identity::write_beside(&self.disk, self.data_dir, FILE, text.as_bytes())
    }

    /// Removes the file, once `node.json` is stored. A file that is left over is never read.
    pub(super) fn forget_asking(&self) {
        if let Err(error) = self.disk.remove_file(&self.data_dir.join(FILE)) {
            tracing::warn!(%error, file = FILE, "cannot remove a file that is not needed any more");
        }
    }

    /// Asks every member that responded, because only the leader can admit a node. Returns the verdict and this node's
    /// id.
    pub(super) async fn ask_to_join(
        &self,
        transport: &PeerTransport,
        cluster_id: [u8; 16],
        answers: &Answers,
        offer: Option<Bytes>,
    ) -> (Verdict, u64) {
        let members: BTreeMap<u64, &str> = formed(answers).map(|(address, id, ..)| (id, address)).collect_tree();
        let request = PeerRequest::Join(self.me.clone());
        let ask = |address| self.call(transport, address, Some(cluster_id), (&request, offer.clone()), JOINED_WITHIN);
        let responses = futures_util::future::join_all(members.values().copied().map(ask)).await;
        let mut why = "the cluster has no leader that could add this node".to_owned();
        for (address, response) in members.values().zip(responses) {
            let response: io::Result<Answer> = response.map(|(answer, ..)| answer);
            match response {
                Ok(Answer::Changed(Ok(Changed::Learns(id)))) if [id, UNNUMBERED].contains(&self.node_id) => {
                    return (Verdict::Join(cluster_id), id);
                }
                Ok(Answer::Changed(Ok(Changed::Learns(id)))) => {
                    let why = format!("this directory has joined as node {id}: give that --node-id, or none");
                    return (Verdict::Refuse(why), id);
                }
                Ok(Answer::Changed(Err(error @ MembershipError::Taken { .. }))) => {
                    let why = format!("{error}. Every node needs an id of its own (--node-id)");
                    return (Verdict::Refuse(why), self.node_id);
                }
                Ok(Answer::Changed(Err(MembershipError::NoLeader))) => {}
                Ok(Answer::Changed(Err(error))) => why = error.to_string(),
                Ok(other) => tracing::debug!(address, ?other, "a member did not handle the request to join"),
                Err(error) => tracing::debug!(address, %error, "a member did not respond to the request to join"),
            }
        }
        (Verdict::Wait(why), self.node_id)
    }
}
