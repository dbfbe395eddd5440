//! Verifies a server's chain of certificates by the rules of OpenSSL, which libpq uses.

use x509_cert::Version;
use x509_cert::der::Decode;
use x509_cert::der::asn1::{BitStringRef, ObjectIdentifier};
use x509_cert::der::oid::db::rfc5280 as id;
use x509_cert::ext::pkix::{BasicConstraints, ExtendedKeyUsage, KeyUsage};

use super::certificate::{Certificate, comparable};
use super::trust::Trust;
use super::{Fault, names};

/// It also ends a cycle of issuers.
const CHAIN_MAX: usize = 16;
/// Netscape's forerunner of the extended key usage, and its bit for servers.
const NETSCAPE_TYPE: (ObjectIdentifier, u8) = (ObjectIdentifier::new_unwrap("2.16.840.1.113730.1.1"), 0x40);
/// The extensions that may be critical. libpq demands no policy, so those about policies restrict nothing.
const UNDERSTOOD: [ObjectIdentifier; 11] = [
    id::ID_CE_BASIC_CONSTRAINTS,
    id::ID_CE_KEY_USAGE,
    id::ID_CE_EXT_KEY_USAGE,
    id::ID_CE_SUBJECT_ALT_NAME,
    id::ID_CE_NAME_CONSTRAINTS,
    id::ID_CE_CRL_DISTRIBUTION_POINTS,
    id::ID_CE_CERTIFICATE_POLICIES,
    id::ID_CE_POLICY_CONSTRAINTS,
    id::ID_CE_POLICY_MAPPINGS,
    id::ID_CE_INHIBIT_ANY_POLICY,
    NETSCAPE_TYPE.0,
];

/// Verifies a server's certificate, with the issuers that it has sent. `now` is in seconds since the Unix epoch.
pub(super) fn verify(own: &Certificate, sent: &[Certificate], trust: &Trust, now: u64) -> Result<(), Fault> {
    let chain = build(own, sent, &trust.authorities, now)?;
    for (at, certificate) in chain.iter().enumerate() {
        let validity = certificate.fields.validity();
        let period = format!("is valid only from {} to {}", validity.not_before, validity.not_after);
        certificate.require(is_current(certificate, now), &period)?;
        let mut extensions = certificate.fields.extensions().into_iter().flatten();
        let is_understood = extensions.all(|it| !it.critical || UNDERSTOOD.contains(&it.extn_id));
        certificate.require(is_understood, "has an unknown critical extension")?;
        let is_for_servers = |usage: ExtendedKeyUsage| usage.0.contains(&id::ID_KP_SERVER_AUTH);
        certificate.require(certificate.extension()?.is_none_or(is_for_servers), "lacks the usage serverAuth")?;
        if at == 0 {
            verify_server(certificate)?
        } else {
            verify_authority(certificate, &chain[..at])?
        }
        trust.verify_not_revoked(certificate, chain.get(at + 1).unwrap_or(certificate), now)?;
    }
    Ok(())
}

fn is_current(certificate: &Certificate, now: u64) -> bool {
    let validity = certificate.fields.validity();
    (validity.not_before.to_unix_duration().as_secs()..validity.not_after.to_unix_duration().as_secs()).contains(&now)
}

/// Returns a chain in which each certificate has signed the one before, and the last is a trusted root.
fn build<'a>(
    own: &'a Certificate,
    sent: &'a [Certificate],
    trusted: &'a [Certificate],
    now: u64,
) -> Result<Vec<&'a Certificate>, Fault> {
    let (mut chain, mut last) = (vec![own], own);
    while !last.is_root() {
        last.require(chain.len() < CHAIN_MAX, "has too many issuers")?;
        let named = Vec::from_iter(trusted.iter().chain(sent).filter(|it| last.names_as_issuer(it)));
        if !named.is_empty() && named.iter().all(|it| last.signed.is_signed_by(it).is_none()) {
            return Err(Fault::Unsupported(last.says("is signed with an algorithm that is not supported")));
        }
        // A renewed authority may stand beside its expired certificate.
        let signers = named.into_iter().filter(|it| last.signed.is_signed_by(it) == Some(true));
        let issuer = signers.min_by_key(|it| !is_current(it, now));
        let unknown = || format!("has the unknown issuer {:?}; see sslrootcert", last.fields.issuer().to_string());
        last = issuer.ok_or_else(|| Fault::Invalid(last.says(&unknown())))?;
        chain.push(last);
    }
    last.require(trusted.contains(last), "is its own issuer, and is not trusted; see sslrootcert")?;
    Ok(chain)
}

fn verify_server(own: &Certificate) -> Result<(), Fault> {
    let fits = |usage: KeyUsage| usage.digital_signature() || usage.key_encipherment() || usage.key_agreement();
    let types = own.raw_extension(NETSCAPE_TYPE.0).map(BitStringRef::from_der).transpose()?;
    let has_type = types.is_none_or(|it| it.raw_bytes().first().is_some_and(|bits| bits & NETSCAPE_TYPE.1 != 0));
    own.require(own.extension()?.is_none_or(fits) && has_type, "has a key that is not for servers")
}

/// Verifies that an authority may issue the chain below it, which begins with the server's certificate.
fn verify_authority(authority: &Certificate, below: &[&Certificate]) -> Result<(), Fault> {
    let (basic, usage) = (authority.extension::<BasicConstraints>()?, authority.extension::<KeyUsage>()?);
    let is_old_root = || authority.is_root() && (authority.fields.version() == Version::V1 || usage.is_some());
    let is_authority = basic.as_ref().map_or_else(is_old_root, |it| it.ca);
    authority.require(is_authority && usage.is_none_or(|it| it.key_cert_sign()), "may not issue certificates")?;
    // An authority's certificate for its own new key does not count.
    let is_other = |it: &&&Certificate| comparable(it.fields.subject()) != comparable(it.fields.issuer());
    let between = Vec::from_iter(below[1..].iter().filter(is_other));
    let allowed = basic.and_then(|it| it.path_len_constraint).map_or(CHAIN_MAX, usize::from);
    authority.require(between.len() <= allowed, "has more authorities below it than it allows")?;
    let Some(constraints) = authority.extension()? else { return Ok(()) };
    names::verify_constraints(below[0], true, &constraints)?;
    between.into_iter().try_for_each(|it| names::verify_constraints(it, false, &constraints))
}
