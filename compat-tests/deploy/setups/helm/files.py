"""The files that the chart and cert-manager make of a release's values."""

import shutil
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import yaml
from checks import certify

DOMAIN = "redpanda.test.svc"
CA = "/etc/tls/certs/default/ca.crt"
# The chart's own superuser.
USER, PASSWORD = "kubernetes-controller", "generated"
DEFAULTS = {
    "audit_enabled": False,
    "cloud_storage_cache_size": 5 << 30,
    "cloud_storage_enable_remote_read": True,
    "cloud_storage_enable_remote_write": True,
    "cloud_storage_enabled": False,
    "compacted_log_segment_size": 64 << 20,
    "default_topic_replications": 3,
    "enable_rack_awareness": False,
    "kafka_connection_rate_limit": 1000,
    "log_segment_size_max": 256 << 20,
    "log_segment_size_min": 16 << 20,
    "max_compacted_log_segment_size": 512 << 20,
    "storage_min_free_bytes": 1 << 30,
}


@dataclass
class Values:
    # statefulset.replicas
    replicas: int = 3
    # auth.sasl.users, with their passwords. Any user turns SASL on.
    users: dict[str, str] = field(default_factory=dict)
    # listeners.schemaRegistry.authenticationMethod and listeners.http.authenticationMethod
    http_method: str | None = None
    # config.cluster and config.node
    cluster: dict[str, Any] = field(default_factory=dict)
    node: dict[str, Any] = field(default_factory=dict)
    # enterprise.license
    licence: str = ""


def host(pod: int) -> str:
    return f"redpanda-{pod}.{DOMAIN}."


def tls(certificate: str) -> dict[str, Any]:
    files = {"cert_file": "tls.crt", "key_file": "tls.key", "truststore_file": "ca.crt"}
    paths = {key: f"/etc/tls/certs/{certificate}/{name}" for key, name in files.items()}
    return {"enabled": True, "require_client_auth": False, **paths}


def listeners(key: str, ports: tuple[int, int], inner: str | None = None, outer: str | None = None) -> dict[str, Any]:
    """Returns a service's listeners for inside and outside, with their methods of authentication."""
    both = [
        {"name": name, "address": "0.0.0.0", "port": port, **({"authentication_method": method} if method else {})}
        for name, port, method in zip(("internal", "default"), ports, (inner, outer), strict=True)
    ]
    secured = [{"name": "internal", **tls("default")}, {"name": "default", **tls("external")}]
    return {key: both, f"{key.removesuffix('_api')}_api_tls": secured}


def node_file(values: Values) -> dict[str, Any]:
    hosts = [host(pod) for pod in range(values.replicas)]
    sasl, basic = ("sasl", "http_basic") if values.users else (None, None)

    def for_rpk(key: str, port: int) -> dict[str, Any]:
        return {key: [f"{it}:{port}" for it in hosts], "tls": {"ca_file": CA}}

    def client() -> dict[str, Any]:
        secured = {"enabled": True, "require_client_auth": False, "truststore_file": CA}
        return {"brokers": [{"address": it, "port": 9093} for it in hosts], "broker_tls": secured}

    return {
        "config_file": "/etc/redpanda/redpanda.yaml",
        "redpanda": {
            **listeners("admin", (9644, 9645)),
            **listeners("kafka_api", (9093, 9094), sasl, sasl),
            "rpc_server": {"address": "0.0.0.0", "port": 33145},
            "rpc_server_tls": tls("default"),
            "seed_servers": [{"host": {"address": it, "port": 33145}} for it in hosts],
            "empty_seed_starts_cluster": False,
            "crash_loop_limit": 5,
            **values.node,
        },
        "pandaproxy": listeners("pandaproxy_api", (8082, 8083), values.http_method or basic, basic),
        "pandaproxy_client": client(),
        "schema_registry": listeners("schema_registry_api", (8081, 8084), values.http_method),
        "schema_registry_client": client(),
        "rpk": {
            "admin_api": for_rpk("addresses", 9644),
            "kafka_api": for_rpk("brokers", 9093),
            "schema_registry": for_rpk("addresses", 8081),
            "additional_start_flags": [
                "--default-log-level=info",
                "--memory=2048M",
                "--reserve-memory=205M",
                "--smp=1",
            ],
            "enable_memory_locking": False,
            "overprovisioned": False,
            "tune_aio_events": True,
        },
    }


def render(values: Values, folder: Path) -> None:
    properties = {
        **DEFAULTS,
        **dict.fromkeys(["enable_sasl", "kafka_enable_authorization"], bool(values.users)),
        **({"superusers": [USER, *values.users]} if values.users else {}),
        **values.cluster,
    }
    variables = "export REDPANDA_METRICS_K8S_DEPLOYMENT_TYPE=helm REDPANDA_METRICS_K8S_CHART_VERSION=26.2.1"
    if values.users:
        variables += f" RPK_USER={USER} RPK_PASS={PASSWORD} RPK_SASL_MECHANISM=SCRAM-SHA-256"
        variables += f" RP_BOOTSTRAP_USER={USER}:{PASSWORD}:SCRAM-SHA-256"
    (folder / "variables").write_text(variables)
    (folder / ".bootstrap.yaml").write_text(yaml.safe_dump(properties))
    (folder / "redpanda.yaml").write_text(yaml.safe_dump(node_file(values)))
    shutil.copyfile(Path(__file__).with_name("pod.sh"), folder / "pod.sh")


def issue_certificates(folder: Path) -> None:
    """Each of the two has an authority of its own, and no subject."""
    for name in "default", "external":
        (folder / name).mkdir(parents=True)
        certify(folder / name, "ca", f"-subj /CN={name}")
        extensions = f"-addext basicConstraints=CA:FALSE -addext subjectAltName=critical,DNS:*.{DOMAIN},DNS:localhost"
        certify(folder / name, "tls", f"-subj / -CA ca.crt -CAkey ca.key {extensions}")
