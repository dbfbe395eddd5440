//! TLS as a client of PostgreSQL, which takes and refuses the certificates that libpq does.
//!
//! rustls's own verifier follows the rules of the web. It refuses X.509 version 1, a server's certificate that is an
//! authority's, and a host in the common name. PostgreSQL's manual makes all three. Begin reading at `connect`.

mod algorithms;
mod certificate;
mod chain;
mod names;
mod trust;

use std::io::{self, Read, Write};
use std::net::Ipv4Addr;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use rustls::client::ResolvesClientCert;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::sign::CertifiedKey;
use rustls::{
    AlertDescription, CertificateError, ClientConfig, ClientConnection, DigitallySignedStruct, Error, PeerIncompatible,
    SignatureScheme, SupportedProtocolVersion,
};

use super::files;
use crate::config::security::Secret;
use algorithms::{P521, PSS_SCHEMES};
use certificate::{Certificate, Signed};
use trust::Trust;

/// PostgreSQL's name for ALPN.
const PROTOCOL: &[u8] = b"postgresql";

/// What must be verified of a server's certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verification {
    /// The chain, if the file of authorities exists. Otherwise the connection is only encrypted.
    IfPossible,
    Chain,
    /// The chain and the host name.
    Full,
}

/// libpq's settings for TLS. The files are read for each connection, and need not exist.
#[derive(Debug)]
pub(crate) struct Options {
    pub verification: Verification,
    pub authorities: Option<PathBuf>,
    /// Whether the system's authorities stand in if there is no such file.
    pub trusts_system: bool,
    pub revocations: Option<PathBuf>,
    /// A folder of revocation lists, as `openssl rehash` names them.
    pub revocations_folder: Option<PathBuf>,
    /// The client's own chain.
    pub certificate: Option<PathBuf>,
    pub key: Option<PathBuf>,
    pub key_password: Option<Secret>,
    pub versions: Vec<&'static SupportedProtocolVersion>,
    pub sends_name: bool,
    /// Whether the handshake begins without PostgreSQL's request for it.
    pub is_direct: bool,
}

/// Why there is no session.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum Fault {
    /// libpq would fail too.
    #[error("{0}")]
    Invalid(String),
    /// libpq may succeed, so this is no reason to go on without TLS.
    #[error("{0}")]
    Unsupported(String),
    /// The socket has failed.
    #[error("{0}")]
    Broken(Arc<io::Error>),
}

impl From<x509_cert::der::Error> for Fault {
    fn from(error: x509_cert::der::Error) -> Self {
        Self::Unsupported(format!("a certificate or a revocation list cannot be read: {error}"))
    }
}

/// A completed handshake.
pub(crate) struct Session {
    pub connection: ClientConnection,
    /// Whether the server has asked for the client's certificate, and got one.
    pub has_sent_certificate: bool,
    /// The data of the channel binding `tls-server-end-point`. None if the certificate's signature has no known hash.
    pub end_point: Option<Vec<u8>>,
}

/// Reads the files, and runs the handshake. `host` is empty if only the server's address is known.
pub(crate) fn connect(socket: &mut (impl Read + Write), host: &str, options: &Options) -> Result<Session, Fault> {
    let mut provider = files::provider();
    Arc::make_mut(&mut provider).kx_groups.push(&P521);
    let verifier = Arc::new(Verifier {
        trust: Trust::read(options)?,
        host: (options.verification == Verification::Full).then(|| host.to_owned()),
        algorithms: provider.signature_verification_algorithms,
        fault: OnceLock::new(),
    });
    let identity = Arc::new(Identity { own: identity(options)?, is_sent: AtomicBool::new(false) });
    let unsupported = |error: Error| Fault::Unsupported(error.to_string());
    let builder = ClientConfig::builder_with_provider(provider).with_protocol_versions(&options.versions);
    let builder = builder.map_err(unsupported)?.dangerous().with_custom_certificate_verifier(verifier.clone());
    let mut config = builder.with_client_cert_resolver(identity.clone());
    (config.enable_sni, config.alpn_protocols) = (options.sends_name, vec![PROTOCOL.to_vec()]);
    // rustls only sends this name, and sends none for an address.
    let name = ServerName::try_from(host.to_owned()).unwrap_or(Ipv4Addr::UNSPECIFIED.into());
    let mut connection = ClientConnection::new(Arc::new(config), name).map_err(unsupported)?;
    while connection.is_handshaking() {
        connection
            .complete_io(socket)
            .map_err(|error| verifier.fault.get().cloned().unwrap_or_else(|| fault(error)))?;
    }
    if options.is_direct && connection.alpn_protocol().is_none() {
        return Err(Fault::Invalid("the server has not confirmed that it is PostgreSQL (ALPN)".to_owned()));
    }
    let end_point = connection.peer_certificates().and_then(|chain| certificate::end_point(chain.first()?));
    Ok(Session { connection, has_sent_certificate: identity.is_sent.load(Ordering::Relaxed), end_point })
}

/// Classifies the error of a handshake.
fn fault(error: io::Error) -> Fault {
    use AlertDescription::{HandshakeFailure, InsufficientSecurity};
    match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        None => Fault::Broken(error.into()),
        Some(Error::AlertReceived(HandshakeFailure | InsufficientSecurity)) => {
            Fault::Unsupported(format!("{error}: the server's key, curves or ciphers may not be supported"))
        }
        Some(
            Error::AlertReceived(_) | Error::PeerIncompatible(PeerIncompatible::ServerTlsVersionIsDisabledByOurConfig),
        ) => Fault::Invalid(error.to_string()),
        Some(_) => Fault::Unsupported(error.to_string()),
    }
}

/// Returns the path unless it is certain that nothing is there.
fn existing(path: &Option<PathBuf>) -> Option<&Path> {
    let is_absent = |error: io::Error| matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory);
    path.as_deref().filter(|path| !path.metadata().is_err_and(is_absent))
}

/// Reads the client's certificate and key, if there is a certificate.
fn identity(options: &Options) -> Result<Option<Arc<CertifiedKey>>, Fault> {
    let Some(path) = existing(&options.certificate) else { return Ok(None) };
    let (bytes, password) = (files::read(path).map_err(Fault::Invalid)?, options.key_password.as_ref());
    let chain = files::store(&bytes, password).chain().map_err(files::in_file(path)).map_err(Fault::Invalid)?;
    let path = options.key.as_deref().ok_or_else(|| Fault::Invalid("sslcert needs sslkey".to_owned()))?;
    let in_key = |why: &str| files::in_file(path)(why.replace("ssl.key.password", "sslpassword"));
    let file = path.metadata().map_err(|error| Fault::Invalid(in_key(&error.to_string())))?;
    if !file.is_file() || file.mode() & if file.uid() == 0 { 0o037 } else { 0o077 } != 0 {
        return Err(Fault::Invalid(in_key("a key must be a file with the mode 0600, or 0640 if root owns it")));
    }
    let key = files::store(&files::read(path).map_err(Fault::Invalid)?, password).private_key(None);
    let key =
        key.map_err(|why| if why.contains("convert it") { Fault::Unsupported } else { Fault::Invalid }(in_key(&why)))?;
    let key = files::provider().key_provider.load_private_key(key);
    let key =
        key.map_err(|_| Fault::Unsupported(in_key("the key must be RSA of at least 2,048 bits, ECDSA or Ed25519")))?;
    // rustls's own comparison refuses X.509 version 1.
    if key.public_key().as_deref() != Some(&certificate::public_key(&chain[0])?) {
        return Err(Fault::Invalid(in_key("this is not the key of the certificate")));
    }
    Ok(Some(Arc::new(CertifiedKey::new(chain, key))))
}

/// Offers the client's certificate, and notes whether it was sent.
#[derive(Debug)]
struct Identity {
    own: Option<Arc<CertifiedKey>>,
    is_sent: AtomicBool,
}

impl ResolvesClientCert for Identity {
    fn resolve(&self, _: &[&[u8]], schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        let own = self.own.clone().filter(|own| own.key.choose_scheme(schemes).is_some());
        self.is_sent.store(own.is_some(), Ordering::Relaxed);
        own
    }

    fn has_certs(&self) -> bool {
        self.own.is_some()
    }
}

/// Verifies the server of one handshake. The handshake's signature is checked in every mode.
#[derive(Debug)]
struct Verifier {
    trust: Option<Trust>,
    /// The host that the certificate must name.
    host: Option<String>,
    algorithms: WebPkiSupportedAlgorithms,
    /// Why the certificate was refused.
    fault: OnceLock<Fault>,
}

impl Verifier {
    /// Checks a handshake's signature with any algorithm of its scheme.
    fn verify_signature(
        &self,
        scheme: SignatureScheme,
        message: &[u8],
        own: &[u8],
        signature: &[u8],
    ) -> Result<HandshakeSignatureValid, Error> {
        let key = certificate::public_key(own).map_err(|_| CertificateError::BadEncoding)?;
        let mut algorithms = self.algorithms.mapping.iter().filter(|it| it.0 == scheme).flat_map(|it| it.1);
        let is_valid = algorithms.any(|it| Signed::verify(*it, &key, message, signature) == Some(true));
        is_valid.then(HandshakeSignatureValid::assertion).ok_or(CertificateError::BadSignature.into())
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let verify = |trust| {
            let own = Certificate::read(own)?;
            let issuers = Vec::from_iter(issuers.iter().filter_map(|it| Certificate::read(it).ok()));
            chain::verify(&own, &issuers, trust, now.as_secs())?;
            self.host.as_deref().map_or(Ok(()), |host| names::verify_host(&own, host))
        };
        self.trust.as_ref().map_or(Ok(()), verify).map_err(|fault| {
            self.fault.get_or_init(|| fault);
            CertificateError::ApplicationVerificationFailure
        })?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        own: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.verify_signature(signature.scheme, message, own, signature.signature())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        own: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if let Some((_, scheme)) = PSS_SCHEMES.into_iter().find(|(code, _)| *code == u16::from(signature.scheme)) {
            return self.verify_signature(scheme, message, own, signature.signature());
        }
        let key = certificate::public_key(own).map_err(|_| CertificateError::BadEncoding)?;
        verify_tls13_signature_with_raw_key(message, &key.into(), signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes().into_iter().chain(PSS_SCHEMES.map(|(code, _)| code.into())).collect()
    }
}

#[cfg(test)]
mod tests;
