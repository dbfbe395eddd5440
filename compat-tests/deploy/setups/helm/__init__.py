"""Replays installations and upgrades of Redpanda's Helm chart 26.2.1."""

from checks import TOPIC, commits_a_transaction, registers_a_schema, scram, shows, uses_the_proxy
from containers import WITHIN_SECONDS, Runtime, Spec, shell, until

from .files import CA, Values, host, tls
from .release import POD, Release, tolerating


def serves_outside(release: Release, settings: dict[str, str]) -> None:
    commits_a_transaction(settings={**settings, "ssl.ca.location": f"{release.folder}/certs/external/ca.crt"})


def upgrades_after_a_restart(release: Release, name: str) -> None:
    with tolerating(f'400 {{"{name}"'):
        release.apply()
        raise AssertionError(f"the job has succeeded, although no node has the new {name}")
    release.roll()
    release.apply()


def helm(runtime: Runtime) -> None:
    release = Release(runtime, values := Values())
    release.apply()
    first = release.pods[0]
    shows(first, "rpk cluster config get auto_create_topics_enabled", "^false$")
    shows(first, f"rpk topic create {TOPIC}; rpk topic describe {TOPIC}", "^REPLICAS +3$")
    serves_outside(release, {"security.protocol": "SSL"})
    assert release.console() == [200, 401]

    values.cluster["default_topic_partitions"], values.licence = 2, "of-redpanda"
    release.apply()
    shows(first, "rpk topic create two; rpk topic describe two", "^PARTITIONS +2$")
    values.cluster["kafka_connection_rate_limit"], values.http_method = 2000, "none"
    upgrades_after_a_restart(release, "kafka_connection_rate_limit")
    assert release.console() == [200, 200]
    registers_a_schema(first)
    uses_the_proxy(first, f"https://{host(0)}:8082", f"--cacert {CA}")

    # The others stay ready while a pod is gone. It returns without its volume.
    lost = release.node_id(2)
    release.stop(2)
    until("the pod is missed", lambda: not release.admin(0, "GET", "cluster/health_overview")["is_healthy"])
    until("the others are ready", lambda: release.is_ready(0) and release.is_ready(1))
    data = "/var/lib/redpanda/data"
    eraser = runtime.create(Spec("eraser", ["find", data, "-mindepth", "1", "-delete"], volumes=[f"data-2:{data}"]))
    eraser.start()
    assert eraser.wait(timeout=WITHIN_SECONDS)["StatusCode"] == 0
    shell(first, f"rpk redpanda admin brokers decommission {lost}")
    release.start(2)

    # The job turns SASL on before the pods are replaced.
    values.users, values.http_method = {"app": "pw"}, None
    release.apply()
    release.roll()
    serves_outside(release, scram("app", "pw", "SASL_SSL", 512))
    shows(first, "! rpk topic list", "secured")


def helm_sasl(runtime: Runtime) -> None:
    release = Release(runtime, values := Values(users={"app": "first"}))
    release.apply()
    first = release.pods[0]
    # The commands that the chart suggests after an installation.
    for command in (
        "acl user create reader --new-password pw --mechanism SCRAM-SHA-512",
        f"acl create --allow-principal reader --allow-host '*' --operation all --topic {TOPIC}",
        "cluster info",
        f"topic create {TOPIC} -p 3 -r 3",
    ):
        shell(first, f". /chart/variables; rpk {command}")
    assert release.console() == [401, 200]

    values.users, values.replicas = {"app": "second", "added": "pw"}, 4
    release.apply()
    serves_outside(release, scram("app", "second", "SASL_SSL", 512))
    shows(first, "rpk cluster health", r"All nodes: +\[\d+ \d+ \d+ \d+\]")
    # Only the new pod has the added superuser in its files. The others keep it, whichever node the job asks.
    listed = release.admin(3, "GET", "cluster_config?key=superusers")
    release.admin(3, "PUT", "cluster_config", {"upsert": listed})
    assert "added" in release.admin(release.leader(), "GET", "cluster_config")["superusers"]

    del values.users["app"]
    values.cluster["admin_api_require_auth"] = False
    upgrades_after_a_restart(release, "superusers")
    assert release.console() == [200, 200]
    login = "-X user=app -X pass=second -X sasl.mechanism=SCRAM-SHA-512"
    shows(first, f"! rpk topic create other {login}", "TOPIC_AUTHORIZATION_FAILED")


def helm_mistakes(runtime: Runtime) -> None:
    """`config check` fails for the values with which a pod cannot start, and both name the reason."""
    release = Release(runtime, Values())
    for values in Values(), Values(users={"app": "pw"}):
        release.values = values
        release.render()
        shell(release.client, f"HOSTNAME=redpanda-0 {' '.join(POD)} check")
    for values, reason in (
        (Values(cluster={"iceberg_enabled": True}), "Iceberg"),
        (Values(cluster={"cloud_storage_enabled": True}), "katomic.store"),
        (Values(cluster={"log_retention_m": 1}), "log_retention_ms"),
        (Values(node={"rpc_server_tls": tls("unmounted")}), "unmounted"),
        (Values(node={"rpc_server": {"address": "0.0.0.0", "port": 9644}}), "9644"),
        (Values(node={"data_directory": "/chart/data"}), "/chart"),
    ):
        release.values = values
        release.render()
        for step in "check", "start":
            shows(release.client, f"! HOSTNAME=redpanda-0 {' '.join(POD)} {step}", reason)
