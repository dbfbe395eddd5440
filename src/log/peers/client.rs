//! openraft's network client: calls to a peer, and streams of appends.
//!
//! A connection is opened on demand in a separate task, so that a cancelled call does not cancel the connection
//! attempt. The address is looked up for each attempt (`current_addresses`), because openraft keeps a client for as
//! long as the node is the leader.

use std::collections::VecDeque;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{Stream, StreamExt, stream};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse, VoteRequest,
    VoteResponse,
};
use openraft::type_config::alias::{SnapshotOf, VoteOf};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::frame::Frame;
use super::link::{Link, expect, slow};
use super::message::{self, Answer, Ballot, Class, PeerRequest};
use super::{ANSWER_WITHIN, Peers, catch_up};
use crate::config::limits::{PEER_APPENDS_MAX, PEER_UNACKNOWLEDGED_BYTES_MAX};
use crate::log::checkpoint::Cut;
use crate::log::entry::Node;
use crate::log::fitness::Cause;
use crate::log::raft::elections::SYNC_WITHIN;
use crate::log::raft::types::{self, TypeConfig};
use crate::types::{LogIndex, Term};

type AppendStream<'s> = Pin<Box<dyn Stream<Item = Result<AppendResult<TypeConfig>, RPCError<TypeConfig>>> + Send + 's>>;
type Opening<'s> = Pin<Box<dyn Future<Output = Result<AppendStream<'s>, RPCError<TypeConfig>>> + Send + 's>>;

/// Creates the clients for openraft.
#[derive(Clone)]
pub struct Network(pub Arc<Peers>);

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Client;

    async fn new_client(&mut self, target: u64, node: &Node) -> Client {
        Client::new(self.0.clone(), target, node.clone(), Class::Append)
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &Node) -> Client {
        Client::new(self.0.clone(), target, node.clone(), Class::Heartbeat)
    }

    async fn new_snapshot_client(&mut self, target: u64, node: &Node) -> Client {
        Client::new(self.0.clone(), target, node.clone(), Class::Bulk)
    }
}

/// openraft's client for one peer and one class of messages.
pub struct Client {
    peers: Arc<Peers>,
    target: u64,
    node: Node,
    class: Class,
    link: Option<Link>,
    opening: Option<JoinHandle<io::Result<Link>>>,
    /// The response timeout of append streams. It doubles after each timeout, and a quick response resets it.
    answer_within: Duration,
}

impl Client {
    /// Creates a client for `target`, whose last known addresses are `node`. It connects on first use.
    pub fn new(peers: Arc<Peers>, target: u64, node: Node, class: Class) -> Self {
        Self { peers, target, node, class, link: None, opening: None, answer_within: ANSWER_WITHIN }
    }

    /// Returns the connection, and opens one if needed. Dropping the future does not cancel the attempt.
    async fn link(&mut self, class: Class) -> io::Result<&mut Link> {
        if self.link.as_ref().is_none_or(|link| !link.is_usable()) {
            self.link = None;
            let opening = self.opening.get_or_insert_with(|| {
                let (peers, target, node) = (self.peers.clone(), self.target, self.node.clone());
                tokio::spawn(async move { Link::to(peers, target, &node, class).await })
            });
            let opened = opening.await;
            self.opening = None;
            let opened = opened.unwrap_or_else(|panic| Err(io::Error::other(panic)));
            self.link = Some(opened.inspect_err(|_| self.peers.meters.errors.increment(1))?);
        }
        self.link.as_mut().ok_or_else(|| io::ErrorKind::NotConnected.into())
    }

    /// Drops the connection if `result` is an error, and converts the error for openraft.
    fn drop_on_error<T>(&mut self, result: io::Result<T>) -> Result<T, RPCError<TypeConfig>> {
        result.map_err(|error| {
            self.link = None;
            self.peers.meters.errors.increment(1);
            self.unreachable(&error)
        })
    }

    fn what(&self) -> String {
        format!("node {} at {}", self.target, self.peers.current_addresses(self.target, &self.node).rpc)
    }

    fn unreachable(&self, error: &io::Error) -> RPCError<TypeConfig> {
        RPCError::Unreachable(Unreachable::from_string(format!("{}: {error}", self.what())))
    }

    /// Sends a request on the control connection.
    async fn ask(&mut self, ask: PeerRequest, within: Duration) -> Result<Answer, RPCError<TypeConfig>> {
        let response = match self.link(Class::Control).await {
            Ok(link) => link.ask(&ask, None, within).await,
            Err(error) => Err(error),
        };
        match self.drop_on_error(response)?.0 {
            Answer::No(why) => Err(RPCError::Network(NetworkError::from_string(why))),
            answer => Ok(answer),
        }
    }

    /// Sends a vote or pre-vote request, unless this node must not stand for election now.
    async fn ballot(&mut self, ask: PeerRequest) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let (peers, is_pre_vote) = (self.peers.clone(), matches!(ask, PeerRequest::PreVote(_)));
        let (check, elections) = (&peers.cross_check, &peers.elections);
        let waits =
            check.passed().await.is_some_and(|local| is_pre_vote && elections.is_waiting_for_syncs(&local.store));
        if waits || !check.may_stand().await {
            return Err(RPCError::Network(NetworkError::from_string("this node does not stand for election now")));
        }
        let connected = self.link(Class::Control).await.map(drop);
        self.drop_on_error(connected)?;
        // A voter syncs its vote before it answers. A pre-vote writes nothing.
        let (_open, within) =
            if is_pre_vote { (None, ANSWER_WITHIN) } else { (Some(elections.open_ballot()), SYNC_WITHIN) };
        match self.ask(ask, within).await? {
            Answer::Voted { vote, granted, last } => {
                let vote = types::decode_vote(&vote).ok_or_else(|| unexpected("a vote that cannot be decoded"))?;
                Ok(VoteResponse::new(vote, last.map(message::of_id), granted))
            }
            other => Err(unexpected(&format!("{other:?} to a ballot"))),
        }
    }

    /// Sends one append and waits for its response. Used for heartbeats.
    async fn append_one(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
    ) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
        let pieces = message::encode_append(&request, &self.peers.in_sync_ranked());
        let (class, sent) = (self.class, crate::os::Instant::now());
        let (committed, follower) = (index_of(request.leader_commit), (self.target, Term(request.vote.leader_id.term)));
        self.peers.freshness.announce(committed);
        self.peers.freshness.beat(follower, committed, index_of(request.prev_log_id), sent);
        let answered = match self.link(class).await {
            Ok(link) => link.exchange(message::APPEND, &pieces, ANSWER_WITHIN).await,
            Err(error) => Err(error),
        };
        let answered = answered.inspect_err(|error| self.peers.note_failed_heartbeat(self.target, error));
        let mut frame = self.drop_on_error(answered)?;
        let result = match frame.kind {
            message::REPORT_ONLY => Err(self.unreachable(&io::Error::other("its disk does not respond"))),
            _ => Ok(self.drop_on_error(appended(&mut frame))?),
        };
        self.peers.hear_report(self.target, &frame.body);
        result
    }

    async fn open_stream<'s, S>(&'s mut self, mut input: S) -> Result<AppendStream<'s>, RPCError<TypeConfig>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
    {
        if self.class == Class::Heartbeat {
            let state = (self, input, false);
            let one = stream::unfold(state, |(client, mut input, ended)| async move {
                if ended {
                    return None;
                }
                let result = client.append_one(input.next().await?).await;
                let ended = !matches!(result, Ok(Ok(_)));
                Some((result, (client, input, ended)))
            });
            return Ok(Box::pin(one));
        }
        let mut first = None;
        if self.link(Class::Append).await.is_err() {
            // After an error, openraft backs off before the next request but not before the next stream. Wait for a
            // request here, or the leader would dial a dead node thousands of times a second.
            let Some(request) = input.next().await else { return Ok(Box::pin(stream::empty())) };
            first = Some(request);
            let opened = self.link(Class::Append).await.err();
            if let Some(error) = opened {
                return Err(self.unreachable(&error));
            }
        }
        let input = stream::iter(first).chain(input);
        // The connection is reused only if every append got its response, so none is left for the next stream. Reuse
        // matters: a new leader probes each follower's log with many short streams, and connecting costs two round
        // trips.
        let Some(link) = self.link.take() else { return Err(unexpected("no connection")) };
        let appends = Appends::new(link, input, self.target, self.what(), &mut self.answer_within);
        Ok(Box::pin(stream::unfold(Some((appends, &mut self.link)), |state| async move {
            let (mut appends, idle) = state?;
            let Some(item) = appends.next().await else {
                *idle = Some(appends.link);
                return None;
            };
            let goes_on = matches!(item, Ok(Ok(_)));
            Some((item, goes_on.then_some((appends, idle))))
        })))
    }
}

fn index_of(id: Option<types::LogId>) -> LogIndex {
    LogIndex(id.map_or(0, |id| id.index()))
}

fn unexpected(what: &str) -> RPCError<TypeConfig> {
    RPCError::Network(NetworkError::from_string(format!("the peer answered {what}")))
}

/// Takes the result of an append out of a frame.
fn appended(frame: &mut Frame) -> io::Result<AppendResult<TypeConfig>> {
    expect(frame, message::APPENDED)?;
    Ok(message::take_appended(&mut frame.body).map_err(io::Error::other)?.map_err(Into::into))
}

/// A stream of appends on one connection. One task both sends and receives, which saves each entry a task switch.
struct Appends<'s, S> {
    link: Link,
    input: Option<S>,
    /// The size of each append that has no response yet, in order.
    unanswered: VecDeque<usize>,
    bytes: usize,
    /// Fires when a response may be overdue. The deadline is checked only then.
    alarm: Pin<Box<tokio::time::Sleep>>,
    heard: Instant,
    /// When `unanswered` last became non-empty.
    owed_since: Instant,
    /// [`Client::answer_within`]
    answer_within: &'s mut Duration,
    target: u64,
    what: String,
}

enum Event {
    Request(Option<AppendEntriesRequest<TypeConfig>>),
    Frame(io::Result<Frame>),
    Alarm,
}

impl<'s, S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin> Appends<'s, S> {
    fn new(link: Link, input: S, target: u64, what: String, answer_within: &'s mut Duration) -> Self {
        let alarm = Box::pin(tokio::time::sleep(ANSWER_WITHIN));
        let (unanswered, input, heard) = (VecDeque::new(), Some(input), Instant::now());
        Self { link, input, unanswered, bytes: 0, alarm, heard, owed_since: heard, answer_within, target, what }
    }

    /// Returns the next result, or None once the input has ended and all responses have arrived.
    async fn next(&mut self) -> Option<Result<AppendResult<TypeConfig>, RPCError<TypeConfig>>> {
        loop {
            match self.event().await? {
                Event::Request(None) => self.input = None,
                Event::Request(Some(request)) => {
                    if let Err(error) = self.send(&request).await {
                        return Some(Err(self.lost(&error)));
                    }
                }
                Event::Frame(frame) => {
                    self.heard = Instant::now();
                    self.bytes -= self.unanswered.pop_front().unwrap_or(0);
                    if frame.is_ok() && self.unanswered.is_empty() && self.heard < self.owed_since + ANSWER_WITHIN / 4 {
                        *self.answer_within = ANSWER_WITHIN;
                    }
                    let result = frame.and_then(|mut frame| appended(&mut frame));
                    let result = result.and_then(|result| self.within_the_log(result));
                    return Some(result.map_err(|error| self.lost(&error)));
                }
                Event::Alarm => {
                    let overdue = self.heard + *self.answer_within;
                    if !self.unanswered.is_empty() && overdue <= Instant::now() {
                        *self.answer_within = (*self.answer_within * 2).min(SYNC_WITHIN);
                        return Some(Err(self.lost(&slow("does not answer"))));
                    }
                    let next = if self.unanswered.is_empty() { Instant::now() + ANSWER_WITHIN } else { overdue };
                    self.alarm.as_mut().reset(next);
                }
            }
        }
    }

    async fn event(&mut self) -> Option<Event> {
        let has_capacity = self.bytes < PEER_UNACKNOWLEDGED_BYTES_MAX && self.unanswered.len() < PEER_APPENDS_MAX;
        let owed = !self.unanswered.is_empty();
        if self.input.is_none() && !owed {
            return None;
        }
        let input = self.input.as_mut().filter(|_| has_capacity);
        let can_send = input.is_some();
        let request = async {
            match input {
                Some(input) => input.next().await,
                None => None,
            }
        };
        Some(tokio::select! {
            biased;
            frame = self.link.receive(), if owed => Event::Frame(frame),
            request = request, if can_send => Event::Request(request),
            () = self.alarm.as_mut() => Event::Alarm,
        })
    }

    async fn send(&mut self, request: &AppendEntriesRequest<TypeConfig>) -> io::Result<()> {
        self.link.peers.freshness.announce(index_of(request.leader_commit));
        let pieces = message::encode_append(request, &[]);
        let bytes = pieces.iter().map(Bytes::len).sum();
        // No commit waits for a learner, so its entries can be throttled.
        if self.link.peers.is_learner(self.target) {
            self.link.peers.catch_up().giver().give(bytes).await;
        }
        let is_first = self.unanswered.is_empty();
        self.unanswered.push_back(bytes);
        self.bytes += bytes;
        self.link.send(message::APPEND, &pieces).await?;
        if is_first {
            // The timeout starts once the whole request is sent.
            self.heard = Instant::now();
            self.owed_since = self.heard;
        }
        Ok(())
    }

    /// Fails the stream if the peer needs entries that are about to be purged. openraft then offers it a checkpoint.
    fn within_the_log(&self, result: AppendResult<TypeConfig>) -> io::Result<AppendResult<TypeConfig>> {
        let purge_index = self.link.peers.purge_index.load(Ordering::Relaxed);
        match &result {
            Ok(matched) if matched.map_or(0, |id| id.index()) < purge_index => {
                Err(io::Error::other("needs more than the log keeps"))
            }
            _ => Ok(result),
        }
    }

    fn lost(&self, error: &io::Error) -> RPCError<TypeConfig> {
        self.link.peers.meters.errors.increment(1);
        RPCError::Unreachable(Unreachable::from_string(format!("{}: {error}", self.what)))
    }
}

impl RaftNetworkV2<TypeConfig> for Client {
    type SnapshotData = Cut;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
        self.append_one(rpc).await
    }

    fn stream_append<'s, S>(&'s mut self, input: S, _option: RPCOption) -> Opening<'s>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
    {
        Box::pin(self.open_stream(input))
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.ballot(PeerRequest::Vote(ballot(&rpc))).await
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.ballot(PeerRequest::PreVote(ballot(&rpc))).await
    }

    async fn transfer_leader(
        &mut self,
        req: TransferLeaderRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        let ask = PeerRequest::TransferLeader {
            from: types::encode_vote(req.from_leader()).to_vec(),
            to: *req.to_node_id(),
            last: req.last_log_id().map(message::id_of),
        };
        match self.ask(ask, ANSWER_WITHIN).await? {
            Answer::TakingOver => Ok(Ok(())),
            other => Err(unexpected(&format!("{other:?} to a transfer of leadership"))),
        }
    }

    async fn full_snapshot(
        &mut self,
        vote: VoteOf<TypeConfig>,
        snapshot: SnapshotOf<TypeConfig, Cut>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let least = snapshot.meta.last_log_id.map_or(0, |id| id.index());
        // A full node gets an offer twice a second until one fits, and logs its state itself.
        if self.peers.fitness().reported(self.target).is_none_or(|report| report.unfit != Some(Cause::DiskFull)) {
            tracing::info!(node = self.target, "a node needs more than the log has; a checkpoint is offered");
        }
        let (peers, target) = (self.peers.clone(), self.target);
        let offering = async {
            let link = self.link(Class::Bulk).await?;
            catch_up::offer(link, &peers, target, &vote, least).await
        };
        let offered = tokio::select! {
            closed = cancel => Err(closed),
            offered = offering => Ok(offered),
        };
        self.peers.note_pulling(self.target, None);
        let offered = offered?;
        let vote = self.drop_on_error(offered).map_err(|error| {
            tracing::debug!(%error, "an offered checkpoint is not installed yet");
            StreamingError::Unreachable(Unreachable::from_string(error.to_string()))
        })?;
        Ok(SnapshotResponse { vote })
    }

    fn backoff(&self) -> Option<Backoff> {
        // Start with short delays, so that a restarted peer catches up before the next fault.
        let steps = [20, 50, 100, 200].into_iter().chain(std::iter::repeat(500));
        Some(Backoff::new(steps.map(Duration::from_millis)))
    }
}

fn ballot(request: &VoteRequest<TypeConfig>) -> Ballot {
    Ballot {
        vote: types::encode_vote(&request.vote).to_vec(),
        last: request.last_log_id.as_ref().map(message::id_of),
        transfer: request.leadership_transfer_from.is_some(),
    }
}
