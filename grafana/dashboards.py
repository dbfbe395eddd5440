#!/usr/bin/env python3
"""Writes the dashboards: this is their source, dashboards/*.json is made from it.

dashboards.py           writes dashboards/*.json
dashboards.py --check   writes nothing; exits with 1 if a file is not what would be written

In queries @ stands for the cluster that is looked at, @node for its nodes that are, @topic and @group for theirs.
Nodes count for themselves what they serve, so rates are summed over them. What all of them know (offsets, sizes of
topics) is taken once, with max.
"""

import json
import pathlib
import sys

FOLDER = pathlib.Path(__file__).parent / "dashboards"
PICKED = {
    "@node": 'job="$job",instance=~"$node"',
    "@topic": 'job="$job",redpanda_topic=~"$topic"',
    "@group": 'job="$job",redpanda_group=~"$group"',
    "@": 'job="$job"',
}
SOURCE = {"type": "prometheus", "uid": "${datasource}"}
COLUMNS = 24


def written_out(expression):
    for short, selector in PICKED.items():
        expression = expression.replace("{" + short, "{" + selector)
    return expression


def quantile(q, metric, by="", where="@"):
    """The q-quantile of a histogram, for each value of the labels in `by`."""
    labels = f"le, {by}" if by else "le"
    return f"histogram_quantile({q}, sum by ({labels}) (rate({metric}_bucket{{{where}}}[$__rate_interval])))"


def quantiles(metric, *qs, where="@"):
    return [(f"p{str(q)[2:].ljust(2, '0')}", quantile(q, metric, where=where)) for q in qs]


def panel(kind, title, unit, description, queries, width, height, custom, options, **defaults):
    targets = [
        {"refId": chr(ord("A") + at), "datasource": SOURCE, "expr": written_out(expression), "legendFormat": legend}
        | ({"instant": True, "range": False} if kind == "stat" else {"instant": False, "range": True})
        for at, (legend, expression) in enumerate(queries)
    ]
    return {
        "type": kind,
        "title": title,
        "description": description,
        "datasource": SOURCE,
        "gridPos": {"w": width, "h": height},
        "targets": targets,
        "fieldConfig": {"defaults": {"unit": unit} | custom | defaults, "overrides": []},
        "options": options,
    }


def graph(title, unit, description, *queries, width=8, height=8, steps=False, **defaults):
    """Lines over time; each query is (legend, expression). Unless it is told otherwise, its axis starts at 0."""
    custom = {"drawStyle": "line", "lineWidth": 1, "fillOpacity": 8, "showPoints": "never"}
    if steps:
        custom["lineInterpolation"] = "stepAfter"
    options = {
        "legend": {"showLegend": True, "displayMode": "table", "placement": "bottom", "calcs": ["lastNotNull", "max"]},
        "tooltip": {"mode": "multi", "sort": "desc"},
    }
    defaults = {"min": 0} | defaults
    return panel("timeseries", title, unit, description, queries, width, height, {"custom": custom}, options, **defaults)


def stat(title, unit, description, *queries, bad=None, worse=None, least=False, names=False, **defaults):
    """The value now, in colours: yellow from `bad` on, red from `worse` on; `least`: the other way, small is bad."""
    steps = [{"color": "green", "value": None}]
    if least:
        steps = [{"color": "red", "value": None}, {"color": "yellow", "value": worse}, {"color": "green", "value": bad}]
    else:
        for color, value in (("yellow", bad), ("red", worse)):
            if value is not None:
                steps.append({"color": color, "value": value})
    options = {
        "reduceOptions": {"calcs": ["lastNotNull"], "fields": "", "values": False},
        "orientation": "auto",
        "colorMode": "value",
        "graphMode": "none",
        "justifyMode": "auto",
        "textMode": "name" if names else "auto",
        "wideLayout": True,
        "showPercentChange": False,
        "percentChangeColorMode": "standard",
    }
    custom = {"thresholds": {"mode": "absolute", "steps": steps}, "color": {"mode": "thresholds"}}
    return panel("stat", title, unit, description, queries, 4, 4, custom, options, **defaults)


def row(title):
    return {"type": "row", "title": title, "collapsed": False, "panels": [], "gridPos": {"w": COLUMNS, "h": 1}}


def chosen(name, label, query, multi=True):
    """A variable whose values Prometheus knows."""
    several = {"multi": True, "includeAll": True, "allValue": ".*", "current": {"text": ["All"], "value": ["$__all"]}}
    return {"type": "query", "name": name, "label": label, "datasource": SOURCE, "query": written_out(query)} | {
        "refresh": 2,
        "sort": 1,
        **(several if multi else {"multi": False, "includeAll": False}),
    }


NODE = chosen("node", "Node", "label_values(katomic_raft_term{@}, instance)")
TOPIC = chosen("topic", "Topic", "label_values(redpanda_kafka_partitions{@}, redpanda_topic)")
GROUP = chosen("group", "Group", "label_values(redpanda_kafka_consumer_group_topics{@}, redpanda_group)")


def dashboard(name, title, description, variables, panels):
    """Panels are set from left to right; a row or a full line begins the next."""
    x = y = tallest = 0
    for number, one in enumerate(panels, 1):
        at = one["gridPos"]
        if x + at["w"] > COLUMNS:
            x, y, tallest = 0, y + tallest, 0
        at |= {"x": x, "y": y}
        one["id"] = number
        x, tallest = x + at["w"], max(tallest, at["h"])
    return {
        "uid": f"katomic-{name}",
        "title": f"Katomic / {title}",
        "description": description,
        "tags": ["katomic"],
        "schemaVersion": 39,
        "editable": True,
        "graphTooltip": 1,
        "refresh": "30s",
        "time": {"from": "now-1h", "to": "now"},
        "timezone": "browser",
        "links": [
            {
                "type": "dashboards",
                "tags": ["katomic"],
                "title": "Katomic",
                "tooltip": "",
                "icon": "external link",
                "asDropdown": False,
                "includeVars": True,
                "keepTime": True,
                "targetBlank": False,
            }
        ],
        "templating": {
            "list": [
                {"type": "datasource", "name": "datasource", "label": "Data source", "query": "prometheus"},
                chosen("job", "Cluster", "label_values(katomic_raft_term, job)", multi=False),
                *variables,
            ]
        },
        "panels": panels,
    }


# ---- panels that more than one dashboard shows ------------------------------------------------------------------------


def transactions_by_result():
    return graph(
        "Transactions by result",
        "ops",
        "Transactions that ended, per second. Aborted: the client gave up. Timed out: the client went away with a "
        "transaction open. Fenced: another producer with the same transactional.id took over; more than a few at a "
        "restart means that two instances share one id.",
        ("{{result}}", "sum by (result) (rate(katomic_txn_total{@}[$__rate_interval]))"),
    )


def commit_latency():
    return graph(
        "Transaction commit latency",
        "s",
        "From EndTxn received to its answer, commits only. It holds one append to the log of a majority, so look at "
        "fsync on the Raft & storage dashboard first if it rises.",
        *quantiles("katomic_txn_commit_latency_seconds", 0.5, 0.95, 0.99, 0.999, where='@,result="committed"'),
    )


def produced_records():
    return graph(
        "Records produced, by topic",
        "cps",
        "Records per second taken from producers; the ten busiest topics. Zero where there should be traffic: look at "
        "errors by API on the Clients & groups dashboard.",
        (
            "{{redpanda_topic}}",
            "topk(10, sum by (redpanda_topic) (rate(redpanda_kafka_records_produced_total{@}[$__rate_interval])))",
        ),
    )


def group_lag():
    return graph(
        "Consumer lag",
        "short",
        "Records between a group's committed offsets and the ends of the partitions, summed; the ten groups furthest "
        "behind. A line that only rises is a consumer that has stopped or cannot keep up.",
        ("{{redpanda_group}}", "topk(10, max by (redpanda_group) (redpanda_kafka_consumer_group_lag_sum{@}))"),
    )


def unfit_nodes() -> dict:
    return graph(
        "Unfit nodes",
        "short",
        "1 while a node judges itself unfit, by cause: its disk is stalled, slow or full, or it gets too little CPU. An "
        "unfit leader hands over if the fit voters are a majority. One more failure may stop the cluster meanwhile.",
        ("{{instance}} {{cause}}", "katomic_node_unfit{@} > 0"),
        steps=True,
        max=1,
        noValue="all are fit",
    )


def handovers() -> dict:
    return graph(
        "Automatic handovers",
        "short",
        "Handovers in the last 5 minutes, by the cause that made the leader unfit, or for the preferred rack.",
        ("{{cause}}", "sum by (cause) (increase(katomic_leader_handovers_total{@}[5m]))"),
    )


def overload() -> dict:
    return graph(
        "Cluster overloaded",
        "short",
        "1 while the leader stays although it is unfit, because the leader before it had the same cause. Give all nodes "
        "more CPU or faster disks, or lower the load.",
        ("overloaded", "max(katomic_cluster_overloaded{@})"),
        steps=True,
        max=1,
    )


def fsync():
    return graph(
        "fsync, p99",
        "s",
        "One fdatasync of the replicated log, by node. Nothing is acknowledged before a majority has done it: above 50 "
        "ms on two nodes everything is slow; on one node alone that node's disk is.",
        ("{{instance}}", quantile(0.99, "katomic_raft_fsync_latency_seconds", "instance")),
    )


# ---- the dashboards ---------------------------------------------------------------------------------------------------


def overview():
    return dashboard(
        "overview",
        "Overview",
        "Is the cluster healthy, and what is it doing?",
        [],
        [
            row("Health"),
            stat(
                "Nodes missing",
                "short",
                "Members of the cluster that are down, still replay their log, or are out of Prometheus' reach. One of three "
                "may be missing; with two gone nothing can be written.",
                ("", "max(redpanda_cluster_brokers{@}) - count(katomic_raft_term{@})"),
                bad=1,
                worse=2,
            ),
            stat(
                "Leader",
                "short",
                "The node through which every write goes. None for more than a second or two: no majority can talk to "
                "each other.",
                ("{{instance}}", "katomic_raft_is_leader{@} == 1"),
                names=True,
                noValue="none",
            ),
            stat(
                "Partitions unavailable",
                "short",
                "Partitions that cannot be written or read now. There is one Raft group, so it is none or all.",
                ("", "min(redpanda_cluster_unavailable_partitions{@})"),
                worse=1,
            ),
            stat(
                "Under-replicated replicas",
                "short",
                "Replicas that lack acknowledged records, on nodes that are down or catch up. Another failure may stop "
                "the cluster until it is 0 again.",
                ("", "sum(redpanda_kafka_under_replicated_replicas{@})"),
                bad=1,
            ),
            stat(
                "Least free disk",
                "bytes",
                "On the node that has least. Under 5 GiB it is time to act: a full disk takes no more writes.",
                ("", "min(redpanda_storage_disk_free_bytes{@})"),
                bad=5 << 30,
                worse=1 << 30,
                least=True,
            ),
            stat(
                "Alerts firing",
                "short",
                "Of the rules in grafana/alerts, for this cluster. Prometheus' page of alerts tells which, and what to "
                "do.",
                ("", 'count(ALERTS{@,alertstate="firing"}) or vector(0)'),
                bad=1,
            ),
            unfit_nodes(),
            handovers(),
            overload(),
            row("Work"),
            produced_records(),
            graph(
                "Bytes produced and fetched",
                "Bps",
                "Record bytes per second. Fetched is a multiple of produced, by the number of groups that read; less "
                "means that consumers fall behind.",
                (
                    "{{redpanda_request}}",
                    "sum by (redpanda_request) (rate(redpanda_kafka_request_bytes_total{@}[$__rate_interval]))",
                ),
            ),
            transactions_by_result(),
            graph(
                "Produce latency",
                "s",
                "From a Produce request received to its answer: a majority has the records on disk. p95 above 100 ms "
                "for minutes is felt by producers.",
                *quantiles(
                    "redpanda_kafka_request_latency_seconds", 0.5, 0.95, 0.99, where='@,redpanda_request="produce"'
                ),
            ),
            graph(
                "Fetch latency",
                "s",
                "Time spent on a Fetch, without its wait for new records. High values mean reads from a slow disk: "
                "consumers far behind, whose records are no longer in memory.",
                *quantiles("redpanda_kafka_request_latency_seconds", 0.5, 0.99, where='@,redpanda_request="consume"'),
            ),
            commit_latency(),
            group_lag(),
            graph(
                "CPU",
                "percentunit",
                "Share of one core, by node. The leader works most. Near the number of cores, latency rises.",
                ("{{instance}}", "rate(process_cpu_seconds_total{@}[$__rate_interval])"),
            ),
            graph(
                "Uptime",
                "s",
                "Since each node's process started. A line that falls to 0 is a restart: find out why, if nobody asked "
                "for it.",
                ("{{instance}} {{redpanda_version}}", UPTIME_AND_VERSION),
            ),
        ],
    )


UPTIME_AND_VERSION = (
    "redpanda_application_uptime_seconds_total{@} * on (instance) group_left (redpanda_version) redpanda_application_build{@}"
)


def transactions():
    return dashboard(
        "transactions",
        "Transactions & outbox",
        "Do transactions commit quickly, does one hang, and do outbox workers get the single entry that they are promised?",
        [],
        [
            row("Transactions"),
            transactions_by_result(),
            commit_latency(),
            graph(
                "Log entries per transaction",
                "none",
                "Raft entries written for transactions, per committed one: 1 is a transaction that is one entry. 2: clients "
                "of the older protocol, as librdkafka, which write one more at the beginning. More: logged transactions, "
                "which are slow, rare or large ones, those of frameworks, and all while there is no standby; or many "
                "that abort.",
                (
                    "entries per commit",
                    "sum(rate(katomic_txn_raft_entries_total{@}[$__rate_interval]))"
                    ' / (sum(rate(katomic_txn_total{@,result="committed"}[$__rate_interval])) > 0)',
                ),
            ),
            graph(
                "Transactions aborted by the broker",
                "ops",
                "Per second, by cause. The leader's log names the transactional id and the remedy.",
                ("{{cause}}", "sum by (cause) (rate(katomic_txn_broker_aborts_total{@}[$__rate_interval]))"),
            ),
            graph(
                "Open transactions",
                "short",
                "Open now. A number that only grows is a client that begins transactions and does not end them.",
                ("open", "sum(katomic_txn_open{@})"),
            ),
            graph(
                "Oldest open transaction",
                "s",
                "Its age. Readers do not wait for it, but it holds memory on the leader, and its client is most likely "
                "gone. It ends at its own timeout; `kafka-transactions.sh list` and `describe` tell whose it is.",
                ("age", "max(katomic_txn_oldest_open_seconds{@})"),
            ),
            graph(
                "Uncommitted record bytes",
                "bytes",
                "Records of open transactions that wait for their commit, in the leader's memory or logged.",
                ("staged", "sum(katomic_txn_buffered_bytes{@})"),
            ),
            graph(
                "Records that read_committed does not see yet",
                "short",
                "High watermark minus last stable offset, all partitions. In a send-order topic an open transaction "
                "holds back every record behind it. In commit order this is always 0.",
                (
                    "records",
                    "sum(max by (redpanda_topic, redpanda_partition) (redpanda_kafka_max_offset{@}))"
                    " - sum(max by (topic, partition) (katomic_partition_last_stable_offset{@}))",
                ),
            ),
            graph(
                "Errors of transactional requests",
                "ops",
                "Errors answered per second, by API and Kafka error. ProducerFenced and InvalidProducerEpoch: two "
                "instances share a transactional.id. NotCoordinator and CoordinatorLoadInProgress pass by themselves "
                "after a change of leader.",
                (
                    "{{api}} {{error}}",
                    "sum by (api, error) (rate(katomic_api_errors_total{@,"
                    'api=~"InitProducerId|AddPartitionsToTxn|AddOffsetsToTxn|TxnOffsetCommit|EndTxn"}[$__rate_interval]))',
                ),
            ),
            row("Standby: what a crash of the leader would abort"),
            graph(
                "Protection of transactions",
                "none",
                "Protected is 1 while a crash of the leader would abort no transaction. If the standby is 0 meanwhile, "
                "every transaction is logged and takes more entries. The leader's status page says why.",
                ("protected", "max(katomic_txn_protected{@})"),
                ("by the standby", "max(katomic_txn_standby_ready{@})"),
                steps=True,
            ),
            graph(
                "Transactions recovered and lost",
                "short",
                "Open transactions that new leaders took over in the last hour, and producers that lost one because "
                "several nodes failed at once. A loss without a standby shows only as an abort by the broker.",
                ("recovered", "sum(increase(katomic_txn_recovered_total{@}[1h]))"),
                ("lost", "sum(increase(katomic_txn_lost_total{@}[1h]))"),
                steps=True,
            ),
            graph(
                "Size of the standby",
                "bytes",
                "Each voter's copy of the transactions in the leader's memory. At 32 MiB, further ones are logged.",
                ("{{instance}}", "katomic_txn_standby_bytes{@}"),
            ),
            row("Outbox workers: records and source offsets in one entry"),
            graph(
                "Commits in one entry",
                "ops",
                "Entries per second with a worker's records and the offsets that they came from, and those that had to "
                "be written without the offsets, as the commit did not come in time: a crash right then gives "
                "duplicates. That line should stay near 0.",
                ("with their offsets", "sum(rate(katomic_outbox_fused_commits_total{@}[$__rate_interval]))"),
                ("without", "sum(rate(katomic_outbox_flushes_total{@}[$__rate_interval]))"),
            ),
            graph(
                "Served like any other client",
                "ops",
                "Produce requests of workers that did not get the single entry, by reason. docs/reference/fused.md "
                "tells what a worker must do to get it.",
                ("{{reason}}", "sum by (reason) (rate(katomic_outbox_fallbacks_total{@}[$__rate_interval]))"),
            ),
            graph(
                "Workers that begin anew",
                "ops",
                "Commits refused because what the worker had produced may be lost, and batches that it was told to "
                "produce again. One for each worker at a change of leader is normal; otherwise workers lose their "
                "session: they are too slow, or they die.",
                ("commits refused", "sum(rate(katomic_outbox_evictions_total{@}[$__rate_interval]))"),
                ("batches to produce again", "sum(rate(katomic_outbox_dropped_batches_total{@}[$__rate_interval]))"),
            ),
            graph(
                "Workers",
                "short",
                "Workers that get the single entry now. Fewer than run: the others are served like any other client. "
                "None unless outbox.fused.enabled is set.",
                ("workers", "sum(katomic_outbox_armed_workers{@})"),
            ),
            graph(
                "Records that wait for their offsets",
                "bytes",
                "On the leader. It grows if workers produce and do not commit.",
                ("staged", "sum(katomic_outbox_staged_bytes{@})"),
            ),
            graph(
                "Duplicates dropped",
                "cps",
                "Records of deduplicated topics that were there already, per second, and keys that were forgotten "
                "before their window had passed, as there were too many: duplicates of those get through.",
                ("duplicates", "sum(rate(katomic_dedupe_duplicates_total{@}[$__rate_interval]))"),
                ("keys forgotten early", "max(rate(katomic_dedupe_forgotten_early_total{@}[$__rate_interval]))"),
            ),
            row("Relays: from a database's commit to its topics"),
            graph(
                "Delay of each relay",
                "s",
                "The age of the last relayed transaction. An idle table shows up to 5 s and one scrape interval. If it "
                "keeps growing, `katomic relay status NAME` gives the cause. Empty without a relay.",
                (
                    "{{redpanda_group}}",
                    "time() - max by (redpanda_group) "
                    '(redpanda_kafka_consumer_group_committed_offset{@,redpanda_topic="katomic-relay"})',
                ),
                width=24,
            ),
        ],
    )


def raft():
    return dashboard(
        "raft",
        "Raft & storage",
        "Which node, disk or connection makes the cluster slow, and how long does the disk last?",
        [NODE],
        [
            row("Raft"),
            graph(
                "Who leads",
                "short",
                "1 where a node leads. Gaps are times in which nothing could be written; a leader that changes every "
                "few minutes points at a node that is paused, overloaded or badly connected.",
                ("{{instance}}", "katomic_raft_is_leader{@node}"),
                steps=True,
                max=1,
            ),
            graph(
                "Leader changes",
                "short",
                "New terms in the last 5 minutes. One at a restart or a failure; more than that, see who leads.",
                ("changes", "max(increase(redpanda_raft_leadership_changes{@}[5m]))"),
            ),
            graph(
                "Entries behind the leader",
                "short",
                "Log entries that each follower lacks. Hundreds come and go under load; a line that stays up is a node "
                "that is down or too slow.",
                ("node {{peer}}", "max by (peer) (katomic_raft_replication_lag_entries{@})"),
            ),
            graph(
                "Time behind the leader",
                "s",
                "The age of the oldest committed entry that each follower lacks. From 2 s on it is out of sync: stop no "
                "other node until it is back.",
                ("node {{peer}}", "max by (peer) (katomic_raft_replication_lag_seconds{@})"),
            ),
            graph(
                "Committed but not applied",
                "short",
                "Entries that a node knows to be committed and has not applied yet. Thousands for longer than a "
                "moment: its CPU or its disk cannot keep up, and on the leader every answer waits.",
                ("{{instance}}", "clamp_min(katomic_raft_commit_index{@node} - katomic_raft_applied_index{@node}, 0)"),
            ),
            fsync(),
            graph(
                "Append latency, p99",
                "s",
                "From queueing entries to their being durable, by node. Far above fsync: entries queue up in front of "
                "the disk.",
                ("{{instance}}", quantile(0.99, "katomic_raft_append_latency_seconds", "instance", "@node")),
            ),
            graph(
                "Proposals in flight",
                "short",
                "Writes that the leader has proposed and that are not applied yet. A number that grows without more "
                "load: see fsync.",
                ("{{instance}}", "katomic_aggregator_queue_depth{@node}"),
            ),
            graph(
                "Sequencer's lock held",
                "percentunit",
                "The share of time in which the leader orders writes. At 100 % it takes no more requests a second.",
                ("{{instance}}", "rate(katomic_sequencer_lock_held_seconds_total{@node}[$__rate_interval])"),
            ),
            graph(
                "Wait for the log, p99",
                "s",
                "From proposing a write to appending it. Above a few milliseconds the leader is the bottleneck.",
                ("{{instance}}", quantile(0.99, "katomic_aggregator_queue_wait_seconds", "instance", "@node")),
            ),
            graph(
                "Entries per append",
                "none",
                "Requests that share one fsync, on average. It rises with the load, and that is good.",
                (
                    "{{instance}}",
                    "sum by (instance) (rate(katomic_aggregator_batch_requests_sum{@node}[$__rate_interval]))"
                    " / (sum by (instance) (rate(katomic_aggregator_batch_requests_count{@node}[$__rate_interval])) > 0)",
                ),
            ),
            row("Disk"),
            graph(
                "Free disk, and in four hours",
                "bytes",
                "Free now, and what the last hour predicts for four hours from now. 0 ahead: lower retention of the "
                "largest topics, or give the nodes more room, before then.",
                ("{{instance}}", "redpanda_storage_disk_free_bytes{@node}"),
                (
                    "{{instance}} in 4 h",
                    "clamp_min(predict_linear(redpanda_storage_disk_free_bytes{@node}[1h], 4 * 3600), 0)",
                ),
            ),
            graph(
                "Size of topics",
                "bytes",
                "Bytes of each topic's segments; the ten largest. Every node holds all of them, unless a topic is tiered.",
                ("{{topic}}", "topk(10, max by (topic) (katomic_log_size_bytes{@}))"),
            ),
            graph(
                "Replicated log",
                "bytes",
                "Files of the Raft log. It is kept behind the last checkpoint for nodes that are behind, 4 GiB unless "
                "set otherwise; growth beyond that means that checkpoints fail.",
                ("{{instance}}", "katomic_raft_log_size_bytes{@node}"),
            ),
            graph(
                "Age of the last checkpoint",
                "s",
                "One is taken every minute in which something was written. Old while there are writes: the node's log "
                "says why it fails, and a restart has that much to replay.",
                ("{{instance}}", "time() - katomic_raft_snapshot_last_success_timestamp_seconds{@node}"),
            ),
            graph(
                "Bytes to catch up",
                "bytes",
                "What a node that was away still has to pull from a peer. Flat above 0: it cannot reach the others.",
                (
                    "{{instance}}",
                    "katomic_raft_catch_up_wanted_bytes{@node} - katomic_raft_catch_up_done_bytes{@node}",
                ),
            ),
            graph(
                "Compactions waiting",
                "short",
                "Partitions of compacted topics whose turn has not come. It should return to 0; if not, compaction is "
                "slower than what is written.",
                ("{{instance}}", "katomic_compactions_waiting{@node}"),
            ),
            row("Backup and tiered storage"),
            graph(
                "Backup age",
                "s",
                "What a restore would lose now: the age of the oldest write that the store lacks. About a second is "
                "normal. Rising: the leader cannot upload, or has no base yet. This row is empty without a store.",
                ("age", "max(katomic_backup_age_seconds{@})"),
            ),
            graph(
                "Archive lag",
                "s",
                "How long the oldest sealed segment has waited for its upload. While it rises, segments cannot leave "
                "the disks.",
                ("lag", "max(katomic_archive_lag_seconds{@})"),
            ),
            graph(
                "Archived and waiting bytes",
                "bytes",
                "Segments in the store, and sealed ones that are not uploaded yet. If the waiting bytes only grow, "
                "uploads are blocked or slower than the producers.",
                ("archived", "max(katomic_archive_bytes{@})"),
                ("waiting", "max(katomic_archive_pending_bytes{@})"),
            ),
            graph(
                "Store requests",
                "ops",
                "Per second, by operation and result. If errors go on, the node's log has the store's answer.",
                (
                    "{{operation}} {{result}}",
                    "sum by (operation, result) (rate(katomic_store_requests_total{@node}[$__rate_interval]))",
                ),
            ),
            graph(
                "Store traffic",
                "Bps",
                "Uploads (put) share the leader's network with replication. Downloads (get) well above what consumers "
                "fetch mean that the cache is too small for them.",
                ("{{operation}}", "sum by (operation) (rate(katomic_store_bytes_total{@node}[$__rate_interval]))"),
            ),
            graph(
                "Store cache",
                "bytes",
                "Downloaded blocks on each node's disk. It stays at katomic.store.cache.bytes once it is full.",
                ("{{instance}}", "katomic_store_cache_bytes{@node}"),
            ),
            row("Process"),
            graph(
                "CPU",
                "percentunit",
                "Share of one core. Near the number of cores, latency rises.",
                ("{{instance}}", "rate(process_cpu_seconds_total{@node}[$__rate_interval])"),
            ),
            graph(
                "Memory",
                "bytes",
                "Resident. It levels off under steady load; if it grows for days, report it.",
                ("{{instance}}", "process_resident_memory_bytes{@node}"),
            ),
            graph(
                "File descriptors",
                "percentunit",
                "Share of the limit in use: connections and segment files. At 1 no client can connect; raise "
                "LimitNOFILE.",
                ("{{instance}}", "process_open_fds{@node} / process_max_fds{@node}"),
                max=1,
            ),
        ],
    )


# Behind the last record that the group has committed lie that many records; so long did it take to write as many.
SECONDS_BEHIND = (
    "topk(10, max by (group) (katomic_group_lag_records{@} / on (job, topic, partition) group_left ()"
    " (max by (job, topic, partition) (rate(katomic_partition_last_stable_offset{@}[10m])) > 0)))"
)


def clients():
    return dashboard(
        "clients",
        "Clients & groups",
        "Who produces and consumes how much, which requests fail or are slow, and which group falls behind?",
        [TOPIC, GROUP],
        [
            row("Requests"),
            graph(
                "Connections",
                "short",
                "Open connections of clients, by node. A sawtooth is a client that connects for every request.",
                ("{{instance}}", 'redpanda_rpc_active_connections{@,redpanda_server="kafka"}'),
            ),
            graph(
                "Requests by API",
                "reqps",
                "Answered per second; the ten busiest APIs. Many Metadata or InitProducerId requests: clients that "
                "start anew all the time.",
                (
                    "{{handler}}",
                    "topk(10, sum by (handler) (rate(redpanda_kafka_handler_latency_seconds_count{@}[$__rate_interval])))",
                ),
            ),
            graph(
                "Errors by API",
                "ops",
                "Errors answered per second, with Kafka's name. MemberIdRequired, RebalanceInProgress and, at a change "
                "of leader, NotLeaderOrFollower and NotCoordinator are part of the protocol; the others tell what a "
                "client does wrong.",
                (
                    "{{api}} {{error}}",
                    "topk(10, sum by (api, error) (rate(katomic_api_errors_total{@}[$__rate_interval])))",
                ),
            ),
            graph(
                "Latency by API, p99",
                "s",
                "Time in the handler; the ten slowest. JoinGroup and SyncGroup wait for the group's other members, "
                "Fetch is without its wait for records.",
                ("{{handler}}", f"topk(10, {quantile(0.99, 'redpanda_kafka_handler_latency_seconds', 'handler')})"),
            ),
            graph(
                "Network",
                "Bps",
                "Bytes per second from and to clients, all nodes. Near the leader's line rate it is the limit of the "
                "cluster.",
                ("received", 'sum(rate(redpanda_rpc_received_bytes{@,redpanda_server="kafka"}[$__rate_interval]))'),
                ("sent", 'sum(rate(redpanda_rpc_sent_bytes{@,redpanda_server="kafka"}[$__rate_interval]))'),
            ),
            graph(
                "Fetch sessions",
                "short",
                "Sessions in which consumers fetch without naming every partition again, by node. At "
                "max.incremental.fetch.session.cache.slots (1,000) new consumers get none, and their fetches are "
                "larger.",
                ("{{instance}}", "katomic_fetch_sessions{@}"),
            ),
            graph(
                "Fetches held for a commit",
                "cps",
                "A worker that reads no answer before its commit returns gets its next records with that commit. "
                "timed_out: the commit did not come within twice its usual time. If that is most of them, try "
                "katomic.fetch.lockstep=false.",
                ("{{result}}", "sum by (result) (rate(katomic_fetch_holds_total{@}[$__rate_interval]))"),
            ),
            row("Topics"),
            graph(
                "Records produced",
                "cps",
                "Per second, by topic.",
                (
                    "{{redpanda_topic}}",
                    "sum by (redpanda_topic) (rate(redpanda_kafka_records_produced_total{@topic}[$__rate_interval]))",
                ),
            ),
            graph(
                "Bytes produced",
                "Bps",
                "Record bytes per second as the producers sent them (compressed, if they compress), by topic.",
                (
                    "{{redpanda_topic}}",
                    "sum by (redpanda_topic) "
                    '(rate(redpanda_kafka_request_bytes_total{@topic,redpanda_request="produce"}[$__rate_interval]))',
                ),
            ),
            graph(
                "Bytes fetched",
                "Bps",
                "Record bytes per second sent to consumers, by topic. Zero with a group on the topic: nobody reads it.",
                (
                    "{{redpanda_topic}}",
                    "sum by (redpanda_topic) "
                    '(rate(redpanda_kafka_request_bytes_total{@topic,redpanda_request="consume"}[$__rate_interval]))',
                ),
            ),
            row("Consumer groups"),
            graph(
                "Lag in records",
                "short",
                "Between a group's committed offsets and the ends of the partitions, summed. A line that only rises is "
                "a consumer that has stopped or cannot keep up.",
                ("{{redpanda_group}}", "max by (redpanda_group) (redpanda_kafka_consumer_group_lag_sum{@group})"),
            ),
            graph(
                "Lag in seconds",
                "s",
                "How long it took to write what the group has not committed, at the rate of the last ten minutes, on "
                "its worst partition; the ten groups furthest behind. An estimate; empty where nothing was written "
                "lately.",
                ("{{group}}", SECONDS_BEHIND),
            ),
            graph(
                "Records committed",
                "cps",
                "Per second: how fast a group's committed offsets move on. Zero while there is lag: its consumers are "
                "stuck or do not commit.",
                (
                    "{{redpanda_group}}",
                    "sum by (redpanda_group) (max by (redpanda_group, redpanda_topic, redpanda_partition) "
                    "(rate(redpanda_kafka_consumer_group_committed_offset{@group}[$__rate_interval])))",
                ),
            ),
            graph(
                "Members",
                "short",
                "Consumers in each group. Fewer than you run: some cannot connect, or are thrown out because they poll "
                "too seldom.",
                ("{{redpanda_group}}", "max by (redpanda_group) (redpanda_kafka_consumer_group_consumers{@group})"),
                steps=True,
            ),
            graph(
                "Rebalances",
                "short",
                "Completed in the last 5 minutes, the ten groups with most. A few at a deployment; if they go on, a member's "
                "poll takes longer than max.poll.interval.ms.",
                ("{{group}}", "topk(10, sum by (group) (increase(katomic_group_rebalances_total{@}[5m])))"),
            ),
            graph(
                "Retention left",
                "percentunit",
                "Part of retention.ms or retention.bytes that is left until records which the group has not committed "
                "are deleted; the ten groups with least. At 0 they are lost: raise the topic's retention before.",
                ("{{group}}", "bottomk(10, min by (group) (katomic_group_retention_min_ratio{@}) <= 1)"),
                max=1,
            ),
            *read_panels(),
            *queue_panels(),
            *http_panels(),
            *link_panels(),
        ],
    )


def read_panels() -> list[dict]:
    def moves(reasons: str) -> str:
        return f"sum by (reason) (increase(katomic_reader_moves_total{{@,reason{reasons}}}[$__rate_interval]))"

    of_leader = '"network_full|rack"'
    return [
        row("Reads on every node"),
        graph(
            "Bytes served, by node",
            "Bps",
            "Fetch responses per second. The leader serves all consumers without a rack until its network is full.",
            ("{{instance}}", "rate(katomic_fetch_sent_bytes_total{@}[$__rate_interval])"),
        ),
        graph(
            "Network full",
            "percentunit",
            "Share of the time in which a node's consumers wanted more than it could send. If all nodes stay full, "
            "add nodes or bandwidth.",
            ("{{instance}}", "avg_over_time(katomic_network_full{@}[$__rate_interval])"),
            max=1,
        ),
        graph(
            "Pace of large responses",
            "Bps",
            "The rate to which a node holds large responses, so that commits do not wait behind them. It follows "
            "katomic.network.out.bytes.per.second, or a queue in the network. 0 means no limit.",
            ("{{instance}}", "katomic_fetch_limit_bytes_per_second{@}"),
        ),
        graph(
            "Connections sent to followers",
            "short",
            "network_full: the leader's network was full. rack: a follower is in the client's rack.",
            ("{{reason}}", moves(f"=~{of_leader}")),
        ),
        graph(
            "Connections back at the leader",
            "short",
            "no_progress: the client got no record, and may be unable to reach the follower. stale: the follower was "
            "behind. light: little was read for a minute. stopping: a planned stop or maintenance. past_end: the "
            "follower did not have the offset yet. not_allowed: a setting or a quota keeps the client on the leader.",
            ("{{reason}}", moves(f"!~{of_leader}")),
        ),
        graph(
            "Stale followers",
            "short",
            "1 while a follower lacks what was committed 2 s ago, and so serves no consumer. If that lasts, check its "
            "network, disk and CPU.",
            ("{{instance}}", "max_over_time(katomic_follower_stale{@}[$__rate_interval])"),
            steps=True,
            max=1,
        ),
    ]


def http_panels() -> list[dict]:
    rate = "sum by (%s) (rate(katomic_http_requests_total{@%s}[$__rate_interval]))"
    return [
        row("Schema registry and HTTP proxy"),
        graph(
            "HTTP requests, by route",
            "reqps",
            "The routes of the schema registry begin with registry_. Serializers cache their schemas: as many "
            "requests as records means that an application creates a client for each.",
            ("{{route}}", rate % ("route", "")),
        ),
        graph(
            "HTTP errors, by status",
            "reqps",
            "404 is normal while serializers start. 409 is an incompatible schema or a failed condition, 422 an "
            "invalid schema or record, and 503 means no leader or no room.",
            ("{{status}}", rate % ("status", ',status=~"[45].."')),
        ),
        graph(
            "HTTP latency, p99",
            "s",
            "From the headers of a request to its response. The proxy's fetch and poll are left out, because they "
            "wait for records.",
            ("{{route}}", quantile(0.99, "katomic_http_request_latency_seconds", "route", '@,route!~"fetch|poll"')),
        ),
        graph(
            "Schemas",
            "short",
            "With the soft-deleted ones. The registry holds 100,000 versions. Skipped records and id conflicts come "
            "from another writer of the topic _schemas; the node's log has their offsets.",
            ("subjects", "max(katomic_registry_subjects{@})"),
            ("versions", "max(katomic_registry_versions{@})"),
            ("skipped records", "max(katomic_registry_skipped_records_total{@})"),
            ("id conflicts", "max(katomic_registry_id_conflicts_total{@})"),
            steps=True,
        ),
        graph(
            "Records through the proxy",
            "cps",
            "Records per second that the HTTP proxy has produced and fetched.",
            ("{{direction}}", "sum by (direction) (rate(katomic_http_proxy_records_total{@}[$__rate_interval]))"),
        ),
        graph(
            "HTTP connections and consumers",
            "short",
            "On the node that has most. The proxy and the registry take up to 1,024 connections each, and a node 1,000 "
            "consumer instances. Instances that "
            "only rise are not deleted by their clients.",
            ("connections", "max(katomic_http_connections{@})"),
            ("consumer instances", "max(katomic_http_proxy_consumers{@})"),
            steps=True,
        ),
    ]


def queue_panels() -> list[dict]:
    def largest(metric: str) -> str:
        return f"topk(10, max by (group) (katomic_share_{metric}{{@}}))"

    def fastest(metric: str, by: str = "group") -> str:
        return f"topk(10, max by ({by}) (rate(katomic_share_{metric}_total{{@}}[$__rate_interval])))"

    return [
        row("Share groups"),
        graph(
            "Open records",
            "short",
            "Records that a share group has not settled. A line that only rises needs more workers. Each query of "
            "this row shows its ten highest lines, whichever group is chosen above.",
            ("{{group}}", largest("lag")),
        ),
        graph(
            "Records settled",
            "cps",
            "Per second, by cause. Exhausted records have failed their last attempt. Skipped offsets have no record "
            "to deliver.",
            ("{{group}} {{cause}}", fastest("settled", "group, cause")),
        ),
        graph(
            "Workers and locks",
            "short",
            "A queue hands out nothing more while its locked, backing-off and owed records reach "
            "share.partition.max.record.locks.",
            ("{{group}} members", largest("members")),
            ("{{group}} locked", largest("locked_records")),
            ("{{group}} backing off", largest("backoff_records")),
        ),
        graph(
            "Retries, dead letters and losses",
            "cps",
            "Per second. Retries without errors in the workers mean that jobs outlast share.record.lock.duration.ms. "
            "Lost records were deleted while they were open.",
            ("{{group}} retries", fastest("failures")),
            ("{{group}} letters", fastest("letters")),
            ("{{group}} lost", fastest("lost_records")),
            ("{{group}} dropped", fastest("dropped_records")),
        ),
        graph(
            "Owed letters",
            "short",
            "Dead letters that are not written yet. If they stay, katomic group describe says why.",
            ("{{group}}", largest("owed_letters")),
        ),
        graph(
            "Memory of share groups",
            "bytes",
            "Estimates of the replicated state, and of the leader's members and locks. Each is limited to 256 MiB.",
            ("{{part}}", "max by (part) (katomic_share_memory_bytes{@})"),
        ),
    ]


def link_panels() -> list[dict]:
    return [
        row("Link to another cluster"),
        graph(
            "Link lag",
            "short",
            "Offsets that the source has beyond the mirrors. All of this row is 0 without a link, and after its "
            "promotion. katomic link status has the rate and the time left.",
            ("records", "max(katomic_link_lag_records{@})"),
        ),
        graph(
            "Age of the copied offsets",
            "s",
            "Consumers repeat this much after a forced promotion. It rises during the first copy, and while the source "
            "has an open transaction or a partition is stopped.",
            ("age", "max(katomic_link_round_age_seconds{@})"),
        ),
        graph(
            "Link problems",
            "short",
            "katomic link status says why a partition is stopped. Missed records were deleted on the source before "
            "they were copied.",
            ("stopped partitions", "max(katomic_link_stopped_partitions{@})"),
            ("missed records", "max(katomic_link_missed_records_total{@})"),
            steps=True,
        ),
    ]


def main():
    stale = []
    for one in (overview(), transactions(), raft(), clients()):
        path = FOLDER / f"{one['uid'].removeprefix('katomic-')}.json"
        text = json.dumps(one, indent=2, ensure_ascii=False) + "\n"
        if sys.argv[1:] != ["--check"]:
            path.write_text(text)
        elif not path.exists() or path.read_text() != text:
            stale.append(path.name)
    if stale:
        sys.exit(f"not what dashboards.py writes: {', '.join(stale)}; run it and commit what it writes")


if __name__ == "__main__":
    main()
