"""The workload over POST /v1/atomic: atomic.py CLUSTER_DIR NAME BOOTSTRAP SEED own

Each request writes to three topics and moves its own group's offset, so the checker holds it to the rules of a
transaction. history.py says what the lines mean.
"""

import http.client
import json
import random
import sys
import threading
import time
from pathlib import Path

from librdkafka import OVER, PACE, PHASES, write

TOPICS = ("faults-a", "faults-b", "faults-c")
# The shares of requests that are sent again after their response, and that expect a wrong offset.
REPEATED, MISTAKEN = 0.1, 0.1


class Writer:
    def __init__(self, cluster: Path, name: str, seed: int) -> None:
        files = sorted(cluster.glob("node-*/ports"))
        ports = [dict(line.split("=") for line in file.read_text().split()) for file in files]
        self.nodes = [f"{node['HOST']}:{node['HTTP']}" for node in ports]
        self.name, self.group, self.dice = name, f"faults-own-{name}", random.Random(seed)
        self.committed = -1

    def post(self, key: str, body: str) -> int:
        """Repeats a request at random nodes until it is decided, and returns its status."""
        headers = {"Content-Type": "application/json", "Idempotency-Key": key}
        while True:
            connection = http.client.HTTPConnection(self.dice.choice(self.nodes), timeout=3)
            try:
                connection.request("POST", "/v1/atomic", body, headers)
                status = connection.getresponse().status
                if status not in (503, 504):
                    return status
                write("error", self.name, status)
            except (OSError, http.client.HTTPException) as error:
                write("error", self.name, type(error).__name__)
            finally:
                connection.close()
            time.sleep(0.1)

    def request(self, number: int) -> None:
        count, is_mistaken = self.dice.randint(3, 9), self.dice.random() < MISTAKEN
        # A node's clock may be wrong.
        common = {"partition": self.dice.randrange(2), "timestamp": time.time_ns() // 1_000_000}
        values = (f"{self.name}|{number}|{at}|{count}" for at in range(count))
        records = [common | {"topic": TOPICS[at % 3], "value": value} for at, value in enumerate(values)]
        offset = {"group": self.group, "topic": "faults-nothing", "partition": 0, "offset": number + 1}
        body = json.dumps({"records": records, "offsets": [offset | {"expected": self.committed + is_mistaken}]})
        write("begin", self.name, number, count, f"{self.group}:faults-nothing:0={number + 1}")
        # The checker reports the records of a transaction that never asked to commit.
        if not is_mistaken:
            write("commit", self.name, number)
        status = self.post(str(number), body)
        if self.dice.random() < REPEATED:
            status = self.post(str(number), body)
        if status == 200 and not is_mistaken:
            self.committed = number + 1
            write("committed", self.name, number)
        else:
            write("aborted", self.name, number, status)

    def run(self) -> None:
        number = 0
        while not OVER["PRODUCERS"].wait(PACE):
            self.request(number)
            number += 1


def main() -> None:
    cluster, name, _, seed, _ = sys.argv[1:]
    writer = threading.Thread(target=Writer(Path(cluster), f"{name}-own0", int(seed)).run)
    writer.start()
    for phase in PHASES:
        sys.stdin.readline()
        OVER[phase].set()
        writer.join()
        write("done", name, phase)


if __name__ == "__main__":
    main()
