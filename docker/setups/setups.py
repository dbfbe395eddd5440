"""The set-ups. Each starts as its users start it, and is then checked for what its files ask for."""

import json
import re
import shlex
import subprocess
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any
from unittest import mock

from compose import Compose
from confluent_kafka import Consumer, Producer, TopicPartition
from containers import WITHIN_SECONDS, Container, Runtime, Spec, copy, shell, until
from processes import Processes

HERE = Path(__file__).parent
OUTSIDE = "localhost:19092"
TOPIC = "checked"


def commits_a_transaction(bootstrap: str = OUTSIDE, settings: dict[str, str] | None = None) -> None:
    """Aborts one transaction and commits another from outside the containers, and reads only the second."""
    common: dict[str, Any] = {"bootstrap.servers": bootstrap, "broker.address.family": "v4", **(settings or {})}
    producer = Producer({**common, "transactional.id": "setups", "topic.metadata.refresh.fast.interval.ms": 50})
    producer.init_transactions(WITHIN_SECONDS)
    producer.list_topics(TOPIC, WITHIN_SECONDS)
    for value, end in (b"aborted", producer.abort_transaction), (b"committed", producer.commit_transaction):
        producer.begin_transaction()
        producer.produce(TOPIC, value, key=b"key", partition=0)
        assert producer.flush(WITHIN_SECONDS) == 0
        end(WITHIN_SECONDS)
    consumer = Consumer({**common, "group.id": "setups", "isolation.level": "read_committed"})
    consumer.assign([TopicPartition(TOPIC, 0, 0)])
    record = consumer.poll(WITHIN_SECONDS)
    assert record is not None and record.value() == b"committed", record and (record.error(), record.value())
    consumer.close()


def shows(container: Container, script: str, *patterns: str) -> None:
    output = shell(container, script)
    for pattern in patterns:
        assert re.search(pattern, output, re.MULTILINE), f"`{script}` does not print {pattern}:\n{output}"


def registers_a_schema(container: Container, flags: str = "") -> None:
    create = f"rpk registry schema create {TOPIC}-value --schema /tmp/value.avsc {flags}"
    shows(container, f"""echo '"string"' >/tmp/value.avsc && {create}""", f"^{TOPIC}-value +1 +1 +AVRO$")


def uses_the_proxy(container: Container, advertised: str = "http://localhost:8082", flags: str = "") -> None:
    """Produces a record, and reads it through a consumer instance at the address that the proxy names."""

    def curl(url: str, body: object = None, kind: str = "v2") -> Any:
        data = ["-H", f"Content-Type: application/vnd.kafka.{kind}+json", "-d", json.dumps(body)] if body else []
        return json.loads(shell(container, f"curl -sS --fail-with-body {flags} {shlex.join([url, *data])}") or "null")

    local = f"{advertised.split(':')[0]}://localhost:8082"
    settings = {"name": "a", "format": "json", "auto.offset.reset": "latest"}
    instance = curl(f"{local}/consumers/web", settings)["base_uri"]
    assert instance == f"{advertised}/consumers/web/instances/a", instance
    curl(f"{instance}/subscription", {"topics": [TOPIC]})
    curl(f"{local}/topics/{TOPIC}", {"records": [{"key": "k", "value": {"by": "proxy"}}]}, "json.v2")
    assert [record["value"] for record in curl(f"{instance}/records?timeout=30000")] == [{"by": "proxy"}]


def from_outside(url: str) -> Any:
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url, timeout=WITHIN_SECONDS) as response:
        return json.load(response)


def has_no_http_ports(container: Container) -> None:
    for port in 8081, 8082:
        # curl's exit code for a refused connection.
        shows(container, f"curl -s localhost:{port}/status/ready || echo $?", "^7$")


def await_line(container: Container, line: str) -> None:
    until(f"the log has `{line}`", lambda: line.encode() in container.logs(), container)


def no_arguments(runtime: Runtime) -> None:
    broker = runtime.create(Spec("redpanda", ports={9092: 9092}))
    broker.start()
    await_line(broker, "Successfully started Redpanda!")
    commits_a_transaction("localhost:9092")
    shows(broker, "rpk topic list", f"^{TOPIC} ")
    registers_a_schema(broker)
    uses_the_proxy(broker)


def curl_check(runtime: Runtime) -> None:
    broker = Compose(runtime, "curl-check").up()["redpanda"]
    commits_a_transaction()
    registers_a_schema(broker)
    uses_the_proxy(broker)
    assert from_outside("http://localhost:8081/subjects") == [f"{TOPIC}-value"]
    assert TOPIC in from_outside("http://localhost:8082/topics")


def rpk_check(runtime: Runtime) -> None:
    compose = Compose(runtime, "rpk-check")
    broker = compose.up()["redpanda"]
    commits_a_transaction()
    shows(broker, "id -un; ls /var/lib/redpanda/data", "^redpanda$", "^node.json$")
    registers_a_schema(broker)
    broker.stop()
    assert broker.wait(timeout=WITHIN_SECONDS)["StatusCode"] == 0
    broker.start()
    compose.settle("redpanda")
    shows(broker, f"rpk topic consume {TOPIC} -n 1", '"value": "committed"')
    shows(broker, "rpk registry schema get --id 1 --print-schema", '^"string"$')


def own_entrypoint(runtime: Runtime) -> None:
    broker = Compose(runtime, "own-entrypoint").up()["kafka"]
    commits_a_transaction()
    assert shell(broker, r"rpk topic consume greetings -o :end -f '%k=%v\n'") == "en=hello\nfr=bonjour\n"


def three_brokers(runtime: Runtime) -> None:
    first, second, third = brokers = list(Compose(runtime, "three-brokers").up().values())
    # A broker is in the list of replicas once it votes.
    shell(second, f"rpk topic create {TOPIC} -r 3")
    until("all three vote", lambda: re.search(rf"{TOPIC} +1 +3", shell(third, "rpk topic list")), *brokers)
    shows(third, "rpk cluster info", *(rf"^\d+\*? +redpanda-{n} +9092$" for n in range(3)))
    shows(first, "rpk cluster health -e", r"All nodes: +\[\d+ \d+ \d+\]")
    registers_a_schema(first)
    first.stop()
    commits_a_transaction("localhost:29092,localhost:39092")
    shows(third, "rpk registry subject list -X registry.hosts=redpanda-1:28081", f"^{TOPIC}-value$")
    uses_the_proxy(third, "http://redpanda-2:8082")
    until("the stopped broker is reported", lambda: third.exec_run(["rpk", "cluster", "health"])[0] == 10, third)


def init_job(runtime: Runtime) -> None:
    broker = Compose(runtime, "init-job").up()["redpanda"]
    shows(broker, "rpk topic list", "^customers +2 ", "^orders +4 ", "^payments +4 ")
    shows(broker, "rpk cluster config get auto_create_topics_enabled", "^false$")
    shows(broker, "rpk topic describe orders", "^retention.ms +-1 ")
    shows(broker, "rpk topic describe payments", "^retention.ms +86400000 +DYNAMIC_TOPIC_CONFIG")
    shows(broker, "rpk topic describe customers", "^cleanup.policy +compact ")
    shell(broker, f"rpk topic create {TOPIC}")
    commits_a_transaction()


def sasl(runtime: Runtime) -> None:
    broker = Compose(runtime, "sasl").up()["redpanda"]
    login = {"sasl.mechanism": "SCRAM-SHA-512", "sasl.username": "app", "sasl.password": "app-password"}
    commits_a_transaction(settings={"security.protocol": "SASL_PLAINTEXT", **login})
    topics = shell(broker, "rpk topic list --user app --password app-password --sasl-mechanism SCRAM-SHA-512")
    assert TOPIC in topics and "secret" not in topics, topics
    shows(broker, "! rpk topic list", "secured")
    shows(broker, "! rpk security user list", "superuser")
    has_no_http_ports(broker)


def mounted_file(runtime: Runtime) -> None:
    broker = Compose(runtime, "mounted-file").up()["broker"]
    shows(broker, "rpk cluster info", r"^7\* +broker +9093 +east$")
    shell(broker, f"rpk topic create {TOPIC}")
    shows(broker, f"rpk topic describe {TOPIC}", "^PARTITIONS +3$", "^cleanup.policy +compact ")
    commits_a_transaction()
    has_no_http_ports(broker)


def helm(runtime: Runtime) -> None:
    compose = Compose(runtime, "helm")
    certificates = compose.folder / "certificates"
    certificates.mkdir()
    names = ",".join(["DNS:localhost", *(f"DNS:redpanda-{n}.redpanda.test" for n in range(3))])
    for arguments in (
        "-subj /CN=ca -keyout ca.key -out ca.crt",
        "-subj /CN=redpanda -keyout tls.key -out tls.crt -CA ca.crt -CAkey ca.key "
        f"-addext basicConstraints=CA:FALSE -addext subjectAltName={names}",
    ):
        command = f"openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes {arguments}"
        subprocess.run(command.split(), cwd=certificates, check=True, capture_output=True)
    (certificates / "tls.key").chmod(0o644)
    broker = compose.up()["redpanda-2"]
    shows(broker, "rpk cluster health", r"All nodes: +\[\d+ \d+ \d+\]")
    shows(broker, f"rpk topic create {TOPIC}; rpk topic describe {TOPIC}", "^PARTITIONS +2$", "^REPLICAS +3$")
    commits_a_transaction(settings={"security.protocol": "SSL", "ssl.ca.location": str(certificates / "ca.crt")})
    # On a node with TLS, these listeners need a login unless they say otherwise.
    shows(broker, "! rpk registry subject list", "needs a login")
    shell(broker, "rpk security user create app -p app-password")
    registers_a_schema(broker, "-X user=app -X pass=app-password")
    flags = "--cacert /etc/tls/certs/default/ca.crt -u app:app-password"
    uses_the_proxy(broker, "https://redpanda-2.redpanda.test.:8082", flags)


def testcontainers_java(runtime: Runtime) -> None:
    folder = HERE / "testcontainers-java"
    command = ["redpanda", "start", "--mode=dev-container", "--smp=1", "--memory=1G"]
    broker = runtime.create(Spec("redpanda", ["/entrypoint-tc.sh"], command, user="0:0", ports={9092: 19092}))
    copy(broker, folder / "entrypoint.sh", "/entrypoint-tc.sh", 0o700)
    broker.start()
    copy(broker, folder / "bootstrap.yaml", "/etc/redpanda/.bootstrap.yaml", 0o700)
    copy(broker, folder / "redpanda.yaml", "/etc/redpanda/redpanda.yaml", 0o700)
    await_line(broker, "Successfully started Redpanda!")
    commits_a_transaction(f"PLAINTEXT://{OUTSIDE}")
    shell(broker, "test -f /var/lib/redpanda/data/node.json")
    registers_a_schema(broker)
    uses_the_proxy(broker)


def quarkus(runtime: Runtime) -> None:
    script = "/var/lib/redpanda/redpanda.sh"
    command = ["-c", f"while [ ! -x {script} ]; do sleep 0.1; done; sleep 0.1; {script}"]
    broker = runtime.create(Spec("kafka", ["sh"], command, ports={9092: 19092}))
    broker.start()
    copy(broker, HERE / "quarkus/start.sh", script, 0o777)
    await_line(broker, "Started Kafka API server")
    commits_a_transaction()
    uses_the_proxy(broker)


def testcontainers_python(runtime: Runtime) -> None:
    """Uses the module itself, with its start script and its wait. Without an engine, only its client is replaced."""
    from testcontainers.community.kafka import RedpandaContainer
    from testcontainers.core import container as core

    if isinstance(runtime, Processes):
        ports = {9092: 19092, 8081: 8081}

        def create(_image: str, command: str, entrypoint: str, **_rest: object) -> Container:
            return runtime.create(Spec("redpanda", [entrypoint], shlex.split(command), ports=ports))

        client = mock.Mock(create=create, start=lambda container: container.start())
        mock.patch.object(core, "DockerClient", return_value=client).start()
        mock.patch.multiple(
            RedpandaContainer,
            get_container_host_ip=lambda _: "localhost",
            get_exposed_port=lambda _, port: ports[port],
            stop=lambda _: None,
        ).start()
    with mock.patch.object(core.c, "_ryuk_disabled", True), RedpandaContainer(runtime.image) as redpanda:
        commits_a_transaction(redpanda.get_bootstrap_server())
        assert from_outside(f"{redpanda.get_schema_registry_address()}/subjects") == []


# The slowest come first.
SETUPS: dict[str, Callable[[Runtime], None]] = {
    setup.__name__.replace("_", "-"): setup
    for setup in (
        helm,
        three_brokers,
        no_arguments,
        curl_check,
        rpk_check,
        own_entrypoint,
        init_job,
        sasl,
        mounted_file,
        testcontainers_java,
        quarkus,
        testcontainers_python,
    )
}
