"""Prometheus runs the manual's replacements for Redpanda's `vectorized_…` series, on a scrape of three nodes."""

import json
import re
from urllib.parse import quote

from harness import ROOT, Cluster, run
from harness.nodes import page
from pytest import mark

pytestmark = [mark.stage("lag-queries"), mark.full, mark.needs("prometheus")]


def test_the_queries_that_replace_redpandas_internal_series_give_the_offsets_and_the_lag(case):
    section = (ROOT / "docs/reference/migration.md").read_text().split("### Dashboards and alerts")[1].split("\n#")[0]
    ends, offsets, lag, total = re.findall(r"`([^`]+)` \|$", section, re.MULTILINE)

    cluster = Cluster(case).start()
    rpk = case.binary, "rpk", "--brokers", cluster.bootstrap
    run(*rpk, "topic", "create", "orders", "-p", 2)
    run(*rpk, "topic", "produce", "orders", "-p", 0, stdin="read\n" * 2)
    run(*rpk, "group", "seek", "shipping", "--to", "end", "--topics", "orders", "--allow-new-topics")
    for partition in 0, 1:
        run(*rpk, "topic", "produce", "orders", "-p", partition, stdin="unread\n" * 3)

    targets = {"targets": [node.admin for node in cluster.nodes]}
    job = {"job_name": "redpanda", "scrape_interval": "2s", "static_configs": [targets]}
    config, address = case.home / "prometheus.yml", f"127.0.0.1:{case.ports()[0]}"
    config.write_text(json.dumps({"scrape_configs": [job]}))
    flags = f"--config.file={config}", f"--storage.tsdb.path={case.home}/series", f"--web.listen-address={address}"
    case.spawn("prometheus", ["prometheus", *flags])

    def values(query, label):
        answer = page(address, f"/api/v1/query?query={quote(query)}")
        return answer and sorted((it["metric"][label], it["value"][1]) for it in json.loads(answer)["data"]["result"])

    case.wait("a scrape of each node", lambda: values("sum by (job) (up)", "job") == [("redpanda", "3")])
    for query, label, expected in [
        (ends, "redpanda_partition", [("0", "5"), ("1", "3")]),
        (offsets, "redpanda_partition", [("0", "2"), ("1", "0")]),
        (lag, "group", [("shipping", "6")]),
        (total, "redpanda_group", [("shipping", "6")]),
        ('{__name__=~"vectorized_.+"}', "__name__", []),
    ]:
        assert values(query, label) == expected, query
