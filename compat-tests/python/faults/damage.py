"""Changes the files of a stopped node, as a failing disk or a mistaken operator would.

Every change is synced, so that a later power loss does not undo a part of it.
"""

import dataclasses
import os
import pathlib
import random
import shutil
import struct
import subprocess
from collections.abc import Iterator

TOPIC = "faults-plain"
# The workload's values in that topic contain ORIGINAL. Flipping one bit gives CHANGED, which no client writes.
ORIGINAL, CHANGED = b"-plain", b"-qlain"
BATCH_PREFIX = struct.Struct(">qi")  # base offset, length of the rest
LAST_OFFSET_DELTA_AT = 23
BATCH_HEADER_BYTES = 61


@dataclasses.dataclass(frozen=True)
class Batch:
    """A record batch as it was in a segment file before any damage."""

    path: pathlib.Path
    position: int
    content: bytes

    @property
    def partition(self) -> int:
        """Returns the partition, from the name of the segment's directory."""
        return int(self.path.parent.name.rsplit("-", 1)[1])

    @property
    def offsets(self) -> range:
        """Returns the offsets of the batch's records."""
        base, _ = BATCH_PREFIX.unpack_from(self.content)
        (last_delta,) = struct.unpack_from(">i", self.content, LAST_OFFSET_DELTA_AT)
        return range(base, base + last_delta + 1)

    def is_intact(self) -> bool:
        """Returns whether the file holds the original bytes."""
        try:
            with self.path.open("rb") as file:
                file.seek(self.position)
                return file.read(len(self.content)) == self.content
        except FileNotFoundError:
            return False


def batches(path: pathlib.Path) -> Iterator[Batch]:
    """Yields the whole batches of a segment file."""
    content, position = path.read_bytes(), 0
    while position + BATCH_HEADER_BYTES <= len(content):
        end = position + BATCH_PREFIX.size + BATCH_PREFIX.unpack_from(content, position)[1]
        if not position + BATCH_HEADER_BYTES <= end <= len(content):
            return
        yield Batch(path, position, content[position:end])
        position = end


def flip_bit(data: pathlib.Path, draws: random.Random) -> Batch:
    """Flips one bit of a record's value in a random batch, and returns that batch as it was."""
    paths = sorted((data / "topics").glob(f"{TOPIC}-*/*.log"))
    candidates = [batch for path in paths for batch in batches(path) if ORIGINAL in batch.content[BATCH_HEADER_BYTES:]]
    if not candidates:
        raise RuntimeError(f"{data} has no record of {TOPIC} in a segment file")
    batch = draws.choice(candidates)
    with batch.path.open("r+b", buffering=0) as file:
        file.seek(batch.position + batch.content.index(ORIGINAL, BATCH_HEADER_BYTES))
        file.write(CHANGED)
        os.fsync(file.fileno())
    return batch


def sync(directory: pathlib.Path) -> None:
    """Syncs the file system that holds a directory."""
    subprocess.run(["sync", "--file-system", str(directory)], check=True)


def take_copy(data: pathlib.Path) -> pathlib.Path:
    """Copies a data directory, and returns the copy."""
    return pathlib.Path(shutil.copytree(data, data.with_name(data.name + ".copy")))


def restore_copy(data: pathlib.Path, copy: pathlib.Path) -> None:
    """Replaces a data directory by a copy."""
    shutil.rmtree(data)
    copy.rename(data)
    sync(data)


def wipe_log(data: pathlib.Path) -> None:
    """Removes the Raft log and the segments, and keeps the node's identity."""
    shutil.rmtree(data / "log")
    shutil.rmtree(data / "topics")
    sync(data)
