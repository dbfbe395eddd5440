//! Reads PEM files, and builds rustls's configurations from them.

use std::fmt::Display;
use std::io::Read;
use std::path::Path;
use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use x509_cert::Certificate;
use x509_cert::der::Decode;
use zeroize::Zeroizing;

use super::any_host::AnyHost;
use super::explain;
use crate::config::security::{ClientAuth, TlsSettings};

/// The largest file that is read.
const FILE_BYTES_MAX: u64 = 64 << 20;

pub(super) fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::aws_lc_rs::default_provider())
}

/// Returns a function that puts a file's name in front of an error.
fn in_file<E: Display>(path: &Path) -> impl Fn(E) -> String {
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

/// Parses the objects of one kind in a PEM file. The parser's errors quote lines, so they are not passed on.
fn objects<T: PemObject>(path: &Path, pem: &[u8], kind: &str) -> Result<Vec<T>, String> {
    let all = T::pem_slice_iter(pem).collect::<Result<Vec<_>, _>>().ok().filter(|all| !all.is_empty());
    all.ok_or_else(|| in_file(path)(format!("holds no {kind} in PEM format")))
}

pub(super) fn certificates(path: &Path, pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    objects(path, pem, "certificate")
}

pub(super) fn private_key(path: &Path, pem: &[u8]) -> Result<PrivateKeyDer<'static>, String> {
    Ok(objects(path, pem, "unencrypted private key")?.swap_remove(0))
}

/// Returns a certificate's subject in the form of RFC 2253, or with its parts in the opposite order.
pub(super) fn subject(certificate: &CertificateDer<'_>, legacy: bool) -> Result<String, String> {
    let certificate = Certificate::from_der(certificate).map_err(|error| error.to_string())?;
    let mut parts: Vec<String> = certificate.tbs_certificate().subject().iter_rdn().map(ToString::to_string).collect();
    if !legacy {
        parts.reverse();
    }
    Ok(parts.join(","))
}

/// The contents of a listener's files.
#[derive(Clone, PartialEq)]
pub(super) struct Contents {
    certificate: Zeroizing<Vec<u8>>,
    key: Zeroizing<Vec<u8>>,
    truststore: Option<Zeroizing<Vec<u8>>>,
    revocations: Option<Zeroizing<Vec<u8>>>,
}

/// What is built from [`Contents`].
pub(super) struct Loaded {
    pub server: Arc<ServerConfig>,
    /// For connections to other nodes. Present if there is a truststore.
    pub client: Option<Arc<ClientConfig>>,
    pub certificate: CertificateDer<'static>,
    /// When the first certificate of the chain expires, in seconds since the Unix epoch.
    pub expires: u64,
}

impl Contents {
    pub fn read(settings: &TlsSettings) -> Result<Self, String> {
        Ok(Self {
            certificate: read(&settings.certificate)?,
            key: read(&settings.key)?,
            truststore: settings.truststore.as_deref().map(read).transpose()?,
            revocations: settings.revocations.as_deref().map(read).transpose()?,
        })
    }

    pub fn load(&self, settings: &TlsSettings) -> Result<Loaded, String> {
        let (path, key) = (&settings.certificate, private_key(&settings.key, &self.key)?);
        let chain = certificates(path, &self.certificate)?;
        let mut expires = u64::MAX;
        for certificate in &chain {
            let parsed = Certificate::from_der(certificate).map_err(in_file(path))?;
            expires = expires.min(parsed.tbs_certificate().validity().not_after.to_unix_duration().as_secs());
        }
        let versions = [(settings.tls13, &rustls::version::TLS13), (settings.tls12, &rustls::version::TLS12)];
        let versions: Vec<_> =
            versions.into_iter().filter_map(|(enabled, version)| enabled.then_some(version)).collect();
        let revoked: Vec<CertificateRevocationListDer<'_>> =
            match settings.revocations.as_ref().zip(self.revocations.as_ref()) {
                Some((path, pem)) => objects(path, pem, "revocation list")?,
                None => Vec::new(),
            };
        let (mut verifier, mut client) = (WebPkiClientVerifier::no_client_auth(), None);
        if let Some((truststore, pem)) = settings.truststore.as_ref().zip(self.truststore.as_ref()) {
            let mut roots = RootCertStore::empty();
            certificates(truststore, pem)?
                .into_iter()
                .try_for_each(|root| roots.add(root))
                .map_err(in_file(truststore))?;
            let roots = Arc::new(roots);
            // An authority without a revocation list has revoked nothing.
            let builder = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider());
            let builder = builder.with_crls(revoked.clone()).allow_unknown_revocation_status();
            verifier = match settings.client_auth {
                ClientAuth::None => Ok(verifier),
                ClientAuth::Requested => builder.allow_unauthenticated().build(),
                ClientAuth::Required => builder.build(),
            }
            .map_err(in_file(truststore))?;
            let any_host = Arc::new(AnyHost::new(roots, revoked, provider()).map_err(in_file(truststore))?);
            let builder = ClientConfig::builder_with_provider(provider()).with_protocol_versions(&versions);
            let config = builder.and_then(|builder| {
                let builder = builder.dangerous().with_custom_certificate_verifier(any_host);
                builder.with_client_auth_cert(chain.clone(), key.clone_key())
            });
            client = Some(Arc::new(config.map_err(in_file(path))?));
        }
        let (certificate, builder) = (chain[0].clone(), ServerConfig::builder_with_provider(provider()));
        let builder = builder.with_protocol_versions(&versions);
        let server =
            builder.and_then(|builder| builder.with_client_cert_verifier(verifier).with_single_cert(chain, key));
        Ok(Loaded { server: Arc::new(server.map_err(in_file(path))?), client, certificate, expires })
    }
}
