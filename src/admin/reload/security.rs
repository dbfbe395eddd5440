//! The properties of `/v1/cluster_config` that say who must log in, and who is a superuser.

use std::collections::{BTreeMap, BTreeSet};

use axum::Json;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use serde_json::{Value, json};

use crate::admin::auth::Visitor;
use crate::config::security::Mechanism;
use crate::config::security::ports::{Caller, Place, Port, Route, SUPERUSERS_ONLY, Verdict};
use crate::state::configs::Configs;
use crate::state::security::NAME_BYTES_MAX;
use crate::state::security::rules::{
    ADMIN_LOGINS, AUTHORIZATION, LOGINS, MECHANISMS, PROPERTIES, Rules, SUPERUSERS, key,
};
use crate::types::acl::USER_PREFIX;
use crate::types::settings::{boolean, names};
use crate::types::trees::CollectTree;

const SUPERUSERS_MAX: usize = 1_000;

/// Returns what a property is under these rules.
pub(super) fn value(name: &str, rules: &Rules, visitor: &Visitor) -> Value {
    let own = &visitor.settings.mechanisms;
    match name {
        SUPERUSERS => rules.super_users.iter().filter_map(|principal| principal.strip_prefix(USER_PREFIX)).collect(),
        LOGINS => (rules.needs_login || !own.is_empty()).into(),
        AUTHORIZATION => rules.enforces_acls().into(),
        ADMIN_LOGINS => rules.needs_admin_login.into(),
        _ => {
            let named = own.iter().map(|it| if matches!(it, Mechanism::Scram(_)) { "SCRAM" } else { it.name() });
            let added = (rules.takes_plain && !visitor.settings.are_mechanisms_fixed).then_some("PLAIN");
            json!(named.chain(own.is_empty().then_some("SCRAM")).chain(added).collect_tree::<BTreeSet<_>>())
        }
    }
}

fn items(list: &Value) -> BTreeSet<String> {
    let all = list.as_array().map_or(std::slice::from_ref(list), Vec::as_slice);
    all.iter().map(super::cluster::text).collect_tree()
}

/// Validates a value, and returns it as it is stored. `None` resets the property.
pub(super) fn read(name: &str, given: &Value, configs: &Configs, visitor: &Visitor) -> Result<Option<String>, String> {
    let (text, own) = (super::cluster::text(given), value(name, &visitor.settings.own, visitor));
    let fixed = || Err(format!("this node's own settings have {own}; that changes only with them, at a restart"));
    if !given.is_array() && (names::is_null(&text) || text.trim().is_empty()) {
        return Ok(None);
    }
    let mut all = items(given);
    match name {
        SUPERUSERS => {
            let is_name = |it: &String| {
                (1..=NAME_BYTES_MAX).contains(&it.len())
                    && !it.contains(char::is_control)
                    && !it.starts_with(USER_PREFIX)
            };
            if all.len() > SUPERUSERS_MAX
                || !all.iter().all(is_name)
                || (given.is_string() && text.contains(['[', ',']))
            {
                return Err(format!("expected a list of up to {SUPERUSERS_MAX} names, without {USER_PREFIX} in front"));
            } else if !items(&own).is_subset(&all) {
                return fixed();
            }
            // Otherwise they would stay after their removal from the nodes' settings. One that is stored stays so,
            // because the other nodes may not have restarted with it yet.
            let (own, stored) = (items(&own), configs.get(&key(name)).unwrap_or_default());
            all.retain(|user| !own.contains(user) || stored.lines().any(|it| it == user));
        }
        MECHANISMS => {
            all = all.iter().map(|name| name.to_ascii_uppercase()).collect_tree();
            let with_plain = value(name, &Rules { takes_plain: true, ..Rules::default() }, visitor);
            if all != items(&own) && all != items(&with_plain) {
                return fixed();
            }
        }
        _ => match boolean(&text).ok_or("expected true or false")? {
            false if own == true => return fixed(),
            flag => return Ok(Some(flag.to_string())),
        },
    }
    Ok((!all.is_empty()).then(|| Vec::from_iter(all).join("\n")))
}

/// Returns the refusal of changes that would lock every operator out, or that give rights to a client which has none.
pub(super) async fn refusal(
    changes: &BTreeMap<String, Option<String>>,
    configs: &Configs,
    visitor: &Visitor,
) -> Option<Response> {
    let name = PROPERTIES.into_iter().find(|name| changes.contains_key(&key(name)))?;
    let (settings, old) = (&visitor.settings, visitor.settings.own.under(configs));
    let new = settings.own.with(|name| changes.get(&key(name)).map_or(configs.get(&key(name)), Option::as_deref));
    // Removing a superuser can lift the guard of the user routes.
    let only_tightens = new.super_users == old.super_users
        && new.needs_login >= old.needs_login
        && new.enforces_acls() >= old.enforces_acls()
        && new.takes_plain <= old.takes_plain;
    let [before, after] = [&old, &new].map(|rules| settings.under(rules, visitor.log.as_ref()));
    let has_owner = before.has_superuser_password || !settings.own.super_users.is_empty();
    if !only_tightens
        && has_owner
        && !settings.are_users_open
        && let Some(refusal) = visitor.unless_superuser(SUPERUSERS_ONLY).await
    {
        return Some(refusal);
    }
    let on_loopback = Caller { place: Place::Loopback, ..Caller::default() };
    let is_closed = settings.ports.decide(Port::Admin(Route::Other), on_loopback, after) != Verdict::Open;
    let locks_out = is_closed && !after.has_superuser_password && !visitor.has_superuser_certificate(&new);
    let why = "no superuser could log in at the admin port; set superusers, and create one of those users first";
    locks_out.then(|| (StatusCode::BAD_REQUEST, Json(json!({ name: why }))).into_response())
}
