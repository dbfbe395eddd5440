"""librdkafka consumers. fan_readers.py describes the arguments, the commands and the output."""

import os
import sys
import threading
from queue import SimpleQueue

from confluent_kafka import OFFSET_BEGINNING, Consumer, TopicPartition


def write(*words: object) -> None:
    """One system call keeps the threads' lines apart."""
    os.write(1, f"{' '.join(map(str, words))}\n".encode())


def read(number: int, consumer: Consumer, inbox: SimpleQueue[str]) -> None:
    commands = {"add": consumer.incremental_assign, "pause": consumer.pause, "resume": consumer.resume}
    while True:
        while not inbox.empty():
            command, topic, *partitions = inbox.get().split()
            commands[command]([TopicPartition(topic, int(it), OFFSET_BEGINNING) for it in partitions])
        if (it := consumer.poll(0.2)) is None:
            continue
        if error := it.error():
            write("error", number, error.name())
        else:
            write("read", number, it.topic(), it.partition(), it.offset(), (it.key() or b"").decode())


def main() -> None:
    config = {"auto.offset.reset": "earliest"} | dict(setting.split("=", 1) for setting in sys.argv[2:])
    inboxes = [SimpleQueue[str]() for _ in range(int(sys.argv[1]))]
    for number, inbox in enumerate(inboxes):
        consumer = Consumer({**config, "group.id": f"readers-{os.getpid()}-{number}"})
        threading.Thread(target=read, args=(number, consumer, inbox), daemon=True).start()
    write("ready")
    for line in sys.stdin:
        for inbox in inboxes:
            inbox.put(line)


if __name__ == "__main__":
    main()
