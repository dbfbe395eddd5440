//! SCRAM-SHA-256 and SCRAM-SHA-512 (RFC 5802), for both sides.
//!
//! As in Kafka, a login has no channel binding, and a password is used as its UTF-8 bytes, without SASLprep.

use std::collections::BTreeMap;
use std::num::NonZeroU32;

use aws_lc_rs::{constant_time, digest, hmac, pbkdf2};
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use zeroize::Zeroizing;

use super::OTHER_IDENTITY;
use crate::types::acl::ScramHash;
use crate::types::credential::{Credential, ITERATIONS};

const MALFORMED: &str = "the SCRAM message is malformed";
/// The reason for an unknown user and for a wrong password.
pub(crate) const WRONG_PASSWORD: &str = "the user is unknown, or the password is wrong";
/// The longest message. It bounds what a connection holds between the two steps.
const MESSAGE_BYTES_MAX: usize = 8 << 10;
const SALT_BYTES: usize = 24;

fn algorithms(hash: ScramHash) -> (hmac::Algorithm, pbkdf2::Algorithm) {
    match hash {
        ScramHash::Sha256 => (hmac::HMAC_SHA256, pbkdf2::PBKDF2_HMAC_SHA256),
        ScramHash::Sha512 => (hmac::HMAC_SHA512, pbkdf2::PBKDF2_HMAC_SHA512),
    }
}

/// Returns the length of the keys and of a salted password.
pub(crate) fn key_bytes(hash: ScramHash) -> usize {
    algorithms(hash).0.digest_algorithm().output_len()
}

fn sign(hash: ScramHash, key: &[u8], message: &[u8]) -> Vec<u8> {
    hmac::sign(&hmac::Key::new(algorithms(hash).0, key), message).as_ref().to_vec()
}

fn stored_key(hash: ScramHash, client_key: &[u8]) -> Vec<u8> {
    digest::digest(algorithms(hash).0.digest_algorithm(), client_key).as_ref().to_vec()
}

fn xor(one: &[u8], other: &[u8]) -> Zeroizing<Vec<u8>> {
    Zeroizing::new(one.iter().zip(other).map(|(one, other)| one ^ other).collect())
}

fn is_same(one: &[u8], other: &[u8]) -> bool {
    constant_time::verify_slices_are_equal(one, other).is_ok()
}

/// Returns a random salt.
pub(crate) fn salt() -> Vec<u8> {
    let mut bytes = vec![0; SALT_BYTES];
    // Every start needs a nonce, and the generator of aws-lc first measures CPU jitter for tens of milliseconds.
    getrandom::fill(&mut bytes).expect("the system has random numbers");
    bytes
}

/// Returns a random nonce.
pub(crate) fn nonce() -> String {
    salt().iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Derives the salted password, which takes milliseconds. Whoever has it can log in, so it is never stored.
pub(crate) fn salted_password(hash: ScramHash, password: &[u8], salt: &[u8], iterations: u32) -> Zeroizing<Vec<u8>> {
    let mut salted = Zeroizing::new(vec![0; key_bytes(hash)]);
    let iterations = NonZeroU32::new(iterations).unwrap_or(NonZeroU32::MIN);
    pbkdf2::derive(algorithms(hash).1, iterations, salt, password, &mut salted);
    salted
}

/// Returns what is stored of a salted password.
pub(crate) fn credential(hash: ScramHash, salted: &[u8], salt: &[u8], iterations: u32) -> Credential {
    let stored_key = stored_key(hash, &Zeroizing::new(sign(hash, salted, b"Client Key")));
    Credential { salt: salt.to_vec(), iterations, stored_key, server_key: sign(hash, salted, b"Server Key") }
}

/// Returns a credential for a password, with a new salt.
pub(crate) fn new_credential(hash: ScramHash, password: &[u8]) -> Credential {
    let (salt, iterations) = (salt(), *ITERATIONS.start());
    credential(hash, &salted_password(hash, password, &salt, iterations), &salt, iterations)
}

/// Returns a credential that matches no password. An unknown user gets it, and so goes through the same steps as a
/// known one. Its salt is the same at every attempt and on every node that has the same `seed`.
pub(crate) fn decoy(hash: ScramHash, seed: &str, user: &str) -> Credential {
    let salt = sign(hash, seed.as_bytes(), user.as_bytes())[..SALT_BYTES].to_vec();
    Credential { salt, iterations: *ITERATIONS.start(), stored_key: Vec::new(), server_key: Vec::new() }
}

/// Returns whether a password matches one of a user's credentials. An unknown user takes as long as a known one.
pub(crate) fn is_password(credentials: Option<&BTreeMap<ScramHash, Credential>>, password: &[u8]) -> bool {
    let unknown = [(ScramHash::Sha256, decoy(ScramHash::Sha256, "", ""))].into();
    credentials.unwrap_or(&unknown).iter().any(|(hash, stored)| {
        let salted = salted_password(*hash, password, &stored.salt, stored.iterations);
        is_same(&credential(*hash, &salted, &stored.salt, stored.iterations).stored_key, &stored.stored_key)
    })
}

fn text(message: &[u8]) -> Result<&str, &'static str> {
    std::str::from_utf8(message).ok().filter(|text| text.len() <= MESSAGE_BYTES_MAX).ok_or(MALFORMED)
}

/// Takes the next attribute, which must have this name.
fn attribute<'a>(parts: &mut impl Iterator<Item = &'a str>, name: &str) -> Result<&'a str, &'static str> {
    parts.next().and_then(|part| part.strip_prefix(name)).filter(|value| !value.is_empty()).ok_or(MALFORMED)
}

/// Decodes a name in which `,` and `=` are escaped.
pub(super) fn unescape(name: &str) -> Result<String, &'static str> {
    let is_valid = name.split('=').skip(1).all(|rest| rest.starts_with("2C") || rest.starts_with("3D"));
    is_valid.then(|| name.replace("=2C", ",").replace("=3D", "=")).ok_or(MALFORMED)
}

/// Returns what a proof for another purpose than a login signs in place of its header. No login has such a header.
fn bound_header(purpose: &[u8]) -> String {
    format!("p=katomic,,{}", BASE64.encode(purpose))
}

/// The client's first message.
pub(crate) struct ClientFirst {
    pub user: String,
    header: String,
    bare: String,
    nonce: String,
}

/// The server's state after its first message.
pub(crate) struct Challenge {
    pub first: ClientFirst,
    /// The server's first message.
    pub message: String,
    pub credential: Credential,
    hash: ScramHash,
    nonce: String,
}

impl ClientFirst {
    pub fn parse(message: &[u8]) -> Result<Self, &'static str> {
        let message = text(message)?;
        let mut parts = message.splitn(3, ',');
        let (Some("n" | "y"), Some(acts_as), Some(bare)) = (parts.next(), parts.next(), parts.next()) else {
            return Err(MALFORMED);
        };
        let mut parts = bare.split(',');
        let (name, nonce) = (attribute(&mut parts, "n=")?, attribute(&mut parts, "r=")?);
        if !acts_as.is_empty() && acts_as.strip_prefix("a=") != Some(name) {
            return Err(OTHER_IDENTITY);
        }
        if parts.any(|extension| extension.eq_ignore_ascii_case("tokenauth=true")) {
            return Err("delegation tokens are not supported");
        }
        let header = message[..message.len() - bare.len()].to_owned();
        Ok(Self { user: unescape(name)?, header, bare: bare.to_owned(), nonce: nonce.to_owned() })
    }

    /// Accepts only a proof that is made for this purpose.
    pub fn bound_to(self, purpose: &[u8]) -> Self {
        Self { header: bound_header(purpose), ..self }
    }

    pub fn challenge(self, hash: ScramHash, credential: Credential, server_nonce: &str) -> Challenge {
        let nonce = format!("{}{server_nonce}", self.nonce);
        let message = format!("r={nonce},s={},i={}", BASE64.encode(&credential.salt), credential.iterations);
        Challenge { first: self, message, credential, hash, nonce }
    }
}

impl Challenge {
    /// Verifies the client's final message, and returns the server's.
    pub fn verify(&self, message: &[u8]) -> Result<String, &'static str> {
        let (without_proof, proof) = text(message)?.rsplit_once(",p=").ok_or(MALFORMED)?;
        let mut parts = without_proof.split(',');
        let (binding, nonce) = (attribute(&mut parts, "c=")?, attribute(&mut parts, "r=")?);
        if binding != BASE64.encode(&self.first.header) {
            return Err(MALFORMED);
        }
        // librdkafka before 2.6.1 repeats its own nonce in front. No other deviation is safe (CVE-2024-56128).
        if nonce != self.nonce && nonce.strip_prefix(&self.first.nonce) != Some(&self.nonce) {
            return Err("the nonce is not that of this exchange");
        }
        let proof = BASE64.decode(proof).ok().filter(|proof| proof.len() == key_bytes(self.hash)).ok_or(MALFORMED)?;
        let signed = format!("{},{},{without_proof}", self.first.bare, self.message);
        let client_key = xor(&proof, &sign(self.hash, &self.credential.stored_key, signed.as_bytes()));
        if !is_same(&stored_key(self.hash, &client_key), &self.credential.stored_key) {
            return Err(WRONG_PASSWORD);
        }
        Ok(format!("v={}", BASE64.encode(sign(self.hash, &self.credential.server_key, signed.as_bytes()))))
    }
}

/// The client's side of an exchange.
pub(crate) struct Client {
    hash: ScramHash,
    header: String,
    bare: String,
    nonce: String,
}

impl Client {
    pub fn new(hash: ScramHash, user: &str, nonce: String) -> Self {
        let bare = format!("n={},r={nonce}", user.replace('=', "=3D").replace(',', "=2C"));
        Self { hash, header: "n,,".to_owned(), bare, nonce }
    }

    /// Makes the proof valid only for this purpose, and not for a login.
    pub fn bound_to(self, purpose: &[u8]) -> Self {
        Self { header: bound_header(purpose), ..self }
    }

    pub fn first(&self) -> String {
        format!("n,,{}", self.bare)
    }

    /// Returns the final message, and the response by which the server proves that it has the credential.
    pub fn answer(&self, challenge: &[u8], password: &[u8]) -> Result<(String, String), &'static str> {
        let nonce = attribute(&mut text(challenge)?.split(','), "r=")?;
        let is_fresh = nonce.strip_prefix(&self.nonce).is_some_and(|own| !own.is_empty());
        if is_fresh { self.answer_with(challenge, password, nonce) } else { Err(MALFORMED) }
    }

    pub(super) fn answer_with(
        &self,
        challenge: &[u8],
        password: &[u8],
        nonce: &str,
    ) -> Result<(String, String), &'static str> {
        let challenge = text(challenge)?;
        let mut parts = challenge.split(',').skip(1);
        let salt = BASE64.decode(attribute(&mut parts, "s=")?).map_err(|_| MALFORMED)?;
        let iterations = attribute(&mut parts, "i=")?.parse().ok().filter(|count| ITERATIONS.contains(count));
        let salted = salted_password(self.hash, password, &salt, iterations.ok_or(MALFORMED)?);
        let without_proof = format!("c={},r={nonce}", BASE64.encode(&self.header));
        let keys = credential(self.hash, &salted, &salt, 0);
        let signed = format!("{},{challenge},{without_proof}", self.bare);
        let [client, server] = [keys.stored_key, keys.server_key].map(|key| sign(self.hash, &key, signed.as_bytes()));
        let proof = xor(&sign(self.hash, &salted, b"Client Key"), &client);
        Ok((format!("{without_proof},p={}", BASE64.encode(proof)), format!("v={}", BASE64.encode(server))))
    }
}
