"""Starts a node, runs the README's Python example, and reads its records back. See example.sh."""

import re
import subprocess
import sys
import tempfile
from pathlib import Path

from confluent_kafka import Consumer, TopicPartition
from harness import Case, page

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


def check(case: Case) -> None:
    case.patience = WITHIN_SECONDS
    case.checks.append(case.spawn("node", sys.argv[1:]).check_running)
    case.wait("the node to be ready", lambda: page(ADMIN, "/v1/status/ready"))
    (example,) = re.findall(r"```python\n(from confluent_kafka .*?)```", README.read_text(), re.DOTALL)
    subprocess.run([sys.executable, "-c", example], check=True, timeout=WITHIN_SECONDS)
    for kind in ("order", "payment"):
        if read(f"{kind}s") != [f"{kind} {n}".encode() for n in range(TRANSACTIONS)]:
            sys.exit(f"example: FAIL the topic {kind}s does not have the committed records")
    entries = int(re.findall(r"\nkatomic_txn_raft_entries_total (\d+)", page(ADMIN, "/metrics") or "")[0])
    if not TRANSACTIONS <= entries < 1.1 * TRANSACTIONS:
        sys.exit(f"example: FAIL {entries} log entries are not what the README says")
    print(f"example: PASS {TRANSACTIONS} transactions in {entries} log entries")


if __name__ == "__main__":
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    with tempfile.TemporaryDirectory() as folder, Case(sys.argv[1], Path(folder)) as case:
        check(case)
