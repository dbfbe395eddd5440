"""replay_letters.py TOPIC: writes the jobs of a dead-letter topic back to their partitions, each exactly once.

It stops at the letters that exist when it starts, so a job that fails again waits for the next run.
"""

import os
import sys

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer, TopicPartition

CLUSTER = {"bootstrap.servers": os.getenv("KATOMIC_BOOTSTRAP", "127.0.0.1:9092")}
PREFIX, TIMEOUT = "__dlq.errors.", 60


def replay(letter: Message, producer: Producer) -> bool:
    """Returns False for a letter without a copy of its job."""
    found = letter.headers() or []
    headers = list(found.items()) if isinstance(found, dict) else found
    facts = {
        name.removeprefix(PREFIX): it.decode()
        for name, it in headers
        if name.startswith(PREFIX) and isinstance(it, bytes)
    }
    own = [(name, value) for name, value in headers if not name.startswith(PREFIX)]
    if "topic" not in facts or "copy.missing" in facts or (letter.key(), letter.value(), own) == (None, None, []):
        print(f"skipped a letter without a copy: {facts}", file=sys.stderr)
        return False
    producer.produce(facts["topic"], letter.value(), letter.key(), int(facts["partition"]), headers=own)
    return True


def main(topic: str) -> None:
    name, results = f"replay-{topic}", []
    producer = Producer({**CLUSTER, "transactional.id": name, "message.max.bytes": 100_000_000})
    producer.init_transactions(TIMEOUT)
    position = {"enable.auto.commit": False, "auto.offset.reset": "earliest", "enable.partition.eof": True}
    with Consumer({**CLUSTER, "group.id": name, **position}) as consumer:
        described = consumer.list_topics(topic, TIMEOUT).topics[topic]
        if described.error is not None:
            raise KafkaException(described.error)
        ends = {
            it: consumer.get_watermark_offsets(TopicPartition(topic, it), TIMEOUT)[1] for it in described.partitions
        }
        for partition, end in ends.items():
            consumer.assign([TopicPartition(topic, partition)])
            while True:
                if (letter := consumer.poll(TIMEOUT)) is None:
                    sys.exit(f"stopped: cannot read partition {partition}. Run this again to go on.")
                error, offset = letter.error(), letter.offset() or 0
                if error is not None and error.code() != KafkaError._PARTITION_EOF:
                    raise KafkaException(error)
                if error is not None or offset >= end:
                    break
                producer.begin_transaction()
                results.append(replay(letter, producer))
                done = [TopicPartition(topic, partition, offset + 1)]
                producer.send_offsets_to_transaction(done, consumer.consumer_group_metadata(), TIMEOUT)
                producer.commit_transaction(TIMEOUT)
                if len(results) % 1000 == 0:
                    print(f"{len(results)} letters so far", file=sys.stderr)
    print(f"replayed: {results.count(True)}, skipped: {results.count(False)}")
    sys.exit(0 if all(results) else 1)


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    try:
        main(sys.argv[1])
    except KafkaException as failure:
        sys.exit(f"stopped: {failure}. Run this again to go on.")
