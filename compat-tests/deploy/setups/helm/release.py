"""What Kubernetes does with the chart's pods, and the requests of its sidecar and its job."""

import contextlib
import json
import time
from collections.abc import Iterator
from typing import Any

import yaml
from containers import WITHIN_SECONDS, Container, Runtime, Spec, until

from . import files
from .files import CA, PASSWORD, USER, Values, host

POD = ["/bin/bash", "/chart/pod.sh"]
# How Redpanda's admin client repeats a request after a 5xx status.
TRIES, PAUSE_SECONDS = 3, 1.5


class RefusedError(Exception):
    """The admin port has not responded with 200."""


@contextlib.contextmanager
def tolerating(reason: str) -> Iterator[None]:
    try:
        yield
    except RefusedError as refusal:
        if reason not in str(refusal):
            raise


class Release:
    def __init__(self, runtime: Runtime, values: Values) -> None:
        self.runtime, self.values, self.folder = runtime, values, runtime.work / "chart"
        self.pods: list[Container] = []
        files.issue_certificates(self.folder / "certs")
        self.volumes = [f"{self.folder}:/chart:ro", f"{self.folder}/certs:/etc/tls/certs:ro"]
        self.client = runtime.create(Spec("client", ["sleep", "infinity"], volumes=self.volumes))
        self.client.start()

    def render(self) -> None:
        files.render(self.values, self.folder)

    def apply(self) -> None:
        """Installs or upgrades the release, without replacing a pod."""
        self.render()
        new = range(len(self.pods), self.values.replicas)
        for pod in new:
            spec = Spec(f"redpanda-{pod}", POD, ["start"], aliases=[host(pod)[:-1]], ports={9094: 19092 + 10000 * pod})
            spec.volumes = [*self.volumes, f"data-{pod}:/var/lib/redpanda/data"]
            self.pods.append(self.runtime.create(spec))
            self.pods[pod].start()
        for pod in new:
            self.settle(pod)
        self.run_job()

    def step(self, pod: int, name: str) -> None:
        until(f"{name} of pod {pod} succeeds", lambda: self.pods[pod].exec_run([*POD, name])[0] == 0, self.pods[pod])

    def settle(self, pod: int) -> None:
        self.step(pod, "post-start")
        self.sync_users(pod)
        self.step(pod, "startup-probe")
        until(f"pod {pod} is ready", lambda: self.is_ready(pod), self.pods[pod])

    def stop(self, pod: int) -> None:
        self.step(pod, "pre-stop")
        self.pods[pod].stop()
        assert self.pods[pod].wait(timeout=WITHIN_SECONDS)["StatusCode"] == 0

    def start(self, pod: int) -> None:
        self.pods[pod].start()
        self.settle(pod)

    def roll(self) -> None:
        for pod in reversed(range(len(self.pods))):
            self.stop(pod)
            self.start(pod)

    def request(self, url: str, *flags: str) -> tuple[int, str]:
        output = self.client.exec_run(["curl", "-sS", "--cacert", CA, "-w", "%{http_code}", *flags, url])[1].decode()
        return int(output[-3:]), output[:-3]

    def admin(self, pod: int, method: str, path: str, body: object = None) -> Any:
        flags = ["-u", f"{USER}:{PASSWORD}"] if self.values.users else []
        flags += ["--json", json.dumps(body)] if body else []
        for _ in range(TRIES):
            status, text = self.request(f"https://{host(pod)}:9644/v1/{path}", "-X", method, *flags)
            if status < 500:
                break
            time.sleep(PAUSE_SECONDS)
        if status != 200:
            raise RefusedError(f"{method} {path}: {status} {text}")
        return json.loads(text)

    def node_id(self, pod: int) -> int:
        return self.admin(pod, "GET", "node_config")["node_id"]

    def leader(self, asked: int = 0) -> int:
        path = "partitions/redpanda/controller/0"

        def has_leader() -> bool:
            # Without one, a secured node cannot check the login.
            with tolerating("has no leader"):
                return bool(self.admin(asked, "GET", path)["leader_id"] >= 0)
            return False

        until("there is a leader", has_leader)
        leader = self.admin(asked, "GET", path)["leader_id"]
        return next(pod for pod in range(len(self.pods)) if self.node_id(pod) == leader)

    def is_ready(self, pod: int) -> bool:
        """The sidecar's readiness probe."""
        health = self.admin(pod, "GET", "cluster/health_overview")
        if health["is_healthy"]:
            return True
        summary = self.admin(pod, "GET", "partitions/local_summary")
        return (
            self.admin(pod, "GET", f"brokers/{self.node_id(pod)}")["membership_status"] == "active"
            and not self.admin(pod, "GET", "maintenance")["draining"]
            and summary["leaderless"] == summary["under_replicated"] == 0
            and health["controller_id"] >= 0
        )

    def sync_users(self, pod: int) -> None:
        """What the sidecar does at its start, and when the users' Secret changes."""
        if not self.values.users:
            return
        leader, users = self.leader(pod), {USER: PASSWORD, **self.values.users}
        for name, password in users.items():
            user = {"username": name, "password": password, "algorithm": f"SCRAM-SHA-{256 if name == USER else 512}"}
            with tolerating("already exists"):
                self.admin(leader, "POST", "security/users", user)
                continue
            self.admin(leader, "PUT", f"security/users/{name}", user)
        # The sidecar only logs a refusal. It gets one while the leader's files have a superuser that was removed.
        with tolerating("own settings"):
            self.admin(leader, "PUT", "cluster_config", {"upsert": {"superusers": list(users)}, "remove": []})

    def run_job(self) -> None:
        """The job after each installation and upgrade."""
        leader, properties = self.leader(), yaml.safe_load((self.folder / ".bootstrap.yaml").read_text())
        if self.values.licence:
            self.admin(leader, "PUT", "features/license", self.values.licence)
        assert properties.keys() <= self.admin(0, "GET", "cluster_config/schema")["properties"].keys()
        assert self.admin(leader, "PUT", "cluster_config", {"upsert": properties, "remove": []})["config_version"] > 0
        assert not any(it["invalid"] or it["restart"] for it in self.admin(leader, "GET", "cluster_config/status"))
        self.admin(0, "PUT", "debug/restart_service?service=schema-registry")

    def console(self) -> list[int]:
        """Returns the statuses that Console gets at the admin port and the registry. Only the second gets its login."""
        login = ["-u", f"{USER}:{PASSWORD}"] if self.values.users else []
        base = f"https://{host(0)}"
        return [self.request(f"{base}:9644/v1/brokers")[0], self.request(f"{base}:8081/subjects", *login)[0]]
