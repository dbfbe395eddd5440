//! Serves the peer port while this node has no cluster: says who this node is, and accepts a founder's invitation.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::{StreamExt, stream};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::{POLL_EVERY, Seeker, UNNUMBERED};
use crate::disk::Disk;
use crate::log::cluster::identity::{Identity, Role};
use crate::log::cluster::join_proof::Prover;
use crate::log::entry::Node;
use crate::log::peers::handshake::{Capabilities, Claim};
use crate::log::peers::message::{self, Answer, Class, ClusterStatus, Discovered, Intent, Invitation, PeerRequest};
use crate::log::peers::{ANSWER_WITHIN, frame, server};
use crate::os::net::TcpListener;
use crate::tls::{PeerTransport, ReadHalf, WriteHalf};

/// The number of connections that are served concurrently.
const CONNECTIONS_MAX: usize = 16;

/// Serves the other seeds' requests during bootstrap.
pub(super) struct SeedServer<'a> {
    pub me: Discovered,
    is_unnumbered: bool,
    /// This node has asked to join, now or before a restart.
    pub has_asked: AtomicBool,
    /// The last call by which a cluster took this node for its member.
    pub claim: Mutex<Option<Claim>>,
    pub prover: Option<Prover>,
    cluster_id: Option<[u8; 16]>,
    data_dir: &'a Path,
    disk: Arc<dyn Disk>,
    stored: Mutex<Option<Identity>>,
    invited: Notify,
}

impl<'a> SeedServer<'a> {
    pub fn new(seeker: &Seeker<'a>, has_asked: bool, prover: Option<Prover>) -> Self {
        let is_unnumbered = seeker.node_id == UNNUMBERED;
        Self {
            me: Discovered {
                node_id: if is_unnumbered { 0 } else { seeker.node_id },
                process: uuid::Uuid::new_v4().into_bytes(),
                node: seeker.me.clone(),
                seeds: seeker.seeds.clone(),
                standing: ClusterStatus::Empty,
            },
            is_unnumbered,
            has_asked: AtomicBool::new(has_asked),
            claim: Mutex::new(None),
            prover,
            cluster_id: seeker.cluster_id,
            data_dir: seeker.data_dir,
            disk: seeker.disk.clone(),
            stored: Mutex::new(None),
            invited: Notify::new(),
        }
    }

    /// Serves requests until an invitation is accepted and stored.
    pub async fn invited(&self, transport: &PeerTransport, listener: &TcpListener) -> Identity {
        let connections = stream::unfold((), |()| async {
            match listener.accept().await {
                Ok(accepted) => Some((Some(accepted), ())),
                Err(error) => {
                    tracing::warn!(%error, "a peer's connection cannot be accepted");
                    tokio::time::sleep(POLL_EVERY).await;
                    Some((None, ()))
                }
            }
        });
        let answering = connections.for_each_concurrent(CONNECTIONS_MAX, |accepted| async {
            let Some((stream, address)) = accepted else { return };
            let talking = async { self.talk(server::secure(stream, &address, transport).await?).await };
            // A silent connection must not block the others.
            match tokio::time::timeout(ANSWER_WITHIN, talking).await {
                Ok(Ok(())) | Err(_) => {}
                Ok(Err(error)) => tracing::debug!(%error, "a seed's connection ended"),
            }
        });
        tokio::select! {
            () = answering => unreachable!("there is always another connection"),
            () = self.invited.notified() => {}
        }
        self.stored.lock().take().expect("noted before it is told")
    }

    async fn talk(&self, (mut reader, mut writer): (frame::FrameReader<ReadHalf>, WriteHalf)) -> io::Result<()> {
        let (hello, caller) = server::hello(&mut reader).await?;
        if let Some(claim) = Claim::of(&hello) {
            *self.claim.lock() = Some(claim);
        }
        let accepted = match hello.class {
            Class::Control => Capabilities::WITHOUT_LOG.accept(&hello, caller),
            Class::Append | Class::Heartbeat | Class::Bulk | Class::Relay => {
                Err("this node has no cluster yet".to_owned())
            }
        };
        if let Err(why) = accepted {
            frame::write(&mut writer, message::REFUSED, 0, &[why.into()]).await?;
            return Ok(());
        }
        frame::write(&mut writer, message::WELCOME, 0, &[Capabilities::WITHOUT_LOG.encode()]).await?;
        while let Some(frame) = reader.next().await? {
            let intent =
                Intent { is_unnumbered: self.is_unnumbered, has_asked: self.has_asked.load(Ordering::Relaxed) };
            let (request, challenge) = message::decode::<PeerRequest>(frame.body).map_err(io::Error::other)?;
            let (answer, attached) = match request {
                PeerRequest::Discover => {
                    let proof = self.prover.as_ref().and_then(|prover| prover.prove(&self.me.node, &challenge));
                    (Answer::Discovered(self.me.clone()), Some(proof.unwrap_or_else(|| intent.encode())))
                }
                PeerRequest::Found(founding) => (self.found(founding), None),
                _ => (Answer::No("this node has no cluster yet".to_owned()), None),
            };
            frame::write(&mut writer, message::ANSWER, frame.id, &message::encode(&answer, attached)).await?;
            if self.stored.lock().is_some() {
                self.invited.notify_one();
                return Ok(());
            }
        }
        Ok(())
    }

    /// Handles an invitation. The identity is stored durably before the invitation is accepted.
    fn found(&self, founding: Invitation) -> Answer {
        let me = &self.me;
        // The founder may have met an earlier process of this node, which stored nothing. Adopt its directory id.
        let listed = founding.members.iter().find(|(id, listed)| {
            let same = Node { directory: listed.directory, ..me.node.clone() };
            (self.is_unnumbered || **id == me.node_id) && **listed == same
        });
        let Some((&node_id, &Node { directory, .. })) = listed else {
            return Answer::No(format!("node {} is not as the founder believes", me.node_id));
        };
        if self.cluster_id.is_some_and(|mine| mine != founding.cluster_id) {
            return Answer::No("this node was told to join another cluster".to_owned());
        }
        let (cluster_id, role) = (founding.cluster_id, Role::Invited);
        let identity = Identity { cluster_id, node_id, directory, role };
        match Identity::create(&self.disk, self.data_dir, identity) {
            Ok(identity) => {
                *self.stored.lock() = Some(identity);
                Answer::Founded
            }
            Err(error) => Answer::No(error.to_string()),
        }
    }
}
