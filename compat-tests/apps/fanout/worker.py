"""worker.py BOOTSTRAP SHARD,... [PRODUCER_SETTING=VALUE...]: the fan-out worker on librdkafka's default settings.

It reads up to 128 records of `in`, sends each to the shard topic of its key, and commits the records and the source
offsets in one transaction. After an abortable error it aborts and rewinds. Any other error ends the process.
"""

import sys
from collections.abc import Callable

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaException, Message, Producer, TopicPartition


def retry(call: Callable[[], object]) -> None:
    """Repeats a transactional call for as long as its error is retriable."""
    while True:
        try:
            call()
            return
        except KafkaException as error:
            if not error.args[0].retriable():
                raise


def dispatch(consumer: Consumer, producer: Producer, records: list[Message], shards: list[str]) -> None:
    member = consumer.consumer_group_metadata()
    offsets = consumer.position(consumer.assignment())
    producer.begin_transaction()
    for record in records:
        producer.produce(shards[int(record.key() or 0) % len(shards)], record.value(), record.key())
    retry(lambda: producer.send_offsets_to_transaction(offsets, member))
    retry(producer.commit_transaction)


def must_abort(error: KafkaException) -> bool:
    # produce() reports only a wrong state when the transaction has already failed.
    return bool(error.args[0].txn_requires_abort() or error.args[0].name() == "_STATE")


def rewind(consumer: Consumer) -> None:
    for committed in consumer.committed(consumer.assignment()):
        offset = committed.offset if committed.offset >= 0 else OFFSET_BEGINNING
        consumer.seek(TopicPartition(committed.topic, committed.partition, offset))


def main() -> None:
    bootstrap, shards = sys.argv[1], sys.argv[2].split(",")
    settings = dict(setting.split("=", 1) for setting in sys.argv[3:])
    producer = Producer({"bootstrap.servers": bootstrap, "transactional.id": "fanout", **settings})
    retry(producer.init_transactions)
    consumer = Consumer(
        {
            "bootstrap.servers": bootstrap,
            "group.id": "fanout",
            "enable.auto.commit": False,
            "auto.offset.reset": "earliest",
        }
    )
    consumer.subscribe(["in"])
    while True:
        records = [record for record in consumer.consume(128, 0.02) if not record.error()]
        if not records:
            continue
        try:
            dispatch(consumer, producer, records, shards)
        except KafkaException as error:
            if not must_abort(error):
                raise
            print("APP aborts:", error, flush=True)
            retry(producer.abort_transaction)
            rewind(consumer)


if __name__ == "__main__":
    main()
