//! A cluster that is measured: what it supports, and the benchmark's topics on it.

use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::describe_quorum_request::{PartitionData, TopicData};
use kafka_protocol::messages::{ApiKey, CreateTopicsRequest, DeleteTopicsRequest, DescribeQuorumRequest};

use crate::cli::client::session::{Action, Failure, Seeds, Session, address, first};
use crate::cli::client::{Client, text, topic_name};
use crate::cli::login::Login;
use crate::client::Options;
use crate::types::BENCH_SOFTWARE;

/// How long a node may be silent before another one is asked.
const RESPONSE_WITHIN: Duration = Duration::from_secs(15);
pub(super) const REQUEST_TIMEOUT_MS: i32 = 10_000;
/// They override a cluster's defaults that would delete records before the check has read them.
const TOPIC_SETTINGS: [(&str, &str); 3] =
    [("cleanup.policy", "delete"), ("retention.ms", "-1"), ("retention.bytes", "-1")];
const REPLICAS: i16 = 3;
const LEFT_OVER: &str =
    "if a run that was killed has left its topics, delete them, or else choose other names with --topic";

/// See the module.
pub(super) struct Target {
    /// The address as the user typed it.
    pub name: String,
    pub seeds: Arc<Seeds>,
    /// The version of the transaction protocol: 2 is that of KIP-890.
    pub protocol: u8,
    session: Session,
    created: Vec<String>,
    is_katomic: bool,
}

impl Target {
    /// Connects once, so that a wrong address or login fails at once. Without a `protocol`, takes the broker's newest.
    pub fn open(bootstrap: &str, login: &Login, protocol: Option<u8>) -> Result<Self, String> {
        let options = Arc::new(Options {
            name: BENCH_SOFTWARE,
            credentials: login.credentials()?,
            timeout: RESPONSE_WITHIN,
            checks_responses: false,
            advice: ("--tls", "--tls or --user"),
        });
        let mut client = Client::connect_with(bootstrap, &options)?;
        if !client.serves(ApiKey::EndTxn) {
            return Err(format!("the broker at {bootstrap} has no transactions"));
        }
        let has_second = client.has_second_transaction_protocol()?;
        if protocol == Some(2) && !has_second {
            return Err(format!("the broker at {bootstrap} lacks transaction.version 2; use --protocol 1"));
        }
        let brokers = client.metadata(Some(Vec::new()))?.brokers;
        let mut addresses = Vec::from_iter(brokers.iter().map(|broker| address(&broker.host, broker.port)));
        if addresses.is_empty() {
            addresses.push(client.address().to_owned());
        }
        let seeds = Arc::new(Seeds { addresses, options });
        Ok(Self {
            name: bootstrap.to_owned(),
            session: Session::new(seeds.clone()),
            seeds,
            protocol: protocol.unwrap_or(if has_second { 2 } else { 1 }),
            created: Vec::new(),
            is_katomic: false,
        })
    }

    /// Creates a topic with three replicas, or with the cluster's default if it has fewer nodes.
    pub fn create(&mut self, name: &str, partitions: i32) -> Result<(), Failure> {
        let setting =
            |(name, value)| CreatableTopicConfig::default().with_name(text(name)).with_value(Some(text(value)));
        let topic = CreatableTopic::default()
            .with_name(topic_name(name))
            .with_num_partitions(partitions)
            .with_replication_factor(if self.seeds.addresses.len() >= REPLICAS as usize { REPLICAS } else { -1 })
            .with_configs(TOPIC_SETTINGS.map(setting).into());
        let request = CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(REQUEST_TIMEOUT_MS);
        let mut may_exist = false;
        self.is_katomic |= self.session.persist(|session| {
            let controller = session.controller()?;
            // An attempt that has timed out may have created the topic.
            let was_tried = std::mem::replace(&mut may_exist, true);
            let response = session.request(controller, &request, 7)?;
            let result = first(&response.topics)?;
            match E::try_from_code(result.error_code) {
                Some(E::TopicAlreadyExists) if was_tried => return Ok(false),
                Some(E::TopicAlreadyExists) => {
                    return Err(Failure::Final(format!("{name}: CreateTopics: TopicAlreadyExists; {LEFT_OVER}")));
                }
                Some(E::NotController) => may_exist = was_tried,
                _ => {}
            }
            Action::on_topic("CreateTopics", "Create", name)
                .check(result.error_code, result.error_message.as_deref())?;
            Ok(result.configs.iter().flatten().any(|setting| setting.name.starts_with("katomic.")))
        })?;
        self.created.push(name.to_owned());
        Ok(())
    }

    /// Deletes the topics that [`Target::create`] has created.
    pub fn clean_up(&mut self) -> Result<(), String> {
        self.session.is_cleaning_up = true;
        while let Some(name) = self.created.first() {
            let request = DeleteTopicsRequest::default()
                .with_topic_names(vec![topic_name(name)])
                .with_timeout_ms(REQUEST_TIMEOUT_MS);
            let deleted = self.session.persist(|session| {
                let controller = session.controller()?;
                let response = session.request(controller, &request, 5)?;
                let result = first(&response.responses)?;
                if result.error_code == E::UnknownTopicOrPartition.code() {
                    return Ok(());
                }
                Action::on_topic("DeleteTopics", "Delete", name)
                    .check(result.error_code, result.error_message.as_deref())
            });
            deleted.map_err(|error| format!("{error}; these topics remain: {}", self.created.join(", ")))?;
            self.created.remove(0);
        }
        Ok(())
    }

    /// Returns the number of committed Raft entries, if this is Katomic and the user may ask for it.
    pub fn entries(&mut self) -> Option<i64> {
        if !self.is_katomic {
            return None;
        }
        let log = TopicData::default().with_topic_name(topic_name("__cluster_metadata"));
        let request =
            DescribeQuorumRequest::default().with_topics(vec![log.with_partitions(vec![PartitionData::default()])]);
        let action = Action::on_topic("DescribeQuorum", "", "");
        let entries = self.session.persist(|session| {
            let controller = session.controller()?;
            let response = session.request(controller, &request, 1)?;
            action.check(response.error_code, None)?;
            let log = first(&first(&response.topics)?.partitions)?;
            action.check(log.error_code, None).map(|()| log.high_watermark)
        });
        self.is_katomic = entries.is_ok();
        entries.ok()
    }
}
