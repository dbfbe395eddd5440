//! Mocks of Google's XML API and of Azure's hierarchical namespace, after their documentation. They open no socket.
//!
//! Both have one bucket, named `bucket`. Their pages are short, so that most listings have several.

use std::collections::BTreeMap;
use std::sync::Arc;

use aws_lc_rs::{digest, hmac};
use bytes::Bytes;
use object_store::client::{HttpRequest, HttpResponse};
use parking_lot::Mutex;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

use super::requests::{MODIFIED, Server, header, response};

const PAGE_ENTRIES: usize = 2;
pub(super) const GOOGLE_TOKEN_URL: &str =
    "http://metadata.test/computeMetadata/v1/instance/service-accounts/default/token";

/// The content of each object. A directory has none.
pub(super) type Entries = BTreeMap<String, Option<Bytes>>;
type Query = BTreeMap<String, String>;
/// The names and sizes in a page of a listing. A common prefix ends in a slash.
type Page = Vec<(String, Option<usize>)>;

pub(super) fn error(status: u16, code: &str) -> HttpResponse {
    response(status, format!("<?xml version='1.0' encoding='utf-8'?><Error><Code>{code}</Code></Error>"))
}

fn query_of(request: &HttpRequest) -> Query {
    url::form_urlencoded::parse(request.uri().query().unwrap_or_default().as_bytes()).into_owned().collect()
}

/// Returns the object's name, which is empty for the bucket itself, and `None` for another bucket.
fn key_of(request: &HttpRequest) -> Option<String> {
    let path = percent_decode_str(request.uri().path()).decode_utf8().unwrap();
    Some(path.strip_prefix("/bucket")?.trim_start_matches('/').to_owned())
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().concat()
}

/// Returns a page, and the token for the next one, which is empty at the end.
fn page(entries: &Entries, query: &Query, token_name: &str) -> (Page, String) {
    let given = |name: &str| query.get(name).cloned().unwrap_or_default();
    let (prefix, mut found) = (given("prefix"), BTreeMap::new());
    for (key, content) in entries {
        let Some(rest) = key.strip_prefix(prefix.as_str()) else { continue };
        if query.contains_key("delimiter") && (rest.contains('/') || content.is_none()) {
            found.insert(format!("{prefix}{}/", rest.split('/').next().unwrap()), None);
        } else {
            found.insert(key.clone(), content.as_ref().map(Bytes::len));
        }
    }
    let after = given(token_name).max(hex(given("start-after").as_bytes()));
    let mut page: Page = found.into_iter().filter(|(name, _)| hex(name.as_bytes()) > after).collect();
    let token = if page.len() > PAGE_ENTRIES { hex(page[PAGE_ENTRIES - 1].0.as_bytes()) } else { String::new() };
    page.truncate(PAGE_ENTRIES);
    (page, token)
}

/// Returns Google's store and its metadata server.
pub(super) fn google() -> Server {
    let entries = Mutex::new(Entries::new());
    Server::handling(move |request, _| Some(answer_as_google(&mut entries.lock(), request)))
}

fn answer_as_google(entries: &mut Entries, request: &HttpRequest) -> HttpResponse {
    if *request.uri() == GOOGLE_TOKEN_URL {
        let grant = r#"{"access_token":"ya29.hunter2","expires_in":3599,"token_type":"Bearer"}"#;
        return if header(request, "metadata-flavor") == "Google" { response(200, grant) } else { response(403, "") };
    }
    if header(request, "authorization") != "Bearer ya29.hunter2" && is_signed(request) != Some(true) {
        return error(403, "SignatureDoesNotMatch");
    }
    // Stricter than Google, so that the client relies on no further header of Amazon's.
    let mut of_amazon = request.headers().keys().filter_map(|name| name.as_str().strip_prefix("x-amz-"));
    if of_amazon.any(|name| !["date", "content-sha256"].contains(&name)) {
        return error(400, "InvalidArgument");
    }
    let Some(key) = key_of(request) else { return error(404, "NoSuchBucket") };
    match (request.method().as_str(), entries.get(&key).cloned().flatten()) {
        ("GET", _) if key.is_empty() => response(200, google_listing(entries, &query_of(request))),
        ("PUT", _) if header(request, "content-length").is_empty() => error(411, "MissingContentLength"),
        ("PUT", _) => {
            entries.insert(key, request.body().as_bytes().cloned());
            response(200, "")
        }
        ("GET", Some(content)) => response(200, content),
        ("DELETE", Some(_)) => {
            entries.remove(&key);
            response(204, "")
        }
        ("GET" | "DELETE", None) => error(404, "NoSuchKey"),
        _ => error(501, "NotImplemented"),
    }
}

/// Checks a V4 signature by the secret of `s3_options`.
fn is_signed(request: &HttpRequest) -> Option<bool> {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
    let fields = header(request, "authorization").strip_prefix("AWS4-HMAC-SHA256 Credential=katomic-test/")?;
    let (scope, fields) = fields.split_once(", SignedHeaders=")?;
    let (names, signature) = fields.split_once(", Signature=")?;
    let query: Vec<String> = query_of(request)
        .iter()
        .map(|(name, value)| format!("{name}={}", utf8_percent_encode(value, ESCAPED)))
        .collect();
    let headers: Vec<String> = names.split(';').map(|name| format!("{name}:{}\n", header(request, name))).collect();
    let (method, path, payload) = (request.method(), request.uri().path(), header(request, "x-amz-content-sha256"));
    let canonical = format!("{method}\n{path}\n{}\n{}\n{names}\n{payload}", query.join("&"), headers.concat());
    let hash = hex(digest::digest(&digest::SHA256, canonical.as_bytes()).as_ref());
    let text = format!("AWS4-HMAC-SHA256\n{}\n{scope}\n{hash}", header(request, "x-amz-date"));
    let mut key = b"AWS4katomic-test-secret".to_vec();
    for part in scope.split('/').chain([text.as_str()]) {
        key = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), part.as_bytes()).as_ref().to_vec();
    }
    Some(hex(&key) == signature)
}

fn google_listing(entries: &Entries, query: &Query) -> String {
    assert_eq!(query["list-type"], "2");
    let (page, token) = page(entries, query, "continuation-token");
    let mut xml = format!("<Name>bucket</Name><IsTruncated>{}</IsTruncated>", !token.is_empty());
    if !token.is_empty() {
        xml += &format!("<NextContinuationToken>{token}</NextContinuationToken>");
    }
    for (name, size) in page {
        xml += &match size {
            None => format!("<CommonPrefixes><Prefix>{name}</Prefix></CommonPrefixes>"),
            Some(size) => format!(
                "<Contents><Key>{name}</Key><Generation>1</Generation><MetaGeneration>1</MetaGeneration>\
                 <LastModified>2000-01-01T00:00:00.000Z</LastModified><Size>{size}</Size></Contents>"
            ),
        };
    }
    format!("<?xml version='1.0' encoding='UTF-8'?><ListBucketResult>{xml}</ListBucketResult>")
}

/// Returns an Azure account with a hierarchical namespace, and its entries. Only Azurite checks signatures.
pub(super) fn hierarchical_azure() -> (Server, Arc<Mutex<Entries>>) {
    let entries = Arc::new(Mutex::new(Entries::new()));
    let shared = entries.clone();
    (Server::handling(move |request, _| Some(answer_as_azure(&mut shared.lock(), request))), entries)
}

fn answer_as_azure(entries: &mut Entries, request: &HttpRequest) -> HttpResponse {
    let Some(key) = key_of(request) else { return error(404, "ContainerNotFound") };
    let has_entries = entries.keys().any(|other| other.starts_with(&format!("{key}/")));
    match (request.method().as_str(), entries.get(&key).cloned()) {
        ("GET", _) if key.is_empty() => response(200, azure_listing(entries, &query_of(request))),
        ("PUT", _) => {
            entries.extend(key.match_indices('/').map(|(at, _)| (key[..at].to_owned(), None)));
            entries.insert(key, request.body().as_bytes().cloned());
            response(201, "")
        }
        ("GET", Some(content)) => {
            let kind = if content.is_some() { "file" } else { "directory" };
            let mut answer = response(200, content.unwrap_or_default());
            answer.headers_mut().insert("x-ms-resource-type", kind.try_into().unwrap());
            answer
        }
        ("DELETE", Some(_)) if has_entries => error(409, "DirectoryIsNotEmpty"),
        ("DELETE", Some(_)) => {
            entries.remove(&key);
            response(202, "")
        }
        ("GET" | "DELETE", None) => error(404, "BlobNotFound"),
        _ => error(405, "UnsupportedHttpVerb"),
    }
}

fn azure_listing(entries: &Entries, query: &Query) -> String {
    assert!(!query.contains_key("startFrom"));
    let ((page, marker), mut xml) = (page(entries, query, "marker"), String::new());
    for (name, size) in page {
        let (kind, size) = size.map_or(("directory", 0), |size| ("file", size));
        xml += &if name.ends_with('/') {
            format!("<BlobPrefix><Name>{name}</Name></BlobPrefix>")
        } else {
            format!(
                "<Blob><Name>{name}</Name><Properties><Last-Modified>{MODIFIED}</Last-Modified><Content-Type />\
                 <ResourceType>{kind}</ResourceType><Content-Length>{size}</Content-Length></Properties></Blob>"
            )
        };
    }
    format!("\u{feff}<EnumerationResults><Blobs>{xml}</Blobs><NextMarker>{marker}</NextMarker></EnumerationResults>")
}
