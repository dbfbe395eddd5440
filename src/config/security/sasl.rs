//! The SASL settings of one listener.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use super::given::{Reader, Secret};
use super::jaas;
use super::mapping::Mapping;
use crate::types::acl::ScramHash;

const MECHANISMS: &str = "sasl.enabled.mechanisms";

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

/// The SASL settings of a listener. The default is that of a listener whose logins are turned on at run time.
#[derive(Clone, Debug)]
pub(crate) struct SaslSettings {
    pub mechanisms: Vec<Mechanism>,
    /// How long a login lasts.
    pub session: Option<Duration>,
    /// Present if OAUTHBEARER is among the mechanisms.
    pub oauth: Option<OAuthSettings>,
    /// The passwords of a JAAS configuration. If there are any, PLAIN takes no others.
    pub plain_users: BTreeMap<String, Secret>,
    /// No setting names the mechanisms, so the cluster may add PLAIN.
    pub has_default_mechanisms: bool,
}

impl Default for SaslSettings {
    fn default() -> Self {
        let mechanisms = ScramHash::ALL.iter().copied().map(Mechanism::Scram).collect();
        Self { mechanisms, session: None, oauth: None, plain_users: BTreeMap::new(), has_default_mechanisms: true }
    }
}

impl SaslSettings {
    pub(super) fn read(from: Reader<'_>, has_tls: bool) -> Self {
        let mut own = Self { plain_users: jaas::plain_users(from), session: session(from), ..Self::default() };
        let (kerberos, others): (Vec<_>, Vec<_>) =
            from.list(MECHANISMS, ',').partition(|word| word.eq_ignore_ascii_case("GSSAPI"));
        if !kerberos.is_empty() && !others.is_empty() {
            from.warn(MECHANISMS, "GSSAPI is not offered, because there is no Kerberos");
        }
        if let Some(named) = [others, kerberos].into_iter().find(|words| !words.is_empty()) {
            own.mechanisms = named.iter().filter_map(|word| from.choose(MECHANISMS, word, &Mechanism::ALL)).collect();
            own.has_default_mechanisms = false;
        }
        let [has_plain, has_tokens] = [Mechanism::Plain, Mechanism::OAuthBearer].map(|it| own.mechanisms.contains(&it));
        if !has_plain && !std::mem::take(&mut own.plain_users).is_empty() {
            from.warn(jaas::SETTING, &format!("its users need PLAIN, which the listener {} lacks", from.listener));
        }
        // Without a JAAS configuration, PLAIN would show the passwords that SCRAM protects.
        if !from.flag_or("katomic.sasl.plain.without.tls", !own.plain_users.is_empty()) && !has_tls && has_plain {
            let expected = format!(
                "without PLAIN on the listener {}, which would receive passwords unencrypted; use SASL_SSL, or set \
                 katomic.sasl.plain.without.tls=true",
                from.listener
            );
            from.refuse(MECHANISMS, &expected);
        }
        for (is_on, what) in [(has_plain, "PLAIN's passwords"), (has_tokens, "OAUTHBEARER's tokens")] {
            if is_on && !has_tls {
                from.warn(MECHANISMS, &format!("the listener {} has no TLS, so {what} are unencrypted", from.listener));
            }
        }
        Self { oauth: has_tokens.then(|| OAuthSettings::read(from)).flatten(), ..own }
    }

    /// Reads what an HTTP listener takes besides the stored users' passwords.
    pub(super) fn read_for_http(from: Reader<'_>) -> Self {
        let has = |name: &str| from.list(MECHANISMS, ',').any(|word| word.eq_ignore_ascii_case(name));
        let plain_users = if has("PLAIN") { jaas::plain_users(from) } else { BTreeMap::new() };
        Self { plain_users, oauth: has("OAUTHBEARER").then(|| OAuthSettings::read(from)).flatten(), ..Self::default() }
    }
}

/// Returns how long a login lasts. Where the listener's mechanisms differ in it, the shortest time counts.
fn session(from: Reader<'_>) -> Option<Duration> {
    const NAME: &str = "connections.max.reauth.ms";
    let all = from.all(NAME);
    let for_all_mechanisms = all.iter().position(|(key, _)| key.ends_with(&format!("name.{}.{NAME}", from.listener)));
    let times = all[..for_all_mechanisms.map_or(all.len(), |at| at + 1)].iter();
    times.filter_map(|(key, _)| from.on("").number(key, 0)).filter(|ms| *ms > 0).min().map(Duration::from_millis)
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
    /// `None` takes that of [`KeySource::Discovery`], or else any.
    pub issuer: Option<String>,
    /// Empty for any.
    pub audiences: Vec<String>,
    /// The claim that holds the user name. A dot may lead into a nested claim.
    pub claim: String,
    pub mapping: Mapping,
    pub clock_skew_seconds: u64,
}

impl OAuthSettings {
    fn read(from: Reader<'_>) -> Option<Self> {
        const KEYS: &str = "sasl.oauthbearer.jwks.endpoint.url";
        let is_http = |url: &str| url.starts_with("https://") || url.starts_with("http://");
        let keys = match (from.text(KEYS), from.text("katomic.sasl.oauthbearer.discovery.url")) {
            (Some(url), None) if is_http(url) => Some(KeySource::Url(url.to_owned())),
            (Some(url), None) => {
                url.strip_prefix("file:").map(|it| KeySource::File(it.trim_start_matches("//").into()))
            }
            (None, Some(url)) if is_http(url) => Some(KeySource::Discovery(url.to_owned())),
            _ => None,
        };
        let is_discovered = matches!(keys, Some(KeySource::Discovery(_)));
        for (what, claim, is_known) in [("issuer", "iss", is_discovered), ("audience", "aud", false)] {
            let [expected, waiver] = ["expected", "allow.unverified"].map(|it| format!("sasl.oauthbearer.{it}.{what}"));
            if !from.flag(&waiver) && from.list(&expected, ',').next().is_none() && !is_known {
                from.refuse(&expected, &format!("the {claim} claim of the tokens, unless {waiver} is true"));
            }
        }
        let expected = "a file: or https: URL, unless katomic.sasl.oauthbearer.discovery.url is an https: URL";
        let refresh_ms = from.number("sasl.oauthbearer.jwks.endpoint.refresh.ms", 1);
        Some(Self {
            truststore: from.path("katomic.sasl.oauthbearer.truststore.location"),
            refresh: Duration::from_millis(refresh_ms.unwrap_or(3_600_000)),
            issuer: from.text("sasl.oauthbearer.expected.issuer").map(str::to_owned),
            audiences: from.list("sasl.oauthbearer.expected.audience", ',').map(str::to_owned).collect(),
            claim: from.text("sasl.oauthbearer.sub.claim.name").unwrap_or("sub").to_owned(),
            mapping: Mapping::read(from, "katomic.sasl.oauthbearer.mapping.rules"),
            clock_skew_seconds: from.number("sasl.oauthbearer.clock.skew.seconds", 0).unwrap_or(30).min(86_400),
            keys: from.need(keys, KEYS, expected)?,
        })
    }
}
