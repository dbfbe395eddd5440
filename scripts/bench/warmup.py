"""Runs a workload on Kafka until its JVMs have stopped getting faster."""

import statistics
import time
from collections.abc import Sequence

from rounds import Results, Side

WINDOWS_MIN, WINDOWS_MAX = 5, 10
# A window consists of runs of at most this length, so that a client that fails costs only one of them.
RUN_SECONDS_MAX = 30


def is_warm(readings: Sequence[float]) -> bool:
    """Returns whether the last two windows are within a tenth of the best before them. Higher readings are better."""
    if len(readings) < WINDOWS_MIN:
        return False
    best = max(readings[:-2])
    return best > 0 and all(abs(reading - best) <= best / 10 for reading in readings[-2:])


def speed(metrics: dict[str, float]) -> float:
    """A worker and a small writer run at a fixed rate, so their speed shows in their latency."""
    latency = metrics.get("end_to_end_p50_ms") or metrics.get("delivery_p50_ms") or metrics.get("write_p50_ms")
    return 1000 / latency if latency else metrics.get("tps") or metrics.get("mb_per_s", 0)


def warm(results: Results, name: str, side: Side, window_seconds: float) -> None:
    readings: list[float] = []
    while len(readings) < WINDOWS_MAX and not is_warm(readings):
        end, speeds = time.monotonic() + window_seconds, []
        while time.monotonic() < end:
            speeds.append(speed(side.run(0, min(window_seconds, RUN_SECONDS_MAX)).metrics))
        readings.append(statistics.median(speeds))
        results.say(f"warming up Kafka, {name}, window {len(readings)} of at most {WINDOWS_MAX}: {readings[-1]:,.1f}")
    side.server.settle()
