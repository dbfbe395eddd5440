//! The bodies of the requests to consumer instances. Unknown fields are refused.

use kafka_protocol::messages::TopicName;
use serde::Deserialize;
use serde_json::value::RawValue;

use super::member::Reset;
use super::offsets::{Offsets, Place};
use crate::http::json::Object;
use crate::http::proxy::call::check_name;
use crate::http::proxy::cursor::Defaults;
use crate::http::proxy::errors::{bad_body, bad_parameter};
use crate::http::proxy::media::Format;
use crate::http::reply::Failure;
use crate::types::atomic::{AtMost, PARTS_MAX};

/// The most bytes of all names in a subscription.
const SUBSCRIPTION_BYTES_MAX: usize = 32 << 10;

/// A setting, which clients write with or without quotes.
type Setting = Option<Box<RawValue>>;
type List<T> = Option<AtMost<Object<T>, PARTS_MAX>>;

fn text(setting: &Setting) -> Option<String> {
    setting.as_ref().map(|raw| raw.get().trim_matches('"').to_ascii_lowercase())
}

/// Returns a setting that is a number. −1 is the default, as in Confluent's proxy.
fn number(name: &str, setting: &Setting) -> Result<Option<i32>, Failure> {
    let Some(text) = text(setting).filter(|text| text != "-1") else { return Ok(None) };
    let number = text.parse().ok().filter(|number| *number >= 0);
    number.map(Some).ok_or_else(|| bad_parameter(format!("{name} must be a whole number from 0 to {}", i32::MAX)))
}

fn topic(name: String) -> Result<TopicName, Failure> {
    check_name("topic", &name).map(|()| TopicName(name.into()))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Creation {
    name: Option<String>,
    format: Setting,
    #[serde(rename = "auto.offset.reset")]
    reset: Setting,
    #[serde(rename = "auto.commit.enable")]
    auto_commit: Setting,
    #[serde(rename = "fetch.min.bytes")]
    min_bytes: Setting,
    #[serde(rename = "consumer.request.timeout.ms")]
    timeout_ms: Setting,
}

impl Creation {
    /// Returns the instance's name and settings.
    pub fn checked(self) -> Result<(String, Defaults, Reset), Failure> {
        let name = self.name.filter(|name| !name.is_empty()).unwrap_or_else(|| uuid::Uuid::new_v4().to_string());
        check_name("instance", &name)?;
        let format = match text(&self.format).as_deref() {
            None | Some("binary") => Format::Binary,
            Some("json") => Format::Json,
            Some(_) => return Err(bad_parameter("format must be binary or json")),
        };
        let reset = match text(&self.reset).as_deref() {
            None | Some("earliest") => Reset::Earliest,
            Some("latest") => Reset::Latest,
            Some("none") => Reset::None,
            Some(_) => return Err(bad_parameter("auto.offset.reset must be earliest, latest or none")),
        };
        if text(&self.auto_commit).is_some_and(|text| text != "false") {
            return Err(bad_parameter(
                "auto.commit.enable must be false; commit with a POST to the instance's /offsets",
            ));
        }
        let usual = Defaults::default();
        let timeout_ms = number("consumer.request.timeout.ms", &self.timeout_ms)?.map_or(usual.timeout_ms, i64::from);
        let min_bytes = number("fetch.min.bytes", &self.min_bytes)?.unwrap_or(0).max(usual.min_bytes);
        Ok((name, Defaults { format, timeout_ms, min_bytes }, reset))
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Subscription {
    topics: AtMost<String, PARTS_MAX>,
}

impl Subscription {
    pub fn checked(self) -> Result<Vec<TopicName>, Failure> {
        if self.topics.0.iter().map(String::len).sum::<usize>() > SUBSCRIPTION_BYTES_MAX {
            return Err(Failure::too_large(format!(
                "topics: the names may have {SUBSCRIPTION_BYTES_MAX} bytes in all"
            )));
        }
        self.topics.0.into_iter().map(topic).collect()
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Partition {
    topic: String,
    partition: i32,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Partitions {
    partitions: List<Partition>,
}

impl Partitions {
    pub fn checked(self) -> Result<Option<Vec<Place>>, Failure> {
        let place = |Object(it): Object<Partition>| Ok((topic(it.topic)?, it.partition));
        self.partitions.map(|list| list.0.into_iter().map(place).collect()).transpose()
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Offset {
    topic: String,
    partition: i32,
    offset: i64,
    metadata: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Commit {
    /// Redpanda's form, with the next offset to read.
    partitions: List<Offset>,
    /// Confluent's form, with the last offset that was read.
    offsets: List<Offset>,
}

impl Commit {
    /// Returns the offsets to store, or `None` for the instance's positions.
    pub fn checked(self) -> Result<Option<Offsets>, Failure> {
        let (list, step) = match (self.partitions, self.offsets) {
            (Some(_), Some(_)) => return Err(bad_body("give only one of partitions and offsets")),
            (Some(list), None) if !list.0.is_empty() => (list, 0),
            (None, Some(list)) => (list, 1),
            (_, None) => return Ok(None),
        };
        let entry = |Object(it): Object<Offset>| {
            let offset = it.offset.checked_add(step).filter(|offset| *offset >= 0);
            let offset = offset.ok_or_else(|| bad_body(format!("{} is not an offset", it.offset)))?;
            Ok(((topic(it.topic)?, it.partition), (offset, it.metadata.unwrap_or_default().into())))
        };
        list.0.into_iter().map(entry).collect::<Result<_, _>>().map(Some)
    }
}
