//! The authorities that a client trusts, and what they have revoked.

use std::path::{Path, PathBuf};

use x509_cert::crl::TbsCertList;
use x509_cert::der::asn1::AnyRef;
use x509_cert::der::{self, Decode, Encode, Tag, Tagged};
use x509_cert::ext::pkix::KeyUsage;
use x509_cert::time::Time;

use super::certificate::{Certificate, Signed, comparable, fields};
use super::{Fault, Options, Verification, existing};
use crate::tls::files;

/// A revocation list.
#[derive(Debug)]
pub(super) struct List {
    signed: Signed,
    fields: TbsCertList,
}

impl List {
    fn read(bytes: &[u8]) -> der::Result<Self> {
        let signed = Signed::read(bytes)?;
        let mut parts = fields(&signed.body)?;
        // Version 1, which `openssl ca` makes by default, leaves out the version.
        if parts.first().is_some_and(|it| it.tag() != Tag::Integer) {
            parts.insert(0, AnyRef::new(Tag::Integer, &[0])?);
        }
        Ok(Self { fields: TbsCertList::from_der(&parts.to_der()?)?, signed })
    }
}

/// See the module.
#[derive(Debug)]
pub(super) struct Trust {
    pub authorities: Vec<Certificate>,
    /// None if revocations are not checked.
    pub lists: Option<Vec<List>>,
}

impl Trust {
    /// Returns None if nothing is to be verified.
    pub fn read(options: &Options) -> Result<Option<Self>, Fault> {
        // As in libpq, a folder that cannot be entered has no such file.
        let path = options.authorities.as_deref().filter(|it| it.exists());
        let bytes = path.map(files::read).transpose().map_err(Fault::Invalid)?;
        let authorities = match path.zip(bytes.as_ref()) {
            Some((path, bytes)) => files::certificates(path, bytes).map_err(Fault::Unsupported)?,
            None if options.trusts_system => rustls_native_certs::load_native_certs().certs,
            None if options.verification == Verification::IfPossible => return Ok(None),
            None => {
                let path = options.authorities.as_deref().unwrap_or(Path::new("~/.postgresql/root.crt")).display();
                return Err(Fault::Invalid(format!("{path} does not exist; give the authorities with sslrootcert")));
            }
        };
        let authorities = authorities.iter().filter_map(|it| Certificate::read(it).ok()).collect();
        let mut paths = Vec::from_iter(existing(&options.revocations).map(Path::to_owned));
        if paths.is_empty() && options.revocations_folder.is_none() {
            return Ok(Some(Self { authorities, lists: None }));
        }
        paths.extend(options.revocations_folder.iter().flat_map(|folder| hashed_lists(folder)));
        // The file of the authorities may hold lists too.
        let mut lists = bytes.and_then(|it| files::store(&it, None).revocations().ok()).unwrap_or_default();
        lists.retain(|it| List::read(it).is_ok());
        for path in &paths {
            let read =
                files::read(path).and_then(|it| files::store(&it, None).revocations().map_err(files::in_file(path)));
            lists.extend(read.map_err(Fault::Unsupported)?);
        }
        let lists = lists.iter().map(|it| List::read(it)).collect::<Result<_, _>>()?;
        Ok(Some(Self { authorities, lists: Some(lists) }))
    }

    /// Verifies that the issuer has a current list, and that the certificate is not on it.
    pub fn verify_not_revoked(&self, own: &Certificate, issuer: &Certificate, now: u64) -> Result<(), Fault> {
        let Some(lists) = &self.lists else { return Ok(()) };
        let has_come = |time: Time| time.to_unix_duration().as_secs() <= now;
        let is_usable = |List { signed, fields }: &&List| {
            comparable(&fields.issuer) == comparable(own.fields.issuer())
                && has_come(fields.this_update)
                && !fields.next_update.is_some_and(has_come)
                && signed.is_signed_by(issuer) == Some(true)
        };
        let lists = Vec::from_iter(lists.iter().filter(is_usable).map(|it| &it.fields));
        let may_revoke = issuer.extension::<KeyUsage>()?.is_none_or(|it| it.crl_sign());
        issuer.require(may_revoke && !lists.is_empty(), "has signed no current revocation list; see sslcrl")?;
        let mut revoked = lists.iter().flat_map(|it| it.revoked_certificates.iter().flatten());
        own.require(revoked.all(|it| it.serial_number != *own.fields.serial_number()), "is revoked")?;
        // Such an extension says that the list covers only some certificates, or only the changes to another.
        if lists.iter().all(|it| it.crl_extensions.iter().flatten().any(|it| it.critical)) {
            return Err(Fault::Unsupported(issuer.says("has only a partial revocation list")));
        }
        Ok(())
    }
}

/// Returns a folder's files with names like `1a2b3c4d.r0`.
fn hashed_lists(folder: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let number = |path: &Path| path.extension()?.to_str()?.strip_prefix('r')?.parse::<u32>().ok();
    folder.read_dir().into_iter().flatten().flatten().map(|it| it.path()).filter(move |it| number(it).is_some())
}
