//! `/v1/cluster_config`: reads and changes the cluster-wide settings, as in Redpanda's admin API.
//!
//! Responses use Redpanda's names where there are any, and requests take Kafka's too. `config_version` is a log index.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::body::Bytes;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::security;
use crate::admin::AdminState;
use crate::admin::auth::Visitor;
use crate::admin::cluster::{log, refused};
use crate::admin::limits::compute;
use crate::config::cluster;
use crate::config::limits::TOPIC_CONFIGS_MAX;
use crate::config::settings::Settings;
use crate::config::settings::table::NETWORK_OUT;
use crate::log::Log;
use crate::state::command::{ConfigChange, ConfigResource, FeatureLevel};
use crate::state::configs::Configs;
use crate::state::security::rules::{PROPERTIES, key};
use crate::types::settings::names::{self, BROKER_NAMES, Meaning};
use crate::types::settings::{boolean, broker_setting};

/// How long a follower waits to apply a change that the leader has committed.
const APPLIED_WITHIN: Duration = Duration::from_secs(5);
/// How long the other nodes may take to learn of a commit: the longest time between two heartbeats.
const LEARNED_WITHIN: Duration = Duration::from_millis(250);
/// The names in one request. Redpanda has fewer properties.
const NAMES_MAX: usize = 1_000;
/// The refused names after which the rest of a request is not looked at.
const ERRORS_MAX: usize = 50;
/// rpk reads this before it uses a context of the schema registry.
const HAS_CONTEXTS: &str = "schema_registry_enable_qualified_subjects";

type Changes = BTreeMap<String, Option<String>>;
pub(super) type Failure = (StatusCode, Json<Value>);

/// The query of either method.
#[derive(Deserialize)]
pub(super) struct Options {
    key: Option<String>,
    include_defaults: Option<String>,
    dry_run: Option<String>,
}

/// The body of a change.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Patch {
    upsert: Option<Map<String, Value>>,
    remove: Option<Vec<String>>,
}

/// What a change is checked against.
struct Present {
    level: FeatureLevel,
    configs: Configs,
    /// The node's own settings.
    settings: Settings,
    visitor: Visitor,
}

/// Returns a stored value as a JSON number or boolean if it is one, and otherwise as a string.
fn typed(text: &str) -> Value {
    let parsed = serde_json::from_str::<Value>(text).ok().filter(|value| value.is_number() || value.is_boolean());
    parsed.unwrap_or_else(|| text.into())
}

pub(super) fn text(value: &Value) -> String {
    match value {
        // rpk has rounded the greatest number up.
        Value::Number(number) if number.as_f64() == Some(i64::MAX as f64) => i64::MAX.to_string(),
        Value::String(text) => text.clone(),
        Value::Array(items) => items.iter().map(text).collect::<Vec<_>>().join(","),
        other => other.to_string(),
    }
}

/// Returns the value in effect for a name of Katomic, Kafka or Redpanda.
fn value_of(name: &str, settings: &Settings, configs: &Configs) -> Result<Value, String> {
    let own = |name: &str| match name {
        "log.retention.ms" => Some(settings.retention_ms().to_string()),
        "log.roll.ms" => Some(settings.defaults_for_topics().remove("segment.ms")).flatten(),
        _ => cluster::value_in(settings, name),
    };
    let default = |name: &str| match name {
        "log.roll.ms" => crate::types::settings::topic_setting("segment.ms")?.default,
        _ => broker_setting(name)?.default,
    };
    let effective = |name: &str| own(name).as_deref().or(default(name)).map_or(Value::Null, typed);
    match names::meaning(BROKER_NAMES, name) {
        _ if Settings::names().any(|known| known == name) => Ok(effective(name)),
        Some(Meaning::Alias(NETWORK_OUT)) if effective(NETWORK_OUT) == -1 => Ok(Value::Null),
        Some(Meaning::Alias(own)) => Ok(effective(own)),
        Some(Meaning::InSeconds(own)) => Ok(effective(own).as_i64().map(|minutes| 60 * minutes).into()),
        Some(Meaning::Security | Meaning::Flag(_)) => {
            Err(format!("{name} is given to each node when it starts, and is not reported here"))
        }
        Some(Meaning::Prefers("true", _)) => Ok(true.into()),
        Some(_) => {
            let at_start = || Some(settings.others.at_start.shown().find(|(other, _)| *other == name)?.1.clone());
            Ok(configs.get(name).map(typed).or_else(at_start).unwrap_or_default())
        }
        None => Err(Settings::unknown(name).to_string()),
    }
}

/// Returns Redpanda's name for a setting, or the setting's own if Redpanda has none.
fn shown_name(own: &str) -> &str {
    let is_for_own = |meaning: &Meaning| matches!(meaning, Meaning::Alias(of) | Meaning::InSeconds(of) if *of == own);
    let row = BROKER_NAMES.iter().find(|(_, meaning)| is_for_own(meaning));
    row.and_then(|(names, _)| names.split_whitespace().next()).unwrap_or(own)
}

/// Returns the values that were set for the cluster, or also all that can be and those of the node's start.
pub(super) fn values(
    state: &AdminState,
    visitor: &Visitor,
    with_defaults: bool,
) -> Result<Map<String, Value>, Failure> {
    let configs = log(state)?.read(|machine| machine.configs().clone());
    let (settings, rules) = (cluster::overridden(state.reload.settings(), configs.iter()), visitor.rules());
    let mut all: Vec<&str> = configs.iter().map(|(name, _)| name).collect();
    // The coarser units are left out: `log_retention_ms` shows their effect.
    let is_coarse = |name: &str| matches!(name, "log.retention.hours" | "log.retention.minutes");
    // These are listed under one name.
    let is_alias = |name: &str| cluster::changeable().any(|own| own == names::renamed(BROKER_NAMES, name, "").0);
    all.extend(cluster::changeable().filter(|name| with_defaults && !is_coarse(name)).map(|name| -> &str { name }));
    all.extend(settings.others.at_start.shown().map(|(name, _)| name).filter(|name| with_defaults && !is_alias(name)));
    all.extend(with_defaults.then_some(HAS_CONTEXTS));
    let one = |name: &str| Some((name.to_owned(), value_of(name, &settings, &configs).ok()?));
    let of_security = PROPERTIES.into_iter().filter(|name| with_defaults || configs.get(&key(name)).is_some());
    let of_security = of_security.map(|name| (name.to_owned(), security::value(name, &rules, visitor)));
    Ok(all.into_iter().map(shown_name).filter_map(one).chain(of_security).collect())
}

/// `GET /v1/cluster_config`
pub(super) async fn get(
    State(state): State<AdminState>,
    Extension(visitor): Extension<Visitor>,
    Query(options): Query<Options>,
) -> Result<Json<Value>, Failure> {
    let with_defaults = options.include_defaults.as_deref().and_then(boolean) != Some(false);
    let Some(given) = options.key else { return Ok(Json(values(&state, &visitor, with_defaults)?.into())) };
    let (name, configs) = (names::normalized(&given), log(&state)?.read(|machine| machine.configs().clone()));
    let value = match PROPERTIES.contains(&name.as_str()) {
        true => Ok(security::value(&name, &visitor.rules(), &visitor)),
        false => value_of(&name, &cluster::overridden(state.reload.settings(), configs.iter()), &configs),
    };
    Ok(Json(json!({ given: value.map_err(|why| refused(StatusCode::BAD_REQUEST, &why))? })))
}

/// Returns the key and the new value of one setting of a patch.
fn read(given: &str, value: Option<&Value>, present: &Present) -> Result<(String, Option<String>), String> {
    let Present { level, configs, visitor, .. } = present;
    let (name, text) = names::renamed(BROKER_NAMES, given, &value.map(text).unwrap_or_default());
    if PROPERTIES.contains(&name.as_str()) {
        let new = security::read(&name, value.unwrap_or(&Value::Null), configs, visitor)?;
        if new.is_some() && *level < FeatureLevel::TIERED_OFFSETS {
            return Err(
                "it needs feature level 2, because an older node would ignore it: upgrade every node".to_owned()
            );
        }
        return Ok((key(&name), new));
    }
    let new = match value {
        Some(_) if !Settings::is_reset(&name, &text) => Some(cluster::read(&name, &text, level.0)?),
        _ if Settings::is_known(&name) || names::meaning(BROKER_NAMES, &name).is_some() => None,
        _ => return Err(Settings::unknown(&name).to_string()),
    };
    Ok((name, new))
}

/// Returns whether a property is already as asked: the node has that value, or was started with it.
///
/// A secret is never compared, because the response would confirm a guess.
fn is_unchanged(given: &str, value: &Value, Present { configs, settings, .. }: &Present) -> bool {
    if settings.others.at_start.has_secret(given) {
        return false;
    }
    let (name, new) = names::renamed(BROKER_NAMES, given, &text(value));
    let is_as_started =
        settings.others.at_start.0.get(given).is_some_and(|old| old == value || text(old) == text(value));
    let is_overridden = configs.get(&name).or(configs.get(&key(&name))).is_some_and(|stored| stored != new);
    !is_overridden && (is_as_started || cluster::has_value(settings, &name, &new))
}

/// Returns the new value of each setting that a body names, or else the reason for each name that is refused.
fn validate(body: &[u8], present: &Present) -> Result<Changes, Failure> {
    let bad = |why: &str| refused(StatusCode::BAD_REQUEST, why);
    let Patch { upsert, remove } =
        serde_json::from_slice(body).map_err(|_| bad("expected JSON with the object upsert or the list remove"))?;
    let (upsert, remove) = (upsert.unwrap_or_default(), remove.unwrap_or_default());
    if upsert.len() + remove.len() > NAMES_MAX {
        return Err(bad(&format!("a request may name {NAMES_MAX} settings")));
    }
    let (mut changes, mut errors) = (Changes::new(), Map::new());
    // Jobs send all of `.bootstrap.yaml`, including what only a start can change.
    let at_start = &present.settings.others.at_start;
    let is_job = upsert.iter().any(|(name, value)| at_start.0.contains_key(name) && is_unchanged(name, value, present));
    let removed = remove.into_iter().map(|name| (name, None));
    for (given, value) in removed.chain(upsert.into_iter().map(|(name, value)| (name, Some(value)))) {
        let result = read(&given, value.as_ref(), present);
        let is_followed = result.is_ok() && !matches!(names::meaning(BROKER_NAMES, &given), Some(Meaning::Holds(_)));
        if is_job && value.is_some() && !is_followed && at_start.has_secret(&given) {
            tracing::warn!(property = given, "a request's secret is skipped, and that of the node's start stays");
            continue;
        }
        if result.is_err() && value.is_some_and(|value| is_unchanged(&given, &value, present)) {
            continue;
        }
        let result = result.and_then(|(name, new)| match changes.insert(name, new.clone()) {
            Some(other) if other.is_some() && other != new => {
                Err("the request also sets it by another name".to_owned())
            }
            _ => Ok(()),
        });
        errors.extend(result.err().map(|reason| (given, reason.into())));
        if errors.len() == ERRORS_MAX {
            break;
        }
    }
    if errors.is_empty() { Ok(changes) } else { Err((StatusCode::BAD_REQUEST, Json(errors.into()))) }
}

/// `PUT /v1/cluster_config`. Changes all settings of the request or none, and responds once this node has the change.
pub(super) async fn put(
    State(state): State<AdminState>,
    Extension(visitor): Extension<Visitor>,
    Query(options): Query<Options>,
    body: Bytes,
) -> Result<Response, Failure> {
    let (log, bad) = (log(&state)?, |why: &str| refused(StatusCode::BAD_REQUEST, why));
    let (level, configs) = log.read(|machine| (machine.feature_level(), machine.configs().clone()));
    let present = Present { level, configs, settings: state.reload.settings(), visitor: visitor.clone() };
    let changes = compute(move || validate(&body, &present)).await??;
    let configs = log.read(|machine| machine.configs().clone());
    let kept = configs.iter().filter(|(name, _)| !changes.contains_key(*name));
    let new = changes.iter().filter_map(|(name, value)| Some((name.as_str(), value.as_deref()?)));
    let (wanted, of_node): (Vec<_>, _) = (kept.chain(new).collect(), state.reload.settings().all());
    if wanted.len().max(changes.len()) > TOPIC_CONFIGS_MAX {
        return Err(bad(&format!("a cluster may have {TOPIC_CONFIGS_MAX} settings")));
    }
    let of_node = of_node.iter().map(|(name, value)| (name.as_str(), value.as_str()));
    cluster::check_together(of_node.chain(wanted)).map_err(|error| bad(&error.to_string()))?;
    if let Some(refusal) = security::refusal(&changes, &configs, &visitor).await {
        return Ok(refusal);
    }
    if options.dry_run.as_deref().and_then(boolean) != Some(true) && !changes.is_empty() {
        change(log, &changes).await?;
        if visitor.rules() != visitor.settings.own.under(&configs) && log.status().members.len() > 1 {
            tokio::time::sleep(LEARNED_WITHIN).await;
        }
    }
    Ok(Json(json!({ "config_version": log.status().applied.map_or(0, |index| index.0) })).into_response())
}

async fn change(log: &Log, changes: &Changes) -> Result<(), Failure> {
    tracing::info!(?changes, "the admin API changes cluster-wide settings");
    let one = |(name, value): (&String, &Option<String>)| ConfigChange {
        resource: ConfigResource::Broker,
        name: name.clone(),
        value: value.clone(),
    };
    let result = log.change_configs(changes.iter().map(one).collect()).await;
    result.map_err(|why| refused(StatusCode::SERVICE_UNAVAILABLE, &why))?;
    let has_all = |configs: &Configs| changes.iter().all(|(name, value)| configs.get(name) == value.as_deref());
    let applied = async {
        while !log.read(|machine| has_all(machine.configs())) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    // The change is committed. If it does not show here, this node lags, or a later change has replaced it.
    drop(tokio::time::timeout(APPLIED_WITHIN, applied).await);
    Ok(())
}

/// `GET /v1/cluster_config/status`. No cluster-wide setting needs a restart, and invalid ones are never stored.
pub(super) async fn status(State(state): State<AdminState>) -> Result<Json<Value>, Failure> {
    let members = log(&state)?.overview().await.members.into_iter();
    let one = |node_id: u64, version: Option<u64>| {
        let version = version.unwrap_or_default();
        json!({ "node_id": node_id, "restart": false, "config_version": version, "invalid": [], "unknown": [] })
    };
    Ok(Json(members.map(|member| one(member.node_id, member.matched)).collect()))
}
