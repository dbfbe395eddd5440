//! OAUTHBEARER (RFC 7628) with signed JSON Web Tokens. A token needs a valid signature, `exp`, `iss` and `aud`.
//!
//! The issuer's keys are fetched by the first login that needs them, so a node starts while the issuer is down. They
//! are fetched again when they are old, or when a token names an unknown key. If that fails, the old keys stay.

use std::sync::Arc;
use std::time::{Duration, Instant};

use aws_lc_rs::signature::{ECDSA_P521_SHA512_FIXED, UnparsedPublicKey};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::{DecodingKey, EncodingKey, Header, Validation};
use parking_lot::Mutex;
use serde_json::Value;
use zeroize::Zeroizing;

use super::{OTHER_IDENTITY, scram};
use crate::config::blanks;
use crate::config::security::{Dialect, KeySource, OAuthSettings};
use crate::tls::client::ClientFiles;

/// The shortest time between two fetches, because anyone can send a token that names an unknown key.
const FETCH_EVERY_MIN: Duration = Duration::from_secs(5);
const FETCH_WITHIN: Duration = Duration::from_secs(3);
const REDIRECTS_MAX: u32 = 5;
const DOCUMENT_BYTES_MAX: u64 = 1 << 20;
const TOKEN_BYTES_MAX: usize = 64 << 10;
const KEYS_TRIED_MAX: usize = 8;
const MALFORMED: &str = "the OAUTHBEARER message is malformed";

/// Why a token is not accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TokenError {
    Invalid(&'static str),
    /// The issuer's keys could not be fetched yet, so the token may be valid.
    NoKeys,
}

/// An accepted token.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Accepted {
    pub user: String,
    /// How much longer it is valid, including the tolerated clock skew.
    pub lifetime: Duration,
}

/// The issuer's name and public keys.
struct Keys {
    issuer: Option<String>,
    keys: Vec<(Option<String>, Key)>,
}

enum Key {
    Usual(DecodingKey),
    /// A point for ES512, which `jsonwebtoken` lacks.
    P521(Vec<u8>),
}

impl Key {
    /// Reads a public key as leniently as Kafka does: issuers use either Base64 alphabet, with or without padding,
    /// and write numbers with a sign byte or without their leading zeros.
    fn of(key: &Value) -> Option<Self> {
        let bytes = |name: &str| {
            let text = key[name].as_str()?.replace(['=', ' ', '\r', '\n'], "");
            BASE64.decode(text.replace('+', "-").replace('/', "_")).ok()
        };
        let number = |name: &str| Some(bytes(name)?.into_iter().skip_while(|byte| *byte == 0).collect::<Vec<u8>>());
        let point = |width: usize| {
            let padded = |number: Vec<u8>| Some([vec![0; width.checked_sub(number.len())?], number].concat());
            Some([vec![4], padded(number("x")?)?, padded(number("y")?)?].concat())
        };
        Some(match (key["kty"].as_str(), key["crv"].as_str()) {
            (Some("RSA"), _) => Self::Usual(DecodingKey::from_rsa_raw_components(&number("n")?, &number("e")?)),
            (_, Some("P-256")) => Self::Usual(DecodingKey::from_ec_der(&point(32)?)),
            (_, Some("P-384")) => Self::Usual(DecodingKey::from_ec_der(&point(48)?)),
            (_, Some("P-521")) => Self::P521(point(66)?),
            (_, Some("Ed25519")) => Self::Usual(DecodingKey::from_ed_der(&bytes("x").filter(|it| it.len() == 32)?)),
            // A shared secret in a published set would let everyone sign.
            _ => return None,
        })
    }

    /// Returns a token's claims, or `None` if this key is not for its algorithm.
    fn decode(
        &self,
        token: &str,
        algorithm: &Value,
        mut rules: Validation,
    ) -> Option<jsonwebtoken::errors::Result<Value>> {
        let decoded = match self {
            Self::Usual(key) => {
                let header = jsonwebtoken::decode_header(token).ok().filter(|it| key.family() == it.alg.family())?;
                rules.algorithms = vec![header.alg];
                jsonwebtoken::decode(token, key, &rules)
            }
            Self::P521(point) => {
                let (signed, signature) = token.rsplit_once('.').filter(|_| algorithm == "ES512")?;
                let key = UnparsedPublicKey::new(&ECDSA_P521_SHA512_FIXED, point);
                if key.verify(signed.as_bytes(), &BASE64.decode(signature).ok()?).is_err() {
                    return Some(Err(ErrorKind::InvalidSignature.into()));
                }
                // The library checks claims only behind a signature that it knows, so they are signed again for it.
                let again =
                    jsonwebtoken::encode(&Header::default(), &part(token, 1)?, &EncodingKey::from_secret(point).ok()?);
                jsonwebtoken::decode(again.ok()?, &DecodingKey::from_secret(point).ok()?, &rules)
            }
        };
        Some(decoded.map(|token| token.claims))
    }
}

/// Returns the header or the claims of a token, unverified.
fn part(token: &str, at: usize) -> Option<Value> {
    serde_json::from_slice(&BASE64.decode(token.split('.').nth(at)?).ok()?).ok()
}

/// Validates the tokens of one issuer.
pub(crate) struct Validator {
    settings: OAuthSettings,
    keys: Mutex<Option<(Instant, Arc<Keys>)>>,
    /// When the last fetch ended. It is locked during a fetch.
    fetched: Arc<tokio::sync::Mutex<Option<Instant>>>,
}

impl Validator {
    /// Creates the validator, and checks the files that it names.
    pub fn new(settings: OAuthSettings) -> Result<Self, String> {
        let keys = match &settings.keys {
            KeySource::File(_) => Some((Instant::now(), Arc::new(fetch(&settings)?))),
            KeySource::Url(_) | KeySource::Discovery(_) => agent(&settings).map(|_| None)?,
        };
        Ok(Self { settings, keys: Mutex::new(keys), fetched: Arc::default() })
    }

    /// Validates the client's message.
    pub async fn validate(self: &Arc<Self>, message: &[u8]) -> Result<Accepted, TokenError> {
        use TokenError::Invalid;
        let (acts_as, token) = parse(message).ok_or(Invalid(MALFORMED))?;
        let header = part(&token, 0).ok_or(Invalid("the token is no signed JWT"))?;
        let id = header["kid"].as_str().map(str::to_owned);
        let keys = self.keys_for(id.as_ref()).await.ok_or(TokenError::NoKeys)?;
        let (iss, validate_aud) = (keys.issuer.clone().map(|it| [it].into()), !self.settings.audiences.is_empty());
        let mut validation = Validation { iss, validate_aud, ..Validation::default() };
        validation.set_audience(&self.settings.audiences);
        let required = [Some("exp"), keys.issuer.as_ref().map(|_| "iss"), validation.validate_aud.then_some("aud")];
        validation.set_required_spec_claims(&required.into_iter().flatten().collect::<Vec<_>>());
        (validation.leeway, validation.validate_nbf) = (self.settings.clock_skew_seconds, true);
        let named = keys.keys.iter().filter(|(known, _)| *known == id || id.is_none());
        // During a rotation, several keys may have the same id, or none.
        let tried = named.filter_map(|(_, key)| key.decode(&token, &header["alg"], validation.clone()));
        let claims = tried.take(KEYS_TRIED_MAX).min_by_key(|result| {
            result.as_ref().err().map(|error| matches!(error.kind(), ErrorKind::InvalidSignature))
        });
        let claims = claims.ok_or(Invalid("the issuer has no such key"))?.map_err(|it| Invalid(reason(it.kind())))?;
        let claim = &self.settings.claim;
        let user = claims.get(claim).unwrap_or_else(|| claim.split('.').fold(&claims, |value, part| &value[part]));
        let user = user.as_str().filter(|user| !user.trim().is_empty()).ok_or(Invalid("the token names no user"))?;
        let user =
            self.settings.mapping.user(user, Dialect::Redpanda).ok_or(Invalid("no rule maps the token's user"))?;
        if acts_as.is_some_and(|acts_as| acts_as != user) {
            return Err(Invalid(OTHER_IDENTITY));
        }
        let end = (claims["exp"].as_f64().unwrap_or(0.0) as u64).saturating_add(validation.leeway);
        let lifetime = Duration::from_secs(end.saturating_sub(jsonwebtoken::get_current_timestamp()).max(1));
        Ok(Accepted { user, lifetime })
    }

    /// Returns the keys, after fetching them if they are old or lack this one.
    async fn keys_for(self: &Arc<Self>, id: Option<&String>) -> Option<Arc<Keys>> {
        let current = || self.keys.lock().clone();
        let has_key = |keys: &Keys| id.is_none() || keys.keys.iter().any(|(known, _)| known.as_ref() == id);
        if !current().is_some_and(|(at, keys)| at.elapsed() < self.settings.refresh && has_key(&keys)) {
            let (mut fetched, this) = (self.fetched.clone().lock_owned().await, self.clone());
            if fetched.is_none_or(|at| at.elapsed() >= FETCH_EVERY_MIN.min(self.settings.refresh)) {
                let refresh = move || {
                    match fetch(&this.settings) {
                        Ok(keys) => *this.keys.lock() = Some((Instant::now(), Arc::new(keys))),
                        Err(error) => tracing::warn!(error, "cannot fetch the token issuer's keys"),
                    }
                    *fetched = Some(Instant::now());
                };
                tokio::task::spawn_blocking(refresh).await.ok()?;
            }
        }
        current().map(|(_, keys)| keys)
    }
}

/// Returns the authorization id and the token of a client's message. Extensions (KIP-342) are ignored.
fn parse(message: &[u8]) -> Option<(Option<String>, Zeroizing<String>)> {
    let mut parts = std::str::from_utf8(message).ok()?.strip_suffix("\u{1}\u{1}")?.split('\u{1}');
    let acts_as = match parts.next()?.strip_prefix("n,")?.strip_suffix(',')? {
        "" => None,
        named => Some(scram::unescape(named.strip_prefix("a=")?).ok()?),
    };
    let (scheme, token) = parts.find_map(|pair| pair.strip_prefix("auth="))?.split_once(' ')?;
    let is_valid = scheme.eq_ignore_ascii_case("bearer") && token.len() <= TOKEN_BYTES_MAX;
    is_valid.then(|| (acts_as, Zeroizing::new(token.trim().to_owned())))
}

/// Returns a reason without the library's text, which can quote the token.
fn reason(error: &ErrorKind) -> &'static str {
    match error {
        ErrorKind::ExpiredSignature => "the token has expired",
        ErrorKind::ImmatureSignature => "the token is not valid yet",
        ErrorKind::InvalidIssuer => "the token is of another issuer",
        ErrorKind::InvalidAudience => "the token is for another audience",
        ErrorKind::MissingRequiredClaim(_) => "the token lacks exp, iss or aud",
        ErrorKind::InvalidSignature => "the token's signature is wrong",
        _ => "the token is malformed",
    }
}

fn agent(settings: &OAuthSettings) -> Result<ureq::Agent, String> {
    let tls = ClientFiles { truststore: settings.truststore.as_deref(), identity: None }.for_http()?;
    Ok(ureq::Agent::config_builder()
        .tls_config(tls)
        .max_redirects(REDIRECTS_MAX)
        .timeout_global(Some(FETCH_WITHIN))
        .build()
        .into())
}

fn get(settings: &OAuthSettings, url: &str) -> Result<Value, String> {
    let failed = |error: &dyn std::fmt::Display| format!("{url}: {error}");
    // No redirect may lead from HTTPS to HTTP.
    let request = agent(settings)?.get(url).config().https_only(url.starts_with("https://")).build();
    let mut response = request.call().map_err(|error| failed(&error))?;
    let body = response.body_mut().with_config().limit(DOCUMENT_BYTES_MAX).read_to_vec();
    serde_json::from_slice(&body.map_err(|error| failed(&error))?).map_err(|error| failed(&error))
}

/// Reads the key set. Blocks.
fn fetch(settings: &OAuthSettings) -> Result<Keys, String> {
    let mut issuer = settings.issuer.clone();
    let set = match &settings.keys {
        KeySource::File(path) => {
            let text = std::fs::read_to_string(path).map_err(|error| format!("{}: {error}", path.display()))?;
            let text = text.trim_start_matches('\u{feff}');
            blanks::check_json(text).map_err(|why| format!("{}: {why}", path.display()))?;
            serde_json::from_str(text).map_err(|error| format!("{}: {error}", path.display()))?
        }
        KeySource::Url(url) => get(settings, url)?,
        KeySource::Discovery(url) => {
            let document = get(settings, url)?;
            let named = issuer.or_else(|| document["issuer"].as_str().map(str::to_owned));
            issuer = Some(named.ok_or("the discovery document names no issuer")?);
            let is_as_safe = |keys: &&str| keys.starts_with("https://") || url.starts_with("http://");
            let keys = document["jwks_uri"].as_str().filter(is_as_safe);
            get(settings, keys.ok_or_else(|| format!("{url} names no https: jwks_uri"))?)?
        }
    };
    let signing =
        set["keys"].as_array().into_iter().flatten().filter(|key| key["use"].is_null() || key["use"] == "sig");
    let keys: Vec<_> =
        signing.filter_map(|key| Some((key["kid"].as_str().map(str::to_owned), Key::of(key)?))).collect();
    if keys.is_empty() {
        return Err("the key set has no public key for signatures".to_owned());
    }
    Ok(Keys { issuer, keys })
}
