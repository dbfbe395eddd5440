"""Sends schemas beyond the registry's limits to a node with little memory. See scripts/low_memory.sh."""

import http.client
import json
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from harness.processes import memory_mib

INVALID, TOO_LARGE, BUSY = 42201, 42209, 50003
CLIENTS = 32
SECONDS_MAX = 5


def numbered(count: int, text: str, separator: str = ",") -> str:
    """Repeats a text, with its number for `@` and the next number for `+`."""
    return separator.join(text.replace("@", str(at)).replace("+", str(at + 1)) for at in range(count))


def doubling(leaf: str) -> str:
    levels = numbered(40, '"@":{"anyOf":[{"$ref":"#/$defs/+"},{"$ref":"#/$defs/+"}]}')
    return f'{{"$ref":"#/$defs/0","$defs":{{{levels},"40":{{"type":"{leaf}"}}}}}}'


def refused_schemas() -> dict[str, tuple[str, str, int]]:
    """Returns the format, the text and the expected error of each."""
    fields = numbered(25_000, '{"name":"f@","type":"R"}')
    messages = numbered(14_000, "message M@ { optional M+ m = 1; }", "") + "message M14000 {}"
    return {
        "a text of 15 MB": ("AVRO", json.dumps("x" * 15_000_000), TOO_LARGE),
        "deep JSON": ("AVRO", "[" * 400_000 + "]" * 400_000, INVALID),
        "a long namespace": ("AVRO", f'{{"type":"record","name":"{"n" * 500}.R","fields":[{fields}]}}', INVALID),
        "many constants": ("JSON", json.dumps({"enum": [1] * 300_000}), INVALID),
        "doubling unions": ("JSON", doubling("integer"), INVALID),
        "deep messages": ("PROTOBUF", "message M {" * 50_000, INVALID),
        "many messages": ("PROTOBUF", "message M{}" * 70_000, INVALID),
        "a chain of messages": ("PROTOBUF", messages, INVALID),
    }


def body_of(kind: str, schema: str) -> bytes:
    return json.dumps({"schemaType": kind, "schema": schema}).encode()


def register(address: str, body: bytes) -> int:
    """Returns the error code, or 0."""
    connection = http.client.HTTPConnection(address, timeout=60)
    connection.request("POST", "/subjects/s/versions", body, {"Content-Type": "application/json"})
    code: int = json.load(connection.getresponse()).get("error_code", 0)
    connection.close()
    return code


def check(node: Path) -> str:
    ports = dict(line.split("=") for line in (node / "ports").read_text().split())
    address, valid = f"{ports['HOST']}:{ports['REGISTRY']}", body_of("JSON", doubling("string"))
    assert register(address, valid) == 0, "a valid schema is refused"
    for name, (kind, schema, expected) in refused_schemas().items():
        body, began = body_of(kind, schema), time.monotonic()
        code, seconds = register(address, body), time.monotonic() - began
        assert code == expected and seconds < SECONDS_MAX, f"{name}: {code} after {seconds:.1f} s"
        with ThreadPoolExecutor(CLIENTS) as pool:
            codes = list(pool.map(register, [address] * CLIENTS, [body] * CLIENTS))
        assert set(codes) <= {expected, BUSY}, f"{name}: {codes}"
        print(f"{name}: refused in {seconds:.2f} s; {codes.count(BUSY)} of {CLIENTS} at once must retry", flush=True)
    assert register(address, valid) == 0, "a valid schema is refused afterwards"
    return f"the node took at most {memory_mib(int((node / 'pid').read_text()), 'VmHWM'):.0f} MiB"


if __name__ == "__main__":
    try:
        print("low memory: PASS", check(Path(sys.argv[1])))
    except (AssertionError, OSError) as error:
        sys.exit(f"low memory: FAIL {error}")
