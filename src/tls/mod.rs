//! TLS for the Kafka, admin and peer ports: certificates that are reloaded while the node runs, and the principal of
//! the other side's certificate.
//!
//! Begin reading at `Tls::open`, and then `Tls::accept`.

mod any_host;
pub(crate) mod client;
mod files;
pub(crate) mod lenient;
mod peers;
mod stores;
mod subject;
#[cfg(test)]
pub(crate) mod tests;

use std::io;
use std::sync::Arc;

use metrics::{Unit, counter, describe_counter, describe_gauge, gauge};
use parking_lot::{Mutex, RwLock};
use rustls::pki_types::ServerName;
use rustls::server::ParsedCertificate;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use crate::config::log_throttle::LogThrottle;
use crate::config::security::TlsSettings;
use files::{Contents, Loaded};
pub(crate) use peers::PeerTransport;
use subject::Subject;
pub(crate) use subject::warn_of_second_name;

/// The read half of a connection that may or may not use TLS.
pub(crate) type ReadHalf = Box<dyn AsyncRead + Send + Sync + Unpin>;
/// The write half of such a connection. Written bytes may stay in a buffer until it is flushed.
pub(crate) type WriteHalf = Box<dyn AsyncWrite + Send + Sync + Unpin>;

/// The certificates of one listener.
pub(crate) struct Tls {
    settings: TlsSettings,
    loaded: RwLock<Arc<Loaded>>,
    /// The files as they were last read, valid or not. `None` if they could not be read.
    seen: Mutex<Option<Contents>>,
}

impl std::fmt::Debug for Tls {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.settings.fmt(f)
    }
}

impl Tls {
    /// Reads the files. The error names the file and what is wrong with it.
    pub fn open(settings: TlsSettings) -> Result<Self, String> {
        let contents = Contents::read(&settings)?;
        let loaded = RwLock::new(Arc::new(contents.load(&settings)?));
        let tls = Self { settings, loaded, seen: Mutex::new(Some(contents)) };
        tls.publish(true);
        Ok(tls)
    }

    /// Reads the files again, and uses them for new connections if they have changed and are valid. Blocks.
    ///
    /// It compares contents, because Kubernetes replaces a secret by switching a link, which changes no file's time.
    pub fn refresh(&self) {
        let mut seen = self.seen.lock();
        let contents = Contents::read(&self.settings);
        if contents.as_ref().ok() == seen.as_ref() {
            return;
        }
        let (listener, loaded) = (&self.settings.listener, contents.clone().and_then(|new| new.load(&self.settings)));
        *seen = contents.ok();
        match loaded {
            Ok(loaded) => {
                *self.loaded.write() = Arc::new(loaded);
                tracing::info!(listener, "new connections use the changed certificates");
                self.publish(true);
            }
            Err(error) => {
                tracing::error!(listener, error, "the changed certificates are invalid; the old ones stay in use");
                self.publish(false);
            }
        }
    }

    fn publish(&self, is_current: bool) {
        let listener = [("listener", self.settings.listener.clone())];
        gauge!("katomic_tls_certificate_expiry_timestamp_seconds", &listener).set(self.loaded.read().expires as f64);
        gauge!("katomic_tls_reload_failed", &listener).set(f64::from(!is_current));
    }

    /// Runs the server's side of a handshake. Returns the principal too, if the client sent a certificate.
    pub async fn accept<S>(&self, stream: S) -> io::Result<(TlsStream<S>, Option<String>)>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let stream = self.acceptor().accept(stream).await?;
        let Some([certificate, ..]) = stream.get_ref().1.peer_certificates() else { return Ok((stream, None)) };
        let subject = Subject::of(certificate)?;
        let principal = subject.principal(&self.settings, &self.settings.mapping).ok_or_else(|| {
            let subject = subject.written(self.settings.subject_format);
            io::Error::other(format!("no principal mapping rule matches {subject:?}"))
        })?;
        Ok((stream, Some(principal)))
    }

    /// Returns whether this listener's own certificate is for a host name.
    pub fn is_for(&self, host: &str) -> bool {
        let loaded = self.loaded.read();
        let both = ParsedCertificate::try_from(&loaded.chain[0]).ok().zip(ServerName::try_from(host).ok());
        both.is_some_and(|(certificate, name)| rustls::client::verify_server_name(&certificate, &name).is_ok())
    }

    fn acceptor(&self) -> TlsAcceptor {
        TlsAcceptor::from(self.loaded.read().server.clone())
    }

    /// Counts and logs a failed handshake.
    pub fn report(&self, peer: &dyn std::fmt::Display, error: &io::Error) {
        static THROTTLE: LogThrottle = LogThrottle::new();
        if !is_failure(error) {
            return;
        }
        let listener = &self.settings.listener;
        counter!("katomic_tls_handshake_failures_total", "listener" => listener.clone()).increment(1);
        if let Some(left_out) = THROTTLE.allow() {
            tracing::warn!(listener, %peer, error = explain(error), left_out, "a TLS handshake failed");
        }
    }
}

/// Returns whether a handshake has failed. A connection that is just closed is no failure: port checks do that.
pub(crate) fn is_failure(error: &io::Error) -> bool {
    !matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset)
}

/// Returns an error's text, with the remedy for the certificates that rustls refuses and other libraries accept.
pub(crate) fn explain(error: &dyn std::fmt::Display) -> String {
    let text = error.to_string();
    if text.contains("UnsupportedCertVersion") {
        format!("{text}: the certificate is X.509 version 1; issue it again with an extension, such as subjectAltName")
    } else if text.contains("CaUsedAsEndEntity") {
        format!("{text}: the certificate is that of an authority; issue one with basicConstraints=CA:FALSE")
    } else if text.contains("InvalidPurpose") || text.contains("extended key usage") {
        format!("{text}: a node's certificate needs the extendedKeyUsage serverAuth, and a client's clientAuth")
    } else {
        text
    }
}

/// Registers the help texts of this module's metrics.
pub(crate) fn describe_metrics() {
    describe_gauge!(
        "katomic_tls_certificate_expiry_timestamp_seconds",
        Unit::Seconds,
        "When the first certificate of a listener's chain expires"
    );
    describe_gauge!("katomic_tls_reload_failed", "1 if a listener's changed certificate files are invalid");
    describe_counter!("katomic_tls_handshake_failures_total", "Failed TLS handshakes, by listener");
}
