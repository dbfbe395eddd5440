"""share_worker.py ADDRESS NAME JOB_MS: a share consumer on default settings, for test_consumers.py."""

import os
import sys
import time

from confluent_kafka import KafkaException, ShareConsumer

address, name, job_ms = sys.argv[1:]
consumer = ShareConsumer({"bootstrap.servers": address, "group.id": name})
consumer.subscribe([name])
while True:
    for record in consumer.poll(1):
        if record.error():
            raise KafkaException(record.error())
        value = (record.value() or b"").decode()
        time.sleep(int(job_ms) / 1000)
        print(f"job: {value} {record.delivery_count()}", flush=True)
        if value.startswith("poison"):
            os._exit(9)
