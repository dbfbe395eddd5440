"""Follows `__consumer_offsets` through the upgrade of rolling_upgrade.py, as a lag monitor would."""

import struct

from confluent_kafka import Consumer, KafkaError, TopicPartition
from harness import until

# From this level on, the topic exists.
OFFSETS_TOPIC_LEVEL = 4
WITHIN_SECONDS = 120
# The version of the key of a committed offset.
OFFSET_KEY = 1


class OffsetsReader:
    """Keeps its position through all steps, so old and new leaders must number the records alike."""

    def __init__(self, bootstrap: str) -> None:
        config = {"bootstrap.servers": bootstrap, "metadata.recovery.strategy": "none", "log_level": 2}
        reading = {"group.id": "monitor", "enable.auto.commit": False, "auto.offset.reset": "error"}
        self.consumer = Consumer(config | reading)
        self.consumer.assign([TopicPartition("__consumer_offsets", 0, 0)])
        self.position = 0
        self.committed: dict[str, int] = {}

    def read(self) -> None:
        for record in self.consumer.consume(1000, 0.1):
            if error := record.error():
                assert error.code() != KafkaError._AUTO_OFFSET_RESET, f"the reader of the offsets was reset: {error}"
                continue
            number, key, value = record.offset() or 0, record.key() or b"", record.value()
            assert number >= self.position, f"__consumer_offsets went back from {self.position} to {number}"
            self.position = number + 1
            version, length = struct.unpack_from(">hh", key)
            if version == OFFSET_KEY and value:
                self.committed[key[4 : 4 + length].decode()] = struct.unpack_from(">hq", value)[1]

    def await_commit(self, group: str, offset: int) -> None:
        """Reads until a group of one partition has committed at least this offset."""

        def has_commit() -> bool:
            self.read()
            return self.committed.get(group, -1) >= offset

        until(f"__consumer_offsets has offset {offset} of {group}", has_commit, WITHIN_SECONDS, 0)
