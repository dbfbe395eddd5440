"""reader.py CLIENT ADDRESSES TOPIC OFFSET: the readers of ../reading.py for the three Python clients."""

import asyncio
import sys

import aiokafka
import confluent_kafka
import kafka

CLIENT, BOOTSTRAP, TOPIC, FIRST = sys.argv[1], sys.argv[2], sys.argv[3], int(sys.argv[4])
SETTINGS = {"bootstrap_servers": BOOTSTRAP, "isolation_level": "read_committed", "auto_offset_reset": "none"}


def read_with_confluent_kafka() -> None:
    settings = {"group.id": "reader", "enable.auto.commit": False, "enable.partition.eof": True}
    consumer = confluent_kafka.Consumer({"bootstrap.servers": BOOTSTRAP, "auto.offset.reset": "error", **settings})
    consumer.assign([confluent_kafka.TopicPartition(TOPIC, 0, FIRST)])
    while (record := consumer.poll()) is not None:
        error = record.error()
        if error and error.code() != confluent_kafka.KafkaError._PARTITION_EOF:
            raise confluent_kafka.KafkaException(error)
        print(f"end {record.offset()}" if error else record.offset())


def read_with_kafka_python() -> None:
    consumer, partition = kafka.KafkaConsumer(**SETTINGS), kafka.TopicPartition(TOPIC, 0)
    consumer.assign([partition])
    consumer.seek(partition, FIRST)
    for record in consumer:
        print(record.offset)


async def read_with_aiokafka() -> None:
    consumer, partition = aiokafka.AIOKafkaConsumer(**SETTINGS), aiokafka.TopicPartition(TOPIC, 0)
    await consumer.start()
    consumer.assign([partition])
    consumer.seek(partition, FIRST)
    async for record in consumer:
        print(record.offset)


if CLIENT == "aiokafka":
    asyncio.run(read_with_aiokafka())
else:
    {"confluent-kafka": read_with_confluent_kafka, "kafka-python": read_with_kafka_python}[CLIENT]()
