//! Keeps clients from writing the topic of the built-in schema registry, where a record can change what an id means.
//!
//! An external registry may take the topic over, and writes while its group has members. Any client can join such a
//! group, so Write on all topics is not enough for that.

use kafka_protocol::error::ResponseError as E;

use super::validate::Rejected;
use crate::api::Call;
use crate::api::resources::registry::is_on;
use crate::api::rules::access::Access;
use crate::api::rules::subjects::registry_authorization;
use crate::config::settings::table::REGISTRY_PROTECTED;
use crate::state::Machine;
use crate::state::topics::Topic;
use crate::types::RecordBatch;
use crate::types::acl::{Operation, REGISTRY_PRINCIPAL, REGISTRY_TOPIC, ResourceType, WILDCARD};
use crate::types::records::each_key;

/// Confluent's registry writes this key without a value to find the topic's end, before it joins its group.
const PROBE: &[u8] = br#"{"keytype":"NOOP","magic":0}"#;
const PROBES_BYTES_MAX: usize = 64 << 10;

const REFUSED: &str =
    "only the schema registry writes this topic; use its API, or set katomic.registry.topic.protected=false";

/// Which records a client may write to a topic for which it has the right.
#[derive(Clone, Copy)]
pub(super) enum Admitted {
    All,
    Probes,
    Nothing,
}

impl Admitted {
    pub fn of(call: &Call<'_>, access: Option<&Access>, machine: &Machine, topic: &Topic) -> Self {
        let is_set = |name| is_on(name, machine, &call.api.settings.running.read());
        if !machine.holds_registry(topic, false)
            || *call.caller.principal == *REGISTRY_PRINCIPAL
            || !is_set(REGISTRY_PROTECTED)
        {
            return Self::All;
        }
        let may_take_over = access.is_none_or(|access| {
            access.sees(Operation::AlterConfigs, (ResourceType::Topic, REGISTRY_TOPIC))
                || !access.has(Operation::Write, (ResourceType::Topic, WILDCARD))
        });
        if !machine.configs().is_claimed(topic) {
            // MirrorMaker may still be filling the topic.
            let is_unguarded = || registry_authorization(machine, &call.api.settings.running.read()) == Some(false);
            return if may_take_over || is_unguarded() { Self::All } else { Self::Probes };
        }
        match may_take_over.then(|| machine.external_registry()) {
            Some(Some(_)) => Self::All,
            Some(None) => Self::Probes,
            None => Self::Nothing,
        }
    }

    pub fn check(self, batch: &RecordBatch) -> Result<(), Rejected> {
        let is_admitted = match self {
            Self::All => true,
            // An open transaction would hold the registry's writes back.
            Self::Probes => !batch.is_transactional() && has_only_probes(batch),
            Self::Nothing => false,
        };
        if is_admitted { Ok(()) } else { Err(Rejected::new(E::PolicyViolation, REFUSED)) }
    }
}

fn has_only_probes(batch: &RecordBatch) -> bool {
    let mut are_probes = true;
    let read = each_key(batch, PROBES_BYTES_MAX, |record| are_probes &= record.key == Some(PROBE) && !record.has_value);
    read.is_ok() && are_probes
}
