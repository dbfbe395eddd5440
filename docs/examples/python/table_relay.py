"""Writes an invoice and a shipment for each row of a PostgreSQL outbox table, exactly once, and deletes the row.

The relay marks some rows with a new batch id. One Kafka transaction stores their records and a receipt with that id.
After any failure, the receipt tells whether the marked rows were sent. table_relay.sql has the table.
"""

import logging
import os
import signal
import sys
import time
from collections.abc import Iterator
from uuid import UUID, uuid4

import psycopg
from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition

CLUSTER = {"bootstrap.servers": os.getenv("KATOMIC_BOOTSTRAP", "127.0.0.1:9092")}
NAME = "outbox-relay"  # The transactional id and the group. All relays of one table share it, and no other table may.
RECEIPTS = "outbox-receipts"  # This topic stays empty. The receipt is the metadata of the group's offset in it.
ATTEMPTS, TIMEOUT, RENEW_SECONDS = 5, 30, 60
# There is no cursor, because a row can commit after rows with higher ids.
MARK = """UPDATE outbox SET batch = %s WHERE id = ANY(ARRAY(SELECT id FROM outbox ORDER BY id LIMIT 100))
          RETURNING id, key, value"""
Row = tuple[int, str, str]


def lock(database: psycopg.Connection) -> None:
    """Waits until no other relay works on the table. The lock ends with the connection."""
    database.execute("SET synchronous_commit = on")  # A mark that is lost in a crash would repeat its rows.
    database.execute(f"SET idle_session_timeout = '{2 * TIMEOUT}s'")  # A frozen relay loses the lock.
    logging.info("waiting until no other relay has the table")
    # A statement that waited for the lock would keep VACUUM from removing deleted rows.
    while database.execute("SELECT pg_try_advisory_lock('outbox'::regclass::bigint)").fetchone() != (True,):
        time.sleep(0.5)
    logging.info("this relay has the table")


def recover(database: psycopg.Connection, consumer: Consumer) -> None:
    """Deletes the marked rows if their batch was committed, and otherwise removes their mark."""
    (receipt,) = consumer.committed([TopicPartition(RECEIPTS, 0)], TIMEOUT)
    if receipt.error is not None:
        raise KafkaException(receipt.error)
    if not receipt.metadata and database.execute("SELECT FROM outbox WHERE batch IS NOT NULL").rowcount:
        sys.exit("stopped: the receipt is gone, so it is unknown whether the marked rows were sent")
    database.execute("DELETE FROM outbox WHERE batch = %s", [receipt.metadata or None])
    database.execute("UPDATE outbox SET batch = NULL WHERE batch IS NOT NULL")


def send(producer: Producer, group: object, batch: UUID, rows: list[Row]) -> None:
    """Commits the rows' records together with the batch's receipt."""
    try:
        producer.begin_transaction()
        for row_id, key, value in rows:
            producer.produce("invoices", f"invoice for {value}", key, headers={"id": str(row_id)})
            producer.produce("shipments", f"parcel for {value}", key, headers={"id": str(row_id)})
        producer.send_offsets_to_transaction([TopicPartition(RECEIPTS, 0, 0, str(batch))], group, TIMEOUT)
        producer.commit_transaction(TIMEOUT)  # Fails if any record was refused.
    except KafkaException:
        if sizes := [(len((key + value).encode()), row_id) for row_id, key, value in rows]:
            logging.warning("a batch failed; its largest row has %d bytes and the id %d", *max(sizes))
        raise


def relay(database: psycopg.Connection) -> Iterator[None]:
    """Runs until something fails, and yields whenever it has sent a batch or found the table empty."""
    lock(database)
    producer = Producer({**CLUSTER, "transactional.id": NAME})
    producer.init_transactions(TIMEOUT)  # Fences every earlier relay. From here on, the receipt is final.
    if error := producer.list_topics(RECEIPTS, TIMEOUT).topics[RECEIPTS].error:
        raise KafkaException(error, RECEIPTS)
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
            database.execute("DELETE FROM outbox WHERE id = ANY(%s)", [[row[0] for row in rows]])
            logging.info("committed %d rows", len(rows))
        else:
            time.sleep(0.1)
        yield


def main() -> None:
    """After a failure it begins again with new connections, so an unknown outcome is handled like a crash."""
    failures = 0
    while failures < ATTEMPTS:
        try:
            with psycopg.connect(autocommit=True) as database:  # Like psql, it reads PGHOST, PGDATABASE and so on.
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
