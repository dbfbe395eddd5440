//! The table that gives each API of the catalog its handler and its rule, and says what a follower does with it.

pub(super) mod row;
mod when;

use kafka_protocol::messages::ApiKey;

use super::catalog::CATALOG;
use super::rules::{IN_HANDLER, OPEN, rule};
use super::security::{acls, quotas, sasl, users};
use super::{cluster, configs, fetch, groups, produce, queues, topics, transactions};
use row::When::{Always, If};
use row::{ApiRow, row};

/// The APIs that are served, ordered by key.
pub static APIS: &[ApiRow] = &[
    row(ApiKey::Produce, produce::handle, IN_HANDLER).served_from(3).writes(),
    row(ApiKey::Fetch, fetch::handle, IN_HANDLER),
    row(ApiKey::ListOffsets, topics::list_offsets::handle, rule!(topics::list_offsets))
        .served_from(1)
        .needs_leader(If(when::would_stay_on_follower)),
    row(ApiKey::Metadata, cluster::metadata::handle, rule!(metadata::metadata))
        .needs_leader(If(when::creates_topic))
        .needs_current_state(If(when::asks_for_topics))
        .names_nodes(),
    row(ApiKey::OffsetCommit, groups::offsets::commit, rule!(groups::commit)).served_from(2).writes(),
    row(ApiKey::OffsetFetch, groups::offsets::fetch, rule!(groups::fetch)),
    row(ApiKey::FindCoordinator, cluster::find_coordinator, rule!(metadata::find_coordinator))
        .answered_by_proxy(|_| true),
    row(ApiKey::JoinGroup, groups::classic::join, rule!(groups::join)),
    row(ApiKey::Heartbeat, groups::classic::heartbeat, rule!(groups::heartbeat)),
    row(ApiKey::LeaveGroup, groups::classic::leave, rule!(groups::leave)),
    row(ApiKey::SyncGroup, groups::classic::sync, rule!(groups::sync)),
    row(ApiKey::DescribeGroups, groups::admin::describe, rule!(groups::describe)),
    row(ApiKey::ListGroups, groups::admin::list, rule!(groups::list)),
    row(ApiKey::SaslHandshake, sasl::handshake, OPEN).answered_by_proxy(|_| true),
    row(ApiKey::ApiVersions, cluster::api_versions::handle, OPEN).answered_by_proxy(|_| true),
    row(ApiKey::CreateTopics, topics::create, rule!(topics::create)).served_from(2).writes().needs_leader(Always),
    row(ApiKey::DeleteTopics, topics::delete, rule!(topics::delete)).served_from(1).writes().needs_leader(Always),
    row(ApiKey::DeleteRecords, topics::delete_records::handle, rule!(topics::delete_records)).writes(),
    row(ApiKey::InitProducerId, transactions::init, rule!(transactions::init))
        .writes()
        .needs_leader(If(when::has_no_transactional_id)),
    row(ApiKey::OffsetForLeaderEpoch, topics::list_offsets::handle_leader_epoch, rule!(topics::leader_epoch))
        .served_from(2),
    row(ApiKey::AddPartitionsToTxn, transactions::add_partitions, rule!(transactions::add_partitions)).writes(),
    row(ApiKey::AddOffsetsToTxn, transactions::add_offsets, rule!(transactions::add_offsets)).writes(),
    row(ApiKey::EndTxn, transactions::end, rule!(transactions::end)).writes(),
    row(ApiKey::TxnOffsetCommit, transactions::commit_offsets, rule!(transactions::commit_offsets)).writes(),
    row(ApiKey::DescribeAcls, acls::describe, rule!(cluster::describe_acls))
        .served_from(1)
        .needs_leader(If(when::has_authorizer)),
    row(ApiKey::CreateAcls, acls::create, rule!(cluster::create_acls))
        .served_from(1)
        .writes()
        .needs_leader(If(when::has_authorizer)),
    row(ApiKey::DeleteAcls, acls::delete, rule!(cluster::delete_acls))
        .served_from(1)
        .writes()
        .needs_leader(If(when::has_authorizer)),
    row(ApiKey::DescribeConfigs, configs::handle, rule!(topics::describe_configs))
        .served_from(1)
        .needs_current_state(If(when::names_no_broker))
        .answered_by_proxy(when::names_broker),
    row(ApiKey::AlterConfigs, configs::alter::replace, rule!(topics::alter_configs)).writes().needs_leader(Always),
    row(ApiKey::DescribeLogDirs, cluster::log_dirs::handle, rule!(cluster::describe_log_dirs)).served_from(1),
    row(ApiKey::SaslAuthenticate, sasl::authenticate, OPEN).answered_by_proxy(|_| true),
    row(ApiKey::CreatePartitions, topics::create_partitions::handle, rule!(topics::create_partitions))
        .writes()
        .needs_leader(Always),
    row(ApiKey::DeleteGroups, groups::admin::delete, rule!(groups::delete)).writes(),
    row(ApiKey::ElectLeaders, cluster::quorum::elect, rule!(cluster::elect_leaders)).needs_leader(Always),
    row(ApiKey::IncrementalAlterConfigs, configs::alter::change, rule!(topics::change_configs))
        .writes()
        .needs_leader(Always),
    row(ApiKey::AlterPartitionReassignments, topics::reassignments::alter, rule!(cluster::alter_reassignments))
        .writes()
        .needs_leader(Always),
    row(ApiKey::ListPartitionReassignments, topics::reassignments::list, rule!(cluster::list_reassignments)),
    row(ApiKey::OffsetDelete, groups::admin::delete_offsets, rule!(groups::delete_offsets)).writes(),
    row(ApiKey::DescribeClientQuotas, quotas::describe, rule!(cluster::describe_quotas)).needs_leader(Always),
    row(ApiKey::AlterClientQuotas, quotas::alter, rule!(cluster::alter_quotas)).writes().needs_leader(Always),
    row(ApiKey::DescribeUserScramCredentials, users::describe, rule!(cluster::describe_users)).needs_leader(Always),
    row(ApiKey::AlterUserScramCredentials, users::alter, rule!(cluster::alter_users)).writes().needs_leader(Always),
    row(ApiKey::DescribeQuorum, cluster::quorum::describe, rule!(cluster::describe_quorum)).needs_leader(Always),
    row(ApiKey::DescribeCluster, cluster::describe, rule!(metadata::describe_cluster)).answered_by_proxy(|_| true),
    row(ApiKey::DescribeProducers, transactions::describe::producers, rule!(topics::describe_producers)),
    row(ApiKey::DescribeTransactions, transactions::describe::describe, rule!(transactions::describe)),
    row(ApiKey::ListTransactions, transactions::describe::list, rule!(transactions::list)),
    row(ApiKey::ConsumerGroupHeartbeat, groups::consumer::heartbeat, rule!(groups::consumer_heartbeat)),
    row(ApiKey::ConsumerGroupDescribe, groups::consumer::describe, rule!(groups::describe_consumers)),
    row(ApiKey::ListConfigResources, configs::list::list, rule!(cluster::list_config_resources))
        .answered_by_proxy(|_| true),
    row(ApiKey::DescribeTopicPartitions, topics::describe::handle, rule!(metadata::describe_partitions))
        .needs_current_state(Always)
        .names_nodes(),
    row(ApiKey::ShareGroupHeartbeat, queues::members::heartbeat, rule!(queues::heartbeat)),
    row(ApiKey::ShareGroupDescribe, queues::members::describe, rule!(queues::describe)),
    row(ApiKey::ShareFetch, queues::fetch::handle, IN_HANDLER).writes(),
    row(ApiKey::ShareAcknowledge, queues::acknowledge::handle, IN_HANDLER).writes(),
    row(ApiKey::AddRaftVoter, cluster::voters::add, rule!(cluster::add_voter)),
    row(ApiKey::RemoveRaftVoter, cluster::voters::remove, rule!(cluster::remove_voter)),
    row(ApiKey::DescribeShareGroupOffsets, queues::offsets::describe, IN_HANDLER),
    row(ApiKey::AlterShareGroupOffsets, queues::resets::alter, rule!(queues::alter_offsets)).writes(),
    row(ApiKey::DeleteShareGroupOffsets, queues::resets::delete, rule!(queues::delete_offsets)).writes(),
];

// A frame carries one index for both lists.
const _: () = {
    assert!(APIS.len() == CATALOG.len(), "every API of the catalog needs a row");
    let mut at = 0;
    while at < APIS.len() {
        assert!(APIS[at].key as i16 == CATALOG[at].key as i16, "the rows must be in the catalog's order");
        at += 1;
    }
};

/// Returns the row of an API that is served.
pub(super) fn row_of(key: ApiKey) -> Option<&'static ApiRow> {
    APIS.iter().find(|row| row.key == key)
}
