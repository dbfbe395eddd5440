//! TLS as a client that verifies host names: for the command line, the link, and for fetching a token issuer's keys.

use std::path::Path;
use std::sync::Arc;

use rustls::pki_types::CertificateDer;
use rustls::{ClientConfig, RootCertStore};
use ureq::tls::{Certificate, ClientCert, PrivateKey, TlsConfig};

use super::files;
use crate::config::blanks;
use crate::config::security::client::ClientTls;

/// The files of a client.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClientFiles<'a> {
    /// The authorities to trust. `None` trusts the system's.
    pub truststore: Option<&'a Path>,
    /// The client's own certificate chain and private key.
    pub identity: Option<(&'a Path, &'a Path)>,
}

impl From<ClientFiles<'_>> for ClientTls {
    fn from(files: ClientFiles<'_>) -> Self {
        let identity = files.identity.map(|(chain, key)| (chain.to_owned(), key.to_owned()));
        Self { truststore: files.truststore.map(Path::to_owned), identity, ..Self::default() }
    }
}

/// Reads a client's files, which may be PEM, JKS or PKCS#12, and builds its configuration.
pub(crate) fn config(tls: &ClientTls) -> Result<Arc<ClientConfig>, String> {
    trusting(authorities(tls)?, tls)
}

/// Returns the certificates that a client trusts.
pub(super) fn authorities(tls: &ClientTls) -> Result<Vec<CertificateDer<'static>>, String> {
    let Some(path) = &tls.truststore else { return Ok(rustls_native_certs::load_native_certs().certs) };
    let bytes = files::read(path)?;
    files::store(&bytes, tls.truststore_password.as_ref()).authorities().map_err(files::in_file(path))
}

/// Builds a configuration with these authorities, and with the client's own certificate if it has one.
pub(super) fn trusting(
    authorities: Vec<CertificateDer<'static>>,
    tls: &ClientTls,
) -> Result<Arc<ClientConfig>, String> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(authorities);
    let builder = ClientConfig::builder_with_provider(files::provider()).with_safe_default_protocol_versions();
    let builder = builder.map_err(|error| error.to_string())?.with_root_certificates(roots);
    let Some((chain, key)) = &tls.identity else { return Ok(Arc::new(builder.with_no_client_auth())) };
    let (of_store, of_key) = (tls.keystore_password.as_ref(), tls.key_password.as_ref().map(|it| it.0.as_str()));
    let certificates = files::store(&files::read(chain)?, of_store).chain().map_err(files::in_file(chain))?;
    let private_key = files::store(&files::read(key)?, of_store).private_key(of_key).map_err(files::in_file(key))?;
    builder.with_client_auth_cert(certificates, private_key).map(Arc::new).map_err(files::in_file(chain))
}

impl ClientFiles<'_> {
    fn roots(&self) -> Result<Vec<CertificateDer<'static>>, String> {
        match self.truststore {
            Some(path) => files::certificates(path, &files::read(path)?),
            None => Ok(rustls_native_certs::load_native_certs().certs),
        }
    }

    /// Builds the configuration for a Kafka connection.
    pub fn for_kafka(&self) -> Result<Arc<ClientConfig>, String> {
        config(&(*self).into())
    }

    /// Builds the configuration for HTTPS.
    pub fn for_http(&self) -> Result<TlsConfig, String> {
        let convert = |all: Vec<CertificateDer<'_>>| -> Vec<_> {
            all.iter().map(|certificate| Certificate::from_der(certificate).to_owned()).collect()
        };
        let identity = |(chain, key): (&Path, &Path)| {
            let chain = convert(files::certificates(chain, &files::read(chain)?)?);
            let text = blanks::plain(&String::from_utf8_lossy(&files::read(key)?));
            let pem = text.lines().map(str::trim).collect::<Vec<_>>().join("\n");
            let key = PrivateKey::from_pem(pem.as_bytes()).map_err(|_| format!("{}: no private key", key.display()))?;
            Ok::<_, String>(ClientCert::new_with_certs(&chain, key))
        };
        let builder = TlsConfig::builder().unversioned_rustls_crypto_provider(files::provider());
        Ok(builder
            .root_certs(convert(self.roots()?).into())
            .client_cert(self.identity.map(identity).transpose()?)
            .build())
    }
}
