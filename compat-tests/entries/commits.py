"""commits.py CLIENT ADDRESS ID COUNT: commits transactions of one record each.

The client `confluent-kafka-offsets` also commits an offset in each.
"""

import asyncio
import sys

from aiokafka import AIOKafkaProducer
from confluent_kafka import Consumer, Producer, TopicPartition
from kafka import KafkaProducer


async def main(client: str, address: str, transactional_id: str, count: int) -> None:
    if client == "aiokafka":
        async with AIOKafkaProducer(bootstrap_servers=address, transactional_id=transactional_id) as producer:
            for _ in range(count):
                async with producer.transaction():
                    await producer.send("entries", b"value")
        return
    if client == "kafka-python":
        producer = KafkaProducer(bootstrap_servers=address, transactional_id=transactional_id)
        send = producer.send
    else:
        producer = Producer({"bootstrap.servers": address, "transactional.id": transactional_id})
        send = producer.produce
    producer.init_transactions()
    group = Consumer({"group.id": transactional_id, "log_level": 0}).consumer_group_metadata()
    for number in range(count):
        producer.begin_transaction()
        send("entries", b"value")
        if client == "confluent-kafka-offsets":
            producer.send_offsets_to_transaction([TopicPartition("entries", 0, number)], group)
        producer.commit_transaction()


asyncio.run(main(sys.argv[1], sys.argv[2], sys.argv[3], int(sys.argv[4])))
