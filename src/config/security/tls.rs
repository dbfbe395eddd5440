//! The TLS settings of one listener.

use std::collections::BTreeMap;
use std::path::PathBuf;

use super::given::{Reader, Secret};
use super::mapping::Mapping;

pub(super) const CLIENT_AUTH: &str = "ssl.client.auth";
pub(super) const RULES: &str = "ssl.principal.mapping.rules";

/// `ssl.client.auth`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClientAuth {
    None,
    Requested,
    Required,
}

impl ClientAuth {
    pub(super) fn read(from: Reader<'_>) -> Self {
        from.one_of(CLIENT_AUTH, &[("none", Self::None), ("requested", Self::Requested), ("required", Self::Required)])
    }
}

/// How a certificate's subject is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SubjectFormat {
    /// RFC 2253, as Java writes it.
    Java,
    /// RFC 2253, as OpenSSL writes it.
    OpenSsl,
    /// Like `OpenSsl`, but in the certificate's order. It is Redpanda's default.
    Legacy,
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
    /// The contents that a setting holds in place of a file. The path is then the setting's name.
    pub inline: BTreeMap<PathBuf, Secret>,
    pub keystore_password: Option<Secret>,
    pub key_password: Option<Secret>,
    pub truststore_password: Option<Secret>,
    pub client_auth: ClientAuth,
    pub tls12: bool,
    pub tls13: bool,
    /// Empty for all.
    pub cipher_suites: Vec<String>,
    pub mapping: Mapping,
    pub subject_format: SubjectFormat,
    /// A certificate also has the name that Katomic 0.1 gave it.
    pub has_second_name: bool,
    /// The other side is a node, whose certificate is that of a server.
    pub is_between_nodes: bool,
}

impl TlsSettings {
    pub(super) fn read(from: Reader<'_>, client_auth: ClientAuth) -> Self {
        use SubjectFormat::{Java, Legacy, OpenSsl};
        // The content decides, because the default type is PEM here and JKS in Kafka.
        for name in ["ssl.keystore.type", "ssl.truststore.type"] {
            from.one_of(name, &[("PEM", ()), ("JKS", ()), ("PKCS12", ()), ("JCEKS", ())]);
        }
        let mut inline = BTreeMap::new();
        let mut source = |file: &str, text: &str| {
            let is_hidden = from.is_own(file) && !from.is_own(text);
            let Some(content) = from.secret(text).filter(|_| !is_hidden) else { return from.path(file) };
            if from.text(file).is_some() && from.is_own(file) == from.is_own(text) {
                from.refuse(file, &format!("left out, because {text} is given"));
            }
            inline.insert(text.into(), content);
            Some(text.into())
        };
        let certificate = source("ssl.keystore.location", "ssl.keystore.certificate.chain");
        let key = source("katomic.ssl.key.location", "ssl.keystore.key");
        let truststore = source("ssl.truststore.location", "ssl.truststore.certificates");
        let needed = format!("a PEM, JKS or PKCS#12 file, because the listener {} uses TLS", from.listener);
        let certificate = from.need(certificate, "ssl.keystore.location", &needed).unwrap_or_default();
        if client_auth != ClientAuth::None && truststore.is_none() {
            from.refuse("ssl.truststore.location", &needed);
        }
        let formats = [("rfc2253", Java), ("openssl", OpenSsl), ("legacy", Legacy)];
        let (tls12, tls13) = versions(from);
        Self {
            listener: from.listener.to_owned(),
            key: key.unwrap_or_else(|| certificate.clone()),
            certificate,
            truststore,
            revocations: from.path("katomic.ssl.crl.location"),
            inline,
            keystore_password: from.secret("ssl.keystore.password"),
            key_password: from.secret("ssl.key.password"),
            truststore_password: from.secret("ssl.truststore.password"),
            client_auth,
            tls12,
            tls13,
            cipher_suites: from.list("ssl.cipher.suites", ',').map(str::to_owned).collect(),
            mapping: Mapping::read(from, RULES),
            subject_format: from.one_of("katomic.ssl.subject.format", &formats),
            has_second_name: from.flag_or("katomic.ssl.second.name", true),
            is_between_nodes: false,
        }
    }

    pub fn needs_certificate(&self) -> bool {
        self.client_auth == ClientAuth::Required
    }
}

/// Returns whether TLS 1.2 and 1.3 are enabled.
fn versions(from: Reader<'_>) -> (bool, bool) {
    const NAME: &str = "ssl.enabled.protocols";
    let known = [("TLSv1.2", 2), ("TLSv1.3", 3), ("TLSv1.1", 0), ("TLSv1", 0), ("SSLv3", 0), ("SSLv2Hello", 0)];
    let given: Vec<u8> = from.list(NAME, ',').filter_map(|word| from.choose(NAME, word, &known)).collect();
    match given.iter().max() {
        None => return (true, true),
        Some(0) => from.refuse(NAME, "a list with TLSv1.2 or TLSv1.3"),
        Some(_) if given.contains(&0) => from.warn(NAME, "the versions before TLS 1.2 stay off"),
        Some(_) => {}
    }
    (given.contains(&2), given.contains(&3))
}
