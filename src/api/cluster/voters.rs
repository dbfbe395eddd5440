//! AddRaftVoter (key 80, version 0) and RemoveRaftVoter (key 81, version 0): membership changes, which
//! `kafka-metadata-quorum` uses.
//!
//! - Any node accepts these requests, as Kafka's clients expect. AddRaftVoter returns once the node has joined as a
//!   learner. It becomes a voter when it has caught up.
//! - The request's listener is the new node's peer address. If there are several, the one named CONTROLLER is used.
//! - Directory ids (KIP-853) distinguish two disks with the same node id. AddRaftVoter ignores the id in the request
//!   and records the node's own. RemoveRaftVoter accepts only the zero id that DescribeQuorum shows.
//! - AddRaftVoter v1, which may return before the change is committed, is not served.

use std::time::Duration;

use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages::add_raft_voter_request::Listener;
use kafka_protocol::messages::{
    AddRaftVoterRequest, AddRaftVoterResponse, ApiKey, RemoveRaftVoterRequest, RemoveRaftVoterResponse,
};
use kafka_protocol::protocol::StrBytes;

use super::quorum::LISTENER;
use crate::api::errors::told;
use crate::api::{Api, Call, Malformed, Reply, encode};
use crate::log::cluster::membership::MembershipError;

type Fault = (E, String);

/// Answers AddRaftVoter.
///
/// # Errors
/// If the request cannot be decoded.
pub fn add(call: Call<'_>) -> Result<Reply, Malformed> {
    let request: AddRaftVoterRequest = call.decode("AddRaftVoter")?;
    let (api, version) = (call.api.clone(), call.version);
    Ok(Reply::later(async move {
        let within = Duration::from_millis(request.timeout_ms.max(0).unsigned_abs().into());
        let added = tokio::time::timeout(within, add_voter(&api, &request)).await;
        let (code, message) = answer(added.unwrap_or_else(|_| Err(late())), ApiKey::AddRaftVoter);
        Ok(encode(&AddRaftVoterResponse::default().with_error_code(code).with_error_message(message), version))
    }))
}

async fn add_voter(api: &Api, request: &AddRaftVoterRequest) -> Result<(), Fault> {
    check_cluster(api, request.cluster_id.as_deref())?;
    let voter = voter(request.voter_id)?;
    let status = api.cluster.status();
    if status.members.iter().any(|member| member.node_id == voter && member.voter) {
        return Err((E::DuplicateVoter, format!("The voter id for {voter} is already part of the set of voters.")));
    }
    let address = address(&request.listeners)?;
    api.log.add_node(Some(voter), &address).await.map(drop).map_err(fault)
}

/// Answers RemoveRaftVoter.
///
/// # Errors
/// If the request cannot be decoded.
pub fn remove(call: Call<'_>) -> Result<Reply, Malformed> {
    let request: RemoveRaftVoterRequest = call.decode("RemoveRaftVoter")?;
    let (api, version) = (call.api.clone(), call.version);
    Ok(Reply::later(async move {
        let (code, message) = answer(remove_voter(&api, &request).await, ApiKey::RemoveRaftVoter);
        Ok(encode(&RemoveRaftVoterResponse::default().with_error_code(code).with_error_message(message), version))
    }))
}

async fn remove_voter(api: &Api, request: &RemoveRaftVoterRequest) -> Result<(), Fault> {
    check_cluster(api, request.cluster_id.as_deref())?;
    let voter = voter(request.voter_id)?;
    // A learner that is still catching up can be removed too.
    let known = api.cluster.status().members.iter().any(|member| member.node_id == voter);
    if !known || !request.voter_directory_id.is_nil() {
        return Err((E::VoterNotFound, format!("Cannot remove voter {voter}: it is not in the set of voters.")));
    }
    api.log.remove_node(voter).await.map(drop).map_err(fault)
}

fn check_cluster(api: &Api, requested: Option<&str>) -> Result<(), Fault> {
    match requested {
        Some(requested) if requested != api.settings.cluster_id => {
            Err((E::InconsistentClusterId, format!("This is cluster {}, not {requested}.", api.settings.cluster_id)))
        }
        _ => Ok(()),
    }
}

fn voter(id: i32) -> Result<u64, Fault> {
    u64::try_from(id).map_err(|_| (E::InvalidRequest, format!("A voter cannot have the id {id}.")))
}

/// Returns the new node's peer address.
fn address(listeners: &[Listener]) -> Result<String, Fault> {
    let named = listeners.iter().find(|listener| listener.name.as_str() == LISTENER);
    let chosen = named.or(match listeners {
        [only] => Some(only),
        _ => None,
    });
    let listener =
        chosen.ok_or_else(|| (E::InvalidRequest, format!("Which listener is for peers? None is named {LISTENER}.")))?;
    let host = listener.host.as_str();
    // An IPv6 address contains colons, so it needs brackets.
    let bare_v6 = host.contains(':') && !host.starts_with('[');
    Ok(if bare_v6 { format!("[{host}]:{}", listener.port) } else { format!("{host}:{}", listener.port) })
}

fn late() -> Fault {
    (E::RequestTimedOut, "The change is not committed yet; it may still be.".to_owned())
}

/// Maps a membership error to the code that Kafka's `AddVoterHandler` and `RemoveVoterHandler` use.
fn fault(error: MembershipError) -> Fault {
    let code = match error {
        MembershipError::NoLeader => E::NotLeaderOrFollower,
        MembershipError::Busy | MembershipError::Unknown(_) => E::RequestTimedOut,
        MembershipError::LastVoter(_)
        | MembershipError::NoMajority { .. }
        | MembershipError::NotAddable { .. }
        | MembershipError::NotMoved { .. }
        | MembershipError::InMaintenance(_)
        | MembershipError::NotInSync(_) => E::InvalidRequest,
        MembershipError::Taken { .. } => E::DuplicateVoter,
        MembershipError::NotAVoter(_) | MembershipError::NotAMember(_) => E::VoterNotFound,
    };
    (code, error.to_string())
}

fn answer(outcome: Result<(), Fault>, api: ApiKey) -> (i16, Option<StrBytes>) {
    match outcome {
        Ok(()) => (0, None),
        Err((error, message)) => (told(error, api), Some(StrBytes::from_string(message))),
    }
}

#[cfg(test)]
mod tests {
    use kafka_protocol::protocol::Decodable;
    use uuid::Uuid;

    use super::*;
    use crate::api::cluster::metadata::sample;
    use crate::api::tests::standing::{ask, node};

    fn listener(name: &'static str, host: &'static str) -> Listener {
        let text = StrBytes::from_static_str;
        Listener::default().with_name(text(name)).with_host(text(host)).with_port(33_145)
    }

    #[test]
    fn add_raft_voter_uses_the_only_listener_or_the_controller_listener() {
        assert_eq!(address(&[listener("ANY", "h")]).unwrap(), "h:33145");
        assert_eq!(address(&[listener("ANY", "a"), listener(LISTENER, "b")]).unwrap(), "b:33145");
        assert_eq!(address(&[listener("X", "::1")]).unwrap(), "[::1]:33145");
        assert_eq!(address(&[listener("X", "[::1]")]).unwrap(), "[::1]:33145");
        assert_eq!(address(&[listener("X", "a"), listener("Y", "b")]).unwrap_err().0, E::InvalidRequest);
        assert_eq!(address(&[]).unwrap_err().0, E::InvalidRequest);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn invalid_voter_changes_get_kafkas_error_codes() {
        let api = node(sample::settings()).await;
        let me = i32::try_from(api.log.status().node_id).unwrap();
        let other = || Some(StrBytes::from_static_str("another"));
        let add = |id| {
            let request =
                AddRaftVoterRequest::default().with_cluster_id(None).with_voter_id(id).with_timeout_ms(10_000);
            request.with_listeners(vec![listener(LISTENER, "127.0.0.1").with_port(1)])
        };
        let added = async |request| {
            let answer: AddRaftVoterResponse = ask(&api, ApiKey::AddRaftVoter, &request, 0).await;
            answer.error_code
        };
        assert_eq!(added(add(me).with_cluster_id(other())).await, E::InconsistentClusterId.code());
        assert_eq!(added(add(me)).await, E::DuplicateVoter.code());
        assert_eq!(added(add(-3)).await, E::InvalidRequest.code());
        assert_eq!(added(add(9).with_listeners(Vec::new())).await, E::InvalidRequest.code());
        assert_eq!(added(add(9)).await, E::InvalidRequest.code(), "nobody is there");
        let remove = |id| RemoveRaftVoterRequest::default().with_cluster_id(None).with_voter_id(id);
        let removed = async |request| {
            let answer: RemoveRaftVoterResponse = ask(&api, ApiKey::RemoveRaftVoter, &request, 0).await;
            answer.error_code
        };
        assert_eq!(removed(remove(me).with_cluster_id(other())).await, E::InconsistentClusterId.code());
        assert_eq!(removed(remove(77)).await, E::VoterNotFound.code());
        assert_eq!(
            removed(remove(me).with_voter_directory_id(Uuid::from_bytes([1; 16]))).await,
            E::VoterNotFound.code()
        );
        assert_eq!(removed(remove(me)).await, E::InvalidRequest.code(), "nobody would be left");
    }

    #[test]
    fn an_add_raft_voter_error_response_round_trips() {
        let (code, message) = answer(Err(fault(MembershipError::Busy)), ApiKey::AddRaftVoter);
        let response = AddRaftVoterResponse::default().with_error_code(code).with_error_message(message);
        let mut bytes = crate::api::whole(&encode(&response, 0));
        let read = AddRaftVoterResponse::decode(&mut bytes, 0).unwrap();
        assert_eq!((read.error_code, read.error_message.is_some()), (7, true));
    }
}
