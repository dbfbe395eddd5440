//! TLS as a client that verifies host names: for the command line, and for fetching a token issuer's keys.

use std::path::Path;
use std::sync::Arc;

use rustls::pki_types::CertificateDer;
use rustls::{ClientConfig, RootCertStore};
use ureq::tls::{Certificate, ClientCert, PrivateKey, TlsConfig};

use super::files;

/// The files of a client.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClientFiles<'a> {
    /// The authorities to trust. `None` trusts the system's.
    pub truststore: Option<&'a Path>,
    /// The client's own certificate chain and private key.
    pub identity: Option<(&'a Path, &'a Path)>,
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
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(self.roots()?);
        let builder = ClientConfig::builder_with_provider(files::provider()).with_safe_default_protocol_versions();
        let builder = builder.map_err(|error| error.to_string())?.with_root_certificates(roots);
        let Some((chain, key)) = self.identity else { return Ok(Arc::new(builder.with_no_client_auth())) };
        let (certificates, key) =
            (files::certificates(chain, &files::read(chain)?)?, files::private_key(key, &files::read(key)?)?);
        let config = builder.with_client_auth_cert(certificates, key);
        config.map(Arc::new).map_err(|error| format!("{}: {}", chain.display(), super::explain(&error)))
    }

    /// Builds the configuration for HTTPS.
    pub fn for_http(&self) -> Result<TlsConfig, String> {
        let convert = |all: Vec<CertificateDer<'_>>| -> Vec<_> {
            all.iter().map(|certificate| Certificate::from_der(certificate).to_owned()).collect()
        };
        let identity = |(chain, key): (&Path, &Path)| {
            let chain = convert(files::certificates(chain, &files::read(chain)?)?);
            let key =
                PrivateKey::from_pem(&files::read(key)?).map_err(|_| format!("{}: no private key", key.display()))?;
            Ok::<_, String>(ClientCert::new_with_certs(&chain, key))
        };
        let builder = TlsConfig::builder().unversioned_rustls_crypto_provider(files::provider());
        Ok(builder
            .root_certs(convert(self.roots()?).into())
            .client_cert(self.identity.map(identity).transpose()?)
            .build())
    }
}
