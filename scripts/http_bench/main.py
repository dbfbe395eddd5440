"""The stages of scripts/http_bench.sh."""

import argparse
import base64
import itertools
import json
import os
import statistics
import subprocess
import sys
import time
from collections.abc import Callable, Iterable
from functools import partial
from pathlib import Path

from harness import Cluster, Failure, Node, admin_page, until

RECORDS, RECORD_BYTES, SCHEMA_BYTES = 100, 1024, 2048
IN_FLIGHT = 4
# A round is dropped if a virtual machine's host took more than this share of the processors.
STOLEN_MAX = 0.1

Figures = dict[str, float]


class Server(Node):
    def __init__(self, args: argparse.Namespace, node_id: int) -> None:
        *usual, self.registry, self.proxy = (f"127.0.0.1:{args.port + 5 * (node_id - 1) + n}" for n in range(5))
        super().__init__(args.binary, node_id, args.dir / f"node-{node_id}", usual)

    def launch(self, with_registry: bool = True) -> None:
        self.settings = [f"katomic.http.proxy.addr={self.proxy}"]
        self.settings += [f"katomic.registry.addr={self.registry}"] if with_registry else []
        self.start()

    def stop(self) -> None:
        if self.process:
            self.process.terminate()
            self.process.wait()

    def metric(self, name: str) -> float:
        lines = page(self.admin, "/metrics").splitlines()
        return next(float(line.split()[1]) for line in lines if line.startswith(f"{name} "))

    def cpu_seconds(self) -> float:
        assert self.process
        fields = Path(f"/proc/{self.process.pid}/stat").read_text().rsplit(") ", 1)[1].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def page(address: str, path: str) -> str:
    return until(f"{address}{path} answers", lambda: admin_page(address, path, 30), 120, 0.01)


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


def ticks() -> list[int]:
    """The last counter is the stolen time: proc_stat(5)."""
    return [int(word) for word in Path("/proc/stat").read_text().split()[1:9]]


def show(label: str, values: Iterable[float]) -> None:
    ordered = sorted(values)
    median = statistics.median(ordered)
    form = ",.0f" if median >= 100 else ".2f"
    print(f"  {label:58} {median:>9{form}}  ({ordered[0]:{form}} to {ordered[-1]:{form}})", flush=True)


class Bench:
    def __init__(self, args: argparse.Namespace, nodes: list[Server]) -> None:
        self.args, self.nodes, self.numbers = args, nodes, itertools.count(args.schemas + 1)
        for node in nodes:
            page(node.registry, "/status/ready")
        self.topic("create", "_schemas", "--partitions=1", "--config=cleanup.policy=compact")
        records = [stored(number + 1) for number in range(args.schemas)]
        bodies = ({"records": records[at : at + 10]} for at in range(0, len(records), 10))
        self.http(self.leader().proxy, [request("/topics/_schemas", it, "vnd.kafka.json.v2+json") for it in bodies], 0)
        for node in nodes:
            page(node.registry, f"/schemas/ids/{args.schemas}")

    def leader(self) -> Server:
        def find() -> Server | None:
            leader = json.loads(page(self.nodes[0].admin, "/v1/cluster/health_overview"))["controller_id"]
            return next((node for node in self.nodes if node.id == leader), None)

        return until("there is a leader", find, 60, 0.1)

    def follower(self) -> Server:
        return self.nodes[self.leader().id % 3]

    def topic(self, *words: str) -> None:
        command = [self.args.binary, "topic", *words, "--bootstrap", self.nodes[0].kafka]
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL)

    def client(self, *words: object, given: str = "") -> Figures:
        before = sum(node.cpu_seconds() for node in self.nodes)
        output = subprocess.check_output([self.args.dir / "client", *map(str, words)], input=given.encode())
        cpu = sum(node.cpu_seconds() for node in self.nodes) - before
        count, seconds, p50 = map(float, output.split())
        figures = {"requests/s": count / seconds, "nodes' CPU µs/request": 1e6 * cpu / count}
        return figures | ({"p50 ms": p50} if p50 else {})

    def http(self, address: str, requests: list[str], seconds: float, connections: int = 1, least: int = 1) -> Figures:
        return self.client("http", address.split(":")[1], seconds, connections, least, given="".join(requests))

    def row(self, title: str, sides: dict[str, Callable[[], Figures]]) -> list[dict[str, Figures]]:
        """Runs the sides in turns, in alternating order, and prints their figures."""
        rounds: list[dict[str, Figures]] = []
        dropped = 0
        while len(rounds) < self.args.rounds:
            before = ticks()
            results = {name: sides[name]() for name in (reversed(sides) if len(rounds) % 2 else sides)}
            spent = [b - a for a, b in zip(before, ticks(), strict=True)]
            if spent[-1] <= STOLEN_MAX * sum(spent):
                rounds.append(results)
            elif (dropped := dropped + 1) > 8 * self.args.rounds:
                raise Failure(f"{title}: the host takes too much of the processors")
        print(f"{title} ({len(rounds)} rounds, {dropped} dropped)")
        for name in sides:
            for figure in rounds[0][name]:
                show(f"{name}: {figure}", (results[name][figure] for results in rounds))
        return rounds

    def at_both(self, run: Callable[[Server], Figures]) -> dict[str, Callable[[], Figures]]:
        return {"leader": lambda: run(self.leader()), "follower": lambda: run(self.follower())}

    def register(self, node: Server, count: int) -> Figures:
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
            node.launch(with_registry)
            page(node.registry if with_registry else node.proxy, "/status/ready")
            figures = {"s until ready": time.monotonic() - began}
            if with_registry:
                # A new schema must be compared with all stored ones.
                figures["s for the first registration"] = self.register(node, 1)["p50 ms"] / 1e3
            return figures | {"MiB": node.metric("process_resident_memory_bytes") / 2**20}

        sides = {"without": lambda: restart(False), "with": lambda: restart(True)}
        rounds = self.row(f"a follower's start, without and with a registry of {self.args.schemas} schemas", sides)
        text_mib = self.args.schemas * SCHEMA_BYTES / 2**20
        show("added s", (it["with"]["s until ready"] - it["without"]["s until ready"] for it in rounds))
        show("added memory ÷ text", ((it["with"]["MiB"] - it["without"]["MiB"]) / text_mib for it in rounds))
        if len(rounds) % 2 == 0:
            restart(True)

    def registry(self) -> None:
        def read(path: str, connections: int, node: Server) -> Figures:
            requests = [request(path.format(number + 1)) for number in range(self.args.schemas)]
            return self.http(node.registry, requests, self.args.seconds, connections, SCHEMA_BYTES)

        for node in self.nodes:
            self.register(node, 1)
        by_id = {"follower": lambda: read("/schemas/ids/{}", IN_FLIGHT, self.follower())}
        rounds = self.row(f"a schema by id, {IN_FLIGHT} connections", by_id)
        show("requests per second of the nodes' CPU", (1e6 / it["follower"]["nodes' CPU µs/request"] for it in rounds))
        self.row("a subject's latest version, serial", self.at_both(partial(read, "/subjects/s{}/versions/latest", 1)))
        count = max(1, round(200 * self.args.seconds))
        self.row("registering a new subject, serial", self.at_both(partial(self.register, count=count)))

    def proxy(self) -> None:
        seconds, batches, size = self.args.seconds, self.args.requests, RECORDS * RECORD_BYTES
        body = {"records": [{"value": base64.b64encode(bytes(RECORD_BYTES)).decode()}] * RECORDS}

        def write(topic: str) -> list[str]:
            return [request(f"/topics/{topic}", body, "vnd.kafka.binary.v2+json")]

        def produce(node: Server | None = None) -> Figures:
            topic = f"t{next(self.numbers)}"
            self.topic("create", topic, "--partitions=1")
            if node:
                figures = self.http(node.proxy, write(topic), seconds, IN_FLIGHT)
            else:
                figures = self.client("produce", self.leader().kafka, seconds, topic, IN_FLIGHT)
            self.topic("delete", topic)
            return figures

        def fetch(node: Server | None = None) -> Figures:
            if not node:
                return self.client("fetch", self.leader().kafka, seconds, "filled", batches)
            paths = (f"/topics/filled/partitions/0/records?offset={n * RECORDS}" for n in range(batches))
            return self.http(node.proxy, [request(f"{it}&max_bytes=110000") for it in paths], seconds, 1, size * 4 // 3)

        self.topic("create", "filled", "--partitions=1")
        self.http(self.leader().proxy, write("filled") * batches, 0)
        for title, run in ("fetch, serial", fetch), (f"produce, {IN_FLIGHT} requests in flight", produce):
            rounds = self.row(title, {"librdkafka": run, **self.at_both(run)})
            for side in "leader", "follower":
                show(f"{side} ÷ librdkafka", (it[side]["requests/s"] / it["librdkafka"]["requests/s"] for it in rounds))


def main() -> None:
    stages = {"load": Bench.load, "registry": Bench.registry, "proxy": Bench.proxy}
    parser = argparse.ArgumentParser(prog="http_bench.sh")
    parser.add_argument("--binary", required=True)
    parser.add_argument("--dir", type=Path, required=True)
    parser.add_argument("--port", type=int, required=True)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=1)
    parser.add_argument("--schemas", type=int, default=10_000)
    parser.add_argument("--requests", type=int, default=500)
    parser.add_argument("stages", nargs="*", metavar="STAGE")
    args = parser.parse_args()
    if set(args.stages) - set(stages) or min(args.rounds, args.seconds, args.schemas, args.requests - 1) <= 0:
        parser.error(f"the stages are {', '.join(stages)}; numbers must be above 0, and --requests above 1")
    nodes = Cluster(Server(args, node_id) for node_id in (1, 2, 3)).nodes
    try:
        for node in nodes:
            node.launch()
        bench = Bench(args, nodes)
        for name in args.stages or stages:
            stages[name](bench)
    except (Failure, subprocess.CalledProcessError) as error:
        for node in nodes:
            print(*node.directory.with_suffix(".log").read_text().splitlines()[-5:], sep="\n", file=sys.stderr)
        sys.exit(f"http_bench: FAIL {error}")
    finally:
        for node in nodes:
            node.stop()


if __name__ == "__main__":
    main()
