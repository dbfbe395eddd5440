"""Measures reads and writes while each host has limited bandwidth.

"Limited networks" in docs/reference/benchmarks.md has the figures.

Each node and each consumer gets a host of its own (a network namespace), and the producers share one more. `tc tbf`
limits each host to 80 Mbit/s in each direction, one hop away and with a queue of 50 ms. TCP uses CUBIC. `--megabits`,
`--queue-ms` and `--congestion bbr` change the network. The stages need root, iproute2 and nftables.
`scripts/bench.sh --only wide-katomic --nodes 3 --rounds 1` measures Katomic alone, in under a minute.

The rows have these workloads:

- Reads: each group is one default librdkafka consumer. It replays random records of 100 kB, from two partitions for
  each node. The bytes that reach the readers' hosts are counted.
- Added wait: meanwhile librdkafka writes up to 50 records of 512 B a second, one at a time, with `acks=all` and
  `linger.ms=0`. The figure is their p50, less the p50 without readers.
- Bulk writes: a default librdkafka producer keeps 12 MB outstanding, and the small writes pause. The figure is the
  bytes between the nodes, divided by a partition's followers.
- Delivered ÷ received: default franz-go readers start at once on 24 partitions, and read for 20 s. The records' bytes
  are divided by those of the responses that ended or timed out. Both clusters run at once, each on its own network.

A turn starts new groups: one, then four, then sixteen. Sixteen are measured for 3 s, from 5 s after their assignment,
and the others for half of both times. `--settle` and `--duration` lengthen them. Rates are counted on the network,
because one response can outlast a turn.

Kafka's leaders are spread over its nodes. It keeps three replicas, also on five nodes, where Katomic keeps five. It has
`num.replica.fetchers=2`, and the kernel sizes its receive buffers. Beside sixteen groups, its replication loses packets
in the full queues, so another kind of queue may change its bulk writes much. The network bounds these rows, so its JVMs
use only their quick compiler. Its warm-up stores the backlog, takes small writes for 5 s, and serves the groups once.
"""

import contextlib
import functools
import itertools
import os
import shutil
import statistics
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from clients import Run, Sample
from confluent_kafka import KafkaError, Producer
from confluent_kafka.admin import AdminClient
from confluent_kafka.cimpl import NewTopic
from harness import COMPAT, Case, Failure, tools
from harness.kafka import LAUNCHER, networked_kafka
from harness.network import Host, Network
from links import FRANZ_PARTITIONS, FRANZ_READERS, GROUPS, SHORT_QUEUE_MS, Links
from rounds import Metrics, Results, Side
from servers import Server
from wide_client import RECORD_BYTES

SMALL_BYTES, SMALL_RATE = 512, 50
# The kernel sizes the buffers of replication and of produce requests.
KAFKA_SETTINGS = "replica.socket.receive.buffer.bytes=-1", "socket.receive.buffer.bytes=-1", "num.replica.fetchers=2"
# In units of --duration. By default, franz-go's turn outlasts its timeout of 15 s.
SPAN, FRANZ_SPAN = 1.5, 10

# Takes the number of clients that should run, and returns the bytes of each so far.
Clients = Callable[[int], list[int]]


class Site(Server):
    """A cluster, a host for each consumer, and one for the producers. Without a program, it is Apache Kafka."""

    def __init__(self, network: Network, links: Links, nodes: int, label: str, program: str) -> None:
        self.case, self.links, self.label = network.case, links, label
        if program:
            cluster = network.cluster(nodes, ["group.initial.rebalance.delay.ms=0"], label)
            for node in cluster.nodes:
                node.program[-1] = program
                self.case.callback(shutil.rmtree, node.directory, ignore_errors=True)
            super().__init__(cluster.bootstrap, [node.pid for node in cluster.start().nodes])
            cluster.transfer(cluster.nodes[0])
            self.cluster = cluster
        else:
            super().__init__(*networked_kafka(network, nodes, KAFKA_SETTINGS))
        self.replicas = nodes if program else 3
        self.hosts, self.writers = network.node_hosts[-nodes:], network.host()
        self.readers = [network.host() for _ in range(max(*GROUPS, FRANZ_READERS))]
        self.from_peers = [host.count_from([peer for peer in self.hosts if peer is not host]) for host in self.hosts]
        self.errors: list[KafkaError] = []
        self.settings = {
            "bootstrap.servers": self.address,
            "delivery.report.only.error": True,
            "on_delivery": lambda error, _: self.errors.append(error),
        }
        with self.writers.entered():
            self.writer = Producer(self.settings | {"linger.ms": 0, "socket.nagle.disable": True, "log_level": 0})

    def flush(self, producer: Producer) -> None:
        if producer.flush(120) or self.errors:
            raise Failure(f"a write to {self.label} failed: {self.errors[:1] or 'no answer within two minutes'}")

    def create(self, topic: str, partitions: int, size: float = 0) -> None:
        """Creates a topic, with `size` bytes and at least one record in each partition."""
        admin = AdminClient({"bootstrap.servers": self.address})
        self.case.wait("all brokers", lambda: len(admin.list_topics(timeout=60).brokers) == len(self.hosts))
        admin.create_topics([NewTopic(topic, partitions, self.replicas)])[topic].result()
        producer, noise = Producer(self.settings | {"batch.num.messages": 1}), os.urandom(RECORD_BYTES)
        for number in range(max(partitions, int(size / RECORD_BYTES))):
            producer.produce(topic, noise, partition=number % partitions)
            if number % 200 == 199:
                self.flush(producer)
        self.flush(producer)

    def limit(self, queue_ms: float) -> None:
        for host in *self.hosts, *self.readers, self.writers:
            host.limit_link(self.links.megabits, queue_ms)

    @contextlib.contextmanager
    def clients(self, hosts: list[Host], work: str, topic: str) -> Iterator[Clients]:
        command = [sys.executable, "-B", Path(__file__).with_name("wide_client.py"), work, self.address, topic]
        command += [host.path for host in hosts]
        process = self.case.spawn(f"{self.label}-{work}", command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)

        def ask(count: int) -> list[int]:
            assert process.child.stdin and process.child.stdout
            process.check_running()
            process.child.stdin.write(b"%d\n" % count)
            if not (answer := process.child.stdout.readline()):
                raise Failure(f"the clients of {self.label} ended: {process.output()[-500:]}")
            return list(map(int, answer.split()))

        try:
            yield ask
        finally:
            process.kill()

    def small_writes(self, seconds: float, rate: float = SMALL_RATE) -> list[float]:
        """Writes one record at a time, to each partition in turn, and returns the milliseconds of each."""
        end, times = time.monotonic() + seconds, []
        for partition in itertools.cycle(range(len(self.hosts))):
            began = time.monotonic()
            self.writer.produce("small", bytes(SMALL_BYTES), partition=partition)
            self.flush(self.writer)
            times.append(1000 * (time.monotonic() - began))
            if time.monotonic() > end:
                break
            time.sleep(max(0, began + 1 / rate - time.monotonic()))
        return times

    @contextlib.contextmanager
    def span(self, run: Run, name: str, clients: Clients) -> Iterator[Metrics]:
        """Adds the rates meanwhile to a run, in links, and the figures that the caller puts into the dictionary."""

        def counts() -> dict[str, int]:
            sent = {f"node_{number}": host.sent_bytes() for number, host in enumerate(self.hosts, 1)}
            received = sum(host.received_bytes() for host in self.readers)
            # Acknowledgements come in steps of megabytes, and run ahead of a follower that lags.
            replicated = sum(count() for count in self.from_peers) // (self.replicas - 1)
            return sent | {"received": received, "replicated": replicated, "records": sum(clients(0))}

        figures: Metrics = {}
        before, begin = counts(), Sample.of(self)
        yield figures
        after, end = counts(), Sample.of(self)
        seconds = end.at - begin.at
        figures |= {key: (after[key] - before[key]) / seconds / self.links.bytes_per_second for key in after}
        figures["cores"] = (end.cpu_seconds - begin.cpu_seconds) / seconds
        run.metrics |= {f"{name}/{key}": value for key, value in figures.items()}

    def turn(self, groups: tuple[int, ...], queue_ms: float, has_bulk: bool, settle: float, seconds: float) -> Run:
        """Adds groups step by step. Then a bulk producer joins them, and stays after they have gone."""
        run, begin = Run({}), Sample.of(self)
        self.limit(queue_ms)
        # The first write waits for what the last turn has left in flight.
        self.small_writes(0)
        alone = run.metrics["idle/write_ms"] = statistics.median(self.small_writes(seconds / 6))
        with self.clients([self.writers], "write", "bulk") as bulk:
            with self.clients(self.readers, "read", "backlog") as readers:
                for count in groups:
                    readers(count)
                    share = 1 if count == groups[-1] else 1 / 2
                    self.small_writes(share * settle)
                    with self.span(run, str(count), readers) as figures:
                        times = self.small_writes(share * seconds)
                        wait = statistics.median(times) - alone
                        figures.update(wait_ms=wait, wait_queues=wait / queue_ms, slowest_ms=max(times))
                if has_bulk:
                    self.bulk_writes(run, "beside", bulk, settle / 2, seconds)
                # This fails if a reader has failed meanwhile.
                readers(0)
            if has_bulk:
                self.bulk_writes(run, "alone", bulk, settle / 4, seconds)
        run.stolen = Sample.of(self).stolen_since(begin)
        return run

    def bulk_writes(self, run: Run, name: str, bulk: Clients, settle: float, seconds: float) -> None:
        bulk(1)
        time.sleep(settle)
        with self.span(run, name, bulk):
            time.sleep(seconds)

    def franz_go(self, program: Path, seconds: float) -> Run:
        self.limit(self.links.queue_ms)
        flags = f"-bootstrap {self.address} -topic many -duration {seconds}s".split()

        def read(host: Host) -> list[int]:
            return list(map(int, host.run(program, *flags, seconds=seconds + 120).split()))

        begin = Sample.of(self)
        with ThreadPoolExecutor(FRANZ_READERS) as pool:
            delivered, received = map(sum, zip(*pool.map(read, self.readers[:FRANZ_READERS]), strict=True))
        end = Sample.of(self)
        cores = (end.cpu_seconds - begin.cpu_seconds) / (end.at - begin.at)
        return Run({"franz/share": delivered / received, "franz/cores": cores}, stolen=end.stolen_since(begin))

    def prepare(self, groups: tuple[int, ...], seconds: float) -> None:
        nodes, link = len(self.hosts), self.links.bytes_per_second
        # What the first group would read at its share of all links, with time for the others to join.
        self.create("backlog", 2 * nodes, nodes * link * (seconds + 4) * max(1 / groups[0], 1 / 3))
        self.create("bulk", 2 * nodes)
        self.create("small", nodes)


def simultaneous(sites: list[Site], program: Path) -> dict[str, Side]:
    """franz-go's turns are long and give a ratio of bytes, so all clusters take theirs at once."""
    runs: dict[str, Run] = {}

    def take(label: str, _: float, seconds: float) -> Run:
        if label not in runs:
            with ThreadPoolExecutor() as pool:
                runs.update(pool.map(lambda site: (site.label, site.franz_go(program, seconds)), sites))
        return runs.pop(label)

    return {site.label: Side(site, functools.partial(take, site.label)) for site in sites}


def measure(results: Results, links: Links, nodes: int, programs: dict[str, str], rounds: int, duration: float) -> None:
    """Beside Kafka, three nodes have all rows, and five only that of the most groups."""
    has_all = "kafka" in programs and nodes == 3
    has_steps = has_all or "kafka" not in programs
    groups, seconds = GROUPS if has_steps else GROUPS[-1:], SPAN * duration
    # Nothing can be downloaded from within the network.
    franz = tools.go(COMPAT / "go/franz-go", "./backlog") if has_all else None
    if "kafka" in programs:
        tools.from_lib('. "$1"; need_libs', LAUNCHER / "common.sh")
    home = results.out / f"wide-{nodes}"
    shutil.rmtree(home, ignore_errors=True)
    home.mkdir()
    with Case(programs["katomic"], home) as case:
        network, case.patience, sites = Network(case, links.congestion), 300, []
        for label, program in programs.items():
            results.say(f"starting and filling {label}")
            sites.append(site := Site(network, links, nodes, label, program))
            site.prepare(groups, links.settle + seconds)
            if franz:
                site.create("many", FRANZ_PARTITIONS, FRANZ_PARTITIONS * 3e6)
            site.small_writes(0.5 if program else links.settle, rate=1000)
            if not program:
                site.turn(GROUPS[-1:], links.queue_ms, False, 0, seconds)

        def turns(name: str, groups: tuple[int, ...], queue_ms: float, has_bulk: bool) -> None:
            sides = {it.label: Side(it, functools.partial(it.turn, groups, queue_ms, has_bulk)) for it in sites}
            results.measure(f"{nodes}-{name}", sides, rounds, links.settle, seconds)

        turns("wide", groups, links.queue_ms, has_steps)
        if franz:
            turns("wide-short", GROUPS[-1:], SHORT_QUEUE_MS, False)
            results.measure("3-wide-franz", simultaneous(sites, franz), rounds, 0, FRANZ_SPAN * duration)
