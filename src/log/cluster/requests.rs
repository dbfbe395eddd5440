//! Answers requests to join, and operators' requests that another node forwarded. They are not forwarded again,
//! because two nodes that each take the other for the leader would loop.

use bytes::Bytes;
use futures_util::future::BoxFuture;

use super::membership::{Change, Membership};
use super::{commit_samples, departure, probe};
use crate::log::peers::message::{Answer, PeerRequest};
use crate::log::peers::server::ClusterHandler;
use crate::types::encoding;

impl ClusterHandler for Membership {
    fn answer(&self, ask: PeerRequest, attached: Bytes) -> BoxFuture<'_, (Answer, Option<Bytes>)> {
        Box::pin(async move {
            match ask {
                // Followers handle this too, but only the leader writes it into the membership.
                PeerRequest::Change(Change::Move { id, node }) => (Answer::Changed(self.moved(id, &node).await), None),
                PeerRequest::Change(change) => (Answer::Changed(self.change_here(&change).await), None),
                PeerRequest::Join(node) => (Answer::Changed(self.join(&node, &attached).await), None),
                PeerRequest::Security => (super::users::answer(&self.transfer.sequencer, &attached).await, None),
                _ => {
                    if let Some(answer) = departure::answer(&self.transfer.sequencer, &attached) {
                        return (Answer::Noted, Some(answer));
                    }
                    if let Some(samples) = commit_samples::answer(self.transfer.sequencer.commit_history(), &attached) {
                        return (Answer::Noted, Some(samples));
                    }
                    // `probe` reads the attachment.
                    let disk = self.transfer.sequencer.disk_status();
                    let mut attached = encoding::encoded(&disk);
                    serde_json::to_writer(&mut attached, &probe::own_report(&self.peers))
                        .expect("its keys are strings");
                    (Answer::Overview(self.overview_here()), Some(attached.into()))
                }
            }
        })
    }
}
