//! Parses the parameters of a request, and looks up the topics that it names.

use std::str::FromStr;
use std::sync::Arc;

use hyper::StatusCode;
use serde::Serialize;

use super::problem::Problem;
use crate::api::context::wall_clock_ms;
use crate::api::fetch::browser::{Browser, Forbidden};
use crate::config::boolean;
use crate::schemas::decode::{Choice, Part};
use crate::state::topics::Topic;
use crate::types::position::Position::{Offset, Time};
use crate::types::position::Range;

const ROWS_MAX: usize = 100;
const TOPICS_MAX: usize = 100;
const PARAMETER_BYTES_MAX: usize = 1_024;

/// The parameters that have a value.
pub(super) struct Parameters(Vec<(String, String)>);

impl Parameters {
    /// `known` lists the route's parameters, with commas.
    pub fn parse(query: &str, known: &str) -> Result<Self, Problem> {
        let mut all: Vec<_> = url::form_urlencoded::parse(query.as_bytes()).into_owned().collect();
        if let Some((name, _)) = all.iter().find(|(name, _)| !known.split(", ").any(|it| it == name)) {
            return Err(Problem::invalid(format!("unknown parameter {name:?}: use {known}")));
        }
        all.retain(|(_, value)| !value.is_empty());
        Ok(Self(all))
    }

    fn all(&self, name: &'static str) -> impl Iterator<Item = &str> {
        self.0.iter().filter(move |it| it.0 == name).map(|it| it.1.as_str())
    }

    pub fn text(&self, name: &'static str) -> Result<Option<&str>, Problem> {
        let mut all = self.all(name);
        match (all.next(), all.next()) {
            (_, Some(_)) => Err(Problem::invalid(format!("{name} is given twice"))),
            (Some(text), _) if text.len() > PARAMETER_BYTES_MAX => {
                Err(Problem::invalid(format!("{name} has more than {PARAMETER_BYTES_MAX} bytes")))
            }
            (text, _) => Ok(text),
        }
    }

    /// Parses a value, without its case and the white space around it.
    pub fn get<T>(
        &self,
        name: &'static str,
        expected: &str,
        parse: impl FnOnce(&str) -> Option<T>,
    ) -> Result<Option<T>, Problem> {
        let Some(text) = self.text(name)? else { return Ok(None) };
        let parsed = parse(&text.trim().to_ascii_lowercase());
        parsed.map(Some).ok_or_else(|| Problem::invalid(format!("{name} must be {expected}, not {text:?}")))
    }

    pub fn number<T: FromStr>(&self, name: &'static str) -> Result<Option<T>, Problem> {
        self.get(name, "a number from 0 on", |text| text.parse().ok().filter(|_| !text.starts_with('-')))
    }

    fn either<T>(&self, name: &'static str, words: [(&str, T); 2]) -> Result<Option<T>, Problem> {
        let expected = format!("{} or {}", words[0].0, words[1].0);
        self.get(name, &expected, |text| words.into_iter().find(|it| it.0 == text).map(|it| it.1))
    }

    pub fn flag(&self, name: &'static str) -> Result<bool, Problem> {
        Ok(self.get(name, "true or false", boolean::parse)?.unwrap_or(false))
    }

    pub fn part(&self) -> Result<Part, Problem> {
        Ok(self.either("part", [("key", Part::Key), ("value", Part::Value)])?.unwrap_or(Part::Value))
    }

    pub fn format(&self, name: &'static str) -> Result<Choice, Problem> {
        self.text(name)?.unwrap_or("auto").parse().map_err(|why| Problem::invalid(format!("{name}: {why}")))
    }
}

pub(super) fn missing(name: &str) -> Problem {
    Problem::invalid(format!("the parameter {name} is required"))
}

/// Which records come first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Order {
    Newest,
    Oldest,
}

/// A request for a list of records.
pub(super) struct Query {
    /// Sorted and distinct.
    pub topics: Vec<String>,
    pub partition: Option<i32>,
    pub range: Range,
    pub order: Order,
    pub limit: usize,
    /// In lower case.
    pub text: Option<String>,
    pub key: Option<String>,
    pub key_format: Choice,
    pub value_format: Choice,
    pub reads_tiered: bool,
    pub is_tail: bool,
    pub cursor: Option<String>,
    /// Of the parameters that all requests of a scan must share.
    pub digest: blake3::Hash,
}

impl Query {
    pub fn parse(query: &str) -> Result<Self, Problem> {
        let known = "topic, partition, from, order, limit, q, key, key_format, value_format, tiered, tail, cursor";
        let given = Parameters::parse(query, known)?;
        let names = given.all("topic").flat_map(|list| list.split(',')).map(str::trim).filter(|it| !it.is_empty());
        let mut topics: Vec<String> = names.map(str::to_owned).collect();
        topics.sort();
        topics.dedup();
        match topics.len() {
            0 => return Err(missing("topic")),
            1..=TOPICS_MAX => {}
            _ => return Err(Problem::invalid(format!("name at most {TOPICS_MAX} topics"))),
        }
        let (from, is_tail, reads_tiered) = (given.text("from")?, given.flag("tail")?, given.flag("tiered")?);
        let range = from.map_or(Ok(Range::default()), range)?;
        let usual = if range.from.is_some() && !is_tail { Order::Oldest } else { Order::Newest };
        let order = given.either("order", [("newest", Order::Newest), ("oldest", Order::Oldest)])?.unwrap_or(usual);
        if is_tail && (order == Order::Oldest || range.until.is_some()) {
            return Err(Problem::invalid("a tail shows the newest records first, and has no end"));
        }
        let limit = |text: &str| text.parse().ok().filter(|rows| (1..=ROWS_MAX).contains(rows));
        let (partition, text, key) = (given.number("partition")?, given.text("q")?, given.text("key")?);
        let shared = format!("{:?}", (&topics, partition, from, order, text, key, reads_tiered, is_tail));
        Ok(Self {
            topics,
            partition,
            range,
            order,
            limit: given.get("limit", &format!("from 1 to {ROWS_MAX}"), limit)?.unwrap_or(ROWS_MAX),
            text: text.map(folded),
            key: key.map(str::to_owned),
            key_format: given.format("key_format")?,
            value_format: given.format("value_format")?,
            reads_tiered,
            is_tail,
            cursor: given.text("cursor")?.map(str::to_owned),
            digest: blake3::hash(shared.as_bytes()),
        })
    }
}

/// Returns text in lower case. Unlike in `str::to_lowercase`, a letter's place in its word does not matter.
pub(super) fn folded(text: &str) -> String {
    text.to_lowercase().replace('ς', "σ")
}

/// Parses `from`. A `+` that was typed into a URL arrives as a space.
fn range(typed: &str) -> Result<Range, Problem> {
    let (typed, now_ms) = (typed.trim_end(), wall_clock_ms());
    let parsed = Range::parse_at(&typed.replace(' ', "+"), now_ms).or_else(|_| Range::parse_at(typed, now_ms));
    let range = parsed.map_err(|why| Problem::invalid(format!("from: {why}")))?;
    match range.from.zip(range.until) {
        Some((Offset(from), Offset(until)) | (Time(from), Time(until))) if from > until => {
            Err(Problem::invalid("from: the range ends before it begins"))
        }
        _ => Ok(range),
    }
}

/// Returns a topic if it exists, unless the viewer may not read it.
pub(super) fn readable(browser: &Browser, name: &str) -> Result<Option<Arc<Topic>>, Problem> {
    let message = || format!("this needs the right `read` on the topic {name:?}");
    browser.topic(name).map_err(|Forbidden| Problem::new(StatusCode::FORBIDDEN, message()))
}

/// Fails unless the topic exists, and has the partition.
pub(super) fn existing<'a>(name: &str, topic: Option<&'a Topic>, partition: Option<i32>) -> Result<&'a Topic, Problem> {
    let topic = topic.ok_or_else(|| Problem::not_found(format!("there is no topic {name:?}")))?;
    match partition.filter(|number| *number as usize >= topic.partitions.len()) {
        Some(number) => Err(Problem::not_found(format!("the topic {name:?} has no partition {number}"))),
        None => Ok(topic),
    }
}
