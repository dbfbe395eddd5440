//! DescribeClientQuotas (key 48) and AlterClientQuotas (key 49), versions 0–1 (KIP-546).

use std::collections::BTreeSet;

use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages::describe_client_quotas_request::ComponentData;
use kafka_protocol::messages::describe_client_quotas_response::{EntityData, EntryData, ValueData};
use kafka_protocol::messages::{self as m, ApiKey, alter_client_quotas_request, alter_client_quotas_response};

use super::{outcome, wire};
use crate::api::resources::faults::{Fault, fault};
use crate::api::{Call, Malformed, Reply, encode};
use crate::state::security::{Entity, ITEMS_MAX, NAME_BYTES_MAX, Name, QuotaChange, QuotaKind, SecurityChange};

const USER: &str = "user";
const CLIENT_ID: &str = "client-id";
/// Redpanda's entity type.
const CLIENT_ID_PREFIX: &str = "client-id-prefix";
/// Kafka's entity type for connection rates. There are no such quotas, but tools list them.
const IP: &str = "ip";

/// Returns the entity types and names of an entity. The default has no name.
pub(crate) fn parts(entity: &Entity) -> impl Iterator<Item = (&'static str, Option<&str>)> {
    [(USER, &entity.user), (CLIENT_ID, &entity.client)].into_iter().filter_map(|(kind, name)| {
        Some(match name.as_ref()? {
            Name::Default => (kind, None),
            Name::Exact(name) => (kind, Some(name.as_str())),
            Name::Prefix(prefix) => (CLIENT_ID_PREFIX, Some(prefix.as_str())),
        })
    })
}

/// Match type 0 selects one name, 1 the default, and 2 any of them.
fn is_selected(entity: &Entity, request: &m::DescribeClientQuotasRequest) -> bool {
    let has = |wanted: &ComponentData| {
        let is_named = |name| wanted.match_type == 2 || name == wanted._match.as_deref();
        parts(entity).any(|(kind, name)| kind == wanted.entity_type.as_str() && is_named(name))
    };
    request.components.iter().all(has) && (!request.strict || parts(entity).count() == request.components.len())
}

fn check_filter(components: &[ComponentData]) -> Result<(), Fault> {
    const API: ApiKey = ApiKey::DescribeClientQuotas;
    let mut seen = BTreeSet::new();
    for of in components {
        if ![USER, CLIENT_ID, CLIENT_ID_PREFIX, IP].contains(&of.entity_type.as_str()) {
            return Err(fault(API, E::UnsupportedVersion, "Unknown entity type."));
        }
        if !seen.insert(&of.entity_type) || !matches!((of.match_type, &of._match), (0, Some(_)) | (1 | 2, None)) {
            return Err(fault(API, E::InvalidRequest, "The filter repeats an entity type, or has an invalid match."));
        }
    }
    Ok(())
}

pub fn describe(call: Call<'_>) -> Result<Reply, Malformed> {
    let request: m::DescribeClientQuotasRequest = call.decode("DescribeClientQuotas")?;
    let (code, message) = outcome(check_filter(&request.components).err().as_ref(), None);
    let security = call.security();
    let selected = security.quotas.entities.iter().filter(|(entity, _)| code == 0 && is_selected(entity, &request));
    let entries = selected.map(|(entity, rates)| {
        let part = |(kind, name): (_, Option<_>)| {
            EntityData::default().with_entity_type(wire(kind)).with_entity_name(name.map(wire))
        };
        let values =
            rates.iter().map(|(kind, rate)| ValueData::default().with_key(wire(kind.name())).with_value(*rate));
        EntryData::default().with_entity(parts(entity).map(part).collect()).with_values(values.collect())
    });
    let response = m::DescribeClientQuotasResponse::default().with_error_code(code).with_error_message(message);
    Ok(Reply::now(&response.with_entries(Some(entries.collect())), call.version))
}

/// Checks one entry of AlterClientQuotas.
pub(crate) fn parse(entry: &alter_client_quotas_request::EntryData) -> Result<QuotaChange, &'static str> {
    let mut entity = Entity::default();
    for part in &entry.entity {
        let given = part.entity_name.as_deref();
        if given.is_some_and(|name| name.is_empty() || name.len() > NAME_BYTES_MAX) {
            return Err("An entity's name must have 1 to 1,024 bytes.");
        }
        let name = given.map_or(Name::Default, |name| Name::Exact(name.to_owned()));
        let earlier = match (part.entity_type.as_str(), given) {
            (USER, _) => entity.user.replace(name),
            (CLIENT_ID, _) => entity.client.replace(name),
            (CLIENT_ID_PREFIX, Some(prefix)) => entity.client.replace(Name::Prefix(prefix.to_owned())),
            _ => return Err("The entity type must be user, client-id, or client-id-prefix with a name."),
        };
        if earlier.is_some() {
            return Err("An entity has at most one user and one client id.");
        }
    }
    if entry.entity.is_empty() {
        return Err("The entity is empty.");
    }
    let mut changes: Vec<(QuotaKind, Option<f64>)> = Vec::new();
    for op in &entry.ops {
        let kind = QuotaKind::ALL.into_iter().find(|kind| kind.name() == op.key.as_str()).ok_or(
            "The quota must be producer_byte_rate, consumer_byte_rate, request_percentage or controller_mutation_rate.",
        )?;
        if changes.iter().any(|(earlier, _)| *earlier == kind) {
            return Err("The entry names a quota twice.");
        }
        if !(op.remove || op.value.is_finite() && op.value > 0.0) {
            return Err("A quota must be greater than 0.");
        }
        changes.push((kind, (!op.remove).then_some(op.value)));
    }
    Ok((entity, changes))
}

pub fn alter(call: Call<'_>) -> Result<Reply, Malformed> {
    use alter_client_quotas_response::{EntityData, EntryData};
    const API: ApiKey = ApiKey::AlterClientQuotas;
    let request: m::AlterClientQuotasRequest = call.decode("AlterClientQuotas")?;
    let (version, security, mut valid) = (call.version, call.security(), Vec::new());
    let known = &security.quotas.entities;
    let take = |entry| match parse(entry) {
        Err(message) => Some(fault(API, E::InvalidRequest, message)),
        Ok((entity, _)) if !known.contains_key(&entity) && known.len() + valid.len() >= ITEMS_MAX => {
            Some(fault(API, E::PolicyViolation, "There are too many quotas."))
        }
        Ok(change) => {
            valid.push(change);
            None
        }
    };
    let faults: Vec<Option<Fault>> = request.entries.iter().map(take).collect();
    let change = (!valid.is_empty() && !request.validate_only).then_some(SecurityChange::Quotas(valid));
    Ok(call.change_security(API, change, move |shared| {
        let entries = request.entries.into_iter().zip(faults).map(|(entry, own)| {
            let (code, message) = outcome(own.as_ref(), shared.as_ref());
            let parts = entry.entity.into_iter();
            let parts =
                parts.map(|of| EntityData::default().with_entity_type(of.entity_type).with_entity_name(of.entity_name));
            EntryData::default().with_entity(parts.collect()).with_error_code(code).with_error_message(message)
        });
        encode(&m::AlterClientQuotasResponse::default().with_entries(entries.collect()), version)
    }))
}
