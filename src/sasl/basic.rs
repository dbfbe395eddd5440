//! The login by HTTP Basic (RFC 7617), for the admin port and the HTTP listeners.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use parking_lot::Mutex;
use zeroize::Zeroizing;

use super::counted::Counted;
use super::scram;
use crate::types::acl::ScramHash;
use crate::types::credential::Credential;

/// The name of the mechanism in logs and metrics.
pub(crate) const MECHANISM: &str = "HTTP Basic";
/// The `WWW-Authenticate` header of a refusal.
pub(crate) const CHALLENGE: &str = r#"Basic realm="Katomic", charset="UTF-8""#;
/// How long a failed login waits for its response, which slows down guessing.
pub(crate) const FAILURE_DELAY: Duration = Duration::from_millis(100);
/// How long a verified password needs no second check. That takes milliseconds, by design.
const REMEMBERED_FOR: Duration = Duration::from_secs(60);
/// The number of remembered passwords at which the outdated ones are dropped.
const REMEMBERED_MAX: usize = 10_000;

pub(crate) type Password = Zeroizing<Vec<u8>>;
type Credentials = BTreeMap<ScramHash, Credential>;

/// Parses an `Authorization` header into a user name and a password.
pub(crate) fn parse(header: &str) -> Option<(String, Password)> {
    let (scheme, encoded) = header.split_once(' ')?;
    let decoded = Zeroizing::new(BASE64.decode(encoded.trim()).ok().filter(|_| scheme.eq_ignore_ascii_case("basic"))?);
    let colon = decoded.iter().position(|byte| *byte == b':')?;
    Some((String::from_utf8(decoded[..colon].to_vec()).ok()?, Zeroizing::new(decoded[colon + 1..].to_vec())))
}

/// Checks the passwords of one port.
pub(crate) struct Passwords {
    /// By user: the keyed hash of a verified password, the credentials that it fitted, and when.
    verified: Mutex<BTreeMap<String, (blake3::Hash, Credentials, Instant)>>,
    hash_key: [u8; 32],
}

impl Passwords {
    /// Returns whether the password is one that counts: listed for the user, or fitting a stored credential.
    pub async fn accepts(
        &self,
        counted: &Counted<'_>,
        name: &str,
        password: Password,
        mut stored: Option<Credentials>,
    ) -> bool {
        if counted.listed(name).into_iter().any(|listed| super::is_listed_password(listed, &password)) {
            return true;
        }
        stored.iter_mut().for_each(|all| all.retain(|hash, _| counted.hashes.contains(hash)));
        let stored = stored.filter(|all| !all.is_empty());
        let hash = blake3::keyed_hash(&self.hash_key, &password);
        let fits = |(known, credentials, at): &(blake3::Hash, Credentials, Instant)| {
            *known == hash && Some(credentials) == stored.as_ref() && at.elapsed() < REMEMBERED_FOR
        };
        if self.verified.lock().get(name).is_some_and(fits) {
            return true;
        }
        let verify = move || scram::is_password(stored.as_ref(), &password).then_some(stored);
        let Some(credentials) = super::offload(verify).await.flatten().flatten() else { return false };
        let mut verified = self.verified.lock();
        if verified.len() >= REMEMBERED_MAX {
            verified.retain(|_, (.., at)| at.elapsed() < REMEMBERED_FOR);
        }
        verified.insert(name.to_owned(), (hash, credentials, Instant::now()));
        true
    }
}

impl Default for Passwords {
    fn default() -> Self {
        Self { verified: Mutex::default(), hash_key: blake3::hash(scram::nonce().as_bytes()).into() }
    }
}

impl std::fmt::Debug for Passwords {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Passwords").finish_non_exhaustive()
    }
}
