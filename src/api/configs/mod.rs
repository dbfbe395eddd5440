//! DescribeConfigs (key 32, versions 1–4).
//!
//! - A topic returns every known setting with its value or default, plus any unknown setting that is stored for it.
//! - A group returns every group setting with the value in effect. The first synonym has the value as it was set.
//! - A broker returns the settings that Katomic knows, all as read-only. An empty broker name returns the settings that
//!   were changed for the whole cluster. Any other resource type gets an error of its own.
//! - v1 adds the source and synonyms (KIP-226), and v3 the type and documentation (KIP-569).
//! - An empty list of keys means all keys, like null (KAFKA-14360, in Kafka's `ConfigHelper`).
//! - A repeated resource is answered once, for its first occurrence, so that a small request cannot cause a huge
//!   response.
//! - The store's keys are marked as sensitive, and their value is null.

pub mod alter;
mod groups;
pub mod list;

use std::cell::LazyCell;
use std::collections::BTreeSet;

use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult, DescribeConfigsSynonym,
};
use kafka_protocol::messages::{ApiKey, DescribeConfigsRequest, DescribeConfigsResponse};
use kafka_protocol::protocol::StrBytes;

pub use super::resources::values::{Value, topic_values};
use super::resources::values::{broker_values, changed_values, of_brokers};
use super::resources::{BROKER, GROUP, TOPIC, tiering};
use super::{ApiSettings, Call, Malformed, Reply};
use crate::api::resources::faults::{Fault, check_name, fault};
use crate::config::limits::DESCRIBED_GROUP_CONFIGS_MAX;
use crate::config::settings::Settings;
use crate::log::LogStatus;
use crate::state::configs::Configs;
use crate::state::queues::ShareGroups;
use crate::state::topics::Topics;
use crate::types::settings::{SettingType, declared};

/// Answers DescribeConfigs.
///
/// # Errors
/// If the request cannot be decoded.
pub fn handle(call: Call<'_>) -> Result<Reply, Malformed> {
    let request: DescribeConfigsRequest = call.decode("DescribeConfigs")?;
    let status = call.api.cluster.status();
    let settings = &call.api.settings;
    // Copy the state: reading it blocks apply, and a request may describe thousands of topics.
    let (topics, groups, configs) =
        call.api.log.read(|it| (it.topics().clone(), it.share_groups().clone(), it.configs().clone()));
    Ok(Reply::now(&describe(&request, &topics, &groups, &configs, &status, settings, call.version), call.version))
}

fn describe(
    request: &DescribeConfigsRequest,
    topics: &Topics,
    groups: &ShareGroups,
    configs: &Configs,
    status: &LogStatus,
    settings: &ApiSettings,
    version: i16,
) -> DescribeConfigsResponse {
    let defaults = LazyCell::new(|| groups::defaults(configs, &settings.running.read()));
    let mut room = 0..DESCRIBED_GROUP_CONFIGS_MAX;
    let one = |resource: &DescribeConfigsResource| {
        let out = DescribeConfigsResult::default()
            .with_resource_type(resource.resource_type)
            .with_resource_name(resource.resource_name.clone());
        let described = match resource.resource_type {
            GROUP if room.next().is_none() => {
                Err((E::PolicyViolation, format!("A request may describe {DESCRIBED_GROUP_CONFIGS_MAX} groups.")))
            }
            GROUP => groups::given(groups, &resource.resource_name)
                .map(|given| groups::values(&given, &defaults, |name| of_brokers(configs, settings, name))),
            _ => values(resource, topics, configs, status, settings),
        };
        match described {
            Ok(values) => {
                let is_requested = |value: &Value| match &resource.configuration_keys {
                    Some(keys) if !keys.is_empty() => keys.iter().any(|key| key.as_str() == value.name),
                    _ => true,
                };
                let read_only = resource.resource_type == BROKER && !resource.resource_name.is_empty();
                let to_result = |value| encode_value(value, read_only, request, version);
                out.with_configs(values.into_iter().filter(is_requested).map(to_result).collect())
            }
            Err((error, message)) => {
                let Fault { code, message } = fault(ApiKey::DescribeConfigs, error, message);
                out.with_error_code(code).with_error_message(Some(StrBytes::from_string(message)))
            }
        }
    };
    let mut seen = BTreeSet::new();
    let once = request.resources.iter().filter(|of| seen.insert((of.resource_type, of.resource_name.as_str())));
    DescribeConfigsResponse::default().with_results(once.map(one).collect())
}

fn values(
    resource: &DescribeConfigsResource,
    topics: &Topics,
    configs: &Configs,
    status: &LogStatus,
    settings: &ApiSettings,
) -> Result<Vec<Value>, (E, String)> {
    let name = resource.resource_name.as_str();
    match resource.resource_type {
        TOPIC => {
            check_name(name).map_err(|message| (E::InvalidTopicException, message))?;
            let unknown = || (E::UnknownTopicOrPartition, "This server does not host this topic-partition.".to_owned());
            let topic = topics.readable_named(name).ok_or_else(unknown)?;
            let given = declared::settings(&topic.configs);
            let mut values: Vec<_> = topic_values(&given, |name| of_brokers(configs, settings, name)).collect();
            // Redpanda's names may have made it tiered. A tool that writes the description back must not undo that.
            if topic.tiering().is_on && tiering::is_on_at(&settings.running.read()) {
                let enable = values.iter_mut().filter(|value| value.name == "remote.storage.enable");
                enable.for_each(|value| value.value = Some("true".to_owned()));
            }
            Ok(values)
        }
        BROKER if name.is_empty() => Ok(changed_values(configs)),
        BROKER if name.parse::<i32>().is_err() => {
            Err((E::InvalidRequest, format!("Broker id must be an integer, but it is: {name}")))
        }
        // Accept only one spelling of the id. Variants such as `01` would get past the check for repeated resources.
        BROKER if name == status.node_id.to_string() => Ok(broker_values(configs, status, settings)),
        // Behind a load balancer each node names itself as the only broker, but the next connection may reach another.
        BROKER if settings.proxy && status.members.iter().any(|member| name == member.node_id.to_string()) => {
            let named = LogStatus { node_id: name.parse().unwrap_or(status.node_id), ..status.clone() };
            Ok(broker_values(configs, &named, settings))
        }
        BROKER => {
            let own = status.node_id;
            Err((
                E::InvalidRequest,
                format!("Unexpected broker id, expected {own} or empty string, but received {name}"),
            ))
        }
        other => Err((E::InvalidRequest, format!("Unsupported resource type: {other}"))),
    }
}

fn encode_value(
    value: Value,
    read_only: bool,
    request: &DescribeConfigsRequest,
    version: i16,
) -> DescribeConfigsResourceResult {
    let text = StrBytes::from_string;
    let mut out = DescribeConfigsResourceResult::default()
        .with_is_sensitive(Settings::is_secret(&value.name))
        .with_name(text(value.name))
        .with_value(value.value.map(text))
        .with_read_only(read_only)
        .with_config_source(value.source);
    if request.include_synonyms {
        let synonym = |(name, value, source): (String, Option<String>, i8)| {
            DescribeConfigsSynonym::default().with_name(text(name)).with_value(value.map(text)).with_source(source)
        };
        out.synonyms = value.synonyms.into_iter().map(synonym).collect();
    }
    if version >= 3 {
        out.config_type = value.setting.map_or(2, |setting| config_type(setting.kind));
        let documentation = value.setting.map(|setting| StrBytes::from_static_str(setting.documentation));
        out.documentation = documentation.filter(|_| request.include_documentation);
    }
    out
}

/// Kafka's `DescribeConfigsResponse.ConfigType`.
fn config_type(kind: SettingType) -> i8 {
    match kind {
        SettingType::Boolean => 1,
        SettingType::String => 2,
        SettingType::Int => 3,
        SettingType::Long => 5,
        SettingType::Double => 6,
        SettingType::List => 7,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use kafka_protocol::protocol::Decodable;

    use super::super::encode;
    use super::*;
    use crate::api::cluster::metadata::sample;
    use crate::api::resources::values::{DEFAULT, DYNAMIC_DEFAULT_BROKER, DYNAMIC_TOPIC, STATIC_BROKER};
    use crate::config::Mode;
    use crate::state::command::{Command, ConfigChange, ConfigResource, Entry};
    use crate::types::settings::{BROKER_SETTINGS, TOPIC_SETTINGS};
    use crate::types::{LogIndex, Term};

    fn text(text: &str) -> StrBytes {
        StrBytes::from_string(text.to_owned())
    }

    fn resource(kind: i8, name: &str) -> DescribeConfigsResource {
        DescribeConfigsResource::default()
            .with_resource_type(kind)
            .with_resource_name(text(name))
            .with_configuration_keys(None)
    }

    fn ask(resources: Vec<DescribeConfigsResource>, version: i16) -> DescribeConfigsResponse {
        let mut machine = sample::machine(&[("a", 1, &[("retention.ms", "5"), ("redpanda.remote.read", "true")])]);
        let change =
            ConfigChange { resource: ConfigResource::Broker, name: "log.retention.ms".into(), value: Some("7".into()) };
        let command = Command::AlterConfigs(vec![change]);
        machine.apply(LogIndex(2), Term(5), &Entry { now_ms: 0, command });
        let request = DescribeConfigsRequest::default()
            .with_resources(resources)
            .with_include_synonyms(true)
            .with_include_documentation(version >= 3);
        let (status, settings) = (sample::status(1, Some(1)), sample::settings());
        let response = describe(
            &request,
            machine.topics(),
            machine.share_groups(),
            machine.configs(),
            &status,
            &settings,
            version,
        );
        let mut bytes = crate::api::whole(&encode(&response, version));
        Decodable::decode(&mut bytes, version).expect("own bytes are read")
    }

    fn value<'a>(result: &'a DescribeConfigsResult, name: &str) -> &'a DescribeConfigsResourceResult {
        result.configs.iter().find(|config| config.name.as_str() == name).unwrap_or_else(|| panic!("{name} is told"))
    }

    #[test]
    fn a_topic_is_described_with_its_overrides_and_all_defaults() {
        for version in 1..=4 {
            let response = ask(vec![resource(TOPIC, "a")], version);
            let result = &response.results[0];
            let retention = value(result, "retention.ms");
            assert_eq!((retention.value.clone(), retention.config_source), (Some(text("5")), DYNAMIC_TOPIC));
            let message_bytes = value(result, "max.message.bytes");
            assert_eq!(message_bytes.config_source, DEFAULT);
            assert_eq!(message_bytes.synonyms[0].name.as_str(), "message.max.bytes");
            assert_eq!(value(result, "redpanda.remote.read").value, Some(text("true")));
            assert_eq!(result.configs.len(), TOPIC_SETTINGS.iter().filter(|of| of.default.is_some()).count() + 1);
            assert!(!message_bytes.read_only && !message_bytes.is_sensitive);
            assert_eq!(message_bytes.config_type, if version >= 3 { 3 } else { 0 });
            let documentation = message_bytes.documentation.as_ref().map_or("", |text| text.as_str());
            assert_eq!(!documentation.is_empty(), version >= 3);
        }
    }

    #[test]
    fn describe_configs_answers_a_limited_number_of_groups_whether_or_not_they_exist() {
        let results = ask(["", "a", "b"].map(|id| resource(GROUP, id)).into(), 4).results;
        let codes: Vec<i16> = results.iter().map(|result| result.error_code).collect();
        assert_eq!(codes, [E::InvalidRequest.code(), 0, E::PolicyViolation.code()]);
        assert_eq!(value(&results[1], "share.delivery.count.limit").value, Some(text("5")));
    }

    #[test]
    fn a_topic_without_retention_inherits_the_brokers() {
        let given = BTreeMap::new();
        let reported = |brokers: &[(&str, &str, i8)]| {
            let of = |name: &str| {
                let named = brokers.iter().filter(|(known, ..)| *known == name);
                named.map(|(_, value, source)| ((*value).to_owned(), *source)).collect()
            };
            let value = topic_values(&given, of).find(|value| value.name == "retention.ms").expect("a known setting");
            (value.value.expect("it has a default"), value.source, value.synonyms.len())
        };
        assert_eq!(reported(&[]), ("604800000".into(), DEFAULT, 0));
        let hours = ("log.retention.hours", "2", STATIC_BROKER);
        assert_eq!(reported(&[hours]), ("7200000".into(), STATIC_BROKER, 1));
        let minutes = ("log.retention.minutes", "-1", DYNAMIC_DEFAULT_BROKER);
        assert_eq!(reported(&[minutes, hours]), ("-1".into(), DYNAMIC_DEFAULT_BROKER, 2));
        let finest = ("log.retention.ms", "9", DYNAMIC_DEFAULT_BROKER);
        assert_eq!(reported(&[finest]), ("9".into(), DYNAMIC_DEFAULT_BROKER, 2), "the default of hours is behind it");
    }

    #[test]
    fn a_broker_is_described_with_its_running_settings() {
        let response = ask(vec![resource(BROKER, "1"), resource(BROKER, "")], 4);
        let own = &response.results[0];
        let of =
            |name| (value(own, name).value.as_ref().map(|value| value.to_string()), value(own, name).config_source);
        assert_eq!(of("transaction.max.timeout.ms"), (Some("900000".into()), DEFAULT));
        assert_eq!(of("num.partitions"), (Some("2".into()), STATIC_BROKER));
        assert_eq!(of("group.max.size"), (Some("50".into()), STATIC_BROKER));
        assert_eq!(of("group.min.session.timeout.ms"), (Some("6000".into()), DEFAULT));
        assert_eq!(of("broker.rack"), (Some("rack-a".into()), STATIC_BROKER));
        assert_eq!(of("log.retention.ms"), (Some("7".into()), DYNAMIC_DEFAULT_BROKER));
        assert_eq!(of("log.retention.minutes"), (None, DEFAULT));
        let changed: Vec<&str> = response.results[1].configs.iter().map(|config| config.name.as_str()).collect();
        assert_eq!(changed, ["log.retention.ms"]);
    }

    #[test]
    fn each_described_default_matches_dev_or_production_mode() {
        let modes = [Mode::Dev, Mode::Production].map(Settings::for_mode);
        for setting in BROKER_SETTINGS {
            let ours: Vec<_> = modes.iter().filter_map(|settings| settings.get(setting.name)).collect();
            let reported = setting.default.map(str::to_owned);
            assert!(
                ours.is_empty() || ours.iter().any(|value| Some(value) == reported.as_ref()),
                "{}: {ours:?}",
                setting.name
            );
        }
    }

    #[test]
    fn describe_configs_returns_only_the_requested_keys() {
        let keys = |keys: &[&str]| Some(keys.iter().map(|key| text(key)).collect());
        let some = resource(TOPIC, "a").with_configuration_keys(keys(&["segment.bytes", "no.such.setting"]));
        let all = resource(TOPIC, "a").with_configuration_keys(keys(&[]));
        assert_eq!(ask(vec![some], 4).results[0].configs.len(), 1);
        assert_eq!(
            ask(vec![all], 4).results[0].configs.len(),
            TOPIC_SETTINGS.iter().filter(|of| of.default.is_some()).count() + 1
        );
    }

    #[test]
    fn describe_configs_answers_a_duplicate_resource_once_as_first_requested() {
        let one_key = resource(TOPIC, "a").with_configuration_keys(Some(vec![text("segment.bytes")]));
        let named = vec![resource(BROKER, "1"), one_key, resource(TOPIC, "a"), resource(8, "1"), resource(BROKER, "1")];
        let response = ask(named, 4);
        let results = response.results.iter();
        let reported: Vec<_> = results.map(|result| (result.resource_type, result.resource_name.as_str())).collect();
        assert_eq!(reported, [(BROKER, "1"), (TOPIC, "a"), (8, "1")]);
        assert_eq!(response.results[1].configs.len(), 1);
    }

    #[test]
    fn describe_configs_refuses_a_maximum_length_resource_name_in_every_version() {
        let longest = "x".repeat(32_767);
        for version in 1..=4 {
            let response = ask(vec![resource(TOPIC, &longest), resource(BROKER, &longest)], version);
            let codes: Vec<i16> = response.results.iter().map(|result| result.error_code).collect();
            assert_eq!(codes, [17, 42], "v{version}");
        }
    }

    #[test]
    fn describe_configs_gives_each_invalid_or_unknown_resource_its_own_error() {
        let wrong = vec![
            resource(TOPIC, "nobody"),
            resource(TOPIC, "not allowed"),
            resource(BROKER, "2"),
            resource(BROKER, "01"),
            resource(BROKER, "x"),
            resource(8, "1"),
            resource(99, "x"),
            resource(TOPIC, "a"),
        ];
        let response = ask(wrong, 4);
        let codes: Vec<i16> = response.results.iter().map(|result| result.error_code).collect();
        assert_eq!(codes, [3, 17, 42, 42, 42, 42, 42, 0]);
    }
}
