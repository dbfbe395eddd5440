//! Reads X.509 certificates of any version, and checks signatures.

use aws_lc_rs::digest::{self, SHA224, SHA256, SHA384, SHA512};
use rustls::pki_types::SignatureVerificationAlgorithm;
use x509_cert::TbsCertificate;
use x509_cert::der::asn1::{AnyRef, BitStringRef, ObjectIdentifier};
use x509_cert::der::oid::AssociatedOid;
use x509_cert::der::{self, Decode, Encode, Tag, Tagged};
use x509_cert::ext::pkix::{AuthorityKeyIdentifier, SubjectKeyIdentifier};
use x509_cert::name::Name;
use x509_cert::spki::AlgorithmIdentifierRef;

use super::Fault;
use crate::tls::files;

/// RSA-PSS, as an algorithm and as a kind of key.
const PSS: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.1.10");

/// Returns the fields of a sequence.
pub(super) fn fields(sequence: &[u8]) -> der::Result<Vec<AnyRef<'_>>> {
    Vec::from_der(sequence)
}

/// A certificate or a revocation list, split into what is signed and its signature.
#[derive(Debug, PartialEq)]
pub(super) struct Signed {
    pub body: Vec<u8>,
    /// The content of the algorithm's identifier.
    algorithm: Vec<u8>,
    signature: Vec<u8>,
}

impl Signed {
    pub fn read(bytes: &[u8]) -> der::Result<Self> {
        let [body, algorithm, signature] = fields(bytes)?[..] else { return Err(Tag::Sequence.value_error().into()) };
        let signature = signature.decode_as::<BitStringRef<'_>>()?.raw_bytes().to_vec();
        Ok(Self { body: body.to_der()?, algorithm: algorithm.value().to_vec(), signature })
    }

    /// Returns whether a signature is valid, or None if the algorithm is for another kind of key.
    pub fn verify(with: &dyn SignatureVerificationAlgorithm, key: &[u8], text: &[u8], mark: &[u8]) -> Option<bool> {
        let [kind, bits] = fields(key).ok()?[..] else { return None };
        let bits = bits.decode_as::<BitStringRef<'_>>().ok()?.as_bytes()?;
        let is_pss = |algorithm: &[u8]| algorithm.get(2..).is_some_and(|it| it.starts_with(PSS.as_bytes()));
        let fits =
            *with.public_key_alg_id() == *kind.value() || is_pss(kind.value()) && is_pss(&with.signature_alg_id());
        fits.then(|| with.verify_signature(bits, text, mark).is_ok())
    }

    /// Returns the supported algorithms that may have made the signature, one for each kind of key.
    fn algorithms(&self) -> impl Iterator<Item = &'static dyn SignatureVerificationAlgorithm> {
        let all = files::provider().signature_verification_algorithms.all;
        all.iter().copied().filter(|it| *it.signature_alg_id() == *self.algorithm)
    }

    /// Returns whether the issuer's key has signed this, or None if the key does not fit a supported algorithm.
    pub fn is_signed_by(&self, issuer: &Certificate) -> Option<bool> {
        self.algorithms().find_map(|it| Self::verify(it, &issuer.key, &self.body, &self.signature))
    }
}

/// Returns a certificate's SubjectPublicKeyInfo. It reads no other field, so no oddity there matters.
pub(super) fn public_key(certificate: &[u8]) -> der::Result<Vec<u8>> {
    let body = Signed::read(certificate)?.body;
    // Version 1 leaves out the version. The serial number, the algorithm, two names and the validity follow it.
    let key = fields(&body)?.into_iter().skip_while(|it| it.tag() != Tag::Integer).nth(5);
    key.ok_or(Tag::Sequence.value_error())?.to_der()
}

/// Returns the hash of a certificate for channel binding (RFC 5929), which is that of its signature.
pub(super) fn end_point(certificate: &[u8]) -> Option<Vec<u8>> {
    let signature: AlgorithmIdentifierRef<'_> = fields(certificate).ok()?.get(1)?.decode_as().ok()?;
    let mut name = signature.oid.to_string();
    // RSA-PSS names its hash in its first parameter, and by default uses SHA-1.
    if signature.oid == PSS {
        let parameters: Vec<AnyRef<'_>> = signature.parameters?.decode_as().ok()?;
        name = match parameters.first().filter(|it| it.tag().number().value() == 0) {
            Some(hash) => AlgorithmIdentifierRef::from_der(hash.value()).ok()?.oid.to_string(),
            None => "1.2.840.113549.1.1.5".to_owned(),
        };
    }
    // Each line has the hash with RSA, with ECDSA, and alone. SHA-256 also stands in for MD5 and SHA-1.
    let hash = match &*name {
        "1.2.840.113549.1.1.4" | "1.2.840.113549.1.1.5" | "1.2.840.10045.4.1" => &SHA256,
        "1.2.840.113549.1.1.14" | "1.2.840.10045.4.3.1" | "2.16.840.1.101.3.4.2.4" => &SHA224,
        "1.2.840.113549.1.1.11" | "1.2.840.10045.4.3.2" | "2.16.840.1.101.3.4.2.1" => &SHA256,
        "1.2.840.113549.1.1.12" | "1.2.840.10045.4.3.3" | "2.16.840.1.101.3.4.2.2" => &SHA384,
        "1.2.840.113549.1.1.13" | "1.2.840.10045.4.3.4" | "2.16.840.1.101.3.4.2.3" => &SHA512,
        _ => return None,
    };
    Some(digest::digest(hash, certificate).as_ref().to_vec())
}

/// Returns the parts of a name in a form for comparison, in which case, blanks and string types do not count.
pub(super) fn comparable(name: &Name) -> Vec<String> {
    let plain = |part: String| Vec::from_iter(part.to_ascii_lowercase().split_ascii_whitespace()).join(" ");
    name.iter_rdn().map(|part| plain(part.to_string())).collect()
}

/// A certificate that is verified, or that verifies another.
#[derive(Debug, PartialEq)]
pub(super) struct Certificate {
    pub signed: Signed,
    pub fields: TbsCertificate,
    /// The SubjectPublicKeyInfo.
    key: Vec<u8>,
}

impl Certificate {
    pub fn read(bytes: &[u8]) -> der::Result<Self> {
        let signed = Signed::read(bytes)?;
        Ok(Self { fields: TbsCertificate::from_der(&signed.body)?, key: public_key(bytes)?, signed })
    }

    /// Returns an extension. It is an error if the certificate has it twice.
    pub fn extension<'a, T: Decode<'a, Error = der::Error> + AssociatedOid>(&'a self) -> der::Result<Option<T>> {
        Ok(self.fields.get_extension()?.map(|(_, extension)| extension))
    }

    /// Returns the content of an extension that has no type here.
    pub fn raw_extension(&self, id: ObjectIdentifier) -> Option<&[u8]> {
        Some(self.fields.extensions()?.iter().find(|it| it.extn_id == id)?.extn_value.as_bytes())
    }

    /// Returns whether this certificate names another as its issuer. That proves nothing yet.
    pub fn names_as_issuer(&self, other: &Self) -> bool {
        let has_other_key = |named: AuthorityKeyIdentifier| {
            let key = named.key_identifier.zip(other.extension::<SubjectKeyIdentifier>().ok().flatten());
            key.is_some_and(|(named, own)| named != own.0)
                || named.authority_cert_serial_number.is_some_and(|it| it != *other.fields.serial_number())
        };
        comparable(self.fields.issuer()) == comparable(other.fields.subject())
            && !self.extension().ok().flatten().is_some_and(has_other_key)
    }

    /// Returns whether a chain ends here. As in OpenSSL, the signature only has to fit the kind of the key.
    pub fn is_root(&self) -> bool {
        self.names_as_issuer(self)
            && (self.signed.algorithms().next().is_none() || self.signed.is_signed_by(self).is_some())
    }

    /// Returns a sentence about this certificate.
    pub fn says(&self, what: &str) -> String {
        format!("the certificate {:?} {what}", self.fields.subject().to_string())
    }

    /// Refuses this certificate unless a condition holds.
    pub fn require(&self, holds: bool, otherwise: &str) -> Result<(), Fault> {
        if holds { Ok(()) } else { Err(Fault::Invalid(self.says(otherwise))) }
    }
}
