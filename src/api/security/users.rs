//! DescribeUserScramCredentials (key 50) and AlterUserScramCredentials (key 51), version 0 (KIP-554).
//!
//! A client sends the salted password, which would suffice to log in. Only the keys derived from it are proposed.

use std::collections::BTreeMap;

use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages::alter_user_scram_credentials_request::ScramCredentialUpsertion;
use kafka_protocol::messages::alter_user_scram_credentials_response::AlterUserScramCredentialsResult;
use kafka_protocol::messages::describe_user_scram_credentials_response::{
    CredentialInfo, DescribeUserScramCredentialsResult,
};
use kafka_protocol::messages::{self as m, ApiKey};

use super::{outcome, wire};
use crate::api::resources::faults::{Fault, fault};
use crate::api::{Call, Malformed, Reply, encode};
use crate::sasl::scram;
use crate::state::security::{ITEMS_MAX, NAME_BYTES_MAX, Security, SecurityChange};
use crate::types::acl::ScramHash;
use crate::types::credential::{Credential, ITERATIONS};

const SALT_BYTES_MAX: usize = 256;

pub fn describe(call: Call<'_>) -> Result<Reply, Malformed> {
    const API: ApiKey = ApiKey::DescribeUserScramCredentials;
    let request: m::DescribeUserScramCredentialsRequest = call.decode("DescribeUserScramCredentials")?;
    let security = call.security();
    let mut times: BTreeMap<&str, usize> = BTreeMap::new();
    request.users.iter().flatten().for_each(|user| *times.entry(&user.name).or_default() += 1);
    if times.is_empty() {
        times.extend(security.users.keys().map(|name| (name.as_str(), 1)));
    }
    let info = |(hash, credential): (&ScramHash, &Credential)| {
        CredentialInfo::default().with_mechanism(hash.code()).with_iterations(credential.iterations.cast_signed())
    };
    let result = |(name, times): (&str, usize)| {
        let user = match security.users.get(name) {
            _ if times > 1 => Err(fault(API, E::DuplicateResource, "The request names the user twice.")),
            found => found.ok_or_else(|| fault(API, E::ResourceNotFound, "There is no such user.")),
        };
        let (code, message) = outcome(user.as_ref().err(), None);
        DescribeUserScramCredentialsResult::default()
            .with_user(wire(name))
            .with_error_code(code)
            .with_error_message(message)
            .with_credential_infos(user.iter().flat_map(|user| &user.credentials).map(info).collect())
    };
    let response = m::DescribeUserScramCredentialsResponse::default().with_error_message(None);
    Ok(Reply::now(&response.with_results(times.into_iter().map(result).collect()), call.version))
}

type Change = (ScramHash, Option<Credential>);
type Invalid = (E, &'static str);

fn hash_of(name: &str, mechanism: i8) -> Result<ScramHash, Invalid> {
    if name.is_empty() || name.len() > NAME_BYTES_MAX {
        return Err((E::UnacceptableCredential, "The user name must have 1 to 1,024 bytes."));
    }
    ScramHash::from_code(mechanism).ok_or((E::UnsupportedSaslMechanism, "Unknown SCRAM mechanism."))
}

fn deletion(security: &Security, name: &str, mechanism: i8) -> Result<Change, Invalid> {
    let hash = hash_of(name, mechanism)?;
    let exists = security.users.get(name).is_some_and(|user| user.credentials.contains_key(&hash));
    if exists { Ok((hash, None)) } else { Err((E::ResourceNotFound, "The user has no such credential.")) }
}

fn upsertion(given: &ScramCredentialUpsertion) -> Result<Change, Invalid> {
    let hash = hash_of(&given.name, given.mechanism)?;
    let iterations = u32::try_from(given.iterations).ok().filter(|count| ITERATIONS.contains(count));
    let iterations = iterations.ok_or((E::UnacceptableCredential, "The iterations must be 4,096 to 16,384."))?;
    if given.salted_password.len() != scram::key_bytes(hash) || !(1..=SALT_BYTES_MAX).contains(&given.salt.len()) {
        return Err((E::UnacceptableCredential, "The salt or the salted password has a wrong length."));
    }
    Ok((hash, Some(scram::credential(hash, &given.salted_password, &given.salt, iterations))))
}

/// Changes credentials. All changes of one user succeed or fail together.
pub fn alter(call: Call<'_>) -> Result<Reply, Malformed> {
    const API: ApiKey = ApiKey::AlterUserScramCredentials;
    let request: m::AlterUserScramCredentialsRequest = call.decode("AlterUserScramCredentials")?;
    let (version, security) = (call.version, call.security());
    let deletions = request.deletions.iter().map(|of| (&of.name, deletion(&security, &of.name, of.mechanism)));
    let mut users: BTreeMap<String, Result<Vec<Change>, Invalid>> = BTreeMap::new();
    let mut count = security.users.len();
    for (name, change) in deletions.chain(request.upsertions.iter().map(|of| (&of.name, upsertion(of)))) {
        let is_new = !users.contains_key(name.as_str()) && !security.users.contains_key(name.as_str());
        count += usize::from(is_new && change.is_ok());
        let user = users.entry(name.to_string()).or_insert(Ok(Vec::new()));
        let Ok(changes) = user else { continue };
        match change {
            Ok(_) if is_new && count > ITEMS_MAX => *user = Err((E::PolicyViolation, "There are too many users.")),
            Ok((hash, _)) if changes.iter().any(|(earlier, _)| *earlier == hash) => {
                *user = Err((E::DuplicateResource, "The request changes this credential twice."));
            }
            Ok(change) => changes.push(change),
            Err(invalid) => *user = Err(invalid),
        }
    }
    let own = |changes: &Result<_, Invalid>| changes.as_ref().err().map(|(error, text)| fault(API, *error, *text));
    // Only the leader knows which users exist.
    let leads = call.leadership_refusal().is_none();
    let faults: Vec<(String, Option<Fault>)> =
        users.iter().map(|(name, changes)| (name.clone(), own(changes).filter(|_| leads))).collect();
    let valid: Vec<_> = users.into_iter().filter_map(|(name, changes)| Some((name, changes.ok()?))).collect();
    Ok(call.change_security(API, (!valid.is_empty()).then_some(SecurityChange::Users(valid)), move |shared| {
        let result = |(name, own): &(String, Option<Fault>)| {
            let (code, message) = outcome(own.as_ref(), shared.as_ref());
            AlterUserScramCredentialsResult::default()
                .with_user(wire(name))
                .with_error_code(code)
                .with_error_message(message)
        };
        let results = faults.iter().map(result).collect();
        encode(&m::AlterUserScramCredentialsResponse::default().with_results(results), version)
    }))
}
