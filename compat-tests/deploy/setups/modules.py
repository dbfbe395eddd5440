"""Runs Redpanda's modules of Testcontainers, and the Dev Services of Quarkus, from their published packages.

Each program in modules/ takes the image and the names of options. It prints `started`, the container's id, and the
addresses of Kafka, the proxy, the registry and the admin port. It stops the container when its input ends.
modules/quarkus is an ordinary application with a test instead.
"""

import contextlib
import json
import os
import shutil
import subprocess
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

import engine
from checks import TOPIC, certify, commits_a_transaction, from_outside, scram, shows, uses_the_proxy
from containers import WITHIN_SECONDS, Container, Docker, Runtime, shell
from harness import run, tools
from processes import Processes

FOLDER = Path(__file__).resolve().with_suffix("")
CHIEF = "-X user=chief -X pass=pw"


def go() -> list[str]:
    return [str(tools.go(FOLDER / "go"))]


def java() -> list[str]:
    return [*tools.JVM, "-cp", tools.class_path(FOLDER / "java", FOLDER / "java/Start.java"), "Start"]


def node() -> list[str]:
    def install(to: Path) -> None:
        run("npm", "ci", "--no-audit", "--no-fund", "--ignore-scripts", cwd=shutil.copytree(FOLDER / "node", to))

    packages = tools.cached("setups-node", (FOLDER / "node/package-lock.json").read_text(), install)
    return ["env", f"NODE_PATH={packages}/node_modules", "node", str(FOLDER / "node/main.js")]


def maven() -> list[str]:
    def install(to: Path) -> None:
        run("mvn", "-q", "-B", "test", "-DskipTests", cwd=shutil.copytree(FOLDER / "quarkus", to))

    inputs = "".join(file.read_text() for file in sorted((FOLDER / "quarkus").rglob("*.*")))
    return ["mvn", "-B", "--offline", "-f", str(tools.cached("setups-quarkus", inputs, install)), "test"]


# Each builds a set-up's program, and returns its command.
PROGRAMS: dict[str, Callable[[], list[str]]] = {
    "testcontainers-go": go,
    "testcontainers-java": java,
    "testcontainers-node": node,
    "quarkus": java,
    "quarkus-application": maven,
}


@dataclass
class Started:
    container: Container
    kafka: str
    proxy: str
    registry: str = ""
    admin: str = ""

    def statuses(self, *flags: str) -> list[int]:
        """Returns how the proxy, the registry and the admin port respond."""
        urls = f"{self.proxy}/topics", f"{self.registry}/subjects", f"{self.admin}/v1/brokers"
        return [status(url, *flags) for url in urls]

    def serves_its_network(self, flags: str = "") -> None:
        shows(self.container, f"rpk topic consume {TOPIC} -n 1 -X brokers=kafka.test:29092 {flags}", "committed")

    def keeps_a_guest_out(self) -> None:
        create = "! rpk topic create other -X brokers=localhost:9093 -X user=guest -X pass=pw"
        shows(self.container, create, "TOPIC_AUTHORIZATION_FAILED")


def status(url: str, *flags: str) -> int:
    return int(run("curl", "-sS", "--noproxy", "*", "-o", os.devnull, "-w", "%{http_code}", *flags, url))


def use_engine(runtime: Runtime) -> None:
    # These would start containers of other images.
    os.environ.update(TESTCONTAINERS_RYUK_DISABLED="true", TESTCONTAINERS_CHECKS_DISABLE="true")
    # So would the Java module to find the engine's host, if this machine is itself a container.
    os.environ.update(TESTCONTAINERS_HOST_OVERRIDE="127.0.0.1", TESTCONTAINERS_CONNECTION_MODE="docker_host")
    if isinstance(runtime, Processes):
        os.environ.update(DOCKER_HOST=engine.serve(runtime), DOCKER_CONFIG=str(runtime.work))


@contextlib.contextmanager
def started(runtime: Runtime, program: list[str], options: str = "") -> Iterator[Started]:
    command, pipe = [*program, runtime.image, *options.split()], subprocess.PIPE
    with subprocess.Popen(command, cwd=runtime.work, stdin=pipe, stdout=pipe, text=True) as process:
        line = next((line for line in process.stdout or [] if line.startswith("started ")), None)
        assert line, f"the module has not started with the options [{options}]"
        _, name, *addresses = line.split()
        container = runtime.client.containers.get(name) if isinstance(runtime, Docker) else runtime.containers[name]
        yield Started(container, *addresses)
        process.communicate(timeout=WITHIN_SECONDS)
        assert process.returncode == 0


def testcontainers_go(runtime: Runtime) -> None:
    use_engine(runtime)
    with started(runtime, go()) as broker:
        assert broker.statuses() == [200, 200, 200] and status(broker.admin) == 200
        assert from_outside(f"{broker.admin}/v1/cluster_config")["auto_create_topics_enabled"] is False
    with started(runtime, go(), "topics listener properties") as broker:
        commits_a_transaction(broker.kafka)
        broker.serves_its_network()
        assert from_outside(f"{broker.admin}/v1/cluster_config")["topic_fds_per_partition"] == 7
    with started(runtime, go(), "topics sasl acls users registry-login") as broker:
        commits_a_transaction(broker.kafka, scram("chief", "pw"))
        broker.keeps_a_guest_out()
        assert broker.statuses() == [200, 401, 200]
    certify(runtime.work, "tls", "-subj /CN=localhost -addext subjectAltName=DNS:localhost,IP:127.0.0.1")
    ca = str(runtime.work / "tls.crt")
    with started(runtime, go(), "topics tls") as broker:
        commits_a_transaction(broker.kafka, {"security.protocol": "SSL", "ssl.ca.location": ca})
        assert broker.statuses("--cacert", ca) == [200, 200, 200]
    with started(runtime, go(), "topics tls sasl acls users admin-login registry-login proxy-login") as broker:
        commits_a_transaction(broker.kafka, {**scram("chief", "pw", "SASL_SSL"), "ssl.ca.location": ca})
        assert broker.statuses("--cacert", ca) == [401, 401, 401]
        assert broker.statuses("--cacert", ca, "-u", "chief:pw") == [200, 200, 200]


def testcontainers_java(runtime: Runtime) -> None:
    use_engine(runtime)
    with started(runtime, java()) as broker:
        commits_a_transaction(broker.kafka)
        assert broker.statuses() == [200, 200, 200]
        shell(broker.container, "test -f /var/lib/redpanda/data/node.json")
        uses_the_proxy(broker.container, "http://127.0.0.1:8082")
    with started(runtime, java(), "sasl acls registry-login listener") as broker:
        for name in "chief", "guest":
            user = json.dumps({"username": name, "password": "pw", "algorithm": "SCRAM-SHA-256"})
            assert status(f"{broker.admin}/v1/security/users", "--json", user) == 200
        commits_a_transaction(broker.kafka.removeprefix("PLAINTEXT://"), scram("chief", "pw"))
        broker.serves_its_network(CHIEF)
        broker.keeps_a_guest_out()
        assert [broker.statuses(), broker.statuses("-u", "chief:pw")] == [[401, 401, 200], [200, 200, 200]]


def testcontainers_node(runtime: Runtime) -> None:
    use_engine(runtime)
    with started(runtime, node()) as broker:
        commits_a_transaction(broker.kafka)
        assert broker.statuses() == [200, 200, 200]


def quarkus(runtime: Runtime) -> None:
    use_engine(runtime)
    with started(runtime, java(), "quarkus") as broker:
        commits_a_transaction(broker.kafka.removeprefix("OUTSIDE://"))
        assert TOPIC in from_outside(f"{broker.proxy}/topics")


def quarkus_application(runtime: Runtime) -> None:
    use_engine(runtime)
    output = run(*maven(), seconds=5 * WITHIN_SECONDS)
    assert "Tests run: 1, Failures: 0, Errors: 0, Skipped: 0" in output, output


def testcontainers_python(runtime: Runtime) -> None:
    use_engine(runtime)
    # The package reads its variables when it is imported.
    from testcontainers.community.kafka import RedpandaContainer

    with RedpandaContainer(runtime.image) as redpanda:
        commits_a_transaction(redpanda.get_bootstrap_server())
        assert from_outside(f"{redpanda.get_schema_registry_address()}/subjects") == []
