"""What a set-up needs of a container runtime, and that runtime on a Docker engine."""

import importlib
import io
import os
import tarfile
import time
from abc import ABC, abstractmethod
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Protocol

WITHIN_SECONDS = 60


@dataclass
class Spec:
    """A container of the image. What is None is taken from the image."""

    name: str
    entrypoint: list[str] | None = None
    command: list[str] | None = None
    user: str | None = None
    environment: dict[str, str] = field(default_factory=dict)
    aliases: list[str] = field(default_factory=list)
    # The port on 127.0.0.1 for each published port. Without an engine, a free one replaces 0.
    ports: dict[int, int] = field(default_factory=dict)
    # SOURCE:TARGET[:ro], where the source is an absolute path or the name of a volume.
    volumes: list[str] = field(default_factory=list)


class Container(Protocol):
    """The part of the Docker SDK's container that the set-ups and Testcontainers use."""

    @property
    def status(self) -> str: ...
    def start(self) -> None: ...
    def stop(self) -> None: ...
    def reload(self) -> None: ...
    def wait(self, *, timeout: int) -> dict[str, int]: ...
    def logs(self) -> bytes: ...
    def exec_run(self, cmd: list[str]) -> tuple[int, bytes]: ...
    def put_archive(self, path: str, data: io.BytesIO) -> bool: ...


class Runtime(ABC):
    """Creates the containers of one set-up, in one network."""

    def __init__(self, image: str, work: Path) -> None:
        self.image, self.work = image, work
        self.containers: dict[str, Container] = {}

    @abstractmethod
    def create(self, spec: Spec) -> Container: ...

    @abstractmethod
    def close(self) -> None: ...


class Docker(Runtime):
    """The engine of docker/engine.sh, which runs one set-up at a time."""

    def __init__(self, work: Path) -> None:
        super().__init__("katomic:redpanda", work)
        socket = f"unix://{os.environ['TEST_ENGINE']}/docker.sock"
        # mypy would take `import docker` for this repository's folder.
        self.client = importlib.import_module("docker").DockerClient(socket)
        self.network = self.client.networks.create(work.name).name

    def create(self, spec: Spec) -> Container:
        endpoint = self.client.api.create_endpoint_config(aliases=[spec.name, *spec.aliases])
        container = self.client.containers.create(
            self.image,
            command=spec.command,
            entrypoint=spec.entrypoint,
            user=spec.user,
            hostname=spec.name,
            environment=spec.environment,
            network=self.network,
            networking_config={self.network: endpoint},
            ports={f"{inner}/tcp": ("127.0.0.1", outer) for inner, outer in spec.ports.items()},
            volumes=spec.volumes,
        )
        self.containers[spec.name] = container
        return container

    def close(self) -> None:
        for container in self.client.containers.list(all=True):
            container.remove(force=True)
        for volume in self.client.volumes.list():
            volume.remove()
        self.client.networks.prune()


def until(what: str, is_so: Callable[[], object], *running: Container) -> None:
    """Waits for a condition, and gives up at once if one of the containers has ended."""
    deadline = time.monotonic() + WITHIN_SECONDS
    while not is_so():
        for container in running:
            container.reload()
            assert container.status == "running", f"a container ended before {what}"
        assert time.monotonic() < deadline, f"not within {WITHIN_SECONDS} s: {what}"
        time.sleep(0.2)


def shell(container: Container, script: str) -> str:
    """Runs a script in a container, and returns its output. It must succeed."""
    code, output = container.exec_run(["/bin/sh", "-ec", script])
    assert code == 0, f"`{script}` exited with {code}: {output.decode()}"
    return output.decode()


def copy(container: Container, source: Path, target: str, mode: int) -> None:
    """Copies a file into a container, where it belongs to root."""
    archive, content = io.BytesIO(), source.read_bytes()
    with tarfile.open(fileobj=archive, mode="w") as tar:
        entry = tarfile.TarInfo(Path(target).name)
        entry.size, entry.mode = len(content), mode
        tar.addfile(entry, io.BytesIO(content))
    archive.seek(0)
    container.put_archive(str(Path(target).parent), archive)
