"""Succeeds if librdkafka reports the broker's refusal of its login within 5 s. The environment holds the login."""

import os
import sys
import time

from confluent_kafka import KafkaError, Producer
from security import SECURITY

LIMIT_SECONDS = 5


def main() -> None:
    errors: list[KafkaError] = []
    producer = Producer({"bootstrap.servers": os.environ["BOOTSTRAP"], "error_cb": errors.append} | SECURITY)
    end = time.monotonic() + LIMIT_SECONDS
    while time.monotonic() < end:
        producer.poll(0.05)
        # A closed connection can have the same code, but not this text.
        if any(one.code() == KafkaError._AUTHENTICATION and "Authentication failed" in one.str() for one in errors):
            return
    sys.exit(f"no authentication error within {LIMIT_SECONDS} s: {errors}")


if __name__ == "__main__":
    main()
