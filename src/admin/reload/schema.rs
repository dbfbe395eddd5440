//! `GET /v1/cluster_config/schema`: the properties and their types, without which Redpanda's rpk changes none.

use axum::extract::State;
use axum::{Extension, Json};
use serde_json::{Map, Value, json};

use super::cluster::{Failure, values};
use crate::admin::AdminState;
use crate::admin::auth::Visitor;
use crate::config::cluster::{changeable, known_names};
use crate::types::settings::broker_setting;
use crate::types::settings::names::{self, BROKER_NAMES};

/// rpk reads numbers as floats, which are exact up to here.
const EXACT_MAX: i64 = 1 << 53;

fn property(name: &str, value: &Value) -> Value {
    let kind = match value {
        Value::Bool(_) => "boolean",
        Value::Number(number) if number.is_f64() => "number",
        Value::Number(_) => "integer",
        Value::Array(_) => "array",
        _ => "string",
    };
    // rpk exports a tunable only with --all. These values would come back from its file as changes.
    let is_tunable = value.as_i64() > Some(EXACT_MAX) || value == "";
    let setting = broker_setting(&names::renamed(BROKER_NAMES, name, "").0);
    json!({
        "type": kind, "items": { "type": "string" }, "nullable": true, "needs_restart": false, "is_secret": false,
        "visibility": if is_tunable { "tunable" } else { "user" },
        "description": setting.map_or("See docs/reference/setting-names.md.", |setting| setting.documentation),
    })
}

pub(super) async fn get(
    State(state): State<AdminState>,
    Extension(visitor): Extension<Visitor>,
) -> Result<Json<Value>, Failure> {
    // rpk exports none of these. It passes a new value on, and the node says what it makes of that.
    let other = json!({ "type": "string", "nullable": true, "visibility": "deprecated" });
    let mut all: Map<String, Value> =
        known_names().chain(changeable()).map(|name| (name.to_owned(), other.clone())).collect();
    all.extend(values(&state, &visitor, true)?.iter().map(|(name, value)| (name.clone(), property(name, value))));
    Ok(Json(json!({ "properties": all })))
}
