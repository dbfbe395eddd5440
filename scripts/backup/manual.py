"""Runs the S3 commands of docs/backup.md. compat-tests/rust/wire/docs/store.rs runs those with a folder."""

import re
import shlex
from pathlib import Path

from processes import Failure, Node, Store, katomic, say, until, verified_batches

PAGE = Path(__file__).parents[2] / "docs/backup.md"
SECTION = "## The store\n"


def commands(store: Store, out: Path) -> list[list[str]]:
    """Returns the arguments of the section's commands, for this store and with data directories in `out`."""
    section = PAGE.read_text().partition(SECTION)[2].partition("\n## ")[0].replace("\\\n", "")
    found = []
    for line in re.findall(r"^    (.*)", section, re.MULTILINE):
        line = line.replace("s3://my-bucket/katomic", store.url("manual")).replace(
            "https://s3.example.com", store.endpoint
        )
        # Without an endpoint, it would go to AWS.
        if not line.startswith("katomic ") or store.endpoint not in line:
            raise Failure(f"this command of {PAGE.name} cannot be run against the test's store: {line}")
        found.append(shlex.split(line.replace("--data-dir ", f"--data-dir {shlex.quote(str(out))}/"))[1:])
    return found


def run(store: Store, out: Path) -> str:
    serve, *others = commands(store, out)
    node, restored = Node(0, out / "data", []), Node(0, out / "restored", [])
    try:
        node.start(serve)
        node.wait_for("ready")
        katomic("topic", "create", "orders", "--bootstrap", node.kafka)
        katomic("topic", "produce", "orders", "--bootstrap", node.kafka, stdin="paid\n")
        source = ["--from", store.url("manual"), "--endpoint", store.endpoint]
        # The applied index may never be restorable: it can precede the first base, or be a progress report.
        until("the backup has the record", lambda: verified_batches(source) == 1, every=0.2)
        for words in others:
            katomic(*words)
        restored.start()
        restored.wait_for("ready")
        if katomic("topic", "consume", "orders", "--bootstrap", restored.kafka) != "paid\n":
            raise Failure("the restored node lacks the record")
    finally:
        node.kill()
        restored.kill()
    say(f"the {1 + len(others)} S3 commands of {PAGE.name} work")
    return f"manual_commands={1 + len(others)}"
