"""Measures the schema registry and the HTTP proxy on three nodes, in paired rounds.

The HTTP client sends prepared requests and does not decode records, so the rates are those that the nodes allow.
`--size baseline=BINARY` compares the proxy with that of another build too.
"""

import base64
import itertools
import json
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from types import SimpleNamespace

import harness
from harness import HTTP, REGISTRY, Case, Cluster, Node, until
from harness.measuring import Figures, paired, show
from harness.processes import cpu_seconds
from pytest import mark

RECORDS, RECORD_BYTES, SCHEMA_BYTES = 100, 1024, 2048
IN_FLIGHT = 4


def await_page(address: str, path: str) -> None:
    until(f"{address}{path} answers", lambda: harness.page(address, path) is not None, 120, 0.01)


def request(path: str, body: object = None, kind: str = "json") -> str:
    method, text = ("GET", "") if body is None else ("POST", json.dumps(body))
    head = f"Host: bench\r\nContent-Type: application/{kind}\r\nContent-Length: {len(text)}\r\n"
    return f"{method} {path} HTTP/1.1\r\n{head}\r\n{text}\0"


def schema(number: int) -> str:
    fields = [{"name": f"field_{n}", "type": ["null", "string"], "default": None} for n in range(32)]
    text = json.dumps({"type": "record", "name": f"R{number}", "doc": "?", "fields": fields}, separators=(",", ":"))
    return text.replace("?", "x" * (SCHEMA_BYTES - len(text) + 1))


def stored(number: int) -> dict[str, object]:
    version = {"subject": f"s{number}", "version": 1}
    value = {**version, "id": number, "schema": schema(number), "deleted": False}
    return {"key": {"keytype": "SCHEMA", **version, "magic": 1}, "value": value}


class Bench(Cluster):
    def __init__(self, case: Case, args: SimpleNamespace, baseline: str = "") -> None:
        super().__init__(case, 3, [HTTP, REGISTRY], "baseline" if baseline else "node")
        for node in self.nodes:
            node.program = [baseline or case.binary]
        self.args, self.numbers = args, itertools.count(args.schemas + 1)
        for node in self.start().nodes:
            await_page(node.registry, "/status/ready")
        self.cli("topic", "create", "_schemas", "--partitions=1", "--config=cleanup.policy=compact")
        records = [stored(number + 1) for number in range(args.schemas)]
        bodies = ({"records": records[at : at + 10]} for at in range(0, len(records), 10))
        self.http(self.leader().http, [request("/topics/_schemas", it, "vnd.kafka.json.v2+json") for it in bodies], 0)
        for node in self.nodes:
            await_page(node.registry, f"/schemas/ids/{args.schemas}")

    def client(self, *words: object, given: str = "") -> Figures:
        before = sum(cpu_seconds(node.pid) for node in self.nodes)
        output = harness.run("./client", *words, stdin=given)
        cpu = sum(cpu_seconds(node.pid) for node in self.nodes) - before
        count, seconds, p50 = map(float, output.split())
        figures = {"requests/s": count / seconds, "nodes' CPU µs/request": 1e6 * cpu / count}
        return figures | ({"p50 ms": p50} if p50 else {})

    def http(self, address: str, requests: list[str], seconds: float, connections: int = 1, least: int = 1) -> Figures:
        return self.client("http", address.split(":")[1], seconds, connections, least, given="".join(requests))

    def at_both(self, run: Callable[[Node], Figures]) -> dict[str, Callable[[], Figures]]:
        return {"leader": lambda: run(self.leader()), "follower": lambda: run(self.follower())}

    def register(self, node: Node, count: int) -> Figures:
        numbers, leader = itertools.islice(self.numbers, count), self.leader()
        requests = [request(f"/subjects/s{number}/versions", {"schema": schema(number)}) for number in numbers]
        before = leader.metric("katomic_raft_applied_index")
        figures = self.http(node.registry, requests, 0)
        return figures | {"entries/request": (leader.metric("katomic_raft_applied_index") - before) / count}

    def load(self) -> None:
        node = self.follower()

        def restart(with_registry: bool) -> Figures:
            node.stop()
            began = time.monotonic()
            node.settings = [HTTP, REGISTRY] if with_registry else [HTTP]
            node.launch()
            await_page(node.registry if with_registry else node.http, "/status/ready")
            figures = {"s until ready": time.monotonic() - began}
            if with_registry:
                # A new schema must be compared with all stored ones.
                figures["s for the first registration"] = self.register(node, 1)["p50 ms"] / 1e3
            return figures | {"MiB": node.metric("process_resident_memory_bytes") / 2**20}

        sides = {"without": lambda: restart(False), "with": lambda: restart(True)}
        rounds = paired(
            f"a follower's start, without and with a registry of {self.args.schemas} schemas", self.args.rounds, sides
        )
        text_mib = self.args.schemas * SCHEMA_BYTES / 2**20
        show("added s", (it["with"]["s until ready"] - it["without"]["s until ready"] for it in rounds))
        show("added memory ÷ text", ((it["with"]["MiB"] - it["without"]["MiB"]) / text_mib for it in rounds))

    def registry(self) -> None:
        def read(path: str, connections: int, node: Node) -> Figures:
            requests = [request(path.format(number + 1)) for number in range(self.args.schemas)]
            return self.http(node.registry, requests, self.args.seconds, connections, SCHEMA_BYTES)

        for node in self.nodes:
            self.register(node, 1)
        by_id = {"follower": lambda: read("/schemas/ids/{}", IN_FLIGHT, self.follower())}
        rounds = paired(f"a schema by id, {IN_FLIGHT} connections", self.args.rounds, by_id)
        show("requests per second of the nodes' CPU", (1e6 / it["follower"]["nodes' CPU µs/request"] for it in rounds))
        paired(
            "a subject's latest version, serial",
            self.args.rounds,
            self.at_both(partial(read, "/subjects/s{}/versions/latest", 1)),
        )
        count = max(1, round(200 * self.args.seconds))
        paired("registering a new subject, serial", self.args.rounds, self.at_both(partial(self.register, count=count)))

    def proxy_sides(self) -> dict[str, dict[str, Callable[[], Figures]]]:
        """Fills a topic, and returns the sides of each comparison."""
        seconds, batches, size = self.args.seconds, self.args.requests, RECORDS * RECORD_BYTES
        body = {"records": [{"value": base64.b64encode(bytes(RECORD_BYTES)).decode()}] * RECORDS}

        def write(topic: str) -> list[str]:
            return [request(f"/topics/{topic}", body, "vnd.kafka.binary.v2+json")]

        def produce(node: Node | None = None) -> Figures:
            topic = f"t{next(self.numbers)}"
            self.cli("topic", "create", topic, "--partitions=1")
            if node:
                figures = self.http(node.http, write(topic), seconds, IN_FLIGHT)
            else:
                figures = self.client("produce", self.leader().kafka, seconds, topic, IN_FLIGHT)
            self.cli("topic", "delete", topic)
            return figures

        def fetch(node: Node | None = None) -> Figures:
            if not node:
                return self.client("fetch", self.leader().kafka, seconds, "filled", batches)
            paths = (f"/topics/filled/partitions/0/records?offset={n * RECORDS}" for n in range(batches))
            return self.http(node.http, [request(f"{it}&max_bytes=110000") for it in paths], seconds, 1, size * 4 // 3)

        self.cli("topic", "create", "filled", "--partitions=1")
        self.http(self.leader().http, write("filled") * batches, 0)
        runs = {"fetch, serial": fetch, f"produce, {IN_FLIGHT} requests in flight": produce}
        return {title: {"librdkafka": run, **self.at_both(run)} for title, run in runs.items()}

    def proxy(self) -> None:
        theirs = Bench(self.case, self.args, self.args.baseline).proxy_sides() if self.args.baseline else {}
        for title, sides in self.proxy_sides().items():
            others = {f"baseline's {side}": run for side, run in theirs.get(title, {}).items()}
            rounds = paired(title, self.args.rounds, sides | others)
            for side, peer in ("leader", "librdkafka"), ("follower", "librdkafka"), *zip(sides, others, strict=False):
                show(f"{side} ÷ {peer}", (it[side]["requests/s"] / it[peer]["requests/s"] for it in rounds))


@mark.stage("bench-http", rounds=(5, 1), seconds=(1.0, 0.3), schemas=(10_000, 100), requests=(500, 10), baseline="")
@mark.full
@mark.profile("release")
@mark.needs("librdkafka")
@mark.parametrize("part", [Bench.load, Bench.registry, Bench.proxy])
def test_every_request_of_the_benchmark_succeeds(part, case, size):
    harness.run(
        "cc",
        "-std=gnu23",
        "-O2",
        "-Wall",
        "-Werror",
        "-pthread",
        Path(__file__).with_name("client.c"),
        "-oclient",
        "-lrdkafka",
    )
    part(Bench(case, size))
