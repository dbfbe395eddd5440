//! Mutual TLS between nodes. Nodes change their addresses, so a node is recognised by its certificate's chain and
//! subject, not by a host name.

use std::collections::BTreeSet;
use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;

use parking_lot::RwLock;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};
use tokio_rustls::TlsConnector;

use super::subject::{Subject, warn_of_second_name};
use super::{ReadHalf, Tls, WriteHalf, explain};
use crate::config::security::{Mapping, PeerSettings, PeerTls, SubjectFormat};
use crate::types::acl::{USER_PREFIX, names};

/// The first bytes of a TLS connection. A plain one starts with the length of a hello, which is far below 0x0316.
const HANDSHAKE_RECORD: [u8; 2] = [0x16, 0x03];

/// Secures the connections of the peer port. The default uses no TLS.
#[derive(Clone, Debug, Default)]
pub(crate) struct PeerTransport(Option<Arc<Secured>>);

#[derive(Debug)]
struct Secured {
    settings: PeerSettings,
    tls: Arc<Tls>,
    /// The certificate that this node started with.
    own: CertificateDer<'static>,
    /// The subjects for which [`PeerSettings::shared_mapping`] holds. `None` until every member has recorded its own.
    members: RwLock<Option<BTreeSet<String>>>,
}

impl Secured {
    /// Returns the principal of a node. Without a subject, its alternative names stand for that.
    fn principal(&self, subject: &Subject, mapping: &Mapping) -> Option<String> {
        if !subject.written(SubjectFormat::Java).is_empty() {
            return subject.principal(&self.settings.tls, mapping);
        }
        Some(subject.alternatives()).filter(|all| !all.is_empty()).map(|all| format!("{USER_PREFIX}{}", all.join(",")))
    }

    fn is_listed(&self, subject: &Subject, mapping: &Mapping) -> bool {
        let Some(principal) = self.principal(subject, mapping) else { return false };
        let own = [self.own.clone(), self.tls.loaded.read().chain[0].clone()];
        let own = own.iter().filter(|_| self.settings.admits_self).flat_map(Subject::of);
        let own: Vec<String> = own.filter_map(|own| self.principal(&own, mapping)).collect();
        let is_own = |name: &str| own.iter().flat_map(|own| names(own)).any(|own| own == name);
        let found = names(&principal).position(|name| self.settings.principals.contains(name) || is_own(name));
        if found > Some(0) {
            warn_of_second_name(&principal, "katomic.rpc.principals");
        }
        found.is_some()
    }

    fn is_for_seed(&self, certificate: &CertificateDer<'_>, subject: &Subject) -> bool {
        self.settings.hosts.iter().any(|host| {
            match (ParsedCertificate::try_from(certificate), ServerName::try_from(&**host)) {
                // As in Java, the common name counts if there are no alternative names.
                _ if subject.alternatives().is_empty() => {
                    subject.written(SubjectFormat::Java).split(',').any(|it| it.strip_prefix("CN=") == Some(host))
                }
                (Ok(parsed), Ok(name)) => rustls::client::verify_server_name(&parsed, &name).is_ok(),
                _ => false,
            }
        })
    }

    fn admit(&self, chain: Option<&[CertificateDer<'_>]>) -> io::Result<()> {
        let certificate = chain.and_then(<[_]>::first).ok_or(io::ErrorKind::PermissionDenied)?;
        let (subject, mapping) = (Subject::of(certificate)?, &self.settings.tls.mapping);
        if self.is_listed(&subject, mapping) || self.is_for_seed(certificate, &subject) {
            return Ok(());
        }
        let written = subject.written(SubjectFormat::Java);
        let why = if !self.settings.shared_mapping.as_ref().is_some_and(|shared| self.is_listed(&subject, shared)) {
            let principal = self.principal(&subject, mapping).unwrap_or(written);
            format!("katomic.rpc.principals does not list {:?}", names(&principal).next().unwrap_or_default())
        } else if self.members.read().as_ref().is_none_or(|members| members.contains(&written)) {
            return Ok(());
        } else {
            format!(
                "{written:?} is no member, and new ones take rules only from listener.name.rpc.ssl.principal.mapping.rules"
            )
        };
        Err(io::Error::new(io::ErrorKind::PermissionDenied, why))
    }

    async fn accept(&self, (mut reader, writer): (ReadHalf, WriteHalf)) -> io::Result<(ReadHalf, WriteHalf)> {
        let mut first = [0; 2];
        reader.read_exact(&mut first).await?;
        let reader = io::Cursor::new(first).chain(reader);
        if first == HANDSHAKE_RECORD {
            let stream = self.tls.acceptor().accept(tokio::io::join(reader, writer)).await?;
            self.admit(stream.get_ref().1.peer_certificates())?;
            Ok(split(stream))
        } else if self.settings.step == PeerTls::Require {
            Err(io::Error::new(io::ErrorKind::PermissionDenied, "no TLS, and katomic.rpc.tls is require"))
        } else {
            Ok((Box::new(reader), writer))
        }
    }
}

fn split(stream: impl AsyncRead + AsyncWrite + Send + Sync + 'static) -> (ReadHalf, WriteHalf) {
    let (reader, writer) = tokio::io::split(stream);
    (Box::new(reader), Box::new(writer))
}

impl PeerTransport {
    /// Creates the transport. `tls` holds the certificates of `settings`.
    pub fn new(settings: &PeerSettings, tls: Arc<Tls>) -> Result<Self, String> {
        let chain = tls.loaded.read().chain.clone();
        let secured = Secured { settings: settings.clone(), tls, own: chain[0].clone(), members: RwLock::default() };
        secured.admit(Some(&chain)).map_err(|error| format!("this node's own certificate: {error}"))?;
        Ok(Self(Some(Arc::new(secured))))
    }

    /// Returns why no node would accept this one's certificate, whichever authorities it trusts.
    pub fn defect(&self) -> Option<String> {
        use rustls::CertificateError::{InvalidPurpose, InvalidPurposeContext, Other};
        let loaded = self.0.as_ref()?.tls.loaded.read().clone();
        match loaded.verifier.verify_client_cert(&loaded.chain[0], &loaded.chain[1..], UnixTime::now()).err()? {
            error @ rustls::Error::InvalidCertificate(InvalidPurpose | InvalidPurposeContext { .. } | Other(_)) => {
                Some(format!("other nodes refuse this node's certificate: {}", explain(&error)))
            }
            _ => None,
        }
    }

    /// Returns whether every caller must show a node's certificate.
    pub fn is_closed(&self) -> bool {
        self.0.as_ref().is_some_and(|secured| secured.settings.step == PeerTls::Require)
    }

    /// Returns this node's subject, if nodes are recognised by mapping rules.
    pub fn subject_to_record(&self) -> Option<String> {
        let has_rules =
            |settings: &PeerSettings| settings.shared_mapping.is_some() || !settings.tls.mapping.is_default();
        let secured = self.0.as_ref().filter(|secured| has_rules(&secured.settings))?;
        Some(Subject::of(&secured.tls.loaded.read().chain[0]).ok()?.written(SubjectFormat::Java))
    }

    /// Limits the mapping rules of all listeners to these subjects.
    pub fn set_members(&self, subjects: &BTreeSet<String>) {
        self.0.iter().for_each(|secured| *secured.members.write() = Some(subjects.clone()));
    }

    /// Secures a connection from `peer`.
    pub async fn accept(
        &self,
        halves: (ReadHalf, WriteHalf),
        peer: &(dyn std::fmt::Display + Sync),
    ) -> io::Result<(ReadHalf, WriteHalf)> {
        let Some(secured) = &self.0 else { return Ok(halves) };
        secured.accept(halves).await.inspect_err(|error| secured.tls.report(peer, error))
    }

    /// Secures a connection to another node.
    pub async fn connect(&self, (reader, writer): (ReadHalf, WriteHalf)) -> io::Result<(ReadHalf, WriteHalf)> {
        let Some(secured) = self.0.as_ref().filter(|secured| secured.settings.step >= PeerTls::Use) else {
            return Ok((reader, writer));
        };
        let config = secured.tls.loaded.read().client.clone().ok_or(io::ErrorKind::InvalidInput)?;
        // An address as the name sends no SNI.
        let connecting =
            TlsConnector::from(config).connect(Ipv4Addr::UNSPECIFIED.into(), tokio::io::join(reader, writer));
        let stream =
            connecting.await.map_err(|error| io::Error::new(error.kind(), format!("TLS: {}", explain(&error))))?;
        secured.admit(stream.get_ref().1.peer_certificates())?;
        Ok(split(stream))
    }
}
