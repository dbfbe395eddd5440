"""The fan-out worker on POST /v1/atomic. It joins no group: all workers race for all partitions."""

import base64
import hashlib
import http.client
import json
import os
import random
import sys
import threading
import time
import zlib
from typing import Any

from cells import SOURCE_PARTITIONS
from confluent_kafka import OFFSET_BEGINNING, Consumer, TopicPartition

# The share of requests whose connection the worker closes before it has read the response.
ABANDONED = 0.05


def tell(*words: object) -> None:
    print(*words, sep="\t", flush=True)


class Control(threading.Thread):
    """Follows the harness's commands on standard input."""

    def __init__(self) -> None:
        super().__init__(daemon=True)
        self.phase, self.quits, self.goes = "", False, threading.Event()

    def run(self) -> None:
        for line in sys.stdin:
            command, _, self.phase = line.strip().partition(" ")
            self.quits |= command == "quit"
            if command == "hold":
                self.goes.clear()
            else:
                self.goes.set()
        os._exit(1)

    def reach(self, phase: str) -> None:
        if self.phase == phase:
            tell("held", phase)
            self.goes.wait()


class Worker:
    def __init__(self, settings: dict[str, str], control: Control) -> None:
        self.settings, self.control = settings, control
        self.committed: dict[int, int] = {}
        # The client requires a group id, which it never uses here.
        config = {"bootstrap.servers": settings["bootstrap"], "client.id": settings["client"], "group.id": "unused"}
        self.consumer = Consumer(config | {"enable.auto.commit": False, "reconnect.backoff.max.ms": 500})

    def ask(self, method: str, path: str, body: str | None = None, key: str = "") -> tuple[int, Any]:
        """Repeats a request at random nodes until it is decided."""
        headers = {"Content-Type": "application/json", "Idempotency-Key": key} if body else {}
        while True:
            connection = http.client.HTTPConnection(random.choice(self.settings["http"].split(",")), timeout=5)
            try:
                connection.request(method, path, body, headers)
                if random.random() < ABANDONED:
                    continue
                response = connection.getresponse()
                if response.status not in (503, 504):
                    return response.status, json.load(response)
            except (OSError, http.client.HTTPException) as error:
                print(repr(error), file=sys.stderr)
            finally:
                connection.close()
            time.sleep(0.1)

    def rewind(self) -> None:
        _, found = self.ask("GET", f"/v1/groups/{self.settings['group']}/offsets")
        self.committed = {one["partition"]: one["offset"] for one in found["offsets"]}
        starts = [(number, self.committed.get(number, OFFSET_BEGINNING)) for number in range(SOURCE_PARTITIONS)]
        self.consumer.assign([TopicPartition(self.settings["source"], *start) for start in starts])

    def record(self, job: Any, batch: str) -> dict[str, Any]:
        shards = self.settings["shards"].split(",")
        headers = {
            "dispatch_id": f"{job.topic()}/{job.partition()}/{job.offset()}",
            "payload_digest": hashlib.sha256(job.value()).hexdigest(),
            "batch": batch,
        }
        return {
            "topic": shards[zlib.crc32(job.key()) % len(shards)],
            "key": job.key().decode(),
            "value_base64": base64.b64encode(job.value()).decode(),
            "headers": [{"name": name, "value": value} for name, value in headers.items()],
        }

    def dispatch(self, jobs: list[Any], batch: str) -> None:
        tell("batch", batch, len(jobs))
        self.control.reach("read")
        ends = {job.partition(): job.offset() + 1 for job in jobs}
        of = {"group": self.settings["group"], "topic": self.settings["source"]}
        offsets = [of | {"partition": n, "offset": ends[n], "expected": self.committed.get(n, -1)} for n in ends]
        body = json.dumps({"records": [self.record(job, batch) for job in jobs], "offsets": offsets})
        self.control.reach("produced")
        status, response = self.ask("POST", "/v1/atomic", body, batch)
        if status == 200:
            self.committed |= ends
            tell("committed", batch)
        elif response["error"] == "CONDITION_FAILED":
            tell("rewind", batch, "commit", response["error"])
            self.rewind()
        else:
            sys.exit(f"unexpected response: {response}")

    def run(self) -> None:
        self.rewind()
        count = 0
        while not self.control.quits:
            if jobs := [job for job in self.consumer.consume(128, 0.05) if not job.error()]:
                count += 1
                self.dispatch(jobs, f"{self.settings['id']}:{count}")
                time.sleep(int(self.settings["pace"]) / 1000)
        tell("bye")


def main() -> None:
    control = Control()
    control.start()
    tell("ready")
    control.goes.wait()
    Worker(dict(word.split("=", 1) for word in sys.argv[1:]), control).run()
    os._exit(0)


if __name__ == "__main__":
    main()
