//! How a joining node proves that it knows a superuser's password. It is a SCRAM exchange in attachments, which earlier
//! builds ignore:
//!
//! 1. The request `Join` carries the client's first message.
//! 2. The leader calls back with `Discover`, which carries the hash function and a fresh challenge.
//! 3. The response carries the proof.
//!
//! The proof signs the node's addresses and directory id, so it admits no other node, and is no login. The node answers
//! only a challenge with its own nonce, which it sends only to the members that its seeds name.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;

use super::membership::Membership;
use crate::config::security::Secret;
use crate::log::entry::Node;
use crate::log::peers::ANSWER_WITHIN;
use crate::log::peers::link::Link;
use crate::log::peers::message::{Class, PeerRequest};
use crate::sasl::scram::{self, Client, ClientFirst};
use crate::state::Machine;
use crate::state::security::rules::{self, Rules};
use crate::types::acl::{ScramHash, USER_PREFIX};
use crate::types::credential::Credential;
use crate::types::encoding;

/// How long a wrong proof waits for its refusal. The node asks again at once.
const REFUSE_AFTER: Duration = Duration::from_secs(1);

fn purpose(node: &Node) -> Vec<u8> {
    encoding::appended(b"join".to_vec(), node)
}

/// The joining node's side.
#[derive(Clone, Debug)]
pub(crate) struct Prover {
    user: String,
    password: Secret,
    nonce: Secret,
}

impl Prover {
    pub fn new(user: &str, password: &str) -> Self {
        Self { user: user.to_owned(), password: Secret(password.to_owned()), nonce: Secret(scram::nonce()) }
    }

    /// Returns the attachment of `Join`, which is the same for every hash function.
    pub(super) fn offer(&self) -> Bytes {
        Client::new(ScramHash::Sha256, &self.user, self.nonce.0.clone()).first().into()
    }

    /// Returns the proof, if `attached` is a challenge for this node's offer.
    pub(super) fn prove(&self, me: &Node, attached: &[u8]) -> Option<Bytes> {
        let (hash, challenge): (ScramHash, &str) = postcard::from_bytes(attached).ok()?;
        let client = Client::new(hash, &self.user, self.nonce.0.clone()).bound_to(&purpose(me));
        Some(client.answer(challenge.as_bytes(), self.password.0.as_bytes()).ok()?.0.into())
    }
}

/// Returns a superuser's credential, and a decoy for any other name. `own` has the superusers of this node's settings.
fn credential_of(user: &str, own: BTreeSet<String>, machine: &Machine) -> (ScramHash, Credential) {
    let in_effect = Rules { super_users: own, ..Rules::default() }.under(machine.configs());
    let stored = machine.security().users.get(user).filter(|_| in_effect.is_superuser(&format!("{USER_PREFIX}{user}")));
    stored.and_then(|it| it.credentials.clone().pop_first()).unwrap_or_else(|| {
        let seed = machine.configs().get(&rules::key(rules::SEED)).unwrap_or_default();
        (ScramHash::Sha256, scram::decoy(ScramHash::Sha256, seed, user))
    })
}

impl Membership {
    /// Challenges the node that has sent `offer`. Returns why it is not believed.
    pub(super) async fn check_proof(&self, node: &Node, offer: &[u8]) -> Result<(), String> {
        let first = ClientFirst::parse(offer).map_err(|_| "this node has no RP_BOOTSTRAP_USER")?;
        // The users are current once the leader's term has started.
        self.level_of_started_term().await.map_err(|error| error.to_string())?;
        let local = self.peers.cross_check().passed().await.ok_or("the leader is starting")?;
        let machine = Machine::without_keys(&local.replica.read());
        if !machine.security().has_had_users {
            return Err("it has no user yet".to_owned());
        }
        let own = self.peers.super_users.get().cloned().unwrap_or_default();
        let (hash, credential) = credential_of(&first.user, own, &machine);
        let challenge = first.bound_to(&purpose(node)).challenge(hash, credential, &scram::nonce());
        let attached = encoding::encoded(&(hash, &challenge.message));
        let asking = async {
            let mut link = Link::open(self.peers.clone(), None, &node.rpc, Class::Control).await?;
            link.ask(&PeerRequest::Discover, Some(attached.into()), ANSWER_WITHIN).await
        };
        let (_, proof) = asking
            .await
            .map_err(|error| format!("the leader cannot reach this node (--advertise-rpc-addr): {error}"))?;
        let user = &challenge.first.user;
        if challenge.verify(&proof).is_err() {
            let reason = "the joining node's RP_BOOTSTRAP_USER is no superuser, or has another password";
            crate::sasl::report_failure(hash.name(), user, &node.rpc, reason);
            tokio::time::sleep(REFUSE_AFTER).await;
            return Err(reason.to_owned());
        }
        tracing::debug!(user, address = node.rpc, "a joining node has proved a superuser's password");
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_join_proof_holds_only_for_its_challenge_and_its_node_and_is_no_login() {
        let (hash, prover) = (ScramHash::Sha512, Prover::new("ann", "secret"));
        let [me, other] = ["a:1", "b:1"].map(|rpc| Node { rpc: rpc.to_owned(), ..Node::default() });
        let credential = scram::new_credential(hash, b"secret");
        let first = || ClientFirst::parse(&prover.offer()).unwrap();
        let challenge = |node, nonce| first().bound_to(&purpose(node)).challenge(hash, credential.clone(), nonce);
        let attached = encoding::encoded(&(hash, challenge(&me, "1").message));
        let proof = prover.prove(&me, &attached).unwrap();
        let login = first().challenge(hash, credential.clone(), "1");
        let all = [challenge(&me, "1"), challenge(&me, "2"), challenge(&other, "1"), login];
        assert_eq!(all.map(|it| it.verify(&proof).is_ok()), [true, false, false, false]);
        assert_eq!(Prover::new("ann", "secret").prove(&me, &attached), None, "it has not made that offer");
    }
}
