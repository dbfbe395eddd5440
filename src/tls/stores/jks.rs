//! Java's keystore format, JKS. The crates for it allocate whatever a length in the file says, and cannot open a
//! truststore without its password, which Kafka does.

use aws_lc_rs::digest::{Digest, SHA1_FOR_LEGACY_USE_ONLY, SHA1_OUTPUT_LEN, digest};
use bytes::Buf;
use x509_cert::der::Decode;
use x509_cert::der::asn1::AnyRef;

use super::Store;

const JKS: [u8; 4] = [0xfe, 0xed, 0xfe, 0xed];
/// It has the same layout, but encrypts keys in another way.
const JCEKS: [u8; 4] = [0xce; 4];
/// The format puts this between the password and the content, for its checksum.
const WHITENER: &[u8] = b"Mighty Aphrodite";
const KEY_ENTRY: u32 = 1;
const CERTIFICATE_ENTRY: u32 = 2;

/// An encrypted key with its chain, or one trusted certificate.
#[derive(Default)]
pub(super) struct Entry {
    pub key: Option<Vec<u8>>,
    pub chain: Vec<Vec<u8>>,
}

pub(super) fn has_magic(bytes: &[u8]) -> bool {
    bytes.starts_with(&JKS) || bytes.starts_with(&JCEKS)
}

fn hash(password: &str, rest: &[&[u8]]) -> Digest {
    let password: Vec<u8> = password.encode_utf16().flat_map(u16::to_be_bytes).collect();
    digest(&SHA1_FOR_LEGACY_USE_ONLY, &[password, rest.concat()].concat())
}

/// Takes a field that follows its length of `width` bytes.
fn field<'a>(rest: &mut &'a [u8], width: usize) -> Option<&'a [u8]> {
    let length = usize::try_from(rest.try_get_uint(width).ok()?).ok()?;
    rest.split_off(..length)
}

fn entry(rest: &mut &[u8], version: u32) -> Option<Entry> {
    let (kind, _alias, _created) = (rest.try_get_u32().ok()?, field(rest, 2)?, rest.try_get_u64().ok()?);
    let (key, count) = match kind {
        KEY_ENTRY => (Some(field(rest, 4)?.to_vec()), rest.try_get_u32().ok()?),
        CERTIFICATE_ENTRY => (None, 1),
        _ => return None,
    };
    let certificate = |_| {
        let _type = if version > 1 { field(rest, 2)? } else { &[] };
        field(rest, 4).filter(|it| !it.is_empty()).map(<[u8]>::to_vec)
    };
    Some(Entry { key, chain: (0..count).map(certificate).collect::<Option<_>>()? })
}

/// Reads all entries. As in Java, the checksum is verified only if there is a password.
pub(super) fn entries(store: Store<'_>) -> Result<Vec<Entry>, &'static str> {
    const DAMAGED: &str = "this JKS store is damaged";
    let (content, checksum) = store.bytes.split_last_chunk::<SHA1_OUTPUT_LEN>().ok_or(DAMAGED)?;
    if store.password.is_some_and(|password| hash(password, &[WHITENER, content]).as_ref() != checksum) {
        return Err("the password of this JKS store is wrong, or the store is damaged");
    }
    let read = |mut rest: &[u8]| {
        let [_magic, version, count] = [(); 3].map(|()| rest.try_get_u32().ok());
        (0..count?).map(|_| entry(&mut rest, version?)).collect::<Option<_>>()
    };
    read(content).ok_or(DAMAGED)
}

/// Returns the PKCS#8 form of an entry's key. It is stored as a salt, the key XOR a chain of hashes, and a checksum.
pub(super) fn decrypt(encrypted: &[u8], password: &str) -> Result<Vec<u8>, &'static str> {
    let open = || {
        let [_algorithm, data] = Vec::<AnyRef<'_>>::from_der(encrypted).ok()?[..] else { return None };
        let (salt, rest) = data.value().split_at_checked(SHA1_OUTPUT_LEN)?;
        let (hidden, checksum) = rest.split_last_chunk::<SHA1_OUTPUT_LEN>()?;
        let hashes = std::iter::successors(Some(hash(password, &[salt])), |it| Some(hash(password, &[it.as_ref()])));
        let stream = hashes.flat_map(|it| it.as_ref().to_vec());
        let key: Vec<u8> = hidden.iter().zip(stream).map(|(byte, mask)| byte ^ mask).collect();
        (hash(password, &[&key]).as_ref() == checksum).then_some(key)
    };
    open().ok_or("ssl.key.password is wrong or missing; or the store is JCEKS, which keytool can convert to PKCS#12")
}
