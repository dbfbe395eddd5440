"""A running numbers_client.py, with its pauses and its records."""

import contextlib
import itertools
import math
import time
from collections.abc import Iterator, Sequence

from harness import Case, expect, say

ROLES = "sent", "committed", "read"


class Traffic:
    def __init__(self, case: Case, name: str, command: Sequence[object]) -> None:
        self.case, self.log = case, case.home / f"{name}.progress"
        with self.log.open("w") as output:
            self.process = case.spawn(name, command, stdout=output)
        case.checks.append(self.process.check_running)
        self.await_progress()

    def events(self, kind: str) -> list[tuple[float, str]]:
        lines = (line.split(" ", 2) for line in self.log.read_text().split("\n")[:-1])
        return [(float(at), rest) for at, found, rest in lines if found == kind]

    def moments(self, kind: str, since: float) -> list[float]:
        return [at for at, _ in self.events(kind) if at > since]

    def await_progress(self) -> None:
        since = time.time()
        self.case.wait("every client to go on", lambda: all(self.moments(role, since) for role in ROLES))

    @contextlib.contextmanager
    def step(self, name: str, seconds: float = math.inf) -> Iterator[None]:
        """No client may pause for more than `seconds` during the block, or fail."""
        since = time.time()
        yield
        self.await_progress()
        moments = ([since, *self.moments(role, since)] for role in ROLES)
        pauses = [max(late - early for early, late in itertools.pairwise(it)) for it in moments]
        say(f"{name}: paused {' / '.join(f'{it:.1f}' for it in pauses)} s (idempotent / transactional / consumer)")
        assert max(pauses) <= seconds, f"{name}: a pause above {seconds} s"
        errors = [reason for at, reason in self.events("aborted") + self.events("failed") if at > since]
        expect(f"the errors in `{name}`", errors, [])

    def stop(self) -> list[str]:
        """Returns the acknowledged records. The consumer must have read each once, in order, until it was stopped."""
        self.await_progress()
        self.case.checks.remove(self.process.check_running)
        expect("the clients' exit code", self.process.stop(60), 0)
        read, acknowledged = [it for _, it in self.events("read")], []
        for partition, kind in enumerate(["committed", "committed", "sent"]):
            records = [f"{partition} {number}" for _, number in self.events(kind)]
            own = [it for it in read if it.startswith(f"{partition} ")]
            assert own and own == records[: len(own)], f"the consumer lost or repeated records of partition {partition}"
            acknowledged += records
        say(f"{self.log.stem}: {len(acknowledged)} records, {len(self.events('aborted'))} aborts")
        return acknowledged
