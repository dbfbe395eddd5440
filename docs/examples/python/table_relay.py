"""Writes an invoice and a shipment for each row of a PostgreSQL outbox table, exactly once, and deletes the row.

The relay marks some rows with a new batch id. One Kafka transaction stores their records and a receipt with that id.
After any failure, the receipt tells whether the marked rows were sent. table_relay.md has the rest.
"""

import logging
import os
import signal
import sys
import time
from collections.abc import Iterator
from functools import partial
from typing import Any
from uuid import UUID, uuid4

import psycopg
from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer, TopicPartition

CLUSTER = {"bootstrap.servers": os.getenv("KATOMIC_BOOTSTRAP", "127.0.0.1:9092")}
PRODUCER = {
    "partitioner": "murmur2_random",  # As in Java, Debezium and `katomic topic produce`.
    "message.max.bytes": 100_000_000, "batch.size": 16_384,  # Only a topic's own limit refuses a row.
}
DATABASE: dict[str, Any] = {
    "client_encoding": "utf8", "target_session_attrs": "read-write",  # With several hosts, it takes the primary.
    "connect_timeout": 10, "keepalives_idle": 10, "keepalives_interval": 5, "tcp_user_timeout": 30_000,
}
NAME = "outbox-relay"  # The transactional id and the group. All relays of one table share it, and no other table may.
RECEIPTS = "outbox-receipts"  # This topic stays empty. The receipt is the metadata of the group's offset in it.
ATTEMPTS, TIMEOUT, RENEW_SECONDS = 5, 30, 60
LOCKS = 0x4F555442  # The first key of every relay's advisory lock, so that it is none of the application's.
# A column as PostgreSQL prints it, or bytea as it is. COALESCE gives a domain's base type.
BYTES = """CASE pg_typeof(COALESCE({0}, NULL)) WHEN 'bytea'::regtype THEN {0}::text::bytea
           ELSE convert_to({0}::text, 'UTF8') END"""
# There is no cursor, because a row can commit after rows with higher ids.
MARK = f"""UPDATE outbox SET batch = %s WHERE id = ANY(ARRAY(SELECT id FROM outbox ORDER BY id LIMIT 100))
           RETURNING id, event_id::text, {BYTES.format("key")}, {BYTES.format("value")}"""
RISES = """SELECT FROM pg_sequence WHERE seqrelid = pg_get_serial_sequence('outbox', 'id')::regclass
           AND seqincrement > 0 AND seqcache = 1"""
Row = tuple[int, str, bytes | None, bytes | None]
known_topics: set[str] = set()


def lock(database: psycopg.Connection) -> None:
    """Waits until no other relay works on the table. The lock ends with the connection."""
    database.execute("SET synchronous_commit = on")  # A mark that is lost in a crash would repeat its rows.
    database.execute(f"SET idle_session_timeout = '{2 * TIMEOUT}s'")  # A frozen relay loses the lock.
    logging.info("waiting until no other relay has the table")
    # A statement that waited for the lock would keep VACUUM from removing deleted rows.
    while database.execute(f"SELECT pg_try_advisory_lock({LOCKS}, 'outbox'::regclass::int)").fetchone() != (True,):
        time.sleep(0.5)
    logging.info("this relay has the table")


def delete(database: psycopg.Connection, condition: str, sent: object) -> None:
    """Deletes rows that were sent. One that stayed would be sent again and again."""
    database.execute(f"DELETE FROM outbox WHERE {condition}", [sent])
    if database.execute(f"SELECT FROM outbox WHERE {condition}", [sent]).rowcount:
        sys.exit("stopped: sent rows stay after DELETE; check the table's row-level security, triggers and rules")


def recover(database: psycopg.Connection, consumer: Consumer) -> None:
    """Deletes the marked rows if their batch was committed, and otherwise removes their mark."""
    (receipt,) = consumer.committed([TopicPartition(RECEIPTS, 0)], TIMEOUT)
    if receipt.error is not None:
        raise KafkaException(receipt.error)
    if not receipt.metadata and database.execute("SELECT FROM outbox WHERE batch IS NOT NULL").rowcount:
        sys.exit("stopped: the receipt is gone, so it is unknown whether the marked rows were sent")
    delete(database, "batch = %s", receipt.metadata or None)
    database.execute("UPDATE outbox SET batch = NULL WHERE batch IS NOT NULL")


def check_topic(producer: Producer, topic: str) -> None:
    """Names a missing or invalid topic, for which a record would only time out."""
    if topic not in known_topics and (error := producer.list_topics(topic, TIMEOUT).topics[topic].error):
        raise KafkaException(error, topic)
    known_topics.add(topic)


def report(row_id: int, error: KafkaError | None, record: Message) -> None:
    if error is not None and error.code() == KafkaError.MSG_SIZE_TOO_LARGE:
        logging.warning("too large for %s: a batch with %d bytes of the id %d", record.topic(), len(record), row_id)
    elif error is not None and error.code() > 0:  # The broker's own errors are positive.
        logging.warning("cannot write %s: %s", record.topic(), error)


def produce(producer: Producer, row: Row, topic: str, value: bytes | None) -> None:
    row_id, event_id, key, _ = row
    check_topic(producer, topic)
    producer.produce(topic, value, key, headers={"id": event_id}, on_delivery=partial(report, row_id))


def send(producer: Producer, group: object, batch: UUID, rows: list[Row]) -> None:
    """Commits the rows' records together with the batch's receipt."""
    producer.begin_transaction()
    try:
        for row in rows:
            produce(producer, row, "invoices", b"invoice for " + (row[3] or b""))
            produce(producer, row, "shipments", b"parcel for " + (row[3] or b""))
        producer.send_offsets_to_transaction([TopicPartition(RECEIPTS, 0, 0, str(batch))], group, TIMEOUT)
        producer.commit_transaction(TIMEOUT)  # Fails if any record was refused.
    except KafkaException:
        while producer.poll(0.1):  # Calls `report`, which names the refused row.
            pass
        raise


def relay(database: psycopg.Connection) -> Iterator[None]:
    """Runs until something fails, and yields whenever it has sent a batch or found the table empty."""
    if not database.execute(RISES).rowcount:
        sys.exit("stopped: the ids do not rise, so rows would be shuffled; make `id` an identity column without CACHE")
    lock(database)
    producer = Producer({**CLUSTER, **PRODUCER, "transactional.id": NAME})
    producer.init_transactions(TIMEOUT)  # Fences every earlier relay. From here on, the receipt is final.
    known_topics.clear()
    check_topic(producer, RECEIPTS)
    with Consumer({**CLUSTER, "group.id": NAME}) as consumer:
        recover(database, consumer)
        group = consumer.consumer_group_metadata()
    renew_at = time.monotonic()
    while True:
        if time.monotonic() >= renew_at:
            send(producer, group, uuid4(), [])  # There must always be a receipt, and an unused one expires.
            renew_at = time.monotonic() + RENEW_SECONDS
        batch = uuid4()
        if rows := sorted(database.execute(MARK, [batch])):
            send(producer, group, batch, rows)
            delete(database, "id = ANY(%s)", [row[0] for row in rows])
            logging.info("committed %d rows", len(rows))
        else:
            time.sleep(0.1)
        yield


def main() -> None:
    """After a failure it begins again with new connections, so an unknown outcome is handled like a crash."""
    failures = 0
    while failures < ATTEMPTS:
        try:
            with psycopg.connect(autocommit=True, **DATABASE) as database:  # Like psql, it reads PGHOST and so on.
                for _ in relay(database):
                    failures = 0
        except KafkaException as failure:
            logging.warning("starting again: %s", failure)
            failures += not failure.args[0].retriable()
        except psycopg.OperationalError as failure:
            logging.warning("starting again: %s", failure)
        time.sleep(0.2 * (failures + 1))
    sys.exit(f"stopped: {ATTEMPTS} attempts in a row failed")


if __name__ == "__main__":
    logging.basicConfig(level=logging.INFO, format="%(message)s")
    signal.signal(signal.SIGINT, signal.SIG_DFL)  # It is safe to end at any moment.
    try:
        main()
    except psycopg.Error as fatal:
        sys.exit(f"stopped: {fatal}")
