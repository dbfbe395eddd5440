"""Starts real consumers, and checks every record that they deliver.

Each client's program takes a number of consumers and their settings as NAME=VALUE, and prints `ready`. All its
consumers obey the input lines `add|pause|resume TOPIC PARTITION...`. They print `error CONSUMER TEXT` and
`read CONSUMER TOPIC PARTITION OFFSET KEY`. A reset takes them to the first record, so it shows as a repetition.
"""

import functools
import re
import subprocess
import sys
from collections import Counter
from collections.abc import Iterable, Sequence
from pathlib import Path

from fan_topics import RECORD_BYTES, Topic
from harness import COMPAT, Cluster, Failure, Node, run, tools
from harness.network import Host

HERE = Path(__file__).parent
MOVABLE, OLD = ("java", "librdkafka", "franz-go"), "old-franz-go"


@functools.cache
def programs() -> dict[str, list[object]]:
    """The old franz-go is the same program, with the versions of the client suite."""
    path = tools.class_path(COMPAT / "java/kafka-clients", HERE / "FanReader.java", profile="4.4")
    return {
        "java": [*tools.JVM, "-cp", path, "FanReader"],
        "librdkafka": [sys.executable, HERE / "librdkafka_reader.py"],
        "franz-go": [tools.go(HERE / "go")],
        OLD: [tools.go(HERE / "go", pins=COMPAT / "go/franz-go")],
    }


class Readers:
    """One process with `count` consumers. Without a host, it runs on loopback."""

    def __init__(
        self, cluster: Cluster, client: str, count: int = 1, host: Host | None = None, settings: Sequence[str] = ()
    ) -> None:
        self.case, self.count, self.host = cluster.case, count, host
        self.name = f"{client}-{len(list(self.case.home.glob('*.records')))}"
        command = [*programs()[client], count, f"bootstrap.servers={cluster.bootstrap}", *settings]
        records = self.case.home / f"{self.name}.records"
        with records.open("w") as out:
            self.process = (host or self.case).spawn(self.name, command, stdin=subprocess.PIPE, stdout=out)
        self.output, self.unfinished_line = self.case.enter_context(records.open()), ""
        self.is_ready = False
        self.errors: list[str] = []
        # Both by consumer, topic and partition.
        self.delivered = Counter[tuple[int, str, int]]()
        self.offsets: dict[tuple[int, str, int], int] = {}
        # TCP's counters by local and remote address. A closed connection keeps those that were last seen.
        self.sockets: dict[tuple[str, str], dict[str, str]] = {}
        self.case.checks.append(self.check)

    def check(self) -> None:
        self.process.check_running()
        *lines, self.unfinished_line = (self.unfinished_line + self.output.read()).split("\n")
        for line in lines:
            match line.split():
                case ["ready"]:
                    self.is_ready = True
                case ["read", consumer, topic, partition, offset, key]:
                    at = int(consumer), topic, int(partition)
                    if key != str(self.delivered[at]) or int(offset) <= self.offsets.get(at, -1):
                        due = f"key {self.delivered[at]} after offset {self.offsets.get(at)}"
                        raise Failure(f"{self.name} repeated or skipped a record: `{line}` instead of {due}")
                    self.delivered[at] += 1
                    self.offsets[at] = int(offset)
                case _:
                    self.errors.append(line)
        self.process.forbid(f"{self.name} reset an offset", "out of range", "OFFSET_OUT_OF_RANGE", "runcation detected")

    def tell(self, command: str, topic: Topic, partitions: Iterable[int] = ()) -> None:
        assert self.process.child.stdin
        words = command, topic.name, *(partitions or topic.partitions)
        self.process.child.stdin.write(f"{' '.join(map(str, words))}\n".encode())

    def totals(self) -> list[int]:
        """Returns how many records each consumer has delivered."""
        self.check()
        totals = [0] * self.count
        for (consumer, _, _), count in self.delivered.items():
            totals[consumer] += count
        return totals

    def least(self, topic: Topic, partitions: Iterable[int] = ()) -> int:
        """Returns the fewest records that a consumer has of a partition."""
        self.check()
        chosen = partitions or topic.partitions
        return min(self.delivered[consumer, topic.name, it] for it in chosen for consumer in range(self.count))

    def counters(self, name: str, nodes: Iterable[Node]) -> list[int]:
        """Returns a counter of ss(8) for each connection to the nodes."""
        for line in run(*(self.host.prefix if self.host else []), "ss", "-HOtinp").splitlines():
            if f"pid={self.process.child.pid}," in line:
                local, remote = line.split()[3:5]
                self.sockets[local, remote] = dict(re.findall(r"(\w+):(\d+)", line))
        wanted = {node.kafka for node in nodes}
        return [int(it.get(name, 0)) for (_, remote), it in self.sockets.items() if remote in wanted]

    def served_by(self, *nodes: Node) -> int:
        """Counts the connections that have received more than metadata."""
        return sum(it > 2 * RECORD_BYTES for it in self.counters("bytes_received", nodes))


def begin(readers: Sequence[Readers], topic: Topic) -> None:
    """All consumers start to read at the same moment."""
    readers[0].case.wait("the readers to start", lambda: all(it.is_ready for it in readers))
    for it in readers:
        it.tell("add", topic)


def delivered_bytes(readers: Sequence[Readers]) -> int:
    return RECORD_BYTES * sum(sum(it.totals()) for it in readers)
