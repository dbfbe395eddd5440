//! Finds the transactions that are open in the link's topics. In commit order, no offset of the source shows them.

use std::collections::BTreeSet;

use kafka_protocol::messages::{ApiKey, DescribeTransactionsRequest, ListTransactionsRequest};

use super::some_of;
use crate::client::{Client, Error, check, text};
use crate::link::source::{Layout, Source};
use crate::state::Machine;
use crate::state::link::Review;

const IDS_PER_REQUEST: usize = 100;

pub(super) fn add(machine: &Machine, source: &mut Source, layout: &Layout, review: &mut Review) -> Result<(), String> {
    // A Katomic source always names its topics' order, which the mirrors copy.
    let has_order = |name: &str| {
        let mirror = machine.topics().named(name).filter(|topic| machine.is_mirror(topic.id));
        mirror.is_some_and(|mirror| mirror.configs.contains_key(crate::types::settings::TXN_ORDER))
    };
    if !layout.topics.keys().any(|name| has_order(name)) {
        return Ok(());
    }
    let mut topics = BTreeSet::new();
    for broker in layout.brokers.values() {
        topics.extend(source.with(broker, open_topics)?.into_iter().filter(|name| machine.is_linked_topic(name)));
    }
    if !topics.is_empty() {
        review.blockers.push(format!("a transaction is open on the source in {}", some_of(topics)));
    }
    Ok(())
}

fn open_topics(client: &mut Client) -> Result<BTreeSet<String>, Error> {
    let mut topics = BTreeSet::new();
    if !client.serves(ApiKey::ListTransactions) || !client.serves(ApiKey::DescribeTransactions) {
        return Ok(topics);
    }
    let listed = client.request(&ListTransactionsRequest::default().with_state_filters(vec![text("Ongoing")]), 0)?;
    check(listed.error_code, Some("ListTransactions"))?;
    for part in listed.transaction_states.chunks(IDS_PER_REQUEST) {
        let ids = part.iter().map(|it| it.transactional_id.clone()).collect();
        let described = client.request(&DescribeTransactionsRequest::default().with_transactional_ids(ids), 0)?;
        topics.extend(described.transaction_states.iter().flat_map(|it| &it.topics).map(|it| it.topic.to_string()));
    }
    Ok(topics)
}
