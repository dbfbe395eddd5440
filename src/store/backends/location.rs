//! Parses the URL of a store.

use std::fmt;
use std::path::{Component, Path, PathBuf};

use percent_encoding::percent_decode_str;

use crate::store::{Cloud, is_valid_key};

const FORMS: &str = "use s3://bucket/prefix, gs://bucket/prefix, az://container/prefix, file:///folder or a path";

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Location {
    /// An absolute path without `.` and `..`.
    Folder(PathBuf),
    /// The prefix is empty, or a valid key.
    Bucket { cloud: Cloud, name: String, prefix: String },
}

impl Location {
    /// Errors do not repeat the URL, in which a user may have put a secret.
    pub fn parse(url: &str) -> Result<Self, String> {
        let url = url.trim();
        let invalid = |reason: &str| format!("the store's URL is invalid: {reason}");
        if url.is_empty() || url.contains(char::is_control) {
            return Err(invalid(&format!("it is empty or has a control character; {FORMS}")));
        }
        let is_scheme = |text: &str| text.chars().all(|c| c.is_ascii_alphanumeric() || c == '+');
        let scheme = url.split_once(':').filter(|(scheme, rest)| is_scheme(scheme) && rest.starts_with('/'));
        let location = match scheme.map(|(scheme, rest)| (scheme.to_ascii_lowercase(), rest)) {
            None if Cloud::of(url).is_some() => Err(FORMS.to_owned()),
            None if url.starts_with("~/") => Err("~ is not expanded; write the whole path".to_owned()),
            None => folder(url),
            Some((scheme, rest)) => match (scheme.as_str(), Cloud::of(url).zip(rest.strip_prefix("//"))) {
                ("file", _) => file_url(rest),
                (_, Some((cloud, rest))) => bucket(cloud, rest),
                ("http" | "https", _) => {
                    Err("use s3://, gs:// or az://, and give the server as the endpoint".to_owned())
                }
                _ => Err(FORMS.to_owned()),
            },
        };
        location.map_err(|reason| invalid(&reason))
    }
}

/// Parses what follows `file:`, by RFC 8089.
fn file_url(rest: &str) -> Result<Location, String> {
    let path = rest.strip_prefix("//").map_or(rest, |rest| rest.strip_prefix("localhost").unwrap_or(rest));
    if !path.starts_with('/') {
        return Err("a file URL has three slashes, as in file:///folder".to_owned());
    }
    let path = percent_decode_str(path).decode_utf8().ok().filter(|path| !path.contains(char::is_control));
    folder(&path.ok_or("its percent escapes are not text")?)
}

fn folder(path: &str) -> Result<Location, String> {
    let mut resolved = PathBuf::new();
    for component in std::path::absolute(Path::new(path)).map_err(|error| error.to_string())?.components() {
        if component == Component::ParentDir {
            // The parent of a symbolic link is that of its target.
            resolved = resolved.canonicalize().unwrap_or(resolved);
            resolved.pop();
        } else {
            resolved.push(component);
        }
    }
    if resolved.parent().is_none() {
        return Err("it names the root of the file system".to_owned());
    }
    Ok(Location::Folder(resolved))
}

fn bucket(cloud: Cloud, rest: &str) -> Result<Location, String> {
    let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
    if bucket.contains(':') || bucket.contains('@') || prefix.contains('?') {
        return Err("it takes no keys, port or query; credentials and the endpoint are given separately".to_owned());
    }
    let is_word = |word: &str| !word.is_empty() && word.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit());
    let is_container = (3..=63).contains(&bucket.len()) && bucket.split('-').all(is_word);
    if cloud == Cloud::Azure && !is_container {
        return Err("a container's name has 3 to 63 small letters, digits and single hyphens".to_owned());
    }
    // Wider than today's rules of AWS: old buckets and other servers have capitals and underscores.
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '.' | '_');
    if !bucket.starts_with(|c: char| c.is_ascii_alphanumeric()) || !bucket.chars().all(is_allowed) || bucket.len() > 255
    {
        return Err(format!("{cloud}:// must be followed by a bucket's name, of letters, digits, dots and hyphens"));
    }
    let prefix = prefix.trim_matches('/');
    if !prefix.is_empty() && (!is_valid_key(prefix) || prefix.len() > 512) {
        return Err("its prefix has //, . or .. in it, or is longer than 512 bytes".to_owned());
    }
    Ok(Location::Bucket { cloud, name: bucket.to_owned(), prefix: prefix.to_owned() })
}

impl fmt::Display for Location {
    /// Writes a URL that parses to the same location.
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Folder(dir) => write!(formatter, "file://{}", dir.to_string_lossy().replace('%', "%25")),
            Self::Bucket { cloud, name, prefix } if prefix.is_empty() => write!(formatter, "{cloud}://{name}"),
            Self::Bucket { cloud, name, prefix } => write!(formatter, "{cloud}://{name}/{prefix}"),
        }
    }
}
