"""Runs the buckets' commands of docs/reference/backup.md.

compat-tests/rust/wire/docs/store.rs runs the guide's commands, with a folder.
"""

import re
import shlex
from pathlib import Path

from commands import verified_batches
from harness import Case, Failure, Node, run, until
from harness.store import Store

PAGE = Path(__file__).parents[3] / "docs/reference/backup.md"


def commands(store: Store, heading: str) -> list[list[str]]:
    """Returns the arguments of a section's commands, for this store."""
    section = PAGE.read_text().partition(f"### {heading}\n")[2].partition("\n#")[0].replace("\\\n", "")
    found = []
    for line in re.findall(r"^    (.*)", section, re.MULTILINE):
        line = re.sub("://my-(bucket|container)/katomic", f"://{store.bucket}/manual", line)
        line = line.replace("https://s3.example.com", store.endpoint)
        # Without an endpoint, it would go to the cloud.
        if "endpoint" not in line:
            line += f" --{'set katomic.store.' if ' serve ' in line else ''}endpoint={store.endpoint}"
        is_keyless = re.search("credentials.source.(?!environment)", line)
        if not line.startswith("katomic ") or store.endpoint not in line or is_keyless:
            raise Failure(f"this command of {PAGE.name} cannot be run against the test's store: {line}")
        found.append(shlex.split(line)[1:])
    return found


def check(case: Case, store: Store, heading: str) -> None:
    serve, *others = commands(store, heading)
    node, restored = Node(case), Node(case, node_id=0)
    restored.directory = case.home / "restored"
    node.launch([*serve, *node.arguments()]).ready()
    node.cli("topic", "create", "orders")
    node.cli("topic", "produce", "orders", stdin="paid\n")
    source = ["--from", store.url("manual"), "--endpoint", store.endpoint]
    # The applied index may never be restorable: it can precede the first base, or be a progress report.
    until("the backup has the record", lambda: verified_batches(case, source) == 1, 120, every=0.2)
    for words in others:
        run(case.binary, *words)
    restored.start()
    if restored.cli("topic", "consume", "orders") != "paid\n":
        raise Failure("the restored node lacks the record")
