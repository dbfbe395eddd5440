//! What a broker stores of a password (RFC 5802). It verifies a login, but does not suffice to log in.

use std::fmt;
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

/// The iteration counts that Kafka accepts.
pub const ITERATIONS: RangeInclusive<u32> = 4_096..=16_384;

/// A user's SCRAM credential for one hash function. Its `Debug` output omits the salt and the keys.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Credential {
    /// The salt.
    pub salt: Vec<u8>,
    /// The iterations of PBKDF2.
    pub iterations: u32,
    /// The hash of the client's key.
    pub stored_key: Vec<u8>,
    /// The key with which the broker proves that it knows the credential.
    pub server_key: Vec<u8>,
}

impl fmt::Debug for Credential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credential").field("iterations", &self.iterations).finish_non_exhaustive()
    }
}
