"""Azurite, Microsoft's emulator of Blob Storage: on loopback, with a test key, one container and no telemetry."""

import base64
import contextlib
import email.utils
import hmac
import http.client
import os
import shutil
from pathlib import Path

from harness import HOST, Case, run, tools, until
from harness.store import BUCKET, Store

PACKAGE = Path(__file__).with_name("npm")
ACCOUNT, SECRET = "myaccount", b"katomic-test-secret"
KEY = base64.b64encode(SECRET).decode()
FLAGS = ["--disableTelemetry", "--inMemoryPersistence", "--blobHost", HOST, "--blobKeepAliveTimeout", 60]


def program() -> Path:
    def install(to: Path) -> None:
        run("npm", "ci", "--no-audit", "--no-fund", "--ignore-scripts", cwd=shutil.copytree(PACKAGE, to))

    folder = tools.cached("azurite", (PACKAGE / "package-lock.json").read_text(), install)
    return folder / "node_modules/.bin/azurite-blob"


class Azurite(Store):
    """Runs the server, and puts its account and key into the environment of all later processes."""

    def __init__(self, case: Case) -> None:
        (self.port,) = case.ports(1)
        variables = {"PATH": os.environ["PATH"], "HOME": str(case.home), "AZURITE_ACCOUNTS": f"{ACCOUNT}:{KEY}"}
        self.process = case.spawn("azurite", [program(), *FLAGS, "--blobPort", self.port], env=variables)
        self.endpoint, self.bucket, self.pid = f"http://{HOST}:{self.port}/{ACCOUNT}", BUCKET, self.process.child.pid
        until("Azurite has the container", self.is_ready, 300, 0.5, (OSError,))
        os.environ |= {"AZURE_STORAGE_ACCOUNT": ACCOUNT, "AZURE_STORAGE_KEY": KEY}

    def is_ready(self) -> bool:
        self.process.check_running()
        path = f"/{ACCOUNT}/{BUCKET}"
        headers = {"x-ms-date": email.utils.formatdate(usegmt=True), "x-ms-version": "2023-11-03"}
        # The signature has a line for each of eleven standard headers, which are all absent.
        lines = ["PUT", *[""] * 11, *map(":".join, headers.items()), f"/{ACCOUNT}{path}", "restype:container"]
        signature = base64.b64encode(hmac.digest(SECRET, "\n".join(lines).encode(), "sha256")).decode()
        headers["Authorization"] = f"SharedKey {ACCOUNT}:{signature}"
        with contextlib.closing(http.client.HTTPConnection(HOST, self.port, timeout=30)) as connection:
            connection.request("PUT", f"{path}?restype=container", headers=headers)
            return connection.getresponse().status in (http.HTTPStatus.CREATED, http.HTTPStatus.CONFLICT)

    def url(self, prefix: str) -> str:
        return f"az://{BUCKET}/{prefix}"

    def settings(self, prefix: str) -> list[str]:
        """Returns a node's settings under Redpanda's names, which have none for a prefix."""
        account = f"azure_storage_account={ACCOUNT}", f"azure_container={BUCKET}", f"azure_shared_key={KEY}"
        server = f"api_endpoint={HOST}/{ACCOUNT}", f"api_endpoint_port={self.port}", "disable_tls=true"
        own = [f"katomic.store.url={self.url(prefix)}"] if prefix else []
        return [*own, *(f"cloud_storage_{setting}" for setting in ("enabled=true", *account, *server))]
