"""A reader that commits on its fetch connection. Java, librdkafka and franz-go open a second one for that."""

import socket
import ssl
import struct
import time

from harness import Node, expect

FETCH, OFFSET_COMMIT = 1, 8


def string(text: str) -> bytes:
    return struct.pack(">h", len(text)) + text.encode()


def frame(key: int, version: int, body: bytes) -> bytes:
    request = struct.pack(">hhi", key, version, 0) + string("one-connection") + body
    return struct.pack(">i", len(request)) + request


def commits_behind_fetches(node: Node, topic: str, count: int) -> list[tuple[int, float]]:
    """Asks for 50 MB over TLS, and commits at once. Returns each fetch's bytes and each commit's seconds."""
    first_partition = struct.pack(">i", 1) + string(topic) + struct.pack(">ii", 1, 0)
    fetch = struct.pack(">iiiib", -1, 500, 1, 50_000_000, 0) + first_partition + struct.pack(">qi", 0, 50_000_000)
    commit = string("one-connection") + struct.pack(">ihq", -1, 0, -1) + first_partition + struct.pack(">qh", 1, 0)
    host, port = node.kafka.split(":")
    context, results = ssl.create_default_context(cafile=node.case.home / "ca.pem"), []
    plain = socket.create_connection((host, int(port)), 60)
    with context.wrap_socket(plain, server_hostname=host) as connection, connection.makefile("rb") as responses:
        for _ in range(count):
            began = time.monotonic()
            connection.sendall(frame(FETCH, 4, fetch) + frame(OFFSET_COMMIT, 2, commit))
            fetched, committed = (responses.read(int.from_bytes(responses.read(4))) for _ in range(2))
            expect("the commit's error code", committed[-2:], bytes(2))
            results.append((len(fetched), time.monotonic() - began))
    return results
