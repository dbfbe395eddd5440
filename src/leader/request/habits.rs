//! The table of all rules that depend on a client's software name, client id or transactional id.
//!
//! A row is a [`Habit`]: what some clients do, what the node does about that, and the tests that show it. Code asks
//! [`Caller::has`], and never looks at a name itself. The gate checks both that, and that each named test exists. A row
//! that no test needs is deleted. Prefixes that the operator sets are settings, and not in this table.
//!
//! Applications can rename librdkafka and franz-go. So a workaround that harms no client is also for `Unrecognised`.

use self::Who::{Any, Before, ClientId, ClientIdStarts, ClientIdWith, Id, IdStarts, Since};
use super::Caller;
use super::software::Library::{self, *};
use crate::types::SESSION_CLIENT_ID;

/// How a row recognises a client.
#[derive(Clone, Copy)]
enum Who {
    Any(Library),
    Since(Library, [u32; 3]),
    Before(Library, [u32; 3]),
    ClientId(&'static str),
    ClientIdStarts(&'static str),
    ClientIdWith(&'static str),
    /// By the start of the transactional id.
    IdStarts(&'static str),
    /// By the form of the transactional id.
    Id(fn(&str) -> bool),
}

// Frameworks, by the ids that they have by default.
const STREAMS: Who = ClientIdWith("-StreamThread-");
const CONNECT_TASK: Who = ClientIdStarts("connector-");
const CONNECT_SOURCE_TASK: Who = ClientIdStarts("connector-producer-");
const CONNECT_LEADER: Who = IdStarts("connect-cluster-");
const QUARKUS: Who = ClientIdStarts("kafka-producer-");
const JET: Who = IdStarts("jet.job-");
const CAMEL: Who = Id(is_of_camel);
/// Karafka has the same client id.
const WATERDROP: Who = ClientId("waterdrop");

const LIBRDKAFKA_2: Who = Since(Librdkafka, [2, 0, 0]);

/// A behaviour, and the clients that have it.
#[derive(Clone, Copy)]
pub(crate) struct Habit(&'static [Who]);

// Where a transaction is kept.

/// It reports a lost transaction as an abortable error, so its transactions may be kept in memory.
///
/// Test: `src/leader/scripts/auto/clients_that_cannot_repeat_a_transaction_never_stage_in_memory.txt`
pub(crate) const REPEATS_LOST_TRANSACTIONS: Habit =
    Habit(&[Any(Java), Any(Librdkafka), Any(FranzGo), Any(Sarama), Any(KatomicProducer)]);

/// A framework that cannot repeat a transaction, known by its client id. Quarkus even reports a success after the
/// abort. Its transactions are logged.
///
/// Test: `src/leader/scripts/auto/clients_that_cannot_repeat_a_transaction_never_stage_in_memory.txt`
/// Test: `test_recognised_and_listed_ids_notice_no_crash_of_all_nodes` in `compat-tests/frameworks/test_frameworks.py`
pub(crate) const FRAMEWORK_BY_CLIENT_ID: Habit = Habit(&[STREAMS, CONNECT_TASK, QUARKUS]);

/// Such a framework, known by the transactional id that it generates. Jet also resumes transactions.
///
/// Test: `src/leader/scripts/auto/clients_that_cannot_repeat_a_transaction_never_stage_in_memory.txt`
/// Test: `test_recognised_and_listed_ids_notice_no_crash_of_all_nodes` in `compat-tests/frameworks/test_frameworks.py`
pub(crate) const FRAMEWORK_BY_TRANSACTIONAL_ID: Habit = Habit(&[CONNECT_LEADER, JET, CAMEL]);

/// It adds nothing to a transaction once it has sent the commit. So its Add requests are acknowledged before they are
/// logged, and any later one lifts the fence of a restartable id.
///
/// Test:
/// `src/leader/scripts/restartable/librdkafka_is_fenced_after_a_crash_only_until_it_shows_a_later_transaction.txt`
/// Test: `src/leader/scripts/rounds/a_logged_tv1_transaction_takes_three_replication_rounds.txt`
pub(crate) const ADDS_NOTHING_AFTER_COMMIT: Habit = Habit(&[LIBRDKAFKA_2]);

/// It reports PRODUCER_FENCED as a fatal error, so an id that the operator lists may be restartable.
///
/// Test: `src/leader/scripts/restartable/a_restartable_transaction_commits_in_one_entry.txt`
pub(crate) const REPORTS_FENCING: Habit = Habit(&[Any(Java), Any(Librdkafka)]);

/// Its workers restart from their committed offsets after PRODUCER_FENCED, so their ids are restartable without a
/// list. Java is left out: Spring's listener drops the rest of its poll, and does not seek.
///
/// Test: `test_a_transaction_with_offsets_takes_one_entry` in `compat-tests/entries/test_librdkafka_entries.py`
pub(crate) const RESTARTS_WHEN_FENCED: Habit = Habit(&[LIBRDKAFKA_2]);

/// It never replaces a fenced producer, and so is the exception to [`RESTARTS_WHEN_FENCED`].
///
/// Test: `test_other_transactions_take_two_entries` in `compat-tests/entries/test_librdkafka_entries.py`
pub(crate) const KEEPS_A_FENCED_PRODUCER: Habit = Habit(&[WATERDROP]);

// The responses to a producer.

/// After a leader change, it can send a batch to the new leader before it repeats the one that another node has just
/// refused. OUT_OF_ORDER_SEQUENCE_NUMBER would make it store records twice, so it first gets a retriable error.
///
/// Test: `a_gap_of_librdkafka_is_retriable_at_first` in `compat-tests/rust/wire/producing.rs`
/// Test: `compat-tests/pauses/test_overtaking.py`
pub(crate) const OVERTAKES_ITS_RETRY: Habit = Habit(&[Any(Librdkafka)]);

/// It takes the base offset −1 for "none". Others add each record's index to it, and would report plausible but wrong
/// offsets. They get minus the record count.
///
/// Test: `a_transactional_produce_returns_a_negative_base_offset_before_the_commit` in
/// `compat-tests/rust/wire/transactions.rs`
/// Test: `test_txn_commit` in `compat-tests/python/kafka-python/test_transactions.py`
pub(crate) const TAKES_OFFSET_MINUS_ONE: Habit = Habit(&[Any(Java), Any(FranzGo), Any(KafkaPython)]);

/// It needs offsets, and gets a lower bound. Without them, Streams (`RecordCollectorImpl`) warns about every record and
/// restores its stores from further back, and MirrorMaker 2 (`MirrorSourceTask`) translates no group offsets.
///
/// Test: `streams_and_mirror_maker_get_real_offsets_before_the_commit` in `compat-tests/rust/wire/transactions.rs`
pub(crate) const NEEDS_OFFSETS: Habit = Habit(&[STREAMS, CONNECT_SOURCE_TASK]);

/// It recovers from a lost transaction only if that is reported as PRODUCER_FENCED.
///
/// Test: `a_lost_transaction_gets_the_error_that_its_client_recovers_from` in `src/api/errors.rs`
pub(crate) const RECOVERS_ONLY_FROM_FENCING: Habit = Habit(&[STREAMS]);

/// It aborts after TRANSACTION_ABORTABLE from EndTxn v4 on, and before that after INVALID_PRODUCER_ID_MAPPING. Others
/// get UNKNOWN_PRODUCER_ID until v5.
///
/// Test: `a_lost_transaction_gets_the_error_that_its_client_recovers_from` in `src/api/errors.rs`
pub(crate) const HAS_JAVAS_ABORTABLE_ERRORS: Habit = Habit(&[Any(Java)]);

// Closing a connection.

/// Its producer can wait for a group's coordinator without a timeout, until one of its connections changes its state.
/// A node closes the one of its AddOffsetsToTxn.
///
/// Test: `compat-tests/rust/wire/stuck_offsets.rs`
pub(crate) const HANGS_BEFORE_ITS_OFFSETS: Habit = Habit(&[Any(Librdkafka)]);

/// It drops a broker that Metadata no longer lists, even a coordinator that it waits for. That can begin such a hang
/// on a connection that is gone, so a node of a cluster also watches the connections that it opens again.
///
/// Test: `compat-tests/pauses/test_workers.py`
pub(crate) const DROPS_UNLISTED_BROKERS: Habit = Habit(&[Since(Librdkafka, [2, 10, 0])]);

/// It also drops all brokers when none answers, so a single node watches those connections too.
///
/// Test: `compat-tests/pauses/test_workers.py`
pub(crate) const DROPS_ALL_BROKERS: Habit = Habit(&[Since(Librdkafka, [2, 16, 0])]);

/// After NOT_COORDINATOR or COORDINATOR_NOT_AVAILABLE for an OffsetFetch, its consumer reads no new partition until the
/// next rebalance (`rd_kafka_handle_OffsetFetch`). It asks again after a lost connection, and so gets that instead.
///
/// Test: `test_the_consumer_reads_from_its_committed_offset` in `compat-tests/pauses/test_new_partitions.py`
pub(crate) const GIVES_UP_OFFSET_FETCH: Habit = Habit(&[Any(Librdkafka)]);

/// It asks only nodes that it is connected to, and Java backs off only if ApiVersions fails. So a node without a leader
/// closes its connection at ApiVersions.
///
/// Test: `test_without_a_majority_clients_back_off_and_commands_name_the_cause` in `compat-tests/pauses/test_pauses.py`
pub(crate) const STAYS_WITH_A_CONNECTED_NODE: Habit = Habit(&[Any(Java), Any(Librdkafka)]);

/// It tells its user that the cluster has no leader, if ApiVersions gets LEADER_NOT_AVAILABLE.
///
/// Test: `test_without_a_majority_clients_back_off_and_commands_name_the_cause` in `compat-tests/pauses/test_pauses.py`
pub(crate) const REPORTS_NO_LEADER: Habit = Habit(&[Any(KatomicCommand)]);

/// It keeps its coordinator after a closed connection, but not after a refused ApiVersions. So it gets that from a node
/// without a leader that could not authorize its next request.
///
/// Test: `a_node_that_cannot_authorize_tells_franz_go_at_api_versions` in `compat-tests/rust/wire/closes.rs`
pub(crate) const KEEPS_COORDINATOR_AFTER_A_CLOSE: Habit = Habit(&[Any(FranzGo)]);

/// It gives up if Metadata or FindCoordinator ends in a close: at its start, and KafkaJS's consumer at any time.
/// KafkaJS also keeps asking a node that accepts connections. So it is referred to the other nodes instead, and its
/// login waits for a node that is not current. KafkaJS and aiokafka send no name.
///
/// Test: `a_client_that_would_give_up_after_a_close_is_referred_to_the_other_nodes` in
/// `compat-tests/rust/wire/closes.rs`
/// Test: `compat-tests/closes/test_closes.py`
pub(crate) const GIVES_UP_AFTER_A_CLOSE: Habit = Habit(&[Any(Unnamed), Any(Sarama)]);

// Reads from followers.

/// It returns to the leader by itself when its follower fails, so it may be moved to one without a rack. Earlier
/// versions of Java stay with an offline replica (KAFKA-14379).
///
/// Test: `test_moved_readers_outlive_their_follower_and_old_franz_go_is_never_moved` in
/// `compat-tests/fan-out/test_fan_out.py`
pub(crate) const LEAVES_A_DEAD_FOLLOWER: Habit =
    Habit(&[Since(Java, [3, 4, 0]), Since(FranzGo, [1, 22, 4]), Since(Librdkafka, [2, 6, 1])]);

/// It stays with a dead follower until the leader epoch rises, so the leader raises it.
///
/// Test: `test_rack_readers_leave_a_lost_follower_even_with_old_franz_go` in `compat-tests/fan-out/test_fan_out.py`
/// Test: `test_renamed_franz_go_leaves_a_dead_follower` in `compat-tests/fan-out/test_libraries.py`
pub(crate) const NEEDS_A_NEW_EPOCH: Habit = Habit(&[Before(FranzGo, [1, 22, 4]), Any(Unrecognised)]);

/// It repeats a refused ListOffsets on its follower for five minutes (librdkafka's #4616), so the follower forwards it.
///
/// Test: `test_old_librdkafka_seeks_to_the_end_in_its_rack` in `compat-tests/fan-out/test_libraries.py`
pub(crate) const LISTS_OFFSETS_ON_ITS_FOLLOWER: Habit = Habit(&[Before(Librdkafka, [2, 6, 1]), Any(Unrecognised)]);

/// It stays with a refusing follower for half an hour, so the refusal names the leader as the preferred replica.
///
/// Test: `test_renamed_franz_go_leaves_a_stale_follower` in `compat-tests/fan-out/test_libraries.py`
pub(crate) const STAYS_WITH_A_REFUSING_FOLLOWER: Habit = Habit(&[Any(FranzGo), Any(Unrecognised)]);

/// It can fetch from the leader once more after a redirect. That does not count as a return from the follower.
///
/// Test: `test_librdkafka_under_karafkas_name_keeps_its_follower` in `compat-tests/fan-out/test_libraries.py`
pub(crate) const FETCHES_AFTER_A_REDIRECT: Habit = Habit(&[Any(Librdkafka), Any(Unrecognised)]);

/// Each of its requests may have a relayed connection of its own, whose responses could never grow. So they are not
/// sized by the connection.
///
/// Test: `a_relayed_fetch_of_the_http_proxy_is_not_limited_like_a_first_response` in
/// `compat-tests/rust/wire/fan_out/sizes.rs`
pub(crate) const CONNECTS_FOR_EACH_REQUEST: Habit = Habit(&[ClientId(SESSION_CLIENT_ID)]);

/// Camel joins the endpoint's id, which is `endpoint` and a counter, and the route's, which the user may choose.
fn is_of_camel(id: &str) -> bool {
    let counter = id.strip_prefix("endpoint").and_then(|rest| rest.split_once('-')).map(|(counter, _route)| counter);
    counter.is_some_and(|counter| !counter.is_empty() && counter.bytes().all(|byte| byte.is_ascii_digit()))
}

impl Caller {
    /// Returns whether this client has the habit.
    pub(crate) fn has(&self, habit: Habit) -> bool {
        self.has_as("", habit)
    }

    /// Returns whether this client has the habit, as the producer of a transactional id.
    pub(crate) fn has_as(&self, transactional_id: &str, Habit(clients): Habit) -> bool {
        let (library, version) = self.software.release();
        clients.iter().any(|who| match *who {
            Any(of) => library == of,
            Since(of, first) => library == of && version >= first,
            Before(of, first) => library == of && version < first,
            ClientId(id) => *self.client_id == *id,
            ClientIdStarts(start) => self.client_id.starts_with(start),
            ClientIdWith(part) => self.client_id.contains(part),
            IdStarts(start) => transactional_id.starts_with(start),
            Id(is_such) => is_such(transactional_id),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::super::software::Software;
    use super::*;

    fn caller(name: &str, version: &str) -> Caller {
        Caller { software: Software::new(name, version), ..Caller::this_node() }
    }

    #[test]
    fn only_clients_that_are_known_to_leave_a_dead_follower_are_trusted() {
        let habits = [LEAVES_A_DEAD_FOLLOWER, NEEDS_A_NEW_EPOCH, LISTS_OFFSETS_ON_ITS_FOLLOWER];
        let (leaves, needs_epoch, lists, unknown) =
            ([true, false, false], [false, true, false], [false, false, true], [false; 3]);
        for (name, version, expected) in [
            ("apache-kafka-java", "4.4.0", leaves),
            ("apache-kafka-java", "3.3.1", unknown),
            ("apache-kafka-java", "7.6.1-ccs", leaves),
            ("apache-kafka-java", "6.2.0-ce", unknown),
            ("apache-kafka-java", "unknown", unknown),
            ("librdkafka", "2.6.1", leaves),
            ("librdkafka", "2.6.0", lists),
            ("karafka", "v2.7.0-rdkafka-ruby-v0.17.0-librdkafka-v2.4.0", lists),
            ("shipping", "9.0.0", [false, true, true]),
            ("confluent-kafka-python", "2.16.1-rdkafka-2.16.1", leaves),
            ("confluent-kafka-javascript", "1.2.0-librdkafka-2.8.0", leaves),
            ("karafka", "v2.5.0-rdkafka-ruby-v0.21.0-librdkafka-v2.11.0", leaves),
            ("kgo", "v1.22.4", leaves),
            ("kgo", "1.23.0", leaves),
            ("kgo", "v1.22.3", needs_epoch),
            ("sarama", "v1.61.0", unknown),
        ] {
            assert_eq!(habits.map(|habit| caller(name, version).has(habit)), expected, "{name} {version}");
        }
    }

    #[test]
    fn only_librdkafka_from_version_2_on_adds_nothing_after_its_commit() {
        for (name, version, expected) in [
            ("apache-kafka-java", "2.8.2", false),
            ("librdkafka", "2.12.1", true),
            ("confluent-kafka-python", "2.16.1-rdkafka-2.16.1", true),
            ("confluent-kafka-javascript", "1.2.0-librdkafka-2.8.0", true),
            ("karafka", "v2.5.0-rdkafka-ruby-v0.21.0-librdkafka-v2.11.0", true),
            ("karafka", "v2.0.0-rdkafka-ruby-v0.12.0-librdkafka-v1.9.0", false),
            ("librdkafka", "1.9.2", false),
            ("librdkafka", "unknown", false),
            // A follower of 0.6 passes its clients' requests on.
            ("librdkafka-before-2", "2", false),
            ("karafka-librdkafka", "2", true),
            ("sarama", "2.0.0", false),
        ] {
            assert_eq!(caller(name, version).has(ADDS_NOTHING_AFTER_COMMIT), expected, "{name} {version}");
        }
    }
}
