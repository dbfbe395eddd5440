//! Fetches the schemas of records from a registry, with their references, and keeps the recently used ones.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hashlink::LruCache;
use serde::Deserialize;

use crate::cli::hosts::{Hosts, escaped};
use crate::schemas::decode::SchemaKey;
use crate::schemas::{Checks, Format, MAX_REFERENCES, MAX_TOTAL_BYTES, Referenced, STACK_BYTES, Schema};

const CACHE_BYTES_MAX: usize = 64 << 20;
/// What an entry of the cache weighs without its schema or error.
const ENTRY_BYTES: usize = 512;
/// A schema that is missing may be registered while the command runs.
const MISS_KEPT_FOR: Duration = Duration::from_secs(5);
/// A registry without a leader says so after 10 s.
const RESPONSE_WITHIN: Duration = Duration::from_secs(15);

#[derive(Clone)]
pub(super) enum Failure {
    /// The registry cannot be reached, or refuses. This ends the command.
    Registry(String),
    /// One schema cannot be used. This fails its records.
    Schema(String),
}

type Found = Result<Option<Arc<Schema>>, Failure>;

/// The subjects that may have a record's schema.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct Subjects {
    /// That of its topic.
    pub own: String,
    /// That of the topic which a dead letter was copied from.
    pub original: Option<String>,
}

pub(super) struct Registry {
    hosts: Hosts,
    /// The context as the start of a subject, such as `:.eu:`, or nothing.
    qualifier: String,
    is_checked: bool,
    /// By subject too, because that decides between the contexts that have an id.
    cache: LruCache<(Subjects, SchemaKey), (Found, Instant)>,
    cache_bytes: usize,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Stored {
    schema: String,
    schema_type: Option<String>,
    references: Option<Vec<Reference>>,
}

#[derive(Clone, Deserialize, PartialEq, Eq, Hash)]
struct Reference {
    name: String,
    subject: String,
    version: i32,
}

/// The references that a schema reaches.
#[derive(Default)]
struct Reached {
    seen: HashSet<Reference>,
    bytes: usize,
    /// Names and texts, each after those that it needs.
    texts: Vec<(String, String)>,
}

/// Parses the name of a context, whose dot may be left out.
pub(in crate::cli) fn context_name(typed: &str) -> Result<String, &'static str> {
    if typed.is_empty() || typed.contains(':') {
        return Err("expected a name without colons, such as .staging");
    }
    Ok(format!(".{}", typed.strip_prefix('.').unwrap_or(typed)))
}

impl Registry {
    pub fn new(hosts: Hosts, context: Option<&str>) -> Self {
        Self {
            hosts: hosts.answering_within(RESPONSE_WITHIN),
            qualifier: context.map(|context| format!(":{context}:")).unwrap_or_default(),
            is_checked: false,
            cache: LruCache::new_unbounded(),
            cache_bytes: 0,
        }
    }

    /// Checks once that a registry answers. The 404 of any other server would pass for a missing schema.
    pub fn check(&mut self) -> Result<(), String> {
        if !self.is_checked {
            self.hosts.exchange("GET", "/schemas/types", None)?.map_err(|refusal| self.hosts.refused(refusal))?;
            self.is_checked = true;
        }
        Ok(())
    }

    /// Returns the schema that a record of these subjects names, if it exists.
    pub fn schema(&mut self, subjects: Subjects, key: SchemaKey) -> Found {
        let place = (subjects, key);
        if let Some((found, since)) = self.cache.get(&place)
            && (matches!(found, Ok(Some(_))) || since.elapsed() < MISS_KEPT_FOR)
        {
            return found.clone();
        }
        self.check().map_err(Failure::Registry)?;
        let found = std::thread::scope(|scope| {
            let thread = std::thread::Builder::new().stack_size(STACK_BYTES);
            let thread = thread.spawn_scoped(scope, || self.load(&place.0, key));
            let thread = thread.map_err(|error| Failure::Registry(format!("no thread can parse a schema: {error}")))?;
            thread.join().unwrap_or_else(|_| Err(Failure::Schema("the parser has failed on it".to_owned())))
        });
        self.keep(place, found.clone());
        found
    }

    fn keep(&mut self, place: (Subjects, SchemaKey), found: Found) {
        let weight = |found: &Found| match found {
            Ok(schema) => ENTRY_BYTES + schema.as_ref().map_or(0, |schema| schema.weight()),
            Err(Failure::Registry(why) | Failure::Schema(why)) => ENTRY_BYTES + why.len(),
        };
        self.cache_bytes += weight(&found);
        self.cache_bytes -= self.cache.insert(place, (found, Instant::now())).map_or(0, |old| weight(&old.0));
        // The schemas of one key and one value stay, whatever they weigh.
        while self.cache_bytes > CACHE_BYTES_MAX
            && self.cache.len() > 2
            && let Some((_, oldest)) = self.cache.remove_lru()
        {
            self.cache_bytes -= weight(&oldest.0);
        }
    }

    /// Chooses the original subject, unless it lacks the id: an application may pass a letter's headers on.
    fn choose<'a>(&self, subjects: &'a Subjects, key: SchemaKey) -> Result<&'a str, Failure> {
        let (Some(original), SchemaKey::Id(id)) = (&subjects.original, key) else { return Ok(&subjects.own) };
        let subject = escaped(&format!("{}{original}", self.qualifier));
        let path = format!("/schemas/ids/{id}/subjects?deleted=true&subject={subject}");
        let is_original = |name: &str| name.rsplit(':').next() == Some(original.as_str());
        let has_id = match self.hosts.exchange("GET", &path, None).map_err(Failure::Registry)? {
            Ok(names) => names.as_array().into_iter().flatten().filter_map(|name| name.as_str()).any(is_original),
            // The request for the schema reports any other refusal.
            Err((status, _)) => status != 404,
        };
        Ok(if has_id { original.as_str() } else { subjects.own.as_str() })
    }

    fn load(&self, subjects: &Subjects, key: SchemaKey) -> Found {
        let subject = self.choose(subjects, key)?;
        let route = match key {
            SchemaKey::Id(_) => "ids",
            SchemaKey::Guid(_) => "guids",
        };
        let under = |subject: &str| {
            let subject = escaped(&format!("{}{subject}", self.qualifier));
            self.get(&format!("/schemas/{route}/{key}?subject={subject}")).transpose()
        };
        // Not every subject is named after its topic, and another registry may look only in the one that is given.
        let Some(stored) = under(subject).or_else(|| under("")).transpose()? else { return Ok(None) };
        let name = stored.schema_type.as_deref().unwrap_or(Format::Avro.name());
        let format = Format::from_name(name).ok_or_else(|| Failure::Schema(format!("its type {name} is unknown")))?;
        let mut reached = Reached::default();
        self.follow(&stored, &mut reached)?;
        let references: Vec<_> = reached.texts.iter().map(|(name, text)| Referenced { name, text }).collect();
        let parsed = Schema::parse(format, &stored.schema, &references, Checks::Lenient);
        parsed.map(|schema| Some(Arc::new(schema))).map_err(|error| Failure::Schema(error.to_string()))
    }

    fn follow(&self, stored: &Stored, reached: &mut Reached) -> Result<(), Failure> {
        let references = stored.references.as_deref().unwrap_or_default();
        reached.bytes += stored.schema.len();
        for reference @ Reference { name, subject, version } in references {
            if !reached.seen.insert(reference.clone()) {
                continue;
            }
            if reached.seen.len().max(references.len()) > MAX_REFERENCES || reached.bytes > MAX_TOTAL_BYTES {
                let limits = format!("{MAX_REFERENCES} references or {MAX_TOTAL_BYTES} bytes");
                return Err(Failure::Schema(format!("it reaches more than {limits}")));
            }
            let missing = || Failure::Schema(format!("it references version {version} of {subject}, which is missing"));
            let path = format!("/subjects/{}/versions/{version}?deleted=true", escaped(subject));
            let target = self.get(&path)?.ok_or_else(missing)?;
            self.follow(&target, reached)?;
            reached.texts.push((name.clone(), target.schema));
        }
        Ok(())
    }

    /// Reads a schema from a path that has a query.
    fn get(&self, path: &str) -> Result<Option<Stored>, Failure> {
        let response = self.hosts.exchange("GET", &format!("{path}&referenceFormat=qualified"), None);
        match response.map_err(Failure::Registry)? {
            Ok(body) => serde_json::from_value(body)
                .map(Some)
                .map_err(|error| Failure::Registry(format!("the registry's answer to {path} is no schema: {error}"))),
            Err((404, _)) => Ok(None),
            Err(refusal) => Err(Failure::Registry(self.hosts.refused(refusal))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::login::Login;

    #[test]
    fn the_cli_schema_cache_drops_the_oldest_entries_and_counts_a_replaced_one_once() {
        let mut registry = Registry::new(Hosts::at(Vec::new(), "registry", Login::default()), None);
        let place = |id| (Subjects::default(), SchemaKey::Id(id));
        for id in [1, 2, 3, 4, 5, 5, 5] {
            registry.keep(place(id), Err(Failure::Schema("x".repeat(CACHE_BYTES_MAX / 4))));
        }
        assert!(registry.cache.iter().map(|(place, _)| place.clone()).eq([3, 4, 5].map(place)));
    }
}
