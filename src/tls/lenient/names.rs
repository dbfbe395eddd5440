//! Compares a certificate's names with the host, and with the constraints of its authorities.

use std::net::IpAddr;

use x509_cert::der::asn1::Ia5String;
use x509_cert::der::oid::db::{rfc3280::EMAIL_ADDRESS, rfc4519::COMMON_NAME};
use x509_cert::ext::pkix::constraints::name::GeneralSubtree;
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::ext::pkix::{NameConstraints, SubjectAltName};

use super::Fault;
use super::certificate::{Certificate, comparable};

fn alternative_names(certificate: &Certificate) -> Result<Vec<GeneralName>, Fault> {
    Ok(certificate.extension::<SubjectAltName>()?.map(|it| it.0).unwrap_or_default())
}

fn common_names(certificate: &Certificate) -> impl Iterator<Item = String> {
    let parts = certificate.fields.subject().iter().filter(|it| it.oid == COMMON_NAME);
    parts.map(|it| String::from_utf8_lossy(it.value.value()).into_owned())
}

/// Verifies that a certificate is for a host. The common name counts if no alternative name has the host's type.
pub(super) fn verify_host(certificate: &Certificate, host: &str) -> Result<(), Fault> {
    let address = host.parse::<IpAddr>().ok();
    let (mut names, mut is_named, mut has_type) = (Vec::new(), false, false);
    for name in alternative_names(certificate)? {
        match name {
            GeneralName::DnsName(name) => {
                has_type |= address.is_none();
                is_named |= matches(name.as_str(), host);
                names.push(name.to_string());
            }
            GeneralName::IpAddress(bytes) => {
                let bytes = bytes.as_bytes();
                let own =
                    <[u8; 4]>::try_from(bytes).map(IpAddr::from).or(<[u8; 16]>::try_from(bytes).map(IpAddr::from));
                has_type |= address.is_some();
                is_named |= own.is_ok_and(|own| Some(own) == address);
                names.extend(own.map(|it| it.to_string()));
            }
            _ => {}
        }
    }
    if let Some(name) = common_names(certificate).next().filter(|_| !has_type) {
        is_named |= matches(&name, host);
        names.push(name);
    }
    certificate.require(is_named && !host.is_empty(), &format!("is for {names:?}, and not for the host {host:?}"))
}

/// A leading `*.` stands for exactly one label.
pub(super) fn matches(name: &str, host: &str) -> bool {
    match (name.strip_prefix("*."), host.split_once('.')) {
        (Some(domain), Some((label, own))) => !label.is_empty() && !own.is_empty() && domain.eq_ignore_ascii_case(own),
        _ => name.eq_ignore_ascii_case(host),
    }
}

/// Verifies that an authority may vouch for all names of a certificate.
pub(super) fn verify_constraints(own: &Certificate, is_server: bool, limits: &NameConstraints) -> Result<(), Fault> {
    let (mut names, subject) = (alternative_names(own)?, own.fields.subject());
    if is_server && !names.iter().any(|it| matches!(it, GeneralName::DnsName(_))) {
        let hosts = common_names(own).filter(|it| it.contains('.') && !it.contains(' '));
        names.extend(hosts.filter_map(|it| Ia5String::new(&it).ok()).map(GeneralName::DnsName));
    }
    for mail in subject.iter().filter(|it| it.oid == EMAIL_ADDRESS) {
        names.push(GeneralName::Rfc822Name(Ia5String::new(mail.value.value())?));
    }
    names.extend((!subject.is_empty()).then(|| GeneralName::DirectoryName(subject.clone())));
    for name in &names {
        let verdicts = |trees: &Option<Vec<GeneralSubtree>>| {
            let of_type =
                trees.iter().flatten().filter(|it| std::mem::discriminant(&it.base) == std::mem::discriminant(name));
            let verdicts: Option<Vec<bool>> = of_type.map(|it| is_within(name, &it.base)).collect();
            verdicts.ok_or_else(|| Fault::Unsupported(own.says("has a name whose constraint is not supported")))
        };
        let (permitted, excluded) = (verdicts(&limits.permitted_subtrees)?, verdicts(&limits.excluded_subtrees)?);
        let is_allowed = (permitted.is_empty() || permitted.contains(&true)) && !excluded.contains(&true);
        own.require(is_allowed, "has a name that its authority may not vouch for")?;
    }
    Ok(())
}

/// Returns whether a name is in a subtree of its type, or None if that type is not supported.
fn is_within(name: &GeneralName, tree: &GeneralName) -> Option<bool> {
    Some(match (name, tree) {
        (GeneralName::DnsName(name), GeneralName::DnsName(tree)) => {
            let (name, tree) = (name.as_str().to_ascii_lowercase(), tree.as_str().to_ascii_lowercase());
            let is_whole = |rest: &str| rest.is_empty() || rest.ends_with('.') || tree.starts_with('.');
            tree.is_empty() || name.strip_suffix(&tree).is_some_and(is_whole)
        }
        (GeneralName::IpAddress(address), GeneralName::IpAddress(tree)) => {
            let (address, (network, mask)) = (address.as_bytes(), tree.as_bytes().split_at(tree.as_bytes().len() / 2));
            address.len() == network.len() && address.iter().zip(network).zip(mask).all(|((a, b), m)| a & m == b & m)
        }
        (GeneralName::DirectoryName(name), GeneralName::DirectoryName(tree)) => {
            comparable(name).starts_with(&comparable(tree))
        }
        _ => return None,
    })
}
