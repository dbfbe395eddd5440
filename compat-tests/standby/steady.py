"""steady.py ADDRESS NAME FILE: commits short transactions until FILE exists, and repeats those that fail.

NAME is the transactional id, the topic and the group. Transaction n writes 2n to partition 0 and 2n + 1 to partition 1.
If n is odd, it also sets the group's offset to n.
It prints `committed N BEGAN ENDED`, with times in milliseconds, or `aborted N WHY`.
"""

import sys
import time
from pathlib import Path

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition

# After each acknowledgement, so that most kills meet an open transaction.
OPEN_SECONDS = 0.01


def main(address: str, name: str, stop: Path) -> None:
    producer, number = Producer({"bootstrap.servers": address, "transactional.id": name}), 0
    group = Consumer({"group.id": name, "log_level": 0}).consumer_group_metadata()
    producer.init_transactions()
    while not stop.exists():
        began = time.time_ns() // 10**6
        try:
            producer.begin_transaction()
            for partition in 0, 1:
                producer.produce(name, str(2 * number + partition), partition=partition)
                producer.flush()
                time.sleep(OPEN_SECONDS)
            if number % 2:
                producer.send_offsets_to_transaction([TopicPartition(name, 0, number)], group)
            producer.commit_transaction()
            print("committed", number, began, time.time_ns() // 10**6, flush=True)
            number += 1
        except KafkaException as error:
            print("aborted", number, error, flush=True)
            producer.abort_transaction()


main(sys.argv[1], sys.argv[2], Path(sys.argv[3]))
