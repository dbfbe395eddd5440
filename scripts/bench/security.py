"""The stages of scripts/security_bench.sh."""

import argparse
import contextlib
import json
import os
import socket
import statistics
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import warmup

DRIVER = Path(__file__).parent / "driver" / "yardstick"
PASSWORD = "benchmark"
STAGES = ("commit", "produce", "consume", "strangers")
STRANGERS = 5000
# Each run has a new JVM. Serial transactions make few calls, so its compiler needs longer to settle.
WARM_UP_SECONDS = {"txn": 20, "produce": 5, "consume": 5}


def run(*words: object) -> str:
    for _ in range(3):
        done = subprocess.run([str(word) for word in words], capture_output=True, text=True, check=False)
        if done.returncode == 0:
            return done.stdout
        # The Java client has a race in EndTxn: see compat-tests/java/kafka-clients/findings.md.
        if "InvalidTxnStateException" not in done.stderr:
            break
        print("  dropped a run that ended with INVALID_TXN_STATE", flush=True)
    raise SystemExit(f"{words[0]} failed:\n{done.stderr[-2000:]}")


def cpu_seconds(pid: int) -> float:
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def resident_mib(pid: int) -> float:
    return int(Path(f"/proc/{pid}/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE") / 2**20


class Bench:
    """The servers, which run in the current directory."""

    def __init__(self, options: argparse.Namespace, stack: contextlib.ExitStack) -> None:
        self.options, self.stack = options, stack
        key = ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-days", "1"]
        run(*key, "-subj", "/CN=ca", "-keyout", "ca.key", "-out", "ca.pem")
        extensions = ["-addext", "basicConstraints=CA:FALSE", "-addext", "subjectAltName=IP:127.0.0.1"]
        issuer = ["-CA", "ca.pem", "-CAkey", "ca.key"]
        run(*key, "-subj", "/CN=node", "-keyout", "key", "-out", "crt", *issuer, *extensions)
        Path("node.pem").write_text(Path("key").read_text() + Path("crt").read_text())
        self.tls = ["ssl.truststore.type=PEM", f"ssl.truststore.location={Path('ca.pem').resolve()}"]
        jaas = f'org.apache.kafka.common.security.scram.ScramLoginModule required username="app" password="{PASSWORD}";'
        self.sasl = [*self.tls, "security.protocol=SASL_SSL", "sasl.mechanism=SCRAM-SHA-256"]
        self.sasl.append(f"sasl.jaas.config={jaas}")
        self.open_pid = self.katomic(0, [])
        secured = ["listener.security.protocol.map=SASL_SSL", "ssl.keystore.location=node.pem"]
        self.pid = self.katomic(2, [*secured, "authorizer.class.name=StandardAuthorizer", "super.users=User:admin"])
        self.cli("admin", "user", "create", "app", "--new-password", PASSWORD)
        everything = ["--topic", "*", "--group", "*", "--transactional-id", "*", "--cluster"]
        self.cli("admin", "acl", "create", "--allow-principal", "app", "--operation", "all", *everything)
        principals = [f"--allow-principal=u{number}" for number in range(10)]
        for pattern in ("literal", "prefixed"):
            topics = ["--topic", ",".join(f"y{number}" for number in range(500)), "--resource-pattern-type", pattern]
            self.cli("admin", "acl", "create", *principals, "--operation", "write", *topics)

    def address(self, offset: int) -> str:
        return f"127.0.0.1:{self.options.port + offset}"

    def katomic(self, offset: int, settings: list[str]) -> int:
        words = [self.options.binary, "serve", "--data-dir", f"data-{offset}", "--kafka-addr", self.address(offset)]
        words += ["--admin-addr", self.address(offset + 1), *(f"--set={setting}" for setting in settings)]
        variables = {"RP_BOOTSTRAP_USER": f"admin:{PASSWORD}"} if settings else {}
        node = self.stack.enter_context(subprocess.Popen(words, env=os.environ | variables | {"KATOMIC_LOG": "error"}))
        self.stack.callback(node.terminate)
        return node.pid

    def kafka(self) -> int:
        launcher, data = Path(self.options.kafka), Path("kafka").resolve()
        listeners = f"PLAINTEXT://{self.address(4)},SSL://{self.address(5)}"
        settings = [
            f"listeners={listeners},CONTROLLER://{self.address(1004)}",
            f"advertised.listeners={listeners}",
            "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SSL:SSL",
            "ssl.keystore.type=PEM",
            f"ssl.keystore.location={Path('node.pem').resolve()}",
        ]
        flags = [word for setting in settings for word in ("--set", setting)]
        run(launcher / "up", "--single", "--data", data, "--port", self.options.port + 4, *flags)
        self.stack.callback(run, launcher / "down", "--data", data)
        return int((data / "node-1" / "pid").read_text())

    def cli(self, user: str, *words: object) -> str:
        login = ["--bootstrap", self.address(2), "--tls-ca", "ca.pem", "--user", user, "--password", PASSWORD]
        return run(self.options.binary, *words, *login)

    def drive(self, scenario: str, metric: str, server: tuple[int, int, list[str]]) -> float:
        """Runs the driver against a server, given as its port's offset, its pid and the client's settings."""
        offset, pid, settings = server
        flags = [word for setting in settings for word in ("--client-prop", setting)]
        before = cpu_seconds(pid)
        times = ["--warmup", WARM_UP_SECONDS[scenario], "--duration", self.options.seconds]
        result = json.loads(run(DRIVER, scenario, "--bootstrap", self.address(offset), *times, *flags))
        value = float(result["metrics"][metric])
        print(f"  {self.address(offset)}: {metric} {value:g}, server CPU {cpu_seconds(pid) - before:.1f} s", flush=True)
        return value

    def producer_p99(self) -> float:
        (row,) = json.loads(self.cli("app", "bench", "--json", "--seconds", self.options.seconds))
        print(f"  p99 {row['p99_ms']} ms, resident {resident_mib(self.pid):.0f} MiB", flush=True)
        return float(row["p99_ms"])

    @contextlib.contextmanager
    def strangers(self) -> Iterator[None]:
        """Holds connections in their TLS handshake. Half are silent, and half send one byte a second."""
        before, stop = resident_mib(self.pid), threading.Event()
        sockets = [socket.create_connection(("127.0.0.1", self.options.port + 2)) for _ in range(STRANGERS)]
        for slow in sockets[::2]:
            slow.send(b"\x16\x03\x01\x40\x00" + bytes(16000))

        def drip() -> None:
            while not stop.is_set():
                for slow in sockets[::2]:
                    # The node closes each connection after 10 s.
                    with contextlib.suppress(OSError):
                        slow.send(b"\x00")
                    if stop.wait(2 / STRANGERS):
                        return

        time.sleep(0.5)
        print(f"  {STRANGERS} strangers take {resident_mib(self.pid) - before:.0f} MiB more", flush=True)
        dripping = threading.Thread(target=drip)
        dripping.start()
        try:
            yield
        finally:
            stop.set()
            dripping.join()
            for connection in sockets:
                connection.close()
            time.sleep(0.5)

    def beside_strangers(self) -> float:
        with self.strangers():
            return self.producer_p99()

    def compare(self, title: str, ours: Callable[[], float], other: Callable[[], float]) -> str:
        pairs = []
        for number in range(1, self.options.rounds + 1):
            print(f"{title}: round {number} of {self.options.rounds}", flush=True)
            pairs.append((ours(), other()))
        ratios = [one / two for one, two in pairs]
        one, two = (statistics.median(side) for side in zip(*pairs, strict=True))
        spread = f"{min(ratios):.2f} to {max(ratios):.2f}"
        return f"{title}: {one:g} / {two:g}, ratio {statistics.median(ratios):.2f} ({spread})"

    def throughput(self, scenario: str, kafka_pid: int) -> str:
        kafka = (5, kafka_pid, [*self.tls, "security.protocol=SSL"])
        readings: list[float] = []
        while len(readings) < warmup.WINDOWS_MAX and not warmup.is_warm(readings):
            print(f"{scenario}: warming Kafka up, run {len(readings) + 1} of at most {warmup.WINDOWS_MAX}", flush=True)
            readings.append(self.drive(scenario, "mb_per_s", kafka))
        return self.compare(
            f"{scenario} MB/s, secured / Kafka with TLS",
            lambda: self.drive(scenario, "mb_per_s", (2, self.pid, self.sasl)),
            lambda: self.drive(scenario, "mb_per_s", kafka),
        )

    def results(self, stages: list[str]) -> Iterator[str]:
        if "strangers" in stages:
            yield self.compare("produce p99 ms, with / without strangers", self.beside_strangers, self.producer_p99)
        if "commit" in stages:
            yield self.compare(
                "commit p50 ms, secured / open",
                lambda: self.drive("txn", "commit_p50_ms", (2, self.pid, self.sasl)),
                lambda: self.drive("txn", "commit_p50_ms", (0, self.open_pid, [])),
            )
        scenarios = [stage for stage in stages if stage in ("produce", "consume")]
        kafka_pid = self.kafka() if scenarios else 0
        yield from (self.throughput(scenario, kafka_pid) for scenario in scenarios)


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--binary", required=True)
    parser.add_argument("--kafka", required=True)
    parser.add_argument("--port", type=int, required=True)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=int, default=5)
    parser.add_argument("stages", nargs="*")
    options = parser.parse_args()
    if unknown := set(options.stages) - set(STAGES):
        parser.error(f"no such stage: {', '.join(sorted(unknown))}")
    with tempfile.TemporaryDirectory() as directory, contextlib.chdir(directory), contextlib.ExitStack() as stack:
        for result in Bench(options, stack).results(options.stages or list(STAGES)):
            print(f"result: {result}", flush=True)


if __name__ == "__main__":
    main()
