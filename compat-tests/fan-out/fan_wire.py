"""Readers unlike Java, librdkafka and franz-go: one commits on its fetch connection, one reads slowly."""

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


def first_partition(topic: str) -> bytes:
    return struct.pack(">i", 1) + string(topic) + struct.pack(">ii", 1, 0)


def fetch_of_50_mb(topic: str) -> bytes:
    limits = struct.pack(">iiiib", -1, 500, 1, 50_000_000, 0)
    return frame(FETCH, 4, limits + first_partition(topic) + struct.pack(">qi", 0, 50_000_000))


def slowly_read_sizes(node: Node, topic: str, count: int, bytes_per_second: int) -> list[int]:
    """Reads at a steady rate, as a load balancer before a slow link does. Returns the size of each response."""
    host, port = node.kafka.split(":")
    sizes, left = [], 0
    with socket.create_connection((host, int(port)), 60) as connection, connection.makefile("rb") as responses:
        for _ in range(count):
            while part := responses.read(min(left, 10_000)):
                left -= len(part)
                time.sleep(len(part) / bytes_per_second)
            connection.sendall(fetch_of_50_mb(topic))
            sizes.append(left := int.from_bytes(responses.read(4)))
    return sizes


def commits_behind_fetches(node: Node, topic: str, count: int) -> list[tuple[int, float]]:
    """Asks for 50 MB over TLS, and commits at once. Returns each fetch's bytes and each commit's seconds."""
    member = string("one-connection") + struct.pack(">ihq", -1, 0, -1)
    commit = member + first_partition(topic) + struct.pack(">qh", 1, 0)
    host, port = node.kafka.split(":")
    context, results = ssl.create_default_context(cafile=node.case.home / "ca.pem"), []
    plain = socket.create_connection((host, int(port)), 60)
    with context.wrap_socket(plain, server_hostname=host) as connection, connection.makefile("rb") as responses:
        for _ in range(count):
            began = time.monotonic()
            connection.sendall(fetch_of_50_mb(topic) + frame(OFFSET_COMMIT, 2, commit))
            fetched, committed = (responses.read(int.from_bytes(responses.read(4))) for _ in range(2))
            expect("the commit's error code", committed[-2:], bytes(2))
            results.append((len(fetched), time.monotonic() - began))
    return results
