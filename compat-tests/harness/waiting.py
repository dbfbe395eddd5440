"""Waits for conditions, and reports progress and failures."""

import time
from collections.abc import Callable


class Failure(AssertionError):
    """A check has failed; the message says why."""


def say(text: str) -> None:
    print(f"{time.strftime('%H:%M:%S')}  {text}", flush=True)


def expect(what: str, found: object, wanted: object) -> None:
    if found != wanted:
        raise Failure(f"{what}: {found!r} instead of {wanted!r}")


def until[T](
    what: str,
    probe: Callable[[], T | None],
    seconds: float = 60,
    every: float = 0.1,
    ignore: tuple[type[Exception], ...] = (),
) -> T:
    """Returns the probe's first true result. An error in `ignore` counts as false."""
    began = reported = time.monotonic()
    last_error = ""
    while True:
        try:
            if result := probe():
                return result
        except ignore as error:
            last_error = f"; last error: {error}"
        if time.monotonic() > began + seconds:
            raise Failure(f"not within {seconds:.0f} s: {what}{last_error}")
        if time.monotonic() > reported + 10:
            reported = time.monotonic()
            say(f"waiting: {what}")
        time.sleep(every)


def retry(call: Callable[[], object], kafka_exception: type[Exception], seconds: float) -> None:
    """Repeats a transactional call for as long as librdkafka says that it may be repeated."""
    deadline = time.monotonic() + seconds
    while True:
        try:
            call()
            return
        except kafka_exception as error:
            if not error.args[0].retriable() or time.monotonic() > deadline:
                raise
