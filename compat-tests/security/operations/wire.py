"""Requests to one chosen node. Clients and the CLI send CreateTopics to the leader, whichever node they are given."""

import base64
import hashlib
import hmac
import secrets
import socket
import ssl
import struct

from harness import expect
from load import PATIENCE_S

METADATA, SASL_HANDSHAKE, CREATE_TOPICS, SASL_AUTHENTICATE = 3, 17, 19, 36


def string(text: str) -> bytes:
    return struct.pack(">h", len(text.encode())) + text.encode()


def connect(port: int, tls: bool) -> socket.socket:
    plain = socket.create_connection(("127.0.0.1", port), PATIENCE_S)
    if not tls:
        return plain
    return ssl.create_default_context(cafile="ca.pem").wrap_socket(plain, server_hostname="127.0.0.1")


def request(connection: socket.socket, key: int, version: int, body: bytes) -> bytes:
    """Returns the response's body. Raises ConnectionError if the node closes the connection instead."""
    frame = struct.pack(">hhi", key, version, 1) + string("rollout") + body
    connection.sendall(struct.pack(">i", len(frame)) + frame)
    with connection.makefile("rb") as stream:
        size = stream.read(4)
        if not size:
            raise ConnectionError(f"the node closed the connection at API key {key}")
        return stream.read(int.from_bytes(size, "big"))[4:]


def authenticate(connection: socket.socket, message: str) -> str:
    response = request(connection, SASL_AUTHENTICATE, 0, struct.pack(">i", len(message)) + message.encode())
    code, text_size = struct.unpack_from(">hh", response)
    expect("the error code of SaslAuthenticate", code, 0)
    return response[8 + max(text_size, 0) :].decode()


def log_in(connection: socket.socket, user: str, password: str) -> None:
    """SCRAM-SHA-256, as in RFC 5802."""
    response = request(connection, SASL_HANDSHAKE, 1, string("SCRAM-SHA-256"))
    expect("the error code of SaslHandshake", response[:2], bytes(2))
    first = f"n={user},r={secrets.token_hex(16)}"
    challenge = authenticate(connection, f"n,,{first}")
    fields = dict(field.split("=", 1) for field in challenge.split(","))
    salted = hashlib.pbkdf2_hmac("sha256", password.encode(), base64.b64decode(fields["s"]), int(fields["i"]))
    key = hmac.digest(salted, b"Client Key", "sha256")
    final = f"c=biws,r={fields['r']}"
    signature = hmac.digest(hashlib.sha256(key).digest(), f"{first},{challenge},{final}".encode(), "sha256")
    proof = bytes(left ^ right for left, right in zip(key, signature, strict=True))
    authenticate(connection, f"{final},p={base64.b64encode(proof).decode()}")


def create_topic(port: int, name: str, login: tuple[str, str] | None) -> int:
    """Returns the error code of CreateTopics v4. A login implies TLS."""
    topic = string(name) + struct.pack(">ihii", 1, -1, 0, 0)
    with connect(port, tls=login is not None) as connection:
        if login:
            log_in(connection, *login)
        response = request(connection, CREATE_TOPICS, 4, struct.pack(">i", 1) + topic + struct.pack(">i?", 30_000, 0))
    return int(struct.unpack_from(">h", response, 8 + len(string(name)))[0])


def answers_metadata(port: int, login: tuple[str, str] | None) -> bool:
    """Asks over TLS."""
    with connect(port, tls=True) as connection:
        if login:
            log_in(connection, *login)
        try:
            return bool(request(connection, METADATA, 1, struct.pack(">i", -1)))
        except (ConnectionError, ssl.SSLEOFError):
            return False


def reply_to(port: int, greeting: bytes) -> bytes:
    """Returns the first bytes of the reply on a plain connection, or none if the node closes it."""
    with connect(port, tls=False) as connection:
        try:
            connection.sendall(greeting)
            return connection.recv(4096)
        except ConnectionError:
            return b""
