"""Runs the console blocks that the manual marks with `<!-- run -->`, and compares their output.

A page has one new node and one shell. `<!-- run: NAME=VALUE -->` gives the node settings, and `…` stands for any text.
"""

import os
import re
import sys
import textwrap
from pathlib import Path

from harness import HTTP, REGISTRY, ROOT, Node
from pytest import mark

pytestmark = [mark.stage("manual-examples"), mark.gate, mark.profile("debug")]

MARK = re.compile(r"^ *<!-- run\b:?(.*?)-->\n", re.MULTILINE)
BLOCK = re.compile(MARK.pattern + r"\s*```console\n((?s:.*?))^ *```", re.MULTILINE)
COMMAND = re.compile(r"^\$ ((?:.*\\\n)*.*)\n", re.MULTILINE)
PAGES = [page for page in (ROOT / "README.md", *sorted(ROOT.glob("docs/**/*.md"))) if MARK.search(page.read_text())]
END_OF_OUTPUT = "--- the command has ended"


def matches(shown, printed):
    pieces = (re.escape(" ".join(piece.split())) for piece in shown.split("…"))
    return re.fullmatch(".*".join(pieces), " ".join(printed.split()))


def on_ports_of(node, text):
    addresses = {"9092": node.kafka, "9644": node.admin, "8082": node.http, "8081": node.registry}
    return re.sub(r"(?:127\.0\.0\.1|localhost):(\d+)", lambda found: addresses.get(found[1], found[0]), text)


def test_an_output_may_differ_only_in_white_space_and_at_an_ellipsis():
    assert matches("NAME  LAG\norders …\n", "NAME LAG\norders 3\ninvoices 0\n")
    assert not matches("orders 1 2", "orders 12")
    assert not matches("", "error")


@mark.parametrize("page", PAGES, ids=lambda page: str(page.relative_to(ROOT)))
def test_the_commands_print_what_the_page_shows(case, page):
    text = page.read_text()
    blocks = BLOCK.findall(text)
    assert len(blocks) == len(MARK.findall(text)), "a mark has no console block"
    node = Node(case, [HTTP, REGISTRY, *" ".join(settings for settings, _ in blocks).split()]).start()
    case.wait("queues", lambda: node.metric("katomic_feature_level") == node.metric("katomic_feature_level_supported"))
    before, *parts = COMMAND.split(on_ports_of(node, "".join(textwrap.dedent(block) for _, block in blocks)))
    assert parts and not before, "a block begins with a command"
    folder, programs = case.home / "reader", case.home / "bin"
    for link, target in (folder / "docs", ROOT / "docs"), (programs / "katomic", Path(case.binary).resolve()):
        link.parent.mkdir()
        link.symlink_to(target)
    variables = {
        "PATH": f"{programs}:{Path(sys.executable).parent}:{os.environ['PATH']}",
        "HOME": str(folder),
        "LANG": "C.UTF-8",
        "KATOMIC_BOOTSTRAP": node.kafka,
        "KATOMIC_ADMIN_ADDR": node.admin,
        "KATOMIC_HTTP": node.http,
        "RPK_BROKERS": node.kafka,
        "RPK_ADMIN_HOSTS": node.admin,
        "RPK_REGISTRY_HOSTS": node.registry,
    }
    # The shell stays until the case ends its process group, which has the workers that a page starts.
    script = "".join(f"{command}\necho '{END_OF_OUTPUT}'\n" for command in parts[::2]) + "sleep infinity"
    shell = case.spawn("shell", ["bash", "-c", script], cwd=folder, env=variables)
    case.checks.append(shell.check_running)
    for at, (command, shown) in enumerate(zip(parts[::2], parts[1::2], strict=True)):
        printed = case.wait(command, lambda at=at: shell.output().split(END_OF_OUTPUT)[at:-1], 0.05)[0]
        assert matches(shown, printed), f"$ {command}\n{printed.strip()}\nbut the page shows:\n{shown}"
