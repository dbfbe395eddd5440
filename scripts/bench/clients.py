"""Runs one workload against one server, with the Java driver, the librdkafka worker or the franz-go client."""

import json
import os
import subprocess
import time
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from pathlib import Path

import harness
from harness.measuring import ticks
from servers import Katomic, Server

# The errors that follow the Java client's EndTxn race: see compat-tests/java/kafka-clients/findings.md.
RACE_ERRORS = ("InvalidTxnStateException", "awaiting EndTxn")
EMPTY = "no operation ended in the measured span"


@dataclass
class Run:
    """The metrics of a run. `stolen` is the share of the processors that a virtual machine's host took."""

    metrics: dict[str, float]
    problems: list[str] = field(default_factory=list)
    stolen: float = 0.0

    def met_race(self) -> bool:
        return any(error in problem for problem in self.problems[:1] for error in RACE_ERRORS)


@dataclass
class Sample:
    at: float
    cpu_seconds: float
    ticks: list[int]
    disk_writes: int

    @staticmethod
    def of(server: Server) -> Sample:
        disks = (disk for disk in Path("/sys/block").iterdir() if (disk / "device").exists())
        writes = sum(int((disk / "stat").read_text().split()[4]) for disk in disks)
        return Sample(time.monotonic(), server.cpu_seconds(), ticks(), writes)

    def stolen_since(self, begin: Sample) -> float:
        return (self.ticks[7] - begin.ticks[7]) / max(1, sum(self.ticks) - sum(begin.ticks))


def follow(lines: Iterable[str], server: Server) -> Run:
    """Reads a client's output up to its result, and samples the server at the marks of the measured span."""
    samples: list[Sample] = []
    last = ""
    for last in lines:
        message = json.loads(last) if last.startswith("{") else {}
        if "mark" in message:
            samples.append(Sample.of(server))
        elif "metrics" in message:
            run = Run({name: value or 0.0 for name, value in message["metrics"].items()}, message["problems"])
            rate = run.metrics.get("tps") or run.metrics.get("msgs_per_s")
            if not rate and run.problems in ([], ["nothing was read"]):
                run.problems = [EMPTY]
            if len(samples) == 2 and rate:
                begin, end = samples
                run.metrics["cpu_us"] = 1e6 * (end.cpu_seconds - begin.cpu_seconds) / (end.at - begin.at) / rate
                run.metrics["cores"] = (end.cpu_seconds - begin.cpu_seconds) / (end.at - begin.at)
                run.metrics["disk_writes"] = (end.disk_writes - begin.disk_writes) / (end.at - begin.at)
                run.stolen = end.stolen_since(begin)
            return run
    return Run({}, [f"the client ended without a result: {last.strip()}"])


class Java:
    """The benchmark driver. All runs share one JVM, so its compiler warms up once."""

    def __init__(self, log: Path) -> None:
        with log.open("a") as errors:
            words, pipe = [os.environ["BENCH_DRIVER"], "script"], subprocess.PIPE
            self.process = subprocess.Popen(words, stdin=pipe, stdout=pipe, stderr=errors, text=True)

    def run(self, server: Server, workload: str, warmup: float, seconds: float) -> Run:
        assert self.process.stdin and self.process.stdout
        self.process.stdin.write(f"{workload} --bootstrap {server.address} --warmup {warmup} --duration {seconds}\n")
        self.process.stdin.flush()
        return follow(self.process.stdout, server)

    def close(self) -> None:
        self.process.kill()
        self.process.wait()


def franz_go(server: Server, flags: str, warmup: float, seconds: float) -> Run:
    """Runs the client of a shared cluster: see compat-tests/go/franz-go/shared."""
    words = [os.environ["BENCH_SHARED"], "-bootstrap", server.address, *flags.split()]
    words = ["timeout", str(warmup + seconds + 300), *words, "-warmup", str(warmup), "-duration", str(seconds)]
    with subprocess.Popen(words, stdout=subprocess.PIPE, text=True) as client:
        assert client.stdout
        return follow(client.stdout, server)


SEND_ORDER = "katomic.default.txn.order=send"


def counting_entries(lines: Iterable[str], server: Server) -> Run:
    """Follows a client, and counts only the entries of the measured span: a producer's first commits take more."""
    counts: list[dict[str, float]] = []

    def counted() -> Iterator[str]:
        for line in lines:
            yield line
            if '"mark"' in line:
                counts.append(server.counters())

    run = follow(counted(), server)
    grown = {name: counts[1][name] - value for name, value in counts[0].items()} if len(counts) == 2 else {}
    if grown.get("txn_commits"):
        run.metrics["span_entries_per_txn"] = grown["txn_entries"] / grown["txn_commits"]
    return run


def write_first_record(server: Server, topic: str) -> None:
    """`katomic topic produce` does not find a partition's leader on Kafka."""
    # --help works without confluent-kafka.
    from confluent_kafka import Producer

    producer = Producer({"bootstrap.servers": server.address, "linger.ms": 0})
    producer.produce(topic, b"first")
    if producer.flush(60):
        raise harness.Failure(f"{topic} takes no record")


def librdkafka(server: Server, mode: str, records: int, warmup: float, seconds: float, topics: int = 3) -> Run:
    """Runs the fan-out worker in a mode: ordered, deduplicated, fused, restartable, memory or logged."""

    def topic(*words: object) -> None:
        harness.run(os.environ["KATOMIC_BIN"], "topic", *words, "--bootstrap", server.address)

    has_markers = SEND_ORDER in server.setup.settings if isinstance(server, Katomic) else mode != "ordered"
    name = f"{time.monotonic_ns():x}"
    source, shards = f"source-{name}", [f"shard-{name}-{number}" for number in range(topics)]
    dedupe = ["--config", "katomic.dedupe.header=dispatch_id"] if mode == "deduplicated" else []
    topic("create", source, "--partitions", 1)
    topic("create", *shards, "--partitions", 1, *dedupe)
    write_first_record(server, source)
    settings = {
        "bootstrap": server.address,
        "mode": "transactions" if mode in ("restartable", "memory", "logged") else mode,
        "client": f"{'outbox' if mode == 'fused' else mode}.{name}",
        "group": name,
        "source": source,
        "shards": ",".join(shards),
        "records": records,
        "markers": min(records, len(shards)) if has_markers else 0,
        "warmup": warmup,
        "duration": seconds,
    }
    words = [os.environ["BENCH_WORKER"], *(f"{key}={value}" for key, value in settings.items())]
    with subprocess.Popen(["timeout", str(warmup + seconds + 60), *words], stdout=subprocess.PIPE, text=True) as worker:
        assert worker.stdout
        run = (counting_entries if topics > 3 else follow)(worker.stdout, server)
        worker.terminate()
    topic("delete", source, *shards)
    return run
