"""Workers and cells: a cell is one language in one mode, with its topics, its group, and the workers that share it."""

import contextlib
import pathlib
import random
import signal
import subprocess
import sys
import threading
import time

from checker import Batch

MODES = ("ordered", "transactions", "fused", "deduplicated")
LANGUAGES = ("rust", "java", "go")
# The modes that have a worker in one language only.
SINGLE = {"restartable": "rust", "http": "python"}
SHARDS = 4
SHARD_PARTITIONS = 2
SOURCE_PARTITIONS = 6


class Worker:
    """One process, from `ready` to its end; what it tells goes to the run's record."""

    def __init__(self, cell, slot, life):
        self.cell, self.slot = cell, slot
        self.client = cell.client(slot)
        self.name = f"{cell.name}-{slot}.{life}"
        self.batches, self.held, self.assigned = {}, None, 0
        self.is_ready = self.stopped = self.leaving = False
        self.changed = threading.Condition()
        arguments = {
            "bootstrap": cell.run.relayed,
            "mode": "transactions" if cell.mode == "restartable" else cell.mode,
            "http": cell.run.http,
            "id": self.name,
            "client": self.client,
            "group": cell.group,
            "source": cell.source,
            "shards": ",".join(cell.shards),
            "pace": cell.run.options.pace,
        }
        command = [*cell.run.commands[cell.language], *(f"{name}={value}" for name, value in arguments.items())]
        with open(cell.run.state / f"worker-{cell.name}-{slot}.log", "a") as log:
            log.write(f"=== {self.name}\n")
            log.flush()
            self.process = subprocess.Popen(
                command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, text=True, bufsize=1
            )
        self.reader = threading.Thread(target=self.follow, daemon=True)
        self.reader.start()

    def follow(self):
        for line in self.process.stdout:
            # Killed in the middle of a line: it told nothing.
            if line.endswith("\n"):
                self.cell.run.note(self.name, line.rstrip("\n"))
                with self.changed:
                    self.told(line.rstrip("\n").split("\t"))
                    self.changed.notify_all()
        with self.changed:
            self.changed.notify_all()

    def told(self, words):
        match words:
            case ["ready"]:
                self.is_ready = True
            case ["assigned", count]:
                self.assigned = int(count)
            case ["held", phase]:
                self.held = phase
            case ["batch", batch, size]:
                self.batches[batch] = Batch(int(size), began=time.monotonic())
            case ["committed", batch]:
                self.batches[batch].confirmed = True
                self.batches[batch].ended = time.monotonic()
                self.cell.committed += self.batches[batch].size
            case ["failed", batch, record]:
                self.batches[batch].failed.add(record)
            case ["rewind", batch, what, *_]:
                self.batches[batch].produce_failed = what == "produce"
                self.batches[batch].ended = time.monotonic()
                self.cell.rewinds += 1
            case ["ends", *_]:
                # It chose to begin a new life.
                self.leaving = True
                self.cell.restarts += 1

    def alive(self):
        return self.process.poll() is None

    def say(self, words):
        with contextlib.suppress(OSError):
            self.process.stdin.write(words + "\n")
            self.process.stdin.flush()

    def until(self, done, seconds):
        with self.changed:
            return self.changed.wait_for(lambda: done() or not self.alive(), seconds) and done()

    def hold(self, phase, seconds=12):
        """Makes it stop at that phase; False if it did not get there."""
        self.held = None
        self.say(f"hold {phase}")
        if self.until(lambda: self.held == phase, seconds):
            return True
        self.go()
        return False

    def go(self):
        self.held = None
        self.say("go")

    def signal(self, which):
        with contextlib.suppress(ProcessLookupError):
            self.process.send_signal(which)

    def kill(self):
        self.leaving = True
        self.signal(signal.SIGKILL)
        self.wait(20)

    def quit(self):
        self.leaving = True
        self.say("quit")

    def wait(self, seconds):
        """Whether it has ended by then; what it told is all read."""
        with contextlib.suppress(subprocess.TimeoutExpired):
            self.process.wait(seconds)
            self.reader.join(seconds)
            for batch in self.batches.values():
                if batch.ended is None:
                    batch.ended = time.monotonic()
            return True
        return False


class Cell:
    """One language in one mode."""

    def __init__(self, run, language, mode):
        self.run, self.language, self.mode = run, language, mode
        self.name = f"{language}-{mode}"
        self.group, self.source = f"outbox-{self.name}", f"source-{self.name}"
        self.shards = [f"shard-{self.name}-{n}" for n in range(SHARDS)]
        self.dice = random.Random(f"{run.options.seed} {self.name}")
        self.workers, self.past, self.lives = {}, [], {}
        self.committed = self.rewinds = self.restarts = self.crashes = 0
        self.lock = threading.RLock()

    def client(self, slot):
        """Each process of a fused outbox has a client.id of its own, which the next life in its place has again."""
        return f"outbox.{self.language}-{slot}" if self.mode == "fused" else f"{self.name}-{slot}"

    def topics(self):
        """Name, partitions and settings of all topics."""
        dedupe = {"katomic.dedupe.header": "dispatch_id", "katomic.dedupe.window.ms": "3600000"}
        settings = dedupe if self.mode == "deduplicated" else {}
        return [(self.source, SOURCE_PARTITIONS, {})] + [(shard, SHARD_PARTITIONS, settings) for shard in self.shards]

    def start(self, slot):
        with self.lock:
            self.lives[slot] = self.lives.get(slot, 0) + 1
            worker = Worker(self, slot, self.lives[slot])
            self.workers[slot] = worker
            self.past.append(worker)
            return worker

    def begin(self, slot):
        """Starts a worker, and lets it join."""
        worker = self.start(slot)
        threading.Thread(
            target=lambda: worker.until(lambda: worker.is_ready, 60) and worker.go(), daemon=True
        ).start()
        return worker

    def tend(self):
        """Workers that ended are started again, as the supervisor of a service does."""
        with self.lock:
            for slot, worker in list(self.workers.items()):
                if worker.alive():
                    continue
                if not worker.leaving:
                    self.restarts += 1
                    self.run.note(worker.name, f"ended with {worker.process.returncode}")
                self.begin(slot)

    def busy(self):
        with self.lock:
            return [worker for worker in self.workers.values() if worker.alive() and not worker.leaving]

    def end(self):
        with self.lock:
            for worker in self.workers.values():
                worker.quit()
        for worker in list(self.workers.values()):
            if not worker.wait(20):
                self.run.note(worker.name, "does not end")
                worker.kill()

    def batches(self):
        return {name: batch for worker in self.past for name, batch in worker.batches.items()}


def commands(cache):
    """How the workers of each language are started; run.sh has built them."""
    cache = pathlib.Path(cache)
    found = {"rust": [str(cache / "rust-outbox/release/outbox-worker")], "go": [str(cache / "go-outbox")]}
    found["python"] = [sys.executable, "-B", str(pathlib.Path(__file__).with_name("http_worker.py"))]
    java = cache / "java-outbox"
    if (java / "classpath").exists():
        path = f"{java}/classes:{(java / 'classpath').read_text().strip()}"
        options = ["-Xmx128m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-Xshare:auto"]
        found["java"] = ["java", *options, "-cp", path, "compat.outbox.Worker"]
    return found
