"""Starts a node, runs the README's Python example, and reads its records back. See example.sh."""

import re
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from confluent_kafka import Consumer, TopicPartition
from harness import admin_page

README = Path(__file__).resolve().parents[2] / "README.md"
ADMIN = "127.0.0.1:9644"
TRANSACTIONS = 1000
WITHIN_SECONDS = 300


def read(topic: str) -> list[bytes | None]:
    consumer = Consumer({"bootstrap.servers": "127.0.0.1:9092", "group.id": "example"})
    consumer.assign([TopicPartition(topic, 0, 0)])
    values = [record.value() for record in consumer.consume(TRANSACTIONS, 30)]
    consumer.close()
    return values


def check(node: subprocess.Popen[bytes]) -> None:
    deadline = time.monotonic() + WITHIN_SECONDS
    while admin_page(ADMIN, "/v1/status/ready", 30) is None:
        if node.poll() is not None or time.monotonic() > deadline:
            sys.exit("example: FAIL the node does not start")
        time.sleep(0.05)
    example = re.findall(r"```python\n(.*?)```", README.read_text(), re.DOTALL)[0]
    subprocess.run([sys.executable, "-c", example], check=True, timeout=WITHIN_SECONDS)
    for kind in ("order", "payment"):
        if read(f"{kind}s") != [f"{kind} {n}".encode() for n in range(TRANSACTIONS)]:
            sys.exit(f"example: FAIL the topic {kind}s does not have the committed records")
    entries = int(re.findall(r"\nkatomic_txn_raft_entries_total (\d+)", admin_page(ADMIN, "/metrics", 30) or "")[0])
    if not 2 * TRANSACTIONS <= entries < 2.2 * TRANSACTIONS:
        sys.exit(f"example: FAIL {entries} log entries are not what the README says")
    print(f"example: PASS {TRANSACTIONS} transactions in {entries} log entries")


def main() -> None:
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    with tempfile.TemporaryDirectory() as folder, tempfile.TemporaryFile() as log:
        node = subprocess.Popen(sys.argv[1:], cwd=folder, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        try:
            check(node)
        except BaseException:
            log.seek(0)
            sys.stderr.buffer.write(log.read())
            raise
        finally:
            node.kill()
            node.wait()


if __name__ == "__main__":
    main()
