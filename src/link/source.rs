//! Asks the brokers of another cluster for its metadata, its partitions' offsets and its records.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{ApiKey, FetchRequest, FetchResponse, ListOffsetsRequest, MetadataResponse};
use kafka_protocol::protocol::Request;

use crate::client::{Client, Error, Options, check, topic_name};
use crate::config::address::Address;
use crate::config::security::client::LinkSource;
use crate::types::TopicId;
use crate::types::trees::CollectTree;

/// The link has a thread for each broker that leads one of its partitions.
const BROKERS_MAX: usize = 256;
/// How long a Fetch waits for records.
pub(super) const FETCH_WAIT: Duration = Duration::from_millis(500);
pub(super) const CLIENT_ID: &str = "katomic-link";
const READ_COMMITTED: i8 = 1;

/// A topic's name and the number of a partition.
pub(super) type Place = (Arc<str>, i32);

/// A cluster as its metadata describes it.
#[derive(Debug, Default)]
pub(super) struct Layout {
    pub cluster_id: String,
    /// The address of each broker.
    pub brokers: BTreeMap<i32, String>,
    pub topics: BTreeMap<Arc<str>, SourceTopic>,
}

/// One of its topics.
#[derive(Debug, Default)]
pub(super) struct SourceTopic {
    pub error: Option<E>,
    pub id: Option<TopicId>,
    /// The leader of each partition, or −1.
    pub leaders: Vec<i32>,
    /// The leader epoch of each partition, or −1.
    pub epochs: Vec<i32>,
    /// The fewest replicas of a partition. One that is being moved has more.
    pub factor: Option<usize>,
}

impl Layout {
    /// Returns the address of a partition's leader.
    pub fn leader(&self, (topic, partition): &Place) -> Result<&str, String> {
        let id = self.topics.get(topic).and_then(|it| it.leaders.get(usize::try_from(*partition).ok()?));
        let address = id.and_then(|id| self.brokers.get(id));
        address.map(String::as_str).ok_or_else(|| format!("partition {partition} of {topic} has no leader"))
    }

    fn add(&mut self, response: MetadataResponse) -> Result<(), Error> {
        self.cluster_id = shortened(response.cluster_id.as_deref().unwrap_or_default());
        for broker in response.brokers.iter().take(BROKERS_MAX + 1) {
            self.brokers.insert(broker.node_id.0, address(&broker.host, broker.port));
        }
        if self.brokers.len() > BROKERS_MAX {
            return Err(format!("the source has more than {BROKERS_MAX} brokers").into());
        }
        for topic in response.topics {
            let [mut leaders, mut epochs] = [(); 2].map(|()| vec![-1; topic.partitions.len()]);
            for partition in &topic.partitions {
                if let Some(at) = usize::try_from(partition.partition_index).ok().filter(|at| *at < leaders.len()) {
                    (leaders[at], epochs[at]) = (partition.leader_id.0, partition.leader_epoch);
                }
            }
            let id = Some(topic.topic_id).filter(|id| !id.is_nil()).map(|id| TopicId(id.into_bytes()));
            let factor = topic.partitions.iter().map(|it| it.replica_nodes.len()).filter(|count| *count > 0).min();
            match (topic.name, E::try_from_code(topic.error_code)) {
                (None, _) | (_, Some(E::UnknownTopicOrPartition)) => {}
                (Some(name), error) => {
                    _ = self.topics.insert(shortened(&name).into(), SourceTopic { error, id, leaders, epochs, factor })
                }
            }
        }
        Ok(())
    }
}

/// Connections to the brokers of one cluster.
pub(crate) struct Source {
    options: Arc<Options>,
    /// Where to ask for metadata: the broker that answered last, its peers, and the given addresses.
    contacts: Vec<String>,
    bootstrap: Vec<String>,
    connections: BTreeMap<String, Client>,
}

impl Source {
    /// Connects to no broker yet. `timeout` is how long one may be silent, and `advice` is as in [`Options`].
    pub fn new(source: &LinkSource, timeout: Duration, advice: (&'static str, &'static str)) -> Self {
        let credentials = source.credentials.clone();
        let options = Arc::new(Options { name: CLIENT_ID, credentials, timeout, checks_responses: true, advice });
        let bootstrap = source.bootstrap.clone();
        Self { options, contacts: bootstrap.clone(), bootstrap, connections: BTreeMap::new() }
    }

    /// Prepares the connections of this node's link, whose error messages advise the `katomic.link` settings.
    pub(super) fn of_node(source: &LinkSource, timeout: Duration) -> Self {
        let advice = ("katomic.link.security.protocol=SSL or SASL_SSL", "katomic.link.security.protocol");
        Self::new(source, timeout, advice)
    }

    /// Runs requests on the connection to a broker. An error closes the connection.
    pub(super) fn with<T>(
        &mut self,
        address: &str,
        ask: impl FnOnce(&mut Client) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let client = match self.connections.entry(address.to_owned()) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(place) => place.insert(Client::connect_with(address, &self.options)?),
        };
        ask(client).inspect_err(|_| _ = self.connections.remove(address))
    }

    /// Sends a request to the broker that has last given the metadata.
    pub(super) fn ask_any<R: Request>(&mut self, request: &R, version: i16) -> Result<R::Response, Error> {
        let address = self.contacts.first().cloned().unwrap_or_default();
        self.with(&address, |client| client.request(request, version))
    }

    /// Returns whether that broker has an API.
    pub(super) fn serves(&mut self, key: ApiKey) -> Result<bool, Error> {
        let address = self.contacts.first().cloned().unwrap_or_default();
        self.with(&address, |client| Ok(client.serves(key)))
    }

    /// Returns what a second broker knows of these topics. One that has just started may know none.
    pub(super) fn second_opinion(&mut self, layout: &Layout, topics: &[&str]) -> Layout {
        let (first, mut other) = (self.contacts.first().cloned(), Layout::default());
        let mut brokers = layout.brokers.values().filter(|it| layout.brokers.len() > 1 && Some(*it) != first.as_ref());
        _ = brokers
            .any(|broker| self.with(broker, |client| other.add(client.metadata(Some(topics.to_vec()))?)).is_ok());
        other
    }

    /// Fetches the metadata of all topics. That leaves out denied ones, so it asks for `wanted` by name too.
    pub(super) fn layout(&mut self, wanted: &[&str]) -> Result<Layout, Error> {
        let describe = |client: &mut Client| {
            let mut layout = Layout::default();
            layout.add(client.metadata(None)?)?;
            let missing: Vec<&str> = wanted.iter().copied().filter(|name| !layout.topics.contains_key(*name)).collect();
            if !missing.is_empty() {
                layout.add(client.metadata(Some(missing))?)?;
            }
            Ok(layout)
        };
        let mut first_error = None;
        for address in self.contacts.clone() {
            let layout = match self.with(&address, describe) {
                Ok(layout) => layout,
                Err(error) => {
                    first_error.get_or_insert(error);
                    continue;
                }
            };
            let others = layout.brokers.values().chain(&self.bootstrap).filter(|other| **other != address);
            let others: std::collections::BTreeSet<&String> = others.collect_tree();
            self.contacts = [&address].into_iter().chain(others).cloned().collect();
            self.connections.retain(|address, _| self.contacts.contains(address));
            return Ok(layout);
        }
        Err(first_error.unwrap_or_else(|| "no address was given".into()))
    }

    /// Asks the leaders of these partitions for their log starts or high watermarks. `offsets` gets those that can be
    /// had, also if the result is an error.
    pub(super) fn list_offsets<'a>(
        &mut self,
        layout: &Layout,
        places: impl Iterator<Item = &'a Place>,
        (timestamp, offsets): (i64, &mut BTreeMap<Place, i64>),
    ) -> Result<(), Error> {
        let (mut by_leader, mut result) = (BTreeMap::<&str, Vec<Place>>::new(), Ok(()));
        for place in places {
            match layout.leader(place) {
                Ok(leader) => by_leader.entry(leader).or_default().push(place.clone()),
                Err(error) => result = result.and(Err(error.into())),
            }
        }
        for (leader, places) in by_leader {
            let listed = self.with(leader, |client| list_offsets(client, &places, timestamp));
            for (place, offset) in places.into_iter().zip(listed.iter().flatten()) {
                match offset {
                    Ok(offset) => _ = offsets.insert(place, *offset),
                    Err(error) => result = result.and(Err(error.clone())),
                }
            }
            result = result.and(listed.map(drop));
        }
        result
    }
}

/// Sends ListOffsets, and returns the result of each partition in order.
pub(super) fn list_offsets(
    client: &mut Client,
    places: &[Place],
    timestamp: i64,
) -> Result<Vec<Result<i64, Error>>, Error> {
    let partition =
        |place: &Place| ListOffsetsPartition::default().with_partition_index(place.1).with_timestamp(timestamp);
    let topic = |of: &[Place]| {
        ListOffsetsTopic::default().with_name(topic_name(&of[0].0)).with_partitions(of.iter().map(partition).collect())
    };
    let topics = places.chunk_by(|a, b| a.0 == b.0).map(topic).collect();
    let response =
        client.request(&ListOffsetsRequest::default().with_replica_id((-1).into()).with_topics(topics), 4)?;
    let topics = response.topics.iter();
    let found: BTreeMap<_, _> = topics
        .flat_map(|of| of.partitions.iter().map(|it| ((of.name.as_str(), it.partition_index), it)))
        .collect_tree();
    let offset = |(topic, partition): &Place| match found.get(&(&**topic, *partition)) {
        Some(it) if it.error_code == 0 && it.offset >= 0 => Ok(it.offset),
        other => {
            let why = other.and_then(|it| check(it.error_code, None).err()).unwrap_or_else(|| "no offset".into());
            Err(why.within(format!("ListOffsets for partition {partition} of {topic}")))
        }
    };
    Ok(places.iter().map(offset).collect())
}

/// Fetches the committed records of partitions from these offsets on, in this order, each with its limit in bytes.
pub(super) fn fetch(client: &mut Client, from: &[(Place, i64, i32)], bytes_max: i32) -> Result<FetchResponse, Error> {
    let partition = |((_, partition), offset, limit): &(Place, i64, i32)| {
        let partition = FetchPartition::default().with_partition(*partition).with_fetch_offset(*offset);
        partition.with_partition_max_bytes(bytes_max.min(*limit))
    };
    let topic = |of: &[(Place, i64, i32)]| {
        FetchTopic::default().with_topic(topic_name(&of[0].0.0)).with_partitions(of.iter().map(partition).collect())
    };
    let request = FetchRequest::default()
        .with_max_wait_ms(FETCH_WAIT.as_millis() as i32)
        .with_min_bytes(1)
        .with_max_bytes(bytes_max)
        .with_isolation_level(READ_COMMITTED)
        .with_session_epoch(-1)
        .with_topics(from.chunk_by(|a, b| a.0.0 == b.0.0).map(topic).collect());
    let response = client.request(&request, 11)?;
    check(response.error_code, Some("Fetch")).map(|()| response)
}

/// Joins a broker's host and port. A comma would make it a list of addresses.
pub(super) fn address(host: &str, port: i32) -> String {
    let host = shortened(host.trim_matches(['[', ']'])).replace(',', "?");
    Address { host, port: u16::try_from(port).unwrap_or(0) }.to_string()
}

/// Cuts a text from the source that is longer than any valid name.
pub(super) fn shortened(text: &str) -> String {
    const CHARS_MAX: usize = 500;
    text.char_indices().nth(CHARS_MAX).map_or_else(|| text.to_owned(), |(end, _)| format!("{}…", &text[..end]))
}
