//! Tests with servers that PostgreSQL cannot play. compat-tests/relay/test_relay_psql.py has the real one.

use std::os::unix::net::UnixStream;
use std::sync::LazyLock;

use proptest::prelude::*;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use rustls::pki_types::PrivateKeyDer;
use rustls::sign::SingleCertAndKey;
use rustls::version::{TLS12, TLS13};
use rustls::{ServerConfig, ServerConnection};

use super::*;
use crate::testing::fuzz;

/// The time of the verifications, at which rcgen's certificates are valid.
const NOW: u64 = 1_800_000_000;

fn options(version: &'static SupportedProtocolVersion) -> Options {
    Options {
        verification: Verification::IfPossible,
        authorities: None,
        trusts_system: false,
        revocations: None,
        revocations_folder: None,
        certificate: None,
        key: None,
        key_password: None,
        versions: vec![version],
        sends_name: true,
        is_direct: false,
    }
}

/// Connects to a server that shows a certificate of one key, and signs with another. Returns the name that it got.
fn handshake(options: &Options, shown: &KeyPair, signer: &KeyPair) -> Result<Option<String>, Fault> {
    let certificate = CertificateParams::default().self_signed(shown).unwrap().der().clone();
    let key = files::provider().key_provider.load_private_key(PrivateKeyDer::Pkcs8(signer.serialize_der().into()));
    let identity = SingleCertAndKey::from(CertifiedKey::new(vec![certificate], key.unwrap()));
    let builder = ServerConfig::builder_with_provider(files::provider()).with_safe_default_protocol_versions();
    let config = builder.unwrap().with_no_client_auth().with_cert_resolver(Arc::new(identity));
    let (mut near, mut far) = UnixStream::pair().unwrap();
    let server = std::thread::spawn(move || {
        let mut server = ServerConnection::new(Arc::new(config)).unwrap();
        let _ = server.complete_io(&mut far);
        server.server_name().map(str::to_owned)
    });
    connect(&mut near, "db.example", options).map(|_| server.join().unwrap())
}

#[test]
fn the_signature_of_the_handshake_is_checked_even_without_authorities() {
    let (own, other) = (KeyPair::generate().unwrap(), KeyPair::generate().unwrap());
    for options in [options(&TLS12), options(&TLS13)] {
        assert!(handshake(&options, &own, &own).is_ok());
        assert!(handshake(&options, &own, &other).is_err_and(|it| it.to_string().contains("BadSignature")));
    }
}

#[test]
fn the_name_is_sent_unless_that_is_off_and_a_direct_handshake_needs_alpn() {
    let key = KeyPair::generate().unwrap();
    assert_eq!(handshake(&options(&TLS13), &key, &key).unwrap().as_deref(), Some("db.example"));
    assert_eq!(handshake(&Options { sends_name: false, ..options(&TLS13) }, &key, &key).unwrap(), None);
    assert!(handshake(&Options { is_direct: true, ..options(&TLS13) }, &key, &key).is_err());
}

#[test]
fn a_wildcard_stands_for_one_whole_label() {
    assert!(names::matches("*.db.example", "a.DB.example"));
    for (name, host) in [("*.b.c", "b.c"), ("*.c", "a.b.c"), ("*.c", ".c"), ("a*.c", "ab.c"), ("*", "a"), ("*.", "a.")]
    {
        assert!(!names::matches(name, host), "{name} {host}");
    }
}

/// Returns the certificate of a new authority, and one that it has signed. Their names are always the same.
fn issued() -> [Vec<u8>; 2] {
    let (mut authority, key) = (CertificateParams::default(), KeyPair::generate().unwrap());
    authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    authority.distinguished_name.push(DnType::CommonName, "authority");
    let root = authority.self_signed(&key).unwrap();
    let own = CertificateParams::new(["db.example".to_owned()]).unwrap();
    let own = own.signed_by(&KeyPair::generate().unwrap(), &Issuer::new(authority, key)).unwrap();
    [root.der().to_vec(), own.der().to_vec()]
}

fn verify(own: &[u8], sent: &[u8], trusted: &[u8]) -> Result<(), Fault> {
    let trust = Trust { authorities: vec![Certificate::read(trusted)?], lists: None };
    chain::verify(&Certificate::read(own)?, &[Certificate::read(sent)?], &trust, NOW)
}

#[test]
fn an_authority_with_the_trusted_name_and_another_key_is_refused() {
    let ([root, own], [false_root, false_own]) = (issued(), issued());
    assert!(verify(&own, &false_root, &root).is_ok());
    assert!(verify(&false_own, &false_root, &root).is_err() && verify(&false_root, &root, &root).is_err());
}

proptest! {
    #![proptest_config(fuzz::cases(500))]

    #[test]
    fn hostile_certificates_cause_no_panic_and_are_refused(damage in fuzz::damage()) {
        static GOOD: LazyLock<[Vec<u8>; 2]> = LazyLock::new(issued);
        let ([root, own], signed) = (&*GOOD, |it: &[u8]| Signed::read(it).ok());
        let damaged = fuzz::damaged(own, &damage);
        let _ = (certificate::end_point(&damaged), Certificate::read(&damaged).map(|it| names::verify_host(&it, "a")));
        prop_assert_eq!(verify(&damaged, root, root).is_ok(), signed(&damaged) == signed(own));
    }
}
