//! Accepts peer connections and passes their messages to openraft.
//!
//! Appends are passed on as a stream: openraft appends the next request while the previous one is being synced, and
//! responds in order. On heartbeat, control and bulk connections, requests are handled one at a time.

use std::fmt::Display;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{StreamExt, stream};
use openraft::EntryPayload;
use openraft::raft::{AppendEntriesRequest, TransferLeaderRequest, VoteRequest};
use openraft::type_config::TypeConfigExt;
use tokio::io::{AsyncRead, AsyncWriteExt};
use tokio::sync::watch;

use super::frame::{self, Frame, FrameReader};
use super::handshake::{Agreement, Capabilities, Claim};
use super::message::{self, Answer, Ballot, Class, ClusterStatus, Hello, PeerRequest};
use super::{CONNECT_WITHIN, Counted, Peers, catch_up};
use crate::config::limits::{ACCEPT_RETRY_MS, PEER_APPENDS_MAX, PEER_CONNECTIONS_MAX};
use crate::config::open_files::Port;
use crate::log::raft::types::{self, LogId, TypeConfig, index_and_term};
use crate::log::sequencer::Raft;
use crate::os::net::{TcpListener, TcpStream, descriptor, keep_alive, peer_ip};
use crate::os::tasks::spawn_boxed;
use crate::os::{Instant, spawn_blocking};
use crate::segments::Segments;
use crate::tls::{PeerTransport, ReadHalf, WriteHalf};
use crate::types::{LogIndex, Term};

/// How long an append may wait for the segment writer or for disk space. It is below the leader's response timeout.
const BEHIND_MAX: Duration = Duration::from_secs(1);
const BEHIND_POLL: Duration = Duration::from_millis(2);
const REFUSAL_LOGGED_EVERY: Duration = Duration::from_secs(5);

/// Answers the requests that the cluster layer decides: `Change`, `Join`, `Overview` and `Security`.
pub(in crate::log) trait ClusterHandler: Send + Sync {
    fn answer(&self, ask: PeerRequest, attached: Bytes) -> BoxFuture<'_, (Answer, Option<Bytes>)>;
}

/// Accepts connections from when the gate opens until it is dropped. A node that awaits its first leader does not wait
/// for the gate, because it has no members to be judged by.
pub(in crate::log) async fn serve_behind(
    gate: Option<watch::Receiver<bool>>,
    awaits_leader: bool,
    listener: TcpListener,
    peers: Arc<Peers>,
) {
    let Some(mut gate) = gate else { return serve(listener, peers).await };
    if awaits_leader || gate.wait_for(|is_open| *is_open).await.is_ok() {
        tokio::select! {
            () = serve(listener, peers) => {}
            () = async { drop(gate.wait_for(|_| false).await) } => {}
        }
    }
}

/// Accepts connections until the runtime ends.
pub async fn serve(listener: TcpListener, peers: Arc<Peers>) {
    let permits = Arc::new(tokio::sync::Semaphore::new(PEER_CONNECTIONS_MAX));
    loop {
        let (stream, address) = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(%error, "a peer's connection cannot be accepted");
                tokio::time::sleep(Duration::from_millis(ACCEPT_RETRY_MS)).await;
                continue;
            }
        };
        let Some(permit) = permits.clone().try_acquire_owned().ok().zip(Port::Rpc.admit()) else {
            Port::Rpc.note_full(&address);
            continue;
        };
        let peers = peers.clone();
        spawn_boxed(async move {
            let _permit = permit;
            if let Err(error) = connection(stream, &address, &peers).await {
                tracing::debug!(%address, %error, "a peer's connection ended");
            }
        });
    }
}

/// Secures an accepted connection.
pub(in crate::log) async fn secure(
    stream: TcpStream,
    address: &(dyn Display + Sync),
    transport: &PeerTransport,
) -> io::Result<(FrameReader<ReadHalf>, WriteHalf)> {
    stream.set_nodelay(true)?;
    keep_alive(&stream)?;
    let (reader, writer) = stream.into_split();
    let accepting = transport.accept((Box::new(reader), Box::new(writer)), address);
    let (reader, writer) = tokio::time::timeout(CONNECT_WITHIN, accepting).await??;
    Ok((FrameReader::new(reader), writer))
}

async fn connection(stream: TcpStream, address: &(dyn Display + Sync), peers: &Arc<Peers>) -> io::Result<()> {
    let (_counted, socket, source) = (Counted::new(peers), descriptor(&stream), peer_ip(&stream));
    let (mut reader, mut writer) = secure(stream, address, peers.transport()).await?;
    let (hello, caller) = hello(&mut reader).await?;
    let mine = peers.features.capabilities();
    let agreement = match admit(&hello, caller, mine, peers) {
        Ok(agreement) => agreement,
        Err(why) => {
            log_refusal(peers, hello.from, &why);
            frame::write(&mut writer, message::REFUSED, 0, &[Bytes::from(why)]).await?;
            return Ok(());
        }
    };
    tracing::trace!(from = hello.from, class = ?hello.class, version = agreement.version, "a peer is connected");
    if let Some(source) = source.filter(|_| hello.cluster_id.is_some() && peers.named().contains_key(&hello.from)) {
        peers.detours.note_call(hello.from, source);
    }
    frame::write(&mut writer, message::WELCOME, 0, &[mine.encode()]).await?;
    if matches!(hello.class, Class::Append | Class::Heartbeat) && !peers.cross_check.may_follow(hello.from).await {
        return Ok(());
    }
    match (hello.class, peers.raft.get()) {
        // Raft may wait for the disk, and each connection would then stay open until the disk responds.
        (Class::Append, _) if peers.fitness().has_hung_disk() => Ok(()),
        (Class::Append, Some(raft)) => {
            // As one of Raft's tasks, it can respond on the thread that has synced the entries.
            let (raft, peers) = (raft.clone(), peers.clone());
            TypeConfig::spawn(async move { appends(reader, writer, &raft, &peers).await }).await?
        }
        (Class::Append, None) => Ok(()),
        (Class::Heartbeat, _) => heartbeats(reader, writer, peers).await,
        (Class::Relay, _) => super::relay::accept(reader, writer, socket, peers).await,
        (Class::Control | Class::Bulk, _) => calls((reader, writer), hello.class, peers, &mut None).await,
    }
}

/// Logs a refused peer, at most once in [`REFUSAL_LOGGED_EVERY`]: it calls again several times a second.
fn log_refusal(peers: &Peers, from: u64, why: &str) {
    let mut logged = peers.refusal_logged.lock();
    if logged.is_none_or(|at| at.elapsed() >= REFUSAL_LOGGED_EVERY) {
        *logged = Some(Instant::now());
        tracing::warn!(from, why, "a peer is refused");
    }
}

/// Responds to one leader's heartbeats, and records when its connection closes.
async fn heartbeats(reader: FrameReader<ReadHalf>, writer: WriteHalf, peers: &Arc<Peers>) -> io::Result<()> {
    let mut led = None;
    let ended = calls((reader, writer), Class::Heartbeat, peers, &mut led).await;
    if let Some(term) = led {
        peers.note_gone(term);
    }
    ended
}

/// Reads the hello that opens a connection, with the caller's capabilities.
///
/// # Errors
/// If the first frame does not arrive in time, or is not a hello.
pub(crate) async fn hello(reader: &mut FrameReader<impl AsyncRead + Unpin>) -> io::Result<(Hello, Capabilities)> {
    let first = tokio::time::timeout(CONNECT_WITHIN, reader.next()).await??;
    let first = first.ok_or(io::ErrorKind::UnexpectedEof)?;
    if first.kind != message::HELLO {
        return Err(io::Error::new(
            io::ErrorKind::InvalidData,
            "the connection opens with something else than a hello",
        ));
    }
    // Version 1 had another format. Only the leading version number is common to all.
    let (version, _) = message::decode::<u16>(first.body.clone()).map_err(io::Error::other)?;
    if version < message::VERSION {
        let hello = Hello { version, class: Class::Control, cluster_id: None, from: 0, to: None, directory: [0; 16] };
        return Ok((hello, Capabilities::VERSION_2));
    }
    let (hello, attached) = message::decode::<Hello>(first.body).map_err(io::Error::other)?;
    Ok((hello, Capabilities::decode(&attached).map_err(io::Error::other)?))
}

/// Accepts a caller, or returns the reason why it is refused.
fn admit(hello: &Hello, caller: Capabilities, mine: Capabilities, peers: &Peers) -> Result<Agreement, String> {
    let me = peers.identity();
    if let Some(claim) =
        Claim::of(hello).filter(|it| it.member == me.node_id && hello.cluster_id != Some(me.cluster_id))
    {
        peers.claim.send_replace(Some(claim));
    }
    check_hello(hello, peers)?;
    if hello.cluster_id.is_some() {
        peers.features.stop_if_unsupported(caller.current);
    }
    mine.accept(hello, caller)
}

fn check_hello(hello: &Hello, peers: &Peers) -> Result<(), String> {
    let me = peers.identity();
    if hello.to.is_some_and(|to| to != me.node_id) {
        return Err(format!("this is node {}, not {}", me.node_id, hello.to.unwrap_or_default()));
    }
    if hello.directory != [0; 16] && hello.directory != me.directory {
        let of = |id| uuid::Uuid::from_bytes(id);
        let (asked, mine) = (of(hello.directory), of(me.directory));
        return Err(format!("node {} as a member has the directory {asked}, and this one is {mine}", me.node_id));
    }
    match hello.cluster_id {
        Some(cluster) if cluster != me.cluster_id => {
            let of = |id| uuid::Uuid::from_bytes(id);
            Err(format!("node {} belongs to cluster {}, not to {}", me.node_id, of(me.cluster_id), of(cluster)))
        }
        // A node without a cluster may only open control connections.
        None if hello.class != Class::Control => Err("a node without a cluster may only ask for one".to_owned()),
        Some(_) | None => Ok(()),
    }
}

async fn appends(
    reader: FrameReader<ReadHalf>,
    mut writer: WriteHalf,
    raft: &Raft,
    peers: &Arc<Peers>,
) -> io::Result<()> {
    let receiving = peers.clone();
    let input = stream::unfold(reader, move |mut reader| {
        let peers = receiving.clone();
        async move {
            match next_append(&mut reader, &peers).await {
                Ok(Some(request)) => Some((request, reader)),
                Ok(None) => None,
                Err(error) => {
                    tracing::debug!(%error, "a stream of appends ended");
                    None
                }
            }
        }
    });
    let results = raft.stream_append(Box::pin(input));
    let mut results = std::pin::pin!(results.ready_chunks(PEER_APPENDS_MAX));
    let mut id = 0;
    while let Some(chunk) = results.next().await {
        // One sync completes many appends, and their responses share one system call.
        let mut responses = Vec::new();
        for result in chunk {
            let result = result.map_err(io::Error::other)?.map_err(Into::into);
            id += 1;
            frame::write(&mut responses, message::APPENDED, id, &[message::encode_appended(&result)]).await?;
        }
        writer.write_all(&responses).await?;
        writer.flush().await?;
        peers.count_sent(responses.len() as u64);
    }
    Ok(())
}

async fn next_append(
    reader: &mut FrameReader<ReadHalf>,
    peers: &Peers,
) -> io::Result<Option<AppendEntriesRequest<TypeConfig>>> {
    // Applied records stay in memory until they are written to segments, so a node that catches up waits for its
    // segment writer. The wait ends before the leader's timeout, and heartbeats use another connection.
    let segments = peers.catch_up.segments();
    let began = Instant::now();
    while segments.is_behind() && !segments.is_out_of_space() && began.elapsed() < BEHIND_MAX {
        tokio::time::sleep(BEHIND_POLL).await;
    }
    let Some(frame) = reader.next().await? else { return Ok(None) };
    peers.meters.received.increment(frame.body.len() as u64);
    let request = append_of(frame, peers, false)?;
    // The leader needs space only on a majority.
    let began = Instant::now();
    while !has_space(segments, &request, None) && !has_space(segments, &request, last_stored(peers).await) {
        if began.elapsed() >= BEHIND_MAX {
            tracing::debug!("the disk is full: replication to this node pauses until there is space");
            return Err(io::ErrorKind::StorageFull.into());
        }
        tokio::time::sleep(BEHIND_POLL).await;
    }
    Ok(Some(request))
}

/// Returns whether the disk has space for the entries of an append that come after `stored`. Those without records may
/// use the minimum free space, because freeing space also takes an entry.
fn has_space(segments: &Segments, request: &AppendEntriesRequest<TypeConfig>, stored: Option<LogId>) -> bool {
    let (mut bytes, mut has_records) = (0, false);
    for entry in request.entries.iter().filter(|entry| Some(entry.log_id) > stored) {
        if let EntryPayload::Normal(proposal) = &entry.payload {
            bytes += proposal.bytes() as u64;
            has_records |= !proposal.entry().command.batches().is_empty();
        }
    }
    bytes == 0 || segments.take_append(bytes, has_records)
}

/// Returns the last entry of this node's log. A leader sends entries again if their acknowledgement was lost.
async fn last_stored(peers: &Peers) -> Option<LogId> {
    peers.cross_check.passed().await?.store.stored().last
}

/// Decodes an append. `beat` says whether it arrived as a heartbeat, not in an append stream.
fn append_of(frame: Frame, peers: &Peers, beat: bool) -> io::Result<AppendEntriesRequest<TypeConfig>> {
    if frame.kind != message::APPEND {
        return Err(io::Error::new(io::ErrorKind::InvalidData, format!("kind {} in a stream of appends", frame.kind)));
    }
    let (request, in_sync) = message::decode_append(frame.body).map_err(io::Error::other)?;
    let term = Term(request.vote.leader_id.term);
    // A leader's commit index may be old before its first commit, and when it has lost its quorum.
    if let Some(committed) = request.leader_commit.filter(|id| beat && index_and_term(id).1 == term)
        && peers.membership(|it| in_sync.len() > it.voter_ids().count() / 2) == Some(true)
    {
        let interval = peers.elections.timing().heartbeat_interval;
        peers.freshness.hear(term, LogIndex(committed.index()), interval, Instant::now());
    }
    peers.last_heard.lock().hear(term, in_sync, beat);
    Ok(request)
}

/// Handles frames one at a time. Sets `led` to the term of the last append's sender.
async fn calls(
    (mut reader, mut writer): (FrameReader<ReadHalf>, WriteHalf),
    class: Class,
    peers: &Arc<Peers>,
    led: &mut Option<Term>,
) -> io::Result<()> {
    while let Some(frame) = reader.next().await? {
        let (id, came) = (frame.id, Instant::now());
        peers.meters.received.increment(frame.body.len() as u64);
        let (kind, pieces) = match frame.kind {
            message::APPEND => {
                let Some(local) = peers.cross_check.passed().await else { return Ok(()) };
                let request = append_of(frame, peers, true)?;
                *led = Some(Term(request.vote.leader_id.term));
                peers.answer_heartbeat(local, request).await?
            }
            message::ASK => {
                let (ask, attached) = message::decode(frame.body).map_err(io::Error::other)?;
                let (answer, attached) = answer(peers, ask, attached).await;
                (message::ANSWER, message::encode(&answer, attached))
            }
            message::STANDBY_COPY | message::STANDBY_COLLECT if class == Class::Bulk => {
                return super::standby::serve::serve(frame, (reader, writer), peers).await;
            }
            other => return Err(io::Error::new(io::ErrorKind::InvalidData, format!("a frame of kind {other}"))),
        };
        let bytes = frame::write(&mut writer, kind, id, &pieces).await?;
        peers.count_sent(bytes);
        peers.meters.latency.record(came.elapsed());
    }
    Ok(())
}

/// Handles a request, and returns the response with its attachment.
async fn answer(peers: &Arc<Peers>, ask: PeerRequest, attached: Bytes) -> (Answer, Option<Bytes>) {
    let raft = match (&ask, peers.raft.get()) {
        (&PeerRequest::Piece(want), _) => {
            let segments = peers.catch_up.segments().clone();
            peers.catch_up.giver().give(want.len as usize).await;
            let read = spawn_blocking(move || catch_up::piece(&segments, &want)).await;
            return read.unwrap_or_else(|panic| (Answer::No(panic.to_string()), None));
        }
        (PeerRequest::Discover, _) => return (Answer::Discovered(peers.discovered()), None),
        (PeerRequest::Found(founding), _) => return (invited(peers, &founding.cluster_id), None),
        (_, None) => return (Answer::No("this node is still starting".to_owned()), None),
        (_, Some(raft)) => raft,
    };
    let answer = match ask {
        PeerRequest::Vote(ballot) => vote(peers, raft, ballot, false).await,
        PeerRequest::PreVote(ballot) => vote(peers, raft, ballot, true).await,
        PeerRequest::CrossCheck(report) => peers.cross_check.answer(peers, report),
        PeerRequest::TransferLeader { from, to, last } => match types::decode_vote(&from) {
            Some(from) => {
                peers.fitness().history.lock().note_transfer(from.leader_id.term);
                take_over(raft, TransferLeaderRequest::new(from, to, last.map(message::of_id))).await
            }
            None => Answer::No("a vote that cannot be decoded".to_owned()),
        },
        PeerRequest::Offer { vote, offer, from, address } => match types::decode_vote(&vote) {
            Some(vote) => Answer::Offered(peers.catch_up.offered(peers, raft, vote, offer, (from, address))),
            None => Answer::No("a vote that cannot be decoded".to_owned()),
        },
        PeerRequest::Repair(request) => return super::repair::answer(peers, request).await,
        PeerRequest::Piece(_) | PeerRequest::Discover | PeerRequest::Found(_) => {
            Answer::No("answered above".to_owned())
        }
        PeerRequest::Change(_) | PeerRequest::Join(_) | PeerRequest::Overview | PeerRequest::Security => {
            match peers.cluster.get().and_then(std::sync::Weak::upgrade) {
                Some(cluster) => return cluster.answer(ask, attached).await,
                None => Answer::No("this node is still starting, or stops".to_owned()),
            }
        }
        PeerRequest::Removed => {
            peers.note_removed(true);
            Answer::Noted
        }
    };
    (answer, None)
}

/// Handles a repeated invitation from a founder that was interrupted. It is accepted unless the cluster is formed.
fn invited(peers: &Peers, cluster: &[u8; 16]) -> Answer {
    match peers.discovered().standing {
        ClusterStatus::Invited(mine) if mine == *cluster => Answer::Founded,
        ClusterStatus::Formed(mine, _) if mine == *cluster => Answer::No("the cluster is formed already".to_owned()),
        ClusterStatus::Empty | ClusterStatus::Invited(_) | ClusterStatus::Formed(..) | ClusterStatus::Removed(_) => {
            Answer::No(format!("this node belongs to cluster {}", uuid::Uuid::from_bytes(peers.identity().cluster_id)))
        }
    }
}

async fn vote(peers: &Peers, raft: &Raft, ballot: Ballot, pre: bool) -> Answer {
    if !peers.cross_check.may_vote_for(peers.identity.node_id, ballot.last).await {
        return Answer::No("this node does not vote: it has lost entries, or its log differs".to_owned());
    }
    let Some(vote) = types::decode_vote(&ballot.vote) else {
        return Answer::No("a vote that cannot be decoded".to_owned());
    };
    let mut request = VoteRequest::new(vote, ballot.last.map(message::of_id));
    if ballot.transfer {
        // A ballot does not name the leader that asked for it. If this node follows a later one, its term is too low.
        request.leadership_transfer_from = raft.with_raft_state(|state| *state.vote_ref()).await.ok();
    }
    let voted = if pre { raft.pre_vote(request).await } else { raft.vote(request).await };
    match voted {
        Ok(response) => Answer::Voted {
            vote: types::encode_vote(&response.vote).to_vec(),
            granted: response.vote_granted,
            last: response.last_log_id.as_ref().map(message::id_of),
        },
        Err(error) => Answer::No(error.to_string()),
    }
}

async fn take_over(raft: &Raft, request: TransferLeaderRequest<TypeConfig>) -> Answer {
    let (last, to) = (request.last_log_id().map(index_and_term), *request.to_node_id());
    match raft.handle_transfer_leader(request).await {
        Ok(Ok(())) => {
            tracing::info!(?last, to, "the leader is transferring leadership");
            Answer::TakingOver
        }
        Ok(Err(error)) => Answer::No(error.to_string()),
        Err(error) => Answer::No(error.to_string()),
    }
}
