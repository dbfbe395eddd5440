//! Tests of who gets through the peer port, of subjects, and of reloading.

use std::path::{Path, PathBuf};

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DistinguishedName, DnType, IsCa, KeyPair};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::*;
use crate::config::security::{PeerSettings, PeerTls, Security, SubjectFormat};
use crate::config::{Choices, Config, SettingValue};

/// A certificate authority with its files.
pub(crate) struct Authority {
    issuer: CertifiedIssuer<'static, KeyPair>,
    dir: tempfile::TempDir,
}

impl Authority {
    pub fn new() -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let issuer = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("ca.pem"), issuer.pem()).unwrap();
        Self { issuer, dir }
    }

    /// Writes a key and a certificate for `CN=name,O=Test`. The serial number is the name.
    fn issue(&self, name: &str) -> PathBuf {
        let (mut params, key) = (CertificateParams::default(), KeyPair::generate().unwrap());
        params.serial_number = Some(name.as_bytes().to_vec().into());
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::OrganizationName, "Test");
        params.distinguished_name.push(DnType::CommonName, name);
        let path = self.dir.path().join(format!("{name}.pem"));
        std::fs::write(&path, params.signed_by(&key, &self.issuer).unwrap().pem() + &key.serialize_pem()).unwrap();
        path
    }

    fn revoke(&self, name: &str) -> PathBuf {
        let day = rcgen::date_time_ymd(2020, 1, 1);
        let revoked = rcgen::RevokedCertParams {
            serial_number: name.as_bytes().to_vec().into(),
            revocation_time: day,
            reason_code: None,
            invalidity_date: None,
        };
        let list = rcgen::CertificateRevocationListParams {
            this_update: day,
            next_update: rcgen::date_time_ymd(2120, 1, 1),
            crl_number: 1.into(),
            issuing_distribution_point: None,
            revoked_certs: vec![revoked],
            key_identifier_method: rcgen::KeyIdMethod::Sha256,
        };
        let path = self.dir.path().join("crl.pem");
        std::fs::write(&path, list.signed_by(&self.issuer).unwrap().pem().unwrap()).unwrap();
        path
    }

    /// Returns the settings of a node that trusts this authority, and admits `CN=node` and `CN=client`.
    fn settings(&self, certificate: &Path, step: &str) -> PeerSettings {
        let (truststore, certificate) = (self.dir.path().join("ca.pem"), certificate.to_str().unwrap());
        let set = [
            ("katomic.rpc.tls", step),
            ("katomic.rpc.principals", "User:CN=node,O=Test;User:CN=client,O=Test"),
            ("ssl.keystore.location", certificate),
            ("ssl.truststore.location", truststore.to_str().unwrap()),
        ];
        let set = set.map(|(key, value)| (key.to_owned(), SettingValue::Text(value.to_owned()))).into();
        Security::of(&Config::resolve(&[Choices { set, ..Choices::default() }]).unwrap()).unwrap().peers.unwrap()
    }

    /// Returns the transport of a node that admits only `CN=node`.
    fn node(&self, step: PeerTls) -> PeerTransport {
        let settings = self.settings(&self.issue("node"), "use");
        transport(&PeerSettings { step, principals: ["User:CN=node,O=Test".into()].into(), ..settings })
    }
}

fn transport(settings: &PeerSettings) -> PeerTransport {
    PeerTransport::new(settings, Arc::new(Tls::open(settings.tls.clone()).unwrap())).unwrap()
}

/// Returns whether a message gets from `caller` to `callee`.
async fn reaches(caller: &PeerTransport, callee: &PeerTransport) -> bool {
    let halves = |stream| -> (ReadHalf, WriteHalf) {
        let (reader, writer) = tokio::io::split(stream);
        (Box::new(reader), Box::new(writer))
    };
    let (near, far) = tokio::io::duplex(1 << 16);
    let calling = async {
        let (mut reader, mut writer) = caller.connect(halves(near)).await?;
        writer.write_all(b"hello").await?;
        writer.flush().await?;
        reader.read_u8().await
    };
    let answering = async {
        let (mut reader, _writer) = callee.accept(halves(far), &"test").await?;
        let mut message = [0; 5];
        reader.read_exact(&mut message).await.map(|_| message)
    };
    tokio::join!(calling, answering).1.is_ok_and(|message| message == *b"hello")
}

#[tokio::test]
async fn peers_at_adjacent_tls_rollout_steps_can_connect() {
    let authority = Authority::new();
    let secured = [PeerTls::Accept, PeerTls::Use, PeerTls::Require].map(|step| authority.node(step));
    let steps: Vec<_> = std::iter::once(PeerTransport::default()).chain(secured).collect();
    for (from, caller) in steps.iter().enumerate() {
        for (to, callee) in steps.iter().enumerate() {
            let expected = if from >= 2 { to >= 1 } else { to <= 2 };
            assert_eq!(reaches(caller, callee).await, expected, "step {from} to step {to}");
        }
    }
}

#[tokio::test]
async fn peer_tls_without_listed_principals_accepts_only_the_nodes_own_subject() {
    let authority = Authority::new();
    let settings = |name| authority.settings(&authority.issue(name), "require");
    let node = transport(&PeerSettings { principals: Default::default(), admits_self: true, ..settings("node") });
    assert!(reaches(&authority.node(PeerTls::Require), &node).await);
    assert!(!reaches(&transport(&settings("client")), &node).await);
}

#[tokio::test]
async fn peer_tls_accepts_only_listed_subjects_signed_by_the_trusted_ca() {
    let (authority, other) = (Authority::new(), Authority::new());
    let node = authority.node(PeerTls::Require);
    for certificate in [authority.issue("client"), other.issue("node")] {
        let stranger = transport(&authority.settings(&certificate, "require"));
        assert!(!reaches(&stranger, &node).await && !reaches(&node, &stranger).await, "{certificate:?}");
    }
    let mut strict = authority.settings(&authority.issue("client"), "require");
    assert!(reaches(&transport(&strict), &transport(&strict)).await);
    strict.tls.revocations = Some(authority.revoke("node"));
    let revoked = transport(&authority.settings(&authority.issue("node"), "require"));
    assert!(!reaches(&revoked, &transport(&strict)).await && !reaches(&transport(&strict), &revoked).await);
}

#[test]
fn changed_certificate_files_are_reloaded_unless_they_are_invalid() {
    let authority = Authority::new();
    let path = authority.issue("node");
    let tls = Tls::open(authority.settings(&path, "use").tls).unwrap();
    let subject = |format| Subject::of(&tls.loaded.read().chain[0]).unwrap().written(format);
    assert_eq!([subject(SubjectFormat::Java), subject(SubjectFormat::Legacy)], ["CN=node,O=Test", "O=Test,CN=node"]);
    let (old, new) = (std::fs::read_to_string(&path).unwrap(), std::fs::read_to_string(authority.issue("b")).unwrap());
    let key_at = |pem: &str| pem.find("-----BEGIN PRIVATE").unwrap();
    for invalid in ["garbage".to_owned(), format!("{}{}", &new[..key_at(&new)], &old[key_at(&old)..])] {
        std::fs::write(&path, invalid).unwrap();
        tls.refresh();
        assert_eq!(subject(SubjectFormat::Java), "CN=node,O=Test");
    }
    std::fs::write(&path, format!("\u{feff}{}", new.replace('\n', "\r\n"))).unwrap();
    tls.refresh();
    assert_eq!(subject(SubjectFormat::Java), "CN=b,O=Test");
}

#[test]
fn certificate_subjects_are_formatted_as_by_java_and_openssl() {
    use base64::Engine;
    for line in include_str!("samples/subjects.txt").lines() {
        let [java, openssl, certificate] = line.split('\t').collect::<Vec<_>>()[..] else { panic!("{line}") };
        let subject =
            Subject::of(&base64::engine::general_purpose::STANDARD.decode(certificate).unwrap().into()).unwrap();
        assert_eq!(
            [SubjectFormat::Java, SubjectFormat::OpenSsl].map(|format| subject.written(format)),
            [java, openssl]
        );
    }
}
