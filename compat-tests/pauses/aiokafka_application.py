"""aiokafka_application.py BOOTSTRAP NAME FORM: does what application.py does, with aiokafka."""

import asyncio
import itertools
import logging
import os
import sys
import time
from collections.abc import Awaitable, Callable
from typing import Any

from aiokafka import AIOKafkaConsumer, AIOKafkaProducer
from aiokafka.errors import KafkaError

PARTITIONS, INTERVAL = 3, 0.05
Settings = dict[str, Any]


def report(*words: object) -> None:
    print(f"{time.time() * 1000:.0f}", *" ".join(map(str, words)).split(), flush=True)


async def plain(settings: Settings, name: str) -> None:
    producer = AIOKafkaProducer(**settings)
    await producer.start()
    for number in itertools.count():
        try:
            await producer.send_and_wait(f"{name}-plain", str(number).encode(), partition=number % PARTITIONS)
            report("plain", 0, number)
        except KafkaError as error:
            report("failed", "plain", repr(error))
        await asyncio.sleep(INTERVAL)


async def transactional(settings: Settings, name: str) -> None:
    producer, stopping = None, []
    for number in itertools.count():
        try:
            if producer is None:
                producer = AIOKafkaProducer(**settings, transactional_id=name)
                await producer.start()
            async with producer.transaction():
                for partition in number % PARTITIONS, (number + 1) % PARTITIONS:
                    await producer.send(f"{name}-transactional", str(number).encode(), partition=partition)
            report("transactional", 0, number)
        # A producer whose background task has ended raises AssertionError.
        except (KafkaError, AssertionError) as error:
            report("failed", "transactional", repr(error))
            if producer:
                stopping.append(asyncio.create_task(producer.stop()))
            producer = None
        await asyncio.sleep(INTERVAL)


async def consumer(settings: Settings, name: str) -> None:
    reader = AIOKafkaConsumer("feed", **settings, group_id=name, auto_offset_reset="earliest")
    await reader.start()
    while True:
        try:
            record = await reader.getone()
            report("consumer", record.partition, record.value.decode())
        except KafkaError as error:
            report("failed", "consumer", repr(error))
            await asyncio.sleep(INTERVAL)


async def play(role: Callable[[Settings, str], Awaitable[None]], settings: Settings, name: str) -> None:
    try:
        await role(settings, name)
    except Exception as error:
        logging.exception("%s has ended", role.__name__)
        report("died", role.__name__, repr(error))


async def main(bootstrap: str, name: str) -> None:
    settings: Settings = {"bootstrap_servers": bootstrap}
    if user := os.getenv("COMPAT_SASL_USER"):
        settings |= {"security_protocol": "SASL_PLAINTEXT", "sasl_plain_username": user}
        settings |= {"sasl_plain_password": os.environ["COMPAT_SASL_PASSWORD"]}
    await asyncio.gather(*(play(role, settings, name) for role in (plain, transactional, consumer)))
    # The test ends the process.
    await asyncio.Event().wait()


if __name__ == "__main__":
    logging.basicConfig(format="%(asctime)s %(name)s %(message)s")
    report("loaded")
    sys.stdin.read()
    report("started")
    asyncio.run(main(*sys.argv[1:3]))
