//! Writes a certificate's subject as Kafka, Redpanda and Katomic 0.1 do, and maps it to a principal.

use rustls::pki_types::CertificateDer;
use x509_cert::Certificate;
use x509_cert::attr::AttributeTypeAndValue;
use x509_cert::der::{Decode, Encode, Tag, Tagged};
use x509_cert::ext::pkix::SubjectAltName;
use x509_cert::ext::pkix::name::GeneralName;

use crate::config::log_throttle::LogThrottle;
use crate::config::security::{Dialect, Mapping, SubjectFormat, TlsSettings};
use crate::types::acl::{SECOND_NAME, USER_PREFIX};

/// The attributes that Java names, in capitals. It gives all others by number.
const JAVA_KEYWORDS: &str = "2.5.4.3=CN 2.5.4.6=C 2.5.4.7=L 2.5.4.8=ST 2.5.4.9=street 2.5.4.10=O 2.5.4.11=OU \
                             0.9.2342.19200300.100.1.1=UID 0.9.2342.19200300.100.1.25=DC";
/// Those that OpenSSL names too.
const OPENSSL_KEYWORDS: &str = "2.5.4.4=SN 2.5.4.5=serialNumber 2.5.4.12=title 2.5.4.13=description \
    2.5.4.15=businessCategory 2.5.4.16=postalAddress 2.5.4.17=postalCode 2.5.4.18=postOfficeBox \
    2.5.4.20=telephoneNumber 2.5.4.41=name 2.5.4.42=GN 2.5.4.43=initials 2.5.4.44=generationQualifier \
    2.5.4.45=x500UniqueIdentifier 2.5.4.46=dnQualifier 2.5.4.65=pseudonym 2.5.4.72=role \
    2.5.4.97=organizationIdentifier 1.2.840.113549.1.9.1=emailAddress 1.2.840.113549.1.9.2=unstructuredName \
    0.9.2342.19200300.100.1.3=mail 1.3.6.1.4.1.311.60.2.1.1=jurisdictionL 1.3.6.1.4.1.311.60.2.1.2=jurisdictionST \
    1.3.6.1.4.1.311.60.2.1.3=jurisdictionC";

/// The names in a certificate.
pub(super) struct Subject(Certificate);

impl Subject {
    pub fn of(certificate: &CertificateDer<'_>) -> std::io::Result<Self> {
        Certificate::from_der(certificate).map(Self).map_err(std::io::Error::other)
    }

    pub fn written(&self, format: SubjectFormat) -> String {
        let part = |part: &x509_cert::name::RelativeDistinguishedName| {
            let attributes = part.iter().map(|it| attribute(it, format == SubjectFormat::Java));
            join(attributes, "+", format == SubjectFormat::OpenSsl)
        };
        join(self.0.tbs_certificate().subject().iter_rdn().map(part), ",", format != SubjectFormat::Legacy)
    }

    /// Returns the subject as Katomic 0.1 wrote it.
    pub fn written_earlier(&self, format: SubjectFormat) -> String {
        let parts = self.0.tbs_certificate().subject().iter_rdn().map(ToString::to_string);
        join(parts, ",", format != SubjectFormat::Legacy)
    }

    /// Returns the alternative names, sorted.
    pub fn alternatives(&self) -> Vec<String> {
        let all = self.0.tbs_certificate().get_extension::<SubjectAltName>().ok().flatten();
        let written = |name: &GeneralName| match name {
            GeneralName::DnsName(host) => format!("DNS:{}", escaped(&host.as_str().to_ascii_lowercase(), true)),
            GeneralName::UniformResourceIdentifier(uri) => format!("URI:{}", escaped(uri.as_str(), true)),
            other => hex(other),
        };
        let mut all: Vec<String> = all.iter().flat_map(|(_, names)| &names.0).map(written).collect();
        all.sort();
        all
    }

    /// Returns the principal, with both its names if they differ, or `None` if no rule matches.
    pub fn principal(&self, settings: &TlsSettings, mapping: &Mapping) -> Option<String> {
        let format = settings.subject_format;
        let dialect = if format == SubjectFormat::Java { Dialect::Kafka } else { Dialect::Redpanda };
        let first = mapping.user(&self.written(format), dialect);
        let second = settings.has_second_name.then(|| mapping.user(&self.written_earlier(format), Dialect::Earlier));
        match (first, second.flatten()) {
            (Some(first), Some(second)) if first != second => {
                Some(format!("{USER_PREFIX}{first}{SECOND_NAME}{USER_PREFIX}{second}"))
            }
            (None, Some(second)) => {
                warn_of_second_name(&format!("{}{SECOND_NAME}{second}", self.written(format)), "a mapping rule");
                Some(format!("{USER_PREFIX}{second}"))
            }
            (first, _) => Some(format!("{USER_PREFIX}{}", first?)),
        }
    }
}

/// Warns that only the second name of a principal has decided something.
pub(crate) fn warn_of_second_name(principal: &str, matched: &str) {
    static THROTTLE: LogThrottle = LogThrottle::new();
    if let Some((name, second_name)) = principal.split_once(SECOND_NAME)
        && let Some(left_out) = THROTTLE.allow()
    {
        let remedy = "use the first name there, and then set katomic.ssl.second.name=false";
        tracing::warn!(name, second_name, matched, remedy, left_out, "only the old spelling of a subject matches");
    }
}

fn join(parts: impl Iterator<Item = String>, separator: &str, is_reversed: bool) -> String {
    let mut parts: Vec<String> = parts.collect();
    if is_reversed {
        parts.reverse();
    }
    parts.join(separator)
}

fn hex(value: &impl Encode) -> String {
    value.to_der().unwrap_or_default().iter().fold("#".to_owned(), |text, byte| text + &format!("{byte:02x}"))
}

fn attribute(AttributeTypeAndValue { oid, value }: &AttributeTypeAndValue, is_java: bool) -> String {
    let (number, bytes) = (format!("{oid}="), value.value());
    let mut known = JAVA_KEYWORDS.split(' ').chain(OPENSSL_KEYWORDS.split(' ').filter(|_| !is_java));
    let keyword = known.find_map(|pair| pair.strip_prefix(&number));
    let text = keyword.and_then(|_| match value.tag() {
        Tag::Utf8String | Tag::PrintableString | Tag::Ia5String => String::from_utf8(bytes.to_vec()).ok(),
        Tag::TeletexString => Some(bytes.iter().copied().map(char::from).collect()),
        Tag::BmpString => {
            String::from_utf16(&Vec::from_iter(bytes.as_chunks().0.iter().copied().map(u16::from_be_bytes))).ok()
        }
        _ => None,
    });
    let name = keyword.map_or(number.clone(), |keyword| format!("{keyword}="));
    match is_java {
        true => name.to_ascii_uppercase() + &text.map_or_else(|| hex(value), |text| escaped(&text, true)),
        false => name + &text.map_or_else(|| hex(value).to_ascii_uppercase(), |text| escaped(&text, false)),
    }
}

fn escaped(text: &str, is_java: bool) -> String {
    let inner = text.len() - text.trim_start_matches([' ', '\r']).len()..text.trim_end_matches([' ', '\r']).len();
    let one = |(at, letter): (usize, char)| {
        let is_special = match letter {
            ',' | '+' | '<' | '>' | ';' | '"' | '\\' => true,
            '=' | '#' if is_java => true,
            _ if is_java => !inner.contains(&at),
            _ => (at == 0 && letter == '#') || (letter == ' ' && (at == 0 || at + 1 == text.len())),
        };
        if letter == '\0' || (!is_java && !(' '..='~').contains(&letter)) {
            letter.to_string().bytes().map(|byte| format!("\\{byte:02X}")).collect()
        } else if is_special {
            format!("\\{letter}")
        } else {
            letter.to_string()
        }
    };
    text.char_indices().map(one).collect()
}
