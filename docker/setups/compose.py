"""Starts the services of a compose file in a runtime. It refuses any key that it does not implement."""

import shlex
import shutil
from pathlib import Path
from typing import Any

import yaml
from containers import WITHIN_SECONDS, Container, Runtime, Spec, until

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
        """Starts the services in the file's order. Returns when all are healthy, and all jobs have succeeded."""
        for name, service in self.services.items():
            needs = service.get("depends_on", [])
            for other in needs if isinstance(needs, dict) else []:
                self.settle(other)
            self.runtime.create(spec_of(name, service, self.folder)).start()
        for name in self.services:
            self.settle(name)
        return self.runtime.containers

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
