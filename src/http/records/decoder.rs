//! Decodes keys and values with the schemas that a viewer may read. The registry is loaded when a record needs it.

use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::Arc;

use hyper::StatusCode;
use serde_json::Value;
use tokio::runtime::Handle;

use super::problem::Problem;
use crate::api::RegistryAccess;
use crate::api::fetch::browser::Browser;
use crate::http::registry::LocalViews;
use crate::registry::{Code, Decider, Error, Options, Parser, Pattern, View};
use crate::schemas::Schema;
use crate::schemas::decode::{Choice, Decoded, Part, SchemaKey, decode, original_topic, schema_header};
use crate::types::records::writer::Content;

/// The memory of remembered answers, and what each takes without its schema.
const KNOWN_BYTES_MAX: usize = 16 << 20;
const ANSWER_BYTES: usize = 512;

type Answer = Result<Option<Arc<Schema>>, String>;

/// It serves one request, on a thread that may block and has the parser's stack.
pub(super) struct Decoder<'a> {
    browser: &'a Browser,
    views: &'a LocalViews,
    access: RegistryAccess,
    /// Set at the first use. The inner `None` means that it could not be loaded in time.
    view: Option<Option<Arc<View>>>,
    parser: Parser,
    known: HashMap<(Cow<'a, str>, bool, SchemaKey), Answer>,
    known_bytes: usize,
}

pub(super) fn name_of(part: Part) -> &'static str {
    if part == Part::Key { "key" } else { "value" }
}

pub(super) fn bytes_of<'a>(content: &Content<'a>, part: Part) -> Option<&'a [u8]> {
    if part == Part::Key { content.key } else { content.value }
}

impl<'a> Decoder<'a> {
    pub fn new(browser: &'a Browser, views: &'a LocalViews) -> Self {
        let access = browser.api.registry_access(browser.viewer.principal.clone(), browser.viewer.host.as_str().into());
        Self { browser, views, access, view: None, parser: Parser::default(), known: HashMap::new(), known_bytes: 0 }
    }

    /// Returns `None` if the part is null.
    pub fn decode(
        &mut self,
        topic: &'a str,
        content: &Content<'_>,
        (part, choice): (Part, Choice),
        text_bytes_max: usize,
    ) -> Option<Decoded> {
        let (bytes, header) = (bytes_of(content, part)?, schema_header(part, content.headers()));
        let mut look_up = |key| {
            let original = self.original_topic(content, part, key).map(|name| Cow::Owned(name.to_owned()));
            self.look_up(original.unwrap_or(Cow::Borrowed(topic)), part, key)
        };
        Some(decode(bytes, header, choice, text_bytes_max, &mut look_up))
    }

    /// Returns the topic that a dead letter was copied from, if its subject has the id. Otherwise an application may
    /// have passed the header on to a record of its own. The viewer still needs the right to the schema.
    pub fn original_topic<'c>(&mut self, content: &Content<'c>, part: Part, key: SchemaKey) -> Option<&'c str> {
        let SchemaKey::Id(id) = key else { return None };
        let topic = original_topic(content.headers())?;
        self.ask(Some(topic), part, |decider, _| decider.subject_has(id)).then_some(topic)
    }

    /// Fails if a record needed the registry while it was loading. A search would otherwise miss that record.
    pub fn check_loaded(&self) -> Result<(), Problem> {
        let message = "this node is still reading the schemas; try again, or choose a format without a schema";
        if matches!(self.view, Some(None)) { Err(Problem::unavailable(message)) } else { Ok(()) }
    }

    pub fn describe(&mut self, topic: Option<&str>, part: Part, key: SchemaKey) -> Result<Value, Problem> {
        let described = self.ask(topic, part, |decider, _| decider.described(key));
        self.check_loaded()?;
        described.map_err(|Error { code, message }| match code {
            Code::Forbidden => Problem::new(StatusCode::FORBIDDEN, message),
            _ => Problem::not_found(message),
        })
    }

    fn look_up(&mut self, topic: Cow<'a, str>, part: Part, key: SchemaKey) -> Answer {
        let question = (topic, part == Part::Key, key);
        if let Some(known) = self.known.get(&question) {
            return known.clone();
        }
        let (answer, weight) = match self.ask(Some(&*question.0), part, |decider, parser| decider.parsed(key, parser)) {
            Ok(schema) => (Ok(Some(schema.clone())), schema.weight()),
            Err(error) if error.code == Code::SchemaNotFound => (Ok(None), 0),
            Err(error) => (Err(error.message), 0),
        };
        if self.known_bytes > KNOWN_BYTES_MAX {
            (self.known, self.known_bytes) = (HashMap::new(), 0);
        }
        self.known_bytes += ANSWER_BYTES + weight;
        self.known.insert(question, answer.clone());
        answer
    }

    /// Asks as a deserializer does, whose subject decides between contexts.
    fn ask<T>(&mut self, topic: Option<&str>, part: Part, ask: impl FnOnce(&Decider<'_>, &mut Parser) -> T) -> T {
        let view = self.view.get_or_insert_with(|| Handle::current().block_on(self.views.current(&self.browser.api)));
        let view = view.clone().unwrap_or_default();
        let subject = topic.map(|topic| format!("{topic}-{}", name_of(part))).unwrap_or_default();
        let options = Options { subject: Pattern { context: None, subject }, ..Options::default() };
        ask(&Decider { view: &view, rights: &self.access, options: &options, id_floor: 0 }, &mut self.parser)
    }
}
