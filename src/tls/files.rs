//! Reads a listener's files, and builds rustls's configurations from them.

use std::fmt::Display;
use std::io::Read;
use std::path::Path;
use std::sync::Arc;

use rustls::client::Resumption;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::CertificateDer;
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, RootCertStore, ServerConfig, SupportedCipherSuite};
use x509_cert::Certificate;
use x509_cert::der::{Decode, Encode};
use zeroize::Zeroizing;

use super::any_host::AnyHost;
use super::explain;
use super::stores::Store;
use crate::config::security::{ClientAuth, Secret, TlsSettings};

/// The largest file that is read.
const FILE_BYTES_MAX: u64 = 64 << 20;

pub(super) fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::aws_lc_rs::default_provider())
}

/// Returns a function that puts a file's name in front of an error.
pub(super) fn in_file<E: Display>(path: &Path) -> impl Fn(E) -> String {
    move |error| format!("{}: {}", path.display(), explain(&error))
}

pub(super) fn read(path: &Path) -> Result<Zeroizing<Vec<u8>>, String> {
    let mut bytes = Zeroizing::new(Vec::new());
    std::fs::File::open(path)
        .and_then(|file| file.take(FILE_BYTES_MAX).read_to_end(&mut bytes))
        .map_err(in_file(path))?;
    // Some editors start a file with a byte order mark.
    let mark = if bytes.starts_with("\u{feff}".as_bytes()) { 3 } else { 0 };
    bytes.drain(..mark);
    Ok(bytes)
}

pub(super) fn store<'a>(bytes: &'a [u8], password: Option<&'a Secret>) -> Store<'a> {
    Store { bytes, password: password.map(|it| it.0.as_str()) }
}

pub(super) fn certificates(path: &Path, bytes: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    store(bytes, None).authorities().map_err(in_file(path))
}

/// Returns the cryptography with only the listener's versions and cipher suites.
fn provider_for(settings: &TlsSettings) -> Result<Arc<CryptoProvider>, String> {
    // Java, OpenSSL and rustls name a suite alike, apart from these parts.
    let plain = |name: &str| {
        let letters = name.to_ascii_uppercase().replace(['-', '_'], "").replace("POLY1305SHA256", "POLY1305");
        letters.replace("TLS13", "").replace("TLS", "").replace("WITH", "")
    };
    let is_named = |suite: &SupportedCipherSuite, name: &String| {
        let version = if suite.tls13().is_some() { "TLSv1.3" } else { "TLSv1.2" };
        name == version || suite.suite().as_str().is_some_and(|own| plain(own) == plain(name))
    };
    let (mut provider, named) = (rustls::crypto::aws_lc_rs::default_provider(), &settings.cipher_suites);
    let suites: Vec<_> =
        named.iter().filter(|name| !provider.cipher_suites.iter().any(|it| is_named(it, name))).collect();
    if !suites.is_empty() {
        tracing::warn!(
            listener = settings.listener,
            ?suites,
            "these of ssl.cipher.suites are not supported, and stay off"
        );
    }
    provider.cipher_suites.retain(|suite| {
        let is_enabled = if suite.tls13().is_some() { settings.tls13 } else { settings.tls12 };
        is_enabled && (named.is_empty() || named.iter().any(|name| is_named(suite, name)))
    });
    if provider.cipher_suites.is_empty() {
        return Err("ssl.cipher.suites needs a suite of an enabled version, with AES-GCM or ChaCha20".to_owned());
    }
    Ok(Arc::new(provider))
}

/// The contents of a listener's files.
#[derive(Clone, PartialEq)]
pub(super) struct Contents {
    certificate: Zeroizing<Vec<u8>>,
    key: Zeroizing<Vec<u8>>,
    truststore: Option<Zeroizing<Vec<u8>>>,
    revocations: Option<Zeroizing<Vec<u8>>>,
}

/// The verifier of clients, and on the peer port also that of servers.
type Verifiers = (Arc<dyn ClientCertVerifier>, Option<Arc<AnyHost>>);

/// What is built from [`Contents`].
pub(super) struct Loaded {
    pub server: Arc<ServerConfig>,
    /// For connections to other nodes. Present on the peer port.
    pub client: Option<Arc<ClientConfig>>,
    /// Checks the other side's certificate.
    pub verifier: Arc<dyn ClientCertVerifier>,
    pub chain: Vec<CertificateDer<'static>>,
    /// When the first certificate of the chain expires, in seconds since the Unix epoch.
    pub expires: u64,
}

impl Contents {
    pub fn read(settings: &TlsSettings) -> Result<Self, String> {
        let read = |path: &Path| match settings.inline.get(path) {
            Some(content) => Ok(Zeroizing::new(content.0.clone().into_bytes())),
            None => read(path),
        };
        Ok(Self {
            certificate: read(&settings.certificate)?,
            key: read(&settings.key)?,
            truststore: settings.truststore.as_deref().map(read).transpose()?,
            revocations: settings.revocations.as_deref().map(read).transpose()?,
        })
    }

    /// Returns the key with its chain, and when that expires.
    fn identity(&self, settings: &TlsSettings) -> Result<(CertifiedKey, u64), String> {
        let (path, password) = (&settings.certificate, settings.keystore_password.as_ref());
        let key = store(&self.key, password).private_key(settings.key_password.as_ref().map(|it| it.0.as_str()));
        let key = provider().key_provider.load_private_key(key.map_err(in_file(&settings.key))?);
        let key =
            key.map_err(|_| in_file(&settings.key)("the key must be RSA of at least 2,048 bits, ECDSA or Ed25519"))?;
        let chain = store(&self.certificate, password).chain().map_err(in_file(path))?;
        let parsed: Result<Vec<_>, _> = chain.iter().map(|it| Certificate::from_der(it)).collect();
        let parsed = parsed.map_err(in_file(path))?;
        // rustls's own comparison refuses X.509 version 1, which most clients accept from a server.
        let public = parsed[0].tbs_certificate().subject_public_key_info().to_der().map_err(in_file(path))?;
        if key.public_key().is_some_and(|own| *own != *public) {
            return Err(in_file(path)("its first certificate is not that of the private key"));
        }
        let expires = parsed.iter().map(|it| it.tbs_certificate().validity().not_after.to_unix_duration().as_secs());
        Ok((CertifiedKey::new(chain, key), expires.min().unwrap_or_default()))
    }

    fn verifiers(&self, settings: &TlsSettings) -> Result<Verifiers, String> {
        let revocations = settings.revocations.as_ref().zip(self.revocations.as_ref());
        let revoked = revocations.map(|(path, bytes)| store(bytes, None).revocations().map_err(in_file(path)));
        let revoked = revoked.transpose()?.unwrap_or_default();
        let Some((path, bytes)) = settings.truststore.as_ref().zip(self.truststore.as_ref()) else {
            return Ok((WebPkiClientVerifier::no_client_auth(), None));
        };
        let authorities = store(bytes, settings.truststore_password.as_ref()).authorities().map_err(in_file(path))?;
        let mut roots = RootCertStore::empty();
        authorities.into_iter().try_for_each(|root| roots.add(root)).map_err(in_file(path))?;
        if settings.is_between_nodes {
            let both = Arc::new(AnyHost::new(roots.into(), revoked, provider()).map_err(in_file(path))?);
            return Ok((both.clone(), Some(both)));
        }
        // An authority without a revocation list has revoked nothing.
        let builder = WebPkiClientVerifier::builder_with_provider(roots.into(), provider());
        let builder = builder.with_crls(revoked).allow_unknown_revocation_status();
        let verifier = match settings.client_auth {
            ClientAuth::None => Ok(WebPkiClientVerifier::no_client_auth()),
            ClientAuth::Requested => builder.allow_unauthenticated().build(),
            ClientAuth::Required => builder.build(),
        };
        Ok((verifier.map_err(in_file(path))?, None))
    }

    pub fn load(&self, settings: &TlsSettings) -> Result<Loaded, String> {
        let ((identity, expires), (verifier, of_servers)) = (self.identity(settings)?, self.verifiers(settings)?);
        let (chain, identity) = (identity.cert.clone(), Arc::new(SingleCertAndKey::from(identity)));
        let (provider, failed) = (provider_for(settings)?, |error: rustls::Error| error.to_string());
        let versions: Vec<_> = provider.cipher_suites.iter().map(SupportedCipherSuite::version).collect();
        let client = ClientConfig::builder_with_provider(provider.clone()).with_protocol_versions(&versions);
        let server = ServerConfig::builder_with_provider(provider).with_protocol_versions(&versions).map_err(failed)?;
        let mut server = server.with_client_cert_verifier(verifier.clone()).with_cert_resolver(identity.clone());
        // A resumed session would outlive the other side's certificate.
        if settings.client_auth != ClientAuth::None {
            (server.session_storage, server.send_tls13_tickets) = (Arc::new(NoServerSessionStorage {}), 0);
        }
        let client = client.map_err(failed)?.dangerous();
        let client = of_servers.map(|verifier| {
            let mut client = client.with_custom_certificate_verifier(verifier).with_client_cert_resolver(identity);
            client.resumption = Resumption::disabled();
            Arc::new(client)
        });
        Ok(Loaded { server: Arc::new(server), client, verifier, chain, expires })
    }
}
