"""What an operator and the clients do with one release of the chart."""

import contextlib
import json
import shlex
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

from control_plane import CHART, NAMESPACE, Object, helm
from datacentre import APPS, Datacentre
from harness import attempt, expect, run, say
from traffic import Traffic

# Five pods must fit on two cores.
SMALL = "minReadySeconds=1,resources.requests.cpu=200m"


class Installation:
    def __init__(self, centre: Datacentre, name: str, helm_version: int = 4) -> None:
        self.centre, self.api, self.case, self.name = centre, centre.api, centre.case, name
        self.helm, self.host = helm(helm_version), f"{name}-clients.{NAMESPACE}.svc"
        # The clients' first address by their place, and their other settings.
        self.bootstrap = {APPS: f"{self.host}:9092"}
        self.security: list[str] = []
        # The acknowledged records by topic.
        self.written: dict[str, list[str]] = {}

    def command(self, *words: str) -> list[object]:
        """A word is a flag, or values as for --set."""
        say(f"helm upgrade {self.name} {' '.join(words)}")
        flags = [it if it.startswith("-") else f"--set={it}" for it in [SMALL, *words]]
        return [self.helm, "upgrade", "--install", "--reuse-values", self.name, CHART, *flags]

    def upgrade(self, *words: str) -> None:
        run(*self.command(*words))
        self.settle()

    def refuses(self, values: str, reason: str) -> None:
        done = attempt(*self.command(values))
        assert done.returncode and reason in done.stderr, done

    def settle(self) -> None:
        """Waits until every pod is current, ready, and a voter in sync."""

        def is_settled() -> bool:
            found = self.api.call("GET", f"/apis/apps/v1/namespaces/{NAMESPACE}/statefulsets/{self.name}")
            status, count = found["status"], found["spec"]["replicas"]
            return (
                status.get("observedGeneration") == found["metadata"]["generation"]
                and all(status.get(it) == count for it in ("replicas", "updatedReplicas", "availableReplicas"))
                and [it["voter"] and it["in_sync"] for it in self.status().get("members", [])] == [True] * count
            )

        self.case.wait(f"the pods of {self.name}", is_settled, 0.5)

    def pod(self, index: int) -> Object:
        """Is empty while there is no such pod."""
        return next((it for it in self.api.items("pods") if it["metadata"]["name"] == f"{self.name}-{index}"), {})

    def container(self, index: int, kind: str = "containerStatuses") -> Object:
        return self.pod(index).get("status", {}).get(kind, [{}])[0]

    def is_ready(self, index: int) -> bool:
        return bool(self.container(index).get("ready"))

    def log(self, index: int) -> str:
        logs = self.case.home.glob(f"pod-logs/*{self.pod(index).get('metadata', {}).get('uid')}*")
        return "".join(log.read_text() for log in logs)

    def await_log(self, index: int, text: str) -> None:
        self.case.wait(f"pod {index} to log `{text}`", lambda: text in self.log(index))

    def try_katomic(self, line: str, pod: int) -> subprocess.CompletedProcess[str]:
        command = "exec", f"{self.name}-{pod}", "--container=katomic", "--", "katomic", *shlex.split(line)
        return attempt(self.api.programs / "kubectl", *command)

    def katomic(self, line: str, pod: int = 0) -> str:
        done = self.try_katomic(line, pod)
        assert done.returncode == 0, f"katomic {line}: {done.stdout}{done.stderr}"
        return done.stdout

    def status(self, pod: int = 0) -> Object:
        """Is empty while the cluster is unhealthy."""
        done = self.try_katomic("cluster status --json", pod)
        return {} if done.returncode else json.loads(done.stdout)

    def leader(self) -> int:
        """Returns the number of its pod."""
        return self.identity()[1].index(self.case.wait("a healthy cluster", self.status)["leader"])

    def identity(self) -> tuple[str, list[int]]:
        """Returns the cluster's id, and the node ids in the order of the pods."""
        status = self.case.wait("a healthy cluster", self.status)
        return status["cluster_id"], [it["node_id"] for it in sorted(status["members"], key=lambda it: it["rpc"])]

    def lose_volume(self, index: int) -> None:
        self.api.kubectl("delete", f"pvc/data-{self.name}-{index}", f"pod/{self.name}-{index}", "--timeout=2m")

    def replace(self, index: int, node: int) -> None:
        """Follows the advice of a pod that has lost its volume."""
        self.await_log(index, f"cluster remove {node}")
        assert not self.is_ready(index) and self.container(index)["restartCount"] == 0
        assert "at one of the other nodes" in self.log(index)
        self.katomic(f"cluster remove {node}", pod=0 if index else 1)
        self.settle()

    def client(self, verb: str, topic: str, place: str) -> list[object]:
        program = [*self.centre.seen_from(place), sys.executable, Path(__file__).with_name("numbers_client.py")]
        return [*program, verb, topic, f"bootstrap.servers={self.bootstrap[place]}", *self.security]

    @contextlib.contextmanager
    def writing(self, place: str = APPS) -> Iterator[Traffic]:
        """The clients run before, during and after the block."""
        topic = f"orders-{len(self.written)}"
        self.written[topic] = []
        self.katomic(f"topic create {topic} --partitions 3")
        traffic = Traffic(self.case, f"{self.name}-{topic}", self.client("write", topic, place))
        yield traffic
        self.written[topic] = traffic.stop()
        self.check_records(topic, place)

    def check_records(self, topic: str, place: str = APPS) -> None:
        expect(f"the records of {topic}", run(*self.client("read", topic, place)).splitlines(), self.written[topic])

    def curl(self, url: str, *flags: str) -> tuple[int, str]:
        """Returns the status, or 0, and the body that a client in another namespace gets."""
        curl = ["curl", "-s", "-m20", "--noproxy", "*", "--cacert", "ca.pem", "-w", "%{http_code}"]
        output = attempt(*self.centre.seen_from(APPS), *curl, url, *flags).stdout
        return int(output[-3:]), output[:-3]

    def check_http(self, scheme: str, *login: str) -> None:
        """Registers a schema, and follows the proxy to a consumer's own address."""
        schema = "-HContent-Type: application/json", "-d", json.dumps({"schema": '"string"'})
        answer = self.curl(f"{scheme}://{self.host}:8081/subjects/orders-0-value/versions", *schema, *login)
        expect(f"the registry's status for {answer}", answer[0], 200)
        flags = "-HContent-Type: application/vnd.kafka.v2+json", *login
        _, body = self.curl(f"{scheme}://{self.host}:8082/consumers/orders-http", "-d{}", *flags)
        expect(f"the deletion of {body}", self.curl(json.loads(body)["base_uri"], "-XDELETE", *flags)[0], 204)

    def keeps_out_strangers(self, reason: str) -> None:
        for place, address in self.bootstrap.items():
            command = self.case.binary, "topic", "list", "--bootstrap", address, "--tls-ca=ca.pem"
            done = attempt(*self.centre.seen_from(place), *command)
            assert done.returncode == 1 and reason in done.stderr, done
