//! Finds what a promotion would leave behind or change, beyond the records and the linked groups' offsets.
//!
//! That takes more requests than a round. So a review runs every 10 s, and just before a promotion becomes possible.

mod access;
mod group_settings;
pub(super) mod readers;
mod retention;
mod transactions;

use std::collections::BTreeSet;

use super::groups::{Group, Groups};
use super::session::Session;
use super::source::{Source, shortened};
use super::topics::Survey;
use crate::state::Machine;
use crate::state::link::{Review, SCHEMAS};
use crate::types::TopicPartition;
use crate::types::trees::CollectTree;

/// The names in one line.
const NAMES_MAX: usize = 20;
/// The bytes of each list of a review, which is an entry of the log.
const LIST_BYTES_MAX: usize = 96 << 10;

/// Joins the first names, and says how many more there are.
fn some_of(names: impl IntoIterator<Item: AsRef<str>>) -> String {
    let mut names = names.into_iter();
    let first: Vec<String> = names.by_ref().take(NAMES_MAX).map(|name| shortened(name.as_ref())).collect();
    match names.count() {
        0 => first.join(", "),
        more => format!("{} and {more} more", first.join(", ")),
    }
}

/// Cuts the lists of a review to the size of an entry.
pub(super) fn bound(Review { equal, not_compared, stays_behind, users_without_password, blockers }: &mut Review) {
    for list in [equal, not_compared, stays_behind, users_without_password, blockers] {
        let (count, mut bytes) = (list.len(), 0);
        list.retain(|line| {
            bytes += line.len() + 3;
            bytes <= LIST_BYTES_MAX
        });
        if list.len() < count {
            list.push(format!("{} more", count - list.len()));
        }
    }
}

/// Reviews the source, whose settings `survey` has just read. Also returns whether all requests have succeeded.
pub(super) fn run(session: &Session, source: &mut Source, survey: &Survey, linked: Option<&Groups>) -> (Review, bool) {
    let (machine, mut review) = (session.api.log.state(), Review::default());
    let results = [
        ("groups", add_readers(&machine, source, survey, linked, &mut review)),
        ("transactions", transactions::add(&machine, source, &survey.layout, &mut review)),
        ("ACLs and quotas", access::copy(session, source, &mut review)),
    ];
    retention::add(session, &machine, &mut review);
    add_topics(&machine, survey, &mut review);
    let is_complete = results.iter().all(|(_, result)| result.is_ok());
    for (what, result) in results {
        let line = |error: String| format!("the source's {what} cannot be compared: {}", shortened(&error));
        review.blockers.extend(result.err().map(line));
    }
    (review, is_complete)
}

fn add_readers(
    machine: &Machine,
    source: &mut Source,
    survey: &Survey,
    linked: Option<&Groups>,
    review: &mut Review,
) -> Result<(), String> {
    let (scope, layout) = (&machine.link().ok_or("the link was deleted")?.scope, &survey.layout);
    let linked = match linked {
        Some(linked) => linked,
        None => &source.groups(layout, scope, [].into_iter())?,
    };
    let is_here = |name: &str, group: &Group| {
        group.offsets.iter().all(|((topic, partition), (offset, _))| {
            let of = machine.topics().named(topic).map(|it| TopicPartition { topic: it.id, partition: *partition });
            let here = of.and_then(|of| match group.is_share {
                true => Some(machine.share_groups().get(name)?.queue(of)?.start),
                false => Some(machine.group_offsets().get(name, of)?.offset.0),
            });
            here == Some(*offset)
        })
    };
    readers::Readers::find(source, layout, scope, linked)?.judge(&machine.moves.link.ignored_groups, is_here, review);
    group_settings::add(machine, source, linked, review)
}

fn add_topics(machine: &Machine, survey: &Survey, review: &mut Review) {
    for ((setting, why), topics) in &survey.settings_left {
        review.stays_behind.push(format!("{setting} of {}: {why}", some_of(topics)));
    }
    let differing: BTreeSet<_> = survey.settings_left.values().flatten().collect_tree();
    let topics = survey.partitions.values().filter(|(topic, partition)| *partition == 0 && !differing.contains(topic));
    if survey.error.is_none() {
        review.equal.push(format!("the settings of {} topics", topics.count()));
    }
    match survey.layout.topics.get(SCHEMAS) {
        Some(_) if !machine.is_linked_topic(SCHEMAS) => review.stays_behind.push(format!("the schemas in {SCHEMAS}")),
        Some(topic) if topic.leaders.len() > 1 => {
            review.blockers.push(format!("{SCHEMAS} has several partitions, and the registry reads only the first"));
        }
        None if machine.is_linked_topic(SCHEMAS) => {
            review.not_compared.push(format!("schemas, because the source has no topic {SCHEMAS}"));
        }
        Some(_) | None => {}
    }
    let mirrors = machine.topics().iter().filter(|it| it.settings.dedupe_header.is_some() && machine.is_mirror(it.id));
    let deduplicated = some_of(mirrors.map(|mirror| &mirror.name));
    if !deduplicated.is_empty() {
        review.stays_behind.push(format!("the deduplication keys of {deduplicated}"));
    }
}
