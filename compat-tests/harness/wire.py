"""A raw Kafka client, for what libraries do not do: ask one chosen node, read slowly, or commit behind a fetch."""

import base64
import contextlib
import hashlib
import hmac
import secrets
import socket
import ssl
import struct
import time
from pathlib import Path

from .case import HOST
from .nodes import Node
from .waiting import expect

PRODUCE, FETCH, METADATA, OFFSET_COMMIT, SASL_HANDSHAKE, CREATE_TOPICS, SASL_AUTHENTICATE = 0, 1, 3, 8, 17, 19, 36
# A user and a password.
Login = tuple[str, str]


class Closed(ConnectionError):
    """The node closed the connection instead of responding."""


def string(text: str) -> bytes:
    return struct.pack(">h", len(text.encode())) + text.encode()


def one_partition(topic: str, partition: int = 0) -> bytes:
    """Encodes a list of one topic with one partition, up to the partition's own fields."""
    return struct.pack(">i", 1) + string(topic) + struct.pack(">ii", 1, partition)


class Connection(contextlib.ExitStack):
    """A connection to one node. It uses TLS if `ca` names the authority's certificate. `seconds` limits each wait."""

    def __init__(self, address: tuple[str, int], client_id: str, ca: Path | None = None, seconds: float = 60) -> None:
        super().__init__()
        self.client_id = client_id
        self.socket = socket.create_connection(address, seconds)
        if ca:
            self.socket = ssl.create_default_context(cafile=ca).wrap_socket(self.socket, server_hostname=address[0])
        self.enter_context(self.socket)
        self.responses = self.enter_context(self.socket.makefile("rb"))

    def send(self, *requests: tuple[int, int, bytes]) -> None:
        """Sends the requests in one write. Each is an API key, a version without tagged fields, and a body."""
        frames = [struct.pack(">hhi", key, version, 1) + string(self.client_id) + it for key, version, it in requests]
        self.socket.sendall(b"".join(struct.pack(">i", len(frame)) + frame for frame in frames))

    def next_size(self) -> int:
        """Reads the size that begins a response."""
        size = self.responses.read(4)
        if len(size) < 4:
            raise Closed(f"the node closed the connection of {self.client_id}")
        return int.from_bytes(size)

    def receive(self) -> bytes:
        """Returns the next response, with its correlation id."""
        return self.responses.read(self.next_size())

    def request(self, key: int, version: int, body: bytes) -> bytes:
        """Returns the response's body."""
        self.send((key, version, body))
        return self.receive()[4:]

    def produce(self, topic: str, partition: int, batch: bytes, seconds: float) -> tuple[int, int]:
        """Sends Produce v7 with acks=all, and returns the error code and the offset."""
        place = one_partition(topic, partition)
        body = struct.pack(">hhi", -1, -1, int(seconds * 1000)) + place + struct.pack(">i", len(batch)) + batch
        self.socket.settimeout(seconds)
        # The response begins with the same topic and partition.
        error, offset = struct.unpack_from(">hq", self.request(PRODUCE, 7, body), len(place))
        return error, offset

    def authenticate(self, message: str) -> str:
        response = self.request(SASL_AUTHENTICATE, 0, struct.pack(">i", len(message)) + message.encode())
        code, text_size = struct.unpack_from(">hh", response)
        expect("the error code of SaslAuthenticate", code, 0)
        return response[8 + max(text_size, 0) :].decode()

    def log_in(self, user: str, password: str) -> None:
        """Logs in with SCRAM-SHA-256, as in RFC 5802."""
        response = self.request(SASL_HANDSHAKE, 1, string("SCRAM-SHA-256"))
        expect("the error code of SaslHandshake", response[:2], bytes(2))
        first = f"n={user},r={secrets.token_hex(16)}"
        challenge = self.authenticate(f"n,,{first}")
        fields = dict(field.split("=", 1) for field in challenge.split(","))
        salted = hashlib.pbkdf2_hmac("sha256", password.encode(), base64.b64decode(fields["s"]), int(fields["i"]))
        key = hmac.digest(salted, b"Client Key", "sha256")
        final = f"c=biws,r={fields['r']}"
        signature = hmac.digest(hashlib.sha256(key).digest(), f"{first},{challenge},{final}".encode(), "sha256")
        proof = bytes(left ^ right for left, right in zip(key, signature, strict=True))
        self.authenticate(f"{final},p={base64.b64encode(proof).decode()}")


def to_port(port: int, tls: bool) -> Connection:
    """Connects to a port of the loopback address. TLS trusts the ca.pem of the current directory."""
    return Connection((HOST, port), "rollout", Path("ca.pem") if tls else None)


def create_topic(port: int, name: str, login: Login | None) -> int:
    """Returns the error code of CreateTopics v4. A login implies TLS.

    Libraries and the CLI send this request to the leader, whichever node they are given.
    """
    topic = string(name) + struct.pack(">ihii", 1, -1, 0, 0)
    with to_port(port, tls=login is not None) as connection:
        if login:
            connection.log_in(*login)
        response = connection.request(CREATE_TOPICS, 4, struct.pack(">i", 1) + topic + struct.pack(">i?", 30_000, 0))
    return int(struct.unpack_from(">h", response, 8 + len(string(name)))[0])


def answers_metadata(port: int, login: Login | None) -> bool:
    """Asks over TLS."""
    with to_port(port, tls=True) as connection:
        if login:
            connection.log_in(*login)
        try:
            return bool(connection.request(METADATA, 1, struct.pack(">i", -1)))
        except (ConnectionError, ssl.SSLEOFError):
            return False


def reply_to(port: int, greeting: bytes) -> bytes:
    """Returns the first bytes of the reply on a plain connection, or none if the node closes it."""
    with to_port(port, tls=False) as connection:
        try:
            connection.socket.sendall(greeting)
            return connection.socket.recv(4096)
        except ConnectionError:
            return b""


def to_node(node: Node, tls: bool) -> Connection:
    """Connects to a node's Kafka address. TLS trusts the ca.pem of the node's test."""
    host, port = node.kafka.split(":")
    return Connection((host, int(port)), "one-connection", node.case.home / "ca.pem" if tls else None)


def fetch_of_50_mb(topic: str) -> tuple[int, int, bytes]:
    limits = struct.pack(">iiiib", -1, 500, 1, 50_000_000, 0)
    return FETCH, 4, limits + one_partition(topic) + struct.pack(">qi", 0, 50_000_000)


def slowly_read_sizes(node: Node, topic: str, count: int, bytes_per_second: int) -> list[int]:
    """Reads at a steady rate, as a load balancer before a slow network does. Returns the size of each response."""
    sizes = []
    left = 0
    with to_node(node, tls=False) as connection:
        for _ in range(count):
            while part := connection.responses.read(min(left, 10_000)):
                left -= len(part)
                time.sleep(len(part) / bytes_per_second)
            connection.send(fetch_of_50_mb(topic))
            sizes.append(left := connection.next_size())
    return sizes


def commits_behind_fetches(node: Node, topic: str, count: int) -> list[tuple[int, float]]:
    """Asks for 50 MB over TLS, and commits at once. Returns each fetch's bytes and each commit's seconds."""
    member = string("one-connection") + struct.pack(">ihq", -1, 0, -1)
    commit = member + one_partition(topic) + struct.pack(">qh", 1, 0)
    results = []
    with to_node(node, tls=True) as connection:
        for _ in range(count):
            began = time.monotonic()
            connection.send(fetch_of_50_mb(topic), (OFFSET_COMMIT, 2, commit))
            fetched = connection.receive()
            expect("the commit's error code", connection.receive()[-2:], bytes(2))
            results.append((len(fetched), time.monotonic() - began))
    return results
