"""Reads the first partition of a topic until a file appears, and then seeks to its end. Prints where that is.

usage: seeker.py TOPIC FILE NAME=VALUE...
"""

import sys
from pathlib import Path

from confluent_kafka import OFFSET_END, Consumer, TopicPartition


def main() -> None:
    topic, signal, *settings = sys.argv[1:]
    config = {"group.id": "seeker", "enable.partition.eof": "true", "debug": "topic"}
    consumer = Consumer({**config, **dict(setting.split("=", 1) for setting in settings)})
    consumer.assign([TopicPartition(topic, 0, 0)])
    while not Path(signal).exists():
        consumer.poll(0.1)
    # A seek to the beginning sends no request: the client knows that offset from its fetches.
    consumer.seek(TopicPartition(topic, 0, OFFSET_END))
    while True:
        if (it := consumer.poll(1)) is not None and (error := it.error()):
            print("after the seek:", error.name(), it.offset(), flush=True)


if __name__ == "__main__":
    main()
