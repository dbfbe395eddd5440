//! Parses schemas together with what they reference, keeps the recent results, and bounds the work of one request.

use std::collections::BTreeSet;
use std::panic::catch_unwind;
use std::sync::Arc;

use hashlink::LruCache;

use super::error::{Code, Error};
use super::seen::Seen;
use super::values::{Content, Identities, Origin, Reference, Version};
use super::view::View;
use crate::schemas::{self, Checks, Format, Identity, MAX_REFERENCES, MAX_TOTAL_BYTES, Referenced, Schema};

const CACHE_BYTES_MAX: usize = 32 << 20;
/// The most text of stored schemas, with their references, that one request compares or converts.
const REQUEST_BYTES_MAX: usize = 32 << 20;

pub(crate) struct Parser {
    /// By the hash of all inputs, so that no entry is ever outdated.
    cache: LruCache<[u8; 32], Arc<Schema>>,
    cache_bytes: usize,
    request_bytes: usize,
    pub(super) seen: Seen,
}

impl Default for Parser {
    fn default() -> Self {
        Self { cache: LruCache::new_unbounded(), cache_bytes: 0, request_bytes: 0, seen: Seen::default() }
    }
}

pub(super) fn missing(Reference { subject, version, .. }: &Reference) -> Error {
    Code::InvalidSchema
        .with(format!("Invalid schema: it references version {version} of '{subject}', which is not found."))
}

/// Returns all that a schema reaches, each after what it needs. Records from other writers may form a cycle.
fn reached<'a>(view: &'a View, content: &'a Content) -> Result<Vec<Referenced<'a>>, Error> {
    let (mut all, mut seen, mut bytes) = (Vec::new(), BTreeSet::new(), content.text.len());
    let mut path = vec![(None, content.references.iter())];
    while let Some((_, rest)) = path.last_mut() {
        match rest.find(|reference| seen.insert(*reference)) {
            Some(next) => {
                let target = &view.version(&next.subject, next.version).ok_or_else(|| missing(next))?.content;
                bytes += target.bytes();
                path.push((Some(Referenced { name: &next.name, text: &target.text }), target.references.iter()));
            }
            None => all.extend(path.pop().and_then(|(done, _)| done)),
        }
        if seen.len() > MAX_REFERENCES || bytes > MAX_TOTAL_BYTES {
            let limits = format!("it may reach {MAX_REFERENCES} references and {} MiB", MAX_TOTAL_BYTES >> 20);
            return Err(schemas::Error::TooLarge(limits).into());
        }
    }
    Ok(all)
}

/// Parses a schema. A panic counts as an invalid schema, or one stored record could fail every registration.
fn parse(content: &Content, references: &[Referenced<'_>], checks: Checks) -> Result<Schema, Error> {
    let parsed = catch_unwind(|| Schema::parse(content.format, &content.text, references, checks));
    Ok(parsed.unwrap_or_else(|_| Err(schemas::Error::Invalid("the parser has failed on it".to_owned())))?)
}

/// Returns the identity of a stored schema, if it can be parsed.
pub(super) fn identity(view: &View, content: &Content, normalize: bool) -> Option<Identity> {
    identities(view, content).map(|all| all.exact[usize::from(normalize)])
}

/// Returns whether two stored schemas read records alike. Other registries have stored one id in several spellings.
pub(super) fn reads_alike(view: &View, one: &Content, other: &Content) -> bool {
    (one.format, &one.text, &one.references) == (other.format, &other.text, &other.references)
        || BTreeSet::from_iter(&one.references) == BTreeSet::from_iter(&other.references)
            && identity(view, one, true).is_some_and(|own| identity(view, other, true) == Some(own))
}

/// Returns all identities of a stored schema. It is parsed once.
pub(super) fn identities<'a>(view: &View, content: &'a Content) -> Option<&'a Identities> {
    if content.identities.get().is_none() {
        // A missing reference may still arrive.
        let schema = parse(content, &reached(view, content).ok()?, Checks::Lenient).ok();
        content.identities.get_or_init(|| schema.as_ref().map(Identities::from));
    }
    content.identities.get()?.as_ref()
}

impl Parser {
    pub(super) fn begin_request(&mut self) {
        self.request_bytes = 0;
    }

    /// Fails once the request has parsed too much.
    pub(super) fn check_work(&self) -> Result<(), Error> {
        let message = || format!("The request needs more than {} MiB of stored schemas.", REQUEST_BYTES_MAX >> 20);
        if self.request_bytes > REQUEST_BYTES_MAX { Err(Code::InvalidSchema.with(message())) } else { Ok(()) }
    }

    pub(super) fn parse(&mut self, view: &View, content: &Content, checks: Checks) -> Result<Arc<Schema>, Error> {
        let references = reached(view, content)?;
        let mut hash = blake3::Hasher::new();
        hash.update(&[content.format as u8, checks as u8]);
        for text in references.iter().flat_map(|it| [it.name, it.text]).chain([&*content.text]) {
            hash.update(&text.len().to_le_bytes()).update(text.as_bytes());
            self.request_bytes += text.len();
        }
        let key: [u8; 32] = hash.finalize().into();
        if let Some(schema) = self.cache.get(&key) {
            return Ok(schema.clone());
        }
        let schema = Arc::new(parse(content, &references, checks)?);
        let weight = |schema: &Schema| size_of::<Schema>() + schema.weight();
        self.cache_bytes += weight(&schema);
        self.cache.insert(key, schema.clone());
        while self.cache_bytes > CACHE_BYTES_MAX
            && let Some((_, oldest)) = self.cache.remove_lru()
        {
            self.cache_bytes -= weight(&oldest);
        }
        Ok(schema)
    }

    /// Returns a Protobuf schema as a descriptor in base64. Any other, or one that cannot be parsed, stays text.
    pub(super) fn descriptor(&mut self, view: &View, version: &Version) -> Result<Option<String>, Error> {
        self.check_work()?;
        let parsed = (version.content.format == Format::Protobuf).then(|| self.parse_served(view, version));
        Ok(parsed.and_then(|schema| schema.ok()?.serialized()))
    }

    /// Parses a stored schema as serializers have got it.
    pub(super) fn parse_served(&mut self, view: &View, version: &Version) -> Result<Arc<Schema>, Error> {
        let content = &*version.content;
        let mut schema = self.parse(view, content, Checks::Lenient)?;
        // Other registries have served the entries of `map<,>` after the nested messages, and records rely on that.
        if let Some(text) = schema.with_maps_last().filter(|_| schema.with_short_maps().is_none())
            && view.with_id(version.schema_id()).any(|it| it.origin == Some(Origin::Elsewhere))
            && let Ok(moved) = self.parse(view, &Content { text: text.into(), ..content.clone() }, Checks::Lenient)
        {
            schema = moved;
        }
        Ok(schema)
    }
}
