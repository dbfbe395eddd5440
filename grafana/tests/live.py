"""Asks Prometheus, while it scrapes a cluster under load, what the dashboards and alert rules ask it. See ../test.sh.

live.py PROMETHEUS metrics|panels|rules        prints one line a check, and exits with 1 if one has failed
live.py PROMETHEUS firing ALERT=LABEL:VALUE... waits until all of these fire
live.py PROMETHEUS quiet ALERT...              none of these fires now
"""

import re
import sys
import traceback

from prometheus import Prometheus, dashboards, filled_in

# Panels and rules that rightly show nothing in a healthy cluster: name, and why.
EMPTY = {
    "overview: Unfit nodes, {{instance}} {{cause}}": "all nodes are fit",
    "KatomicRelayStopped": "the relay runs",
    "KatomicLoginsFail": "the cluster has no SASL",
    "KatomicAclDenials": "the cluster has no authorizer",
    "KatomicCertificateExpiresSoon": "the cluster has no TLS",
    "KatomicCertificateExpired": "the cluster has no TLS",
    "KatomicCertificateReloadFailed": "the cluster has no TLS",
}

# What the nodes of a cluster under load have, with the labels of each. Redpanda's names and labels
# are Redpanda's, so that its dashboards and alerts work.
TOPIC = ("redpanda_namespace", "redpanda_topic")
PARTITION = (*TOPIC, "redpanda_partition")
METRICS = {
    "redpanda_application_uptime_seconds_total": (),
    "redpanda_application_build": ("redpanda_version", "redpanda_revision"),
    "redpanda_cluster_brokers": (),
    "redpanda_cluster_topics": (),
    "redpanda_cluster_partitions": (),
    "redpanda_cluster_unavailable_partitions": (),
    "redpanda_kafka_partitions": TOPIC,
    "redpanda_kafka_replicas": TOPIC,
    "redpanda_kafka_max_offset": PARTITION,
    "redpanda_kafka_under_replicated_replicas": PARTITION,
    "redpanda_kafka_request_bytes_total": (*TOPIC, "redpanda_request"),
    "redpanda_kafka_records_produced_total": TOPIC,
    "redpanda_kafka_records_fetched_total": TOPIC,
    "redpanda_kafka_request_latency_seconds_bucket": ("redpanda_request", "le"),
    "redpanda_kafka_handler_latency_seconds_bucket": ("handler", "le"),
    "redpanda_kafka_consumer_group_committed_offset": ("redpanda_group", "redpanda_topic", "redpanda_partition"),
    "redpanda_kafka_consumer_group_consumers": ("redpanda_group",),
    "redpanda_kafka_consumer_group_topics": ("redpanda_group",),
    "redpanda_kafka_consumer_group_lag_sum": ("redpanda_group",),
    "redpanda_kafka_consumer_group_lag_max": ("redpanda_group",),
    "redpanda_rpc_active_connections": ("redpanda_server",),
    "redpanda_rpc_received_bytes": ("redpanda_server",),
    "redpanda_rpc_sent_bytes": ("redpanda_server",),
    "redpanda_rpc_request_errors_total": ("redpanda_server",),
    "redpanda_rpc_request_latency_seconds_bucket": ("redpanda_server", "le"),
    # Its redpanda_topic is empty: the one group is no topic's. Prometheus drops that.
    "redpanda_raft_leadership_changes": ("redpanda_namespace",),
    "redpanda_storage_disk_total_bytes": (),
    "redpanda_storage_disk_free_bytes": (),
    "redpanda_storage_disk_free_space_alert": (),
    "redpanda_memory_allocated_memory": (),
    "redpanda_memory_free_memory": (),
    "redpanda_memory_available_memory": (),
    "redpanda_cpu_busy_seconds_total": ("shard",),
    "katomic_txn_total": ("result",),
    "katomic_txn_commit_latency_seconds_bucket": ("result", "le"),
    "katomic_txn_broker_aborts_total": ("cause",),
    "katomic_txn_protected": (),
    "katomic_txn_standby_ready": (),
    "katomic_txn_standby_bytes": (),
    "katomic_txn_recovered_total": (),
    "katomic_txn_lost_total": (),
    "katomic_txn_open": (),
    "katomic_txn_oldest_open_seconds": (),
    "katomic_txn_buffered_bytes": (),
    "katomic_txn_raft_entries_total": (),
    "katomic_aggregator_batch_requests_bucket": ("le",),
    "katomic_aggregator_queue_depth": (),
    "katomic_aggregator_queue_wait_seconds_bucket": ("le",),
    "katomic_sequencer_lock_held_seconds_total": (),
    "katomic_raft_term": (),
    "katomic_raft_is_leader": (),
    "katomic_raft_commit_index": (),
    "katomic_raft_applied_index": (),
    "katomic_raft_replication_lag_entries": ("peer",),
    "katomic_raft_replication_lag_seconds": ("peer",),
    "katomic_raft_append_latency_seconds_bucket": ("le",),
    "katomic_raft_fsync_latency_seconds_bucket": ("le",),
    "katomic_raft_snapshot_last_success_timestamp_seconds": (),
    "katomic_raft_snapshot_size_bytes": (),
    "katomic_partition_last_stable_offset": ("topic", "partition"),
    "katomic_partition_log_start_offset": ("topic", "partition"),
    "katomic_log_size_bytes": ("topic",),
    "katomic_group_lag_records": ("group", "topic", "partition"),
    "katomic_group_rebalances_total": ("group",),
    "katomic_relay_state": ("relay", "state"),
    "katomic_relay_retained_bytes": ("relay",),
    "katomic_relay_dead_letters_total": ("relay",),
    "katomic_api_errors_total": ("api", "error"),
    "katomic_fetch_holds_total": ("result",),
    "katomic_fetch_sent_bytes_total": (),
    "katomic_fetch_limit_bytes_per_second": (),
    "katomic_network_full": (),
    "katomic_follower_stale": (),
    "katomic_node_unfit": ("cause",),
    "katomic_leader_handovers_total": ("cause",),
    "katomic_cluster_overloaded": (),
    "katomic_reader_moves_total": ("reason",),
    "katomic_fsync_disabled": (),
    "process_cpu_seconds_total": (),
    "process_open_fds": (),
    "process_resident_memory_bytes": (),
}
# The nodes of one cluster, added up as Redpanda's dashboards do.
SUMS = {
    "sum(redpanda_cluster_brokers{job='katomic'})": 3,
    # The load's three topics, and _schemas.
    "sum(redpanda_cluster_topics{job='katomic'})": 4,
    "sum(redpanda_cluster_partitions{job='katomic'})": 6,
    "sum(redpanda_cluster_unavailable_partitions{job='katomic'})": 0,
    "sum(redpanda_kafka_under_replicated_replicas{job='katomic'})": 0,
    "count(redpanda_kafka_consumer_group_lag_sum{job='katomic',redpanda_group='stopped'})": 1,
    "count(katomic_share_lag{job='katomic',group='mailer'})": 1,
}

prometheus, failures = Prometheus(sys.argv[1]), 0


def check(name, problem=None):
    global failures
    print(f"{'FAIL' if problem else 'ok  '} {name}{f': {problem}' if problem else ''}")
    failures += bool(problem)


def found_or_empty(name, found):
    """Nothing is right only where EMPTY says why, and then there must be nothing."""
    if name in EMPTY:
        check(name, "has data, but is listed as empty" if found else None)
    else:
        check(name, None if found else "no data")


def metrics():
    for name, labels in METRICS.items():
        found = prometheus.series(f"{name}{{job='katomic'}}")
        wrong = [one["metric"] for one in found if {*one["metric"]} != {"__name__", "instance", "job", *labels}]
        check(name, f"labels {wrong[0]}" if wrong else None if found else "absent")
    for expression, expected in SUMS.items():
        value = [float(one["value"][1]) for one in prometheus.series(expression)]
        check(expression, None if value == [expected] else f"{value}, not {expected}")


def panels():
    for file, dashboard in dashboards().items():
        for variable in dashboard["templating"]["list"]:
            if variable["type"] == "query":
                selector, label = re.fullmatch(r"label_values\((.*), (\w+)\)", variable["query"]).groups()
                found = prometheus.api(f"label/{label}/values", **{"match[]": filled_in(selector)})
                check(f"{file}: ${variable['name']}", None if found else "no values")
        for panel in dashboard["panels"]:
            for target in panel.get("targets", ()):
                name = f"{file}: {panel['title']}, {target['legendFormat'] or 'the value'}"
                found = prometheus.series(filled_in(target["expr"]), seconds=60 if target["range"] else 0)
                found_or_empty(name, found)
                named = {*re.findall(r"{{(\w+)}}", target["legendFormat"])}
                lacking = [one["metric"] for one in found if not named <= {*one["metric"]}]
                if lacking:
                    check(f"{name}: legend", f"{target['legendFormat']} of {lacking[0]}")


def rules():
    """Without their thresholds, alert rules must find what they look at."""
    for group in prometheus.api("rules")["groups"]:
        for rule in group["rules"]:
            if rule["health"] != "ok":
                check(rule["name"], f"{rule['health']} {rule.get('lastError', '')}")
                continue
            # A comparison with the series' own earlier value is a threshold too.
            thresholds = r" (==|!=|<=|>=|<|>) [\d.e+]+| unless (\w+) == \2 offset \w+"
            found_or_empty(rule["name"], prometheus.series(re.sub(thresholds, "", rule["query"])))


def firing(wanted):
    """Waits for the alerts, each with a label; their texts must be filled in."""
    wanted = [re.fullmatch(r"(\w+)=(\w+):(.*)", one).groups() for one in wanted]
    wrong = prometheus.wait_for_alerts(wanted, 90)
    for one in wanted:
        check(f"{one[0]} {one[2]} fires", wrong.get(one))


def quiet(names):
    fires = {alert["labels"]["alertname"] for alert in prometheus.firing()}
    for name in names:
        check(f"{name} is quiet before its fault", "it fires" if name in fires else None)


what, *rest = sys.argv[2:]
try:
    {"metrics": metrics, "panels": panels, "rules": rules, "firing": firing, "quiet": quiet}[what](*([rest] if rest else []))
except (OSError, ValueError, KeyError, AttributeError, AssertionError) as error:
    traceback.print_exc()
    check(what, repr(error))
sys.exit(failures > 0)
