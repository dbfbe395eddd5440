"""Drives a headless Chromium through its DevTools pipe, which needs no driver and no port."""

import base64
import fcntl
import json
import os
import select
import subprocess
import time
from pathlib import Path
from typing import Any

WAIT_SECONDS = 60
FLAGS = [
    "--headless",
    "--disable-gpu",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
    "--hide-scrollbars",
    "--remote-debugging-pipe",
]


class Failure(Exception):
    """The page does not do what is expected."""


class Browser:
    """One tab. Any uncaught exception of the page, and any dialog, is a failure."""

    def __init__(self, directory: Path) -> None:
        commands, self.commands = os.pipe()
        self.replies, replies = os.pipe()

        def connect() -> None:
            # Chromium reads descriptor 3 and writes 4. The pipes may have those numbers, so move them away first.
            moved = [fcntl.fcntl(pipe, fcntl.F_DUPFD_CLOEXEC, 5) for pipe in (commands, replies)]
            os.dup2(moved[0], 3)
            os.dup2(moved[1], 4)

        # Chromium does not start as root with its sandbox.
        flags = [*FLAGS, f"--user-data-dir={directory / 'browser'}", *(["--no-sandbox"] if os.geteuid() == 0 else [])]
        with (directory / "browser.log").open("w") as log:
            self.process = subprocess.Popen(
                ["chromium", *flags], stdout=log, stderr=log, preexec_fn=connect, close_fds=False
            )
        os.close(commands)
        os.close(replies)
        self.unread, self.number = b"", 0
        self.session: dict[str, str] = {}
        tab = self.call("Target.createTarget", url="about:blank")
        self.session = self.call("Target.attachToTarget", flatten=True, **tab)
        self.call("Runtime.enable")
        self.call("Page.enable")

    def close(self) -> None:
        # Chromium exits when its pipe closes.
        os.close(self.commands)
        try:
            self.process.wait(WAIT_SECONDS)
        except subprocess.TimeoutExpired:
            self.process.kill()

    def receive(self) -> Any:
        while b"\0" not in self.unread:
            is_ready = select.select([self.replies], [], [], 2 * WAIT_SECONDS)[0]
            more = os.read(self.replies, 1 << 20) if is_ready else b""
            if not more:
                raise Failure("Chromium does not answer; see browser.log")
            self.unread += more
        message, self.unread = self.unread.split(b"\0", 1)
        return json.loads(message)

    def call(self, method: str, **params: Any) -> Any:
        self.number += 1
        command = {"id": self.number, "method": method, "params": params, **self.session}
        os.write(self.commands, json.dumps(command).encode() + b"\0")
        while (message := self.receive()).get("id") != self.number:
            if message.get("method") in ("Runtime.exceptionThrown", "Page.javascriptDialogOpening"):
                raise Failure(f"the page caused {message}")
        if "error" in message or "exceptionDetails" in message["result"]:
            raise Failure(f"{method}: {message}")
        return message["result"]

    def evaluate(self, expression: str) -> Any:
        return self.call("Runtime.evaluate", expression=expression, returnByValue=True)["result"].get("value")

    def open(self, url: str) -> None:
        self.call("Page.navigate", url=url)

    def expect(self, *present: str, absent: tuple[str, ...] = ()) -> None:
        """Waits until the visible text has all of `present` and none of `absent`. Cells are separated by tabs."""
        deadline = time.monotonic() + WAIT_SECONDS
        while True:
            text = self.evaluate("document.body?.innerText ?? ''")
            wrong = [part for part in present if part not in text] + [part for part in absent if part in text]
            if not wrong:
                return
            if time.monotonic() > deadline:
                raise Failure(f"missing or unwanted: {wrong} in {text[:3000]!r}")
            time.sleep(0.1)

    def click(self, text: str) -> None:
        """Follows the first link whose text starts with `text`."""
        self.evaluate(f"[...document.links].find(link => link.innerText.startsWith({json.dumps(text)})).click()")

    def search(self, text: str) -> None:
        self.evaluate("document.getElementById('search').focus(); document.getElementById('search').select()")
        self.call("Input.insertText", text=text)

    def picture(self, path: Path, width: int = 1200, scheme: str = "light") -> None:
        """Takes a screenshot in a window of this width. The page must not be wider than the window."""
        self.call("Emulation.setDeviceMetricsOverride", width=width, height=1100, deviceScaleFactor=1, mobile=False)
        self.call("Emulation.setEmulatedMedia", features=[{"name": "prefers-color-scheme", "value": scheme}])
        path.write_bytes(base64.b64decode(self.call("Page.captureScreenshot")["data"]))
        if (needed := self.evaluate("document.documentElement.scrollWidth")) > width:
            raise Failure(f"{path.name} needs {needed} pixels in a window of {width}")
