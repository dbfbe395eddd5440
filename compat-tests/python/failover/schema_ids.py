"""Writes `_schemas` as an external registry does, and compares the built-in registry's ids with what was written."""

import json
import urllib.error
import urllib.request
from typing import Any

from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient
from confluent_kafka.cimpl import NewTopic

TOPIC = "_schemas"
# The feature level that the built-in registry needs for a write.
WRITES_FROM_LEVEL = 2
TEXTS = {
    "AVRO": '{"type":"record","name":"R%d","fields":[]}',
    "JSON": '{"title":"R%d","type":"object"}',
    "PROTOBUF": 'syntax = "proto3";\nmessage R%d {}\n',
}


def ask(address: str, path: str, body: object = None) -> Any:
    """Returns the body of the response, also of an error."""
    data = None if body is None else json.dumps(body).encode()
    request = urllib.request.Request(f"http://{address}{path}", data, {"Content-Type": "application/json"})
    try:
        with urllib.request.urlopen(request, timeout=60) as response:
            return json.load(response)
    except urllib.error.HTTPError as error:
        return json.load(error)


class SchemaIds:
    def __init__(self, bootstrap: str) -> None:
        common: dict[str, Any] = {"bootstrap.servers": bootstrap, "log_level": 2}
        admin = AdminClient(common)
        admin.create_topics([NewTopic(TOPIC, 1, 3, config={"cleanup.policy": "compact"})])[TOPIC].result(30)
        self.producer = Producer(common)
        # By id: the subject, and the body that registers the schema.
        self.known: dict[int, tuple[str, dict[str, str]]] = {}
        for _ in range(30):
            self.write_externally()

    def next_schema(self) -> tuple[str, dict[str, str]]:
        number = len(self.known)
        kind = list(TEXTS)[number % len(TEXTS)]
        return f"s{number}-value", {"schemaType": kind, "schema": TEXTS[kind] % number}

    def write_externally(self) -> None:
        """Leaves gaps between the ids, so that a registry that numbered the schemas again would be noticed."""
        schema_id, (subject, body) = max(self.known, default=100) + 3, self.next_schema()
        key = {"keytype": "SCHEMA", "subject": subject, "version": 1, "magic": 1}
        value = {"subject": subject, "version": 1, "id": schema_id, **body, "deleted": False}
        self.producer.produce(TOPIC, json.dumps(value), json.dumps(key, separators=(",", ":")))
        if self.producer.flush(120):
            raise TimeoutError(f"{TOPIC} cannot be written")
        self.known[schema_id] = subject, body

    def step(self, registries: list[str], level: int) -> str | None:
        """Adds a schema in the way that the feature level allows, and checks all ids. Returns what is wrong."""
        subject, body = self.next_schema()
        response = ask(registries[0], f"/subjects/{subject}/versions", body)
        if level < WRITES_FROM_LEVEL and response.get("error_code") == 50003:
            self.write_externally()
        elif level >= WRITES_FROM_LEVEL and response.get("id", 0) > max(self.known):
            self.known[response["id"]] = subject, body
        else:
            return f"a new schema at level {level}, after the id {max(self.known)}, gets {response}"
        for address in registries:
            for schema_id, (subject, body) in self.known.items():
                by_id = ask(address, f"/schemas/ids/{schema_id}")
                again = ask(address, f"/subjects/{subject}/versions", body)
                if by_id.get("schema") != body["schema"] or again.get("id") != schema_id:
                    return f"at {address}, the id {schema_id} is {by_id}, and its schema gets {again}"
        return None
