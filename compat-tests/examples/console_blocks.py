"""Types the commands of a page's console blocks into one shell beside a new node, and compares their output."""

import os
import re
import sys
import textwrap
from functools import partial
from pathlib import Path

from harness import HTTP, REGISTRY, ROOT, Case, Node

COMMAND = re.compile(r"^\$ ((?:.*\\\n)*.*)\n", re.MULTILINE)
END_OF_OUTPUT = "--- the command has ended"


def matches(shown: str, printed: str) -> re.Match[str] | None:
    pieces = (re.escape(" ".join(piece.split())) for piece in shown.split("…"))
    return re.fullmatch(".*".join(pieces), " ".join(printed.split()))


def on_ports_of(node: Node, text: str) -> str:
    addresses = {"9092": node.kafka, "9644": node.admin, "8082": node.http, "8081": node.registry}
    return re.sub(r"(?:127\.0\.0\.1|localhost):(\d+)", lambda found: addresses.get(found[1], found[0]), text)


def play(case: Case, blocks: list[tuple[str, str]], more: dict[str, str]) -> None:
    """A block is a pair of settings for the node and its text. `more` has further variables for the shell."""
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
    shell = case.spawn("shell", ["bash", "-c", script], cwd=folder, env=variables | more)
    case.checks.append(shell.check_running)

    def outputs_from(at: int) -> list[str]:
        return shell.output().split(END_OF_OUTPUT)[at:-1]

    for at, (command, shown) in enumerate(zip(parts[::2], parts[1::2], strict=True)):
        printed = case.wait(command, partial(outputs_from, at), 0.05)[0]
        assert matches(shown, printed), f"$ {command}\n{printed.strip()}\nbut the page shows:\n{shown}"
