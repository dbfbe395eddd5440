//! The TLS and SASL settings of one listener.

use std::path::PathBuf;
use std::time::Duration;

use super::given::Reader;
use super::mapping::Mapping;
use crate::config::ConfigError;
use crate::types::acl::ScramHash;

/// `ssl.client.auth`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClientAuth {
    None,
    Requested,
    Required,
}

/// The TLS settings of a listener.
#[derive(Clone, Debug)]
pub(crate) struct TlsSettings {
    /// The listener's name, for logs and metrics.
    pub listener: String,
    /// The certificate chain.
    pub certificate: PathBuf,
    /// The private key, which may be in the chain's file.
    pub key: PathBuf,
    /// The authorities of the other side's certificates.
    pub truststore: Option<PathBuf>,
    pub revocations: Option<PathBuf>,
    pub client_auth: ClientAuth,
    pub tls12: bool,
    pub tls13: bool,
    pub mapping: Mapping,
    /// Subjects are written in the certificate's order, as Redpanda does, and not reversed as in RFC 2253.
    pub legacy_subjects: bool,
}

impl TlsSettings {
    /// Reads the settings. `client_auth` overrides the setting of that name.
    pub(super) fn read(from: Reader<'_>, client_auth: Option<ClientAuth>) -> Result<Self, ConfigError> {
        use ClientAuth::{Requested, Required};
        let needed = |name| from.bad(name, &format!("a PEM file, because the listener {} uses TLS", from.listener));
        for name in ["ssl.keystore.type", "ssl.truststore.type"] {
            from.one_of(name, &[("PEM", ())])?;
        }
        let choices = [("none", ClientAuth::None), ("requested", Requested), ("required", Required)];
        let client_auth = client_auth.map_or_else(|| from.one_of("ssl.client.auth", &choices), Ok)?;
        let certificate = from.path("ssl.keystore.location").ok_or_else(|| needed("ssl.keystore.location"))?;
        let truststore = from.path("ssl.truststore.location");
        if client_auth != ClientAuth::None && truststore.is_none() {
            return Err(needed("ssl.truststore.location"));
        }
        let version = |word| from.choose("ssl.enabled.protocols", word, &[("TLSv1.2", 2), ("TLSv1.3", 3)]);
        let versions = from.list("ssl.enabled.protocols", ',').map(version).collect::<Result<Vec<_>, _>>()?;
        let mapping = Mapping::parse(from.text("ssl.principal.mapping.rules").unwrap_or("DEFAULT"));
        let bad_rules =
            || from.bad("ssl.principal.mapping.rules", "a list of RULE:pattern/replacement/[LU] or DEFAULT");
        Ok(Self {
            listener: from.listener.to_owned(),
            key: from.path("katomic.ssl.key.location").unwrap_or_else(|| certificate.clone()),
            certificate,
            truststore,
            revocations: from.path("katomic.ssl.crl.location"),
            client_auth,
            tls12: versions.is_empty() || versions.contains(&2),
            tls13: versions.is_empty() || versions.contains(&3),
            mapping: mapping.ok_or_else(bad_rules)?,
            legacy_subjects: from.one_of("katomic.ssl.subject.format", &[("rfc2253", false), ("legacy", true)])?,
        })
    }
}

/// A SASL mechanism.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mechanism {
    Plain,
    Scram(ScramHash),
    OAuthBearer,
}

impl Mechanism {
    /// All mechanisms with their names.
    pub const ALL: [(&str, Self); 4] = [
        ("SCRAM-SHA-256", Self::Scram(ScramHash::Sha256)),
        ("SCRAM-SHA-512", Self::Scram(ScramHash::Sha512)),
        ("PLAIN", Self::Plain),
        ("OAUTHBEARER", Self::OAuthBearer),
    ];

    /// Returns its name in SaslHandshake.
    pub fn name(self) -> &'static str {
        Self::ALL.iter().find(|(_, known)| *known == self).map_or("", |(name, _)| name)
    }
}

/// The SASL settings of a listener.
#[derive(Clone, Debug)]
pub(crate) struct SaslSettings {
    pub mechanisms: Vec<Mechanism>,
    /// How long a login lasts.
    pub session: Option<Duration>,
    /// Present if OAUTHBEARER is among the mechanisms.
    pub oauth: Option<OAuthSettings>,
}

impl SaslSettings {
    pub(super) fn read(from: Reader<'_>, has_tls: bool) -> Result<Self, ConfigError> {
        const NAME: &str = "sasl.enabled.mechanisms";
        let named = from.list(NAME, ',').map(|word| from.choose(NAME, word, &Mechanism::ALL));
        let mut mechanisms = named.collect::<Result<Vec<_>, _>>()?;
        if mechanisms.is_empty() {
            mechanisms.extend(ScramHash::ALL.iter().copied().map(Mechanism::Scram));
        }
        if !from.flag("katomic.sasl.plain.without.tls")? && !has_tls && mechanisms.contains(&Mechanism::Plain) {
            let expected = format!(
                "without PLAIN on the listener {}, which would receive passwords unencrypted; use SASL_SSL, or set \
                 katomic.sasl.plain.without.tls=true",
                from.listener
            );
            return Err(from.bad(NAME, &expected));
        }
        Ok(Self {
            session: from.number("connections.max.reauth.ms", 0)?.filter(|ms| *ms > 0).map(Duration::from_millis),
            oauth: mechanisms.contains(&Mechanism::OAuthBearer).then(|| OAuthSettings::read(from)).transpose()?,
            mechanisms,
        })
    }
}

/// Where an issuer's public keys come from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum KeySource {
    /// A file with a JSON Web Key Set.
    File(PathBuf),
    /// The URL of a key set.
    Url(String),
    /// The URL of an OpenID Connect discovery document, which names the issuer and its key set.
    Discovery(String),
}

/// How OAUTHBEARER's tokens are validated.
#[derive(Clone, Debug)]
pub(crate) struct OAuthSettings {
    pub keys: KeySource,
    /// The authorities of the issuer's HTTPS certificate. `None` uses the system's.
    pub truststore: Option<PathBuf>,
    pub refresh: Duration,
    /// `None` only with [`KeySource::Discovery`].
    pub issuer: Option<String>,
    pub audiences: Vec<String>,
    /// The claim that holds the user name. A dot may lead into a nested claim.
    pub claim: String,
    pub clock_skew_seconds: u64,
}

impl OAuthSettings {
    fn read(from: Reader<'_>) -> Result<Self, ConfigError> {
        const KEYS: &str = "sasl.oauthbearer.jwks.endpoint.url";
        let is_http = |url: &str| url.starts_with("https://") || url.starts_with("http://");
        let keys = match (from.text(KEYS), from.text("katomic.sasl.oauthbearer.discovery.url")) {
            (Some(url), None) if is_http(url) => KeySource::Url(url.to_owned()),
            (Some(url), None) if url.starts_with("file:") => {
                KeySource::File(url.trim_start_matches("file:").trim_start_matches("//").into())
            }
            (None, Some(url)) if is_http(url) => KeySource::Discovery(url.to_owned()),
            _ => {
                let expected = "a file: or https: URL, unless katomic.sasl.oauthbearer.discovery.url is an https: URL";
                return Err(from.bad(KEYS, expected));
            }
        };
        let issuer = from.text("sasl.oauthbearer.expected.issuer").map(str::to_owned);
        if issuer.is_none() && !matches!(keys, KeySource::Discovery(_)) {
            return Err(from.bad("sasl.oauthbearer.expected.issuer", "the iss claim of the tokens"));
        }
        let audiences: Vec<_> = from.list("sasl.oauthbearer.expected.audience", ',').map(str::to_owned).collect();
        if audiences.is_empty() {
            return Err(from.bad("sasl.oauthbearer.expected.audience", "the aud claim of the tokens"));
        }
        let refresh_ms = from.number("sasl.oauthbearer.jwks.endpoint.refresh.ms", 1)?;
        Ok(Self {
            keys,
            truststore: from.path("katomic.sasl.oauthbearer.truststore.location"),
            refresh: Duration::from_millis(refresh_ms.unwrap_or(3_600_000)),
            issuer,
            audiences,
            claim: from.text("sasl.oauthbearer.sub.claim.name").unwrap_or("sub").to_owned(),
            clock_skew_seconds: from.number("sasl.oauthbearer.clock.skew.seconds", 0)?.unwrap_or(30).min(86_400),
        })
    }
}
