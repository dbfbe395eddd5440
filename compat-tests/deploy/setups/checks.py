"""What the set-ups check of a running broker."""

import json
import re
import shlex
import subprocess
import urllib.request
from pathlib import Path
from typing import Any

from confluent_kafka import Consumer, Producer, TopicPartition
from containers import WITHIN_SECONDS, Container, shell, until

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


def scram(user: str, password: str, protocol: str = "SASL_PLAINTEXT", bits: int = 256) -> dict[str, str]:
    login = {"sasl.mechanism": f"SCRAM-SHA-{bits}", "sasl.username": user, "sasl.password": password}
    return {"security.protocol": protocol, **login}


def certify(folder: Path, name: str, arguments: str) -> None:
    """Writes NAME.crt, and a NAME.key that the image's user can read."""
    command = f"openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout {name}.key -out {name}.crt"
    subprocess.run([*command.split(), *arguments.split()], cwd=folder, check=True, capture_output=True)
    (folder / f"{name}.key").chmod(0o644)
