//! Reads keys and certificates from PEM, DER, PKCS#12 and JKS files. The content says which it is.
//!
//! No error quotes the file.

mod jks;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use p12_keystore::error::Error;
use p12_keystore::{KeyStore, Pkcs12Archive, Pkcs12ImportPolicy};
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer};
use x509_cert::Certificate;
use x509_cert::der::asn1::{Any, ObjectIdentifier};
use x509_cert::der::{Decode, Encode, Tag, TagNumber};

use crate::config::blanks;

/// The first byte of everything in DER that is read here.
const SEQUENCE: u8 = 0x30;

/// A file's content, and what opens it.
#[derive(Clone, Copy)]
pub(super) struct Store<'a> {
    pub bytes: &'a [u8],
    pub password: Option<&'a str>,
}

enum Format {
    Pem,
    Der,
    Pkcs12,
    Jks,
}

type Certificates = Vec<CertificateDer<'static>>;

impl Store<'_> {
    fn format(self) -> Format {
        // A PKCS#12 store begins with its version, 3. An OpenSSL key begins with 0 or 1.
        let has_version = |at: usize| self.bytes.get(at..at + 3) == Some(&[2, 1, 3]);
        match self.bytes {
            bytes if jks::has_magic(bytes) => Format::Jks,
            [SEQUENCE, length, ..] if has_version(2 + usize::from(length.saturating_sub(0x80))) => Format::Pkcs12,
            [SEQUENCE, ..] if memchr::memmem::find(self.bytes, b"-----BEGIN").is_none() => Format::Der,
            _ => Format::Pem,
        }
    }

    /// Returns the PEM objects whose label ends like this. They may be indented, or stand in one line.
    fn pem(self, label: &str) -> Result<Vec<Vec<u8>>, String> {
        let (text, mut all) = (blanks::plain(&String::from_utf8_lossy(self.bytes)), Vec::new());
        let lines: Vec<&str> = text.split(['\n', '\r']).filter(|line| !line.trim_start().starts_with('#')).collect();
        let text = lines.concat().replace(r"\n", "");
        for (own, rest) in text.split("-----BEGIN ").skip(1).filter_map(|part| part.split_once("-----")) {
            if own.ends_with(label) && own != "TRUSTED CERTIFICATE" {
                if rest.contains("Proc-Type") {
                    return Err("has OpenSSL's old key encryption; convert it with `openssl pkcs8 -topk8`".to_owned());
                }
                let body = rest.split_once("-----END").map(|(body, _)| body.split_whitespace().collect::<String>());
                all.push(body.and_then(|it| BASE64.decode(it).ok()).ok_or(format!("has a damaged {label}"))?);
            }
        }
        Ok(all)
    }

    fn archive(self) -> Result<Pkcs12Archive, String> {
        Pkcs12Archive::from_pkcs12(self.bytes, self.password.unwrap_or_default()).map_err(unreadable)
    }

    /// Returns the first private key of a PKCS#12 store, with its chain.
    fn identity(self) -> Result<(Vec<u8>, Vec<Vec<u8>>), String> {
        let store = KeyStore::from_pkcs12(self.bytes, self.password.unwrap_or_default(), Pkcs12ImportPolicy::Strict);
        let store = store.map_err(unreadable)?;
        let (_, own) = store.private_key_chain().ok_or("holds no private key with a certificate")?;
        Ok((own.key().as_der().to_vec(), own.certs().iter().map(|it| it.as_der().to_vec()).collect()))
    }

    /// Returns the certificate of a keystore's key, and those of its issuers.
    pub fn chain(self) -> Result<Certificates, String> {
        some_certificates(match self.format() {
            Format::Pem => self.pem("CERTIFICATE")?,
            Format::Der => Certificate::from_der(self.bytes).map(|_| self.bytes.to_vec()).into_iter().collect(),
            Format::Pkcs12 => self.identity()?.1,
            Format::Jks => jks::entries(self)?.into_iter().find(|it| it.key.is_some()).unwrap_or_default().chain,
        })
    }

    /// Returns what a truststore trusts. As in Java, that leaves out the issuers in the chain of a key.
    pub fn authorities(self) -> Result<Certificates, String> {
        some_certificates(match self.format() {
            Format::Pem | Format::Der => return self.chain(),
            Format::Pkcs12 => {
                let Pkcs12Archive { keys, certs, .. } = self.archive()?;
                let trusted = certs.iter().filter(|it| keys.is_empty() || it.trusted || it.local_key_id.is_some());
                trusted.map(|it| it.cert.as_der().to_vec()).collect()
            }
            Format::Jks => jks::entries(self)?.into_iter().filter_map(|it| it.chain.into_iter().next()).collect(),
        })
    }

    /// Returns the first private key. Its password is that of the store unless one is given.
    pub fn private_key(self, password: Option<&str>) -> Result<PrivateKeyDer<'static>, String> {
        let password = password.or(self.password).unwrap_or_default();
        let key = match self.format() {
            Format::Pem => self.pem("PRIVATE KEY")?.into_iter().next().ok_or("holds no private key")?,
            Format::Der => self.bytes.to_vec(),
            Format::Pkcs12 => self.identity()?.0,
            Format::Jks => {
                let key = jks::entries(self)?.into_iter().find_map(|it| it.key).ok_or("holds no private key")?;
                jks::decrypt(&key, password)?
            }
        };
        let plain = PrivateKeyDer::try_from(&key[..]).map(|it| it.clone_key());
        plain.or_else(|_| Ok(PrivateKeyDer::Pkcs8(decrypt(&key, password)?.into())))
    }

    pub fn revocations(self) -> Result<Vec<CertificateRevocationListDer<'static>>, String> {
        let all = if matches!(self.format(), Format::Der) { vec![self.bytes.to_vec()] } else { self.pem("X509 CRL")? };
        if all.is_empty() {
            Err("holds no revocation list".to_owned())
        } else {
            Ok(all.into_iter().map(Into::into).collect())
        }
    }
}

fn some_certificates(all: Vec<Vec<u8>>) -> Result<Certificates, String> {
    match all.is_empty() {
        true => Err("holds no certificate in PEM, DER, JKS or PKCS#12 format".to_owned()),
        false => Ok(all.into_iter().map(Into::into).collect()),
    }
}

fn unreadable(error: Error) -> String {
    format!("the password of this PKCS#12 store is wrong or missing, or the store cannot be read ({error})")
}

/// Decrypts a PKCS#8 key. Only the library for PKCS#12 has the old ciphers and bounds their work, so the key is put
/// into a store (RFC 7292) for it.
fn decrypt(key: &[u8], password: &str) -> Result<Vec<u8>, String> {
    let wrap = |tag, content: &[u8]| Any::new(tag, content)?.to_der();
    let typed = |oid: &str, content: &[u8]| {
        let content = wrap(Tag::ContextSpecific { constructed: true, number: TagNumber(0) }, content)?;
        wrap(Tag::Sequence, &[ObjectIdentifier::new_unwrap(oid).to_der()?, content].concat())
    };
    let data = |item: &[u8]| typed("1.2.840.113549.1.7.1", &wrap(Tag::OctetString, &wrap(Tag::Sequence, item)?)?);
    let store = typed("1.2.840.113549.1.12.10.1.2", key)
        .and_then(|bag| wrap(Tag::Sequence, &[3_u8.to_der()?, data(&data(&bag)?)?].concat()));
    match Pkcs12Archive::from_pkcs12(&store.unwrap_or_default(), password).map(|mut it| it.keys.pop()) {
        Ok(Some(bag)) => Ok(bag.key.as_der().to_vec()),
        Err(Error::UnsupportedEncryptionScheme) => {
            Err("the key's cipher is not supported; convert it with `openssl pkcs8 -topk8`".to_owned())
        }
        _ => Err("the key is damaged, or it is encrypted and ssl.key.password is wrong or missing".to_owned()),
    }
}
