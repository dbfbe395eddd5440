//! A follower's end of the standby's connections: takes the stream, and answers a new leader's collection.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::timeout;

use crate::log::peers::cross_check::Local;
use crate::log::peers::frame::{self, Frame, FrameReader};
use crate::log::peers::message::{STANDBY_CHANGES, STANDBY_COLLECT, STANDBY_COPY, STANDBY_HELD, STANDBY_NONE};
use crate::log::peers::{ANSWER_WITHIN, Peers, WRITE_WITHIN};
use crate::log::standby::stages::take_head;
use crate::os::spawn_blocking;
use crate::tls::{ReadHalf, WriteHalf};
use crate::types::Term;

/// A leader sends several frames a second, so a stream that is silent for this long has lost its leader.
const SILENT_MAX: Duration = Duration::from_secs(30);
/// A disk that has not answered for this long may not store a vote before the collection is given up.
const STALLED_MS: u64 = 1_000;
/// How often a collection checks whether the new leader's vote is durable here.
const VOTE_POLL: Duration = Duration::from_millis(1);

/// Serves a connection that began with `first`, a copy or a collection.
pub(in crate::log::peers) async fn serve(
    first: Frame,
    (mut reader, mut writer): (FrameReader<ReadHalf>, WriteHalf),
    peers: &Peers,
) -> io::Result<()> {
    let Some(local) = peers.cross_check.passed().await else { return Ok(()) };
    if first.kind == STANDBY_COLLECT {
        return answer(first, writer, local, peers).await;
    }
    if !may_hold(local) {
        return Ok(());
    }
    let (sequencer, vote, mut id) = (local.sequencer.clone(), voted(local), first.id);
    let mut held = spawn_blocking(move || sequencer.standbys.receive_copy(first.body, vote)).await?;
    while may_hold(local) {
        let body = Bytes::copy_from_slice(&held.map_err(io::Error::other)?.to_le_bytes());
        peers.count_sent(frame::write_steadily(&mut writer, STANDBY_HELD, id, &[body], WRITE_WITHIN).await?);
        let Some(frame) = timeout(SILENT_MAX, reader.next()).await?? else { return Ok(()) };
        if frame.kind != STANDBY_CHANGES {
            return Err(io::Error::new(io::ErrorKind::InvalidData, format!("kind {} in a standby", frame.kind)));
        }
        peers.meters.received.increment(frame.body.len() as u64);
        (id, held) = (frame.id, local.sequencer.standbys.receive_changes(frame.body));
    }
    Ok(())
}

/// Returns whether this node could answer a collection after a crash of the leader. It cannot if it has stopped by
/// then, or if its disk does not store the new leader's vote. It then ends the stream, and the leader stops
/// counting it.
fn may_hold(local: &Local) -> bool {
    !local.sequencer.standbys.is_leaving() && local.sequencer.fitness.own().stalled_ms < STALLED_MS
}

/// Sends this node's standby of the requested term, once no later process of this node would follow that term.
async fn answer(mut request: Frame, mut writer: WriteHalf, local: &Local, peers: &Peers) -> io::Result<()> {
    let (term, _) = take_head(&mut request.body).map_err(io::Error::other)?;
    let has_voted = async {
        while voted(local) <= term {
            tokio::time::sleep(VOTE_POLL).await;
        }
    };
    timeout(ANSWER_WITHIN, has_voted).await?;
    let (kind, body) =
        local.sequencer.standbys.answer(term).map_or((STANDBY_NONE, Vec::new()), |it| (STANDBY_COPY, it));
    peers.count_sent(frame::write_steadily(&mut writer, kind, request.id, &body, WRITE_WITHIN).await?);
    Ok(())
}

/// Returns the term of this node's durable vote.
fn voted(local: &Local) -> Term {
    Term(local.store.vote().map_or(0, |vote| vote.leader_id.term))
}
