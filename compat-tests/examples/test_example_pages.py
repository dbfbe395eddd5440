"""Compares what the manual shows of workers with docs/examples, and runs the commands of that folder's README."""

import os
import re
import shutil
import sys
import textwrap
from pathlib import Path

from example_shop import EXAMPLES, Shop
from harness import HTTP, ROOT, Node, tools
from pytest import mark

PAGE = (EXAMPLES / "README.md").read_text()
SOURCES = {
    "python": "python/worker.py",
    "java": "java/src/main/java/Worker.java",
    "go": "go/main.go",
    "rust": "rust/src/main.rs",
    "plain": "python/plain_worker.py",
    "queue": "python/queue_worker.py",
}
CONSUMES = re.compile(r"[cC]onsumer(\(|\.\w+\()|\.(poll|consume|subscribe|PollRecords|PollFetches)\(")


def is_excerpt(block, source):
    lines, count = (EXAMPLES / source).read_text().splitlines(keepends=True), block.count("\n")
    return any(textwrap.dedent("".join(lines[first : first + count])) == block for first in range(len(lines)))


@mark.stage("examples")
@mark.gate
def test_every_worker_in_the_manual_is_an_excerpt_of_a_linked_example():
    showing = set()
    for page in ROOT / "README.md", ROOT / "docker/README.md", *(ROOT / "docs").rglob("*.md"):
        text = page.read_text()
        if page == ROOT / "README.md":
            # Its demonstration is no worker, and the stage entries-librdkafka runs it.
            text = re.sub(r"^```python\n.*?^```", "", text, count=1, flags=re.DOTALL | re.MULTILINE)
        for block in filter(CONSUMES.search, re.findall(r"^ *```\w*\n(.*?)^ *```", text, re.DOTALL | re.MULTILINE)):
            linked = [source for source in SOURCES.values() if f"{source})" in text]
            assert any(is_excerpt(textwrap.dedent(block), source) for source in linked), f"{page}:\n{block}"
            showing.add(page.name)
    assert showing >= {"outbox.md", "queues.md"}


@mark.stage("examples")
@mark.gate
def test_the_python_examples_ask_for_the_tested_packages():
    tested = re.sub(r"\[.*\]", "", (ROOT / "compat-tests/harness/requirements.txt").read_text()).split()
    wanted = re.findall(r"^\w.*", (EXAMPLES / "python/requirements.txt").read_text(), re.MULTILINE)
    assert wanted and set(wanted) <= set(tested)


@mark.stage("examples-all")
@mark.extended
@mark.parametrize("worker", SOURCES)
def test_the_readmes_command_starts_a_copy_beside_a_new_node(case, worker):
    node = Node(case, [HTTP]).start()
    shop = Shop(case, worker, node.kafka, node.http)
    shutil.copytree(EXAMPLES, case.home, dirs_exist_ok=True, ignore=shutil.ignore_patterns("target"))
    (command,) = re.findall(rf"^\|.*\({SOURCES[worker]}\).*?\| `(.*?)` \|", PAGE, re.MULTILINE)
    shop.command = command.split()
    shop.variables["PATH"] = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    if worker == "rust":
        shop.variables["CARGO_TARGET_DIR"] = str(tools.rust(EXAMPLES / "rust").parent)
    if worker == "queue":
        for line in re.findall(r"^katomic ((?:topic create|group config) .*mail.*)$", PAGE, re.MULTILINE):
            node.cli(*line.split())
    process = shop.start()
    # Java and franz-go have the topic created. librdkafka waits for it.
    case.wait("a subscription", lambda: process.lines("cannot read") or shop.source in node.cli("topic", "list"))
    shop.feed()
    if worker == "queue":
        shop.check_mail()
    else:
        shop.check_outputs()
