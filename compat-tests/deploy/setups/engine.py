"""The part of a Docker engine's API that Testcontainers uses, over containers that run as processes."""

import contextlib
import io
import json
import re
import struct
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any, ClassVar
from urllib.parse import parse_qs, urlsplit

from containers import Spec
from processes import Process, Processes, run

# The response to both /info and /version.
ABOUT = {
    **dict.fromkeys(["Version", "ServerVersion"], "28.0.0"),
    **dict.fromkeys(["Os", "OSType", "OperatingSystem"], "linux"),
    "ApiVersion": "1.44",
    "MemTotal": 1 << 32,
    "Runtimes": {},
}
LONG_AGO = "2000-01-01T00:00:00Z"


def serve(runtime: Processes) -> str:
    """Starts the server, and returns its DOCKER_HOST."""
    # In this mount namespace, no client can fall back to the socket of a real engine.
    run("mount", "-t", "tmpfs", "tmpfs", "/run")
    Engine.runtime = runtime
    server = ThreadingHTTPServer(("127.0.0.1", 0), Engine)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return f"tcp://127.0.0.1:{server.server_port}"


def inspected(container: Process) -> dict[str, Any]:
    spec, status = container.spec, container.status
    ports = {f"{inner}/tcp": [{"HostIp": "0.0.0.0", "HostPort": str(outer)}] for inner, outer in spec.ports.items()}
    state = {"Status": status, "Running": status == "running", "ExitCode": container.main and container.main.returncode}
    return {
        "Id": spec.name,
        "Name": f"/{spec.name}",
        "State": {**state, "StartedAt": LONG_AGO, "FinishedAt": "0001-01-01T00:00:00Z"},
        "Config": {"Hostname": spec.name, "Tty": False, "Labels": {}, "ExposedPorts": {port: {} for port in ports}},
        "HostConfig": {"NetworkMode": "bridge", "PortBindings": ports},
        "NetworkSettings": {"Ports": ports, "Networks": {}},
    }


def frames(output: bytes) -> bytes:
    """Returns output in the engine's stream format, as standard error."""
    return b"".join(struct.pack(">BxxxI", 2, len(line)) + line for line in output.splitlines(keepends=True))


class Engine(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    runtime: ClassVar[Processes]
    # The exit code and the output of each command that was run in a container.
    results: ClassVar[list[tuple[int, bytes]]] = []

    def log_message(self, *_parts: object) -> None:
        """Only unknown requests are printed."""

    def read_body(self) -> bytes:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        while self.headers.get("Transfer-Encoding") == "chunked":
            size = int(self.rfile.readline(), 16)
            body += self.rfile.read(size + 2)[:size]
            if size == 0:
                break
        return body

    def reply(self, status: int, value: object = None, headers: dict[str, str] | None = None) -> None:
        self.send_response(status)
        for header in (headers or {"Content-Type": "application/json", "Connection": "close"}).items():
            self.send_header(*header)
        self.end_headers()
        self.close_connection = True
        self.wfile.write(b"" if value is None else json.dumps(value).encode())

    def route(self) -> None:
        url, body = urlsplit(self.path), self.read_body()
        match re.sub(r"^/(v[\d.]+/)?", "", url.path).split("/"):
            case ["_ping"]:
                self.reply(200, headers={"Api-Version": str(ABOUT["ApiVersion"]), "Connection": "close"})
            case ["info" | "version"]:
                self.reply(200, ABOUT)
            case ["images" | "containers", "json"] | ["networks"]:
                self.reply(200, [])
            case ["images", *_, "json"]:
                self.reply(200, {"Id": self.runtime.image, "Created": LONG_AGO, "Os": "linux", "Config": {}})
            case ["networks", name, *_]:
                # All containers share one bridge.
                self.reply(201 if name == "create" else 200, {"Id": "bridge", "Name": name})
            case ["containers", "create"]:
                self.create(json.loads(body))
            case ["containers", name, *action]:
                container = next(it for it in self.runtime.created if it.spec.name == name)
                self.act(container, "".join(action), parse_qs(url.query), body)
            case ["exec", number, "start"]:
                self.reply(101, headers={"Connection": "Upgrade", "Upgrade": "tcp"})
                self.wfile.write(frames(self.results[int(number)][1]))
            case ["exec", number, "json"]:
                self.reply(200, {"Running": False, "ExitCode": self.results[int(number)][0]})
            case _:
                raise NotImplementedError(self.requestline)

    do_GET = do_HEAD = do_POST = do_PUT = do_DELETE = route

    def create(self, given: dict[str, Any]) -> None:
        networks = ((given.get("NetworkingConfig") or {}).get("EndpointsConfig") or {}).values()
        spec = Spec(
            f"container-{len(self.runtime.created):04}",
            given.get("Entrypoint"),
            given.get("Cmd"),
            given.get("User"),
            environment=dict(pair.split("=", 1) for pair in given.get("Env") or []),
            aliases=[alias for network in networks for alias in network.get("Aliases") or []],
            ports={int(port.removesuffix("/tcp")): 0 for port in given["ExposedPorts"]},
        )
        self.runtime.create(spec)
        self.reply(201, {"Id": spec.name})

    def act(self, container: Process, action: str, query: dict[str, list[str]], body: bytes) -> None:
        match action:
            case "json":
                self.reply(200, inspected(container))
            case "start":
                container.start()
                self.reply(204)
            case "stop" | "kill" | "":
                container.stop()
                self.reply(204)
            case "archive":
                # An engine's copies take time too, during which a container runs on.
                time.sleep(0.2)
                container.put_archive(query["path"][0], io.BytesIO(body))
                self.reply(200)
            case "exec":
                self.results.append(container.exec_run(json.loads(body)["Cmd"]))
                self.reply(201, {"Id": str(len(self.results) - 1)})
            case "logs":
                self.reply(200)
                with container.log.open("rb") as log, contextlib.suppress(ConnectionError):
                    while query.get("follow") in (["1"], ["true"]) and container.status == "running":
                        self.wfile.write(frames(log.read()))
                        time.sleep(0.1)
                    self.wfile.write(frames(log.read()))
            case _:
                raise NotImplementedError(self.requestline)
