//! Folders and certificates.

use std::path::{Path, PathBuf};

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DistinguishedName, DnType, IsCa, KeyPair};

/// Lists the files below a folder that may change meanwhile. Leaves out those that a store is about to rename.
pub fn paths(dir: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    let mut all: Vec<_> = entries.flat_map(|path| if path.is_dir() { paths(&path) } else { vec![path] }).collect();
    all.retain(|path| !path.file_name().unwrap().to_string_lossy().contains('#'));
    all.sort();
    all
}

/// Copies a folder, except the files that are deleted meanwhile.
pub fn copy(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for path in paths(from) {
        let target = to.join(path.strip_prefix(from).unwrap());
        std::fs::create_dir_all(target.parent().unwrap()).unwrap();
        assert!(std::fs::copy(&path, target).is_ok() || !path.exists());
    }
}

/// Writes `ca.pem`, and a file with a certificate and its key for each name.
pub fn issue_certificates(dir: &Path, hosts: &[&str], names: &[&str]) {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let issuer = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
    std::fs::write(dir.join("ca.pem"), issuer.pem()).unwrap();
    for name in names {
        let hosts: Vec<String> = hosts.iter().map(ToString::to_string).collect();
        let (mut params, key) = (CertificateParams::new(hosts).unwrap(), KeyPair::generate().unwrap());
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, *name);
        let pem = params.signed_by(&key, &issuer).unwrap().pem() + &key.serialize_pem();
        std::fs::write(dir.join(format!("{name}.pem")), pem).unwrap();
    }
}
