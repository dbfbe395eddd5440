//! Resource limits, each with its reason and what happens when it is reached.
//!
//! "Refused as overloaded" means a retriable error (`Refusal::Overloaded`). Many limits are smaller under test.

use crate::types::settings::BATCH_BYTES_MAX;

/// Size of a request (Kafka's `socket.request.max.bytes`). A larger length closes the connection before any allocation.
pub const REQUEST_BYTES_MAX: usize = BATCH_BYTES_MAX;

/// Size of a Raft entry. A larger Produce is split by partition, and a larger transaction is logged in steps. A
/// larger batch has an entry of its own.
pub const ENTRY_BYTES_MAX: usize = crate::types::settings::FIRST_RELEASE_BATCH_BYTES_MAX;

/// Groups with members or a stored generation. At the limit, the group that has been empty longest is removed. If none
/// is empty, a new group is refused as overloaded.
pub const GROUPS_MAX: usize = if cfg!(test) { 1_000 } else { 100_000 };

/// Unused member ids that one group has handed out (KIP-394). The oldest is dropped, and its client joins again.
pub const GROUP_PENDING_MEMBERS_MAX: usize = 1_000;

/// Protocol names and metadata of one member. Kafka Streams, the largest known, sends about 100 KiB. More is refused
/// with INVALID_REQUEST.
pub const GROUP_METADATA_BYTES_MAX: usize = 4 << 20;

/// All assignments in one SyncGroup. More is refused with INVALID_REQUEST.
pub const GROUP_ASSIGNMENT_BYTES_MAX: usize = 32 << 20;

/// One member's assignment, which must fit into one entry with its metadata. More is refused with INVALID_REQUEST.
pub(crate) const GROUP_MEMBER_ASSIGNMENT_BYTES_MAX: usize = ENTRY_BYTES_MAX / 2;

/// Groups with a membership entry in flight. Further groups wait in order, which leaves proposals for other requests.
pub(crate) const GROUP_WRITES_IN_FLIGHT_MAX: usize = 256;

/// The pause before a group's discarded write is repeated, unless a request of the group repeats it sooner.
pub(crate) const GROUP_WRITE_RETRY_MS: u64 = 500;

/// Metadata, assignments and names of all groups. Above it, the groups that have been empty longest are removed. If
/// none is empty, joins and assignments are refused as overloaded, while heartbeats and commits continue.
pub const GROUPS_BYTES_MAX: usize = if cfg!(test) { 16 << 20 } else { 256 << 20 };

/// Committed offsets of all groups, with metadata and names. Above it, offsets that a group has not committed before
/// are refused as overloaded, while updates continue. Offsets expire after `offsets.retention.minutes`.
pub const COMMITTED_OFFSETS_BYTES_MAX: usize = if cfg!(test) { 64 << 10 } else { 1 << 30 };

/// How long a new member may wait for its first JoinGroup response (Kafka's `NEW_MEMBER_JOIN_TIMEOUT_MS`). It cannot
/// send heartbeats yet, and each retry would add another member.
pub const GROUP_NEW_MEMBER_JOIN_MS: u64 = 5 * 60_000;

/// Metadata that an entry may have on top of [`ENTRY_BYTES_MAX`] of records. A larger proposal is discarded unsent.
pub const ENTRY_METADATA_BYTES_MAX: usize = 1 << 20;

/// Returns the size above which a proposal is discarded unsent, given the size limit of a batch.
///
/// It allows half as much again, because deduplication may recompress batches less tightly than the client did. The
/// highest level saves a fifth over the default for zstd, and a quarter for lz4.
pub(crate) const fn proposal_bytes_max(batch_bytes_max: usize) -> usize {
    batch_bytes_max + ENTRY_METADATA_BYTES_MAX + batch_bytes_max / 2
}

/// Bytes of entries proposed but not applied. At the limit, connections are not read.
pub const PROPOSED_BYTES_MAX: usize = 64 << 20;

/// Entries proposed but not applied, at which connections are not read. It bounds the memory of tiny entries, and is
/// below [`PROPOSALS_IN_FLIGHT_MAX`] so that clients wait instead of being refused.
pub const PROPOSALS_ADMITTED_MAX: usize = 4096;

/// Entries proposed but not applied, from any source. Above it, a proposal is discarded unsent. It is half of
/// [`RAFT_CHANNEL`], so that sending never waits.
pub const PROPOSALS_MAX: usize = 32_768;

/// Capacity of openraft's API channel.
pub const RAFT_CHANNEL: u64 = 65_536;

/// Requests that wait for a response. Further ones are refused as overloaded.
pub const REQUESTS_WAITING_MAX: usize = 262_144;

/// Entries applied under one hold of the state machine's write lock. It bounds how long readers wait.
pub const APPLY_ENTRIES_MAX: usize = 64;

/// Duration of one hold of the state machine's write lock, in microseconds.
pub const APPLY_MICROS_MAX: u64 = 1_000;

/// Bytes that one read of the Raft log returns. openraft requests the rest afterwards.
pub const LOG_READ_BYTES_MAX: usize = 4 << 20;

/// Memory overhead of an entry in the entry cache, so that the cache's limit holds for tiny entries too: its slot in a
/// queue that may be half empty, the command behind its `Arc`, and the headers of about five allocations.
pub const TAIL_ENTRY_OVERHEAD_BYTES: usize = 512;

/// Memory overhead of each piece of a cached entry. A batch is listed in the command and among the pieces to write.
pub const TAIL_PIECE_OVERHEAD_BYTES: usize = 96;

/// Memory overhead of a batch in a partition's tail and the segment writer's queue: a slot in both, which may be half
/// empty, and its share of its buffer's headers.
pub const SEGMENT_BATCH_OVERHEAD_BYTES: usize = 384;

/// Entries that openraft sends to a follower in one message; bytes are bounded by [`LOG_READ_BYTES_MAX`].
pub const RAFT_PAYLOAD_ENTRIES_MAX: u64 = 1024;

/// Size of a message between nodes: one read of the log ([`LOG_READ_BYTES_MAX`]) that ends with an entry of maximum
/// size. A larger length closes the connection.
pub const PEER_FRAME_BYTES_MAX: usize = proposal_bytes_max(BATCH_BYTES_MAX) + LOG_READ_BYTES_MAX + (1 << 20);

/// Bytes of appends that a follower has not acknowledged. At the limit, no more are read from the log for it.
pub const PEER_UNACKNOWLEDGED_BYTES_MAX: usize = 16 << 20;

/// Appends that a follower has not acknowledged. It matches what openraft buffers on the follower.
pub const PEER_APPENDS_MAX: usize = 64;

/// Connections from other nodes: five kinds per peer, and some spare for reconnects. Further ones are closed.
pub const PEER_CONNECTIONS_MAX: usize = 256;

// --- leader: open transactions and waiting requests ---------------------------------------------------

/// Proposals with no result yet. Further requests are refused as overloaded. [`RAFT_CHANNEL`] is larger, so proposing
/// never blocks.
pub const PROPOSALS_IN_FLIGHT_MAX: usize = if cfg!(test) { 512 } else { 8192 };

/// Open transactions of one leader, about 1 KiB each besides their records. Further ones are refused as overloaded.
pub const STAGES_MAX: usize = if cfg!(test) { 64 } else { 100_000 };

/// Size of the handover list of open transactions. A longer list is not written, so all ids are treated as lost.
pub const HAND_OVER_BYTES_MAX: usize = ENTRY_METADATA_BYTES_MAX / 2;

/// Partitions, groups and offsets of one transaction. A larger one could never commit, so it is marked abort-only.
pub const STAGE_PARTITIONS_MAX: usize = if cfg!(test) { 40 } else { 50_000 };

/// Rows of 32 bytes in all of a node's lists of aborted transactions. From then on, crowded partitions get no more.
pub(crate) const ABORTED_ROWS_MAX: usize = if cfg!(test) { 16 } else { 1 << 20 };

/// The rows above which a partition is crowded.
pub(crate) const CROWDED_ABORTED_ROWS: usize = if cfg!(test) { 4 } else { 1_024 };

/// Partitions whose sequences an abort-only transaction tracks. With more, its abort reports them as unknown.
pub const DOOMED_PARTITIONS_MAX: usize = if cfg!(test) { 20 } else { 100 };

/// Memory overhead of a staged batch or offset, so that many tiny ones count too.
pub const STAGED_OVERHEAD_BYTES: usize = 128;

/// The size of a node's standby of open transactions. A transaction that would exceed it moves to the log.
pub(crate) const STANDBY_BYTES_MAX: usize = if cfg!(test) { 1 << 20 } else { 32 << 20 };

/// The default of `katomic.txn.bytes.max`.
pub(crate) const TXN_BYTES_DEFAULT: usize = 8 << 30;

/// Memory that a node needs for each batch of a logged transaction, whose records are on disk.
pub(crate) const LOGGED_BATCH_BYTES: usize = 256;

/// Memory that a node needs for each record that a logged transaction has in a deduplicated topic.
pub(crate) const LOGGED_KEY_BYTES: usize = 64;

/// That memory for all logged transactions together. One transaction may take half, which is about a million batches.
pub(crate) const LOGGED_INDEX_BYTES_MAX: usize = 512 << 20;

/// A limit that all transactions share refuses only those that take more than this fraction of it themselves.
pub(crate) const LARGE_SHARE: usize = 256;

/// Bytes added to the size of each batch or other item in an entry, to allow for its metadata.
pub const ENTRY_OVERHEAD_BYTES: usize = 64;

/// Requests of one transactional id that wait behind its EndTxn, InitProducerId, begin marker or step. Clients keep 5
/// in flight per connection. Further ones are refused as overloaded.
pub const QUEUED_PER_TRANSACTIONAL_ID_MAX: usize = 256;

/// OffsetFetch requests that wait for an EndTxn or an OffsetCommit. Further ones are refused as overloaded.
pub const WAITING_OFFSET_FETCHES_MAX: usize = if cfg!(test) { 100 } else { 10_000 };

/// Outbox workers that a leader tracks, armed or not. Further ones are served like any other client.
pub const OUTBOX_WORKERS_MAX: usize = if cfg!(test) { 8 } else { 10_000 };

/// Producers per outbox worker whose newest connection is tracked. A worker has one or two, and gets new ids at each
/// restart. The one idle longest is dropped, and its sequences still reveal late requests.
pub const OUTBOX_PRODUCERS_PER_WORKER_MAX: usize = if cfg!(test) { 3 } else { 64 };

/// How long a tainted outbox worker, one that may have lost acknowledged records, is kept after the loss, even if it
/// was idle before. It is many times as long as a client retries a commit.
pub const OUTBOX_TAINT_KEPT_MS: u64 = 86_400_000;

/// Minimum time for which a tainted worker's records are acknowledged and dropped, unless it rejoins. It is Java's
/// default `delivery.timeout.ms`: a batch sent before a leader change can arrive that late, and will be produced again.
pub const OUTBOX_DROP_MS: u64 = if cfg!(test) { 10_000 } else { 120_000 };

/// Connections on which one outbox worker got UNKNOWN_MEMBER_ID. The oldest is dropped, and gets the error again.
pub const OUTBOX_CONNECTIONS_TOLD_MAX: usize = 16;

/// Consecutive batches during which an outbox worker may fetch its offsets and be made to start again. After that it is
/// assumed to fetch them only for monitoring, and its staged records are written.
pub const OUTBOX_ASKED_IN_A_ROW_MAX: u32 = 2;

/// Sequence gaps left by dropped outbox records, one per producer and partition, a few hundred bytes each. Further gaps
/// are not recorded, so the producer gets OUT_OF_ORDER_SEQUENCE_NUMBER and starts a new epoch.
pub const OUTBOX_GAPS_MAX: usize = if cfg!(test) { 20 } else { 100_000 };

/// Unknown producers whose first batch was refused once because it did not start at sequence 0, about 60 bytes per
/// partition. At the limit, such a batch is accepted at once.
pub const BEGINNINGS_MAX: usize = if cfg!(test) { 5 } else { 100_000 };

/// How often those producers are forgotten. It is far longer than a client takes to retry.
pub const BEGINNINGS_MS: u64 = 60_000;

/// Minimum timeout of a Produce. Some clients send 0, which no disk can meet.
pub const PRODUCE_TIMEOUT_MS_MIN: u64 = 1_000;

/// Produce requests that wait for their entries. Further ones are refused as overloaded.
pub const WAITING_PRODUCES_MAX: usize = 65_536;

/// The default of `katomic.txn.ids.max`. Idle ids yield to new ones. If none is idle, more are refused as overloaded.
pub const TRANSACTIONAL_IDS_MAX: usize = if cfg!(test) { 300 } else { 1_000_000 };

/// Total size of all transactional ids, each of which may have 32 KiB. It works like the limit on their number.
pub const TRANSACTIONAL_ID_BYTES_MAX: usize = if cfg!(test) { 64 << 10 } else { 256 << 20 };

/// The default of `katomic.producer.state.bytes.max`. Near it, the sequences that were idle longest expire early.
pub(crate) const PRODUCER_BYTES_DEFAULT: usize = if cfg!(test) { 250_000 } else { 256 << 20 };

/// How far the wall clock may jump ahead of the monotonic clock between two checks and still be used to delete data.
pub const CLOCK_LEAP_MS: i64 = 600_000;

/// How long a larger jump is ignored for deletion. It gives an operator time to see the warning.
pub const CLOCK_DOUBT_MS: u64 = 3_600_000;

/// How often expiry is checked. Expiry times are hours.
pub const EXPIRY_INTERVAL_MS: u64 = 60_000;

/// The default of `katomic.atomic.receipt.ms`.
pub(crate) const RECEIPT_MS_DEFAULT: i64 = 3_600_000;

/// Ids removed by one expiry entry, which keeps apply to a few milliseconds. The rest follow as soon as it is applied.
pub const EXPIRED_PER_ENTRY_MAX: usize = if cfg!(test) { 100 } else { 500 };

/// Bytes of names in one expiry entry, since an id or group may have 32 KiB. The rest follow in the next entry.
pub const EXPIRED_NAME_BYTES_MAX: usize = ENTRY_METADATA_BYTES_MAX / 2;

/// Groups per DeleteGroups and partitions per OffsetDelete, which keeps apply to a few milliseconds. Further groups are
/// refused as overloaded, so clients retry them. More partitions are refused with INVALID_REQUEST.
pub const DELETED_PER_ENTRY_MAX: usize = if cfg!(test) { 100 } else { 10_000 };

/// Bytes of group names that one entry deletes, since each may have 32 KiB. The rest are refused as overloaded.
pub const DELETED_NAME_BYTES_MAX: usize = ENTRY_METADATA_BYTES_MAX / 2;

/// Partitions that one entry trims, which keeps apply to a few milliseconds. Retention puts the rest in further
/// entries. A larger DeleteRecords is refused with INVALID_REQUEST.
pub const TRIMS_PER_ENTRY_MAX: usize = if cfg!(test) { 100 } else { 10_000 };

/// Committed offsets that one pass of the retention window check reads, about 50 bytes each. Further passes follow.
pub const RETENTION_LOOK_OFFSETS_MAX: usize = if cfg!(test) { 3 } else { 100_000 };

/// Rows on one page of retention windows, about 400 bytes each. The most urgent are listed, and the rest are counted.
pub const RETENTION_WINDOWS_MAX: usize = if cfg!(test) { 3 } else { 10_000 };

/// Free disk space below which no write is admitted, after subtracting data in flight or not yet in segments. It is
/// reserved for a manifest, indexes, log preallocation and entries without records.
pub const FREE_BYTES_MIN: u64 = 64 << 20;

/// Partitions in all fetch sessions, about 120 bytes each. At the limit, a client gets no session, or loses it when it
/// adds partitions, and sends full fetch requests.
pub const FETCH_SESSION_PARTITIONS_MAX: usize = if cfg!(test) { 20 } else { 1 << 20 };

/// How long a fetch session must have been idle before it may be evicted, or have existed before a larger session may
/// evict it (Kafka's `min.incremental.fetch.session.eviction.ms`).
pub const FETCH_SESSION_EVICTION_MS_MIN: u64 = 120_000;

/// Partitions that one request may create, as in Kafka. It keeps apply short. More is refused with POLICY_VIOLATION.
pub const PARTITIONS_PER_REQUEST_MAX: usize = 10_000;

/// Length of a topic name (Kafka's `Topic.MAX_NAME_LENGTH`). With `-<partition>` it is still a valid file name.
pub const TOPIC_NAME_BYTES_MAX: usize = 249;

/// Groups in one DescribeConfigs request. Any name gets all settings, so further groups get POLICY_VIOLATION.
pub(crate) const DESCRIBED_GROUP_CONFIGS_MAX: usize = if cfg!(test) { 2 } else { 10_000 };

/// Settings of one topic. Kafka has about forty, and Redpanda's are stored too. More is refused with POLICY_VIOLATION.
pub const TOPIC_CONFIGS_MAX: usize = 256;

// --- deduplicated topics ------------------------------------------------------------------------------

/// Records in one batch of a deduplicated topic. Their keys, 16 bytes each, must fit into [`ENTRY_METADATA_BYTES_MAX`].
/// A larger batch is refused with MESSAGE_TOO_LARGE, and Java's producer splits it.
pub const DEDUPE_RECORDS_MAX: usize = 32_768;

/// Decompressed size of a batch of a deduplicated topic. A larger one is refused with MESSAGE_TOO_LARGE.
pub const DEDUPE_UNPACKED_BYTES_MAX: usize = if cfg!(test) { 1 << 20 } else { 32 << 20 };

// --- compaction -----------------------------------------------------------------------------------------

/// Keys that one compaction pass holds, about 50 MB. More keys need further passes over the log.
pub const COMPACTION_KEYS_MAX: usize = if cfg!(test) { 40 } else { 1_800_000 };

/// Decompressed size of a batch of a compacted topic whose keys are read. A larger batch is neither checked for
/// missing keys nor compacted.
pub const COMPACTION_UNPACKED_BYTES_MAX: usize = if cfg!(test) { 1 << 20 } else { 32 << 20 };

/// Size of a batch in a segment. Recompression by compaction can make a batch larger than it was sent. A header that
/// claims more is treated as damage, and nothing is allocated for it.
pub const STORED_BATCH_BYTES_MAX: u64 = if cfg!(test) { 32 << 20 } else { 160 << 20 };

/// Bytes per second that compaction reads and writes, which leaves the rest of the disk's bandwidth to clients.
pub const COMPACTION_BYTES_PER_SECOND: u64 = if cfg!(test) { 1 << 40 } else { 64 << 20 };

/// Compactions of one partition that a replica may have queued. A further one replaces the last, which it covers. The
/// only effect is that tombstones stay longer.
pub const COMPACTIONS_WAITING_MAX: usize = 100;

/// Decompressed size of a batch that is recompressed for its topic. A larger one is refused with MESSAGE_TOO_LARGE.
pub const REPACKED_UNPACKED_BYTES_MAX: usize = if cfg!(test) { 1 << 20 } else { 32 << 20 };

/// Record errors that one Produce response lists. For the rest, the batch's error message gives only their number.
pub const RECORD_ERRORS_MAX: usize = 1_000;

// --- net, api ---------------------------------------------------------------------------------------

/// Partitions in one DescribeTopicPartitions response (Kafka's `max.request.partition.size.limit`). A cursor follows.
pub const DESCRIBED_PARTITIONS_MAX: usize = if cfg!(test) { 20 } else { 2_000 };

/// Size of a compiled subscription or ListTransactions pattern. More is refused with INVALID_REGULAR_EXPRESSION.
pub const PATTERN_BYTES_MAX: usize = 1 << 20;

/// Topics with metrics, including those deleted since the last scrape. At the limit, all topic counters are reset.
pub const TOPIC_METRICS_MAX: usize = 200_000;

/// Requests being forwarded to the leader at once. Further ones wait.
pub const FORWARDED_REQUESTS_MAX: usize = 64;

/// Bytes of records in one Fetch response (Kafka's and Redpanda's `fetch.max.bytes`), whatever the client asks for.
pub const FETCH_BYTES_MAX: usize = 57_671_680;

/// Longest wait of a fetch, whatever the client asks, so that a connection is not held longer than it may be idle.
pub const FETCH_WAIT_MS_MAX: i32 = 300_000;

/// Bytes of record batches in all responses, from before they are read until they are sent. It is four of the largest
/// responses. At the limit a fetch reads less, but at least one batch.
pub const ANSWERS_BYTES_MAX: usize = 256 << 20;

/// Open connections, each with a task and small buffers. Further ones are closed as soon as they are accepted.
pub const CONNECTIONS_MAX: usize = 10_000;

/// Minimum time between two warnings that clients can trigger at will. The suppressed ones are counted.
pub const WARNING_INTERVAL_MS: u64 = 1_000;

/// The default of `queued.max.request.bytes`: bytes of all unanswered requests. At the limit, sockets are not read.
pub const REQUESTS_BYTES_MAX: usize = 256 << 20;

/// How long a partly read request may wait for that budget before its connection is closed. Other connections may be
/// waiting for the memory that it holds.
pub const BUDGET_WAIT_MS_MAX: u64 = 10_000;

/// The largest request of a client that has not logged in, and the largest SASL token.
pub(crate) const LOGIN_REQUEST_BYTES_MAX: usize = 512 << 10;

/// Traced requests queued for the collector, about 500 bytes each. Further ones are dropped and counted.
pub const TRACES_QUEUED_MAX: usize = 4_096;

/// Requests per message to the collector, with up to seven spans each. That is about 500 KB; collectors accept 4 MB.
pub const TRACES_PER_MESSAGE_MAX: usize = 512;

/// Decompressed size of a batch whose first record is searched for a trace context. A larger batch is not searched.
pub const TRACED_UNPACKED_BYTES_MAX: usize = 1 << 20;

/// Requests in progress per connection. At the limit, the socket is not read. Java clients keep 5 in flight, and
/// librdkafka allows up to 1,000,000.
pub const PIPELINE_REQUESTS_MAX: usize = 128;

/// Bytes of requests in progress per connection, above which no further request is started.
pub const PIPELINE_BYTES_MAX: usize = 32 << 20;

/// Size of a response relayed from another node: the largest fetch, which may exceed its limit by one batch. A larger
/// response closes the connection.
pub const RELAYED_ANSWER_BYTES_MAX: usize = 192 << 20;

/// Bytes of all relayed responses that clients have not read. At the limit, TCP backpressure slows the sending node.
pub const RELAYED_BYTES_MAX: usize = 256 << 20;

/// Timeout of a forwarded request. These are small administrative changes, and clients retry.
pub const FORWARD_MS_MAX: u64 = 10_000;

/// How long another node may take to accept a connection.
pub const UPSTREAM_CONNECT_MS_MAX: u64 = 2_000;

/// Bytes of responses queued on one connection. Above it, none is added and the socket is not read.
pub const OUTBOX_BYTES_MAX: usize = 1 << 20;

/// Memory of all responses that clients have not read. Above it, each connection gets one response at a time, and
/// stalled ones are closed soon. It is half of [`ANSWERS_BYTES_MAX`], so stalled clients cannot starve the others.
pub const UNTAKEN_BYTES_MAX: usize = if cfg!(test) { 100 << 20 } else { ANSWERS_BYTES_MAX / 2 };

/// Bytes allocated for a request on its length prefix alone. Beyond this, the buffer grows as data arrives.
pub const FRAME_EAGER_BYTES: usize = 128 << 10;

/// Growth factor of that buffer. Each growth copies it, so a factor of 2 would copy the whole request once more.
pub const FRAME_GROWS_BY: usize = 8;

/// Size of each connection's read-ahead buffer, so that one system call reads several small requests.
pub const SOCKET_READ_BYTES: usize = 8 << 10;

/// Pause after a failed accept, for example when no file descriptors are left.
pub const ACCEPT_RETRY_MS: u64 = 100;

/// Bytes of one batch that a lookup by timestamp decompresses, half a second of zstd. Beyond this, the result is the
/// batch and not the exact record.
pub const UNPACKED_BYTES_MAX: u64 = if cfg!(test) { 1 << 20 } else { 256 << 20 };

/// Size of a snappy block that a lookup by timestamp decompresses. With a larger one, the result is the batch.
pub const UNPACKED_BLOCK_BYTES_MAX: usize = if cfg!(test) { 256 << 10 } else { 32 << 20 };

/// Requests that look up timestamps at once. Further ones wait. Each may hold zstd's largest window, 128 MiB.
pub const TIME_QUERIES_MAX: usize = 8;

/// The default of `katomic.segment.open.files.max`. The kernel needs over 1 KiB for each.
pub(crate) const OPEN_SEGMENT_FILES_DEFAULT: i64 = 32_768;

/// Files per thread when a checkpoint syncs them.
pub const SYNCS_PER_THREAD: usize = if cfg!(test) { 2 } else { 64 };

/// Threads that sync the files of a checkpoint. More would wait for the same disk.
pub const SYNC_THREADS_MAX: usize = 16;

/// Bytes written to a file after which writeback is started. Otherwise a compacted or a transferred segment ends with
/// one sync of hundreds of MiB, which delays the Raft log's syncs (by a measured 0.1 s).
pub const WRITE_BACK_BYTES: u64 = if cfg!(test) { 2 << 10 } else { 1 << 20 };

/// Minimum size of a segment write that bypasses the page cache, and at least two blocks. The writer then waits for the
/// disk, which pays off only for large writes.
pub const UNCACHED_WRITE_BYTES_MIN: u64 = if cfg!(test) { 8 << 10 } else { 256 << 10 };

/// Bytes of a partition that are written through the page cache after a consumer has read its files. It is far more
/// than arrives between two fetches.
pub const CACHED_AFTER_A_READ_BYTES: u64 = if cfg!(test) { 100_000 } else { 1 << 30 };

// --- catch-up ---------------------------------------------------------------------------------------

/// Bytes of a file that a node requests at once to catch up. Small pieces throttle smoothly and are cheap to repeat.
pub const TRANSFER_PIECE_BYTES_MAX: usize = if cfg!(test) { 4 << 10 } else { 1 << 20 };

/// Unsynced bytes of a file being received, so that a node receives no faster than its disk writes.
pub const TRANSFER_UNSYNCED_BYTES_MAX: u64 = if cfg!(test) { 16 << 10 } else { 32 << 20 };

/// Checkpoint transfers that this node serves at once. A further node gets none until one has finished.
pub const TRANSFERS_MAX: usize = 16;

/// How long a checkpoint is held for a node that requests nothing. A broken connection is restored by then.
pub const TRANSFER_IDLE_MS_MAX: u64 = 30_000;

/// How long a checkpoint is held at most, since it pins deleted files. The receiver then continues with a newer one.
pub const TRANSFER_HOLD_MS_MAX: u64 = 2 * 3_600_000;

/// Size of a manifest from another node. It is read into memory, like the state that it holds.
pub const MANIFEST_BYTES_MAX: u64 = 8 << 30;
