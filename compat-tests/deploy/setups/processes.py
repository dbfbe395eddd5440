"""Runs containers without an engine. The caller must be in mount, network and PID namespaces of its own.

Each container has its own root directory, host name, address on a bridge and the image's user. Its files are the
image's, over this machine's /usr, which stands in for Debian's. The entry point and the user are read from the
Dockerfile.
"""

import contextlib
import io
import json
import os
import socket
import subprocess
import tarfile
import threading
from pathlib import Path
from typing import Any

from containers import Container, Runtime, Spec, until
from harness import ROOT

PATH = "/usr/sbin:/usr/bin:/sbin:/bin"
# A range for documentation. Nothing leaves the namespace.
SUBNET = "192.0.2"


def run(*command: object) -> None:
    subprocess.run([str(word) for word in command], check=True)


def instruction(name: str) -> str:
    """Returns the argument of an instruction in the Dockerfile's stage for this image."""
    stage = (ROOT / "docker/Dockerfile").read_text().split(" AS redpanda\n")[1].split("\nFROM ")[0]
    return next(line.removeprefix(f"{name} ") for line in stage.splitlines() if line.startswith(f"{name} "))


def pump(source: socket.socket, sink: socket.socket) -> None:
    with contextlib.suppress(OSError):
        while data := source.recv(1 << 16):
            sink.sendall(data)
    with contextlib.suppress(OSError):
        sink.shutdown(socket.SHUT_RDWR)


def publish(listener: socket.socket, target: tuple[str, int]) -> None:
    """Forwards the connections of a published port."""
    while True:
        client, _ = listener.accept()
        try:
            server = socket.create_connection(target)
        except OSError:
            client.close()
            continue
        for ends in (client, server), (server, client):
            threading.Thread(target=pump, args=ends, daemon=True).start()


class Process:
    """A container."""

    def __init__(self, spec: Spec, root: Path, number: int) -> None:
        self.spec, self.root, self.address = spec, root, f"{SUBNET}.{number}"
        self.short_id, self.log = spec.name, root.with_name(f"{spec.name}.log")
        self.log.touch()
        self.main: subprocess.Popen[bytes] | None = None
        # This process only holds the container's namespaces. It prints a line once they exist.
        holder = ["unshare", "--net", "--uts", "sh", "-c", 'hostname "$0" && echo && exec sleep infinity', spec.name]
        self.holder = subprocess.Popen(holder, stdout=subprocess.PIPE)
        assert self.holder.stdout and self.holder.stdout.readline(), "unshare failed"
        self.enter = ["nsenter", f"--target={self.holder.pid}", "--net", "--uts"]
        run("ip", "link", "add", f"veth{number}", "type", "veth", "peer", "name", "eth0", "netns", self.holder.pid)
        run("ip", "link", "set", f"veth{number}", "master", "br0", "up")
        inside = f"ip link set lo up; ip address add {self.address}/24 dev eth0; ip link set eth0 up"
        run(*self.enter, "sh", "-ec", inside)
        for inner, outer in spec.ports.items():
            listener = socket.create_server(("127.0.0.1", outer))
            spec.ports[inner] = listener.getsockname()[1]
            threading.Thread(target=publish, args=(listener, (self.address, inner)), daemon=True).start()

    def spawn(self, command: list[str], output: Any) -> subprocess.Popen[bytes]:
        user, group = (self.spec.user or instruction("USER")).replace("root", "0").split(":")
        enter = [*self.enter, f"--root={self.root}", f"--wd={self.root}", f"--setuid={user}", f"--setgid={group}"]
        variables = {"PATH": PATH, "HOSTNAME": self.spec.name, **self.spec.environment}
        return subprocess.Popen(
            [*enter, *command], env=variables, stdin=subprocess.DEVNULL, stdout=output, stderr=subprocess.STDOUT
        )

    def start(self) -> None:
        entrypoint, command = self.spec.entrypoint, self.spec.command
        if entrypoint is None:
            entrypoint, command = json.loads(instruction("ENTRYPOINT")), command or json.loads(instruction("CMD"))
        with self.log.open("ab") as log:
            self.main = self.spawn([*entrypoint, *(command or [])], log)

    @property
    def status(self) -> str:
        return "created" if self.main is None else "running" if self.main.poll() is None else "exited"

    def reload(self) -> None:
        """The status is always current."""

    def stop(self) -> None:
        if self.main:
            self.main.terminate()
            until("the container stops", lambda: self.status == "exited")

    def wait(self, *, timeout: int) -> dict[str, int]:
        assert self.main, "the container was not started"
        return {"StatusCode": self.main.wait(timeout)}

    def logs(self, **_streams: bool) -> bytes:
        return self.log.read_bytes()

    def exec_run(self, cmd: list[str]) -> tuple[int, bytes]:
        process = self.spawn(cmd, subprocess.PIPE)
        output, _ = process.communicate(timeout=60)
        return process.returncode, output

    def put_archive(self, path: str, data: io.BytesIO) -> bool:
        # Each file appears whole, because a script in the container may be waiting for it.
        with tarfile.open(fileobj=data) as tar:
            for entry in (it for it in tar if not it.isdir()):
                content, partial = tar.extractfile(entry), self.root / "tmp" / ".partial"
                assert content, f"{entry.name} is no file"
                partial.write_bytes(content.read())
                partial.chmod(entry.mode)
                partial.rename(self.root / path.lstrip("/") / entry.name.lstrip("/"))
        return True


class Processes(Runtime):
    def __init__(self, files: Path, work: Path) -> None:
        super().__init__("katomic:redpanda", work)
        assert os.getpid() == 1, "this needs namespaces of its own; use run.sh"
        self.files = files
        self.created: list[Process] = []
        run("ip", "link", "set", "lo", "up")
        run("ip", "link", "add", "name", "br0", "type", "bridge")
        run("ip", "address", "add", f"{SUBNET}.1/24", "dev", "br0")
        run("ip", "link", "set", "br0", "up")

    def create(self, spec: Spec) -> Container:
        process = Process(spec, self.lay_out(spec), len(self.created) + 2)
        self.created.append(process)
        self.containers[spec.name] = process
        hosts = self.work / "hosts"
        # Unlike DNS, this file does not match a name with a final dot unless it lists it.
        names = " ".join(f"{name} {name}." for name in [spec.name, *spec.aliases])
        with hosts.open("a") as file:
            file.write(f"{process.address} {names}\n")
        return process

    def lay_out(self, spec: Spec) -> Path:
        root, hosts = self.work / f"root-{spec.name}", self.work / "hosts"
        root.mkdir()
        run("cp", "-a", *(path for path in self.files.iterdir() if path.name != "usr"), root)
        for name in "usr", "dev", "proc", "tmp":
            (root / name).mkdir()
        (root / "tmp").chmod(0o1777)
        for name in "bin", "sbin", "lib", "lib64":
            (root / name).symlink_to(f"usr/{name}")
        (root / "etc/nsswitch.conf").write_text("hosts: files\n")
        # Debian's awk is a link into this folder.
        (root / "etc/alternatives").mkdir(exist_ok=True)
        (root / "etc/alternatives/awk").symlink_to(Path("/usr/bin/awk").resolve())
        if not hosts.exists():
            hosts.write_text("127.0.0.1 localhost\n")
        run("mount", "-t", "overlay", "overlay", "-o", f"lowerdir={self.files}/usr:/usr", root / "usr")
        run("mount", "--rbind", "/dev", root / "dev")
        run("mount", "--rbind", "/proc", root / "proc")
        for volume in [f"{hosts}:/etc/hosts", *spec.volumes]:
            self.mount(root, *volume.split(":"))
        return root

    def mount(self, root: Path, source: str, target: str, mode: str = "rw") -> None:
        outer = Path(source) if source.startswith("/") else self.work / f"volume-{source}"
        inner = root / target.lstrip("/")
        if not outer.exists():
            # As in Docker, a new volume begins as a copy of the image's directory, with its owner.
            run("cp", "-a", inner, outer)
        if outer.is_dir():
            inner.mkdir(parents=True, exist_ok=True)
        else:
            inner.touch()
        run("mount", "--bind", "-o", mode, outer, inner)

    def close(self) -> None:
        """Everything ends with this process's namespaces."""
