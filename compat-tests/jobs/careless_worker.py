"""careless_worker.py ADDRESS NAME JOB_MS HTTP: a share consumer on default settings that handles no error.

It prints each job with the time. With an HTTP address it posts an output for each job, and ignores the answer.
"""

import sys
import time

import urllib3
from confluent_kafka import ShareConsumer

address, name, job_ms, http = sys.argv[1:]
epoch = urllib3.request("GET", f"http://{http}/v1/queues/{name}").json()["epoch"] if http else None
with ShareConsumer({"bootstrap.servers": address, "group.id": name}) as consumer:
    consumer.subscribe([name])
    while True:
        for job in consumer.poll(1):
            if job.value() is None:
                raise ValueError("a job without a value")
            time.sleep(int(job_ms) / 1000)
            if http:
                ack = dict(group=name, epoch=epoch, topic=name, partition=job.partition(), offset=job.offset())
                output = {"topic": f"{name}-out", "value": str(job.offset())}
                urllib3.request(
                    "POST", f"http://{http}/v1/atomic", json={"records": [output], "acks": [ack]}, timeout=60
                )
            print(f"job: {job.offset()} {time.time()}", flush=True)
