"""Times piping lines into `katomic topic produce` and into `kcat -P`, against one node with fsync on."""

import time
from functools import partial
from pathlib import Path

from harness import Node, run, tools
from harness.measuring import paired, show
from harness.processes import cpu_seconds
from pytest import mark


@mark.stage("bench-pipe", rounds=(11, 5), lines=500_000, bytes=100, partitions=1)
@mark.full
@mark.alone
@mark.profile("release")
def test_katomic_takes_at_most_half_as_long_again_as_kcat(case, size):
    assert size.rounds >= 5, "a result needs at least 5 rounds"
    node = Node(case).start()
    kcat, lines = [*tools.kcat(), "-b", node.kafka, "-t", "piped"], [f"{n:0{size.bytes}}" for n in range(size.lines)]
    Path("lines").write_text("\n".join([*lines, ""]))

    def pipe(*command):
        node.cli("topic", "create", "piped", "--partitions", size.partitions)
        began, cpu = time.monotonic(), cpu_seconds(node.pid)
        run("sh", "-c", 'cat lines | "$@"', "sh", *command)
        figures = {
            "s": time.monotonic() - began,
            "node's CPU µs/record": 1e6 * (cpu_seconds(node.pid) - cpu) / size.lines,
        }
        read = run(*kcat, "-Ceq").splitlines()
        is_same = (read if size.partitions == 1 else sorted(read, key=int)) == lines
        assert is_same, f"the topic does not hold the lines that {command} was given"
        node.cli("topic", "delete", "piped")
        return figures

    ours = partial(pipe, case.binary, "topic", "produce", "piped", "--bootstrap", node.kafka)
    sides = {"katomic": ours, "kcat": partial(pipe, *kcat, "-P", "-Xacks=all")}
    paired("warming up", 1, sides)
    assert (
        show("katomic ÷ kcat", (it["katomic"]["s"] / it["kcat"]["s"] for it in paired("pipe", size.rounds, sides)))
        <= 1.5
    )
