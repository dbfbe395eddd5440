//! Every bound, with its reason. What happens when one is reached stands beside it.

/// Greatest request (Kafka's `socket.request.max.bytes`). A larger length closes the connection before anything is allocated.
pub const REQUEST_BYTES_MAX: usize = 100 << 20;

/// Greatest Raft entry (storage.md): a plain Produce over it is split by partition, a transaction is logged in steps.
pub const ENTRY_BYTES_MAX: usize = 16 << 20;

/// Groups with members or a remembered generation. When full, the group that has been empty for longest is forgotten; if none is empty, a new group is refused as overload.
pub const GROUPS_MAX: usize = if cfg!(test) { 1_000 } else { 100_000 };

/// Member ids handed out by a group and not used yet (KIP-394). When full, the oldest id is forgotten: its owner gets 25 and asks again.
pub const GROUP_PENDING_MEMBERS_MAX: usize = 1_000;

/// Protocol names and metadata of one member; Streams, the largest known, sends some 100 KiB. More is refused (42).
pub const GROUP_METADATA_BYTES_MAX: usize = 4 << 20;

/// All assignments of one SyncGroup by a leader. More is refused (42).
pub const GROUP_ASSIGNMENT_BYTES_MAX: usize = 32 << 20;

/// The assignment of one member. With its metadata it must fit into one entry. More is refused with INVALID_REQUEST.
pub(crate) const GROUP_MEMBER_ASSIGNMENT_BYTES_MAX: usize = ENTRY_BYTES_MAX / 2;

/// Groups with a membership entry in flight. Further groups wait in order, which leaves proposals for other requests.
pub(crate) const GROUP_WRITES_IN_FLIGHT_MAX: usize = 256;

/// The pause before a group's discarded write is repeated, unless a request of the group repeats it sooner.
pub(crate) const GROUP_WRITE_RETRY_MS: u64 = 500;

/// Metadata, assignments and names of all groups together. Over it, groups are forgotten that have been empty for longest; if
/// none is, joins and assignments are refused as overload, and heartbeats and commits go on.
pub const GROUPS_BYTES_MAX: usize = if cfg!(test) { 16 << 20 } else { 256 << 20 };

/// Committed offsets of all groups, with their metadata and names, in the replicated state. Over it, what a group has not
/// committed before is refused as overload; commits of the others go on. They leave with their groups, after
/// `offsets.retention.minutes`.
pub const COMMITTED_OFFSETS_BYTES_MAX: usize = if cfg!(test) { 64 << 10 } else { 1 << 30 };

/// How long a member without an answer to its first join is kept (Kafka's `NEW_MEMBER_JOIN_TIMEOUT_MS`): it cannot send heartbeats yet, and its retries would add up (GR03).
pub const GROUP_NEW_MEMBER_JOIN_MS: u64 = 5 * 60_000;

/// Bytes of metadata that an entry may have beyond [`ENTRY_BYTES_MAX`] of records; a larger proposal is discarded before it is sent.
pub const ENTRY_METADATA_BYTES_MAX: usize = 1 << 20;

/// Bytes by which an entry may grow beyond that when duplicates are taken out of its batches: they are packed anew, less tightly than
/// some clients do (zstd's highest level against its default saves a fifth, lz4's a quarter).
pub const ENTRY_REPACKED_BYTES_MAX: usize = ENTRY_BYTES_MAX / 2;

/// Bytes of entries proposed and not applied yet (storage.md). When reached, connections are not read until there is room.
pub const PROPOSED_BYTES_MAX: usize = 64 << 20;

/// Entries proposed and not applied yet, at which connections are not read until there is room: a memory bound for tiny
/// entries. Below the leader's own bound, so that clients wait rather than be refused.
pub const PROPOSALS_ADMITTED_MAX: usize = 4096;

/// Entries proposed and not applied yet, whatever they come from; above it a proposal is discarded before it is sent.
/// Below half of openraft's API channel, so that sending never waits.
pub const PROPOSALS_MAX: usize = 32_768;

/// Capacity of openraft's API channel.
pub const RAFT_CHANNEL: u64 = 65_536;

/// Requests that wait for their answer; above it a request is refused as overloaded.
pub const REQUESTS_WAITING_MAX: usize = 262_144;

/// Entries in one hold of the machine's write lock (storage.md, «Apply»): readers wait no longer.
pub const APPLY_ENTRIES_MAX: usize = 64;

/// Time of one hold of the machine's write lock, microseconds.
pub const APPLY_MICROS_MAX: u64 = 1_000;

/// Bytes that one read of the log returns: openraft asks again for the rest.
pub const LOG_READ_BYTES_MAX: usize = 4 << 20;

/// What an entry takes in the tail cache besides its bytes, so that the bound holds for tiny entries too: its place in a
/// queue that may be half empty, the command behind its `Arc`, and the headers of some five allocations.
pub const TAIL_ENTRY_OVERHEAD_BYTES: usize = 512;

/// What each piece of such an entry takes besides its bytes: a batch is named once in the command and once among the
/// pieces to write.
pub const TAIL_PIECE_OVERHEAD_BYTES: usize = 96;

/// What a batch takes in a partition's tail and in the segment writer's queue besides its bytes: its place in both, of
/// which half may be empty, and its share of the headers of the buffer that it lies in.
pub const SEGMENT_BATCH_OVERHEAD_BYTES: usize = 384;

/// Entries that openraft sends to a follower in one message; bytes are bounded by [`LOG_READ_BYTES_MAX`].
pub const RAFT_PAYLOAD_ENTRIES_MAX: u64 = 1024;

/// Greatest message between nodes: one read of the log ([`LOG_READ_BYTES_MAX`]) whose last entry is the greatest. A larger
/// length closes the connection.
pub const PEER_FRAME_BYTES_MAX: usize =
    ENTRY_BYTES_MAX + ENTRY_METADATA_BYTES_MAX + ENTRY_REPACKED_BYTES_MAX + LOG_READ_BYTES_MAX + (1 << 20);

/// Bytes of appends that a follower has not answered (storage.md); when reached, its log is not read further.
pub const PEER_UNACKNOWLEDGED_BYTES_MAX: usize = 16 << 20;

/// Appends that a follower has not answered: what openraft buffers on the other side.
pub const PEER_APPENDS_MAX: usize = 64;

/// Connections from other nodes: four classes each, while some are opened anew. One more is closed.
pub const PEER_CONNECTIONS_MAX: usize = 256;

// --- leader: open transactions and what waits; smaller under test, so that scripts reach them ------------------------------------------------------

/// Proposals whose fate is not known yet. The Raft core's channel is longer, so proposing never blocks; a request beyond is refused as overloaded.
pub const PROPOSALS_IN_FLIGHT_MAX: usize = if cfg!(test) { 512 } else { 8192 };

/// Open transactions of one leader. A stage costs about 1 KiB besides its records; a new one beyond is refused as overloaded.
pub const STAGES_MAX: usize = if cfg!(test) { 64 } else { 100_000 };

/// Bytes of the list of open transactions that a leader leaves to the next one. A longer one is not made: all are lost then.
pub const HAND_OVER_BYTES_MAX: usize = ENTRY_METADATA_BYTES_MAX / 2;

/// Not used: a leader that drains keeps no request waiting. It stays for programs that name it.
pub const QUEUED_WHILE_DRAINING_MAX: usize = if cfg!(test) { 10 } else { 65_536 };

/// Partitions, and groups, of one transaction: what its entry lists. A transaction beyond is doomed, since it could never commit.
pub const STAGE_PARTITIONS_MAX: usize = if cfg!(test) { 40 } else { 50_000 };

/// Partitions whose sequences a doomed transaction notes, for its abort. A larger one says that it does not know them.
pub const DOOMED_PARTITIONS_MAX: usize = if cfg!(test) { 20 } else { 100 };

/// What a staged batch or offset costs besides its own bytes, so that many tiny ones count too.
pub const STAGED_OVERHEAD_BYTES: usize = 128;

/// The default of `katomic.txn.bytes.max`.
pub(crate) const TXN_BYTES_DEFAULT: usize = 8 << 30;

/// Memory that a node needs for each batch of a logged transaction, whose records are on disk.
pub(crate) const LOGGED_BATCH_BYTES: usize = 256;

/// The same for each record of a deduplicated topic.
pub(crate) const LOGGED_KEY_BYTES: usize = 64;

/// That memory for all logged transactions together. One transaction may take half, which is about a million batches.
pub(crate) const LOGGED_INDEX_BYTES_MAX: usize = 512 << 20;

/// A limit that all transactions share refuses only those that take more than this fraction of it themselves.
pub(crate) const LARGE_SHARE: usize = 256;

/// Room in an entry for its metadata when batches are packed into it.
pub const ENTRY_OVERHEAD_BYTES: usize = 64;

/// Requests of one transactional id that wait behind its EndTxn, InitProducerId, begin marker or step. Clients keep 5 in
/// flight on a connection; one beyond is refused as overloaded.
pub const QUEUED_PER_TRANSACTIONAL_ID_MAX: usize = 256;

/// OffsetFetches that wait for an EndTxn or an OffsetCommit; one beyond is refused as overloaded.
pub const WAITING_OFFSET_FETCHES_MAX: usize = if cfg!(test) { 100 } else { 10_000 };

/// Outbox workers that a leader keeps in mind, those included that are not armed. One beyond is served as ordered.
pub const OUTBOX_WORKERS_MAX: usize = if cfg!(test) { 8 } else { 10_000 };

/// Producers of one outbox worker whose newest connection is noted; a worker has one or two, and leaves their ids behind when it
/// restarts. Beyond, the one not heard of for longest is forgotten: its sequences still tell what is late.
pub const OUTBOX_PRODUCERS_PER_WORKER_MAX: usize = if cfg!(test) { 3 } else { 64 };

/// For how long a tainted outbox worker is not forgotten, however long it was idle before: many times what a client repeats a commit
/// for. One that was idle for longer than idle workers are kept may have been acknowledged something just before its leader changed.
pub const OUTBOX_TAINT_KEPT_MS: u64 = 86_400_000;

/// For how long at least what a tainted outbox worker produces is acknowledged and dropped, unless it begins anew: Java's default
/// `delivery.timeout.ms`. A batch that was on its way when the leader changed may come so late, and will be produced again, too.
pub const OUTBOX_DROP_MS: u64 = if cfg!(test) { 10_000 } else { 120_000 };

/// Connections on which one outbox worker was told to begin anew: of one each in work. The oldest is forgotten, and is told again.
pub const OUTBOX_CONNECTIONS_TOLD_MAX: usize = 16;

/// Batches in a row in the middle of which an outbox worker may ask for its offsets and be told to begin anew. One more, and it is taken
/// for a worker that only looks, as for a metric: what is staged is written.
pub const OUTBOX_ASKED_IN_A_ROW_MAX: u32 = 2;

/// Gaps that dropped records left, one for each producer and partition, some hundred bytes each. Beyond, none is noted, and
/// an idempotent producer meets 45 and begins a new epoch.
pub const OUTBOX_GAPS_MAX: usize = if cfg!(test) { 20 } else { 100_000 };

/// Producers without state whose first batch was refused once, some 60 bytes for each partition. Beyond, such a batch is taken
/// at once.
pub const BEGINNINGS_MAX: usize = if cfg!(test) { 5 } else { 100_000 };

/// How often those are forgotten: far longer than a client takes to send a batch again.
pub const BEGINNINGS_MS: u64 = 60_000;

/// Least time that a Produce gets, whatever its timeout says: some clients send 0, which no disk can meet.
pub const PRODUCE_TIMEOUT_MS_MIN: u64 = 1_000;

/// Produce requests that wait for their entries; one beyond is refused as overloaded. Their bytes have bounds of their own (storage.md).
pub const WAITING_PRODUCES_MAX: usize = 65_536;

/// Transactional ids in the replicated state. They expire after 7 days; a new one beyond is refused as overloaded.
pub const TRANSACTIONAL_IDS_MAX: usize = if cfg!(test) { 300 } else { 1_000_000 };

/// Names of all transactional ids together, each of which may have 32 KiB. A new id beyond is refused likewise.
pub const TRANSACTIONAL_ID_BYTES_MAX: usize = if cfg!(test) { 64 << 10 } else { 256 << 20 };

/// Producer ids in the replicated state; beyond, those idle longest leave first (ID04).
pub const PRODUCER_IDS_MAX: usize = if cfg!(test) { 200 } else { 1_000_000 };

/// Partitions that producer ids have written to, over all ids: some 300 bytes each. Beyond, the ids idle longest leave likewise.
pub const PRODUCER_PARTITIONS_MAX: usize = if cfg!(test) { 1_000 } else { 4_000_000 };

/// Unused since group membership is replicated.
#[doc(hidden)]
pub const GROUP_MEMBERS_RETURN_MS: u64 = 45_000;

/// Unused since group membership is replicated.
#[doc(hidden)]
pub const GROUP_MEMBERS_ASKED_MAX: usize = 100_000;

/// Unused since group membership is replicated.
#[doc(hidden)]
pub const GROUP_MEMBERS_HEARD_MS: u64 = 6_000;

/// How far the wall clock may go ahead of the one for timers between two looks, some minutes, and still be believed where data is deleted
/// by it.
pub const CLOCK_LEAP_MS: i64 = 600_000;

/// How long a leap of the wall clock is not believed there: time for somebody to see the warning.
pub const CLOCK_DOUBT_MS: u64 = 3_600_000;

/// How often expiry is looked at: expiry times are hours, a look costs one pass over the ids.
pub const EXPIRY_INTERVAL_MS: u64 = 60_000;

/// Ids removed by one expiry entry. When full, the rest follows as soon as it is applied.
pub const EXPIRED_PER_ENTRY_MAX: usize = if cfg!(test) { 100 } else { 10_000 };

/// Bytes of the names in one expiry entry: ids and groups may be 32 KiB long. When full, the rest follows likewise.
pub const EXPIRED_NAME_BYTES_MAX: usize = ENTRY_METADATA_BYTES_MAX / 2;

/// Groups of one DeleteGroups (the others are refused as overload, and clients ask for them again) and partitions of one
/// OffsetDelete (more is refused, 42): an apply of them takes some milliseconds.
pub const DELETED_PER_ENTRY_MAX: usize = if cfg!(test) { 100 } else { 10_000 };

/// Bytes of the names of the groups that one entry deletes: each may be 32 KiB long. The others are refused likewise.
pub const DELETED_NAME_BYTES_MAX: usize = ENTRY_METADATA_BYTES_MAX / 2;

/// Partitions whose log starts one entry moves: retention's (the rest follows in further entries) and DeleteRecords' (more is
/// refused, 42). An apply of them takes some milliseconds.
pub const TRIMS_PER_ENTRY_MAX: usize = if cfg!(test) { 100 } else { 10_000 };

/// Committed offsets whose retention is looked at together, some 50 bytes each. The rest follows in further looks.
pub const RETENTION_LOOK_OFFSETS_MAX: usize = if cfg!(test) { 3 } else { 100_000 };

/// Rows that one page about retention lists, some 400 bytes each. The most urgent are, and the rest is counted.
pub const RETENTION_WINDOWS_MAX: usize = if cfg!(test) { 3 } else { 10_000 };

/// Free space below which nothing new is admitted, what is in flight and what is not in segments yet taken off: a manifest, indexes, zeros
/// ahead of the log and what takes no records still have to fit.
pub const FREE_BYTES_MIN: u64 = 64 << 20;

/// Fetches times partitions that wait to be woken, over all clients: about 100 bytes each. A fetch beyond it waits out
/// its time without being woken by new data.
pub const FETCH_WAITS_MAX: usize = 1 << 18;

/// Partitions in all fetch sessions together, about 100 bytes each. When full, a client gets no session, or loses it when it adds
/// to it, and names all partitions in each fetch.
pub const FETCH_SESSION_PARTITIONS_MAX: usize = if cfg!(test) { 20 } else { 1 << 19 };

/// How long a fetch session must have been unused, or must have lasted where a larger one wants its place, before it may be
/// evicted (Kafka's `min.incremental.fetch.session.eviction.ms`).
pub const FETCH_SESSION_EVICTION_MS_MIN: u64 = 120_000;

/// Partitions that one request may create (Kafka's controller stops at 10,000 too): an entry must not keep apply busy for long. More is refused (44).
pub const PARTITIONS_PER_REQUEST_MAX: usize = 10_000;

/// Longest name of a topic (Kafka's `Topic.MAX_NAME_LENGTH`): with `-<partition>` it still is a file name.
pub const TOPIC_NAME_BYTES_MAX: usize = 249;

/// Settings given to one topic: Kafka has some forty, and those of Redpanda that mean nothing here are kept too. More is refused (44).
pub const TOPIC_CONFIGS_MAX: usize = 256;

// --- deduplicated topics ------------------------------------------------------------------------------

/// Keys remembered by one partition and by all; when full, the oldest are forgotten before their time. Named in `types`, since
/// they are part of what entries mean.
pub use crate::types::keys::{DEDUPE_KEYS_MAX, DEDUPE_KEYS_PER_PARTITION_MAX};

/// Records of one batch whose keys are looked for: 16 bytes each in the entry, which together must not outgrow
/// [`ENTRY_METADATA_BYTES_MAX`]. A batch beyond is refused (10), and Java's producer splits it.
pub const DEDUPE_RECORDS_MAX: usize = 32_768;

/// Bytes that a batch of a deduplicated topic may unpack to, in memory while it is looked at. A batch beyond is refused (10).
pub const DEDUPE_UNPACKED_BYTES_MAX: usize = if cfg!(test) { 1 << 20 } else { 32 << 20 };

// --- compaction -----------------------------------------------------------------------------------------

/// Keys that one pass of a compaction knows: some 50 MB. With more of them it goes over the log in further passes.
pub const COMPACTION_KEYS_MAX: usize = if cfg!(test) { 40 } else { 1_800_000 };

/// Bytes that a batch may unpack to, in memory, while its keys are looked at. A batch beyond is neither refused without
/// keys nor compacted: it stays as it is.
pub const COMPACTION_UNPACKED_BYTES_MAX: usize = if cfg!(test) { 1 << 20 } else { 32 << 20 };

/// Greatest batch that a segment can hold: one that a client sent, or that compaction packed anew, which may have come out larger. A
/// header that claims more is damage, and nothing is allocated on its word.
pub const STORED_BATCH_BYTES_MAX: u64 = if cfg!(test) { 32 << 20 } else { 64 << 20 };

/// Bytes that compaction reads and writes a second: what clients wait for has the rest of the disk.
pub const COMPACTION_BYTES_PER_SECOND: u64 = if cfg!(test) { 1 << 40 } else { 64 << 20 };

/// Compactions of one partition that a replica may be behind. One more takes the place of the last, which it covers: only
/// tombstones stay for longer.
pub const COMPACTIONS_WAITING_MAX: usize = 100;

/// Bytes that a batch may unpack to, in memory, where its topic asks for another codec. A batch beyond is refused (10).
pub const REPACKED_UNPACKED_BYTES_MAX: usize = if cfg!(test) { 1 << 20 } else { 32 << 20 };

/// Records that one Produce is told one by one as the reason why their batches are refused. Of those beyond, the batch's
/// message tells the number.
pub const RECORD_ERRORS_MAX: usize = 1_000;

// --- net, api ---------------------------------------------------------------------------------------

/// Partitions that one DescribeTopicPartitions answers (Kafka's `max.request.partition.size.limit`); the cursor leads on.
pub const DESCRIBED_PARTITIONS_MAX: usize = if cfg!(test) { 20 } else { 2_000 };

/// Bytes of a compiled pattern of ListTransactions; a larger one is refused as invalid (128).
pub const PATTERN_BYTES_MAX: usize = 1 << 20;

/// Array elements of one request, of all arrays together: Kafka's own advice ends at 200,000 partitions in a cluster, and
/// an element takes up to ten times its bytes once decoded. A request with more is malformed.
pub const REQUEST_ELEMENTS_MAX: usize = 250_000;

/// Tagged fields of one request, of all its structs together. No client sends any that we do not know. A request with more is malformed.
pub const REQUEST_TAGGED_FIELDS_MAX: usize = 10_000;

/// Topics that are counted, those deleted since the last scrape among them: as many as there may be. When full all counts begin anew, as
/// after a restart.
pub const TOPIC_METRICS_MAX: usize = 200_000;

/// Requests passed on to the leader at a time; one more waits.
pub const FORWARDED_REQUESTS_MAX: usize = 64;

/// Bytes of records in one fetch response (Kafka's and Redpanda's `fetch.max.bytes`), whatever the client asks for.
pub const FETCH_BYTES_MAX: usize = 57_671_680;

/// Longest wait of a fetch, whatever the client asks for: a connection is not held longer than it may be idle.
pub const FETCH_WAIT_MS_MAX: i32 = 300_000;

/// Bytes of record batches in answers, over all connections, from before they are read until they are written. A fetch
/// beyond reads less, at least one batch. Four of the largest answers.
pub const ANSWERS_BYTES_MAX: usize = 256 << 20;

/// Connections at a time (each has a task and small buffers). One more is closed as soon as it is accepted.
pub const CONNECTIONS_MAX: usize = 10_000;

/// Least time between two warnings that clients can cause as often as they like; those between are counted.
pub const WARNING_INTERVAL_MS: u64 = 1_000;

/// Bytes of all requests in memory that are not answered, where `queued.max.request.bytes` does not say. When full, frames that began wait, and sockets are not read.
pub const REQUESTS_BYTES_MAX: usize = 256 << 20;

/// How long a frame that began may wait for the byte budget before its connection is closed: what it holds may be what
/// the others wait for.
pub const BUDGET_WAIT_MS_MAX: u64 = 10_000;

/// Requests that were traced and wait to be sent to the collector, some 500 bytes each. One beyond is not sent, and counted.
pub const TRACES_QUEUED_MAX: usize = 4_096;

/// Requests in one message to the collector, of up to seven spans each: some 500 KB, where collectors take 4 MB and more. The rest
/// goes with the next.
pub const TRACES_PER_MESSAGE_MAX: usize = 512;

/// Bytes of a batch once it is unpacked, for the client's span in its first record. In a greater one nobody looks.
pub const TRACED_UNPACKED_BYTES_MAX: usize = 1 << 20;

/// Requests of one connection in work. When full the socket is not read. Clients keep 5 in flight (Java), librdkafka up to 1,000,000 on paper.
pub const PIPELINE_REQUESTS_MAX: usize = 128;

/// Bytes of requests of one connection in work, above which no further one is begun.
pub const PIPELINE_BYTES_MAX: usize = 32 << 20;

/// Bytes of one answer that is passed on from another node: the largest fetch, whose one batch may exceed its limit by an entry.
/// An answer beyond closes the connection.
pub const RELAYED_ANSWER_BYTES_MAX: usize = 96 << 20;

/// Bytes of all answers that are being passed on, until clients have taken them. Where they are used up the next is not read, and
/// TCP pushes back on the node that sends it.
pub const RELAYED_BYTES_MAX: usize = 256 << 20;

/// How long a request that is put to another node may take: small changes of the cluster, and a client asks again.
pub const FORWARD_MS_MAX: u64 = 10_000;

/// How long another node may take to accept a connection.
pub const UPSTREAM_CONNECT_MS_MAX: u64 = 2_000;

/// Bytes of answers that a connection has not taken, and of those that wait behind another one; above it none is added
/// and nothing is read.
pub const OUTBOX_BYTES_MAX: usize = 1 << 20;

/// Bytes in memory of answers that clients have not taken, over all connections. Above it each has one answer at a time, and those who
/// take nothing are closed soon. Half of what fetches may hold, so that who stands still never leaves the others with little.
pub const UNTAKEN_BYTES_MAX: usize = if cfg!(test) { 100 << 20 } else { ANSWERS_BYTES_MAX / 2 };

/// Bytes of a frame that are allocated on its word alone; beyond, the buffer grows with what arrives.
pub const FRAME_EAGER_BYTES: usize = 128 << 10;

/// How many times of what has arrived of a frame is allocated for it. All that is there is copied each time, so with 2 a frame would be
/// copied whole once more.
pub const FRAME_GROWS_BY: usize = 8;

/// Bytes read ahead from a socket: several small requests with one system call. Every connection has such a buffer.
pub const SOCKET_READ_BYTES: usize = 8 << 10;

/// Pause after a failed accept (no descriptors left).
pub const ACCEPT_RETRY_MS: u64 = 100;

/// Bytes that a time query unpacks of one batch: half a second of zstd. A batch beyond answers as a whole, not to the record.
pub const UNPACKED_BYTES_MAX: u64 = if cfg!(test) { 1 << 20 } else { 256 << 20 };

/// Bytes that a time query unpacks in one piece, where the codec (snappy) knows no smaller one. A batch with a larger one
/// answers as a whole.
pub const UNPACKED_BLOCK_BYTES_MAX: usize = if cfg!(test) { 256 << 10 } else { 32 << 20 };

/// Requests whose time queries are worked on at once; one more waits. Each may hold as much as the largest window of zstd,
/// 128 MiB.
pub const TIME_QUERIES_MAX: usize = 8;

/// Files that are worth a thread of their own when a checkpoint syncs them.
pub const SYNCS_PER_THREAD: usize = if cfg!(test) { 2 } else { 64 };

/// Threads that sync the files of a checkpoint. More would wait for the same disk.
pub const SYNC_THREADS_MAX: usize = 16;

/// Bytes of a segment after which the system is told to begin with writing them to the disk. Without that a checkpoint, or a
/// file that was pulled, ends with one sync of hundreds of MiB, and the log's own syncs wait behind it (0.1 s were measured).
pub const WRITE_BACK_BYTES: u64 = if cfg!(test) { 2 << 10 } else { 1 << 20 };

/// Least bytes for one segment that are written past the page cache; at least two blocks. The writer waits for the disk there, which is worth it
/// for large writes only.
pub const UNCACHED_WRITE_BYTES_MIN: u64 = if cfg!(test) { 8 << 10 } else { 256 << 10 };

/// Bytes of a partition that go through the page cache after a consumer has read its files: far more than come between two of its fetches.
pub const CACHED_AFTER_A_READ_BYTES: u64 = if cfg!(test) { 100_000 } else { 1 << 30 };

// --- catch-up ---------------------------------------------------------------------------------------

/// Bytes of a file that a node which catches up asks for at a time. Small, so that the rate limit is smooth and what is lost with a connection is little.
pub const TRANSFER_PIECE_BYTES_MAX: usize = if cfg!(test) { 4 << 10 } else { 1 << 20 };

/// Bytes of a pulled file that are not synced at most: a node that pulls goes no faster than its disk writes.
pub const TRANSFER_UNSYNCED_BYTES_MAX: u64 = if cfg!(test) { 16 << 10 } else { 32 << 20 };

/// Checkpoints that are pulled from this node at a time. A node more gets none until one is done.
pub const TRANSFERS_MAX: usize = 16;

/// How long a checkpoint is held for somebody who asks for nothing: a broken connection is back by then.
pub const TRANSFER_IDLE_MS_MAX: u64 = 30_000;

/// How long a checkpoint is held at most: what was deleted meanwhile takes space. Beyond, the node that pulls goes on with a newer one.
pub const TRANSFER_HOLD_MS_MAX: u64 = 2 * 3_600_000;

/// Greatest manifest that is accepted from another node, since it is read into memory as the state in it will be.
pub const MANIFEST_BYTES_MAX: u64 = 8 << 30;
