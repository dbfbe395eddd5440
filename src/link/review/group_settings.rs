//! Names the settings that a linked group has on the source and lacks here. Their bounds are each cluster's own, so the
//! link does not copy them.

use kafka_protocol::messages::ApiKey;
use kafka_protocol::messages::describe_configs_response::DescribeConfigsResult;

use crate::client::refusal;
use crate::link::groups::{Groups, PIPELINED};
use crate::link::source::{Source, shortened};
use crate::state::Machine;
use crate::state::link::Review;
use crate::types::settings::group::{ACKS, DEAD_LETTER_TOPIC};

/// Kafka's `ConfigSource.DYNAMIC_GROUP_CONFIG`.
const OF_GROUP: i8 = 8;

pub(super) fn add(machine: &Machine, source: &mut Source, linked: &Groups, review: &mut Review) -> Result<(), String> {
    let mut names: Vec<&str> = linked.keys().map(String::as_str).collect();
    let is_share = |name: &str| linked.get(name).is_some_and(|group| group.is_share);
    if !source.serves(ApiKey::DescribeShareGroupOffsets)? {
        let line = |name| format!("the source does not show the offsets of the share group {:?}", shortened(name));
        review.blockers.extend(names.into_iter().filter(|name| is_share(name)).map(line));
        return Ok(());
    }
    names.sort_by_key(|name| !is_share(name));
    let mut refused = None;
    for part in names.chunks(PIPELINED) {
        // The source logs each denial, and a consumer group's settings lose no record.
        if refused.is_some() && !is_share(part[0]) {
            break;
        }
        for described in source.group_settings(part)? {
            let name = shortened(&described.resource_name);
            refused = refused.or(refusal(described.error_code, None).map(|error| (name, error)));
            compare(machine, &described, review);
        }
    }
    review.not_compared.extend(refused.map(|(name, error)| {
        format!("the settings of groups such as {name:?}: {error}; the link's user needs DescribeConfigs on them")
    }));
    Ok(())
}

fn compare(machine: &Machine, described: &DescribeConfigsResult, review: &mut Review) {
    let (here, group) = (machine.share_groups().entry(&described.resource_name), shortened(&described.resource_name));
    for setting in described.configs.iter().filter(|it| it.config_source == OF_GROUP) {
        let (name, value) = (&*setting.name, setting.value.as_deref().unwrap_or_default().trim());
        if here.is_some_and(|here| here.configs.contains_key(name)) {
            continue;
        }
        // Without one of these, a job that fails would be dropped.
        let keeps_jobs =
            name == ACKS && value.eq_ignore_ascii_case("atomic") || name == DEAD_LETTER_TOPIC && !value.is_empty();
        let list = if keeps_jobs { &mut review.blockers } else { &mut review.stays_behind };
        let setting = shortened(&format!("{name}={value}"));
        list.push(format!("the group {group:?} has {setting} only on the source; 'katomic group config' sets it here"));
    }
}
