"""hesitant.py ADDRESS FILE: does what Hesitant.java does, with librdkafka."""

import sys
import time
from pathlib import Path

from confluent_kafka import KafkaException, Producer


def main(address: str, signal: Path) -> None:
    producer, number = Producer({"bootstrap.servers": address, "transactional.id": "hesitant"}), 0
    producer.init_transactions()
    while True:
        producer.begin_transaction()
        producer.produce("numbers", str(number))
        try:
            producer.commit_transaction()
            print("committed", number, flush=True)
            number += 1
        except KafkaException:
            while not signal.exists():
                time.sleep(0.1)
            producer.abort_transaction()
        time.sleep(0.05)


main(sys.argv[1], Path(sys.argv[2]))
