//! Copies the source's ACLs and quotas, and lists its users who have no password here.
//!
//! The link changes and deletes only what it has set itself. No API gives out a password.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::{self as m, ApiKey};

use super::some_of;
use crate::api::security::{acls, quotas};
use crate::client::check;
use crate::link::session::Session;
use crate::link::source::{CLIENT_ID, Source, shortened};
use crate::state::link::{LinkUpdate, Review};
use crate::state::security::{Entity, ITEMS_MAX, Name, QuotaKind, Security, SecurityChange};
use crate::types::acl::{ANONYMOUS, ANY_USER, Acl, Operation, Permission, USER_PREFIX};
use crate::types::trees::CollectTree;

/// The ACLs or quotas of one entry. Each has two names of at most 1 KiB.
const PER_ENTRY: usize = 200;
/// In a filter: any resource type, pattern type, operation or permission.
const ANY: i8 = 1;

type Rates = BTreeMap<(Entity, QuotaKind), f64>;

pub(super) fn copy(session: &Session, source: &mut Source, review: &mut Review) -> Result<(), String> {
    let machine = session.read()?.0;
    let (details, mut users) = (&machine.moves.link, BTreeSet::new());
    let here = (&**machine.security(), &*details.access);
    if !details.copies_acls {
        review.stays_behind.push("users and ACLs; --acls copies the ACLs, and lists the users".to_owned());
    } else if let Some(acls) = read_acls(source, review)? {
        let allowed = acls.iter().filter(|(_, rule)| rule.permission == Permission::Allow);
        let named = allowed.map(|(_, rule)| &*rule.principal).filter(|name| ![ANY_USER, ANONYMOUS].contains(name));
        users.extend(named.filter_map(|name| name.strip_prefix(USER_PREFIX)).map(str::to_owned));
        store_acls(session, here, &acls, review)?;
    }
    if !details.copies_quotas {
        review.stays_behind.push("quotas; --quotas copies them".to_owned());
    } else if source.serves(ApiKey::DescribeClientQuotas)? {
        let rates = read_quotas(source, review)?;
        for (entity, _) in rates.keys() {
            if let Some(Name::Exact(user)) = &entity.user {
                users.insert(user.clone());
            }
        }
        store_quotas(session, here, &rates, review)?;
    } else {
        review.not_compared.push("quotas, because the source does not list them".to_owned());
    }
    if details.copies_acls || details.copies_quotas {
        match read_users(source)? {
            Some(listed) => users.extend(listed),
            None => review.not_compared.push("users without an ACL or quota: the source does not list them".to_owned()),
        }
    }
    review.users_without_password = users.into_iter().filter(|name| !here.0.users.contains_key(name)).collect();
    Ok(())
}

/// Returns the ACLs that can be stored, unless the source has no authorizer.
fn read_acls(source: &mut Source, review: &mut Review) -> Result<Option<BTreeSet<Acl>>, String> {
    let request = m::DescribeAclsRequest::default()
        .with_resource_type_filter(ANY)
        .with_resource_name_filter(None)
        .with_pattern_type_filter(ANY)
        .with_principal_filter(None)
        .with_host_filter(None)
        .with_operation(ANY)
        .with_permission_type(ANY);
    let response = source.ask_any(&request, 2)?;
    if response.error_code == E::SecurityDisabled.code() {
        review.not_compared.push("ACLs, because the source has no authorizer".to_owned());
        return Ok(None);
    }
    check(response.error_code, Some("DescribeAcls, which needs Describe on the cluster"))?;
    let mut found = BTreeSet::new();
    for (resource, rule) in response.resources.iter().flat_map(|of| of.acls.iter().map(move |rule| (of, rule))) {
        let creation = AclCreation::default()
            .with_resource_type(resource.resource_type)
            .with_resource_name(resource.resource_name.clone())
            .with_resource_pattern_type(resource.pattern_type)
            .with_principal(rule.principal.clone())
            .with_host(rule.host.clone())
            .with_operation(rule.operation)
            .with_permission_type(rule.permission_type);
        let line = |kind: &str, why: &str| {
            let (principal, name) = (shortened(&rule.principal), shortened(&resource.resource_name));
            format!("the {kind} ACL for {principal} on {name} cannot be stored: {}", why.trim_end_matches('.'))
        };
        match acls::parse(&creation) {
            Ok(acl) => _ = found.insert(acl),
            // Without it, the other ACLs would allow more than on the source.
            Err(why) if rule.permission_type == Permission::Deny.code() => review.blockers.push(line("Deny", why)),
            Err(why) => review.stays_behind.push(line("Allow", why)),
        }
        if found.len() + review.blockers.len() + review.stays_behind.len() > ITEMS_MAX {
            return Err(format!("there are more than {ITEMS_MAX} ACLs"));
        }
    }
    Ok(Some(found))
}

fn acls_of(security: &Security) -> BTreeSet<Acl> {
    security.acls.iter().flat_map(|(of, rules)| rules.iter().map(move |rule| (of.clone(), rule.clone()))).collect_tree()
}

fn store_acls(
    session: &Session,
    (all, copied): (&Security, &Security),
    wanted: &BTreeSet<Acl>,
    review: &mut Review,
) -> Result<(), String> {
    let (all, copied) = (acls_of(all), acls_of(copied));
    if all.difference(&copied).filter(|acl| !wanted.contains(acl)).count() + wanted.len() > ITEMS_MAX {
        return Err(format!("this cluster would have more than {ITEMS_MAX} ACLs"));
    }
    // In this order, no state between two entries allows what neither the first nor the last does.
    for (is_new, permission) in
        [(true, Permission::Deny), (false, Permission::Allow), (true, Permission::Allow), (false, Permission::Deny)]
    {
        let acls = if is_new { wanted.difference(&all) } else { copied.difference(wanted) };
        let acls: Vec<Acl> = acls.filter(|(_, rule)| rule.permission == permission).cloned().collect();
        let change = if is_new { SecurityChange::CreateAcls } else { SecurityChange::DeleteAcls };
        acls.chunks(PER_ENTRY).try_for_each(|part| session.update(LinkUpdate::Access(change(part.to_vec()))))?;
    }
    let closed = wanted.iter().filter(|(_, it)| it.permission == Permission::Deny && it.covers(Operation::Write));
    let closed: BTreeSet<&String> = closed.map(|(pattern, _)| &pattern.name).collect_tree();
    review.equal.push(match closed.is_empty() {
        true => format!("{} ACLs", wanted.len()),
        false => format!("{} ACLs, also those that deny Write on {}", wanted.len(), some_of(closed)),
    });
    if !wanted.is_empty() && session.api.rules().policy.is_none() {
        review.stays_behind.push("the effect of the ACLs, because this cluster has no authorizer".to_owned());
    }
    Ok(())
}

fn read_quotas(source: &mut Source, review: &mut Review) -> Result<Rates, String> {
    let response = source.ask_any(&m::DescribeClientQuotasRequest::default(), 1)?;
    check(response.error_code, Some("DescribeClientQuotas, which needs DescribeConfigs on the cluster"))?;
    let mut rates = Rates::new();
    for (entry, value) in response.entries.iter().flatten().flat_map(|it| it.values.iter().map(move |rate| (it, rate)))
    {
        // No valid entity has three parts.
        let parts = entry.entity.iter().take(3);
        let entity = parts.clone().map(|it| {
            EntityData::default().with_entity_type(it.entity_type.clone()).with_entity_name(it.entity_name.clone())
        });
        let change = OpData::default().with_key(value.key.clone()).with_value(value.value);
        match quotas::parse(&EntryData::default().with_entity(entity.collect()).with_ops(vec![change])) {
            // That one limits the copying.
            Ok((Entity { client: Some(Name::Exact(id)), .. }, _)) if id == CLIENT_ID => {}
            Ok((entity, changes)) => rates.extend(changes.first().map(|(kind, _)| ((entity, *kind), value.value))),
            Err(why) => {
                let names = some_of(parts.map(|it| it.entity_name.as_deref().unwrap_or("the default")));
                let (key, why) = (shortened(&value.key), why.trim_end_matches('.'));
                review.stays_behind.push(format!("the quota {key} for {names} cannot be stored: {why}"));
            }
        }
        if rates.len() + review.stays_behind.len() > ITEMS_MAX {
            return Err(format!("there are more than {ITEMS_MAX} quotas"));
        }
    }
    Ok(rates)
}

fn rates_of(security: &Security) -> Rates {
    let entities = security.quotas.entities.iter();
    entities.flat_map(|(of, rates)| rates.iter().map(move |(kind, rate)| ((of.clone(), *kind), *rate))).collect_tree()
}

fn store_quotas(
    session: &Session,
    (all, copied): (&Security, &Security),
    wanted: &Rates,
    review: &mut Review,
) -> Result<(), String> {
    let (all, copied, mut changes, mut equal) = (rates_of(all), rates_of(copied), Vec::new(), wanted.len());
    if all.keys().chain(wanted.keys()).map(|(entity, _)| entity).collect_tree::<BTreeSet<_>>().len() > ITEMS_MAX {
        return Err(format!("this cluster would have more than {ITEMS_MAX} quotas"));
    }
    for key @ (entity, kind) in wanted.keys().chain(copied.keys()).collect_tree::<BTreeSet<_>>() {
        let (theirs, ours) = (wanted.get(key), all.get(key));
        if theirs != ours && (ours.is_none() || ours == copied.get(key)) {
            changes.push((entity.clone(), vec![(*kind, theirs.copied())]));
        } else if theirs != ours && theirs.is_some() {
            let names = some_of(quotas::parts(entity).map(|(_, name)| name.unwrap_or("the default")));
            review.stays_behind.push(format!("the quota {} for {names}: this cluster has its own", kind.name()));
            equal -= 1;
        }
    }
    for part in changes.chunks(PER_ENTRY) {
        session.update(LinkUpdate::Access(SecurityChange::Quotas(part.to_vec())))?;
    }
    review.equal.push(format!("{equal} quotas"));
    Ok(())
}

/// Returns the users who have a password, if the source lists them.
fn read_users(source: &mut Source) -> Result<Option<Vec<String>>, String> {
    if !source.serves(ApiKey::DescribeUserScramCredentials)? {
        return Ok(None);
    }
    let response = source.ask_any(&m::DescribeUserScramCredentialsRequest::default().with_users(None), 0)?;
    let users = response.results.iter().filter(|it| it.error_code == 0).map(|it| shortened(&it.user));
    Ok((response.error_code == 0).then(|| users.collect()))
}
