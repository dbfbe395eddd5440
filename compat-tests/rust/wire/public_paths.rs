//! Imports every public module and module-level item of the releases. This file stops compiling if one is lost.
//!
//! Add the paths of each new release. Never remove or change a line.

#![allow(unused_imports, reason = "the imports are the test")]

// 11dadd3
use katomic::admin::cluster::{
    NewNode as _, Target as _, add as _, begin_maintenance as _, end_maintenance as _, remove as _, status as _,
    transfer as _,
};
use katomic::admin::groups::{Asked as _, retention as _};
use katomic::admin::health::{broker as _, brokers as _, cluster_view as _, live as _, overview as _, ready as _};
use katomic::admin::loggers::{Asked as _, filter as _, set as _};
use katomic::admin::metrics::{Exporter as _, page as _};
use katomic::admin::page::{html as _, overview as _};
use katomic::admin::reload::reload as _;
use katomic::admin::{AdminState as _, Rooms as _, serve as _};
use katomic::api::acls::{create as _, delete as _, describe as _};
use katomic::api::alter_configs::{change as _, replace as _};
use katomic::api::cluster::{describe as _, find_coordinator as _};
use katomic::api::config_resources::list as _;
use katomic::api::configs::{Value as _, handle as _, topic_values as _};
use katomic::api::consumer_group::{describe as _, heartbeat as _};
use katomic::api::context::{
    Call as _, Encoded as _, FileRange as _, Malformed as _, ReadPiece as _, Reply as _, TopicRef as _, answered as _,
    encode as _, refused as _, wall_clock_ms as _,
};
use katomic::api::delete_records::handle as _;
use katomic::api::describe_topics::handle as _;
use katomic::api::errors::{ASK_AGAIN as _, JAVA as _, code as _, told as _};
use katomic::api::fetch::handle as _;
use katomic::api::forward::to_leader as _;
use katomic::api::group_membership::{heartbeat as _, join as _, leave as _, sync as _};
use katomic::api::group_offsets::{commit as _, fetch as _};
use katomic::api::groups::{delete as _, delete_offsets as _, describe as _, list as _};
use katomic::api::handshake::{handle as _, unsupported as _};
use katomic::api::inspect::{describe as _, list as _, producers as _};
use katomic::api::list_offsets::{handle as _, handle_leader_epoch as _};
use katomic::api::log_dirs::handle as _;
use katomic::api::metadata::handle as _;
use katomic::api::metrics::{
    Count as _, TopicMetrics as _, answered as _, count_error as _, fetch_answered as _, hold_ended as _,
    of_topic as _, topics_page as _,
};
use katomic::api::partitions::handle as _;
use katomic::api::produce::{handle as _, refuse_old_version as _};
use katomic::api::proxy::{Link as _, leader as _, named_alone as _, names_nodes as _, pass_on as _};
use katomic::api::quorum::{describe as _, elect as _};
use katomic::api::reassignments::{alter as _, list as _};
use katomic::api::shape::{
    Field as _, Kind as _, Misshapen as _, Shape as _, all as _, between as _, check_header as _, since as _,
    until as _,
};
use katomic::api::shapes::{
    ADD_OFFSETS_TO_TXN as _, ADD_PARTITIONS_TO_TXN as _, ADD_RAFT_VOTER as _, ALTER_CONFIGS as _,
    ALTER_PARTITION_REASSIGNMENTS as _, API_VERSIONS as _, CONSUMER_GROUP_DESCRIBE as _, CONSUMER_GROUP_HEARTBEAT as _,
    CREATE_ACLS as _, CREATE_PARTITIONS as _, CREATE_TOPICS as _, DELETE_ACLS as _, DELETE_GROUPS as _,
    DELETE_RECORDS as _, DELETE_TOPICS as _, DESCRIBE_ACLS as _, DESCRIBE_CLUSTER as _, DESCRIBE_CONFIGS as _,
    DESCRIBE_GROUPS as _, DESCRIBE_LOG_DIRS as _, DESCRIBE_PRODUCERS as _, DESCRIBE_QUORUM as _,
    DESCRIBE_TOPIC_PARTITIONS as _, DESCRIBE_TRANSACTIONS as _, ELECT_LEADERS as _, END_TXN as _, FETCH as _,
    FIND_COORDINATOR as _, HEARTBEAT as _, INCREMENTAL_ALTER_CONFIGS as _, INIT_PRODUCER_ID as _, JOIN_GROUP as _,
    LEAVE_GROUP as _, LIST_CONFIG_RESOURCES as _, LIST_GROUPS as _, LIST_OFFSETS as _,
    LIST_PARTITION_REASSIGNMENTS as _, LIST_TRANSACTIONS as _, METADATA as _, OFFSET_COMMIT as _, OFFSET_DELETE as _,
    OFFSET_FETCH as _, OFFSET_FOR_LEADER_EPOCH as _, PRODUCE as _, REMOVE_RAFT_VOTER as _, SYNC_GROUP as _,
    TXN_OFFSET_COMMIT as _,
};
use katomic::api::topics::{check_name as _, create as _, delete as _, fresh_topic_id as _};
use katomic::api::traced::{answered as _, errors_noted as _, follow as _};
use katomic::api::transactions::{add_offsets as _, add_partitions as _, commit_offsets as _, end as _, init as _};
use katomic::api::upstream::{RELAYED_TAG as _, Upstream as _, forward as _};
use katomic::api::view::{Cluster as _, KnownTerm as _, Standing as _, View as _, id as _, preferred_replica as _};
use katomic::api::voters::{add as _, remove as _};
use katomic::api::{
    APIS as _, Api as _, ApiRow as _, ApiSettings as _, Call as _, Called as _, Caller as _, Encoded as _, Fault as _,
    FileRange as _, Frame as _, Handler as _, Malformed as _, ReadPiece as _, Reply as _, TopicRef as _, encode as _,
};
use katomic::cli::bench::{BenchArgs as _, run as _};
use katomic::cli::cluster::{ClusterArgs as _, ClusterCommand as _, Maintenance as _, run as _, table as _};
use katomic::cli::group::{GroupArgs as _, run as _};
use katomic::cli::health::{HealthArgs as _, run as _};
use katomic::cli::http::{ask as _, look as _, text as _};
use katomic::cli::offline::{CheckArgs as _, DumpArgs as _, check as _, dump as _};
use katomic::cli::redpanda::{Line as _, understood as _};
use katomic::cli::serve::{ServeArgs as _, run as _};
use katomic::cli::top::{TopArgs as _, run as _};
use katomic::cli::topic::{
    EARLIEST as _, LATEST as _, TopicArgs as _, create as _, delete as _, offsets as _, run as _,
};
use katomic::cli::txn::{TxnArgs as _, run as _};
use katomic::cli::{Cli as _, Command as _, run as _};
use katomic::config::address::Address as _;
use katomic::config::limits::{
    ACCEPT_RETRY_MS as _, ANSWERS_BYTES_MAX as _, APPLY_ENTRIES_MAX as _, APPLY_MICROS_MAX as _, BEGINNINGS_MAX as _,
    BEGINNINGS_MS as _, BUDGET_WAIT_MS_MAX as _, CACHED_AFTER_A_READ_BYTES as _, CLOCK_DOUBT_MS as _,
    CLOCK_LEAP_MS as _, COMMITTED_OFFSETS_BYTES_MAX as _, COMPACTION_BYTES_PER_SECOND as _, COMPACTION_KEYS_MAX as _,
    COMPACTION_UNPACKED_BYTES_MAX as _, COMPACTIONS_WAITING_MAX as _, CONNECTIONS_MAX as _, DEDUPE_KEYS_MAX as _,
    DEDUPE_KEYS_PER_PARTITION_MAX as _, DEDUPE_RECORDS_MAX as _, DEDUPE_UNPACKED_BYTES_MAX as _,
    DELETED_NAME_BYTES_MAX as _, DELETED_PER_ENTRY_MAX as _, DESCRIBED_PARTITIONS_MAX as _, DOOMED_PARTITIONS_MAX as _,
    ENTRY_BYTES_MAX as _, ENTRY_METADATA_BYTES_MAX as _, ENTRY_OVERHEAD_BYTES as _, ENTRY_REPACKED_BYTES_MAX as _,
    EXPIRED_NAME_BYTES_MAX as _, EXPIRED_PER_ENTRY_MAX as _, EXPIRY_INTERVAL_MS as _, FETCH_BYTES_MAX as _,
    FETCH_SESSION_EVICTION_MS_MIN as _, FETCH_SESSION_PARTITIONS_MAX as _, FETCH_WAIT_MS_MAX as _,
    FETCH_WAITS_MAX as _, FORWARD_MS_MAX as _, FORWARDED_REQUESTS_MAX as _, FRAME_EAGER_BYTES as _,
    FRAME_GROWS_BY as _, FREE_BYTES_MIN as _, GROUP_ASSIGNMENT_BYTES_MAX as _, GROUP_MEMBERS_ASKED_MAX as _,
    GROUP_MEMBERS_HEARD_MS as _, GROUP_MEMBERS_RETURN_MS as _, GROUP_METADATA_BYTES_MAX as _,
    GROUP_NEW_MEMBER_JOIN_MS as _, GROUP_PENDING_MEMBERS_MAX as _, GROUPS_BYTES_MAX as _, GROUPS_MAX as _,
    HAND_OVER_BYTES_MAX as _, LOG_READ_BYTES_MAX as _, MANIFEST_BYTES_MAX as _, OUTBOX_ASKED_IN_A_ROW_MAX as _,
    OUTBOX_BYTES_MAX as _, OUTBOX_CONNECTIONS_TOLD_MAX as _, OUTBOX_DROP_MS as _, OUTBOX_GAPS_MAX as _,
    OUTBOX_PRODUCERS_PER_WORKER_MAX as _, OUTBOX_TAINT_KEPT_MS as _, OUTBOX_WORKERS_MAX as _,
    PARTITIONS_PER_REQUEST_MAX as _, PATTERN_BYTES_MAX as _, PEER_APPENDS_MAX as _, PEER_CONNECTIONS_MAX as _,
    PEER_FRAME_BYTES_MAX as _, PEER_UNACKNOWLEDGED_BYTES_MAX as _, PIPELINE_BYTES_MAX as _, PIPELINE_REQUESTS_MAX as _,
    PRODUCE_TIMEOUT_MS_MIN as _, PRODUCER_IDS_MAX as _, PRODUCER_PARTITIONS_MAX as _, PROPOSALS_ADMITTED_MAX as _,
    PROPOSALS_IN_FLIGHT_MAX as _, PROPOSALS_MAX as _, PROPOSED_BYTES_MAX as _, QUEUED_PER_TRANSACTIONAL_ID_MAX as _,
    QUEUED_WHILE_DRAINING_MAX as _, RAFT_CHANNEL as _, RAFT_PAYLOAD_ENTRIES_MAX as _, RECORD_ERRORS_MAX as _,
    RELAYED_ANSWER_BYTES_MAX as _, RELAYED_BYTES_MAX as _, REPACKED_UNPACKED_BYTES_MAX as _, REQUEST_BYTES_MAX as _,
    REQUEST_ELEMENTS_MAX as _, REQUEST_TAGGED_FIELDS_MAX as _, REQUESTS_BYTES_MAX as _, REQUESTS_WAITING_MAX as _,
    RETENTION_LOOK_OFFSETS_MAX as _, RETENTION_WINDOWS_MAX as _, SEGMENT_BATCH_OVERHEAD_BYTES as _,
    SOCKET_READ_BYTES as _, STAGE_PARTITIONS_MAX as _, STAGED_OVERHEAD_BYTES as _, STAGES_MAX as _,
    STORED_BATCH_BYTES_MAX as _, SYNC_THREADS_MAX as _, SYNCS_PER_THREAD as _, TAIL_ENTRY_OVERHEAD_BYTES as _,
    TAIL_PIECE_OVERHEAD_BYTES as _, TIME_QUERIES_MAX as _, TOPIC_CONFIGS_MAX as _, TOPIC_METRICS_MAX as _,
    TOPIC_NAME_BYTES_MAX as _, TRACED_UNPACKED_BYTES_MAX as _, TRACES_PER_MESSAGE_MAX as _, TRACES_QUEUED_MAX as _,
    TRANSACTIONAL_ID_BYTES_MAX as _, TRANSACTIONAL_IDS_MAX as _, TRANSFER_HOLD_MS_MAX as _, TRANSFER_IDLE_MS_MAX as _,
    TRANSFER_PIECE_BYTES_MAX as _, TRANSFER_UNSYNCED_BYTES_MAX as _, TRANSFERS_MAX as _, TRIMS_PER_ENTRY_MAX as _,
    UNCACHED_WRITE_BYTES_MIN as _, UNPACKED_BLOCK_BYTES_MAX as _, UNPACKED_BYTES_MAX as _, UNTAKEN_BYTES_MAX as _,
    UPSTREAM_CONNECT_MS_MAX as _, WAITING_OFFSET_FETCHES_MAX as _, WAITING_PRODUCES_MAX as _, WARNING_INTERVAL_MS as _,
    WRITE_BACK_BYTES as _,
};
use katomic::config::listeners::Listener as _;
use katomic::config::logging::{checked as _, expire as _, filter as _, give as _, install as _, set_level as _};
use katomic::config::reload::{Changes as _, Read as _, Reload as _, ReloadError as _, Reloaded as _, TakeOver as _};
use katomic::config::settings::Settings as _;
use katomic::config::traces::TraceSettings as _;
use katomic::config::{Choices as _, Config as _, ConfigError as _, Mode as _, SettingValue as _};
use katomic::disk::faulty::FaultyDisk as _;
use katomic::disk::real::{DirLock as _, RealDisk as _, lock_dir as _, raise_open_files as _};
use katomic::disk::{
    BLOCK_BYTES as _, DirLock as _, Disk as _, FaultyDisk as _, File as _, RealDisk as _, lock_dir as _,
    raise_open_files as _, run_first as _,
};
use katomic::leader::groups::consumer as _;
use katomic::leader::groups::consumer::assignor::Assignor as _;
use katomic::leader::groups::consumer::describe::{DescribedConsumer as _, DescribedConsumerGroup as _};
use katomic::leader::groups::consumer::heartbeat::{ConsumerGroupHeartbeat as _, ConsumerGroupStanding as _};
use katomic::leader::groups::consumer::subscriptions::TopicPattern as _;
use katomic::leader::groups::view::{GroupView as _, MemberView as _};
use katomic::leader::groups::{Groups as _, Reads as _};
use katomic::leader::inspect::{DescribedTransaction as _, ListedTransactions as _, Standing as _};
use katomic::leader::outbox::{
    Change as _, Fallback as _, OutboxNote as _, OutboxSettings as _, OutboxStats as _, Taint as _,
};
use katomic::leader::request::{
    Acked as _, AddOffsetsToTxn as _, AddPartitionsToTxn as _, Assignor as _, Caller as _, Client as _,
    ConsumerGroupHeartbeat as _, ConsumerGroupStanding as _, DeleteOffsets as _, DescribedConsumer as _,
    DescribedConsumerGroup as _, DescribedGroup as _, DescribedMember as _, DescribedTransaction as _, EndTxn as _,
    FetchedOffset as _, InitProducerId as _, JoinGroup as _, Joined as _, LeaveGroup as _, ListedGroup as _,
    ListedTransactions as _, MemberRef as _, OffsetCommit as _, OffsetFetch as _, Produce as _, Request as _,
    Response as _, SyncGroup as _, Synced as _, Token as _, TopicPattern as _, TxnOffsetCommit as _,
};
use katomic::leader::windows::{FactsAt as _, Found as _, Only as _, Window as _, each as _, each_unstarted as _};
use katomic::leader::{
    Action as _, GroupCounts as _, Kept as _, Leader as _, LeaderSettings as _, LeaderStats as _, OutboxNote as _,
    OutboxSettings as _, OutboxStats as _, Ticket as _,
};
use katomic::log::advertised::{Listeners as _, pack as _, unpack as _};
use katomic::log::apply::{Item as _, Replica as _, StateMachine as _, Wake as _};
use katomic::log::bootstrap::{Seeker as _, invite as _};
use katomic::log::catch_up::{
    ASK_EVERY as _, CatchUp as _, CatchUpProgress as _, Offered as _, offer as _, piece as _,
};
use katomic::log::clock::{boot_us as _, now as _};
use katomic::log::entry::{
    EntryError as _, Members as _, Node as _, Stored as _, VERSION as _, concat as _, decode as _, decode_stored as _,
    encode as _, encode_blank as _, encode_members as _, old_members as _,
};
use katomic::log::fatal::{Fatal as _, WholeOrDead as _};
use katomic::log::house::{CheckpointTimes as _, Keeper as _};
use katomic::log::identity::{Identity as _, IdentityError as _, Role as _, draw as _};
use katomic::log::in_flight::{Completion as _, Completions as _, Fate as _, InFlight as _, Share as _};
use katomic::log::lease::witness::{Witness as _, Witnessed as _};
use katomic::log::lease::{LEASE_MS as _, LOST_MS as _, Lease as _, PROMISE_MS as _, Sent as _};
use katomic::log::log_store::{LogStore as _, Stored as _};
use katomic::log::maintenance::{Maintenance as _, stand as _};
use katomic::log::membership::{Change as _, Changed as _, Membership as _, MembershipError as _};
use katomic::log::meters::Meters as _;
use katomic::log::moving as _;
use katomic::log::options::LogOptions as _;
use katomic::log::overview::{MemberView as _, Overview as _, members as _};
use katomic::log::pace::{Felt as _, Giver as _, Pace as _, Window as _};
use katomic::log::peers::book::Book as _;
use katomic::log::peers::client::{Client as _, Network as _};
use katomic::log::peers::frame::{Frame as _, FrameReader as _, write as _, write_steadily as _};
use katomic::log::peers::link::{Link as _, greet as _};
use katomic::log::peers::message::{
    ANSWER as _, APPEND as _, APPENDED as _, ASK as _, Answer as _, Ask as _, Ballot as _, Class as _, Discovered as _,
    Founding as _, HELLO as _, Hello as _, Id as _, Members as _, REFUSED as _, Standing as _, VERSION as _,
    WELCOME as _, decode as _, decode_append as _, decode_appended as _, encode as _, encode_append as _,
    encode_appended as _, id_of as _, of_id as _,
};
use katomic::log::peers::server::{hello as _, serve as _};
use katomic::log::peers::{
    ANSWER_WITHIN as _, CONNECT_WITHIN as _, IN_SYNC_WITHIN as _, Peers as _, Progress as _, WRITE_WITHIN as _,
    seen_by_leader as _,
};
use katomic::log::raft_types::{
    Completer as _, LogId as _, Membership as _, OnComplete as _, Proposal as _, RaftEntry as _, RaftMetrics as _,
    StoredMembership as _, TypeConfig as _, Vote as _, WriteResult as _, decode as _, decode_log_id as _,
    decode_membership as _, decode_vote as _, encode as _, encode_log_id as _, encode_membership as _,
    encode_vote as _, index_and_term as _, log_id as _, members_of as _, membership_of as _,
};
use katomic::log::recovery::{ReplayProgress as _, load as _, replay as _};
use katomic::log::retain::{Needs as _, purge_upto as _};
use katomic::log::retention::{partitions_where as _, run as _};
use katomic::log::sequencer::{Handling as _, Raft as _, Sequencer as _};
use katomic::log::snapshot::{Builder as _, CheckpointError as _, Checkpoints as _, Cut as _, Written as _};
use katomic::log::start::{Parts as _, identity as _, looks as _, membership as _, on as _, raft as _, runtime as _};
use katomic::log::tail::{Tail as _, next as _};
use katomic::log::transfer::{Transfer as _, TransferError as _};
use katomic::log::{Handling as _, Log as _, LogError as _, LogOptions as _, LogStatus as _, Member as _};
use katomic::net::{NetSettings as _, Service as _, connections as _, hold as _, log_slower_than as _, serve as _};
use katomic::read::sessions::{
    Asked as _, FetchContext as _, NO_SESSION as _, Named as _, Session as _, SessionError as _, Sessions as _,
    Told as _, TopicKey as _, Wanted as _,
};
use katomic::read::{
    Answered as _, Bounds as _, Fetch as _, FetchPartition as _, Fetched as _, FileRange as _, ReadBatches as _,
    ReadPiece as _, Reader as _, SegmentError as _, Share as _,
};
use katomic::segments::{
    Asked as _, Bounds as _, Checkpoint as _, FileRange as _, FileRef as _, Incoming as _, Installed as _, Offer as _,
    OnInstalled as _, Piece as _, Pin as _, ReadBatches as _, ReadPiece as _, SegmentError as _, SegmentOptions as _,
    Segments as _, Staged as _, TransferError as _, TransferProgress as _, Verified as _, Want as _, verify as _,
};
use katomic::server::{ServerError as _, run as _};
use katomic::state::Machine as _;
use katomic::state::command::{
    Appended as _, Batch as _, Chunks as _, Command as _, Compact as _, ConfigChange as _, ConfigResource as _,
    DeletedOffsets as _, Effects as _, Entry as _, Expire as _, Fused as _, FusedArm as _, FusedForget as _, Gap as _,
    GroupOffsets as _, HandOver as _, InitProducerId as _, NewPartitions as _, NewTopic as _, OffsetWrite as _,
    Outcome as _, ProduceBehind as _, ProduceOutcome as _, StagedOffsets as _, Trim as _, TxnAbort as _, TxnBegin as _,
    TxnChunk as _, TxnCommit as _, TxnFence as _, TxnStep as _, WorkerId as _,
};
use katomic::state::configs::Configs as _;
use katomic::state::dedupe::{Dedupe as _, FETCHED as _, PartitionKeys as _, Window as _};
use katomic::state::group_offsets::{CommittedOffset as _, GroupOffsetsState as _, GroupOffsetsTable as _};
use katomic::state::handover::Handed as _;
use katomic::state::outbox::{Armed as _, Outbox as _, WORKERS_MAX as _};
use katomic::state::partitions::{LEADER_EPOCHS_MAX as _, Partition as _};
use katomic::state::producers::{
    BATCHES_REMEMBERED as _, PartitionProducer as _, Producer as _, Producers as _, SEQUENCE_WINDOW as _, Verdict as _,
    WrittenBatch as _, judge as _, judge_behind as _, may_start as _, sequences_between as _,
};
use katomic::state::snapshot::{FORMAT as _, FORMAT_WITH_STAGES as _, SnapshotError as _};
use katomic::state::stages::{ReplicatedStage as _, Stages as _, TxnStep as _};
use katomic::state::topics::{PARTITIONS_MAX as _, Topic as _, Topics as _};
use katomic::state::transactions::{
    EPOCH_MAX as _, LastEnd as _, OpenBegin as _, Phase as _, StageChunks as _, TransactionalId as _,
    Transactions as _, TxnResult as _, chunks_crc as _,
};
use katomic::traces::{About as _, Answered as _, Cause as _, Moment as _, Tracer as _, Trail as _};
use katomic::types::checksum::{crc32c as _, crc32c_append as _};
use katomic::types::codec::{
    Packing as _, malformed as _, packed as _, packed_like as _, unpacked as _, unpacked_whole as _,
};
use katomic::types::ids::{
    ConnectionId as _, LogIndex as _, Now as _, Offset as _, PartitionId as _, Position as _, ProducerIdAndEpoch as _,
    Term as _, TopicId as _, TopicPartition as _,
};
use katomic::types::keys::{
    BatchKeys as _, CutBatch as _, DEDUPE_KEYS_MAX as _, DEDUPE_KEYS_PER_PARTITION_MAX as _, KEY_BYTES as _, Key as _,
    KeyHasher as _, KeySet as _, Keys as _, KeysFault as _, NO_KEY as _, SentKeys as _, without as _,
};
use katomic::types::record_batch::{
    BatchFault as _, HEADER_BYTES as _, LENGTH_PREFIX_BYTES as _, PATCHED_BYTES as _, RecordBatch as _,
    sequence_plus as _,
};
use katomic::types::records::{Keyed as _, Record as _, Sifted as _, Walk as _, each_key as _, sift as _};
use katomic::types::refusal::Refusal as _;
use katomic::types::segment_facts::{PartitionFacts as _, SegmentFacts as _};
use katomic::types::settings::{
    BROKER_SETTINGS as _, REPLICAS_BYTES_MAX as _, SETTING_BYTES_MAX as _, Setting as _, SettingType as _,
    TOPIC_SETTINGS as _, TopicSettings as _, Valid as _, broker_setting as _, check_together as _,
    check_topic_config as _, topic_setting as _,
};
use katomic::types::{
    BatchKeys as _, ConnectionId as _, Key as _, LogIndex as _, Now as _, Offset as _, PartitionFacts as _,
    PartitionId as _, Position as _, ProducerIdAndEpoch as _, RecordBatch as _, Refusal as _, SegmentFacts as _,
    SentKeys as _, Term as _, TopicId as _, TopicPartition as _,
};
use katomic::wal::format::{
    BadFileHeader as _, Carried as _, FILE_FIELDS as _, FILE_HEADER_BYTES as _, FILE_MAGIC as _, FORMAT_VERSION as _,
    FRAME_FIELDS as _, FRAME_HEADER_BYTES as _, FRAME_MAGIC as _, FileHeader as _, FrameHeader as _, FrameKind as _,
    OPAQUE_BYTES_MAX as _, PAYLOAD_BYTES_MAX as _, file_name as _, file_sequence as _,
};
use katomic::wal::{
    Around as _, Done as _, Dump as _, DumpedFrame as _, Frame as _, OPAQUE_BYTES_MAX as _, PAYLOAD_BYTES_MAX as _,
    Recovered as _, StoredFrame as _, Wal as _, WalError as _, WalOptions as _, WalStats as _, dump as _,
};

// Added by 97f757c
use katomic::admin::Modules as _;
use katomic::admin::groups::GroupParams as _;
use katomic::admin::loggers::LevelParams as _;
use katomic::api::cluster::api_versions::{handle as _, unsupported as _};
use katomic::api::cluster::log_dirs::handle as _;
use katomic::api::cluster::metadata::handle as _;
use katomic::api::cluster::quorum::{describe as _, elect as _};
use katomic::api::cluster::view::{
    Cluster as _, KnownTerm as _, PartitionRole as _, Standing as _, View as _, id as _, preferred_replica as _,
};
use katomic::api::cluster::voters::{add as _, remove as _};
use katomic::api::configs::alter::{change as _, replace as _};
use katomic::api::configs::list::list as _;
use katomic::api::forward::proxy::{Link as _, leader as _, named_alone as _, names_nodes as _, pass_on as _};
use katomic::api::forward::upstream::{RELAYED_TAG as _, Upstream as _, forward as _};
use katomic::api::groups::admin::{delete as _, delete_offsets as _, describe as _, list as _};
use katomic::api::groups::classic::{heartbeat as _, join as _, leave as _, sync as _};
use katomic::api::groups::consumer::{describe as _, heartbeat as _};
use katomic::api::groups::offsets::{commit as _, fetch as _};
use katomic::api::schema::requests::{
    ADD_OFFSETS_TO_TXN as _, ADD_PARTITIONS_TO_TXN as _, ADD_RAFT_VOTER as _, ALTER_CONFIGS as _,
    ALTER_PARTITION_REASSIGNMENTS as _, API_VERSIONS as _, CONSUMER_GROUP_DESCRIBE as _, CONSUMER_GROUP_HEARTBEAT as _,
    CREATE_ACLS as _, CREATE_PARTITIONS as _, CREATE_TOPICS as _, DELETE_ACLS as _, DELETE_GROUPS as _,
    DELETE_RECORDS as _, DELETE_TOPICS as _, DESCRIBE_ACLS as _, DESCRIBE_CLUSTER as _, DESCRIBE_CONFIGS as _,
    DESCRIBE_GROUPS as _, DESCRIBE_LOG_DIRS as _, DESCRIBE_PRODUCERS as _, DESCRIBE_QUORUM as _,
    DESCRIBE_TOPIC_PARTITIONS as _, DESCRIBE_TRANSACTIONS as _, ELECT_LEADERS as _, END_TXN as _, FETCH as _,
    FIND_COORDINATOR as _, HEARTBEAT as _, INCREMENTAL_ALTER_CONFIGS as _, INIT_PRODUCER_ID as _, JOIN_GROUP as _,
    LEAVE_GROUP as _, LIST_CONFIG_RESOURCES as _, LIST_GROUPS as _, LIST_OFFSETS as _,
    LIST_PARTITION_REASSIGNMENTS as _, LIST_TRANSACTIONS as _, METADATA as _, OFFSET_COMMIT as _, OFFSET_DELETE as _,
    OFFSET_FETCH as _, OFFSET_FOR_LEADER_EPOCH as _, PRODUCE as _, REMOVE_RAFT_VOTER as _, SYNC_GROUP as _,
    TXN_OFFSET_COMMIT as _,
};
use katomic::api::schema::{
    Field as _, Kind as _, Misshapen as _, Schema as _, SchemaError as _, Shape as _, all as _, between as _,
    check_header as _, since as _, until as _,
};
use katomic::api::shape::requests::{
    ADD_OFFSETS_TO_TXN as _, ADD_PARTITIONS_TO_TXN as _, ADD_RAFT_VOTER as _, ALTER_CONFIGS as _,
    ALTER_PARTITION_REASSIGNMENTS as _, API_VERSIONS as _, CONSUMER_GROUP_DESCRIBE as _, CONSUMER_GROUP_HEARTBEAT as _,
    CREATE_ACLS as _, CREATE_PARTITIONS as _, CREATE_TOPICS as _, DELETE_ACLS as _, DELETE_GROUPS as _,
    DELETE_RECORDS as _, DELETE_TOPICS as _, DESCRIBE_ACLS as _, DESCRIBE_CLUSTER as _, DESCRIBE_CONFIGS as _,
    DESCRIBE_GROUPS as _, DESCRIBE_LOG_DIRS as _, DESCRIBE_PRODUCERS as _, DESCRIBE_QUORUM as _,
    DESCRIBE_TOPIC_PARTITIONS as _, DESCRIBE_TRANSACTIONS as _, ELECT_LEADERS as _, END_TXN as _, FETCH as _,
    FIND_COORDINATOR as _, HEARTBEAT as _, INCREMENTAL_ALTER_CONFIGS as _, INIT_PRODUCER_ID as _, JOIN_GROUP as _,
    LEAVE_GROUP as _, LIST_CONFIG_RESOURCES as _, LIST_GROUPS as _, LIST_OFFSETS as _,
    LIST_PARTITION_REASSIGNMENTS as _, LIST_TRANSACTIONS as _, METADATA as _, OFFSET_COMMIT as _, OFFSET_DELETE as _,
    OFFSET_FETCH as _, OFFSET_FOR_LEADER_EPOCH as _, PRODUCE as _, REMOVE_RAFT_VOTER as _, SYNC_GROUP as _,
    TXN_OFFSET_COMMIT as _,
};
use katomic::api::shape::{Schema as _, SchemaError as _};
use katomic::api::spans::{answered as _, errors_noted as _, follow as _};
use katomic::api::topics::create_partitions::handle as _;
use katomic::api::topics::delete_records::handle as _;
use katomic::api::topics::describe::handle as _;
use katomic::api::topics::list_offsets::{handle as _, handle_leader_epoch as _};
use katomic::api::topics::reassignments::{alter as _, list as _};
use katomic::api::transactions::describe::{describe as _, list as _, producers as _};
use katomic::api::view::PartitionRole as _;
use katomic::config::settings::Changes as _;
use katomic::leader::cleanup::retention_window::{
    FactsAt as _, Found as _, Only as _, Window as _, each as _, each_unstarted as _,
};
use katomic::leader::groups::consumer::heartbeat::ConsumerGroupStatus as _;
use katomic::leader::inspect::TransactionStatus as _;
use katomic::leader::request::ConsumerGroupStatus as _;
use katomic::leader::transactions::describe::{
    DescribedTransaction as _, ListedTransactions as _, Standing as _, TransactionStatus as _,
};
use katomic::leader::{RetentionLimits as _, StagingSettings as _};
use katomic::log::checkpoint::catch_up::{
    ASK_EVERY as _, CatchUp as _, CatchUpProgress as _, Offered as _, offer as _, piece as _,
};
use katomic::log::checkpoint::purge::{Needs as _, purge_upto as _};
use katomic::log::checkpoint::recovery::{ReplayProgress as _, load as _, replay as _};
use katomic::log::checkpoint::scheduler::{CheckpointScheduler as _, CheckpointTimes as _, Keeper as _};
use katomic::log::checkpoint::throttle::{
    Felt as _, Giver as _, Pace as _, RateController as _, Throttle as _, Window as _, WriteLatency as _,
};
use katomic::log::checkpoint::{Builder as _, CheckpointError as _, Checkpoints as _, Cut as _, Written as _};
use katomic::log::cleanup::retention::{partitions_where as _, run as _};
use katomic::log::cluster::address_change as _;
use katomic::log::cluster::bootstrap::{Seeker as _, invite as _};
use katomic::log::cluster::identity::{Identity as _, IdentityError as _, Role as _, draw as _};
use katomic::log::cluster::leader_transfer::{Transfer as _, TransferError as _};
use katomic::log::cluster::listeners::{Listeners as _, pack as _, unpack as _};
use katomic::log::cluster::maintenance::{Maintenance as _, stand as _};
use katomic::log::cluster::membership::{Change as _, Changed as _, Membership as _, MembershipError as _};
use katomic::log::cluster::overview::{MemberView as _, Overview as _, members as _};
use katomic::log::fatal::AbortOnPanic as _;
use katomic::log::house::CheckpointScheduler as _;
use katomic::log::in_flight::{ProposalResult as _, WriteLatency as _};
use katomic::log::lease::acks::{LeaseClient as _, LeaseNetwork as _, Witness as _, Witnessed as _};
use katomic::log::lease::witness::{LeaseClient as _, LeaseNetwork as _};
use katomic::log::meters::LogMetrics as _;
use katomic::log::metrics::{LogMetrics as _, Meters as _};
use katomic::log::options::{Forming as _, Transport as _};
use katomic::log::pace::{RateController as _, Throttle as _, WriteLatency as _};
use katomic::log::peers::addresses::{AddressOverrides as _, Book as _};
use katomic::log::peers::book::AddressOverrides as _;
use katomic::log::peers::message::{ClusterStatus as _, Invitation as _, PeerRequest as _};
use katomic::log::peers::payloads::{Change as _, Changed as _, Id as _, MemberView as _, Offered as _, Overview as _};
use katomic::log::raft::entry_cache::{EntryCache as _, Tail as _, next as _};
use katomic::log::raft::lease::acks::{LeaseClient as _, LeaseNetwork as _, Witness as _, Witnessed as _};
use katomic::log::raft::lease::witness::{LeaseClient as _, LeaseNetwork as _, Witness as _, Witnessed as _};
use katomic::log::raft::lease::{LEASE_MS as _, LOST_MS as _, Lease as _, PROMISE_MS as _, Sent as _};
use katomic::log::raft::log_store::{LogStore as _, Stored as _};
use katomic::log::raft::replica::{Item as _, Replica as _};
use katomic::log::raft::state_machine::{Item as _, Replica as _, StateMachine as _, Wake as _};
use katomic::log::raft::types::{
    Completer as _, LogId as _, Membership as _, OnComplete as _, Proposal as _, RaftEntry as _, RaftMetrics as _,
    StoredMembership as _, TypeConfig as _, Vote as _, WriteResult as _, decode as _, decode_log_id as _,
    decode_membership as _, decode_vote as _, encode as _, encode_log_id as _, encode_membership as _,
    encode_vote as _, index_and_term as _, log_id as _, members_of as _, membership_of as _,
};
use katomic::log::sequencer::in_flight::{
    Completion as _, Completions as _, Fate as _, InFlight as _, ProposalResult as _, Share as _, WriteLatency as _,
};
use katomic::log::snapshot::catch_up::{
    ASK_EVERY as _, CatchUp as _, CatchUpProgress as _, Offered as _, offer as _, piece as _,
};
use katomic::log::snapshot::purge::{Needs as _, purge_upto as _};
use katomic::log::snapshot::recovery::{ReplayProgress as _, load as _, replay as _};
use katomic::log::snapshot::scheduler::{CheckpointScheduler as _, CheckpointTimes as _, Keeper as _};
use katomic::log::snapshot::throttle::{
    Felt as _, Giver as _, Pace as _, RateController as _, Throttle as _, Window as _, WriteLatency as _,
};
use katomic::log::tail::EntryCache as _;
use katomic::log::{Archiving as _, RaftTiming as _};
use katomic::read::sessions::{PartitionSummary as _, SessionRequest as _};
use katomic::segments::PieceRequest as _;
use katomic::state::archive::{
    Archive as _, ArchiveChange as _, ArchiveEffect as _, BackupProgress as _, BundleId as _, Row as _, Tenure as _,
};
use katomic::state::command::{
    FeatureLevel as _, GroupChange as _, MemberOffsets as _, StageEffects as _, StagingMember as _, StampedStep as _,
    chunks_crc as _,
};
use katomic::state::groups::{
    ClassicHeader as _, ClassicMember as _, ConsumerMember as _, GroupAction as _, GroupChange as _, GroupHeader as _,
    GroupMember as _, MemberChange as _, MemberState as _, Opaque as _,
};
use katomic::state::security::{
    Acls as _, Entity as _, ITEMS_MAX as _, NAME_BYTES_MAX as _, Name as _, QuotaChange as _, QuotaKind as _,
    Quotas as _, Security as _, SecurityChange as _, User as _, UserChange as _, Who as _,
};
use katomic::state::transactions::Handed as _;
use katomic::traces::{RequestTrace as _, TraceAttributes as _};
use katomic::types::acl::{
    ANONYMOUS as _, ANY_USER as _, Acl as _, CLUSTER as _, Operation as _, Pattern as _, PatternType as _,
    Permission as _, Policy as _, ResourceType as _, Rule as _, ScramHash as _, USER_PREFIX as _, WILDCARD as _,
    network as _,
};
use katomic::types::codec::CodecChoice as _;
use katomic::types::credential::{Credential as _, ITERATIONS as _};
use katomic::types::records::{Filtered as _, KeysFault as _};
use katomic::types::settings::TopicDefaults as _;

// Added by 940c7345
use katomic::api::context::Handler as _;
use katomic::leader::request::AtomicWrite as _;
use katomic::log::bootstrap::Forming as _;
use katomic::log::cluster::bootstrap::Forming as _;
use katomic::log::peers::catch_up::{
    ASK_EVERY as _, CatchUp as _, CatchUpProgress as _, Offered as _, offer as _, piece as _,
};
use katomic::log::peers::payloads::MembershipError as _;
use katomic::log::peers::throttle::{
    Felt as _, Giver as _, Pace as _, RateController as _, Throttle as _, Window as _, WriteLatency as _,
};
use katomic::log::raft::types::{Id as _, id_of as _, of_id as _};
use katomic::log::raft_types::{Id as _, id_of as _, of_id as _};
use katomic::log::sequencer::state_machine::{Item as _, Replica as _, StateMachine as _, Wake as _};
use katomic::state::command::AppendStep as _;
use katomic::state::command::atomic::{
    Atomic as _, AtomicResult as _, OffsetChange as _, RequestId as _, Unmet as _, Writes as _, Written as _,
};
use katomic::state::command::link::{
    CopiedRecords as _, LinkAction as _, LinkChange as _, Patterns as _, Report as _, Round as _, Stopped as _,
};

// Added by e1cf40b1
use katomic::state::command::link::{LinkOptions as _, LinkUpdate as _, Review as _};

// e5176cce and e95ad120 added no paths.
