//! Asks the voters for the standby of an earlier term.
//!
//! A majority held every acknowledged write. So among the standbys of any majority, the furthest has them all. Decoding
//! one takes time in proportion to its size, so that happens off Raft's threads.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::time::{Instant, timeout};

use super::{RECONNECT_AFTER, TICK, connect};
use crate::leader::Collected;
use crate::log::peers::Peers;
use crate::log::peers::link::expect;
use crate::log::peers::message::{STANDBY_COLLECT, STANDBY_COPY, STANDBY_NONE};
use crate::log::sequencer::recovery::Collection;
use crate::log::sequencer::{Sequencer, fits_into};
use crate::log::standby::stages::{Standby, head};
use crate::os::spawn_blocking;
use crate::types::Term;

/// How long a collection may go without receiving anything. All requests wait for it.
const STALLED_AFTER: Duration = Duration::from_secs(2);
/// How long the other voters get to report their space, once those of a majority have reported too little.
const REPORTS_WITHIN: Duration = Duration::from_millis(400);
const REPORTS_POLL: Duration = Duration::from_millis(2);

/// Returns the stages of the furthest standby of a majority. Returns None if too few voters have one, or answer.
pub(super) async fn collect(peers: &Arc<Peers>, sequencer: &Arc<Sequencer>, due: &Collection) -> Option<Collected> {
    // The ticks since anything was received. A pause of this process counts as one, because an answer may be waiting.
    let idle_ticks = AtomicU32::new(0);
    let asked = due.voters.iter().map(|id| ask_until_answered(peers, sequencer, (*id, due.of), &idle_ticks));
    let mut answers: FuturesUnordered<_> = asked.collect();
    let (mut missing, mut furthest) = (due.voters.len() / 2 + 1, Standby::default());
    while missing > 0 {
        if answers.len() < missing || TICK * idle_ticks.load(Ordering::Relaxed) >= STALLED_AFTER {
            tracing::warn!(term = due.of.0, missing, unanswered = answers.len(), "the standby cannot be collected");
            return None;
        }
        match timeout(TICK, answers.next()).await {
            Ok(Some(Some(standby))) => {
                missing -= 1;
                furthest = std::cmp::max_by_key(furthest, standby, |standby| standby.number);
            }
            Ok(_) => {}
            Err(_) => _ = idle_ticks.fetch_add(1, Ordering::Relaxed),
        }
    }
    let (rebuilding, ids) = (sequencer.clone(), due.ids.clone());
    let rebuild = move || Some(rebuilding.rebuild(&ids, furthest.into_stages().ok()?));
    let mut collected = spawn_blocking(rebuild).await.ok()??;
    collected.lacks_space =
        collected.record_bytes > 0 && !has_space(peers, sequencer, due, collected.record_bytes).await;
    Some(collected)
}

/// Returns whether this node and a majority of the voters have space for the collected records. A new leader must wait
/// for the voters' first reports.
async fn has_space(peers: &Peers, sequencer: &Sequencer, due: &Collection, record_bytes: u64) -> bool {
    let (began, needed) = (Instant::now(), due.voters.len() / 2);
    let mut heard_at = None;
    while sequencer.has_own_space_for(record_bytes) {
        let others = due.voters.iter().filter(|id| **id != peers.identity.node_id);
        let rooms: Vec<u64> = others.filter_map(|id| Some(sequencer.fitness.reported(*id)?.room_bytes)).collect();
        if rooms.iter().filter(|room| **room > 0 && fits_into(**room, record_bytes)).count() >= needed {
            return true;
        }
        if rooms.len() >= needed && heard_at.get_or_insert_with(Instant::now).elapsed() >= REPORTS_WITHIN {
            break;
        }
        if heard_at.is_none() && began.elapsed() >= STALLED_AFTER {
            return true;
        }
        tokio::time::sleep(REPORTS_POLL).await;
    }
    false
}

/// Returns a voter's standby, or None if it has none of that term.
async fn ask_until_answered(
    peers: &Arc<Peers>,
    sequencer: &Sequencer,
    (id, term): (u64, Term),
    idle_ticks: &AtomicU32,
) -> Option<Standby> {
    if id == peers.identity.node_id {
        // A leader's own vote is durable.
        let copy = sequencer.standbys.answer(term)?;
        return spawn_blocking(move || Standby::decode(Bytes::from(copy.concat()))).await.ok()?.ok();
    }
    loop {
        match ask(peers, (id, term), idle_ticks).await {
            Ok(answer) => return answer,
            Err(error) => tracing::debug!(node = id, %error, "a voter has not sent its standby yet"),
        }
        tokio::time::sleep(RECONNECT_AFTER).await;
    }
}

async fn ask(peers: &Arc<Peers>, (id, term): (u64, Term), idle_ticks: &AtomicU32) -> io::Result<Option<Standby>> {
    let mut link = connect(peers, id).await?;
    link.send(STANDBY_COLLECT, &[head(term, 0)]).await?;
    let mut received = 0;
    let frame = loop {
        let frame = timeout(TICK, link.receive()).await;
        if let Ok(frame) = frame {
            break frame?;
        }
        if std::mem::replace(&mut received, link.buffered_bytes()) < received {
            idle_ticks.store(0, Ordering::Relaxed);
        }
    };
    if frame.kind == STANDBY_NONE {
        return Ok(None);
    }
    expect(&frame, STANDBY_COPY)?;
    idle_ticks.store(0, Ordering::Relaxed);
    let standby = spawn_blocking(move || Standby::decode(frame.body)).await?.map_err(io::Error::other)?;
    Ok(Some(standby).filter(|standby| standby.term == term))
}
