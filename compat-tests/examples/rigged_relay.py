"""Runs docs/examples/python/table_relay.py with the faults that the arguments name. It renews its receipt often.

- `locked`, `marked`, `sent`, `committed`: it freezes once, at that step. The last three need a batch with rows.
- `reply-lost`, `request-lost`: the first commit of rows times out, after or before the broker has seen it.
- `impatient`: its timeouts are seconds, so the server soon ends its session if it freezes.
- `cursor`: it looks only above the highest id that it has sent, as a naive relay does.
"""

import logging
import os
import signal
import sys
from typing import Any
from uuid import UUID

import table_relay
from confluent_kafka import KafkaError, KafkaException, Producer

faults = set(sys.argv[1:])
send, MARK = table_relay.send, table_relay.MARK
sending: list[table_relay.Row] = []


def reach(step: str) -> None:
    if step in faults:
        faults.remove(step)
        if step.endswith("-lost"):
            raise KafkaException(KafkaError(KafkaError._TIMED_OUT, step, retriable=True))
        os.kill(os.getpid(), signal.SIGSTOP)


class RiggedProducer(Producer):
    def init_transactions(self, *arguments: Any, **more: Any) -> None:
        reach("locked")
        super().init_transactions(*arguments, **more)

    def commit_transaction(self, *arguments: Any, **more: Any) -> None:
        if sending:
            self.flush(table_relay.TIMEOUT)
            reach("sent")
            reach("request-lost")
        super().commit_transaction(*arguments, **more)
        if sending:
            reach("committed")
            reach("reply-lost")


def rigged_send(producer: Producer, group: object, batch: UUID, rows: list[table_relay.Row]) -> None:
    sending[:] = rows
    if rows:
        reach("marked")
    send(producer, group, batch, rows)
    if rows and "cursor" in faults:
        table_relay.MARK = MARK.replace("ORDER BY", f"WHERE id > {rows[-1][0]} ORDER BY")


if __name__ == "__main__":
    vars(table_relay).update(Producer=RiggedProducer, send=rigged_send, RENEW_SECONDS=0.5)
    if "impatient" in faults:
        table_relay.TIMEOUT = 2
    logging.basicConfig(level="INFO", format="%(message)s")
    table_relay.main()
