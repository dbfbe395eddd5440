//! The settings with which this node, or a command, connects to another cluster.

use std::cell::RefCell;
use std::path::PathBuf;

use super::given::{Findings, Given, Reader, Secret};
use super::{Mechanism, PROTOCOLS, jaas};
use crate::config::ConfigError;
use crate::config::address::Address;
use crate::config::kafka_file;

/// The setting that names the source of the link.
pub(crate) const BOOTSTRAP: &str = "katomic.link.bootstrap.servers";
const PREFIX: &str = "katomic.link.";
const PROTOCOL: &str = "katomic.link.security.protocol";
const MECHANISM: &str = "katomic.link.sasl.mechanism";
const USER: &str = "katomic.link.sasl.username";
const PASSWORD: &str = "katomic.link.sasl.password";
const JAAS: &str = "katomic.link.sasl.jaas.config";
const TRUSTSTORE: &str = "katomic.link.ssl.truststore.location";
const TRUSTSTORE_PASSWORD: &str = "katomic.link.ssl.truststore.password";
const TRUSTSTORE_TYPE: &str = "katomic.link.ssl.truststore.type";
const KEYSTORE: &str = "katomic.link.ssl.keystore.location";
const KEYSTORE_PASSWORD: &str = "katomic.link.ssl.keystore.password";
const KEYSTORE_TYPE: &str = "katomic.link.ssl.keystore.type";
const KEY: &str = "katomic.link.ssl.key.location";
const KEY_PASSWORD: &str = "katomic.link.ssl.key.password";
/// librdkafka's names for [`MECHANISM`], [`TRUSTSTORE`] and [`KEYSTORE`].
const MECHANISMS: &str = "katomic.link.sasl.mechanisms";
const AUTHORITIES: &str = "katomic.link.ssl.ca.location";
const CERTIFICATE: &str = "katomic.link.ssl.certificate.location";

/// All settings of the link.
pub(super) const NAMES: &[&str] = &[
    BOOTSTRAP,
    PROTOCOL,
    MECHANISM,
    MECHANISMS,
    USER,
    PASSWORD,
    JAAS,
    TRUSTSTORE,
    AUTHORITIES,
    TRUSTSTORE_PASSWORD,
    TRUSTSTORE_TYPE,
    KEYSTORE,
    CERTIFICATE,
    KEYSTORE_PASSWORD,
    KEYSTORE_TYPE,
    KEY,
    KEY_PASSWORD,
];

/// The TLS files of a client.
#[derive(Clone, Debug, Default)]
pub(crate) struct ClientTls {
    /// The authorities to trust. `None` trusts the system's.
    pub truststore: Option<PathBuf>,
    /// The client's own certificate chain and private key.
    pub identity: Option<(PathBuf, PathBuf)>,
    pub truststore_password: Option<Secret>,
    pub keystore_password: Option<Secret>,
    pub key_password: Option<Secret>,
}

/// The login of a client. With OAUTHBEARER, the password is the token.
#[derive(Clone, Debug)]
pub(crate) struct SaslLogin {
    pub mechanism: Mechanism,
    pub user: String,
    pub password: Secret,
}

/// What a client needs for a secured listener.
#[derive(Clone, Debug, Default)]
pub(crate) struct Credentials {
    pub tls: Option<ClientTls>,
    pub login: Option<SaslLogin>,
}

/// The cluster that the link copies from.
#[derive(Clone, Debug)]
pub(crate) struct LinkSource {
    /// Addresses of its brokers.
    pub bootstrap: Vec<String>,
    pub credentials: Credentials,
}

impl LinkSource {
    /// Reads the settings of the link, if there are any.
    pub(super) fn read(from: Reader<'_>) -> Option<Self> {
        let credentials = Credentials::read(from);
        let bootstrap: Vec<String> = from.list(BOOTSTRAP, ',').map(str::to_owned).collect();
        if let Some(expected) = bootstrap.iter().find_map(|address| Address::parse_or(address, Some(9092)).err()) {
            from.refuse(BOOTSTRAP, &format!("addresses with commas between them, each {expected}"));
        }
        if bootstrap.is_empty() && (credentials.tls.is_some() || credentials.login.is_some()) {
            from.refuse(BOOTSTRAP, &format!("the addresses of the source, because {PROTOCOL} is set"));
        }
        (!bootstrap.is_empty()).then_some(Self { bootstrap, credentials })
    }
}

impl Credentials {
    /// Reads a client's properties file, or a node's with the link's settings. Also returns the names that it ignores.
    pub fn of_file(text: &str) -> Result<(Self, Vec<String>), ConfigError> {
        let mut pairs = kafka_file::pairs(text.trim_start_matches('\u{feff}'));
        let prefix = if pairs.iter().any(|(name, _)| name.starts_with(PREFIX)) { "" } else { PREFIX };
        let (mut given, findings) = (Given::default(), RefCell::<Findings>::default());
        pairs.retain(|(name, value)| !given.set(&format!("{prefix}{name}"), value));
        let credentials = Self::read(Reader::new(&given, &findings));
        let ignored = pairs.into_iter().map(|(name, _)| name).filter(|_| !prefix.is_empty()).collect();
        ConfigError::of_all(findings.take().problems).map_or(Ok((credentials, ignored)), Err)
    }

    fn read(from: Reader<'_>) -> Self {
        let (has_tls, has_login) = from.one_of(PROTOCOL, &PROTOCOLS);
        for (part, is_used, protocols) in
            [(".ssl.", has_tls, "SSL or SASL_SSL"), (".sasl.", has_login, "SASL_SSL or SASL_PLAINTEXT")]
        {
            let given: Vec<_> = NAMES.iter().filter(|name| name.contains(part) && from.text(name).is_some()).collect();
            if let Some(name) = given.first().filter(|_| !is_used) {
                from.refuse(PROTOCOL, &format!("{protocols}, because {name} is set"));
            }
        }
        Self { tls: has_tls.then(|| read_tls(from)), login: has_login.then(|| read_login(from)).flatten() }
    }
}

/// Returns the one of two names for a setting that is given.
fn either(from: Reader<'_>, name: &'static str, other: &'static str) -> &'static str {
    match (from.text(name), from.text(other)) {
        (None, Some(_)) => return other,
        (Some(_), Some(_)) => from.refuse(other, &format!("left out, because {name} is given")),
        (_, None) => {}
    }
    name
}

fn read_tls(from: Reader<'_>) -> ClientTls {
    // The content decides the type.
    for name in [KEYSTORE_TYPE, TRUSTSTORE_TYPE] {
        from.one_of(name, &[("PEM", ()), ("JKS", ()), ("PKCS12", ())]);
    }
    let (chain, key) = (from.path(either(from, KEYSTORE, CERTIFICATE)), from.path(KEY));
    if chain.is_none() && key.is_some() {
        from.refuse(KEYSTORE, &format!("the certificate for {KEY}"));
    }
    ClientTls {
        truststore: from.path(either(from, TRUSTSTORE, AUTHORITIES)),
        identity: chain.map(|chain| (chain.clone(), key.unwrap_or(chain))),
        truststore_password: from.secret(TRUSTSTORE_PASSWORD),
        keystore_password: from.secret(KEYSTORE_PASSWORD),
        key_password: from.secret(KEY_PASSWORD),
    }
}

fn read_login(from: Reader<'_>) -> Option<SaslLogin> {
    let mechanism = from.one_of(either(from, MECHANISM, MECHANISMS), &Mechanism::ALL);
    if either(from, USER, JAAS) == JAAS {
        let login = from.text(JAAS).and_then(jaas::client_login);
        let (user, password) = from.need(login, JAAS, "a login module with the options username and password")?;
        return Some(SaslLogin { mechanism, user, password });
    }
    let user = from.text(USER).or((mechanism == Mechanism::OAuthBearer).then_some(""));
    let user = from.need(user, USER, "the name of a user of the source");
    let password = from.need(from.secret(PASSWORD), PASSWORD, "that user's password");
    Some(SaslLogin { mechanism, user: user?.to_owned(), password: password? })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clients_file_may_have_the_names_of_java_of_librdkafka_or_of_a_node() {
        let java = "security.protocol=SASL_SSL\nsasl.mechanism=PLAIN\nssl.truststore.location=ca\nacks=all\n\
                    sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required \\\n  \
                    username=\"ann\" password='a b';";
        let other = "\u{feff}security.protocol=sasl_ssl\r\nsasl.mechanisms=PLAIN\r\nssl.ca.location=ca\r\n\
                     sasl.username=ann\r\nsasl.password=a b\r\n";
        let node = format!(
            "security.protocol=SSL\n{}",
            other[3..].lines().map(|it| format!("{PREFIX}{it}\n")).collect::<Vec<_>>().concat()
        );
        for (text, ignored) in [(java, &["acks"][..]), (other, &[]), (&node, &[])] {
            let (Credentials { tls, login }, found) = Credentials::of_file(text).unwrap();
            let (tls, login) = (tls.unwrap(), login.unwrap());
            assert_eq!((login.mechanism, &*login.user, &*login.password.0), (Mechanism::Plain, "ann", "a b"));
            assert_eq!(tls.truststore, Some("ca".into()));
            assert_eq!(found, ignored);
        }
    }

    #[test]
    fn a_login_or_tls_file_that_the_protocol_does_not_use_is_refused_without_showing_the_password() {
        for (text, named) in [
            ("sasl.username=ann\nsasl.password=secret", PROTOCOL),
            ("security.protocol=SASL_PLAINTEXT\nssl.ca.location=ca\nsasl.username=a\nsasl.password=secret", PROTOCOL),
            ("security.protocol=SASL_SSL\nsasl.password=secret", USER),
            ("security.protocol=SASL_SSL\nsasl.jaas.config=secret", JAAS),
        ] {
            let error = Credentials::of_file(text).unwrap_err().to_string();
            assert!(error.contains(named) && !error.contains("secret"), "{error}");
        }
    }
}
