//! Wraps openraft's network layer, and reports to the lease the send time of each request that a peer accepts.
//!
//! A response counts only for its own request. Responses arrive in request order, at most one for each. A rejection for
//! a higher vote is not an acceptance. A log conflict is one, because the follower has recognised the leader.

use std::collections::VecDeque;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

use futures_util::{Stream, StreamExt};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError};
use openraft::network::{
    Backoff, NetBackoff, NetSnapshot, NetStreamAppend, NetTransferLeader, NetVote, RPCOption, RaftNetworkFactory,
};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest, VoteResponse,
};
use openraft::type_config::alias::{SnapshotOf, VoteOf};
use parking_lot::Mutex;

use super::{Lease, Sent};
use crate::log::entry::Node;
use crate::log::raft::commit_notices::Coalesced;
use crate::log::raft::types::TypeConfig;
use crate::types::Term;

type Answers<'s> = Pin<Box<dyn Stream<Item = Result<AppendResult<TypeConfig>, RPCError<TypeConfig>>> + Send + 's>>;
type Opening<'s> = Pin<Box<dyn Future<Output = Result<Answers<'s>, RPCError<TypeConfig>>> + Send + 's>>;

/// A network factory whose clients renew the lease.
#[derive(Clone, Debug)]
pub struct LeaseNetwork<F> {
    network: F,
    lease: Arc<Lease>,
}

impl<F> LeaseNetwork<F> {
    /// Wraps `network`.
    pub fn new(network: F, lease: Arc<Lease>) -> Self {
        Self { network, lease }
    }
}

impl<F: RaftNetworkFactory<TypeConfig>> RaftNetworkFactory<TypeConfig> for LeaseNetwork<F> {
    type Network = LeaseClient<F::Network>;

    async fn new_client(&mut self, target: u64, node: &Node) -> Self::Network {
        let client = self.network.new_client(target, node).await;
        LeaseClient { client, target, lease: self.lease.clone() }
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &Node) -> Self::Network {
        let client = self.network.new_heartbeat_client(target, node).await;
        LeaseClient { client, target, lease: self.lease.clone() }
    }

    async fn new_snapshot_client(&mut self, target: u64, node: &Node) -> Self::Network {
        let client = self.network.new_snapshot_client(target, node).await;
        LeaseClient { client, target, lease: self.lease.clone() }
    }
}

/// A client of one peer that reports accepted appends to the lease.
#[derive(Debug)]
pub struct LeaseClient<N> {
    client: N,
    target: u64,
    lease: Arc<Lease>,
}

impl<N: NetStreamAppend<TypeConfig>> NetStreamAppend<TypeConfig> for LeaseClient<N> {
    fn stream_append<'s, S>(&'s mut self, input: S, option: RPCOption) -> Opening<'s>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
    {
        // The requests without a response. The client's pipelining limit bounds their number.
        let pending: Arc<Mutex<VecDeque<(Term, Sent)>>> = Arc::default();
        let (noting, answered) = (pending.clone(), pending);
        let input = Coalesced::new(input).inspect(move |request| {
            noting.lock().push_back((Term(request.vote.leader_id.term), Sent::now()));
        });
        let (lease, target) = (self.lease.clone(), self.target);
        let opening = self.client.stream_append(input, option);
        Box::pin(async move {
            let answers = opening.await?.inspect(move |answer| {
                let pending = answered.lock().pop_front();
                if let (Some((term, sent)), Ok(Ok(_) | Err(AppendError::Conflict { .. }))) = (pending, answer) {
                    lease.accepted(term, target, sent);
                }
            });
            Ok(Box::pin(answers) as Answers<'s>)
        })
    }
}

impl<N: NetBackoff<TypeConfig>> NetBackoff<TypeConfig> for LeaseClient<N> {
    fn backoff(&self) -> Option<Backoff> {
        self.client.backoff()
    }
}

impl<N: NetVote<TypeConfig>> NetVote<TypeConfig> for LeaseClient<N> {
    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.client.vote(rpc, option).await
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.client.pre_vote(rpc, option).await
    }
}

impl<N: NetSnapshot<TypeConfig>> NetSnapshot<TypeConfig> for LeaseClient<N> {
    type SnapshotData = N::SnapshotData;

    async fn full_snapshot(
        &mut self,
        vote: VoteOf<TypeConfig>,
        snapshot: SnapshotOf<TypeConfig, Self::SnapshotData>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        self.client.full_snapshot(vote, snapshot, cancel, option).await
    }
}

impl<N: NetTransferLeader<TypeConfig>> NetTransferLeader<TypeConfig> for LeaseClient<N> {
    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.client.transfer_leader(request, option).await
    }
}
