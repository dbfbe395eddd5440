"""Starts the services of a compose file with docker-compose. Without an engine, it implements the keys in KEYS."""

import shlex
import shutil
from pathlib import Path
from typing import Any

import yaml
from containers import WITHIN_SECONDS, Container, Docker, Runtime, Spec, until
from harness import run

KEYS = {"image", "entrypoint", "command", "environment", "networks", "ports", "volumes", "healthcheck", "depends_on"}


def words(value: str | list[str] | None) -> list[str] | None:
    return shlex.split(value) if isinstance(value, str) else value


def spec_of(name: str, service: dict[str, Any], folder: Path) -> Spec:
    assert set(service) <= KEYS, f"{name} has unknown keys: {set(service) - KEYS}"
    ports = [port.split(":") for port in service.get("ports", [])]
    return Spec(
        name,
        entrypoint=words(service.get("entrypoint")),
        command=words(service.get("command")),
        environment=service.get("environment", {}),
        aliases=service.get("networks", {}).get("default", {}).get("aliases", []),
        ports={int(inner): int(outer) for _, outer, inner in ports},
        volumes=[f"{folder}{volume[1:]}" if volume[0] == "." else volume for volume in service.get("volumes", [])],
    )


class Compose:
    def __init__(self, runtime: Runtime, name: str) -> None:
        """Copies the set-up's folder, so that the image's user can read it and the test can add files."""
        self.runtime, self.folder = runtime, runtime.work / "files"
        shutil.copytree(Path(__file__).parent / name, self.folder, copy_function=shutil.copyfile)
        self.folder.chmod(0o755)
        self.services = yaml.safe_load((self.folder / "compose.yaml").read_text().replace("$$", "$"))["services"]

    def up(self) -> dict[str, Container]:
        """Returns the services in the file's order, when all are healthy and all jobs have succeeded."""
        if isinstance(self.runtime, Docker):
            self.start_in_engine(self.runtime)
        else:
            self.start_in_order()
        for name in self.services:
            self.settle(name)
        return self.runtime.containers

    def start_in_engine(self, docker: Docker) -> None:
        try:
            run("docker-compose", "up", "--detach", cwd=self.folder, seconds=3 * WITHIN_SECONDS)
        finally:
            # The report of a failure shows their logs.
            found = {it.labels["com.docker.compose.service"]: it for it in docker.client.containers.list(all=True)}
            docker.containers.update({name: found[name] for name in self.services if name in found})

    def start_in_order(self) -> None:
        for name, service in self.services.items():
            needs = service.get("depends_on", [])
            for other in needs if isinstance(needs, dict) else []:
                self.settle(other)
            self.runtime.create(spec_of(name, service, self.folder)).start()

    def settle(self, name: str) -> None:
        """Waits for a service's health check, or for the end of a job, which is a service without ports."""
        service, container = self.services[name], self.runtime.containers[name]
        if test := service.get("healthcheck", {}).get("test"):
            kind, *rest = ["CMD-SHELL", test] if isinstance(test, str) else test
            command = ["/bin/sh", "-c", *rest] if kind == "CMD-SHELL" else rest
            until(f"{name} is healthy", lambda: container.exec_run(command)[0] == 0, container)
        elif "ports" not in service:
            code = container.wait(timeout=WITHIN_SECONDS)["StatusCode"]
            assert code == 0, f"the job {name} exited with {code}"
