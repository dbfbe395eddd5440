//! Reads the HTTP headers and resource attributes that go with exported traces.
//!
//! Both are lists of the form `name=value,name=value` with percent-encoded values. Headers hold credentials, so no
//! warning and no `Debug` output contains a header's value.

use std::collections::BTreeMap;

use percent_encoding::percent_decode_str;
use ureq::http::header::{self, HeaderMap, HeaderName, HeaderValue};

/// Headers that describe the request's body, which only the exporter can set.
const RESERVED: [HeaderName; 4] =
    [header::CONTENT_TYPE, header::CONTENT_LENGTH, header::CONTENT_ENCODING, header::TRANSFER_ENCODING];

/// Variables of the OTLP exporter that are not implemented.
const UNSUPPORTED: [&str; 4] = [
    "OTEL_EXPORTER_OTLP_COMPRESSION",
    "OTEL_EXPORTER_OTLP_TRACES_COMPRESSION",
    "OTEL_EXPORTER_OTLP_TIMEOUT",
    "OTEL_EXPORTER_OTLP_TRACES_TIMEOUT",
];

/// What is sent to the collector besides the spans.
#[derive(Debug, Default)]
pub(crate) struct ExportSettings {
    /// Added to every request.
    pub(crate) headers: HeaderMap,
    /// Resource attributes. They replace the node's own of the same name.
    pub(crate) resource: BTreeMap<String, String>,
}

impl ExportSettings {
    /// Reads the variables through `var`. Also returns the names of those that are ignored, each with the reason.
    pub(crate) fn read(var: impl Fn(&str) -> Option<String>) -> (Self, Vec<(&'static str, String)>) {
        let given = |name: &'static str| Some((name, var(name).filter(|value| !value.trim().is_empty())?));
        let (mut settings, mut ignored) = (Self::default(), Vec::new());
        let header_list = given("OTEL_EXPORTER_OTLP_TRACES_HEADERS").or_else(|| given("OTEL_EXPORTER_OTLP_HEADERS"));
        if let Some((name, list)) = header_list {
            match headers(&list) {
                Ok(headers) => settings.headers = headers,
                Err(reason) => ignored.push((name, reason)),
            }
        }
        if let Some((name, list)) = given("OTEL_RESOURCE_ATTRIBUTES") {
            match pairs(&list) {
                Ok(pairs) => settings.resource.extend(pairs),
                Err(reason) => ignored.push((name, reason)),
            }
        }
        if given("OTEL_SERVICE_NAME").is_some() {
            settings.resource.remove("service.name");
        }
        let unsupported = UNSUPPORTED.into_iter().filter_map(given).filter(|(_, value)| value.trim() != "none");
        ignored.extend(unsupported.map(|(name, _)| (name, "it is not supported".to_owned())));
        (settings, ignored)
    }
}

/// Splits and decodes a list. An error names the entry by its position only.
fn pairs(list: &str) -> Result<Vec<(String, String)>, String> {
    let decode = |text: &str| Some(percent_decode_str(text.trim()).decode_utf8().ok()?.into_owned());
    let pair = |entry: &str| {
        let (name, value) = entry.split_once('=')?;
        Some((decode(name).filter(|name| !name.is_empty())?, decode(value)?))
    };
    let entries = list.split(',').filter(|entry| !entry.trim().is_empty()).zip(1..);
    entries.map(|(entry, at)| pair(entry).ok_or_else(|| format!("entry {at} is not name=value in UTF-8"))).collect()
}

fn headers(list: &str) -> Result<HeaderMap, String> {
    let mut headers = HeaderMap::new();
    for ((name, value), at) in pairs(list)?.into_iter().zip(1..) {
        let invalid = || format!("entry {at} is not a valid HTTP header");
        let name = HeaderName::try_from(name).map_err(|_| invalid())?;
        let mut value = HeaderValue::try_from(value).map_err(|_| invalid())?;
        if RESERVED.contains(&name) {
            return Err(format!("the {name} header cannot be changed"));
        }
        value.set_sensitive(true);
        headers.try_insert(name, value).map_err(|_| invalid())?;
    }
    Ok(headers)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(variables: &[(&str, &str)]) -> (ExportSettings, Vec<(&'static str, String)>) {
        ExportSettings::read(|name| variables.iter().find(|given| given.0 == name).map(|given| given.1.to_owned()))
    }

    #[test]
    fn otlp_headers_are_decoded_and_trace_headers_replace_the_generic_ones() {
        let general = ("OTEL_EXPORTER_OTLP_HEADERS", " Authorization = Basic%20c2VjcmV0== , x-tenant=a+b%2Cc,");
        let (settings, ignored) = read(&[general]);
        assert_eq!(settings.headers["authorization"], "Basic c2VjcmV0==");
        assert_eq!(settings.headers["x-tenant"], "a+b,c");
        assert!(ignored.is_empty() && !format!("{settings:?}").contains("c2VjcmV0"), "{settings:?}");
        let (settings, _) = read(&[general, ("OTEL_EXPORTER_OTLP_TRACES_HEADERS", "api-key=k")]);
        assert_eq!(settings.headers.keys().collect::<Vec<_>>(), ["api-key"]);
    }

    #[test]
    fn a_malformed_otlp_header_list_is_reported_without_its_content() {
        for list in
            ["a=1,secret", "=secret", "Bearer secret=", "a=secret%0D%0Ab: c", "a=secret%FF", "content-length=secret"]
        {
            let (settings, ignored) = read(&[("OTEL_EXPORTER_OTLP_HEADERS", list)]);
            assert!(settings.headers.is_empty(), "{list}");
            assert!(matches!(&ignored[..], [(_, reason)] if !reason.contains("secret")), "{list}: {ignored:?}");
        }
    }

    #[test]
    fn otel_resource_attributes_are_decoded_and_otel_service_name_overrides_them() {
        let attributes = ("OTEL_RESOURCE_ATTRIBUTES", "service.name=a,team=caf%C3%A9");
        let resource = read(&[attributes]).0.resource;
        assert_eq!((&*resource["service.name"], &*resource["team"]), ("a", "café"));
        let resource = read(&[attributes, ("OTEL_SERVICE_NAME", "b")]).0.resource;
        assert_eq!(resource.keys().collect::<Vec<_>>(), ["team"]);
        let (settings, ignored) = read(&[("OTEL_RESOURCE_ATTRIBUTES", "a=1,b"), ("OTEL_EXPORTER_OTLP_TIMEOUT", "1")]);
        assert_eq!((settings.resource.len(), ignored.len()), (0, 2));
    }
}
