"""Runs Prometheus on a release's PodMonitor and PrometheusRule, which this translates in place of the operator."""

import json
import re
import urllib.request
from pathlib import Path

from control_plane import NAMESPACE, ControlPlane, Object
from harness import HOST, ROOT, expect, until
from harness.tools import conda
from pod_spec import secret

# Debian's build cannot discover pods.
PROMETHEUS = "prometheus=2.34.0"


def job_of(api: ControlPlane, monitor: Object) -> Object:
    (endpoint,) = monitor["podMetricsEndpoints"]
    authority = endpoint["tlsConfig"]["ca"]["secret"]
    Path("scrape-ca.pem").write_text(secret(api, authority["name"])[authority["key"]])
    selector = ",".join(map("=".join, monitor["selector"]["matchLabels"].items()))
    pods = {"role": "pod", "kubeconfig_file": str(api.config), "selectors": [{"role": "pod", "label": selector}]}
    port = {"action": "keep", "source_labels": ["__meta_kubernetes_pod_container_port_name"], "regex": endpoint["port"]}
    own = [{key.replace("Label", "_label"): value for key, value in it.items()} for it in endpoint["relabelings"]]
    return {
        "job_name": "podMonitor",
        "kubernetes_sd_configs": [pods],
        "relabel_configs": [port, *own],
        "scheme": endpoint["scheme"],
        "metrics_path": endpoint["path"],
        "scrape_interval": endpoint["interval"],
        "tls_config": {"ca_file": "scrape-ca.pem", "server_name": endpoint["tlsConfig"]["serverName"]},
    }


def check_scrape(api: ControlPlane, name: str) -> None:
    (monitor,), (rules,) = (api.items(kind, "monitoring.coreos.com") for kind in ("podmonitors", "prometheusrules"))
    Path("rules.yml").write_text(json.dumps(rules["spec"]))
    config = {"rule_files": ["rules.yml"], "scrape_configs": [job_of(api, monitor["spec"])]}
    Path("prometheus.yml").write_text(json.dumps(config))
    address = f"{HOST}:{api.case.ports()[0]}"
    flags = "--config.file=prometheus.yml", "--storage.tsdb.path=series", f"--web.listen-address={address}"
    prometheus = api.case.spawn("prometheus", [conda(PROMETHEUS) / "prometheus", *flags])

    def get(path: str) -> Object:
        prometheus.check_running()
        with urllib.request.urlopen(f"http://{address}/api/v1/{path}", timeout=30) as response:
            return json.load(response)["data"]

    def scraped() -> list[tuple[str, str]]:
        series = get("query?query=katomic_raft_is_leader")["result"]
        return sorted((it["metric"]["job"], it["metric"]["instance"]) for it in series)

    wanted = [(f"katomic/{NAMESPACE}/{name}", f"{name}-{index}") for index in range(3)]
    until("a scrape of each pod", lambda: scraped() == wanted, api.case.patience, 1, ignore=(OSError,))
    ours = re.findall(r"- alert: (\w+)", "".join(file.read_text() for file in ROOT.glob("grafana/alerts/*.yaml")))
    loaded = [it["name"] for group in get("rules?type=alert")["groups"] for it in group["rules"]]
    expect("the alerts", sorted(loaded), sorted(ours))
    prometheus.kill()
